//! Redaction of inline passwords and tokens in the Prometheus settings, and how `resume` supplies them again.
//!
//! Only the current process uses the secrets. Stored and printed settings have [`REDACTED`] instead, which also tells
//! `resume` what is missing.

use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::sigv4::SigV4;
use crate::core::base::url::split_scheme;

/// The placeholder for a secret, as in `kubectl config view`.
pub(crate) const REDACTED: &str = "REDACTED";

/// Headers and query parameters known not to be secret, lowercased and without punctuation. All others are redacted.
const NON_SECRET_NAMES: &[&str] = &[
    "accept",
    "acceptencoding",
    "cachecontrol",
    "cluster",
    "dedup",
    "denypartialresponse",
    "engine",
    "extrafilters",
    "extralabel",
    "host",
    "maxsourceresolution",
    "namespace",
    "nocache",
    "orgid",
    "partialresponse",
    "project",
    "region",
    "tenant",
    "tenantid",
    "thanostenant",
    "useragent",
    "xgrafanaorgid",
    "xorgid",
    "xscopeorgid",
    "xtenant",
    "xtenantid",
];

/// The parts of a URL. Anything that could be a password is treated as one.
struct UrlParts<'a> {
    scheme: &'a str,
    /// `USER` or `USER:PASSWORD`.
    user_info: Option<&'a str>,
    /// Host, port and path; `None` if they cannot be parsed or may be part of a password.
    host_and_path: Option<&'a str>,
    query: Option<&'a str>,
}

impl<'a> UrlParts<'a> {
    fn of(url: &'a str) -> Self {
        let (scheme, rest) = split_scheme(url).unwrap_or(("", url));
        let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
        let (rest, query) = rest.split_once('?').map_or((rest, None), |(rest, query)| (rest, Some(query)));
        // A password may contain a slash, so split at the `@` before looking for the path.
        let (user_info, location) = rest.rsplit_once('@').map_or((None, rest), |(user, tail)| (Some(user), tail));
        let authority = location.split('/').next().unwrap_or_default();
        // Skip the colons of an IPv6 address. A non-numeric port may be a password.
        let port = authority.rsplit(']').next().and_then(|tail| tail.split_once(':')).map_or("", |(_, port)| port);
        let is_valid_port = port.bytes().all(|byte| byte.is_ascii_digit());
        // An `@` in the fragment or in a parameter's name ends a password with a `#` or `?`, as in `ana:123?x@host`.
        let mut names = query.unwrap_or_default().split('&').filter_map(|pair| pair.split('=').next());
        let is_ambiguous = fragment.contains('@') || names.any(|name| name.contains('@'));
        Self { scheme, user_info, host_and_path: (is_valid_port && !is_ambiguous).then_some(location), query }
    }

    fn base_url(&self) -> String {
        let location = self.host_and_path.unwrap_or("...");
        if self.scheme.is_empty() { location.to_owned() } else { format!("{}://{location}", self.scheme) }
    }
}

/// A URL for display: scheme, host and path only. Unlike `url::without_credentials`, it keeps the host if a
/// query value has an `@`, because the result also identifies the server on resume.
pub(crate) fn display_url(url: &str) -> String {
    UrlParts::of(url).base_url()
}

/// The URL with [`REDACTED`] for its user info and for query values that may be tokens.
fn redact_url(url: &str) -> String {
    let parts = UrlParts::of(url);
    if parts.host_and_path.is_none() {
        return REDACTED.to_owned();
    }
    let mut out = parts.base_url();
    if parts.user_info.is_some() {
        out = out.replacen("://", &format!("://{REDACTED}@"), 1);
    }
    let pairs = parts.query.iter().flat_map(|query| query.split('&')).map(|pair| match pair.split_once('=') {
        Some((name, value)) if is_non_secret(name) || value.is_empty() => pair.to_owned(),
        Some((name, _)) => format!("{name}={REDACTED}"),
        None if is_non_secret(pair) || pair.is_empty() => pair.to_owned(),
        None => REDACTED.to_owned(),
    });
    let pairs = pairs.collect::<Vec<_>>();
    if pairs.is_empty() { out } else { format!("{out}?{}", pairs.join("&")) }
}

fn is_non_secret(name: &str) -> bool {
    // Drop the percent-encoded `[]` of a list parameter, such as `extra_filters[]`.
    let letters = name.replace("%5B%5D", "").replace("%5b%5d", "");
    let letters = letters.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    NON_SECRET_NAMES.contains(&letters.as_str())
}

