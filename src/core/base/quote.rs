//! How an error shows a value from the input.

use super::url::without_credentials;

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

/// Web pages and spreadsheets write these, and they look like a space.
pub(crate) const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];

/// Quotes the result of [`shorten`], and names a no-break space.
pub(crate) fn quote(text: &str) -> String {
    let remark = if text.contains(NO_BREAK_SPACES) { " (with a no-break space)" } else { "" };
    format!("\"{}\"{remark}", shorten(text))
}

/// Escapes and truncates input, and removes the credentials of a URL in it.
pub(crate) fn shorten(text: &str) -> String {
    let public = match text.split_once("://") {
        Some((start, rest)) => format!("{start}://{}", without_credentials(rest)),
        None => text.to_owned(),
    };
    let mut short = String::new();
    for c in public.chars().take(MAX_QUOTED_LEN) {
        if NO_BREAK_SPACES.contains(&c) { short.extend(c.escape_unicode()) } else { short.push(c) }
    }
    let ellipsis = if public.chars().count() > MAX_QUOTED_LEN { "..." } else { "" };
    format!("{}{ellipsis}", escape_unprintable(&short))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_no_break_space_is_shown_and_named() {
        assert_eq!(quote("1\u{a0}Gi"), r#""1\u{a0}Gi" (with a no-break space)"#);
    }

    #[test]
    fn credentials_of_a_url_are_not_shown() {
        assert_eq!(quote("cpu=https://ann:SECRET@host/a?token=SECRET"), r#""cpu=https://host/a""#);
    }

    #[test]
    fn long_quoted_input_is_truncated() {
        assert_eq!(quote(&"x".repeat(100)), format!("\"{}...\"", "x".repeat(60)));
    }
}
