//! POST, PUT and PATCH handlers. Checks run in the real server's order: resourceVersion, update strategy, validation
//! (422), then admission (403). `written` is the object as the client submitted it, or with its patch applied; `old` is
//! the stored object, and `new` is the object to store.

use std::sync::Arc;

use serde_json::{Value, json};

use super::managed_fields::{self, FieldManagerWrite};
use super::reads::Reply;
use super::{patch, resize_fields, scale};
use crate::sandbox::admission;
use crate::sandbox::admission::policies;
use crate::sandbox::apiserver::error::{Cause, StatusError};
use crate::sandbox::apiserver::registry::{EVICTIONS, Kind, NAMESPACES, PODS, SERVICE_ACCOUNTS};
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::controllers::daemonset::count_template_generation;
use crate::sandbox::object::{
    copy_field, generation_of, has_finalizers, is_deleting, items_of, name_of, namespace_of, remove_field, str_of,
    uid_of,
};
use crate::sandbox::state::SandboxState;
use crate::sandbox::validation::{defaults, lifecycle, resize, workloads};

pub(crate) fn create(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let dry_run = req.dry_run("CreateOptions")?;
    let object = create_object(state, req, req.object()?, dry_run)?;
    Ok(Reply::Object { code: 201, object })
}

fn create_object(
    state: &mut SandboxState,
    req: &ApiRequest,
    mut object: Value,
    dry_run: bool,
) -> Result<Arc<Value>, StatusError> {
    let (kind, namespace) = (req.target.kind, req.target.namespace.as_deref().unwrap_or_default());
    object["kind"] = kind.kind.into();
    object["apiVersion"] = kind.api_version().into();
    let name = ensure_name(state, kind, &mut object)?;
    if kind.namespaced {
        if object["metadata"]["namespace"].as_str().is_some_and(|ns| ns != namespace) {
            return Err(StatusError::bad_request(
                "the namespace of the provided object does not match the namespace sent on the request",
            ));
        }
        let Some(namespace_object) = state.get(&NAMESPACES, &Key::new("", namespace)) else {
            return Err(StatusError::not_found(&NAMESPACES, namespace));
        };
        if is_deleting(&namespace_object) {
            let reason =
                format!("unable to create new content in namespace {namespace} because it is being terminated");
            let message = format!("namespace {namespace} is being terminated");
            return Err(StatusError::forbidden(kind, &name, &reason).with_cause("NamespaceTerminating", Some(&message)));
        }
        object["metadata"]["namespace"] = namespace.into();
    }
    if kind.plural == "pods" {
        admission::mutate_pod(state, &mut object)?;
    }
    if !state.config.serves(&EVICTIONS) {
        lifecycle::drop_responders(kind, &mut object);
    }
    defaults::apply(kind, &mut object)?;
    workloads::check(kind, &object)?;
    lifecycle::check(kind, None, None, &object, state.clock.wall())?;
    init_metadata_and_status(state, kind, &mut object);
    count_template_generation(None, &mut object);
    if kind.plural == "pods" {
        defaults::prepare_new_pod(&mut object);
        admission::check_new_pod(state, &object)?;
    }
    update_managed_fields(state, req, None, &mut object);
    if state.get(kind, &Key::new(namespace, &name)).is_some() {
        return Err(StatusError::already_exists(kind, &name));
    }
    if dry_run {
        return Ok(Arc::new(object));
    }
    let stored = state.put(kind, object);
    if kind.id == NAMESPACES.id {
        create_default_service_account(state, &name);
    }
    Ok(stored)
}

/// Creates a namespace and its default service account.
pub(crate) fn create_namespace(state: &mut SandboxState, name: &str) {
    let metadata = state.metadata("", name);
    state.put(
        &NAMESPACES,
        json!({"kind": "Namespace", "apiVersion": "v1", "metadata": metadata, "spec": {"finalizers": ["kubernetes"]},
            "status": {"phase": "Active"}}),
    );
    create_default_service_account(state, name);
}

fn create_default_service_account(state: &mut SandboxState, namespace: &str) {
    let metadata = state.metadata(namespace, "default");
    state.put(&SERVICE_ACCOUNTS, json!({"kind": "ServiceAccount", "apiVersion": "v1", "metadata": metadata}));
}

