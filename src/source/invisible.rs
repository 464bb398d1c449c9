//! Causes of a parse error that an editor does not show: no-break spaces and CR-only line ends.

use crate::core::base::quote::NO_BREAK_SPACES;

pub(super) const CR_ONLY: &str = "the file has CR-only line ends: save it with LF or CRLF";

pub(crate) fn has_cr_only_line_ends(text: &str) -> bool {
    let text = text.trim_end();
    text.contains('\r') && !text.contains('\n')
}

/// What may have caused an error on `error_line` of YAML or JSON that starts on `first_line`.
pub(super) fn cause(text: &str, first_line: usize, error_line: Option<usize>) -> Option<String> {
    if has_cr_only_line_ends(text) {
        return Some(CR_ONLY.to_owned());
    }
    for (index, line) in text.lines().enumerate() {
        let number = first_line + index;
        let code = line.split('#').next().unwrap_or_default();
        let Some((before, _)) = code.split_once(NO_BREAK_SPACES) else { continue };
        // In the indentation or after an indicator, it changes the structure, and the error may be on any line.
        let is_structural = before.trim().is_empty() || before.ends_with([':', '-']);
        if is_structural || error_line == Some(number) {
            return Some(format!("line {number} has a no-break space: replace it with a plain space"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::indentation("a:\n\u{a0} b: 1\n", Some("line 2 has a no-break space"))]
    #[case::after_a_colon("a: 1\nb:\u{a0}1\n", Some("line 2 has a no-break space"))]
    #[case::on_the_line_of_the_error("a: 1\u{a0}000\n", Some("line 1 has a no-break space"))]
    #[case::in_another_value("a: 1\nb: c\u{a0}d\n", None)]
    #[case::in_a_comment("a: 1 # b:\u{a0}c\n", None)]
    #[case::cr("a: 1\rb: 2\r\n", Some("the file has CR-only line ends"))]
    #[case::crlf("a: 1\r\nb: 2\r\n", None)]
    fn only_a_possible_cause_is_named(#[case] text: &str, #[case] want: Option<&str>) {
        let found = cause(text, 1, Some(1));
        assert_eq!(found.as_deref().and_then(|found| found.split(':').next()), want);
    }
}
