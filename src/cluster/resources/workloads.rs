//! Reads of workloads, their ReplicaSets, VPAs and conflicting controllers, and label selector matching.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, TypeMeta};
use kube::core::{Selector, SelectorExt};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::keda::autoscalers;
use super::owners::controller;
use super::revisions::{StoredTemplate, controller_revisions, in_order};
use super::{argo, operators, progress};
use crate::cluster::ClusterError;
use crate::cluster::wire::convert::template_resources;
use crate::cluster::wire::partial_pod::PartialResources;
use crate::cluster::wire::partial_workload::{PartialWorkload, api, resource, scoped_api};
use crate::core::model::pod::{GENERATION_ANNOTATION, REVISION_HASH};
use crate::core::model::team_settings::{Holder, TeamAnnotations};
use crate::core::model::workload::add_on::AddOn;
use crate::core::model::workload::managed_by::Deployer;
use crate::core::model::workload::operator_owner::OperatorOwner;
use crate::core::model::workload::{
    ConflictingController, RelatedWorkload, UpdateScope, WorkloadKind, WorkloadRef, WorkloadView,
};
use crate::core::record::persist::REVISION;
use crate::core::rollout::adopt::argo::HASH as ROLLOUT_HASH;

/// Workloads per list request. Decoded, each takes about 17 kB, mostly for its managed fields.
pub(crate) const PAGE_SIZE: u32 = 100;

/// Reads a workload. `None` if it does not exist.
pub(crate) async fn read(client: &Client, reference: &WorkloadRef) -> Result<Option<WorkloadView>, ClusterError> {
    if reference.kind.is_argo_rollout() {
        return argo::rollout(client, reference).await;
    }
    if !reference.kind.is_resizable() {
        return manifest(client, reference).await?.map(|object| view_of_json(reference, &object)).transpose();
    }
    let Some(object) = get(client, reference).await? else { return Ok(None) };
    let view = with_status(view(reference, &object), &object);
    Ok(Some(match reference.kind {
        WorkloadKind::Deployment | WorkloadKind::Rollout => {
            let sets = list_replica_sets(client, &view).await?;
            with_replica_sets(view, sets)
        }
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => {
            let stored = controller_revisions(client, &view).await;
            let revisions = stored.map(|stored| stored.iter().filter_map(RevisionInfo::of).collect());
            with_revisions(view, revisions)
        }
        WorkloadKind::ReplicaSet => with_owner(client, view, &object.metadata).await,
        WorkloadKind::Job | WorkloadKind::CronJob | WorkloadKind::Custom(_) => view,
    }))
}

/// For a kind whose template may be anywhere.
pub(super) fn view_of_json(reference: &WorkloadRef, object: &Value) -> Result<WorkloadView, ClusterError> {
    let template = WorkloadKind::template_keys(reference.kind.name()).iter().fold(object, |node, key| &node[key]);
    let plain =
        json!({"metadata": object["metadata"], "spec": {"replicas": object["spec"]["replicas"], "template": template}});
    // The error could quote an environment variable.
    let plain = serde_json::from_value::<PartialWorkload>(plain).map_err(|_| ClusterError::Unknown {
        operation: format!("cannot read {reference} in namespace {}", reference.namespace),
        reason: "its pod template is invalid".to_owned(),
    })?;
    let mut view = view(reference, &plain);
    super::progress::add_schedule(&mut view.progress, object);
    Ok(view)
}

