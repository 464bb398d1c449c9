//! User credentials: flag overrides and precedence, following client-go. Does not run credential plugins.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use kube::config::AuthInfo;

use super::error::ConnectError;
use super::options::{ConnectOptions, Impersonation};

/// Applies flag overrides. Each flag replaces only its own field: with `--token`, the kubeconfig's client certificate
/// is still sent, and the server authenticates by the certificate.
pub(crate) fn override_user(user: &mut AuthInfo, options: &ConnectOptions) {
    let path_string = |path: &PathBuf| path.display().to_string();
    if let Some(token) = &options.token {
        user.token = Some(token.clone().into());
    }
    if let Some(certificate) = &options.client_certificate {
        user.client_certificate = Some(path_string(certificate));
        user.client_certificate_data = None;
    }
    if let Some(key) = &options.client_key {
        user.client_key = Some(path_string(key));
        user.client_key_data = None;
    }
    impersonate(user, &options.impersonate);
}

fn impersonate(user: &mut AuthInfo, impersonation: &Impersonation) {
    user.impersonate = impersonation.user.clone().or(user.impersonate.take());
    user.impersonate_uid = impersonation.uid.clone().or(user.impersonate_uid.take());
    if !impersonation.groups.is_empty() {
        user.impersonate_groups = Some(impersonation.groups.clone());
    }
    let mut extras: HashMap<String, Vec<String>> = HashMap::new();
    for (key, value) in &impersonation.extras {
        extras.entry(key.clone()).or_default().push(value.clone());
    }
    if !extras.is_empty() {
        user.impersonate_user_extra.get_or_insert_default().extend(extras);
    }
}

pub(super) fn has_certificate(user: &AuthInfo) -> bool {
    user.client_certificate.is_some() || user.client_certificate_data.is_some()
}

/// Rejects conflicting credentials and incomplete impersonation.
pub(crate) fn validate_user(user: &AuthInfo, owner: &str) -> Result<(), ConnectError> {
    let has_basic_auth = user.username.is_some() || user.password.is_some();
    let has_certificate = has_certificate(user);
    let conflicts = [
        (user.token.is_some(), "a token", has_basic_auth, "a user name with a password"),
        (user.exec.is_some(), "a credential plugin", user.auth_provider.is_some(), "an auth provider"),
        (
            user.client_certificate.is_some(),
            "client-certificate",
            user.client_certificate_data.is_some(),
            "client-certificate-data",
        ),
        (has_certificate && user.client_key.is_some(), "client-key", user.client_key_data.is_some(), "client-key-data"),
    ];
    for (has_first, first, has_other, other) in conflicts {
        if has_first && has_other {
            return Err(ConnectError::ConflictingFields { owner: owner.to_owned(), first, other });
        }
    }
    let has_impersonation_details = user.impersonate_uid.is_some()
        || user.impersonate_groups.as_ref().is_some_and(|groups| !groups.is_empty())
        || user.impersonate_user_extra.as_ref().is_some_and(|extras| !extras.is_empty());
    if has_impersonation_details && user.impersonate.is_none() {
        let (field, reason) = ("impersonation", "names no user (--as)".to_owned());
        return Err(ConnectError::BadData { field, owner: owner.to_owned(), reason });
    }
    Ok(())
}

/// Strips credentials and plugins, for a server without TLS. Impersonation is kept.
pub(crate) fn without_credentials(user: AuthInfo) -> AuthInfo {
    AuthInfo {
        impersonate: user.impersonate,
        impersonate_uid: user.impersonate_uid,
        impersonate_groups: user.impersonate_groups,
        impersonate_user_extra: user.impersonate_user_extra,
        ..AuthInfo::default()
    }
}

/// Keeps only the credentials that client-go would send. A readable token file overrides an inline token, and a plugin
/// runs only if there are no other credentials.
///
/// The token file is read here, and again on each refresh, because kube would send its trailing newline.
pub(crate) fn select_credentials(user: &mut AuthInfo) -> Result<(), ConnectError> {
    if let Some(path) = user.token_file.take().map(PathBuf::from) {
        match std::fs::read_to_string(&path) {
            Ok(token) if !token.trim().is_empty() => user.token = Some(token.trim().into()),
            // The file is empty or unreadable, so the inline token is used.
            _ if user.token.is_some() => {}
            Ok(_) => {
                return Err(ConnectError::File { field: "token file", path, source: ErrorKind::UnexpectedEof.into() });
            }
            Err(source) => return Err(ConnectError::File { field: "token file", path, source }),
        }
    }
    // kube uses basic authentication only if there is also a password.
    if user.username.is_some() {
        user.password.get_or_insert_default();
    }
    let has_certificate = has_certificate(user);
    if !has_certificate {
        (user.client_key, user.client_key_data) = (None, None);
    }
    if has_certificate || user.token.is_some() || user.username.is_some() {
        user.exec = None;
    }
    if user.token.is_some() || user.username.is_some() {
        user.auth_provider = None;
    }
    Ok(())
}

/// The text of a secret field of the user, by its name in a kubeconfig.
pub(super) fn secret(user: &AuthInfo, field: &str) -> Option<String> {
    Some(serde_json::to_value(user).ok()?.get(field)?.as_str()?.to_owned())
}

/// Removes the white space around the token, and rejects one that cannot be a header, at which kube would panic.
pub(super) fn clean_token(user: &mut AuthInfo, owner: &str) -> Result<(), ConnectError> {
    let Some(token) = secret(user, "token") else { return Ok(()) };
    if token.trim().contains(char::is_control) {
        let reason = "contains a line break or another control character".to_owned();
        return Err(ConnectError::BadData { field: "token", owner: owner.to_owned(), reason });
    }
    user.token = Some(token.trim().into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::token_and_basic_auth(json!({"token": "t", "username": "u", "password": "p"}),
        "ann has both a token and a user name with a password; only one of them can be used")]
    #[case::plugin_and_auth_provider(json!({"exec": {"command": "x"}, "auth-provider": {"name": "oidc"}}),
        "ann has both a credential plugin and an auth provider; only one of them can be used")]
    #[case::two_certificates(json!({"client-certificate": "a", "client-certificate-data": "b"}),
        "ann has both client-certificate and client-certificate-data; only one of them can be used")]
    #[case::groups_without_a_user(json!({"token": "t", "as-groups": ["g"]}), "the impersonation of ann names no user (--as)")]
    fn conflicting_or_incomplete_credentials_are_rejected(#[case] user: serde_json::Value, #[case] expected: &str) {
        let user: AuthInfo = serde_json::from_value(user).unwrap();
        assert_eq!(validate_user(&user, "ann").unwrap_err().to_string(), expected);
    }

    #[test]
    fn impersonation_flags_merge_with_the_kubeconfig() {
        let user = json!({"as": "bob", "as-groups": ["g"], "as-user-extra": {"k": ["v"]}});
        let mut user: AuthInfo = serde_json::from_value(user).unwrap();
        let extras = vec![("l".to_owned(), "w".to_owned())];
        let impersonation = Impersonation { user: Some("eve".to_owned()), extras, ..Impersonation::default() };
        override_user(&mut user, &ConnectOptions { impersonate: impersonation, ..ConnectOptions::default() });
        assert_eq!((user.impersonate.as_deref(), user.impersonate_groups), (Some("eve"), Some(vec!["g".to_owned()])));
        let extras = user.impersonate_user_extra.unwrap();
        assert_eq!((&extras["k"], &extras["l"]), (&vec!["v".to_owned()], &vec!["w".to_owned()]));
    }
}
