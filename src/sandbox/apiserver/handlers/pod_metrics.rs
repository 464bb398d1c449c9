//! `metrics.k8s.io`, as metrics-server serves it: read-only, without pages, and only for running containers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::reads::{Filter, Reply};
use crate::sandbox::apiserver::error::StatusError;
use crate::sandbox::apiserver::registry::{POD_METRICS, PODS};
use crate::sandbox::apiserver::request::ApiRequest;
use crate::sandbox::state::SandboxState;

pub(crate) fn read(state: &SandboxState, req: &ApiRequest) -> Result<Reply, StatusError> {
    if req.method.as_str() != "GET" || req.is_watch() {
        return Err(StatusError::method_not_allowed());
    }

    let filter = Filter::of(req)?;
    let pods = state.store.list(PODS.id, filter.namespace.as_deref()).filter(|pod| filter.matches(pod));
    let mut items = pods.filter_map(|pod| metrics_of(state, pod)).map(Arc::new).collect::<Vec<_>>();
    if req.target.name.is_none() {
        return Ok(Reply::List { items, metadata: json!({}) });
    }

    let object = items.pop().ok_or_else(|| StatusError::not_found(&POD_METRICS, req.target.name()))?;
    Ok(Reply::Object { code: 200, object })
}

fn metrics_of(state: &SandboxState, pod: &Value) -> Option<Value> {
    let metadata = &pod["metadata"];
    let containers =
        Some(state.meters.current_usage(metadata["uid"].as_str()?)).filter(|running| !running.is_empty())?;
    Some(json!({
        "apiVersion": POD_METRICS.api_version(),
        "kind": POD_METRICS.kind,
        "metadata": {"name": metadata["name"], "namespace": metadata["namespace"], "labels": metadata["labels"]},
        "timestamp": state.clock.wall().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        "window": "15s",
        "containers": containers,
    }))
}
