//! Parsing of HTTP `Warning` headers, which kube drops. The API server uses them for deprecations and unknown fields.

/// Parses a comma-separated list of `299 - "text"` entries. Malformed entries are skipped.
pub(crate) fn parse_warnings(header: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut rest = header;
    while let Some(start) = rest.find('"') {
        let (text, after) = quoted(&rest[start + 1..]);
        let is_warning = rest[..start].trim_start_matches([',', ' ']).split(' ').next() == Some("299");
        if is_warning && !text.is_empty() {
            warnings.push(text);
        }
        // A warning may carry its date as a second quoted string.
        rest = after.strip_prefix(" \"").map_or(after, |date| quoted(date).1);
    }
    warnings
}

/// Parses a quoted string, starting after its opening quote. Returns its content and the remaining text.
fn quoted(text: &str) -> (String, &str) {
    let mut content = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (content, &text[at + 1..]),
            '\\' => content.extend(characters.next().map(|(_, escaped)| escaped)),
            other => content.push(other),
        }
    }
    (content, "")
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(r#"299 - "unknown field \"delete_options\"""#, &[r#"unknown field "delete_options""#])]
    #[case(r#"299 - "one", 299 - "two, with comma""#, &["one", "two, with comma"])]
    #[case(r#"299 k8s "one" "Wed, 21 Oct 2026 07:28:00 GMT", 299 - "two""#, &["one", "two"])]
    #[case(r#"110 proxy "stale""#, &[])]
    #[case("nonsense", &[])]
    #[case(r#"299 - "unfinished"#, &["unfinished"])]
    fn parses_warning_headers(#[case] header: &str, #[case] expected: &[&str]) {
        assert_eq!(parse_warnings(header), expected);
    }
}
