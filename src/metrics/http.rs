//! Direct HTTP transport, with bearer token, basic authentication, client certificate, custom CA and headers. Token,
//! password and header files are reread for each request, because tokens rotate during a run.
//!
//! TLS files are reread for every run. Status 429 is retried five times, as is a response whose `Retry-After` asks for
//! at most two minutes. 401 is retried once if a file or command may have a newer token. Redirects are not followed,
//! because they usually lead to a login page.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use futures::stream;
use percent_encoding::percent_decode_str;
use reqwest::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Identity, Response, Url, redirect};

use super::aws::{AwsKeys, Keys};
use super::error::{MetricsError, MetricsErrorKind};
use super::prometheus::{Method, QueryRequest, Transport};
use super::queue::MAX_IN_FLIGHT;
use super::response::QueryResponse;
use super::{tls, token_command};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::sigv4::{FLAG, SigningScope};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub struct HttpTransport {
    base: Url,
    source: PrometheusSource,
    client: Client,
    signing_scope: Option<SigningScope>,
    aws_keys: Arc<AwsKeys>,
}

impl HttpTransport {
    /// Validates the settings without sending a request.
    pub fn new(url: &str, source: &PrometheusSource) -> Result<Self, MetricsError> {
        let error = |kind| MetricsError::new(&source.to_string(), kind);
        let base = parse_url(url).map_err(error)?;
        let signing_scope = signing_scope(&base, source).map_err(error)?;
        let client = client(source).map_err(error)?;
        Ok(Self { base, source: source.clone(), client, signing_scope, aws_keys: Arc::default() })
    }

    pub(super) fn with_aws_keys(self, aws_keys: Arc<AwsKeys>) -> Self {
        Self { aws_keys, ..self }
    }

    fn url(&self, query: &QueryRequest) -> Url {
        let mut url = self.base.clone();
        let path = format!("{}{}", url.path().trim_end_matches('/'), query.path);
        url.set_path(&path);
        url.set_query(query.url_query(self.base.query()).as_deref());
        url
    }

    async fn send_once(
        &self,
        query: &QueryRequest,
        authorization: &HeaderMap,
        keys: Option<&Keys>,
    ) -> Result<Response, MetricsErrorKind> {
        let url = self.url(query);
        let request = match query.method {
            Method::Get => self.client.get(url),
            Method::Post => {
                self.client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(query.form.clone())
            }
        };
        let request =
            request.header(ACCEPT_ENCODING, "gzip").headers(headers(&self.source)?).headers(authorization.clone());
        let mut request = request.build().map_err(|error| MetricsErrorKind::Settings(root_cause(&error)))?;

        if let Some((keys, scope)) = keys.zip(self.signing_scope.as_ref()) {
            keys.sign(&mut request, scope)?;
        }
        self.client.execute(request).await.map_err(|error| MetricsErrorKind::Unreachable(root_cause(&error)))
    }

    /// Amazon answers expired and revoked keys with 403.
    async fn send_signed(&self, query: &QueryRequest) -> Result<Response, MetricsErrorKind> {
        let keys = self.aws_keys.current(None).await?;
        let response = self.send_once(query, &HeaderMap::new(), Some(&keys)).await?;
        if !matches!(response.status().as_u16(), 401 | 403) {
            return Ok(response);
        }

        let renewed = self.aws_keys.current(Some(&keys)).await?;
        if renewed == keys { Ok(response) } else { self.send_once(query, &HeaderMap::new(), Some(&renewed)).await }
    }

    async fn exchange(&self, query: QueryRequest) -> Result<QueryResponse, MetricsErrorKind> {
        let authorization = authorization(&self.source).await?;
        let response = if self.signing_scope.is_some() {
            Box::pin(self.send_signed(&query)).await?
        } else {
            self.send_once(&query, &authorization, None).await?
        };

        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        discard_if_rejected(&self.source, &authorization, status);
        let body = stream::try_unfold(response, |mut response| async move {
            let chunk = response.chunk().await.map_err(|error| MetricsErrorKind::Truncated(root_cause(&error)))?;
            Ok(chunk.map(|chunk| (chunk, response)))
        });
        Ok(QueryResponse { status, headers, body: Box::pin(body) })
    }
}

impl Transport for HttpTransport {
    fn send(&self, query: QueryRequest) -> BoxFuture<'_, Result<QueryResponse, MetricsErrorKind>> {
        Box::pin(self.exchange(query))
    }

    fn secrets(&self) -> Vec<String> {
        [secrets(&self.source), self.aws_keys.secrets()].concat()
    }

    fn hint_if_forbidden(&self) -> Option<String> {
        if let Some(SigningScope { region, service }) = &self.signing_scope {
            return Some(format!(
                "it was signed as with {FLAG}={region}/{service}: check that, and that your AWS keys are valid and may query it"
            ));
        }
        SigningScope::of_host(self.base.host_str()?).map(|_| format!("Amazon requires signed requests: pass {FLAG}"))
    }

    fn renews_token(&self) -> bool {
        renews_token(&self.source)
    }
}

