//! The RBAC manifests that grant permissions.

use std::collections::{BTreeMap, BTreeSet};

use super::{Permission, RbacFeature, permissions_for};
use crate::core::base::digest::hex_digest;

/// Precedes a grant of [`RbacFeature::Cluster`].
pub(crate) const CLUSTER_EXPOSURE: &str = "\
# The optional reads of this ClusterRole let kapr check node capacity and preemptions, and discover Prometheus.
# They show the pods of every namespace, with their environment variables, and all nodes, Services and events.
";

/// Who gets a grant.
#[derive(Clone, Copy)]
pub(crate) struct Grantee<'a> {
    pub user: &'a str,
    /// A further label of the objects, as its name and value.
    pub label: Option<(&'a str, &'a str)>,
}

impl<'a> From<&'a str> for Grantee<'a> {
    fn from(user: &'a str) -> Self {
        Self { user, label: None }
    }
}

/// Manifests that grant exactly these permissions to the user: a Role and binding in `namespace`, and a `ClusterRole` and
/// binding for cluster-wide permissions. An empty namespace means all.
///
/// Names are content hashes, so applying a second grant does not replace the first.
pub(crate) fn grant_yaml<'a>(permissions: &[Permission], namespace: &str, grantee: impl Into<Grantee<'a>>) -> String {
    let grantee = grantee.into();
    let (namespaced, cluster_wide): (Vec<Permission>, Vec<Permission>) =
        permissions.iter().copied().partition(|permission| permission.namespaced && !namespace.is_empty());
    let mut documents = Vec::new();
    for (kind, namespace, permissions) in [("Role", Some(namespace), namespaced), ("ClusterRole", None, cluster_wide)] {
        if !permissions.is_empty() {
            let name = grant_name(permissions.iter().map(ToString::to_string), grantee.user);
            documents.push(bound_role(kind, &name, namespace, &rules(&permissions), grantee));
        }
    }
    documents.join("---\n")
}

/// Generates `docs/rbac.yaml`, with one role per feature.
pub(crate) fn reference_yaml() -> String {
    let [rollout, evict] = [RbacFeature::Rollout, RbacFeature::Evict]
        .map(|feature| permissions_for(feature).into_iter().filter(|permission| permission.namespaced).collect());
    let mut text = String::from(
        "# The permissions that kubectl-kapr can use. Generated from the code; `kubectl kapr check` checks the same list.\n\
         # Bind kapr-rollout in each namespace where pods are resized:\n\
         #   kubectl create rolebinding kapr-rollout --clusterrole=kapr-rollout --user=NAME -n NAMESPACE\n\
         # For -A, bind it and the other roles with a ClusterRoleBinding instead; `kubectl kapr check -A` checks that.\n\
         # kapr-cluster (one ClusterRoleBinding) lets plans check node capacity, lets evict look for a node for each\n\
         # replacement, and lets runs detect pending persistence policies. It shows every pod, with its environment.\n\
         # Bind kapr-analyze in the namespace of a Prometheus that is queried through the API server. A Prometheus that is\n\
         # queried by URL does not need it, and `check --grant` prints a narrower Role for one Service.\n\
         # kapr-evict can delete any pod of the namespace it is bound in; kapr-persist can change any object of the\n\
         # cluster at admission. Bind them only to trusted users.\n\
         # kapr-surge (optional, beside kapr-evict) can change any pod of its namespace. evict --node also needs kapr-cluster.\n\
         # kapr-adopt can change every workload of its namespace, as the role edit can. Its permission to create pods is\n\
         # optional: with it, plan, rollout and adopt check in a dry run that admission accepts the next pod.\n\
         # kapr-verify-startup can create and delete any pod of its namespace; its replace mode also needs kapr-evict.\n\
         # kapr-read-owners (optional, one ClusterRoleBinding) lets commit and --from git read Argo CD and Flux objects,\n\
         # with their inline values, instead of asking for a source. It also reads all workloads, to find shared manifests.\n",
    );
    let roles = [
        ("kapr-rollout", rollout),
        ("kapr-cluster", permissions_for(RbacFeature::Cluster)),
        ("kapr-analyze", permissions_for(RbacFeature::Analyze)),
        ("kapr-evict", evict),
        ("kapr-surge", permissions_for(RbacFeature::Surge)),
        ("kapr-persist", permissions_for(RbacFeature::Persist)),
        ("kapr-adopt", permissions_for(RbacFeature::Adopt)),
        ("kapr-verify-startup", permissions_for(RbacFeature::VerifyStartup)),
        ("kapr-read-owners", permissions_for(RbacFeature::ReadOwners)),
    ];
    let roles = roles.map(|(name, permissions)| {
        format!("{}rules:\n{}", manifest_header("ClusterRole", name, None, None), rules(&permissions))
    });
    text.push_str(&roles.join("---\n"));
    text
}

