//! Validation of the lifecycle API (`EvictionRequest`, `Eviction` and the pod's `evictionResponders`), with the real
//! API server's messages.

mod status;

use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

pub(crate) use self::status::in_activation_order;
use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::apiserver::registry::{EVICTION_REQUESTS, EVICTIONS, Kind};
use crate::sandbox::object::{name_of, remove_field, time_of};

/// The built-in responder.
pub(crate) const EVICTOR_NAME: &str = "imperative-eviction.k8s.io/evictor";
pub(crate) const EVICTOR_PRIORITY: i64 = 100;

/// How long an active responder may go without a heartbeat before it is interrupted.
pub(crate) const HEARTBEAT_DEADLINE: Duration = Duration::from_mins(20);

/// Whether a resource belongs to this API.
pub(crate) fn is_lifecycle_kind(kind: &Kind) -> bool {
    kind.group == EVICTIONS.group
}

/// Drops `evictionResponders`, as a server without this API does.
pub(crate) fn drop_responders(kind: &Kind, object: &mut Value) {
    let spec = if kind.plural == "pods" { object.get_mut("spec") } else { object.pointer_mut("/spec/template/spec") };
    if let Some(spec) = spec {
        remove_field(spec, "evictionResponders");
    }
}

/// Validates a create (`old` is `None`), an update or a status update.
pub(crate) fn check(
    kind: &Kind,
    subresource: Option<&str>,
    old: Option<&Value>,
    new: &Value,
    now: Timestamp,
) -> Result<(), StatusError> {
    if !is_lifecycle_kind(kind) {
        return Ok(());
    }
    let causes = match (subresource, old) {
        (Some("status"), Some(old)) if kind.id == EVICTIONS.id => {
            status::check_eviction(&old["status"], &new["status"], now)
        }
        (Some("status"), Some(old)) => status::check_request(&old["status"], &new["status"]),
        (_, Some(old)) => check_spec_update(kind, &old["spec"], &new["spec"]),
        (_, None) => check_new_spec(kind, &new["spec"]),
    };
    let name = name_of(new);
    if causes.is_empty() { Ok(()) } else { Err(StatusError::invalid(kind.group, kind.kind, name, &causes)) }
}

