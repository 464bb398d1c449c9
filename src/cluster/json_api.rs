//! Untyped API requests, for objects that `core` reads and patches as JSON.

use http::Request;
use http::header::{CONTENT_TYPE, HeaderValue};
use kube::Client;
use kube::api::GetParams;
use kube::core::Request as RequestBuilder;
use serde_json::Value;

use super::ClusterError;
use super::resources::workloads::read_error;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// The request builder for a workload's kind and namespace.
pub(super) fn workload_requests(workload: &WorkloadRef) -> RequestBuilder {
    let (namespace, plural) = (&workload.namespace, workload.kind.plural());
    RequestBuilder::new(format!("/apis/{}/namespaces/{namespace}/{plural}", workload.kind.api_version()))
}

/// The request builder for a core resource in the workload's namespace.
pub(super) fn core_requests(workload: &WorkloadRef, resource: &str) -> RequestBuilder {
    RequestBuilder::new(format!("/api/v1/namespaces/{}/{resource}", workload.namespace))
}

pub(super) type BuiltRequest = Result<Request<Vec<u8>>, kube::core::request::Error>;

/// Sends a request and decodes the response as JSON.
pub(super) async fn send_json(client: &Client, request: BuiltRequest) -> kube::Result<Value> {
    client.request(request.map_err(kube::Error::BuildRequest)?).await
}

/// Like [`send_json`], but `None` on 404, including when the server does not serve the resource.
pub(super) async fn send_json_opt(client: &Client, request: BuiltRequest) -> kube::Result<Option<Value>> {
    match send_json(client, request).await {
        Ok(object) => Ok(Some(object)),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(error) => Err(error),
    }
}

/// The workload as stored, for building patches; `None` if it does not exist. To read its pod template, use
/// [`get_resolved_workload`].
pub(super) async fn get_workload(client: &Client, workload: &WorkloadRef) -> Result<Option<Value>, ClusterError> {
    let object = send_json_opt(client, workload_requests(workload).get(&workload.name, &GetParams::default())).await;
    object.map_err(|error| read_error(workload, &error))
}

/// The workload after [`resolve_workload_ref`]; `None` if it does not exist.
pub(super) async fn get_resolved_workload(
    client: &Client,
    workload: &WorkloadRef,
) -> Result<Option<Value>, ClusterError> {
    let Some(object) = get_workload(client, workload).await? else { return Ok(None) };
    resolve_workload_ref(client, workload, object).await.map(Some).map_err(|error| read_error(workload, &error))
}

/// Fills in what an Argo Rollout takes from the Deployment in its `workloadRef`: the pod template, and the selector
/// unless it has its own. Other workloads are returned unchanged.
pub(super) async fn resolve_workload_ref(
    client: &Client,
    workload: &WorkloadRef,
    mut object: Value,
) -> kube::Result<Value> {
    let (kind, target) = (WorkloadKind::Deployment, &object["spec"]["workloadRef"]);
    let Some(name) = target["name"].as_str().filter(|_| target["kind"] == kind.name()) else { return Ok(object) };
    let request = workload_requests(&WorkloadRef { kind, ..workload.clone() }).get(name, &GetParams::default());
    let deployment = send_json_opt(client, request).await?.unwrap_or_default();
    object["spec"]["template"] = deployment["spec"]["template"].clone();
    if object["spec"]["selector"].is_null() {
        object["spec"]["selector"] = deployment["spec"]["selector"].clone();
    }
    Ok(object)
}

/// Turns a merge patch request into a JSON patch request, because kube's `Patch::Json` needs its own types.
pub(super) fn as_json_patch(request: BuiltRequest) -> BuiltRequest {
    let mut request = request?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json-patch+json"));
    Ok(request)
}

/// The items of a list response.
pub(super) fn list_items(list: Option<Value>) -> Vec<Value> {
    list.and_then(|list| list["items"].as_array().cloned()).unwrap_or_default()
}