pub(super) fn grant_name(permissions: impl Iterator<Item = String>, user: &str) -> String {
    const HASH_DIGITS: usize = 8;
    let lines = std::iter::once(user.to_owned()).chain(permissions);
    format!("kapr-{}", hex_digest(lines.collect::<Vec<_>>().join("\n"), HASH_DIGITS))
}

pub(super) fn bound_role(kind: &str, name: &str, namespace: Option<&str>, rules: &str, grantee: Grantee<'_>) -> String {
    let header = manifest_header(kind, name, namespace, grantee.label);
    format!("{header}rules:\n{rules}---\n{}", binding(kind, name, namespace, grantee))
}

/// The order of verbs in a rule.
const VERB_ORDER: [&str; 7] = ["get", "list", "watch", "create", "update", "patch", "delete"];

/// Formats RBAC rules, grouping resources that have the same verbs.
pub(super) fn rules(permissions: &[Permission]) -> String {
    let mut verbs_by_resource: BTreeMap<(&str, String), BTreeSet<usize>> = BTreeMap::new();
    for permission in permissions.iter().filter(|permission| permission.name.is_none()) {
        let verb_index = VERB_ORDER.iter().position(|verb| *verb == permission.verb).unwrap_or(VERB_ORDER.len() - 1);
        verbs_by_resource.entry((permission.group, permission.resource_path())).or_default().insert(verb_index);
    }
    let mut resources_by_verbs: BTreeMap<(&str, BTreeSet<usize>), Vec<String>> = BTreeMap::new();
    for ((group, resource), verb_indexes) in verbs_by_resource {
        resources_by_verbs.entry((group, verb_indexes)).or_default().push(resource);
    }
    let list = |items: &[String]| items.iter().map(|item| format!("{item:?}")).collect::<Vec<_>>().join(", ");
    let rule = |((group, verb_indexes), resources): ((&str, BTreeSet<usize>), Vec<String>)| {
        let verbs: Vec<String> = verb_indexes.into_iter().map(|verb_index| VERB_ORDER[verb_index].to_owned()).collect();
        let (resources, verbs) = (list(&resources), list(&verbs));
        format!("- apiGroups: [{group:?}]\n  resources: [{resources}]\n  verbs: [{verbs}]\n")
    };
    let for_objects =
        permissions.iter().filter_map(|permission| Some(rule_for_one_object(permission, permission.name?)));
    resources_by_verbs.into_iter().map(rule).chain(for_objects.collect::<BTreeSet<_>>()).collect()
}

pub(super) fn rule_for_one_object(permission: &Permission, name: &str) -> String {
    let Permission { group, verb, .. } = permission;
    let resource = permission.resource_path();
    format!("- apiGroups: [{group:?}]\n  resources: [{resource:?}]\n  resourceNames: [{name:?}]\n  verbs: [{verb:?}]\n")
}

fn binding(kind: &str, name: &str, namespace: Option<&str>, Grantee { user, label }: Grantee<'_>) -> String {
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
        manifest_header(&format!("{kind}Binding"), name, namespace, label)
    )
}

fn manifest_header(kind: &str, name: &str, namespace: Option<&str>, label: Option<(&str, &str)>) -> String {
    let namespace = namespace.map_or_else(String::new, |namespace| format!("  namespace: {namespace}\n"));
    let label = label.map_or_default(|(name, value)| format!(", {name}: {value:?}"));
    let labels = format!("  labels: {{app.kubernetes.io/name: kubectl-kapr{label}}}\n");
    format!("apiVersion: rbac.authorization.k8s.io/v1\nkind: {kind}\nmetadata:\n  name: {name}\n{namespace}{labels}")
}