fn ensure_name(state: &mut SandboxState, kind: &Kind, object: &mut Value) -> Result<String, StatusError> {
    if let Some(name) = object["metadata"]["name"].as_str().filter(|n| !n.is_empty()) {
        return Ok(name.to_owned());
    }
    let Some(prefix) = object["metadata"]["generateName"].as_str().filter(|n| !n.is_empty()) else {
        let cause = Cause::required("metadata.name", "name or generateName is required");
        return Err(StatusError::invalid(kind.group, kind.kind, "", &[cause]));
    };
    let name = state.generate_name(kind, namespace_of(object), prefix);
    object["metadata"]["name"] = name.clone().into();
    Ok(name)
}

fn init_metadata_and_status(state: &mut SandboxState, kind: &Kind, object: &mut Value) {
    let metadata = &mut object["metadata"];
    metadata["uid"] = state.ids.uid().into();
    metadata["creationTimestamp"] = state.clock.timestamp().into();
    for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "resourceVersion", "managedFields"] {
        remove_field(metadata, field);
    }
    if kind.has_generation {
        metadata["generation"] = 1.into();
    }
    match kind.plural {
        // A Node keeps the status that it is created with.
        "nodes" => {}
        "namespaces" => object["status"] = json!({"phase": "Active"}),
        _ if kind.has_status() => object["status"] = json!({}),
        _ => {}
    }
}

pub(crate) fn update(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let dry_run = req.dry_run("UpdateOptions")?;
    let written = req.object()?;
    let kind = req.target.kind;
    let key = req.target.key();
    let old = state.get(kind, &key).ok_or_else(|| StatusError::not_found(kind, &key.name))?;
    if written["metadata"]["name"].as_str().is_some_and(|n| n != key.name) {
        let reason = "the name of the object does not match the name on the URL";
        return Err(StatusError::bad_request(format!("{reason} ({})", key.name)));
    }
    if let Some(uid) = changed_uid(&old, &written) {
        let reason = format!(
            "StorageError: invalid object, Code: 4, Key: /registry/{}/{}/{}, ResourceVersion: 0, AdditionalErrorMsg: \
             Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
            kind.plural,
            key.namespace,
            key.name,
            uid_of(&old)
        );
        return Err(StatusError::conflict(kind, &key.name, &reason));
    }
    commit_update(state, req, &old, written, dry_run)
}

pub(crate) fn patch(state: &mut SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let dry_run = req.dry_run("PatchOptions")?;
    let kind = req.target.kind;
    let key = req.target.key();
    let is_apply = req.is_apply();
    if is_apply && req.param("fieldManager").is_none() {
        let cause = Cause::required("fieldManager", "is required for apply patch");
        return Err(StatusError::invalid("meta.k8s.io", "PatchOptions", "", &[cause]));
    }
    let Some(old) = state.get(kind, &key) else {
        if is_apply && req.target.subresource.is_none() {
            let written = req.object()?;
            if let Some(uid) = written["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty()) {
                let reason = "and no existing object was found";
                let reason = format!("uid mismatch: the provided object specified uid {uid}, {reason}");
                return Err(StatusError::conflict(kind, &key.name, &reason));
            }
            let object = create_object(state, req, written, dry_run)?;
            return Ok(Reply::Object { code: 201, object });
        }
        return Err(StatusError::not_found(kind, &key.name));
    };
    let is_scale = req.target.subresource.as_deref() == Some("scale");
    let base = if is_scale { scale::of(&old) } else { (*old).clone() };
    let patched = if is_apply {
        let mut merged = base;
        let mut applied = req.object()?;
        remove_field(&mut applied["metadata"], "managedFields");
        if lifecycle::is_lifecycle_kind(kind) {
            lifecycle::truncate_timestamps(&mut applied["status"]);
            merged = managed_fields::apply(&merged, &applied, &field_manager_write(state, req), req.flag("force"))?;
            // That merge skips the UID and resourceVersion. Merge them below, so that `commit_update` checks them.
            applied = json!({"metadata": {"uid": applied["metadata"]["uid"],
                "resourceVersion": applied["metadata"]["resourceVersion"]}});
        }
        patch::strategic_merge(&mut merged, applied, "");
        merged
    } else {
        patch::apply(req.media_type(), &base, &req.body)?
    };
    commit_update(state, req, &old, patched, dry_run)
}

