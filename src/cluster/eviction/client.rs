//! [`Lifecycle`] implemented with kube. The client retries reads; writes are sent once.

use std::collections::BTreeMap;

use futures::stream::BoxStream;
use k8s_openapi::api::lifecycle::v1alpha1::{Eviction, EvictionRequest};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Status;
use kube::runtime::watcher;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::convert;
use super::{Lifecycle, LifecycleWriteResult, TargetPodFilter, owners, partial_pod};
use crate::cluster::WatchEvent;
use crate::cluster::cache::list_watch::{list, watch_objects};
use crate::cluster::client::connection::Connection;
use crate::cluster::error_class::ApiErrorClass;
use crate::cluster::resources::pdbs::PdbList;
use crate::cluster::{ClusterError, WriteMode, errors};
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::evictor::EvictResponse;
use crate::core::eviction::objects::{EvictionView, OwnerRef, RequestView, TargetPod};
use crate::core::eviction::owner::OwnerView;
use crate::core::eviction::requester::{CONTROLLER_MANAGER, EVICTOR_MANAGER};
use crate::core::eviction::write::{EvictionObjectRef, ResponderReport, Write};
use crate::core::model::pod::Target;

pub(super) const PAGE_SIZE: u32 = 500;

/// The kube-backed [`Lifecycle`] client.
#[derive(Clone)]
pub struct KubeLifecycle {
    read: Client,
    write: Client,
    watch: Client,
    /// The field manager for requester writes.
    field_manager: String,
}

impl KubeLifecycle {
    pub fn new(connection: &Connection, field_manager: &str) -> Self {
        Self {
            read: connection.read.clone(),
            write: connection.write.clone(),
            watch: connection.watch.clone(),
            field_manager: field_manager.to_owned(),
        }
    }

    /// Applies a responder's status entry with its own field manager.
    pub(crate) async fn report(
        &self,
        namespace: &str,
        eviction: &EvictionObjectRef,
        report: &ResponderReport,
        field_manager: &str,
    ) -> LifecycleWriteResult {
        let evictions = Api::<Eviction>::namespaced(self.write.clone(), namespace);
        let patch = Patch::Apply(convert::report_json(eviction, report));
        eviction_result(&evictions.patch_status(&eviction.name, &apply_params(field_manager, eviction), &patch).await)
    }

    /// The API server's objection to a label selector, if it has one.
    pub(crate) async fn selector_error(&self, namespace: &str, selector: &str) -> Option<String> {
        let params = ListParams::default().limit(1).labels(selector);
        match partial_pod::api(&self.read, namespace).list_metadata(&params).await {
            Err(kube::Error::Api(status)) if status.code == 400 => Some(errors::one_line(&status.message)),
            _ => None,
        }
    }

    /// Calls the eviction subresource with a UID precondition.
    pub(crate) async fn evict(&self, namespace: &str, target: &Target, mode: WriteMode) -> EvictResponse {
        evict_response(&self.send_eviction(namespace, target, mode).await)
    }

    pub(crate) async fn patch_pod(
        &self,
        namespace: &str,
        name: &str,
        metadata: &Value,
        mode: WriteMode,
    ) -> LifecycleWriteResult {
        let params = PatchParams {
            dry_run: mode == WriteMode::DryRun,
            field_manager: Some(self.field_manager.clone()),
            ..PatchParams::default()
        };
        let patch = Patch::Merge(json!({"metadata": metadata}));
        match partial_pod::api(&self.write, namespace).patch(name, &params, &patch).await {
            Ok(_) => LifecycleWriteResult::PodPatched,
            Err(error) => error_result(&error),
        }
    }

    async fn send_eviction(&self, namespace: &str, target: &Target, mode: WriteMode) -> kube::Result<Value> {
        // kube's `evict` sends `deleteOptions` as `delete_options`, which the API server ignores. That would lose the
        // precondition and the dry run.
        let mut options = json!({"preconditions": {"uid": &*target.uid.0}});
        let mut path = format!("/api/v1/namespaces/{namespace}/pods/{}/eviction", target.name);
        if mode == WriteMode::DryRun {
            options["dryRun"] = json!(["All"]);
            path.push_str("?dryRun=All");
        }
        let metadata = json!({"name": &*target.name, "namespace": namespace});
        let body =
            json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options});
        let request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(body.to_string().into_bytes()).expect("object names are valid path segments");
        self.write.request::<Value>(request).await
    }
}

pub(super) async fn is_served(client: &kube::Client) -> Result<bool, ClusterError> {
    match client.list_api_group_resources("lifecycle.k8s.io/v1alpha1").await {
        Ok(list) => Ok(list.resources.iter().any(|resource| resource.name == "evictions")),
        // A missing API group returns a plain-text 404 without a reason.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
        Err(error) => Err(ClusterError::of("cannot discover the lifecycle API", &error)),
    }
}