/// Adds a ReplicaSet's owning workload to its view.
async fn with_owner(client: &Client, view: WorkloadView, meta: &ObjectMeta) -> WorkloadView {
    let owners = meta.owner_references.iter().flatten().filter(|owner| owner.controller == Some(true));
    let owners = owners.filter_map(|owner| {
        let kind = WorkloadKind::from_kind(&owner.kind).filter(|kind| kind.has_replica_sets())?;
        Some(related_workload(&view.reference, kind, owner.name.clone(), owner.uid.clone()))
    });
    let related = owners.collect::<Vec<_>>();
    let mut conflicting_controllers = view.conflicting_controllers;
    if let [RelatedWorkload { reference: deployment, .. }] = &*related
        && deployment.kind.is_built_in()
    {
        // An operator that owns the Deployment also conflicts with the ReplicaSet.
        let object = get(client, deployment).await;
        conflicting_controllers = object.ok().flatten().map_or_default(|object| operator_conflicts(&object.metadata));
    }
    WorkloadView { conflicting_controllers, related, ..view }
}

/// The workload as stored, without resolving a Rollout's `workloadRef`. `None` if it does not exist.
pub(crate) async fn manifest(client: &Client, reference: &WorkloadRef) -> Result<Option<Value>, ClusterError> {
    if reference.kind.is_custom() {
        return operators::pods_as_workload(client, reference).await;
    }
    let resource = resource(reference.kind);
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), &reference.namespace, &resource);
    let object = api.get_opt(&reference.name).await.map_err(|error| read_error(reference, &error))?;
    Ok(object.map(|object| json!(object)))
}

pub(crate) fn read_error(reference: &WorkloadRef, error: &kube::Error) -> ClusterError {
    ClusterError::of(format!("cannot read {reference} in namespace {}", reference.namespace), error)
}

/// A `VerticalPodAutoscaler` as JSON. `None` if it does not exist. Uses `list`, the only verb that kapr's role grants.
pub(crate) async fn read_vpa(client: &Client, namespace: &str, name: &str) -> Result<Option<String>, ClusterError> {
    let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
    let operation = format!("cannot read VerticalPodAutoscaler {name}");
    let vpas = read_vpas(vpa_api(client, Some(namespace)), &by_name, operation).await?;
    Ok(vpas.into_iter().find(|vpa| vpa.name == name).map(|vpa| vpa.text))
}

pub(crate) struct Vpa {
    pub namespace: String,
    pub name: String,
    pub target_kind: String,
    pub target_name: String,
    /// The object as JSON.
    pub text: String,
}

impl Vpa {
    pub(crate) fn targets(&self, workload: &WorkloadRef) -> bool {
        self.namespace == workload.namespace
            && self.target_kind == workload.kind.name()
            && self.target_name == workload.name
    }
}

/// Those of one namespace, or of all.
pub(crate) async fn list_vpas(client: &Client, namespace: Option<&str>) -> Result<Vec<Vpa>, ClusterError> {
    let operation = "cannot list VerticalPodAutoscalers".to_owned();
    read_vpas(vpa_api(client, namespace), &ListParams::default(), operation).await
}

async fn read_vpas(api: Api<DynamicObject>, params: &ListParams, operation: String) -> Result<Vec<Vpa>, ClusterError> {
    let list = api.list(params).await.map_err(|error| match error {
        kube::Error::Api(status) if status.code == 404 => {
            ClusterError::Unknown { operation, reason: "the CRD is not installed in this cluster".to_owned() }
        }
        error => ClusterError::of(operation, &error),
    })?;

    let vpas = list.items.into_iter().map(|mut vpa| {
        // List items have no apiVersion or kind.
        vpa.types = Some(TypeMeta {
            api_version: "autoscaling.k8s.io/v1".to_owned(),
            kind: "VerticalPodAutoscaler".to_owned(),
        });
        let target = &vpa.data["spec"]["targetRef"];
        Vpa {
            text: json!(vpa).to_string(),
            target_kind: target["kind"].as_str().unwrap_or_default().to_owned(),
            target_name: target["name"].as_str().unwrap_or_default().to_owned(),
            namespace: vpa.metadata.namespace.unwrap_or_default(),
            name: vpa.metadata.name.unwrap_or_default(),
        }
    });
    Ok(vpas.collect())
}

