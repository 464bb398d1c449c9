//! How an error shows a value from the input.

/// Whether a character is unsafe to print: a control, bidirectional or invisible character.
pub(crate) fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
        || matches!(c, '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Escapes unsafe characters, as in `\u{1b}`.
pub(crate) fn escape_unprintable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) { out.extend(c.escape_debug()) } else { out.push(c) }
    }
    // `escape_debug` leaves some invisible characters as they are.
    if out.chars().any(is_unprintable) { out.chars().filter(|c| !is_unprintable(*c)).collect() } else { out }
}

/// Maximum length of quoted input.
const MAX_QUOTED_LEN: usize = 60;

/// Quotes, escapes and truncates input for an error message.
pub(crate) fn quote(text: &str) -> String {
    let short = text.chars().take(MAX_QUOTED_LEN).collect::<String>();
    let ellipsis = if short.len() < text.len() { "..." } else { "" };
    format!("\"{}{ellipsis}\"", escape_unprintable(&short))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_quoted_input_is_truncated() {
        assert_eq!(quote(&"x".repeat(100)), format!("\"{}...\"", "x".repeat(60)));
    }
}
