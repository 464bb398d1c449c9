//! DELETE handlers: preconditions, grace periods, finalizers and propagation. The garbage collector deletes dependents.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use super::reads::{self, Reply};
use crate::sandbox::apiserver::error::StatusError;
use crate::sandbox::apiserver::registry::{Kind, PODS};
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::controllers::garbage_collector;
use crate::sandbox::object::{
    generation_of, has_finalizers, is_deleting, is_terminated, key_of, name_of, str_of, uid_of,
};
use crate::sandbox::state::SandboxState;

/// `DeleteOptions`. As on a real server, query parameters such as `dryRun` are ignored if the request has a body.
#[derive(Default)]
pub(crate) struct Options {
    pub grace_seconds: Option<u64>,
    pub required_uid: Option<String>,
    pub required_version: Option<String>,
    pub dry_run: bool,
    pub propagation: Option<String>,
}

impl Options {
    pub(crate) fn of(req: &ApiRequest) -> Result<Self, StatusError> {
        if req.body.is_empty() {
            return Ok(Self {
                grace_seconds: req.param("gracePeriodSeconds").and_then(|g| g.parse().ok()),
                dry_run: req.dry_run("DeleteOptions")?,
                propagation: req.param("propagationPolicy").map(str::to_owned),
                ..Self::default()
            });
        }
        Ok(Self::of_object(&req.object()?))
    }

    pub(crate) fn of_object(options: &Value) -> Self {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Self {
            grace_seconds: options["gracePeriodSeconds"].as_u64(),
            required_uid: text(&options["preconditions"]["uid"]),
            required_version: text(&options["preconditions"]["resourceVersion"]),
            dry_run: options["dryRun"].as_array().is_some_and(|d| d.iter().any(|v| v == "All")),
            propagation: text(&options["propagationPolicy"]),
        }
    }

    pub(crate) fn check_preconditions(&self, kind: &Kind, object: &Value) -> Result<(), StatusError> {
        let meta = &object["metadata"];
        let name = name_of(object);
        let reject = |reason: String| {
            let message = format!("Operation cannot be fulfilled on {} {name:?}: {reason}", kind.kind);
            let details = json!({"name": name, "kind": kind.kind});
            Err(StatusError { details, ..StatusError::new(409, "Conflict", message) })
        };
        if let Some(uid) = self.required_uid.as_ref().filter(|uid| meta["uid"] != ***uid) {
            return reject(format!(
                "the UID in the precondition ({uid}) does not match the UID in record ({}). The object might have \
                 been deleted and then recreated",
                str_of(&meta["uid"])
            ));
        }
        if let Some(version) = self.required_version.as_ref().filter(|v| meta["resourceVersion"] != ***v) {
            return reject(format!(
                "the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record \
                 ({}). The object might have been modified",
                str_of(&meta["resourceVersion"])
            ));
        }
        Ok(())
    }
}

pub(crate) fn delete(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let options = Options::of(req)?;
    let kind = req.target.kind;
    let key = req.target.key();
    let object = state.get(kind, &key).ok_or_else(|| StatusError::not_found(kind, &key.name))?;
    options.check_preconditions(kind, &object)?;
    if !options.dry_run {
        if options.propagation.as_deref() == Some("Orphan") {
            garbage_collector::orphan_dependents(state, uid_of(&object));
        }
        delete_object(state, kind, &key, options.grace_seconds);
    }
    // The response is the object if it still exists or was a pod, and otherwise a `Status`.
    let object = match (state.get(kind, &key), kind.plural) {
        (Some(remaining), _) => remaining,
        (None, "pods") => object,
        (None, _) => Arc::new(json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
            "details": {"name": key.name, "kind": kind.plural, "uid": object["metadata"]["uid"]}})),
    };
    Ok(Reply::Object { code: 200, object })
}

pub(crate) fn delete_collection(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let options = Options::of(req)?;
    let Reply::List { items, metadata } = reads::list(state, req)? else { return Err(StatusError::no_such_resource()) };
    if !options.dry_run {
        for item in &items {
            delete_object(state, req.target.kind, &key_of(item), options.grace_seconds);
        }
    }
    Ok(Reply::List { items, metadata })
}

/// Deletes an object immediately, or marks it for deletion if it has a grace period or finalizers or is a namespace.
pub(crate) fn delete_object(state: &mut SandboxState, kind: &'static Kind, key: &Key, grace: Option<u64>) {
    if kind.id == PODS.id {
        delete_pod_gracefully(state, key, grace);
        return;
    }
    let Some(object) = state.get(kind, key) else { return };
    if !has_finalizers(&object) && kind.plural != "namespaces" {
        state.remove(kind, key);
        return;
    }
    let stamp = state.clock.timestamp();
    state.update(kind, key, |object| {
        if !is_deleting(object) {
            object["metadata"]["deletionTimestamp"] = stamp.into();
            if kind.plural == "namespaces" {
                object["status"]["phase"] = "Terminating".into();
            }
        }
    });
}

/// Starts a pod's graceful deletion. An unscheduled or terminated pod has no grace period.
pub(crate) fn delete_pod_gracefully(state: &mut SandboxState, key: &Key, grace: Option<u64>) {
    let Some(pod) = state.get(&PODS, key) else { return };
    let default_grace = pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30);
    let unscheduled = pod["spec"]["nodeName"].is_null();
    let grace = if is_terminated(&pod) || unscheduled { 0 } else { grace.unwrap_or(default_grace) };
    if grace == 0 && !has_finalizers(&pod) {
        state.remove(&PODS, key);
        return;
    }
    let deadline = state.clock.timestamp_after(Duration::from_secs(grace));
    state.update(&PODS, key, |pod| {
        if !is_deleting(pod) {
            pod["metadata"]["deletionTimestamp"] = deadline.into();
            pod["metadata"]["deletionGracePeriodSeconds"] = grace.into();
            pod["metadata"]["generation"] = (generation_of(pod) + 1).into();
        }
    });
}