fn vpa_api(client: &Client, namespace: Option<&str>) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("autoscaling.k8s.io", "v1", "VerticalPodAutoscaler");
    let resource = ApiResource::from_gvk_with_plural(&kind, "verticalpodautoscalers");
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

/// The workloads of one kind that match a label selector, in one namespace or in all.
pub(crate) async fn list(
    client: &Client,
    kind: WorkloadKind,
    namespace: Option<&str>,
    selector: &str,
) -> Result<Vec<WorkloadRef>, ClusterError> {
    list_metadata(client, kind, namespace, selector, |meta| {
        Some(WorkloadRef { kind, namespace: meta.namespace?, name: meta.name? })
    })
    .await
}

/// Those of all namespaces. None for a user who is confined to some, to whom a proxy may also answer with 404.
pub(crate) async fn list_visible(client: &Client, kind: WorkloadKind) -> Result<Vec<WorkloadRef>, ClusterError> {
    let reference = |meta: ObjectMeta| Some(WorkloadRef { kind, namespace: meta.namespace?, name: meta.name? });
    match list_pages(client, kind, None, "", reference).await {
        Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Ok(Vec::new()),
        listed => listed.map_err(|error| list_error(kind, &error)),
    }
}

fn list_error(kind: WorkloadKind, error: &kube::Error) -> ClusterError {
    ClusterError::of(format!("cannot list {}", kind.plural()), error)
}

pub(crate) async fn list_metadata<V>(
    client: &Client,
    kind: WorkloadKind,
    namespace: Option<&str>,
    selector: &str,
    view: impl Fn(ObjectMeta) -> Option<V>,
) -> Result<Vec<V>, ClusterError> {
    match list_pages(client, kind, namespace, selector, view).await {
        Err(kube::Error::Api(status)) if status.code == 404 && !kind.is_built_in() => Ok(Vec::new()),
        listed => listed.map_err(|error| list_error(kind, &error)),
    }
}

async fn list_pages<V>(
    client: &Client,
    kind: WorkloadKind,
    namespace: Option<&str>,
    selector: &str,
    view: impl Fn(ObjectMeta) -> Option<V>,
) -> kube::Result<Vec<V>> {
    let api = scoped_api::<PartialWorkload>(client, kind, namespace);
    let mut params = ListParams::default().labels(selector).limit(PAGE_SIZE);
    let mut workloads = Vec::new();
    loop {
        let page = api.list_metadata(&params).await?;
        workloads.extend(page.items.into_iter().filter_map(|item| view(item.metadata)));
        params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if params.continue_token.is_none() {
            return Ok(workloads);
        }
    }
}

async fn get(client: &Client, reference: &WorkloadRef) -> Result<Option<PartialWorkload>, ClusterError> {
    let api = api(client, reference.kind, &reference.namespace);
    api.get_opt(&reference.name).await.map_err(|error| read_error(reference, &error))
}

/// The ReplicaSets of a workload.
pub(crate) async fn list_replica_sets(
    client: &Client,
    workload: &WorkloadView,
) -> Result<Vec<ReplicaSetInfo>, ClusterError> {
    let api = api(client, WorkloadKind::ReplicaSet, &workload.reference.namespace);
    let sets = api.list(&ListParams::default().labels(&workload.selector)).await;
    let sets =
        sets.map_err(|e| ClusterError::of(format!("cannot list the ReplicaSets of {}", workload.reference), &e))?;
    Ok(sets.items.iter().filter_map(ReplicaSetInfo::of).filter(|set| set.owner_uid == workload.uid).collect())
}

/// Converts a Deployment, without its ReplicaSets.
pub(crate) fn deployment_view(object: &PartialWorkload) -> Option<WorkloadView> {
    listed_view(WorkloadKind::Deployment, object)
}

/// Converts an item of a list, without its ReplicaSets or revisions.
pub(super) fn listed_view(kind: WorkloadKind, object: &PartialWorkload) -> Option<WorkloadView> {
    let (namespace, name) = (object.metadata.namespace.clone()?, object.metadata.name.clone()?);
    Some(with_status(view(&WorkloadRef { kind, namespace, name }, object), object))
}