impl Lifecycle for KubeLifecycle {
    async fn is_served(&self) -> Result<bool, ClusterError> {
        is_served(&self.read).await
    }

    async fn write(&self, namespace: &str, write: &Write) -> LifecycleWriteResult {
        let requests = Api::<EvictionRequest>::namespaced(self.write.clone(), namespace);
        let evictions = Api::<Eviction>::namespaced(self.write.clone(), namespace);
        let as_controller = |object| apply_params(CONTROLLER_MANAGER, object);
        match write {
            Write::CreateRequest { name, target } => {
                let params = PostParams { field_manager: Some(self.field_manager.clone()), ..PostParams::default() };
                let request = serde_json::from_value(convert::request_json(name, target))
                    .expect("the JSON is a valid EvictionRequest");
                gone_as_unknown(request_result(&requests.create(&params, &request).await))
            }
            Write::SetIntent { request, intent } => {
                let params = PatchParams { field_manager: Some(self.field_manager.clone()), ..PatchParams::default() };
                let patch = Patch::Merge(convert::intent_json(request, *intent));
                request_result(&requests.patch(&request.name, &params, &patch).await)
            }
            Write::DeleteRequest { request } => {
                let preconditions = Preconditions { uid: Some(request.uid.to_string()), resource_version: None };
                let params = DeleteParams::background().preconditions(preconditions);
                match requests.delete(&request.name, &params).await {
                    // A finalizer may delay the deletion, but the request already counts as withdrawn.
                    Ok(_) => LifecycleWriteResult::Gone,
                    // The UID precondition failed: the request was replaced by one with the same name.
                    Err(error) => match error_result(&error) {
                        LifecycleWriteResult::Stale { .. } => LifecycleWriteResult::Gone,
                        other => other,
                    },
                }
            }
            Write::CreateEviction(metadata) => {
                let params = PatchParams::apply(CONTROLLER_MANAGER).force();
                let patch = Patch::Apply(convert::eviction_json(metadata, None));
                gone_as_unknown(eviction_result(&evictions.patch(&metadata.name, &params, &patch).await))
            }
            Write::UpdateMetadata { eviction, metadata } => {
                let patch = Patch::Apply(convert::eviction_json(metadata, Some(eviction)));
                eviction_result(&evictions.patch(&metadata.name, &as_controller(eviction), &patch).await)
            }
            Write::UpdateStatus { eviction, status } => {
                let patch = Patch::Apply(convert::eviction_status_json(eviction, status));
                eviction_result(&evictions.patch_status(&eviction.name, &as_controller(eviction), &patch).await)
            }
            Write::UpdateRequestStatus { request, observed_generation, conditions } => {
                let patch = Patch::Apply(convert::request_status_json(request, *observed_generation, conditions));
                request_result(&requests.patch_status(&request.name, &as_controller(request), &patch).await)
            }
            Write::PatchPod { name, metadata } => self.patch_pod(namespace, name, metadata, WriteMode::Real).await,
            Write::Evict(target) => {
                let response = self.send_eviction(namespace, target, WriteMode::Real).await;
                match response.as_ref().map_err(error_result) {
                    Err(refused @ LifecycleWriteResult::Refused { class: ApiErrorClass::Unauthorized, .. }) => refused,
                    _ => LifecycleWriteResult::EvictResponse(evict_response(&response)),
                }
            }
            Write::Report { eviction, report } => self.report(namespace, eviction, report, EVICTOR_MANAGER).await,
        }
    }

    async fn targets(&self, namespace: &str, filter: &TargetPodFilter) -> Result<Vec<TargetPod>, ClusterError> {
        let mut params = ListParams::default().limit(PAGE_SIZE).labels(&filter.labels);
        if let Some(name) = &filter.name {
            params = params.fields(&format!("metadata.name={name}"));
        }
        list(&partial_pod::api(&self.read, namespace), params, "pods", convert::target_pod).await
    }