/// By its name, or by a value that is as long and as opaque as a token.
fn is_credential(name: &str, value: &str) -> bool {
    const WORDS: [&str; 11] =
        ["auth", "cookie", "credential", "jwt", "key", "pass", "pwd", "secret", "session", "sig", "token"];
    const MIN_TOKEN_LEN: usize = 12;

    let has_word = WORDS.iter().any(|word| name.to_ascii_lowercase().contains(word));
    let is_selector = value.starts_with('{') || value.to_ascii_lowercase().starts_with("%7b");
    let is_opaque = value.len() >= MIN_TOKEN_LEN && !is_selector;
    !is_non_secret(name) && !value.is_empty() && (has_word || is_opaque)
}

impl PrometheusSource {
    /// The settings as stored and printed. File paths are kept; their contents are not read.
    pub fn redacted(&self) -> Self {
        let headers = self.headers.iter().map(|(name, value)| {
            let value = if is_non_secret(name) || value.is_empty() { value.as_str() } else { REDACTED };
            (name.clone(), value.to_owned())
        });
        Self {
            url: self.url.as_deref().map(redact_url),
            headers: headers.collect(),
            token_command: self.token_command.as_ref().map(|_| REDACTED.to_owned()),
            sigv4: self.sigv4.as_ref().map(|_| SigV4::NotStored),
            is_from_environment: false,
            ..self.clone()
        }
    }