/// The fields of a ReplicaSet that its owner's view needs.
#[derive(Clone)]
pub(crate) struct ReplicaSetInfo {
    pub uid: String,
    /// The UID of its controller.
    pub owner_uid: String,
    name: String,
    is_scaled_up: bool,
    revision: u64,
    template: Option<StoredTemplate>,
    pub template_hash: Option<String>,
    /// Only for a ReplicaSet of an Argo Rollout; see [`argo::min_collision_count`].
    pub min_collision_count: Option<i64>,
}

impl ReplicaSetInfo {
    pub(crate) fn of(set: &PartialWorkload) -> Option<Self> {
        let (meta, hash_labels) = (&set.metadata, [ROLLOUT_HASH, "pod-template-hash"]);
        let owner = meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))?;
        Some(Self {
            uid: meta.uid.clone()?,
            owner_uid: owner.uid.clone(),
            name: meta.name.clone()?,
            is_scaled_up: set.spec.replicas != Some(0),
            revision: revision_number(meta),
            template: StoredTemplate::of_replica_set(set),
            min_collision_count: WorkloadKind::from_kind(&owner.kind)
                .filter(|kind| kind.is_argo_rollout())
                .and_then(|_| argo::min_collision_count(meta)),
            template_hash: hash_labels.iter().find_map(|name| meta.labels.as_ref()?.get(*name).cloned()),
        })
    }
}

pub(crate) fn with_replica_sets(view: WorkloadView, sets: Vec<ReplicaSetInfo>) -> WorkloadView {
    let newest = sets.iter().max_by_key(|set| set.revision);
    let template_hash = newest.and_then(|set| set.template_hash.clone());
    let pod_owners = sets.iter().map(|set| set.uid.clone()).collect();
    let revisions = in_order(sets.iter().map(|set| set.template.clone()));
    let scaled_up = sets.into_iter().filter(|set| set.is_scaled_up);
    let to_related =
        |set: ReplicaSetInfo| related_workload(&view.reference, WorkloadKind::ReplicaSet, set.name, set.uid);
    let related = scaled_up.map(to_related).collect();
    WorkloadView { revisions, template_hash, pod_owners, related, ..view }
}

fn related_workload(workload: &WorkloadRef, kind: WorkloadKind, name: String, uid: String) -> RelatedWorkload {
    RelatedWorkload { reference: WorkloadRef { kind, namespace: workload.namespace.clone(), name }, uid }
}

/// Whether a StatefulSet's partition keeps pods at an older revision. Once all pods have the latest revision, new pods
/// get it regardless of the partition.
fn partition_holds_pods(set: &PartialWorkload) -> bool {
    let rolling = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let has_partition = rolling.and_then(|rolling| rolling.partition).unwrap_or(0) > 0;
    let is_rolled_out = set.status.as_ref().is_some_and(|status| {
        status.observed_generation == set.metadata.generation && status.current_revision == status.update_revision
    });
    has_partition && !is_rolled_out
}

fn update_scope<S: Clone>(workload: &PartialWorkload<S>) -> UpdateScope {
    let strategy = workload.spec.update_strategy.as_ref();
    let kind = strategy.and_then(|strategy| strategy.kind.as_deref());
    let partition = strategy.and_then(|strategy| u32::try_from(strategy.rolling_update.as_ref()?.partition?).ok());
    UpdateScope::new(kind, partition, workload.spec.paused == Some(true))
}

fn operator_conflicts(meta: &ObjectMeta) -> Vec<ConflictingController> {
    OperatorOwner::of(&json!(meta)).map(ConflictingController::Owner).into_iter().collect()
}

pub(super) fn team_annotations(holder: Holder, meta: &ObjectMeta) -> TeamAnnotations {
    TeamAnnotations::of(holder, meta.annotations.as_ref()).with_labels(holder, meta.labels.as_ref())
}