pub(super) fn parse_url(url: &str) -> Result<Url, MetricsErrorKind> {
    let url = Url::parse(url).map_err(|error| MetricsErrorKind::Settings(format!("invalid URL: {error}")))?;
    if !matches!(url.scheme(), "http" | "https") || url.host().is_none() {
        return Err(MetricsErrorKind::Settings("the URL must start with http:// or https://".to_owned()));
    }
    Ok(url)
}

/// Credentials travel in clear text only within this machine or the cluster, unless the user has waived TLS.
pub(super) fn require_tls(url: &Url, source: &PrometheusSource) -> Result<(), MetricsErrorKind> {
    let is_in_cluster = url.domain().is_some_and(|host| {
        let name = host.trim_end_matches('.');
        !host.contains('.') || [".svc", ".svc.cluster.local"].iter().any(|suffix| name.ends_with(suffix))
    });
    let is_protected = url.scheme() == "https" || is_in_cluster || crate::http_client::is_loopback(url);

    if is_protected || source.insecure_skip_tls_verify || !source.sends_credentials() {
        return Ok(());
    }
    Err(MetricsErrorKind::Settings(
        "a token or password is not sent over plain HTTP: use https://, or accept the risk with \
         --prometheus-insecure-skip-tls-verify"
            .to_owned(),
    ))
}

pub(super) fn signing_scope(url: &Url, source: &PrometheusSource) -> Result<Option<SigningScope>, MetricsErrorKind> {
    let scope = source.sigv4.as_ref().map(|sigv4| sigv4.scope(url.host_str().unwrap_or_default()));
    scope.transpose().map_err(MetricsErrorKind::Settings)
}

/// The request headers, including those read from files.
pub(super) fn headers(source: &PrometheusSource) -> Result<HeaderMap, MetricsErrorKind> {
    let invalid = |name: &String| MetricsErrorKind::Settings(format!("invalid name or value for header {name:?}"));
    let mut headers = HeaderMap::new();
    let mut insert = |name: &String, value: &str| {
        let key = HeaderName::try_from(name).map_err(|_| invalid(name))?;
        let mut value = HeaderValue::from_str(value).map_err(|_| invalid(name))?;
        value.set_sensitive(true);
        headers.insert(key, value);
        Ok(())
    };
    source.headers.iter().try_for_each(|(name, value)| insert(name, value))?;
    for (name, file) in &source.header_files {
        insert(name, &read_secret(file)?)?;
    }
    Ok(headers)
}

/// The `Authorization` header for a bearer token or basic authentication, if either is configured.
pub(super) async fn authorization(source: &PrometheusSource) -> Result<HeaderMap, MetricsErrorKind> {
    let credentials = match (&source.token_command, &source.bearer_token_file, &source.basic_user) {
        (Some(command), _, _) => format!("Bearer {}", token_command::token(command).await?),
        (None, Some(file), _) => format!("Bearer {}", read_secret(file)?),
        (None, None, Some(user)) => {
            let password = source.basic_password_file.as_deref().map(read_secret).transpose()?.unwrap_or_default();
            format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
        }
        (None, None, None) => return Ok(HeaderMap::new()),
    };
    let invalid =
        |_| MetricsErrorKind::Settings("the token file has characters that a header cannot contain".to_owned());
    let mut value = HeaderValue::from_str(&credentials).map_err(invalid)?;
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(AUTHORIZATION, value)]))
}

/// Discards the token of a command if the server answered `authorization` with 401.
pub(super) fn discard_if_rejected(source: &PrometheusSource, authorization: &HeaderMap, status: u16) {
    let sent = authorization.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    if status == 401
        && let Some(command) = &source.token_command
        && let Some(token) = sent
    {
        token_command::expire(command, token);
    }
}

/// Whether a command or a file may have a newer token.
pub(super) fn renews_token(source: &PrometheusSource) -> bool {
    source.token_command.is_some() || source.bearer_token_file.is_some() || !source.header_files.is_empty()
}

/// Every secret that is sent, including file contents, for redacting responses.
pub(super) fn secrets(source: &PrometheusSource) -> Vec<String> {
    let files = source.header_files.values().chain(&source.bearer_token_file).chain(&source.basic_password_file);
    let mut secrets = source.secrets();
    secrets.extend(files.filter_map(|file| read_secret(file).ok()));
    secrets.extend(source.token_command.iter().flat_map(|command| token_command::secrets(command)));
    // Basic credentials, from a file or from the URL, are sent in Base64, so that form is a secret too.
    if let (Some(user), Some(file)) = (&source.basic_user, &source.basic_password_file) {
        secrets.extend(read_secret(file).ok().map(|password| STANDARD.encode(format!("{user}:{password}"))));
    }
    if let Some(url) = source.url.as_deref().and_then(|url| Url::parse(url).ok())
        && let Some(password) = url.password()
    {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        secrets.push(STANDARD.encode(format!("{}:{}", decode(url.username()), decode(password))));
    }
    secrets
}

