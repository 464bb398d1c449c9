//! Reads what the cluster knows about the source of a workload's manifest.

use futures::TryFutureExt as _;
use futures::future::OptionFuture;
use serde_json::Value;

use crate::cli::session::{Session, read_concurrently};
use crate::cluster::gitops;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandResult;
use crate::repository::live::{GitOpsOwner, LiveSource, OwnerKind};
use crate::workflows::local_clone::LocalClone;

/// Owners can deploy each other in a cycle.
const MAX_ANCESTORS: usize = 8;

/// Reads the workload, its GitOps owners up to their root, and the installed Helm release.
pub(crate) async fn live_source(
    session: &Session,
    clone: Option<&LocalClone>,
    workload: &WorkloadRef,
) -> CommandResult<LiveSource> {
    let text = session.cluster.manifest(workload).await?.unwrap_or_default();
    Ok(with_owners(session, clone, serde_json::from_str(&text).unwrap_or_default()).await)
}

/// Fills a snapshot with what [`live_source`] reads. That reports a failure later.
pub(crate) async fn read_sources_ahead(session: &Session, workloads: impl IntoIterator<Item = &WorkloadRef>) {
    let reads = workloads.into_iter().map(|workload| live_source(session, None, workload).map_ok(drop));
    let _ = read_concurrently(reads).await;
}

pub(crate) async fn with_owners(session: &Session, clone: Option<&LocalClone>, object: Value) -> LiveSource {
    let workload_uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    // If the cluster ID is not readable, the workload's UID also tells clusters apart.
    let cluster = clone.and_then(|clone| clone.cluster_id.clone()).unwrap_or(workload_uid);
    let namespace = object["metadata"]["namespace"].as_str();
    let namespace_uid = OptionFuture::from(namespace.map(|name| gitops::namespace_uid(&session.connection, name)));
    let namespace_uid = Box::pin(namespace_uid).await.flatten();

    let mut live = LiveSource { workload: object, cluster, namespace_uid, ..LiveSource::default() };
    let owner = live.owner();
    if let Some(owner) = &owner {
        live.owners.extend(owner_object(session, owner).await);
        let parent =
            live.owners.first().filter(|_| owner.kind == OwnerKind::HelmRelease).and_then(GitOpsOwner::owner_of);
        if let Some(parent) = parent {
            live.owners.extend(owner_object(session, &parent).await);
        }
    }
    Box::pin(add_ancestors(session, &mut live)).await;
    if let Some(clone) = clone {
        live.other_repository = Box::pin(clone.other_repository(session, &live)).await;
    }

    // By default, Flux stores a release in the HelmRelease's namespace, and Helm in the release's namespace.
    let storage_namespace = live.owners.first().and_then(|owner| owner["spec"]["storageNamespace"].as_str());
    let flux_helm_release = owner.as_ref().filter(|owner| owner.kind == OwnerKind::HelmRelease);
    let owner_namespace = flux_helm_release.and_then(|owner| owner.namespace.as_deref());
    let namespace = storage_namespace.or(owner_namespace).or(live.release_namespace());
    if let Some((name, namespace)) = live.release_name().zip(namespace).filter(|_| live.is_installed_by_helm()) {
        live.release = gitops::helm_release(&session.connection, namespace, name).await;
    }
    live
}

/// It costs a request, so a search through the workloads of a cluster leaves it out. A record may be unreadable.
pub(crate) async fn add_amounts_of_runs(session: &Session, workload: &WorkloadRef, live: &mut LiveSource) {
    let Ok(Some(view)) = session.cluster.get_cached(workload).await else { return };
    for run in session.record(&view).await.unwrap_or_default().all_runs() {
        live.amounts_of_runs.extend(run.started.target.settings().map(|setting| (setting.slot.key, setting.amount)));
    }
}

async fn add_ancestors(session: &Session, live: &mut LiveSource) {
    while live.ancestors.len() < MAX_ANCESTORS {
        let Some(child) = live.chain().next_back() else { return };
        let set = application_set(session, child).await;
        let Some(parent) = GitOpsOwner::owner_of(set.as_ref().unwrap_or(child)) else { return };
        if live.chain().any(|known| parent.is(known)) {
            return;
        }

        let Some(object) = owner_object(session, &parent).await else { return };
        live.ancestors.push(object);
    }
}

/// The `ApplicationSet` that has generated an Application. It has the labels of their parent.
async fn application_set(session: &Session, application: &Value) -> Option<Value> {
    const KIND: &str = "ApplicationSet";
    let metadata = &application["metadata"];
    let reference = metadata["ownerReferences"].as_array()?.iter().find(|reference| reference["kind"] == KIND)?;

    let gvk = [OwnerKind::Application.group(), "v1alpha1", KIND];
    let name = reference["name"].as_str()?;
    gitops::get_custom_resource(&session.connection, gvk, metadata["namespace"].as_str(), name).await.ok()?
}

pub(crate) async fn owner_object(session: &Session, owner: &GitOpsOwner) -> Option<Value> {
    for version in owner.kind.versions() {
        let gvk = [owner.kind.group(), version, owner.kind.kind()];
        match gitops::get_custom_resource(&session.connection, gvk, owner.namespace.as_deref(), &owner.name).await {
            Ok(None) => {}
            Ok(found) => return found,
            Err(error) => {
                session.warn(&[format!("only the repository shows what {owner} deploys: {error}")]);
                break;
            }
        }
    }
    None
}

/// The workloads that have a pod template in the namespace.
pub(crate) async fn workloads_in(session: &Session, namespace: &str) -> CommandResult<Vec<WorkloadRef>> {
    session.list_workloads(Some(namespace), "").await
}
