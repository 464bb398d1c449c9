//! The RBAC permissions that kapr needs, access reviews for them, and manifests that grant them. Callers decide whether
//! a missing permission is fatal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec};
use kube::Api;
use kube::api::PostParams;

use super::errors::OperationError;
use crate::core::digest::hex_digest;

/// The feature that needs a permission. Each has its own `ClusterRole` in `docs/rbac.yaml`, because their risks differ:
/// eviction can delete any pod in the namespace, and persistence can mutate any object in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RbacFeature {
    /// `rollout`, `plan`, `status`, `resume`, `rollback`, `abort`, `history`.
    Rollout,
    /// `rollout --analyze` with a Prometheus inside the cluster, in its namespace.
    Analyze,
    /// `evict` and `rollout --on-deferred evict`.
    Evict,
    /// `rollout --persist` and `persist`.
    Persist,
    /// `adopt` and `rollout --persist=adopt`.
    Adopt,
    /// `--verify-startup`. Its `replace` mode also needs [`Self::Evict`].
    VerifyStartup,
}

/// One RBAC verb on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    pub feature: RbacFeature,
    /// Empty for the core group.
    pub group: &'static str,
    pub resource: &'static str,
    /// Empty for the resource itself.
    pub subresource: &'static str,
    pub verb: &'static str,
    /// Whether a namespaced Role can grant it.
    pub namespaced: bool,
    /// Whether the feature fails without it. Otherwise the feature degrades.
    pub required: bool,
    /// What kapr uses it for.
    pub why: &'static str,
}

impl Permission {
    /// `pods/resize`, as RBAC rules name it.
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
}

impl fmt::Display for Permission {
    /// `patch pods/resize` or `get deployments.apps`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.target())
    }
}

/// A row of the tables below: verbs on one resource, with one reason.
struct PermissionRule {
    group: &'static str,
    resource: &'static str,
    subresource: &'static str,
    verbs: &'static [&'static str],
    namespaced: bool,
    required: bool,
    why: &'static str,
}

const fn need(
    resource: (&'static str, &'static str, &'static str),
    verbs: &'static [&'static str],
    why: &'static str,
) -> PermissionRule {
    let (group, resource, subresource) = resource;
    PermissionRule { group, resource, subresource, verbs, namespaced: true, required: true, why }
}

const fn optional(mut rule: PermissionRule) -> PermissionRule {
    rule.required = false;
    rule
}

const fn cluster_wide(mut rule: PermissionRule) -> PermissionRule {
    rule.namespaced = false;
    rule
}

const READ: &[&str] = &["get", "list", "watch"];
const LIST_WATCH: &[&str] = &["list", "watch"];
const LIST: &[&str] = &["list"];

