//! The other owners that apply the very same object to the same cluster.
//!
//! Two Flux Kustomizations may apply one directory, which is harmless while they agree. If an edit reached only one of
//! them, each would replace the other's pods at every sync. Two clusters that share a path are no such case.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::repository::discovery::application_set::OTHER_CLUSTER;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::discovery::chain::HELM_RELEASE_SOURCE;
use crate::repository::discovery::pipeline::{Pipeline, ResolvedPipeline, narrow};
use crate::repository::files::Snapshot;
use crate::repository::identify::Scope;
use crate::repository::json::{self, string};
use crate::repository::live::OwnerKind;
use crate::repository::render::build::Build;

/// What an Application or Flux Kustomization applies for the workload.
struct Applied<'a> {
    owner: &'a Value,
    /// The workload, or its `HelmRelease`.
    object: &'a Value,
    is_release: bool,
}

impl<'a> Applied<'a> {
    fn of(Scope { subject, source, .. }: Scope<'a>) -> Option<Self> {
        let declared = source.resolved.parents.iter().rev().map(|stage| &stage.owner);
        let mut owners = declared.chain(subject.live.chain()).peekable();
        let release = owners.next_if(|owner| OwnerKind::of(owner) == Some(OwnerKind::HelmRelease));

        let owner = owners.find(|owner| OwnerKind::of(owner) != Some(OwnerKind::HelmRelease))?;
        Some(Self { owner, object: release.or(source.rendered.as_ref())?, is_release: release.is_some() })
    }
}

/// The pipeline from each of them to the workload.
pub(crate) fn pipelines(scope: Scope<'_>) -> Vec<Pipeline> {
    let Some(applied) = Applied::of(scope) else { return Vec::new() };
    let catalog = scope.subject.catalog;
    let mut files = catalog.definitions(string(&applied.object["kind"]), json::name(applied.object));
    let label = scope.source.resolved.leaf.label();
    files.insert(&label);

    let mut others = catalog.environments().collect::<Vec<_>>();
    others.retain(|other| files.iter().any(|file| other.leaf_reads(file)) && is_co_owner(scope, other));

    let release = scope.source.pipeline.hops.last().filter(|_| applied.is_release);
    let to_workload = others.iter().map(|other| match release {
        Some(hop) => other.pipeline.then(hop.owner.clone(), HELM_RELEASE_SOURCE),
        None => other.pipeline.clone(),
    });
    to_workload.collect()
}

pub(super) fn is_co_owner(scope @ Scope { subject, snapshot, .. }: Scope<'_>, other: &DeclaredOwner) -> bool {
    let Some(ours) = Applied::of(scope) else { return false };
    let is_ours = other.pipeline.hops.last().is_some_and(|hop| hop.owner.is(ours.owner));
    let Some(resolved) = (!is_ours).then(|| in_same_cluster(scope, other)).flatten() else { return false };
    let Some(theirs) = resolved.parents.last().map(|stage| &stage.owner) else { return false };

    let files = subject.catalog.definitions(string(&ours.object["kind"]), json::name(ours.object));
    let output = subject.catalog.renderer.render(snapshot, &narrow(subject.catalog, &resolved.leaf, &files), None);
    output.objects.iter().any(|object| identity(object, theirs) == identity(ours.object, ours.owner))
}

/// The pipeline of another owner, if that is known to deploy to the workload's cluster.
pub(super) fn in_same_cluster(scope: Scope<'_>, other: &DeclaredOwner) -> Option<ResolvedPipeline> {
    let ours = cluster(Applied::of(scope)?.owner)?;
    if !scope.subject.chain().share_root(&scope.source.pipeline, &other.pipeline) {
        return None;
    }

    let resolved = other.pipeline.resolve(scope.subject.catalog, scope.snapshot).ok()?;
    (cluster(&resolved.parents.last()?.owner)? == ours).then_some(resolved)
}

/// What a co-owner deploys besides the objects that the workload's own builds have too.
pub(super) fn further_objects(scope: Scope<'_>, snapshot: Snapshot<'_>, objects: &[Value]) -> Vec<Value> {
    let catalog = scope.subject.catalog;
    let builds = scope.source.pipeline.resolve(catalog, snapshot).map(|resolved| resolved.builds().cloned().collect());
    let builds: Vec<Build> = builds.unwrap_or_default();
    let outputs = builds.iter().map(|build| scope.subject.render(snapshot, build)).collect::<Vec<_>>();

    let own = outputs.iter().flat_map(|output| &output.objects).map(|object| identity(object, &Value::Null));
    let own = own.collect::<BTreeSet<_>>();
    objects.iter().filter(|object| !own.contains(&identity(object, &Value::Null))).cloned().collect()
}

/// Equal for two owners that deploy to one cluster, if the same controller runs both. `None` if it is not known.
fn cluster(owner: &Value) -> Option<Value> {
    let spec = &owner["spec"];
    if OwnerKind::of(owner) != Some(OwnerKind::Application) {
        return Some(spec["kubeConfig"].clone());
    }

    let cluster = ["server", "name"].iter().map(|field| &spec["destination"][field]).find(|value| value.is_string())?;
    let is_expanded = !string(cluster).contains("{{") && !string(cluster).contains(OTHER_CLUSTER);
    let is_local = string(cluster).trim_end_matches('/') == "https://kubernetes.default.svc";
    is_expanded.then(|| if is_local { "in-cluster".into() } else { cluster.clone() })
}

fn identity<'a>(object: &'a Value, owner: &'a Value) -> [&'a str; 3] {
    let namespace = json::namespace(object).unwrap_or(string(&owner["spec"]["destination"]["namespace"]));
    [string(&object["kind"]), namespace, json::name(object)]
}
