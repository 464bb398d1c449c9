//! Classification of API errors. The status code is not enough: a webhook can deny with any code, and a quota denies
//! with the same 403 as RBAC.

use kube::core::Status;

use crate::core::model::quota_message::is_quota_denial;

/// The class of an API error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ApiErrorClass {
    /// The user is not authenticated or not authorized.
    Unauthorized,
    /// Denied by a webhook, an admission policy or a quota. Not retryable.
    Denied,
    /// The object failed validation.
    Invalid,
    /// The object exceeds the API server's size limit.
    TooLarge,
    /// The namespace is terminating or deleted.
    NamespaceTerminating,
    /// An admission webhook did not respond. Nothing was written, and a retry may succeed.
    WebhookUnavailable,
    /// The object already exists or was modified since it was read.
    Conflict,
    /// The object does not exist.
    NotFound,
    /// Nothing was written, and a retry may succeed.
    Retryable,
    /// The write may or may not have been applied.
    UnknownOutcome,
}

impl ApiErrorClass {
    pub(crate) fn of(status: &Status) -> Self {
        let message = &*status.message;
        let details = status.details.as_ref();
        let has_cause =
            |reason: &str| details.is_some_and(|details| details.causes.iter().any(|cause| cause.reason == reason));
        let is_about = |kind: &str| details.is_some_and(|details| details.kind == kind);
        let is_webhook_denial = message.starts_with("admission webhook ") && message.contains(" denied the request");
        let is_policy_denial = message.contains("AdmissionPolicy '") && message.contains(" denied request");
        if is_webhook_denial || is_policy_denial || is_quota_denial(message) {
            return Self::Denied;
        }
        if message.contains("failed calling webhook ") {
            return Self::WebhookUnavailable;
        }
        let is_namespace_deleted = is_about("namespaces") && status.code == 404;
        if has_cause("NamespaceTerminating") || is_namespace_deleted {
            return Self::NamespaceTerminating;
        }
        if has_cause("FieldValueTooLong") || status.code == 413 || message.contains("request is too large") {
            return Self::TooLarge;
        }
        match status.code {
            401 => Self::Unauthorized,
            // Only the authorizer's message names the user and the verb.
            403 if message.contains("User \"") && message.contains(" cannot ") => Self::Unauthorized,
            403 => Self::Denied,
            404 => Self::NotFound,
            // Concurrent creates conflicted while updating the quota's usage.
            409 if is_about("resourcequotas") => Self::Retryable,
            409 => Self::Conflict,
            400 | 405 | 415 | 422 => Self::Invalid,
            500..=599 => Self::UnknownOutcome,
            _ => Self::Retryable,
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    fn status(code: u16, message: &str, details: &Value) -> Status {
        let body = json!({"status": "Failure", "message": message, "code": code, "details": details});
        serde_json::from_value(body).unwrap()
    }

    /// A webhook chooses its own status code. The messages in these tests are from Kubernetes 1.37.
    #[rstest]
    fn a_webhook_denial_is_recognized_with_any_code(#[values(400, 401, 403, 409, 422, 429, 500)] code: u16) {
        let message = "admission webhook \"team.example.com\" denied the request: label team is required";
        assert_eq!(ApiErrorClass::of(&status(code, message, &json!({}))), ApiErrorClass::Denied);
        let message = "admission webhook \"team.example.com\" denied the request without explanation";
        assert_eq!(ApiErrorClass::of(&status(code, message, &json!({}))), ApiErrorClass::Denied);
    }

    #[rstest]
    fn a_policy_denial_is_recognized_with_any_code(#[values(403, 413, 422)] code: u16) {
        let denial =
            "ValidatingAdmissionPolicy 'team' with binding 'team' denied request: every object needs the label team";
        let details = json!({"name": "x", "kind": "configmaps", "causes": [{"message": denial}]});
        let message = format!("configmaps \"x\" is forbidden: {denial}");
        assert_eq!(ApiErrorClass::of(&status(code, &message, &details)), ApiErrorClass::Denied);
    }

    #[rstest]
    #[case::quota(
        403, "configmaps \"x\" is forbidden: exceeded quota: q, requested: count/configmaps=1, used: count/configmaps=1, limited: count/configmaps=1",
        json!({"name": "x", "kind": "configmaps"}), ApiErrorClass::Denied
    )]
    #[case::another_plugin(403, "pods \"x\" is forbidden: node \"a\" not found", json!({}), ApiErrorClass::Denied)]
    #[case::webhook_unavailable(
        500, "Internal error occurred: failed calling webhook \"team.example.com\": failed to call webhook: the server is currently unable to handle the request",
        json!({"causes": [{"message": "failed calling webhook"}]}), ApiErrorClass::WebhookUnavailable
    )]
    #[case::missing_permission(
        403, "configmaps \"x\" is forbidden: User \"eve\" cannot patch resource \"configmaps\" in API group \"\" in the namespace \"shop\"",
        json!({"name": "x", "kind": "configmaps"}), ApiErrorClass::Unauthorized
    )]
    #[case::unknown_user(401, "Unauthorized", json!({}), ApiErrorClass::Unauthorized)]
    #[case::namespace_terminating(
        403, "configmaps \"x\" is forbidden: unable to create new content in namespace shop because it is being terminated",
        json!({"causes": [{"reason": "NamespaceTerminating", "message": "namespace shop is being terminated"}]}),
        ApiErrorClass::NamespaceTerminating
    )]
    #[case::namespace_gone(404, "namespaces \"shop\" not found", json!({"name": "shop", "kind": "namespaces"}), ApiErrorClass::NamespaceTerminating)]
    #[case::too_large(
        422, "ConfigMap \"x\" is invalid: []: Too long: may not be more than 1048576 bytes",
        json!({"kind": "ConfigMap", "causes": [{"reason": "FieldValueTooLong"}]}), ApiErrorClass::TooLarge
    )]
    #[case::request_too_large(413, "Request entity too large: limit is 3145728", json!({}), ApiErrorClass::TooLarge)]
    #[case::invalid(422, "ConfigMap \"x\" is invalid: data: Invalid value", json!({"kind": "ConfigMap"}), ApiErrorClass::Invalid)]
    #[case::already_exists(409, "configmaps \"x\" already exists", json!({"kind": "configmaps"}), ApiErrorClass::Conflict)]
    #[case::modified(
        409, "Operation cannot be fulfilled on configmaps \"x\": the object has been modified; please apply your changes to the latest version and try again",
        json!({"kind": "configmaps"}), ApiErrorClass::Conflict
    )]
    #[case::quota_changed(
        409, "Operation cannot be fulfilled on resourcequotas \"q\": the object has been modified; please apply your changes to the latest version and try again",
        json!({"kind": "resourcequotas"}), ApiErrorClass::Retryable
    )]
    #[case::not_found(404, "configmaps \"x\" not found", json!({"kind": "configmaps"}), ApiErrorClass::NotFound)]
    #[case::throttled(429, "The server has received too many requests and has asked us to try again later", json!({}), ApiErrorClass::Retryable)]
    #[case::no_leader(500, "etcdserver: leader changed", json!({}), ApiErrorClass::UnknownOutcome)]
    #[case::overloaded(503, "apiserver not ready", json!({}), ApiErrorClass::UnknownOutcome)]
    fn classifies_api_errors(
        #[case] code: u16,
        #[case] message: &str,
        #[case] details: Value,
        #[case] expected: ApiErrorClass,
    ) {
        assert_eq!(ApiErrorClass::of(&status(code, message, &details)), expected);
    }
}