/// Truncates a status's timestamps to seconds, as they are stored.
pub(crate) fn truncate_timestamps(status: &mut Value) {
    match status {
        Value::Object(map) => {
            for (key, value) in map.iter_mut() {
                let time = time_of(value).filter(|_| key.ends_with("Time"));
                match time.and_then(|time| Timestamp::from_second(time.as_second()).ok()) {
                    Some(time) => *value = time.to_string().into(),
                    None => truncate_timestamps(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(truncate_timestamps),
        _ => {}
    }
}

fn check_spec_update(kind: &Kind, old: &Value, new: &Value) -> Vec<Cause> {
    let immutable: &[&str] = if kind.id == EVICTION_REQUESTS.id { &["target", "requester"] } else { &["target"] };
    let mut causes: Vec<Cause> = immutable
        .iter()
        .filter(|field| old[**field] != new[**field])
        .map(|field| Cause::invalid_unquoted(format!("spec.{field}"), "null", "field is immutable"))
        .collect();
    if kind.id == EVICTION_REQUESTS.id {
        causes.extend(check_one_of("spec.intent", &new["intent"], &["Eviction", "Withdrawn"]));
    }
    causes
}

fn check_new_spec(kind: &Kind, spec: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    let pod = &spec["target"]["pod"];
    if pod.is_object() {
        let at = |field: &str| format!("spec.target.pod.{field}");
        match non_empty(&pod["name"]) {
            None => causes.push(Cause::required(at("name"), "")),
            Some(name) if !is_subdomain(name) => causes.push(Cause::invalid(at("name"), name, SUBDOMAIN_MESSAGE)),
            Some(_) => {}
        }
        match non_empty(&pod["uid"]) {
            None => causes.push(Cause::required(at("uid"), "")),
            Some(uid) if !is_uid(uid) => {
                causes.push(Cause::invalid(at("uid"), uid, "must be a lowercase UUID in 8-4-4-4-12 format"));
            }
            Some(_) => {}
        }
    } else {
        causes.push(Cause::invalid("spec.target", "", "must specify one of: `pod`"));
    }
    if kind.id == EVICTION_REQUESTS.id {
        causes.extend(check_third_party_name("spec.requester", &spec["requester"]));
        causes.extend(check_one_of("spec.intent", &spec["intent"], &["Eviction", "Withdrawn"]));
    }
    causes
}

/// Validates a pod spec's `evictionResponders`.
pub(crate) fn check_pod_responders(spec: &Value, path: &str) -> Vec<Cause> {
    let Some(list) = spec["evictionResponders"].as_array() else { return Vec::new() };
    let path = format!("{path}.evictionResponders");
    if list.len() > 10 {
        let message = format!("Too many: {}: must have at most 10 items", list.len());
        return vec![Cause { reason: "FieldValueTooMany", message, field: path }];
    }
    let mut causes = Vec::new();
    for (index, responder) in list.iter().enumerate() {
        let at = format!("{path}[{index}]");
        if list[..index].iter().any(|other| other["name"] == responder["name"]) {
            let message = format!("Duplicate value: {responder}");
            causes.push(Cause { reason: "FieldValueDuplicate", message, field: at.clone() });
        }
        causes.extend(check_third_party_name(&format!("{at}.name"), &responder["name"]));
        let field = format!("{at}.priority");
        match responder["priority"].as_i64() {
            None => causes.push(Cause::required(field, "")),
            Some(low @ ..0) => causes.push(Cause::invalid_unquoted(field, low, "must be greater than or equal to 0")),
            Some(low @ 0..1000) => causes.push(Cause::invalid_unquoted(field, low, RESERVED_PRIORITY_MESSAGE)),
            Some(high @ 100_001..) => {
                causes.push(Cause::invalid_unquoted(field, high, "must be less than or equal to 100000"));
            }
            Some(_) => {}
        }
    }
    causes
}

const RESERVED_PRIORITY_MESSAGE: &str = "priorities 0-999 are reserved for responders with *.k8s.io suffix";

const SUBDOMAIN_MESSAGE: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, \
    '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for \
    validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";

/// Validates a third-party requester or responder name: `DOMAIN/KEY`.
fn check_third_party_name(field: &str, name: &Value) -> Option<Cause> {
    let Some(name) = non_empty(name) else { return Some(Cause::required(field, "")) };
    let reason = match name.split_once('/') {
        None => "must include a prefix (e.g. 'example.com/key')".to_owned(),
        Some((domain, _)) if !is_subdomain(domain) => format!("prefix part {SUBDOMAIN_MESSAGE}"),
        Some((domain, _)) if is_reserved(domain) => "domain names *.k8s.io, *.kubernetes.io are reserved".to_owned(),
        Some(_) => return None,
    };
    Some(Cause::invalid(field, name, &reason))
}

fn is_reserved(domain: &str) -> bool {
    ["k8s.io", "kubernetes.io"].iter().any(|reserved| domain == *reserved || domain.ends_with(&format!(".{reserved}")))
}

fn is_subdomain(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_label = |part: &str| {
        part.starts_with(is_alphanumeric)
            && part.ends_with(is_alphanumeric)
            && part.chars().all(|c| is_alphanumeric(c) || c == '-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

fn is_uid(text: &str) -> bool {
    let lengths: Vec<usize> = text.split('-').map(str::len).collect();
    lengths == [8, 4, 4, 4, 12] && text.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'))
}

fn non_empty(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

fn check_one_of(field: &str, value: &Value, allowed: &[&str]) -> Option<Cause> {
    let Some(value) = non_empty(value) else { return Some(Cause::required(field, "")) };
    if allowed.contains(&value) {
        return None;
    }
    let list: Vec<String> = allowed.iter().map(|a| format!("{a:?}")).collect();
    let message = format!("Unsupported value: {value:?}: supported values: {}", list.join(", "));
    Some(Cause { reason: "FieldValueNotSupported", message, field: field.to_owned() })
}