/// The update path shared by PUT and PATCH.
fn commit_update(
    state: &mut SandboxState,
    req: &ApiRequest,
    old: &Arc<Value>,
    mut written: Value,
    dry_run: bool,
) -> Result<Reply, StatusError> {
    let kind = req.target.kind;
    let name = req.target.name();
    let sub = req.target.subresource.as_deref();
    let version = str_of(&written["metadata"]["resourceVersion"]);
    if !version.is_empty() && old["metadata"]["resourceVersion"] != version {
        return Err(StatusError::modified(kind, name));
    }
    if let Some(uid) = changed_uid(old, &written) {
        let mut cause = Cause::invalid("metadata.uid", uid, "field is immutable");
        if state.minor() >= 38 && kind.kind == "Pod" {
            "Invalid value: null: field is immutable".clone_into(&mut cause.message);
        }
        return Err(StatusError::invalid(kind.group, kind.kind, name, &[cause]));
    }
    // The update strategy discards the `managedFields` that a server-side apply computed; they are restored below.
    let applied_managed_fields = written["metadata"]["managedFields"].clone();
    if let Some(floor) = state.rules.of(old).cpu_floor.filter(|_| sub == Some("resize")) {
        admission::raise_cpu(&mut written, floor);
    }
    let mut new = apply_update_strategy(req, old, written, state.minor())?;
    lifecycle::check(kind, sub, Some(old), &new, state.clock.wall())?;
    if lifecycle::is_lifecycle_kind(kind) && req.is_apply() {
        new["metadata"]["managedFields"] = applied_managed_fields;
    }
    if sub.is_none() && kind.group == "apps" {
        let updater = (!req.is_apply()).then(|| req.manager());
        policies::on_update(&state.policies, kind, updater.as_deref(), old, &mut new);
        workloads::check(kind, &new)?;
        count_template_generation(Some(old), &mut new);
    }
    if sub == Some("resize") && new["spec"] != old["spec"] {
        admission::check_resize(state, old, &new)?;
    }
    if kind.has_generation && sub != Some("status") && new["spec"] != old["spec"] {
        new["metadata"]["generation"] = (generation_of(old) + 1).into();
    }
    if new == **old {
        return Ok(reply(sub, old.clone()));
    }
    update_managed_fields(state, req, Some(old), &mut new);
    if dry_run {
        return Ok(reply(sub, Arc::new(new)));
    }
    let stored = state.put(kind, new);
    let is_removed_by_controller = matches!(kind.plural, "pods" | "namespaces");
    if is_deleting(&stored) && !has_finalizers(&stored) && !is_removed_by_controller {
        state.remove(kind, &req.target.key());
    }
    Ok(reply(sub, stored))
}

/// The written UID, if it is set and differs from the stored one.
fn changed_uid<'a>(old: &Value, written: &'a Value) -> Option<&'a str> {
    Some(uid_of(written)).filter(|uid| !uid.is_empty() && *uid != uid_of(old))
}

fn reply(sub: Option<&str>, object: Arc<Value>) -> Reply {
    let object = if sub == Some("scale") { Arc::new(scale::of(&object)) } else { object };
    Reply::Object { code: 200, object }
}

/// The update strategy: which parts of a written object the resource or subresource accepts.
fn apply_update_strategy(req: &ApiRequest, old: &Value, mut written: Value, minor: u32) -> Result<Value, StatusError> {
    let kind = req.target.kind;
    match req.target.subresource.as_deref() {
        Some("status") => {
            let mut new = old.clone();
            new["status"] = written["status"].take();
            if lifecycle::is_lifecycle_kind(kind) {
                lifecycle::truncate_timestamps(&mut new["status"]);
            }
            Ok(new)
        }
        Some("scale") => {
            let new = scale::applied(old, &written);
            if new["spec"]["replicas"].as_i64().is_none_or(|n| n < 0) {
                let text = new["spec"]["replicas"].to_string();
                let cause = Cause::invalid("spec.replicas", &text, "must be greater than or equal to 0");
                return Err(StatusError::invalid("autoscaling", "Scale", req.target.name(), &[cause]));
            }
            Ok(restore_metadata(kind, old, new))
        }
        Some("resize") => {
            apply_defaults(kind, &mut written, req)?;
            let new = resize::prepare(old, &written);
            resize::check(old, &new, minor)?;
            Ok(new)
        }
        _ => {
            apply_defaults(kind, &mut written, req)?;
            if kind.has_status() && kind.plural != "nodes" {
                copy_field(old, &mut written, "status");
            }
            let new = restore_metadata(kind, old, written);
            workloads::check(kind, &new)?;
            check_immutable_fields(kind, old, &new)?;
            Ok(new)
        }
    }
}

