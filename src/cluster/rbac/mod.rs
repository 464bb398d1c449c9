//! The RBAC permissions that kapr needs, access reviews for them, and manifests that grant them. Callers decide whether
//! a missing permission is fatal.

mod manifests;
mod service;

use std::fmt;

use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec};
use kube::Api;
use kube::api::PostParams;

pub(crate) use self::manifests::{CLUSTER_EXPOSURE, Grantee, grant_yaml, reference_yaml};
pub(crate) use self::service::ServiceAccess;
use super::errors::OperationError;

/// The feature that needs a permission. Each has its own `ClusterRole` in `docs/rbac.yaml`, because their risks differ:
/// eviction can delete any pod in the namespace, and persistence can mutate any object in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RbacFeature {
    /// `rollout`, `plan`, `status`, `resume`, `rollback`, `abort`, `history`.
    Rollout,
    /// The optional reads of [`Self::Rollout`] and [`Self::Evict`] that no Role can grant.
    Cluster,
    /// `rollout --analyze` with a Prometheus inside the cluster, in its namespace.
    Analyze,
    /// `evict` and `rollout --on-deferred evict`.
    Evict,
    /// `evict --surge`, which also needs [`Self::Evict`].
    Surge,
    /// `rollout --persist` and `persist`.
    Persist,
    /// `adopt` and `rollout --persist=adopt`.
    Adopt,
    /// `--verify-startup`. Its `replace` mode also needs [`Self::Evict`].
    VerifyStartup,
    /// `commit` and `--from git`, to read the Argo CD and Flux objects that name a source, and the workloads that share one.
    ReadOwners,
}

/// One RBAC verb on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    /// Empty for the core group.
    pub group: &'static str,
    pub resource: &'static str,
    /// Empty for the resource itself.
    pub subresource: &'static str,
    pub verb: &'static str,
    /// The only object that it is for.
    pub name: Option<&'static str>,
    /// Whether a namespaced Role can grant it.
    pub namespaced: bool,
    /// Whether the feature fails without it. Otherwise the feature degrades.
    pub required: bool,
    /// What kapr uses it for.
    pub why: &'static str,
}

impl Permission {
    /// The resource as RBAC rules name it, without its group: `pods/resize`, `deployments`.
    pub fn resource_path(&self) -> String {
        match self.subresource {
            "" => self.resource.to_owned(),
            subresource => format!("{}/{subresource}", self.resource),
        }
    }

    /// The resource as kubectl names it: `pods/resize`, `deployments.apps`.
    pub fn target(&self) -> String {
        let group = if self.group.is_empty() { String::new() } else { format!(".{}", self.group) };
        let subresource = if self.subresource.is_empty() { String::new() } else { format!("/{}", self.subresource) };
        format!("{}{group}{subresource}", self.resource)
    }

    /// The target, and the name if it is for one object.
    pub(crate) fn object(&self) -> String {
        self.name.map_or_else(|| self.target(), |name| format!("{} {name}", self.target()))
    }
}

impl fmt::Display for Permission {
    /// `patch pods/resize` or `get deployments.apps`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.object())
    }
}

/// A row of the tables below: verbs on one resource, with one reason.
struct PermissionRule {
    /// The resource as kubectl names it: `RESOURCE[.GROUP][/SUBRESOURCE]`.
    target: &'static str,
    verbs: &'static [&'static str],
    name: Option<&'static str>,
    namespaced: bool,
    required: bool,
    why: &'static str,
}

