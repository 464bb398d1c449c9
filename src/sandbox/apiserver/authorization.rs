//! Authorization: every request is allowed unless a deny rule matches.

use serde_json::{Value, json};

use super::error::StatusError;
use super::request::ApiRequest;
use crate::sandbox::object::str_of;

/// A denied permission. `*` matches any value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DenyRule {
    /// Verb, such as `patch`.
    pub verb: String,
    /// API group; empty for the core group.
    pub group: String,
    /// Plural of the resource.
    pub resource: String,
    /// Subresource; empty for the resource itself.
    pub subresource: String,
}

impl DenyRule {
    pub fn new(verb: &str, group: &str, resource: &str, subresource: &str) -> Self {
        let [verb, group, resource, subresource] = [verb, group, resource, subresource].map(str::to_owned);
        Self { verb, group, resource, subresource }
    }

    fn covers(&self, attributes: [&str; 4]) -> bool {
        let patterns = [&self.verb, &self.group, &self.resource, &self.subresource];
        patterns.into_iter().zip(attributes).all(|(rule, requested)| rule == "*" || rule == requested)
    }
}

/// The user of every request.
const USER: &str = "sandbox";

/// Rejects a denied request with the RBAC authorizer's message.
pub(crate) fn check(denied: &[DenyRule], req: &ApiRequest) -> Result<(), StatusError> {
    let (target, verb) = (&req.target, req.verb());
    let (kind, sub) = (target.kind, target.subresource.as_deref().unwrap_or(""));
    if !denied.iter().any(|d| d.covers([verb, kind.group, kind.plural, sub])) {
        return Ok(());
    }
    let resource = if sub.is_empty() { kind.plural.to_owned() } else { format!("{}/{sub}", kind.plural) };
    let scope = match &target.namespace {
        Some(ns) => format!("in the namespace {ns:?}"),
        None => "at the cluster scope".to_owned(),
    };
    let group = kind.group;
    let reason = format!("User {USER:?} cannot {verb} resource {resource:?} in API group {group:?} {scope}");
    Err(StatusError::forbidden(kind, target.name(), &reason))
}

/// Evaluates a `SelfSubjectAccessReview`.
pub(crate) fn review(denied: &[DenyRule], mut review: Value) -> Value {
    let attributes = &review["spec"]["resourceAttributes"];
    let attributes = ["verb", "group", "resource", "subresource"].map(|field| str_of(&attributes[field]));
    let is_denied = denied.iter().any(|rule| rule.covers(attributes));
    review["status"] = json!({"allowed": !is_denied});
    review["kind"] = "SelfSubjectAccessReview".into();
    review["apiVersion"] = "authorization.k8s.io/v1".into();
    review
}