fn client(source: &PrometheusSource) -> Result<Client, MetricsErrorKind> {
    let tls_error =
        |error: reqwest::Error| MetricsErrorKind::Settings(format!("TLS cannot be set up: {}", root_cause(&error)));
    let url = source.url.as_deref().and_then(|url| Url::parse(url).ok());
    let is_plain_http = url.as_ref().is_some_and(|url| url.scheme() == "http");
    // A redirect usually leads to a login page. Report it rather than follow it with the token.
    let mut builder = crate::http_client::builder(is_plain_http)
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_max_idle_per_host(MAX_IN_FLIGHT);
    // As in kubectl. A proxy would take the credentials off this machine.
    if url.as_ref().is_some_and(crate::http_client::is_loopback) {
        builder = builder.no_proxy();
    }
    if let Some(config) = tls::config(source)? {
        return builder.tls_backend_preconfigured(config).build().map_err(tls_error);
    }
    if let Some((mut pem, key)) = tls::identity(source)? {
        pem.push(b'\n');
        pem.extend(key);
        builder = builder.identity(Identity::from_pem(&pem).map_err(tls_error)?);
    }
    builder.build().map_err(tls_error)
}

/// Reads a secret from a file. Errors omit the path, in case the secret itself was passed instead.
fn read_secret(file: &str) -> Result<String, MetricsErrorKind> {
    let read_error = |why: String| {
        MetricsErrorKind::Settings(format!(
            "cannot read the token, password or header file: {why}; pass a file path, not the secret"
        ))
    };
    let bytes = std::fs::read(file).map_err(|error| read_error(error.to_string()))?;
    String::from_utf8(bytes).map(|text| text.trim().to_owned()).map_err(|_| read_error("invalid UTF-8".to_owned()))
}

/// The root cause. Outer errors include the URL, which may contain a secret.
fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    if std::ptr::addr_eq(cause, error) { "the request failed".to_owned() } else { cause.to_string() }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn is_allowed(url: &str, source: PrometheusSource) -> bool {
        require_tls(&parse_url(url).unwrap(), &PrometheusSource { url: Some(url.to_owned()), ..source }).is_ok()
    }

    #[rstest]
    #[case("https://prometheus.example.com", true)]
    #[case("http://127.0.0.1:9090", true)]
    #[case("http://[::1]:9090", true)]
    #[case("http://prometheus:9090", true)]
    #[case("http://prometheus.monitoring.svc:9090", true)]
    #[case("http://prometheus.monitoring.svc.cluster.local.", true)]
    #[case("http://prometheus.example.com", false)]
    #[case("http://prometheus.svc.example.com", false)]
    #[case("http://192.0.2.1", false)]
    #[case("http://3221225985", false)]
    #[case("http://[2001:db8::1]", false)]
    fn a_token_needs_tls_outside_the_cluster(#[case] url: &str, #[case] expected: bool) {
        let source = PrometheusSource { bearer_token_file: Some("token".into()), ..PrometheusSource::default() };

        assert_eq!(is_allowed(url, source.clone()), expected);
        assert!(is_allowed(url, PrometheusSource { insecure_skip_tls_verify: true, ..source }));
    }

    #[rstest]
    #[case::nothing("p.example", |_: &mut PrometheusSource| (), true)]
    #[case::tenant("p.example", |source: &mut PrometheusSource| source.headers = pair("X-Scope-OrgID"), true)]
    #[case::tenant_in_a_file("p.example", |source: &mut PrometheusSource| source.header_files = pair("X-Scope-OrgID"), true)]
    #[case::header("p.example", |source: &mut PrometheusSource| source.headers = pair("Authorization"), false)]
    #[case::header_file("p.example", |source: &mut PrometheusSource| source.header_files = pair("X-Api-Key"), false)]
    #[case::command("p.example", |source: &mut PrometheusSource| source.token_command = Some("true".into()), false)]
    #[case::user("p.example", |source: &mut PrometheusSource| source.basic_user = Some("ann".into()), false)]
    #[case::short_password("a:b@p.example", |_: &mut PrometheusSource| (), false)]
    #[case::setting("p.example/?timeout=30s&storeMatch[]={a=\"long-enough\"}", |_: &mut PrometheusSource| (), true)]
    #[case::account("p.example", |source: &mut PrometheusSource| source.headers = pair("AccountID"), true)]
    #[case::opaque_value("p.example/?k=0123456789abcdef", |_: &mut PrometheusSource| (), false)]
    #[case::short_token("p.example/?token=a", |_: &mut PrometheusSource| (), false)]
    #[case::query("p.example/?token=made-up", |_: &mut PrometheusSource| (), false)]
    fn every_kind_of_credential_counts(
        #[case] address: &str,
        #[case] add: fn(&mut PrometheusSource),
        #[case] expected: bool,
    ) {
        let mut source = PrometheusSource::default();
        add(&mut source);
        assert_eq!(is_allowed(&format!("http://{address}"), source), expected);
    }

    fn pair(name: &str) -> std::collections::BTreeMap<String, String> {
        [(name.to_owned(), "value".to_owned())].into()
    }
}