const fn required(target: &'static str, verbs: &'static [&'static str], why: &'static str) -> PermissionRule {
    PermissionRule { target, verbs, name: None, namespaced: true, required: true, why }
}

const fn optional(target: &'static str, verbs: &'static [&'static str], why: &'static str) -> PermissionRule {
    PermissionRule { target, verbs, name: None, namespaced: true, required: false, why }
}

impl PermissionRule {
    const fn cluster_wide(self) -> Self {
        Self { namespaced: false, ..self }
    }

    /// For one object of another namespace, or of the cluster.
    const fn only(self, name: &'static str) -> Self {
        Self { name: Some(name), ..self.cluster_wide() }
    }

    fn permissions(&self) -> impl Iterator<Item = Permission> {
        let Self { target, verbs, name, namespaced, required, why } = *self;
        let (resource, subresource) = target.split_once('/').unwrap_or((target, ""));
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        verbs.iter().map(move |verb| Permission { group, resource, subresource, verb, name, namespaced, required, why })
    }
}

const READ: &[&str] = &["get", "list", "watch"];
const LIST_WATCH: &[&str] = &["list", "watch"];
const LIST: &[&str] = &["list"];
const MANAGE: &[&str] = &["get", "list", "create", "update", "patch", "delete"];

const MUTATING_POLICIES: &str = "mutatingadmissionpolicies.admissionregistration.k8s.io";
const MUTATING_BINDINGS: &str = "mutatingadmissionpolicybindings.admissionregistration.k8s.io";
const MUTATING_WEBHOOKS: &str = "mutatingwebhookconfigurations.admissionregistration.k8s.io";
const VALIDATING_POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";
const VALIDATING_BINDINGS: &str = "validatingadmissionpolicybindings.admissionregistration.k8s.io";

const ROLLOUT: &[PermissionRule] = &[
    required("pods", READ, "read pod resources and resize status"),
    required("pods/resize", &["patch"], "resize running pods; the view, edit and admin roles do not include it"),
    required("deployments.apps", &["get"], "find the pods of a Deployment"),
    required("statefulsets.apps", &["get"], "find the pods of a StatefulSet"),
    required("daemonsets.apps", &["get"], "find the pods of a DaemonSet"),
    required("replicasets.apps", &["get", "list"], "identify the pods of the current template"),
    optional("jobs.batch", &["get"], "find the pods of a Job"),
    required("configmaps", &["get", "list", "create", "update", "patch"], "store the record and read heap settings"),
    optional("rollouts.argoproj.io", &["get"], "find the pods of a Rollout of Argo Rollouts"),
    required("leases.coordination.k8s.io", &["get", "create", "update", "patch"], "prevent concurrent runs"),
    optional(
        "poddisruptionbudgets.policy",
        LIST,
        "respect PDBs; without it, resizes that restart containers are refused",
    ),
    optional("horizontalpodautoscalers.autoscaling", LIST, "detect an HPA that scales on the same resource"),
    optional("verticalpodautoscalers.autoscaling.k8s.io", LIST, "detect a VPA that changes the same pods"),
    optional("scaledobjects.keda.sh", LIST, "find the target of a paused ScaledObject, which has no HPA"),
    optional("namespaces", &["get"], "read the namespace's kapr.dev annotations"),
    optional("events", &["create"], "emit Events when a run starts or ends"),
    optional("events", LIST, "name the cause of a finding in status"),
    optional("limitranges", LIST, "fit a VPA recommendation, and judge a value that a merge removes"),
    optional("controllerrevisions.apps", LIST, "date releases, and identify a DaemonSet's current pods"),
    optional("resourcequotas", LIST, "check that quotas allow resizing all pods"),
    optional("deployments.apps", LIST_WATCH, "select workloads, and share one watch across a fleet"),
    optional("statefulsets.apps", LIST, "select workloads by namespace or label"),
    optional("daemonsets.apps", LIST, "select workloads by namespace or label"),
    optional("rollouts.argoproj.io", LIST, "select workloads by namespace or label"),
    optional("jobs.batch", LIST, "select workloads by namespace or label"),
    optional("pods.metrics.k8s.io", LIST, "show the current usage in status and plans"),
    optional("cronjobs.batch", &["get", "list"], "recommend and commit values for CronJobs"),
    optional("evictionrequests.lifecycle.k8s.io", LIST, "show pending evictions in status"),
    optional("evictions.lifecycle.k8s.io", LIST, "show pending evictions in status"),
    optional("replicasets.apps", &["watch"], "share one watch across a fleet"),
    optional("configmaps", &["watch"], "share one watch across a fleet"),
    optional("namespaces", LIST, "name the namespaces that -A may not read").cluster_wide(),
    optional("namespaces", &["get"], "tell this cluster from others in .kapr.yaml").only("kube-system"),
    optional("configmaps", &["get"], "detect the cluster autoscaler").only("cluster-autoscaler-status"),
    optional("services", LIST, "discover Prometheus, for the hazards and the default checks").cluster_wide(),
    optional("nodes", &["get"], "check that the target fits the pod's node").cluster_wide(),
    optional("pods", LIST, "compute free node capacity and predict preemptions").cluster_wide(),
    optional("events", LIST, "detect pods preempted by a resize").cluster_wide(),
    optional("nodes", LIST_WATCH, "count the nodes that could go, and share one node watch across a fleet")
        .cluster_wide(),
    optional("pods", &["watch"], "share one cluster-wide pod watch across a fleet").cluster_wide(),
    optional("events", &["watch"], "share one preemption event watch across a fleet").cluster_wide(),
    optional(MUTATING_POLICIES, &["get"], "detect a pending persistence policy from an earlier run").cluster_wide(),
    optional(MUTATING_POLICIES, LIST, "name the policy that mutates a resize").cluster_wide(),
    optional(MUTATING_BINDINGS, LIST, "check a whole fleet for pending persistence policies").cluster_wide(),
    optional(MUTATING_WEBHOOKS, LIST, "name the webhook that mutates a resize").cluster_wide(),
];

const ANALYZE: &[PermissionRule] = &[
    optional("services", LIST, "discover Prometheus").cluster_wide(),
    required("services", &["get"], "find the pods behind the Service of Prometheus, for a port-forward"),
    required("services/proxy", &["create"], "query Prometheus through the API server"),
    required("pods", LIST, "find a pod of Prometheus for a port-forward"),
    required("pods/portforward", &["create", "get"], "query Prometheus through a port-forward"),
];

const FIND_PLACE: &str = "keep a pod whose replacement no node accepts";

const EVICT: &[PermissionRule] = &[
    required("pods", READ, "watch evicted pods terminate"),
    required("pods/eviction", &["create"], "evict pods"),
    optional("poddisruptionbudgets.policy", &["get", "list"], "name the PDB that blocks an eviction"),
    optional("deployments.apps", &["get"], "read the desired replica count"),
    optional("replicasets.apps", &["get", "list"], "read the desired replica count"),
    optional("statefulsets.apps", &["get"], "read the desired replica count"),
    optional("daemonsets.apps", &["get"], "read the desired replica count"),
    optional("jobs.batch", &["get"], "check whether an eviction would fail a Job"),
    optional("rollouts.argoproj.io", &["get"], "read the desired replica count"),
    optional("controllerrevisions.apps", LIST, "find the values that a replacement gets"),
    optional("configmaps", &["get", "list"], "warn that a replacement would lose the values of a run"),
    optional("leases.coordination.k8s.io", &["get"], "warn that a run is in progress"),
    optional("limitranges", LIST, "find the values that a replacement gets"),
    optional("namespaces", &["get"], "warn that a replacement would be below kapr.dev/min"),
    optional("pods.metrics.k8s.io", LIST, "warn that a replacement's limit would be below the usage"),
    optional("resourcequotas", LIST, "warn that a quota may reject a replacement"),
    optional("persistentvolumeclaims", &["get"], FIND_PLACE),
    optional("persistentvolumes", &["get"], FIND_PLACE).cluster_wide(),
    optional("nodes", LIST, FIND_PLACE).cluster_wide(),
    optional("configmaps", &["get"], "detect the cluster autoscaler").only("cluster-autoscaler-status"),
    optional("pods", LIST, "warn that the replacements do not fit on the nodes").cluster_wide(),
    optional(
        "evictionrequests.lifecycle.k8s.io",
        &["get", "list", "watch", "create", "patch", "delete"],
        "request a graceful eviction",
    ),
    optional("evictions.lifecycle.k8s.io", READ, "follow a graceful eviction"),
    optional("evictions.lifecycle.k8s.io", &["create", "patch"], "drive a graceful eviction if no controller does"),
    optional("evictions.lifecycle.k8s.io/status", &["patch"], "report as a responder, or drive an eviction"),
    optional("evictionrequests.lifecycle.k8s.io/status", &["patch"], "drive a graceful eviction"),
];

const SURGE: &[PermissionRule] = &[
    required("pods", &["patch"], "detach a pod from its ReplicaSet, and put it back"),
    optional("pods", &["delete"], "detach a pod under OwnerReferencesPermissionEnforcement, as on OpenShift"),
    required("deployments.apps", &["get"], "check that two copies may run"),
    required("persistentvolumeclaims", &["get"], "check that a pod mounts no exclusive volume"),
    required("services", LIST, "check that a detached pod keeps its traffic"),
    required("networkpolicies.networking.k8s.io", LIST, "check that a detached pod keeps its traffic"),
    required("poddisruptionbudgets.policy", LIST, "check that a detached pod keeps its budget"),
    required("replicasets.apps", &["get", "list"], "check who would keep or adopt a detached pod"),
    required("daemonsets.apps", LIST, "check who would keep or adopt a detached pod"),
    required("replicationcontrollers", LIST, "check who would keep or adopt a detached pod"),
    required("configmaps", &["get", "list"], "check that no run is in progress, and run status"),
];

const PERSIST: &[PermissionRule] = &[
    required(MUTATING_POLICIES, MANAGE, "apply the values at the next template change").cluster_wide(),
    required(MUTATING_BINDINGS, MANAGE, "apply the values at the next template change").cluster_wide(),
    optional(VALIDATING_POLICIES, MANAGE, "warn users who change the workload with kubectl").cluster_wide(),
    optional(VALIDATING_BINDINGS, MANAGE, "warn users who change the workload with kubectl").cluster_wide(),
    optional("pods", &["create"], "verify with a dry run that new pods get the values"),
    required("deployments.apps", &["patch"], "verify the admission policy with a dry-run patch of a Deployment"),
    required("statefulsets.apps", &["patch"], "verify the admission policy with a dry-run patch of a StatefulSet"),
    required("daemonsets.apps", &["patch"], "verify the admission policy with a dry-run patch of a DaemonSet"),
];

const ADOPT: &[PermissionRule] = &[
    required("deployments.apps", &["patch"], "write the template of a Deployment, also to undo a stuck deploy"),
    required("replicasets.apps", &["patch", "delete"], "keep the pods of a Deployment while its template changes"),
    required("statefulsets.apps", &["patch"], "write the values to the template of a StatefulSet"),
    optional("statefulsets.apps/status", &["patch"], "undo an adoption under a partition while a pod is not ready"),
    required("daemonsets.apps", &["patch"], "write the values to the template of a DaemonSet"),
    optional("rollouts.argoproj.io", &["patch"], "write the values to the template of a Rollout of Argo Rollouts"),
    optional("rollouts.argoproj.io/status", &["patch"], "clear the outdated pod template hash of a Rollout"),
    required("controllerrevisions.apps", LIST, "find the new template of a DaemonSet"),
    optional("controllerrevisions.apps", &["create"], "keep the pods of a DaemonSet whose manifest sets its strategy"),
    optional("controllerrevisions.apps", &["delete"], "remove a prepared revision whose manifest did not come"),
    required("pods", &["patch"], "keep the pods of a StatefulSet or DaemonSet while its template changes"),
    optional("pods", &["create"], "check with a dry run that admission accepts the next pod"),
];

const VERIFY_STARTUP: &[PermissionRule] = &[
    required("pods", &["create"], "start a trial pod"),
    required("pods", &["delete"], "delete the trial pod, or a replacement that does not start"),
    required("services", LIST, "check that no Service would send traffic to a trial pod"),
    required("persistentvolumeclaims", &["get"], "check that a trial pod mounts no exclusive volume"),
    optional("leases.coordination.k8s.io", LIST, "detect that a trial pod is a standby"),
];

/// Owners are usually in another namespace than their workloads.
const READ_OWNERS: &[PermissionRule] = &[
    optional("applications.argoproj.io", &["get", "list"], "find the source of a workload").cluster_wide(),
    optional("applicationsets.argoproj.io", &["get"], "find the source of a workload").cluster_wide(),
    optional("kustomizations.kustomize.toolkit.fluxcd.io", &["get"], "find the source of a workload").cluster_wide(),
    optional("gitrepositories.source.toolkit.fluxcd.io", &["get", "list"], "tell this repository from others")
        .cluster_wide(),
    optional("helmreleases.helm.toolkit.fluxcd.io", &["get"], "find the source of a workload").cluster_wide(),
    optional("deployments.apps", &["get", "list"], "see if another namespace shares a manifest").cluster_wide(),
    optional("statefulsets.apps", &["get", "list"], "see if another namespace shares a manifest").cluster_wide(),
    optional("daemonsets.apps", &["get", "list"], "see if another namespace shares a manifest").cluster_wide(),
    optional("rollouts.argoproj.io", &["get", "list"], "see if another namespace shares a manifest").cluster_wide(),
    optional("cronjobs.batch", &["get", "list"], "see if another namespace shares a manifest").cluster_wide(),
];

/// A feature's permissions, one per verb, in order of use.
pub fn permissions_for(feature: RbacFeature) -> Vec<Permission> {
    let rules = match feature {
        RbacFeature::Rollout => ROLLOUT,
        RbacFeature::Cluster => {
            let all = [RbacFeature::Rollout, RbacFeature::Evict].into_iter().flat_map(permissions_for);
            return all.filter(|permission| !permission.namespaced).collect();
        }
        RbacFeature::Analyze => ANALYZE,
        RbacFeature::Evict => EVICT,
        RbacFeature::Surge => SURGE,
        RbacFeature::Persist => PERSIST,
        RbacFeature::Adopt => ADOPT,
        RbacFeature::VerifyStartup => VERIFY_STARTUP,
        RbacFeature::ReadOwners => READ_OWNERS,
    };
    rules.iter().flat_map(PermissionRule::permissions).collect()
}

/// What `adopt` needs for a DaemonSet with a prepared revision. Without `delete`, an unused revision stays in the history.
pub(crate) fn preparation_permissions() -> Vec<Permission> {
    let mut permissions = permissions_for(RbacFeature::Adopt);
    permissions.retain(|permission| match permission.resource {
        "controllerrevisions" => permission.verb != "delete",
        "daemonsets" | "pods" => permission.required,
        _ => false,
    });
    permissions
}

/// Concurrent access reviews: enough to hide latency, few enough to avoid throttling.
const MAX_CONCURRENT_REVIEWS: usize = 10;

/// The permissions that the user lacks, in input order, from one `SelfSubjectAccessReview` each.
pub async fn missing_permissions(
    client: &kube::Client,
    namespace: &str,
    permissions: &[Permission],
) -> Result<Vec<Permission>, OperationError> {
    let review = |permission: Permission| async move {
        let is_allowed = is_allowed(client, &permission, access_review(&permission, namespace)).await?;
        Ok((!is_allowed).then_some(permission))
    };
    let results = futures::stream::iter(permissions.iter().copied()).map(review).buffered(MAX_CONCURRENT_REVIEWS);
    results.try_filter_map(|missing| async move { Ok(missing) }).try_collect().await
}

async fn is_allowed(
    client: &kube::Client,
    permission: &Permission,
    review: SelfSubjectAccessReview,
) -> Result<bool, OperationError> {
    let operation = format!("check the permission to {permission}");
    match Api::<SelfSubjectAccessReview>::all(client.clone()).create(&PostParams::default(), &review).await {
        Ok(SelfSubjectAccessReview { status: Some(status), .. }) => Ok(status.allowed),
        Ok(_) => Err(OperationError { operation, reason: "the access review has no status".to_owned() }),
        Err(error) => Err(OperationError::new(operation, &error)),
    }
}

/// Builds the review of one permission. The subresource must go in its own field: otherwise `pods/resize` is read as a
/// pod named "resize", which the admin role may patch.
fn access_review(permission: &Permission, namespace: &str) -> SelfSubjectAccessReview {
    let attributes = ResourceAttributes {
        group: Some(permission.group.to_owned()),
        resource: Some(permission.resource.to_owned()),
        subresource: Some(permission.subresource.to_owned()).filter(|name| !name.is_empty()),
        verb: Some(permission.verb.to_owned()),
        name: permission.name.map(str::to_owned),
        namespace: permission.namespaced.then(|| namespace.to_owned()),
        ..ResourceAttributes::default()
    };
    let spec =
        SelfSubjectAccessReviewSpec { resource_attributes: Some(attributes), ..SelfSubjectAccessReviewSpec::default() };
    SelfSubjectAccessReview { spec, ..SelfSubjectAccessReview::default() }
}

/// The user name as the server sees it, after impersonation. RBAC bindings need this name.
pub async fn user_name(client: &kube::Client) -> Result<String, OperationError> {
    let reviews: Api<SelfSubjectReview> = Api::all(client.clone());
    let response = reviews.create(&PostParams::default(), &SelfSubjectReview::default()).await;
    let response = response.map_err(|error| OperationError::new("determine the current user", &error))?;
    let info = response.status.and_then(|status| status.user_info);
    Ok(info.and_then(|info| info.username).unwrap_or_else(|| "system:anonymous".to_owned()))
}

#[cfg(test)]
mod tests;
