//! Signatures for Amazon's stores, and the user's keys for them.
//!
//! The AWS CLI knows profiles, SSO and roles, so kapr has no credential providers, and asks no metadata service.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use jiff::Timestamp;
use reqwest::Request;
use reqwest::header::{ACCEPT_ENCODING, HeaderValue};
use serde::Deserialize;

use super::error::MetricsErrorKind;
use super::token_command::output_of;
use crate::core::analysis::source::sigv4::SigningScope;
use crate::core::base::time::{after, elapsed};

/// Keys that do not say when they expire may still be rotated.
const MAX_AGE: Duration = Duration::from_mins(15);

/// As `aws configure export-credentials` prints them.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Keys {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<Timestamp>,
}

struct ExportedKeys {
    keys: Keys,
    /// By the wall clock, which goes on while a laptop sleeps.
    renew_at: Timestamp,
}

/// The keys that all clients of a command share.
#[derive(Default)]
pub(crate) struct AwsKeys {
    from_variables: Option<Keys>,
    /// Concurrent queries wait for one run of the CLI.
    exported: tokio::sync::Mutex<Option<ExportedKeys>>,
    /// Of all keys so far. A response may still echo an old one.
    secrets: Mutex<BTreeSet<String>>,
}

impl AwsKeys {
    pub(crate) fn new(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let [id, secret, session_token] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
            .map(|name| Some(variable(name)?.to_string_lossy().trim().to_owned()).filter(|value| !value.is_empty()));
        let from_variables = id.zip(secret).map(|(access_key_id, secret_access_key)| Keys {
            access_key_id,
            secret_access_key,
            session_token,
            expiration: None,
        });
        Self { from_variables, ..Self::default() }
    }

    /// Exports them again if they are due, or still the `rejected` ones.
    pub(super) async fn current(&self, rejected: Option<&Keys>) -> Result<Keys, MetricsErrorKind> {
        let keys = match &self.from_variables {
            Some(keys) => keys.clone(),
            None => self.exported(rejected).await.map_err(MetricsErrorKind::AwsKeys)?,
        };

        let secrets = [&keys.access_key_id, &keys.secret_access_key].into_iter().chain(&keys.session_token);
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner).extend(secrets.cloned());
        Ok(keys)
    }

    async fn exported(&self, rejected: Option<&Keys>) -> Result<Keys, String> {
        let mut exported = self.exported.lock().await;
        if let Some(ExportedKeys { keys, renew_at }) = &*exported
            && Timestamp::now() < *renew_at
            && rejected != Some(keys)
        {
            return Ok(keys.clone());
        }

        let mut command = crate::program::command("aws");
        command.args(["configure", "export-credentials", "--format", "process"]);
        // The parser's error could quote a key.
        let keys = serde_json::from_slice::<Keys>(&output_of(command).await?).map_err(|_| "printed no keys")?;

        let now = Timestamp::now();
        let age = keys.expiration.map_or(MAX_AGE, |end| MAX_AGE.min(elapsed(now, end) / 2));
        *exported = Some(ExportedKeys { keys: keys.clone(), renew_at: after(now, age) });
        Ok(keys)
    }

    pub(super) fn secrets(&self) -> Vec<String> {
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

impl Keys {
    pub(super) fn sign(&self, request: &mut Request, scope: &SigningScope) -> Result<(), MetricsErrorKind> {
        self.sign_at(request, scope, SystemTime::now()).ok_or_else(|| {
            MetricsErrorKind::Settings(
                "cannot sign the request: check the AWS keys and the headers for stray characters".to_owned(),
            )
        })
    }

    fn sign_at(&self, request: &mut Request, scope: &SigningScope, time: SystemTime) -> Option<()> {
        let token = self.session_token.clone().filter(|token| !token.is_empty());
        let identity = Credentials::new(&self.access_key_id, &self.secret_access_key, token, None, "kapr").into();
        let params = SigningParams::builder().identity(&identity).region(&scope.region).name(&scope.service);
        let params = params.time(time).settings(SigningSettings::default()).build().ok()?;

        // A proxy may change the encodings.
        let headers = request.headers().iter().filter(|(name, _)| *name != ACCEPT_ENCODING);
        let headers = headers.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let body = SignableBody::Bytes(request.body().and_then(reqwest::Body::as_bytes).unwrap_or_default());
        let signable = SignableRequest::new(request.method().as_str(), request.url().as_str(), headers, body).ok()?;
        let (instructions, _signature) = sign(signable, &params.into()).ok()?.into_parts();

        let (added, _query) = instructions.into_parts();
        for header in added {
            let mut value = HeaderValue::from_str(header.value()).ok()?;
            value.set_sensitive(true);
            request.headers_mut().insert(header.name(), value);
        }
        Some(())
    }
}