const ROLLOUT: &[PermissionRule] = &[
    need(("", "pods", ""), READ, "read pod resources and resize status"),
    need(("", "pods", "resize"), &["patch"], "resize running pods; the view, edit and admin roles do not include it"),
    need(("apps", "deployments", ""), &["get"], "find the pods of a Deployment"),
    need(("apps", "statefulsets", ""), &["get"], "find the pods of a StatefulSet"),
    need(("apps", "daemonsets", ""), &["get"], "find the pods of a DaemonSet"),
    need(("apps", "replicasets", ""), &["get", "list"], "identify the pods of the current template"),
    optional(need(("batch", "jobs", ""), &["get"], "find the pods of a Job")),
    need(
        ("", "configmaps", ""),
        &["get", "list", "create", "update", "patch"],
        "store the record and read heap settings",
    ),
    optional(need((ARGO, "rollouts", ""), &["get"], "find the pods of a Rollout of Argo Rollouts")),
    need(("coordination.k8s.io", "leases", ""), &["get", "create", "update", "patch"], "prevent concurrent runs"),
    optional(need(
        ("policy", "poddisruptionbudgets", ""),
        LIST,
        "respect PDBs; without it, resizes that restart containers are refused",
    )),
    optional(need(
        ("autoscaling", "horizontalpodautoscalers", ""),
        LIST,
        "detect an HPA that scales on the same resource",
    )),
    optional(need(
        ("autoscaling.k8s.io", "verticalpodautoscalers", ""),
        LIST,
        "detect a VPA that changes the same pods",
    )),
    optional(need(("", "events", ""), &["create"], "emit Events when a run starts or ends")),
    optional(need(("", "limitranges", ""), LIST, "fit a VPA recommendation to the namespace's limits")),
    optional(need(("apps", "controllerrevisions", ""), LIST, "identify the pods of a DaemonSet's current template")),
    optional(need(("", "resourcequotas", ""), LIST, "check that quotas allow resizing all pods")),
    optional(need(("apps", "deployments", ""), LIST_WATCH, "select workloads, and share one watch across a fleet")),
    optional(need(("apps", "statefulsets", ""), LIST, "select workloads by namespace or label")),
    optional(need(("apps", "daemonsets", ""), LIST, "select workloads by namespace or label")),
    optional(need((ARGO, "rollouts", ""), LIST, "select workloads by namespace or label")),
    optional(need(("apps", "replicasets", ""), &["watch"], "share one watch across a fleet")),
    optional(need(("", "configmaps", ""), &["watch"], "share one watch across a fleet")),
    optional(cluster_wide(need(("", "nodes", ""), &["get"], "check that the target fits the pod's node"))),
    optional(cluster_wide(need(("", "pods", ""), LIST, "compute free node capacity and predict preemptions"))),
    optional(cluster_wide(need(("", "events", ""), LIST, "detect pods preempted by a resize"))),
    optional(cluster_wide(need(("", "nodes", ""), LIST_WATCH, "share one node watch across a fleet"))),
    optional(cluster_wide(need(("", "pods", ""), &["watch"], "share one cluster-wide pod watch across a fleet"))),
    optional(cluster_wide(need(("", "events", ""), &["watch"], "share one preemption event watch across a fleet"))),
    optional(cluster_wide(need(
        (ADMISSION, "mutatingadmissionpolicies", ""),
        &["get"],
        "detect a pending persistence policy from an earlier run",
    ))),
    optional(cluster_wide(need(
        (ADMISSION, "mutatingadmissionpolicies", ""),
        LIST,
        "name the policy that mutates a resize",
    ))),
    optional(cluster_wide(need(
        (ADMISSION, "mutatingadmissionpolicybindings", ""),
        LIST,
        "check a whole fleet for pending persistence policies",
    ))),
    optional(cluster_wide(need(
        (ADMISSION, "mutatingwebhookconfigurations", ""),
        LIST,
        "name the webhook that mutates a resize",
    ))),
];

const ANALYZE: &[PermissionRule] = &[
    optional(cluster_wide(need(("", "services", ""), LIST, "discover Prometheus"))),
    need(("", "services", ""), &["get"], "find the pods behind the Service of Prometheus, for a port-forward"),
    need(("", "services", "proxy"), &["create"], "query Prometheus through the API server"),
    need(("", "pods", ""), LIST, "find a pod of Prometheus for a port-forward"),
    need(("", "pods", "portforward"), &["create", "get"], "query Prometheus through a port-forward"),
];

const EVICT: &[PermissionRule] = &[
    need(("", "pods", ""), READ, "watch evicted pods terminate"),
    need(("", "pods", "eviction"), &["create"], "evict pods"),
    optional(need(("policy", "poddisruptionbudgets", ""), &["get", "list"], "name the PDB that blocks an eviction")),
    optional(need(("apps", "deployments", ""), &["get"], "read the desired replica count")),
    optional(need(("apps", "replicasets", ""), &["get", "list"], "read the desired replica count")),
    optional(need(("apps", "statefulsets", ""), &["get"], "read the desired replica count")),
    optional(need(("apps", "daemonsets", ""), &["get"], "read the desired replica count")),
    optional(need(("batch", "jobs", ""), &["get"], "check whether an eviction would fail a Job")),
    optional(need(
        ("lifecycle.k8s.io", "evictionrequests", ""),
        &["get", "list", "watch", "create", "patch", "delete"],
        "request a graceful eviction",
    )),
    optional(need(("lifecycle.k8s.io", "evictions", ""), READ, "follow a graceful eviction")),
    optional(need(
        ("lifecycle.k8s.io", "evictions", ""),
        &["create", "patch"],
        "drive a graceful eviction if no controller does",
    )),
    optional(need(
        ("lifecycle.k8s.io", "evictions", "status"),
        &["patch"],
        "report as a responder, or drive an eviction",
    )),
    optional(need(("lifecycle.k8s.io", "evictionrequests", "status"), &["patch"], "drive a graceful eviction")),
];

