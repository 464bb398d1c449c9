//! The `oidc` auth provider. kube's is not used: it cannot reach an issuer over HTTP or with its own CA, and does not
//! save a rotated refresh token, which would log kubectl out.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use kube::config::AuthInfo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::Mutex;

use super::kubeconfig::tokens::StoredTokens;
use super::middleware::Hook;
use super::tls;
use crate::cluster::errors;
use crate::core::base::url::without_credentials;
use crate::http_client;

type ProviderConfig = HashMap<String, String>;

/// As in client-go, a token counts as expired this much earlier.
const EXPIRY_MARGIN: SignedDuration = SignedDuration::from_secs(10);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const FORM_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The tokens that this process got, by the issuer and the refresh token that the kubeconfig had. A refresh token is
/// thus not spent twice, whether by the contexts of a fleet or because the kubeconfig cannot be written.
static LATEST: Mutex<BTreeMap<(String, String), Tokens>> = Mutex::const_new(BTreeMap::new());

#[derive(Clone)]
struct Tokens {
    id: String,
    refresh: String,
}

/// Replaces the user's `oidc` provider, if any, with its ID token, which is refreshed if it has expired. Returns when
/// to call again. `entry` is the file and the name under which new tokens are saved.
pub(super) async fn resolve(
    user: &mut AuthInfo,
    entry: Option<&(PathBuf, String)>,
    warn: Option<&Hook<str>>,
) -> Result<Option<Timestamp>, String> {
    let Some(provider) = user.auth_provider.take_if(|provider| provider.name == "oidc") else { return Ok(None) };
    let setting = |key: &str| provider.config.get(key).cloned().unwrap_or_default();
    let key = (setting("idp-issuer-url"), setting("refresh-token"));
    let mut latest = LATEST.lock().await;
    let stored = Tokens { id: setting("id-token"), refresh: setting("refresh-token") };
    let mut tokens = latest.get(&key).filter(|_| !is_valid(&stored.id)).cloned().unwrap_or(stored);
    if !is_valid(&tokens.id) {
        tokens = renew(&provider.config, tokens, entry, warn).await?;
        latest.insert(key, tokens.clone());
    }
    let expires_at = expiry(&tokens.id);
    user.token = Some(tokens.id.into());
    Ok(expires_at)
}

fn is_valid(id_token: &str) -> bool {
    !id_token.is_empty() && expiry(id_token).is_none_or(|at| Timestamp::now() < at)
}

/// Refreshes and saves the tokens under the kubeconfig's lock, unless another process has just done so.
async fn renew(
    config: &ProviderConfig,
    mut tokens: Tokens,
    entry: Option<&(PathBuf, String)>,
    warn: Option<&Hook<str>>,
) -> Result<Tokens, String> {
    let stored = match entry {
        Some((path, name)) => Some(StoredTokens::lock(path, name).await),
        None => None,
    };
    if let Some(stored) = &stored {
        let [id, refresh] = ["id-token", "refresh-token"].map(|key| stored.get(key).unwrap_or_default());
        // An older token in the file is one that this process could not replace.
        if !id.is_empty() && (is_valid(&id) || expiry(&id) > expiry(&tokens.id)) {
            tokens = Tokens { id, refresh };
        }
    }
    if is_valid(&tokens.id) {
        return Ok(tokens);
    }
    if tokens.refresh.is_empty() {
        return Err("its oidc provider has no valid id-token and no refresh-token; log in again".to_owned());
    }
    let refreshed = refresh(config, &tokens.refresh).await;
    let tokens = refreshed.map_err(|reason| format!("cannot refresh its oidc id-token: {reason}"))?;
    let values = [("id-token", &*tokens.id), ("refresh-token", &*tokens.refresh)];
    if let Some(stored) = &stored
        && let Err(error) = stored.set(&values).await
        && let Some(warn) = warn
    {
        warn(&format!(
            "cannot save the refreshed oidc tokens in {}: {error}; you may have to log in again",
            stored.path.display()
        ));
    }
    Ok(tokens)
}