    fn watch_targets(&self, namespace: &str, filter: &TargetPodFilter) -> BoxStream<'static, WatchEvent<TargetPod>> {
        let mut config = watcher::Config::default().labels(&filter.labels);
        if let Some(name) = &filter.name {
            config = config.fields(&format!("metadata.name={name}"));
        }
        watch_objects(partial_pod::api(&self.watch, namespace), config, convert::target_pod)
    }

    fn watch_requests(&self, namespace: &str) -> BoxStream<'static, WatchEvent<RequestView>> {
        let api = Api::<EvictionRequest>::namespaced(self.watch.clone(), namespace);
        watch_objects(api, watcher::Config::default(), convert::request_view)
    }

    fn watch_evictions(&self, namespace: &str) -> BoxStream<'static, WatchEvent<EvictionView>> {
        let api = Api::<Eviction>::namespaced(self.watch.clone(), namespace);
        watch_objects(api, watcher::Config::default(), convert::eviction_view)
    }

    async fn requests(&self, namespace: &str) -> Result<Vec<RequestView>, ClusterError> {
        let api = Api::<EvictionRequest>::namespaced(self.read.clone(), namespace);
        list(&api, ListParams::default().limit(PAGE_SIZE), "evictionrequests", convert::request_view).await
    }

    async fn owner(&self, namespace: &str, owner: &OwnerRef) -> Result<Option<OwnerView>, ClusterError> {
        owners::read(&self.read, namespace, owner).await
    }

    async fn budgets(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Vec<BudgetView>, ClusterError> {
        PdbList::list(&self.read, namespace).await.map(|budgets| budgets.covering(labels))
    }
}

/// Server-side apply parameters. Takes fields from other managers only if the write has a resourceVersion precondition.
fn apply_params(manager: &str, object: &EvictionObjectRef) -> PatchParams {
    PatchParams { force: object.version.is_some(), ..PatchParams::apply(manager) }
}

fn request_result(response: &kube::Result<EvictionRequest>) -> LifecycleWriteResult {
    match response.as_ref().map(convert::request_view) {
        Ok(request) => request.map_or(LifecycleWriteResult::Gone, LifecycleWriteResult::Request),
        Err(error) => error_result(error),
    }
}

fn eviction_result(response: &kube::Result<Eviction>) -> LifecycleWriteResult {
    match response.as_ref().map(convert::eviction_view) {
        Ok(eviction) => eviction.map_or(LifecycleWriteResult::Gone, LifecycleWriteResult::Eviction),
        Err(error) => error_result(error),
    }
}

fn error_result(error: &kube::Error) -> LifecycleWriteResult {
    let message = errors::format_error(error);
    let kube::Error::Api(status) = error else { return LifecycleWriteResult::Unknown { message } };
    let causes = status.details.iter().flat_map(|details| &details.causes);
    match ApiErrorClass::of(status) {
        ApiErrorClass::NotFound => LifecycleWriteResult::Gone,
        ApiErrorClass::Conflict if causes.into_iter().any(|cause| cause.reason == "FieldManagerConflict") => {
            LifecycleWriteResult::FieldConflict { message }
        }
        ApiErrorClass::Conflict => LifecycleWriteResult::Stale { message },
        class @ (ApiErrorClass::Unauthorized
        | ApiErrorClass::Denied
        | ApiErrorClass::Invalid
        | ApiErrorClass::TooLarge) => LifecycleWriteResult::Refused { message, class },
        ApiErrorClass::NamespaceTerminating
        | ApiErrorClass::WebhookUnavailable
        | ApiErrorClass::Retryable
        | ApiErrorClass::UnknownOutcome => LifecycleWriteResult::Unknown { message },
    }
}

/// For the result of a create, where a 404 means that the API or the namespace is missing, not the object.
fn gone_as_unknown(result: LifecycleWriteResult) -> LifecycleWriteResult {
    match result {
        LifecycleWriteResult::Gone => {
            LifecycleWriteResult::Unknown { message: "the namespace or lifecycle.k8s.io no longer exists".to_owned() }
        }
        result => result,
    }
}

fn evict_response(response: &kube::Result<Value>) -> EvictResponse {
    match response {
        Ok(_) => EvictResponse::Accepted,
        Err(kube::Error::Api(status)) => classify_eviction_error(status),
        Err(error) => EvictResponse::Retryable { message: errors::format_error(error), retry_after: None },
    }
}

/// Classifies an error from the eviction subresource.
fn classify_eviction_error(status: &Status) -> EvictResponse {
    let retry_after = status.details.as_ref().map(|details| details.retry_after_seconds).filter(|seconds| *seconds > 0);
    let retry_after = retry_after.map(|seconds| std::time::Duration::from_secs(seconds.into()));
    let message = errors::one_line(&status.message);
    match ApiErrorClass::of(status) {
        // On a conflict, the pod was replaced by one with the same name. A terminating namespace deletes its pods.
        ApiErrorClass::NotFound | ApiErrorClass::Conflict | ApiErrorClass::NamespaceTerminating => EvictResponse::Gone,
        // A denial with 429 is retryable: a webhook returns it while it migrates the workload.
        ApiErrorClass::Denied if status.code != 429 => EvictResponse::Denied { message },
        ApiErrorClass::Invalid | ApiErrorClass::TooLarge => EvictResponse::Denied { message },
        _ => EvictResponse::Retryable { message, retry_after },
    }
}