const MANAGE: &[&str] = &["get", "list", "create", "update", "patch", "delete"];
const ARGO: &str = "argoproj.io";
const ADMISSION: &str = "admissionregistration.k8s.io";

const PERSIST: &[PermissionRule] = &[
    cluster_wide(need(
        (ADMISSION, "mutatingadmissionpolicies", ""),
        MANAGE,
        "apply the values at the next template change",
    )),
    cluster_wide(need(
        (ADMISSION, "mutatingadmissionpolicybindings", ""),
        MANAGE,
        "apply the values at the next template change",
    )),
    optional(cluster_wide(need(
        (ADMISSION, "validatingadmissionpolicies", ""),
        MANAGE,
        "warn users who change the workload with kubectl",
    ))),
    optional(cluster_wide(need(
        (ADMISSION, "validatingadmissionpolicybindings", ""),
        MANAGE,
        "warn users who change the workload with kubectl",
    ))),
    optional(need(("", "pods", ""), &["create"], "verify with a dry run that new pods get the values")),
    need(("apps", "deployments", ""), &["patch"], "verify the admission policy with a dry-run patch of a Deployment"),
    need(("apps", "statefulsets", ""), &["patch"], "verify the admission policy with a dry-run patch of a StatefulSet"),
    need(("apps", "daemonsets", ""), &["patch"], "verify the admission policy with a dry-run patch of a DaemonSet"),
];

const ADOPT: &[PermissionRule] = &[
    need(("apps", "deployments", ""), &["patch"], "write the values to the template of a Deployment"),
    need(("apps", "replicasets", ""), &["patch", "delete"], "keep the pods of a Deployment while its template changes"),
    need(("apps", "statefulsets", ""), &["patch"], "write the values to the template of a StatefulSet"),
    need(("apps", "daemonsets", ""), &["patch"], "write the values to the template of a DaemonSet"),
    optional(need(
        (ARGO, "rollouts", ""),
        &["patch"],
        "write the values to the template of a Rollout of Argo Rollouts",
    )),
    optional(need((ARGO, "rollouts", "status"), &["patch"], "clear the outdated pod template hash of a Rollout")),
    need(("apps", "controllerrevisions", ""), LIST, "find the new template of a DaemonSet"),
    need(("", "pods", ""), &["patch"], "keep the pods of a StatefulSet or DaemonSet while its template changes"),
];

const VERIFY_STARTUP: &[PermissionRule] = &[
    need(("", "pods", ""), &["create"], "start a trial pod"),
    need(("", "pods", ""), &["delete"], "delete the trial pod, or a replacement that does not start"),
    need(("", "services", ""), LIST, "check that no Service would send traffic to a trial pod"),
    need(("", "persistentvolumeclaims", ""), &["get"], "check that a trial pod mounts no exclusive volume"),
];

/// A feature's permissions, one per verb, in order of use.
pub fn permissions_for(feature: RbacFeature) -> Vec<Permission> {
    let rules = match feature {
        RbacFeature::Rollout => ROLLOUT,
        RbacFeature::Analyze => ANALYZE,
        RbacFeature::Evict => EVICT,
        RbacFeature::Persist => PERSIST,
        RbacFeature::Adopt => ADOPT,
        RbacFeature::VerifyStartup => VERIFY_STARTUP,
    };
    rules
        .iter()
        .flat_map(|rule| {
            rule.verbs.iter().map(|verb| Permission {
                feature,
                group: rule.group,
                resource: rule.resource,
                subresource: rule.subresource,
                verb,
                namespaced: rule.namespaced,
                required: rule.required,
                why: rule.why,
            })
        })
        .collect()
}