pub(super) fn is_owned_by(meta: &ObjectMeta, uid: &str) -> bool {
    meta.owner_references.as_deref().unwrap_or_default().iter().any(|o| o.controller == Some(true) && o.uid == uid)
}

pub(super) fn revision_number(meta: &ObjectMeta) -> u64 {
    let text = meta.annotations.as_ref().and_then(|annotations| annotations.get("deployment.kubernetes.io/revision"));
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The fields of a `ControllerRevision` that its owner's view needs.
pub(super) struct RevisionInfo {
    pub owner_uid: String,
    number: Option<i64>,
    hash: Option<String>,
    template: Option<StoredTemplate>,
}

impl RevisionInfo {
    /// `None` for a revision that `adopt` has prepared and that was never deployed.
    pub(super) fn of(revision: &ControllerRevision) -> Option<Self> {
        if revision.revision.unwrap_or(0) == 0 {
            return None;
        }
        Some(Self {
            owner_uid: controller(&revision.metadata)?.uid.clone(),
            number: revision.revision,
            hash: revision.metadata.labels.as_ref().and_then(|labels| labels.get(REVISION_HASH).cloned()),
            template: StoredTemplate::of_controller_revision(revision),
        })
    }
}

/// Adds what the status says.
pub(super) fn with_status(mut view: WorkloadView, object: &PartialWorkload) -> WorkloadView {
    progress::add_conditions(&mut view.progress, &view.reference, object);
    let status = object.status.as_ref();
    if view.reference.kind == WorkloadKind::StatefulSet {
        let template_hash = status.and_then(|status| status.update_revision.clone());
        WorkloadView { template_hash, is_paused: partition_holds_pods(object), ..view }
    } else if view.reference.kind == WorkloadKind::DaemonSet {
        let desired = status.and_then(|status| u64::try_from(status.desired_number_scheduled?).ok());
        WorkloadView { replicas: desired.unwrap_or(1), ..view }
    } else {
        view
    }
}

/// Adds the revisions, and for a DaemonSet the hash of the latest. Without them, `--only-current` cannot tell its current
/// pods, and releases have no date.
pub(super) fn with_revisions(mut view: WorkloadView, stored: Option<Vec<RevisionInfo>>) -> WorkloadView {
    if view.reference.kind == WorkloadKind::DaemonSet {
        let newest = stored.iter().flatten().max_by_key(|revision| revision.number);
        view.template_hash = newest.and_then(|revision| revision.hash.clone());
    }
    view.revisions = stored.and_then(|stored| in_order(stored.into_iter().map(|revision| revision.template)));
    view
}

/// Converts the fields that all workload kinds share. The caller adds those that depend on the kind.
pub(crate) fn view<S: Clone>(reference: &WorkloadRef, object: &PartialWorkload<S>) -> WorkloadView {
    let (meta, spec) = (&object.metadata, &object.spec);
    let uid = meta.uid.clone().unwrap_or_default();
    let template = spec.template.as_ref();
    let pod_spec = template.and_then(|template| template.spec.as_ref());
    let pod_level = pod_spec.and_then(|pod_spec| pod_spec.resources.as_ref());
    let template_meta = template.and_then(|template| template.metadata.as_ref());
    let replicas = spec.replicas.or(spec.parallelism);
    let meta_json = json!(meta);
    let deployer = Deployer::of(&meta_json);
    let template_annotations = template_meta.map_or_default(|meta| team_annotations(Holder::PodTemplate, meta));
    WorkloadView {
        reference: reference.clone(),
        pod_owners: BTreeSet::from([uid.clone()]),
        uid,
        terminating: meta.deletion_timestamp.is_some(),
        replicas: replicas.and_then(|n| u64::try_from(n).ok()).unwrap_or(1),
        template: pod_spec.map_or_default(template_resources),
        pod_level: pod_level.map_or_default(PartialResources::resources),
        template_hash: meta.labels.as_ref().and_then(|labels| labels.get("pod-template-hash").cloned()),
        template_generation: meta.annotations.as_ref().and_then(|all| all.get(GENERATION_ANNOTATION)?.parse().ok()),
        selector: spec.selector.as_ref().map_or_default(selector_text),
        revision_annotation: template_meta.and_then(|meta| meta.annotations.as_ref()?.get(REVISION).cloned()),
        pod_labels: template_meta.and_then(|meta| meta.labels.clone()).unwrap_or_default(),
        conflicting_controllers: operator_conflicts(meta),
        related: Vec::new(),
        required_collision_count: None,
        revisions: Some(Vec::new()),
        is_paused: spec.paused == Some(true),
        update_scope: update_scope(object),
        managed_by: deployer.as_ref().map(|deployer| deployer.tool),
        deployer: deployer.map(Box::new),
        is_applied_server_side: meta
            .managed_fields
            .iter()
            .flatten()
            .any(|entry| entry.operation.as_deref() == Some("Apply")),
        add_on: AddOn::of(&meta_json),
        annotations: team_annotations(Holder::Workload, meta).or(&template_annotations),
        progress: Box::new(progress::of_metadata(reference, meta)),
    }
}

/// Formats a selector as a `labelSelector` query parameter. If its expressions are invalid, only its labels are used.
pub(super) fn selector_text(selector: &LabelSelector) -> String {
    let labels_only = |_| selector.match_labels.clone().unwrap_or_default().into_iter().collect();
    Selector::try_from(selector.clone()).unwrap_or_else(labels_only).to_string()
}

/// Whether a selector matches these labels. An invalid selector matches nothing; an empty one matches everything.
pub(crate) fn selects(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(labels))
}

