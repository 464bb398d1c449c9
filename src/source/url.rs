//! Download of a recommendation with `-f https://…`. Plain `http` is allowed only for loopback addresses.

use std::time::Duration;

use reqwest::{Client, Response, Url, header, redirect};

use super::SourceError;
use super::files::{MAX_BYTES, decode};
use crate::core::base::quote::escape_unprintable;
use crate::core::base::url::{split_scheme, without_credentials};

/// Timeout for the whole download.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of redirects.
const MAX_REDIRECTS: usize = 5;

#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("{url} is not a valid URL: {why}")]
    Malformed { url: String, why: String },
    #[error("{url} is not allowed: use https, or http for localhost only")]
    Scheme { url: String },
    #[error("cannot get {url} ({why})")]
    Unreachable {
        url: String,
        why: &'static str,
        #[source]
        source: reqwest::Error,
    },
    #[error("{url} returned {status}: check the URL, and whether it requires authentication")]
    Status { url: String, status: String },
    #[error("{url} returned a web page, not a recommendation: use the URL of the raw file")]
    Html { url: String },
}

/// Whether a `-f` argument is a URL rather than a path.
pub(crate) fn is_url(argument: &str) -> bool {
    split_scheme(argument).is_some()
}

/// Formats a URL without its user, password or fragment, and with `...` as its query, if it has one.
pub(crate) fn redacted(url: &Url) -> String {
    let mut url = url.clone();
    // These fail only for a URL that cannot have credentials.
    let _ = url.set_username("");
    let _ = url.set_password(None);
    if url.query().is_some() {
        url.set_query(Some("..."));
    }
    url.set_fragment(None);
    escape_unprintable(url.as_str())
}

/// A `-f` argument for display. Anything after `//` is redacted as a URL, because the scheme may be mistyped.
pub(crate) fn display_name(argument: &str) -> String {
    match argument.split_once("//") {
        Some((scheme, rest)) => {
            let address = without_credentials(rest);
            // Mark removed credentials, unless the whole address was replaced with "...".
            let marker = if rest.contains('@') && address != "..." { "...@" } else { "" };
            escape_unprintable(&format!("{scheme}//{marker}{address}"))
        }
        None => escape_unprintable(argument),
    }
}

/// Downloads a URL. Returns its redacted form and the body.
pub(crate) async fn read(argument: &str) -> Result<(String, String), SourceError> {
    let malformed = |why: String| UrlError::Malformed { url: display_name(argument), why };
    let url = Url::parse(argument).map_err(|error| malformed(error.to_string()))?;
    let name = redacted(&url);
    if !is_allowed(&url) {
        return Err(UrlError::Scheme { url: name }.into());
    }
    let failed = |source| request_error(&name, source);
    let response = client(&url).map_err(failed)?.get(url).send().await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(UrlError::Status { url: name, status: response.status().to_string() }.into());
    }
    let has_html_type = is_html(&response);
    let text = body(response, &name).await?;
    if has_html_type || text.trim_start().starts_with('<') {
        return Err(UrlError::Html { url: name }.into());
    }
    Ok((name, text))
}

fn client(url: &Url) -> Result<Client, reqwest::Error> {
    let redirects = redirect::Policy::custom(|attempt| {
        let from_https = attempt.previous().last().is_some_and(|url| url.scheme() == "https");
        if attempt.previous().len() > MAX_REDIRECTS {
            attempt.error("too many redirects")
        } else if !is_allowed(attempt.url()) || (from_https && attempt.url().scheme() != "https") {
            attempt.error("redirected to an address that is not https")
        } else {
            attempt.follow()
        }
    });
    let is_plain_http = url.scheme() == "http";
    crate::http_client::builder(is_plain_http).timeout(TIMEOUT).redirect(redirects).build()
}

fn is_allowed(url: &Url) -> bool {
    let host = url.host_str().unwrap_or("");
    match url.scheme() {
        "https" => !host.is_empty(),
        "http" => crate::http_client::is_loopback(url),
        _ => false,
    }
}

fn is_html(response: &Response) -> bool {
    let content_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    content_type.is_some_and(|content_type| content_type.to_ascii_lowercase().starts_with("text/html"))
}

/// Reads the body, stopping one chunk past the size limit regardless of `Content-Length`.
async fn body(mut response: Response, name: &str) -> Result<String, SourceError> {
    let mut bytes = Vec::new();
    loop {
        match response.chunk().await.map_err(|source| request_error(name, source))? {
            Some(chunk) if bytes.len() as u64 <= MAX_BYTES => bytes.extend_from_slice(&chunk),
            Some(_) | None => return decode(name, bytes),
        }
    }
}

fn request_error(name: &str, error: reqwest::Error) -> UrlError {
    let why = if error.is_timeout() {
        "timed out after 30s"
    } else if error.is_redirect() {
        "too many redirects, or a redirect to a non-https URL"
    } else if error.is_connect() {
        "connection failed"
    } else {
        "the response was interrupted"
    };
    UrlError::Unreachable { url: name.to_owned(), why, source: error.without_url() }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    #[rstest]
    #[case::password("https://ann:SECRET@host:bad/x", "https://...@host:bad/x")]
    #[case::query("https://host:bad/x?token=SECRET", "https://host:bad/x")]
    #[case::fragment("https://host:bad/x#token=SECRET", "https://host:bad/x")]
    #[case::at_sign_in_the_query("https://host:bad/x?user=a@b&token=SECRET", "https://...")]
    #[case::question_mark_in_the_password("https://ann:SEC?RET@host:bad/x", "https://...")]
    #[case::file_name("web@2.yaml", "web@2.yaml")]
    fn a_malformed_url_is_shown_without_secrets(#[case] url: &str, #[case] expected: &str) {
        assert_eq!(super::display_name(url), expected);
    }
}