/// Defaults and canonicalizes a written object. If that fails for a PATCH, the error quotes the patch instead of the
/// invalid field, as on a real server.
fn apply_defaults(kind: &Kind, written: &mut Value, req: &ApiRequest) -> Result<(), StatusError> {
    defaults::apply(kind, written).map_err(|mut error| {
        if req.method == http::Method::PATCH
            && let Ok(patch) = serde_json::from_slice::<Value>(&req.body)
        {
            let printed = go_map(&patch);
            let cause = error.details["causes"][0]["message"].as_str().unwrap_or_default().to_owned();
            let message = cause.split_once("\": ").map_or(cause.as_str(), |(_, detail)| detail).to_owned();
            error = StatusError::invalid("", "", "", &[Cause::invalid("patch", &printed, &message)]);
            error.details = json!({"causes": error.details["causes"]});
        }
        error
    })
}

/// A value as Go prints a map.
fn go_map(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let parts: Vec<String> = map.iter().map(|(k, v)| format!("{k}:{}", go_map(v))).collect();
            format!("map[{}]", parts.join(" "))
        }
        Value::Array(list) => format!("[{}]", list.iter().map(go_map).collect::<Vec<_>>().join(" ")),
        Value::String(text) => text.clone(),
        Value::Null => "<nil>".to_owned(),
        other => other.to_string(),
    }
}

/// Restores server-owned metadata.
fn restore_metadata(kind: &Kind, old: &Value, mut new: Value) -> Value {
    new["kind"] = kind.kind.into();
    new["apiVersion"] = kind.api_version().into();
    for field in [
        "name",
        "namespace",
        "uid",
        "creationTimestamp",
        "generation",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generateName",
        "resourceVersion",
        "managedFields",
    ] {
        copy_field(&old["metadata"], &mut new["metadata"], field);
    }
    new
}

const POD_UPDATE_FORBIDDEN: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
    `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing \
    tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

fn check_immutable_fields(kind: &Kind, old: &Value, new: &Value) -> Result<(), StatusError> {
    let name = name_of(old);
    if kind.id == PODS.id {
        let immutable_spec = |pod: &Value| {
            let mut spec = pod["spec"].clone();
            for field in ["containers", "initContainers"] {
                for container in spec[field].as_array_mut().into_iter().flatten() {
                    remove_field(container, "image");
                }
            }
            for field in ["activeDeadlineSeconds", "tolerations", "terminationGracePeriodSeconds"] {
                remove_field(&mut spec, field);
            }
            spec
        };
        if immutable_spec(old) != immutable_spec(new) {
            return Err(StatusError::invalid("", kind.kind, name, &[Cause::forbidden("spec", POD_UPDATE_FORBIDDEN)]));
        }
    }
    if kind.group == "apps" && old["spec"]["selector"] != new["spec"]["selector"] {
        let cause = Cause::invalid("spec.selector", &new["spec"]["selector"].to_string(), "field is immutable");
        return Err(StatusError::invalid(kind.group, kind.kind, name, &[cause]));
    }
    Ok(())
}

fn field_manager_write(state: &SandboxState, req: &ApiRequest) -> FieldManagerWrite {
    let subresource = req.target.subresource.clone().filter(|sub| sub != "scale");
    let operation = if req.is_apply() { "Apply" } else { "Update" };
    let api_version = req.target.kind.api_version();
    FieldManagerWrite { manager: req.manager(), operation, subresource, api_version, time: state.clock.timestamp() }
}

/// Updates `managedFields`. Field ownership is only tracked for `lifecycle.k8s.io` and for resizes.
fn update_managed_fields(state: &SandboxState, req: &ApiRequest, old: Option<&Value>, object: &mut Value) {
    let write = field_manager_write(state, req);
    if lifecycle::is_lifecycle_kind(req.target.kind) {
        // An apply to an existing object already recorded ownership during the merge.
        if old.is_none() || !req.is_apply() {
            managed_fields::record_update(old, object, &write);
        }
        return;
    }
    let mut entry = write.entry();
    entry["fieldsV1"] = json!({});
    let mut list = items_of(&object["metadata"]["managedFields"]).to_vec();
    if let Some(old) = old.filter(|_| entry["subresource"] == "resize") {
        resize_fields::take_over(old, object, &mut entry, &mut list);
    }
    list.retain(|e| {
        e["manager"] != entry["manager"]
            || e["operation"] != entry["operation"]
            || e.get("subresource") != entry.get("subresource")
    });
    list.push(entry);
    object["metadata"]["managedFields"] = list.into();
}