/// When to stop using an ID token. `None` if it is not a JWT with an expiry; the API server then judges it.
fn expiry(token: &str) -> Option<Timestamp> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let seconds = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_f64()?;
    Timestamp::from_duration(SignedDuration::try_from_secs_f64(seconds).ok()?).ok()?.checked_sub(EXPIRY_MARGIN).ok()
}

async fn refresh(config: &ProviderConfig, refresh_token: &str) -> Result<Tokens, String> {
    let required = |key: &str| config.get(key).ok_or_else(|| format!("{key} is not set"));
    let (issuer, client_id) = (required("idp-issuer-url")?, required("client-id")?);
    let client = client(config, issuer)?;
    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let metadata = send(client.get(discovery), issuer).await?;
    let endpoint = metadata["token_endpoint"].as_str().ok_or("the issuer names no token_endpoint")?;
    let encode = |text: &str| utf8_percent_encode(text, FORM_ENCODED).to_string();
    let (id, secret) = (encode(client_id), config.get("client-secret").map(|secret| encode(secret)));
    let post = |more: &str| {
        let body = format!("grant_type=refresh_token&refresh_token={}{more}", encode(refresh_token));
        client.post(endpoint).header(http::header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(body)
    };
    // Issuers take the client's credentials either in the header or in the form.
    let mut response = send(post("").basic_auth(&id, Some(secret.as_deref().unwrap_or_default())), issuer).await;
    if response.is_err() {
        let secret = secret.map_or_default(|secret| format!("&client_secret={secret}"));
        response = send(post(&format!("&client_id={id}{secret}")), issuer).await;
    }
    let response = response?;
    let text = |key: &str| response[key].as_str().filter(|text| !text.is_empty());
    let id = text("id_token").ok_or("the issuer returned no id_token; log in again with the scope openid")?;
    Ok(Tokens { id: id.to_owned(), refresh: text("refresh_token").unwrap_or(refresh_token).to_owned() })
}

fn client(config: &ProviderConfig, issuer: &str) -> Result<reqwest::Client, String> {
    let authority = match (config.get("idp-certificate-authority-data"), config.get("idp-certificate-authority")) {
        (Some(data), _) => {
            let data = data.split_ascii_whitespace().collect::<String>();
            Some(STANDARD.decode(data).map_err(|_| "idp-certificate-authority-data is not base64")?)
        }
        (None, Some(path)) => Some(std::fs::read(path).map_err(|error| format!("cannot read {path}: {error}"))?),
        (None, None) => None,
    };
    let mut builder = http_client::builder(issuer.starts_with("http://")).timeout(REQUEST_TIMEOUT);
    // Go never sends a request for this machine through a proxy.
    if issuer.parse::<http::Uri>().is_ok_and(|uri| matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"))) {
        builder = builder.no_proxy();
    }
    if let Some(pem) = authority {
        let trusted = tls::certificates(&pem).ok_or("the issuer's certificate authority is not PEM")?;
        let config = tls::verifier(trusted).and_then(tls::config_with).map_err(|error| error.to_string())?;
        builder = builder.tls_backend_preconfigured(config.with_no_client_auth());
    }
    builder.build().map_err(|error| errors::root_cause(&error))
}

/// The JSON of a successful response. The body of an error is not shown, because it may repeat a token.
async fn send(request: reqwest::RequestBuilder, issuer: &str) -> Result<Value, String> {
    let issuer = without_credentials(issuer);
    let response = request.send().await;
    let response = response.map_err(|error| format!("cannot reach {issuer}: {}", errors::root_cause(&error)))?;
    let status = response.status();
    let body = response.json::<Value>().await.unwrap_or_default();
    match body["error"].as_str() {
        None if status.is_success() => Ok(body),
        Some("invalid_grant") => Err(format!("{issuer} rejected the refresh-token; log in again")),
        _ => Err(format!("{issuer} answered {status}")),
    }
}