/// Concurrent access reviews: enough to hide latency, few enough to avoid throttling.
const MAX_CONCURRENT_REVIEWS: usize = 10;

/// The permissions that the user lacks, in input order, from one `SelfSubjectAccessReview` each.
pub async fn missing_permissions(
    client: &kube::Client,
    namespace: &str,
    permissions: &[Permission],
) -> Result<Vec<Permission>, OperationError> {
    let reviews: Api<SelfSubjectAccessReview> = Api::all(client.clone());
    let review = |permission: Permission| {
        let reviews = reviews.clone();
        async move {
            let response = reviews.create(&PostParams::default(), &access_review(&permission, namespace)).await;
            let response = response
                .map_err(|error| OperationError::new(format!("check the permission to {permission}"), &error))?;
            let Some(status) = response.status else {
                let operation = format!("check the permission to {permission}");
                return Err(OperationError { operation, reason: "the access review has no status".to_owned() });
            };
            Ok((!status.allowed).then_some(permission))
        }
    };
    let results = futures::stream::iter(permissions.iter().copied()).map(review).buffered(MAX_CONCURRENT_REVIEWS);
    results.try_filter_map(|missing| async move { Ok(missing) }).try_collect().await
}

/// The subresource has its own field: otherwise `pods/resize` is read as a pod named "resize", which the admin role may
/// patch.
fn access_review(permission: &Permission, namespace: &str) -> SelfSubjectAccessReview {
    let attributes = ResourceAttributes {
        group: Some(permission.group.to_owned()),
        resource: Some(permission.resource.to_owned()),
        subresource: Some(permission.subresource.to_owned()).filter(|name| !name.is_empty()),
        verb: Some(permission.verb.to_owned()),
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

/// Manifests that grant exactly these permissions to `user`: a Role and binding in `namespace`, and a `ClusterRole` and
/// binding for cluster-wide permissions.
///
/// Names are content hashes, so applying a second grant does not replace the first.
pub(crate) fn grant_yaml(permissions: &[Permission], namespace: &str, user: &str) -> String {
    let (namespaced, cluster_scoped): (Vec<Permission>, Vec<Permission>) =
        permissions.iter().copied().partition(|permission| permission.namespaced);
    let mut documents = Vec::new();
    if !namespaced.is_empty() {
        let name = grant_name(&namespaced, user);
        documents.push(role("Role", &name, Some(namespace), &namespaced));
        documents.push(binding("Role", &name, Some(namespace), user));
    }
    if !cluster_scoped.is_empty() {
        let name = grant_name(&cluster_scoped, user);
        documents.push(role("ClusterRole", &name, None, &cluster_scoped));
        documents.push(binding("ClusterRole", &name, None, user));
    }
    documents.join("---\n")
}

/// Generates `docs/rbac.yaml`, with one role per feature.
pub(crate) fn reference_yaml() -> String {
    let rollout = permissions_for(RbacFeature::Rollout);
    let (namespaced, cluster_scoped): (Vec<Permission>, Vec<Permission>) =
        rollout.into_iter().partition(|permission| permission.namespaced);
    let mut text = String::from(
        "# The permissions that kubectl-kapr can use. Generated from the code; `kubectl kapr check` checks the same list.\n\
         # Bind kapr-rollout in each namespace where pods are resized:\n\
         #   kubectl create rolebinding kapr-rollout --clusterrole=kapr-rollout --user=NAME -n NAMESPACE\n\
         # kapr-cluster (one ClusterRoleBinding) lets plans check node capacity, and lets runs detect pending persistence\n\
         # policies.\n\
         # Bind kapr-analyze in the namespace of a Prometheus that is queried through the API server. A Prometheus that is\n\
         # queried by URL does not need it.\n\
         # kapr-evict can delete any pod of the namespace it is bound in; kapr-persist can change any object of the\n\
         # cluster at admission. Bind them only to trusted users.\n\
         # kapr-adopt can change every workload of its namespace, as the role edit can.\n\
         # kapr-verify-startup can create and delete any pod of its namespace; its replace mode also needs kapr-evict.\n",
    );
    let roles = [
        ("kapr-rollout", namespaced),
        ("kapr-cluster", cluster_scoped),
        ("kapr-analyze", permissions_for(RbacFeature::Analyze)),
        ("kapr-evict", permissions_for(RbacFeature::Evict)),
        ("kapr-persist", permissions_for(RbacFeature::Persist)),
        ("kapr-adopt", permissions_for(RbacFeature::Adopt)),
        ("kapr-verify-startup", permissions_for(RbacFeature::VerifyStartup)),
    ];
    let documents: Vec<String> =
        roles.iter().map(|(name, permissions)| role("ClusterRole", name, None, permissions)).collect();
    text.push_str(&documents.join("---\n"));
    text
}

fn grant_name(permissions: &[Permission], user: &str) -> String {
    let lines = std::iter::once(user.to_owned()).chain(permissions.iter().map(ToString::to_string));
    format!("kapr-{}", hex_digest(lines.collect::<Vec<_>>().join("\n"), 8))
}

fn role(kind: &str, name: &str, namespace: Option<&str>, permissions: &[Permission]) -> String {
    format!("{}rules:\n{}", manifest_header(kind, name, namespace), rules(permissions))
}

/// The order of verbs in a rule.
const VERB_ORDER: [&str; 7] = ["get", "list", "watch", "create", "update", "patch", "delete"];

/// Formats RBAC rules, grouping resources that have the same verbs.
fn rules(permissions: &[Permission]) -> String {
    let mut verbs: BTreeMap<(&str, String), BTreeSet<usize>> = BTreeMap::new();
    for permission in permissions {
        let verb_index = VERB_ORDER.iter().position(|verb| *verb == permission.verb).unwrap_or(VERB_ORDER.len() - 1);
        verbs.entry((permission.group, permission.resource_path())).or_default().insert(verb_index);
    }
    let mut rules: BTreeMap<(&str, BTreeSet<usize>), Vec<String>> = BTreeMap::new();
    for ((group, resource), verb_indexes) in verbs {
        rules.entry((group, verb_indexes)).or_default().push(resource);
    }
    let list = |items: &[String]| items.iter().map(|item| format!("{item:?}")).collect::<Vec<_>>().join(", ");
    let rule = |((group, verb_indexes), resources): ((&str, BTreeSet<usize>), Vec<String>)| {
        let verbs: Vec<String> = verb_indexes.into_iter().map(|verb_index| VERB_ORDER[verb_index].to_owned()).collect();
        let (resources, verbs) = (list(&resources), list(&verbs));
        format!("- apiGroups: [{group:?}]\n  resources: [{resources}]\n  verbs: [{verbs}]\n")
    };
    rules.into_iter().map(rule).collect::<Vec<_>>().concat()
}

fn binding(kind: &str, name: &str, namespace: Option<&str>, user: &str) -> String {
    let account = user.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
    let subject = match account {
        Some((namespace, account)) => {
            format!("- kind: ServiceAccount\n  name: {account}\n  namespace: {namespace}\n")
        }
        // JSON quoting yields a valid YAML string for any name.
        None => {
            format!("- apiGroup: rbac.authorization.k8s.io\n  kind: User\n  name: {}\n", serde_json::Value::from(user))
        }
    };
    format!(
        "{}roleRef:\n  apiGroup: rbac.authorization.k8s.io\n  kind: {kind}\n  name: {name}\nsubjects:\n{subject}",
        manifest_header(&format!("{kind}Binding"), name, namespace)
    )
}

fn manifest_header(kind: &str, name: &str, namespace: Option<&str>) -> String {
    let namespace = namespace.map_or_else(String::new, |namespace| format!("  namespace: {namespace}\n"));
    format!("apiVersion: rbac.authorization.k8s.io/v1\nkind: {kind}\nmetadata:\n  name: {name}\n{namespace}")
}

#[cfg(test)]
mod tests;
