//! [`KubeCluster`]: the engine's access to a cluster, with the informers and caches that a fleet shares.
//!
//! The client retries reads. A write is sent only once, because a write that seems to have failed may still have been
//! applied. The server's response is turned into a value, from which the engine decides what to do next.
//!
//! The status code alone is not enough for that. For example, a resize gets a 403 if the pod would be too large for its
//! node, if a quota is full, and if the user lacks permission. A run reacts differently to each of the three.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use futures::stream::BoxStream;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Api;
use kube::api::{ListParams, PatchParams};
use kube::core::Status;

use super::cache::node_informer::NodeInformer;
use super::cache::pod_informer::PodInformer;
use super::cache::pod_watch;
use super::cache::reflector::Reflector;
use super::cache::ttl_cache::TtlCache;
use super::cache::workload_informer::WorkloadInformer;
use super::client::connection::Connection;
use super::error_class::ApiErrorClass;
use super::errors;
use super::generations::GenerationLists;
use super::resize_mutation::find_mutation;
use super::resources::limit_ranges;
use super::resources::mutators::resize_mutators;
use super::resources::nodes::NodeCapacityCache;
use super::resources::preemptions;
use super::resources::provider;
use super::resources::workloads;
use super::service_client::{ServiceClient, ServiceInfo};
use super::trial_room::TrialNamespaces;
use super::wire::convert::{pod_view, resize_patch};
use super::wire::partial_pod::StringInterner;
use super::wire::pods_api::PodsApi;
use super::{ClusterError, FIELD_MANAGER, PodListing, ResizeResponse, WORKLOAD_MANAGER, WatchEvent, WriteMode};
use crate::cluster::cache::ttl_cache::DEFAULT_TTL;
use crate::cluster::resources::pod_metrics::UsageListing;
use crate::core::model::pod::current_usage::NoUsage;
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::model::workload::hpa::Hpa;
use crate::core::model::workload::{ConflictingController, WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::limit_range::LimitRanges;
use crate::core::rollout::effect::Resize;

const SERVICES_TTL: Duration = Duration::from_mins(10);

pub(crate) type SharedUsage = Result<Arc<UsageListing>, NoUsage>;

/// A rejected write is a value; an error means that the state is unknown.
#[derive(Clone)]
pub struct KubeCluster {
    pub(super) read: kube::Client,
    pub(super) shortcut: kube::Client,
    pub(super) write: kube::Client,
    watch: kube::Client,
    /// `read` lists workloads by itself.
    is_snapshot: bool,
    pub(super) field_manager: String,
    /// The field manager for writes to workloads.
    pub workload_manager: String,
    /// Interns the strings that pods share, such as node and container names.
    pub(super) interner: StringInterner,
    pub capacity: NodeCapacityCache,
    /// Preemption events. Watched from first use, if the node informer is enabled.
    preemptions: Arc<OnceLock<Reflector<Event>>>,
    services: Arc<TtlCache<(), Arc<[ServiceInfo]>>>,
    prometheus_hint: Arc<tokio::sync::OnceCell<Option<String>>>,
    /// By namespace, for a fleet.
    usage: Arc<TtlCache<(String, std::time::Duration), SharedUsage>>,
    /// Informers by namespace.
    informers: Arc<Mutex<BTreeMap<String, Arc<NamespaceInformers>>>>,
    pub(super) generations: Arc<GenerationLists>,
    pub(super) trial_namespaces: TrialNamespaces,
}

/// The informers shared by the workloads of a namespace.
struct NamespaceInformers {
    pods: PodInformer,
    /// Started on the first Deployment lookup.
    workloads: OnceLock<Arc<WorkloadInformer>>,
}

impl KubeCluster {
    pub fn new(connection: &Connection, field_manager: &str) -> Self {
        Self {
            read: connection.read.clone(),
            shortcut: connection.shortcut.clone(),
            write: connection.write.clone(),
            watch: connection.watch.clone(),
            is_snapshot: connection.is_snapshot,
            field_manager: field_manager.to_owned(),
            workload_manager: (if field_manager == FIELD_MANAGER { WORKLOAD_MANAGER } else { field_manager })
                .to_owned(),
            interner: StringInterner::default(),
            capacity: NodeCapacityCache::new(connection.is_snapshot),
            preemptions: Arc::default(),
            services: Arc::default(),
            prometheus_hint: Arc::default(),
            usage: Arc::default(),
            informers: Arc::default(),
            generations: Arc::default(),
            trial_namespaces: TrialNamespaces::default(),
        }
    }

    /// Every Service of the cluster. Cached, because Prometheus discovery runs once per workload of a fleet.
    pub async fn services(&self, connection: &Connection) -> Result<Arc<[ServiceInfo]>, ClusterError> {
        let list = async { ServiceClient::new(connection).services().await.map(Arc::from) };
        self.services.get_or_load((), SERVICES_TTL, |services| Some(Arc::clone(services)), list).await
    }

    /// Cached for the same reason.
    pub(crate) async fn prometheus_hint(&self, connection: &Connection) -> Option<String> {
        self.prometheus_hint.get_or_init(|| Box::pin(provider::prometheus_hint(connection))).await.clone()
    }

    /// Enables shared informers for nodes and preemption events, for a fleet.
    pub fn enable_node_informer(&self, workload_count: usize) {
        self.capacity.informer.get_or_init(|| NodeInformer::new(self.shortcut.clone(), workload_count));
    }

    /// Starts shared informers for the pods and Deployments of a namespace. Cached reads and all runs use them.
    pub(crate) fn start_informers(&self, namespace: &str) {
        let mut informers = self.informers.lock().unwrap_or_else(PoisonError::into_inner);
        informers.entry(namespace.to_owned()).or_insert_with(|| {
            let pods = PodInformer::new(PodsApi::new(&self.watch, namespace), self.interner.clone());
            Arc::new(NamespaceInformers { pods, workloads: OnceLock::new() })
        });
    }

    fn informers(&self, namespace: &str) -> Option<Arc<NamespaceInformers>> {
        self.informers.lock().unwrap_or_else(PoisonError::into_inner).get(namespace).cloned()
    }

    pub(super) fn has_informers(&self, namespace: &str) -> bool {
        self.informers(namespace).is_some()
    }

    /// Lists a workload's pods from the informer cache, if there is one. A run must list from the server instead,
    /// because that list is its rollback baseline.
    pub(crate) async fn cached_pods(&self, workload: &WorkloadView) -> Result<Vec<PodView>, ClusterError> {
        if let Some(informers) = self.informers(&workload.reference.namespace)
            && let Some(pods) = informers.pods.pods(&workload.selector).await
        {
            return Ok(pods);
        }
        Ok(self.pods(workload).await?.pods)
    }

    /// The usage of the workload's pods, and for a fleet or a snapshot that of its whole namespace.
    pub(crate) async fn usage(&self, workload: &WorkloadView, limit: std::time::Duration) -> SharedUsage {
        let namespace = &workload.reference.namespace;
        if !self.has_informers(namespace) && !self.is_snapshot {
            return UsageListing::read(&self.write, Some(namespace), &workload.selector, limit).await.map(Arc::new);
        }

        let read =
            async { Ok::<_, NoUsage>(UsageListing::read(&self.write, Some(namespace), "", limit).await.map(Arc::new)) };
        self.usage.get_or_load((namespace.clone(), limit), DEFAULT_TTL, |usage| Some(usage.clone()), read).await?
    }

    /// The workload as JSON, including its complete template.
    pub async fn manifest(&self, reference: &WorkloadRef) -> Result<Option<String>, ClusterError> {
        Ok(workloads::manifest(&self.read, reference).await?.map(|object| object.to_string()))
    }

    /// A `VerticalPodAutoscaler` as JSON text.
    pub async fn vpa(&self, namespace: &str, name: &str) -> Result<Option<String>, ClusterError> {
        workloads::read_vpa(&self.read, namespace, name).await
    }

    /// The workloads that match a label selector, in one namespace or in all.
    pub(crate) async fn list_workloads(
        &self,
        namespace: Option<&str>,
        selector: &str,
    ) -> Result<Vec<WorkloadRef>, ClusterError> {
        let kinds = WorkloadKind::ALL.into_iter().filter(|kind| kind.is_built_in() && kind.rolls_out_template());
        // Every list ends, so that all that fail are named.
        let lists = join_all(kinds.map(|kind| workloads::list(&self.read, kind, namespace, selector))).await;
        Ok(lists.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// The combined `LimitRange`s of a namespace.
    pub(crate) async fn limit_ranges(&self, namespace: &str) -> Result<LimitRanges, ClusterError> {
        limit_ranges::read(&self.read, namespace).await
    }

    /// Gets a workload from the server. `None` if it does not exist.
    pub async fn workload(&self, reference: &WorkloadRef) -> Result<Option<WorkloadView>, ClusterError> {
        workloads::read(&self.read, reference).await
    }

    /// Gets a workload from the informer cache if there is one, otherwise from the server.
    pub(crate) async fn get_cached(&self, reference: &WorkloadRef) -> Result<Option<WorkloadView>, ClusterError> {
        if let Some(informer) = self.workload_informer(reference)
            && let Some(workload) = informer.deployment(&reference.name).await
        {
            return Ok(Some(workload));
        }
        self.workload(reference).await
    }

    pub(super) fn workload_informer(&self, reference: &WorkloadRef) -> Option<Arc<WorkloadInformer>> {
        if reference.kind != WorkloadKind::Deployment || self.is_snapshot {
            return None;
        }
        let namespace = &reference.namespace;
        let informers = self.informers(namespace)?;
        Some(informers.workloads.get_or_init(|| Arc::new(WorkloadInformer::new(&self.watch, namespace))).clone())
    }

    /// Other controllers that act on the same resources. Those the user cannot list are omitted.
    pub async fn conflicting_controllers(&self, reference: &WorkloadRef) -> Vec<ConflictingController> {
        workloads::conflicting_controllers(&self.read, reference).await
    }

    pub(crate) async fn autoscalers(&self, reference: &WorkloadRef) -> Result<Vec<Hpa>, ClusterError> {
        crate::cluster::resources::keda::autoscalers(&self.read, reference).await
    }

    /// Every pod that the workload's selector matches, listed in pages.
    pub async fn pods(&self, workload: &WorkloadView) -> Result<PodListing, ClusterError> {
        let api = PodsApi::new(&self.read, &workload.reference.namespace);
        pod_watch::list_pods(&api, &workload.selector, &self.interner, pod_view).await
    }

    /// Watches the workload's pods, starting from the list `from` or from a new list. Ends only if access is denied.
    pub fn watch(&self, workload: &WorkloadView, from: Option<PodListing>) -> BoxStream<'static, WatchEvent> {
        let (namespace, selector) = (&workload.reference.namespace, &workload.selector);
        // A caller that passes no list wants a fresh one, so the cache is bypassed.
        if let Some(listing) = &from
            && let Some(informers) = self.informers(namespace)
            && let Some(changes) = informers.pods.watch(selector, &listing.pods)
        {
            return changes;
        }
        let api = PodsApi::new(&self.watch, namespace);
        pod_watch::watch(api, selector.clone(), self.interner.clone(), pod_view, from)
    }

    /// One pod, read from the server (never from a cache).
    pub async fn pod(&self, namespace: &str, name: &str) -> Result<Option<PodView>, ClusterError> {
        let api = PodsApi::new(&self.read, namespace);
        let pod = api.get(name).await.map_err(|e| ClusterError::of(format!("cannot read pod {name}"), &e))?;
        Ok(pod.as_ref().and_then(|pod| pod_view(pod, &self.interner)))
    }

    /// Patches `pods/resize` with the changed keys and the pod's UID. Does not retry.
    pub async fn resize(&self, namespace: &str, resize: &Resize, mode: WriteMode) -> ResizeResponse {
        let api = PodsApi::new(&self.write, namespace);
        let params = PatchParams {
            dry_run: mode == WriteMode::DryRun,
            field_manager: Some(self.field_manager.clone()),
            ..PatchParams::default()
        };
        match api.resize(&resize.name, &params, resize_patch(resize)).await {
            Ok(pod) => {
                let pod = pod_view(&pod, &self.interner);
                let result = match pod.as_ref().and_then(|pod| find_mutation(pod, resize)) {
                    Some(mutation) => {
                        let range = limit_ranges::read(&self.read, namespace).await.unwrap_or_default().container;
                        let mutator = if mutation.is_default_of(&range) {
                            "a LimitRange".to_owned()
                        } else {
                            resize_mutators(&self.read).await
                        };
                        ResizePatchResult::Mutated { message: mutation.message(mode, &mutator) }
                    }
                    None => ResizePatchResult::Accepted,
                };
                ResizeResponse { result, pod }
            }
            Err(kube::Error::Api(status)) => ResizeResponse { result: classify_rejection(&status, mode), pod: None },
            Err(error) => ResizeResponse { result: classify_request_error(&error), pod: None },
        }
    }

    /// The pods that `preemptors` have preempted after `since`, as `namespace/name` by UID. Based on events, which are
    /// retained for an hour. Limited to the namespace if the user cannot list events cluster-wide.
    pub async fn preempted(
        &self,
        namespace: &str,
        by: &[PodUid],
        since: Timestamp,
    ) -> Result<BTreeMap<PodUid, String>, ClusterError> {
        let has_node_informer = self.capacity.informer.get().is_some();
        let cache = has_node_informer.then(|| self.preemptions.get_or_init(|| preemptions::watch(&self.watch)));
        preemptions::preempted(&self.read, cache, namespace, by, since).await
    }

    /// The disruptions that the workload's `PodDisruptionBudget`s currently allow.
    pub async fn budget(&self, workload: &WorkloadView) -> Result<DisruptionBudget, ClusterError> {
        let api = Api::<PodDisruptionBudget>::namespaced(self.read.clone(), &workload.reference.namespace);
        let pdbs = match api.list(&ListParams::default()).await {
            Ok(pdbs) => pdbs,
            Err(kube::Error::Api(status)) if status.is_forbidden() => {
                return Ok(DisruptionBudget::Unreadable { message: errors::one_line(&status.message) });
            }
            Err(error) => return Err(ClusterError::of("cannot list PodDisruptionBudgets", &error)),
        };
        let covers = |pdb: &PodDisruptionBudget| {
            let selector = pdb.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            selector.is_some_and(|selector| workloads::selects(selector, &workload.pod_labels))
        };
        let allowed_and_budgets = pdbs.items.into_iter().filter(covers).map(|pdb| {
            let name = pdb.metadata.name.unwrap_or_default();
            let status = pdb.status.unwrap_or_default();
            let mut messages = status.conditions.into_iter().flatten().map(|condition| condition.message);
            if let Some(message) =
                messages.find(|message| message.ends_with("does not implement the scale subresource"))
            {
                return (0, DisruptionBudget::AlwaysBlocks { name, message });
            }
            // A PDB without a status allows no disruption.
            let allowed = usize::try_from(status.disruptions_allowed.unwrap_or_default()).unwrap_or_default();
            (allowed, DisruptionBudget::Limited { name, allowed })
        });
        // On a tie, `AlwaysBlocks` wins, because `false` sorts first.
        let is_limited = |budget: &DisruptionBudget| matches!(budget, DisruptionBudget::Limited { .. });
        let strictest = allowed_and_budgets.min_by_key(|(allowed, budget)| (*allowed, is_limited(budget)));
        Ok(strictest.map_or(DisruptionBudget::Unlimited, |(_, budget)| budget))
    }
}

/// Classifies a rejected resize. The responses were observed on Kubernetes 1.34, 1.37 and 1.38.
fn classify_rejection(status: &Status, mode: WriteMode) -> ResizePatchResult {
    let message = errors::one_line(&status.message);
    // Before 1.36, the server accepts a resize that is too large for the node, and the kubelet reports it as
    // Infeasible.
    if status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == "NodeCapacity") {
        return ResizePatchResult::NodeCapacity { message };
    }
    match ApiErrorClass::of(status) {
        ApiErrorClass::Unauthorized => ResizePatchResult::Forbidden { message },
        ApiErrorClass::Denied if IneligibleReason::from_admission_message(&message).is_namespace_limit() => {
            ResizePatchResult::NamespaceLimit { message }
        }
        // The pod stays in the API for about a minute after its node is deleted.
        ApiErrorClass::Denied if message.contains(": node \"") && message.ends_with("\" not found") => {
            ResizePatchResult::Gone
        }
        ApiErrorClass::NotFound | ApiErrorClass::NamespaceTerminating => ResizePatchResult::Gone,
        // The pod was replaced by one with the same name.
        ApiErrorClass::Invalid if message.contains("metadata.uid") => ResizePatchResult::Gone,
        ApiErrorClass::Denied | ApiErrorClass::Invalid | ApiErrorClass::TooLarge => {
            ResizePatchResult::Refused { message }
        }
        // No patch can succeed while the webhook is down, so a dry run fails preflight. A real patch is retried below.
        ApiErrorClass::WebhookUnavailable if mode == WriteMode::DryRun => ResizePatchResult::Refused { message },
        // The patch may have been applied, so the engine reads the pod before it retries.
        ApiErrorClass::UnknownOutcome => ResizePatchResult::Lost { message },
        ApiErrorClass::Retryable if status.code == 429 => {
            let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
            ResizePatchResult::Throttled { message, wait: Duration::from_secs(seconds.max(1).into()) }
        }
        ApiErrorClass::WebhookUnavailable | ApiErrorClass::Conflict | ApiErrorClass::Retryable => {
            ResizePatchResult::Retryable { message }
        }
    }
}

fn classify_request_error(error: &kube::Error) -> ResizePatchResult {
    let message = errors::format_error(error);
    match errors::request_error(error) {
        Some(request_error) if !request_error.may_have_applied() => ResizePatchResult::Retryable { message },
        _ => ResizePatchResult::Lost { message },
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::{Value, json};

    use super::*;

    const WEBHOOK_IS_DOWN: &str = "Internal error occurred: failed calling webhook \"team.example.com\"";

    fn status(code: u16, message: &str, details: &Value) -> Status {
        serde_json::from_value(json!({"status": "Failure", "message": message, "code": code, "details": details}))
            .unwrap()
    }

    #[rstest]
    #[case::quota(403, "is forbidden: exceeded quota: team", |message| ResizePatchResult::NamespaceLimit { message })]
    #[case::limit_range(403, "maximum cpu usage per Pod is 1", |message| ResizePatchResult::NamespaceLimit { message })]
    #[case::denied(400, "admission webhook \"a\" denied the request", |message| ResizePatchResult::Refused { message })]
    #[case::webhook_is_down(500, WEBHOOK_IS_DOWN, |message| ResizePatchResult::Retryable { message })]
    #[case::no_permission(
        403,
        "pods \"web-0\" is forbidden: User \"eve\" cannot patch resource \"pods/resize\" in API group \"\"",
        |message| ResizePatchResult::Forbidden { message }
    )]
    #[case::recreated(422, "metadata.uid: field is immutable", |_| ResizePatchResult::Gone)]
    #[case::deleted(404, "pods \"web-0\" not found", |_| ResizePatchResult::Gone)]
    #[case::conflict(409, "the object has been modified", |message| ResizePatchResult::Retryable { message })]
    #[case::server_error(500, "etcdserver: request timed out", |message| ResizePatchResult::Lost { message })]
    fn a_rejected_resize_is_classified(
        #[case] code: u16,
        #[case] message: &str,
        #[case] want: fn(String) -> ResizePatchResult,
    ) {
        assert_eq!(classify_rejection(&status(code, message, &json!({})), WriteMode::Real), want(message.to_owned()));
    }

    #[rstest]
    #[case::too_large_for_the_node(
        status(403, "no room", &json!({"causes": [{"reason": "NodeCapacity"}]})),
        ResizePatchResult::NodeCapacity { message: "no room".into() }
    )]
    #[case::throttled(
        status(429, "busy", &json!({"retryAfterSeconds": 7})),
        ResizePatchResult::Throttled { message: "busy".into(), wait: Duration::from_secs(7) }
    )]
    #[case::webhook_is_down(
        status(500, WEBHOOK_IS_DOWN, &json!({})),
        ResizePatchResult::Refused { message: WEBHOOK_IS_DOWN.into() }
    )]
    fn a_rejected_dry_run_is_classified(#[case] response: Status, #[case] want: ResizePatchResult) {
        assert_eq!(classify_rejection(&response, WriteMode::DryRun), want);
    }
}
