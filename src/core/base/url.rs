//! Text operations on URLs that may be malformed, for error messages.

/// Splits `SCHEME://REST`. `None` if the text does not start with a scheme.
pub(crate) fn split_scheme(url: &str) -> Option<(&str, &str)> {
    let is_scheme_character = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    url.split_once("://").filter(|(scheme, _)| !scheme.is_empty() && scheme.bytes().all(is_scheme_character))
}

/// Removes the user, password, query and fragment from a URL, for display. The scheme is optional.
pub(crate) fn without_credentials(url: &str) -> String {
    let (scheme, rest) = split_scheme(url).map_or((None, url), |(scheme, rest)| (Some(scheme), rest));
    let (before_query, query) = rest.split_once(['?', '#']).unwrap_or((rest, ""));
    // A password may contain a slash, so anything before the last @ may be secret. An @ after a `?` or `#` may end
    // a password or be part of a secret query, so then neither side is shown.
    let host_and_path = if query.contains('@') { "..." } else { before_query.rsplit('@').next().unwrap_or_default() };
    match scheme {
        Some(scheme) => format!("{scheme}://{host_and_path}"),
        None => host_and_path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::at_sign_and_slash("http://ann:p@ss/word@proxy:3128", "http://proxy:3128")]
    #[case::query("https://host:bad/x?token=SECRET", "https://host:bad/x")]
    #[case::at_sign_in_the_query("https://host/x?user=a@b&token=SECRET", "https://...")]
    #[case::no_scheme("ann:SECRET@host:bad", "host:bad")]
    #[case::no_scheme_and_a_url_in_the_query("ann:SECRET@host:bad/?next=https://other", "host:bad/")]
    fn secrets_are_removed_for_display(#[case] url: &str, #[case] expected: &str) {
        assert_eq!(without_credentials(url), expected);
    }
}