    /// Every inline secret in these settings, for scrubbing output.
    pub fn secrets(&self) -> Vec<String> {
        let redacted = self.redacted();
        let mut secrets = Vec::new();
        for (name, value) in &self.headers {
            if redacted.headers.get(name) != Some(value) {
                secrets.push(value.clone());
                // A server may echo the token of `Bearer TOKEN` on its own.
                secrets.extend(value.split_once(' ').map(|(_, token)| token.to_owned()));
            }
        }
        let parts = UrlParts::of(self.url.as_deref().unwrap_or_default());
        let password = parts.user_info.and_then(|user_info| user_info.split_once(':')).map(|(_, password)| password);
        secrets.extend(parts.user_info.into_iter().chain(password).map(str::to_owned));
        let pairs = parts.query.into_iter().flat_map(|query| query.split('&'));
        let secret_pairs = pairs.filter(|pair| !is_non_secret(pair.split('=').next().unwrap_or_default()));
        secrets.extend(secret_pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value).to_owned()));
        // One or two characters would match unrelated output.
        secrets.retain(|text| text.len() > 2 && text != REDACTED);
        secrets
    }

    /// Whether a request has a token or password. Unlike the redaction, it lets a setting such as `timeout=30s` pass.
    pub(crate) fn sends_credentials(&self) -> bool {
        let parts = UrlParts::of(self.url.as_deref().unwrap_or_default());
        let logins = [&self.bearer_token_file, &self.token_command, &self.basic_user];
        let has_login = logins.into_iter().any(Option::is_some) || self.sigv4.is_some() || parts.user_info.is_some();

        let parameters = parts.query.into_iter().flat_map(|query| query.split('&'));
        let parameters = parameters.map(|pair| pair.split_once('=').unwrap_or(("", pair)));
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        has_login
            || self.header_files.keys().any(|name| !is_non_secret(name))
            || parameters.chain(headers).any(|(name, value)| is_credential(name, value))
    }

    /// The warning for inline secrets, naming the flags that read them from files.
    pub(crate) fn inline_secret_warning(&self) -> Option<String> {
        let query_hint = "--prometheus-header-file NAME=FILE if the server accepts it as a header";
        let redacted = self.redacted();
        let flags = redacted.replacement_flags(query_hint);
        let has_inline_secrets = (&self.url, &self.headers) != (&redacted.url, &redacted.headers);
        has_inline_secrets.then(|| {
            let flags = flags.join(", ");
            format!("the Prometheus password or token is not stored with the run; to read it from a file, use {flags}")
        })
    }

    /// The flags that must supply the redacted secrets; empty if none is missing.
    pub(crate) fn missing_secret_flags(&self) -> Vec<String> {
        if self.url.as_deref() == Some(REDACTED) {
            // Not even the host was stored, so credentials alone are not enough.
            return vec!["--prometheus-url URL".to_owned()];
        }
        let mut flags = self.replacement_flags("--prometheus-url with its full query string");
        let lacks_command = self.token_command.as_deref() == Some(REDACTED);
        flags.extend(lacks_command.then(|| "--prometheus-token-command COMMAND".to_owned()));
        flags.extend(self.sigv4.iter().filter(|sigv4| **sigv4 == SigV4::NotStored).map(ToString::to_string));
        flags
    }

    /// The flags that replace each redacted value. `query_hint` is the hint for a secret in the URL's query, which no
    /// flag reads from a file.
    fn replacement_flags(&self, query_hint: &str) -> Vec<String> {
        let mut flags = Vec::new();
        let parts = UrlParts::of(self.url.as_deref().unwrap_or_default());
        if parts.user_info == Some(REDACTED) || self.url.as_deref() == Some(REDACTED) {
            flags.push("--prometheus-user USER with --prometheus-password-file FILE".to_owned());
        }
        if parts.query.is_some_and(|query| query.contains(REDACTED)) {
            flags.push(query_hint.to_owned());
        }
        let headers = self.headers.iter().filter(|(_, value)| *value == REDACTED);
        flags.extend(headers.map(|(name, _)| format!("--prometheus-header-file {name}=FILE")));
        flags
    }

    /// Merges the stored settings with those `given` on resume. For the same server, `given` overrides individual
    /// settings; for a different server, it replaces them all. Labels and label names are always kept.
    #[must_use]
    pub(crate) fn merged_for_resume(&self, given: &Self) -> Self {
        let is_other_server = given.is_configured() && given.to_string() != self.to_string();
        if is_other_server && given.is_from_environment && self.is_configured() {
            return self.clone();
        }
        if is_other_server {
            let (labels, label_names) = (self.labels.clone(), self.label_names.clone());
            return Self { labels, label_names, metric_set: self.metric_set, ..given.clone() };
        }
        let mut url = given.url.clone().or_else(|| self.url.clone());
        let is_authorization = |name: &String| name.eq_ignore_ascii_case("authorization");
        let given_headers = || given.headers.keys().chain(given.header_files.keys());
        let has_new_credentials = given.basic_user.is_some()
            || given.bearer_token_file.is_some()
            || given.token_command.is_some()
            || given.sigv4.is_some()
            || given_headers().any(is_authorization);
        if given.url.is_none() && has_new_credentials {
            // The new credentials replace the URL's user info, but not its redacted query values.
            url = url.map(|url| url.replacen(&format!("{REDACTED}@"), "", 1));
        }
        let is_given = |name: &str| given_headers().any(|other| other.eq_ignore_ascii_case(name));
        let is_replaced = |name: &String| is_given(name) || (has_new_credentials && is_authorization(name));
        let mut headers = self.headers.clone();
        headers.retain(|name, _| !is_replaced(name));
        headers.extend(given.headers.clone());
        let mut header_files = self.header_files.clone();
        header_files.retain(|name, _| !is_replaced(name));
        header_files.extend(given.header_files.clone());
        let prefer_given = |given: &Option<String>, stored: &Option<String>| given.clone().or_else(|| stored.clone());
        // New credentials replace the stored ones.
        let credentials = if has_new_credentials { given } else { self };
        let route = if given.service.is_some() { given } else { self };
        Self {
            url,
            service: route.service.clone(),
            via: route.via,
            path_prefix: route.path_prefix.clone(),
            bearer_token_file: credentials.bearer_token_file.clone(),
            token_command: credentials.token_command.clone(),
            sigv4: credentials.sigv4.clone(),
            basic_user: credentials.basic_user.clone(),
            basic_password_file: credentials.basic_password_file.clone(),
            ca_file: prefer_given(&given.ca_file, &self.ca_file),
            client_certificate_file: prefer_given(&given.client_certificate_file, &self.client_certificate_file),
            client_key_file: prefer_given(&given.client_key_file, &self.client_key_file),
            insecure_skip_tls_verify: given.insecure_skip_tls_verify || self.insecure_skip_tls_verify,
            headers,
            header_files,
            labels: self.labels.clone(),
            label_names: self.label_names.clone(),
            metric_set: self.metric_set,
            is_from_environment: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rstest::rstest;

    use super::*;

    fn source(url: &str) -> PrometheusSource {
        PrometheusSource { url: Some(url.to_owned()), ..PrometheusSource::default() }
    }

    #[rstest]
    #[case("https://p.example/x", "https://p.example/x", "https://p.example/x")]
    #[case("https://ana:s3cret@p.example/x", "https://REDACTED@p.example/x", "https://p.example/x")]
    #[case("https://s3cret@p.example", "https://REDACTED@p.example", "https://p.example")]
    #[case("https://ana:s3/cret@[::1]:9090/x", "https://REDACTED@[::1]:9090/x", "https://[::1]:9090/x")]
    #[case("https://ana:s3?cret@p.example", "REDACTED", "https://...")]
    #[case(
        "https://p.example/x?namespace=shop&token=s3cret",
        "https://p.example/x?namespace=shop&token=REDACTED",
        "https://p.example/x"
    )]
    #[case("https://ana:123?cret@p.example", "REDACTED", "https://...")]
    #[case("https://ana:123#cret@p.example", "REDACTED", "https://...")]
    #[case("https://p.example:9090?token=a@b", "https://p.example:9090?token=REDACTED", "https://p.example:9090")]
    #[case("https://ana:s@cret?x@p.example", "REDACTED", "https://...")]
    #[case("https://s3cret#x@p.example", "REDACTED", "https://...")]
    #[case("ana:s3cret@p.example/?next=http://x", "p.example/?next=REDACTED", "p.example/")]
    #[case("https://p.example:9090?tenant=a@b", "https://p.example:9090?tenant=a@b", "https://p.example:9090")]
    #[case("https://p.example?s3cret", "https://p.example?REDACTED", "https://p.example")]
    #[case("https://p.example?extra_filters%5B%5D=a", "https://p.example?extra_filters%5B%5D=a", "https://p.example")]
    fn urls_are_stored_and_shown_without_secrets(#[case] url: &str, #[case] stored: &str, #[case] displayed: &str) {
        let source = source(url);
        assert_eq!((source.redacted().url.as_deref(), source.to_string().as_str()), (Some(stored), displayed));
        assert_eq!(source.redacted().redacted(), source.redacted());
        assert!(!format!("{source:?}").contains("cret"));
        assert_eq!(source.inline_secret_warning().is_some(), url != stored);
    }

    #[test]
    fn only_known_non_secret_headers_are_stored() {
        let headers = [("X-Scope-OrgID", "team-a"), ("X-Api-Key", "s3cret"), ("Authorization", "Bearer s3cret")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let source = PrometheusSource { headers: BTreeMap::from(headers), ..source("https://p.example") };
        let redacted = source.redacted();
        assert_eq!(redacted.headers.values().collect::<Vec<_>>(), [REDACTED, REDACTED, "team-a"]);
        assert_eq!(
            redacted.missing_secret_flags(),
            ["--prometheus-header-file Authorization=FILE", "--prometheus-header-file X-Api-Key=FILE"]
        );
        assert_eq!(source.secrets(), ["Bearer s3cret", "s3cret", "s3cret"]);
    }

    #[test]
    fn resume_merges_given_credentials_into_stored_settings() {
        let headers = BTreeMap::from([("X-Api-Key".to_owned(), "s3cret".to_owned())]);
        let ca_file = Some("ca.pem".to_owned());
        let redacted =
            PrometheusSource { ca_file, headers, ..source("https://ana:s3cret@p.example/x?dedup=true") }.redacted();
        let header_files = BTreeMap::from([("x-api-key".to_owned(), "key".to_owned())]);
        let (basic_user, basic_password_file) = (Some("ana".to_owned()), Some("password.txt".to_owned()));
        let given = PrometheusSource { basic_user, basic_password_file, header_files, ..PrometheusSource::default() };
        let merged = redacted.merged_for_resume(&given);
        assert_eq!(merged.url.as_deref(), Some("https://p.example/x?dedup=true"));
        assert!(
            merged.missing_secret_flags().is_empty() && merged.headers.is_empty() && merged.ca_file.is_some(),
            "{:?}",
            merged.missing_secret_flags()
        );
        // The same URL again, with its password.
        let again = redacted.merged_for_resume(&source("https://ana:s3cret@p.example/x"));
        assert_eq!(again.missing_secret_flags(), ["--prometheus-header-file X-Api-Key=FILE"]);
        // A different server inherits nothing.
        assert_eq!(redacted.merged_for_resume(&source("https://other.example")), source("https://other.example"));
    }

    #[test]
    fn new_credentials_replace_a_stored_authorization_file() {
        let header_files = BTreeMap::from([("Authorization".to_owned(), "old".to_owned())]);
        let stored = PrometheusSource { header_files, ..source("https://p.example") };
        let given = PrometheusSource { bearer_token_file: Some("new".to_owned()), ..PrometheusSource::default() };
        assert_eq!(stored.merged_for_resume(&given).header_files, BTreeMap::new());
    }

    #[test]
    fn resume_asks_for_a_url_that_was_redacted_entirely() {
        let stored = source("https://ana:s3?cret@p.example").redacted();
        assert_eq!(stored.missing_secret_flags(), ["--prometheus-url URL"]);
        assert_eq!(stored.merged_for_resume(&source("https://p.example")), source("https://p.example"));
    }
}