/// Other controllers that act on the same resources. Kinds that are unreadable or not installed are skipped.
pub(crate) async fn conflicting_controllers(client: &Client, reference: &WorkloadRef) -> Vec<ConflictingController> {
    let hpas = autoscalers(client, reference).await.unwrap_or_default();
    let vpas = vpa_api(client, Some(&reference.namespace)).list(&ListParams::default()).await;
    let vpas = vpas.into_iter().flatten().filter_map(|vpa| conflicting_vpa(vpa, reference));
    hpas.into_iter().map(ConflictingController::Hpa).chain(vpas).collect()
}

/// `None` if the VPA targets another workload.
fn conflicting_vpa(vpa: DynamicObject, reference: &WorkloadRef) -> Option<ConflictingController> {
    let spec = &vpa.data["spec"];
    let is_target = spec["targetRef"]["kind"] == reference.kind.name() && spec["targetRef"]["name"] == reference.name;
    // Without `updateMode`, a VPA recreates pods.
    let mode = spec["updatePolicy"]["updateMode"].as_str().unwrap_or("Recreate").to_owned();
    is_target.then_some(ConflictingController::Vpa { name: vpa.metadata.name.unwrap_or_default(), mode })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::no_partition(0, 2, "old", false)]
    #[case::partially_rolled_out(2, 2, "old", true)]
    #[case::the_template_has_just_changed(2, 1, "new", true)]
    #[case::fully_rolled_out(2, 2, "new", false)]
    fn a_partition_keeps_pods_at_an_older_template(
        #[case] partition: i32,
        #[case] observed_generation: i64,
        #[case] current_revision: &str,
        #[case] want: bool,
    ) {
        let set = json!({
            "metadata": {"name": "db", "generation": 2},
            "spec": {
                "selector": {}, "serviceName": "db", "template": {},
                "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": partition}},
            },
            "status": {
                "replicas": 3, "observedGeneration": observed_generation,
                "currentRevision": current_revision, "updateRevision": "new",
            },
        });
        assert_eq!(partition_holds_pods(&serde_json::from_value(set).unwrap()), want);
    }
}
