//! GET handlers (get, paginated list and the start of a watch), and the `Reply` type that all handlers return.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::sandbox::apiserver::error::StatusError;
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::apiserver::selectors::{FieldSelector, LabelSelector};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::object::{key_of, namespace_of};
use crate::sandbox::state::SandboxState;

/// A handler's result, before encoding.
pub(crate) enum Reply {
    Object { code: u16, object: Arc<Value> },
    List { items: Vec<Arc<Value>>, metadata: Value },
    Watch(WatchStart),
    Text(String),
}

/// The parameters of a watch.
pub(crate) struct WatchStart {
    /// The watch sends the changes after this resourceVersion.
    pub version: u64,
    /// Objects to send as initial `ADDED` events.
    pub initial_objects: Vec<Arc<Value>>,
    pub filter: Filter,
    pub timeout_seconds: Option<u64>,
    pub allow_bookmarks: bool,
    /// Whether to send a bookmark that marks the end of the initial events.
    pub mark_initial_events_end: bool,
}

/// The namespace and selectors of a list or watch.
pub(crate) struct Filter {
    pub namespace: Option<String>,
    pub labels: LabelSelector,
    pub fields: FieldSelector,
}

impl Filter {
    pub(super) fn of(req: &ApiRequest) -> Result<Self, StatusError> {
        let mut fields = FieldSelector::parse(req.param("fieldSelector").unwrap_or(""), req.target.kind)?;
        if let Some(name) = &req.target.name {
            fields = FieldSelector::parse(&format!("metadata.name={name}"), req.target.kind)?;
        }
        Ok(Self {
            namespace: req.target.namespace.clone(),
            labels: LabelSelector::parse(req.param("labelSelector").unwrap_or(""))?,
            fields,
        })
    }

    pub(crate) fn matches(&self, object: &Value) -> bool {
        self.namespace.as_deref().is_none_or(|namespace| namespace == namespace_of(object))
            && self.labels.matches(object)
            && self.fields.matches(object)
    }
}

pub(crate) fn get(state: &SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let target = &req.target;
    let object = state.get(target.kind, &target.key());
    let object = object.ok_or_else(|| StatusError::not_found(target.kind, target.name()))?;
    if target.subresource.as_deref() == Some("log") {
        let log = &object["metadata"]["annotations"]["sandbox.kapr.dev/log"];
        return Ok(Reply::Text(log.as_str().unwrap_or_default().to_owned()));
    }
    if target.subresource.as_deref() == Some("scale") {
        return Ok(Reply::Object { code: 200, object: Arc::new(super::scale::of(&object)) });
    }
    Ok(Reply::Object { code: 200, object })
}

pub(crate) fn list(state: &SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let filter = Filter::of(req)?;
    let id = req.target.kind.id;
    let limit = req.param("limit").and_then(|l| l.parse::<usize>().ok()).filter(|l| *l > 0);
    let mut version = state.store.version();
    let mut objects: Box<dyn Iterator<Item = &Arc<Value>>> =
        Box::new(state.store.list(id, filter.namespace.as_deref()));
    if let Some(token) = req.param("continue") {
        let (token_version, key) = decode_token(token)?;
        state.store.check_version(id, token_version).map_err(|_| token_expired())?;
        version = token_version;
        objects = Box::new(state.store.list_after(id, key));
    }
    let mut matching = objects.filter(|object| filter.matches(object));
    let items: Vec<Arc<Value>> = matching.by_ref().take(limit.unwrap_or(usize::MAX)).cloned().collect();
    let remaining = matching.count();
    let mut metadata = json!({"resourceVersion": version.to_string()});
    if let Some(last) = items.last().filter(|_| remaining > 0) {
        metadata["continue"] = encode_token(version, &key_of(last)).into();
        if filter.labels.is_everything() && filter.fields.is_everything() {
            metadata["remainingItemCount"] = remaining.into();
        }
    }
    Ok(Reply::List { items, metadata })
}

fn encode_token(version: u64, key: &Key) -> String {
    URL_SAFE_NO_PAD.encode(json!([version, key.namespace, key.name]).to_string())
}

fn decode_token(token: &str) -> Result<(u64, Key), StatusError> {
    let read = || -> Option<(u64, Key)> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (version, namespace, name) = serde_json::from_slice(&bytes).ok()?;
        Some((version, Key { namespace, name }))
    };
    let message = "invalid continue token: continue key is not valid: illegal base64 data at input byte 0";
    read().ok_or_else(|| StatusError::bad_request(message))
}

fn token_expired() -> StatusError {
    let message = "The provided continue parameter is too old to display a consistent list result. You must start a \
        new list without the continue parameter.";
    StatusError::new(410, "Expired", message)
}

pub(crate) fn watch(state: &SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    let filter = Filter::of(req)?;
    let kind = req.target.kind;
    let requested = req.param("resourceVersion").unwrap_or("0");
    let invalid = |_| StatusError::bad_request(format!("Invalid value: {requested:?}: strconv.ParseUint"));
    let version: u64 = requested.parse().map_err(invalid)?;
    let send_initial_events = req.flag("sendInitialEvents");
    // Without a resourceVersion, or with 0, a watch always begins with the current objects.
    let (version, initial_objects) = if version == 0 || send_initial_events {
        let objects = state.store.list(kind.id, filter.namespace.as_deref());
        (state.store.version(), objects.filter(|object| filter.matches(object)).cloned().collect())
    } else {
        (version, Vec::new())
    };
    Ok(Reply::Watch(WatchStart {
        version,
        initial_objects,
        filter,
        timeout_seconds: req.param("timeoutSeconds").and_then(|t| t.parse().ok()),
        allow_bookmarks: req.flag("allowWatchBookmarks"),
        mark_initial_events_end: send_initial_events,
    }))
}
