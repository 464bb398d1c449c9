//! The namespace and permission checks of `check`.

use super::{Check, Group};
use crate::cluster::client::connection::Connection;
use crate::cluster::discovery::{namespace_exists, served_versions};
use crate::cluster::errors::OperationError;
use crate::cluster::rbac::{Permission, RbacFeature, missing_permissions, permissions_for};
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::preflight::error::PreflightError;
use crate::render::preflight;

/// Where the permissions are checked.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    Namespace(&'a str),
    Cluster,
}

impl<'a> Scope<'a> {
    /// As in an access review, the empty name stands for all.
    pub(super) const fn namespace(self) -> &'a str {
        if let Self::Namespace(name) = self { name } else { "" }
    }

    pub(super) fn check_command(self) -> Suggestion {
        match self {
            Self::Namespace(name) => Suggestion::kapr("check").in_namespace(name),
            Self::Cluster => Suggestion::kapr("check").in_all_namespaces(),
        }
    }
}

impl std::fmt::Display for Scope<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Namespace(name) => write!(f, "namespace {name}"),
            Self::Cluster => f.write_str("all namespaces"),
        }
    }
}

/// Checks that the namespace exists. With cluster-wide permissions, the permission checks pass even if it does not.
///
/// Skipped if the user cannot read namespaces: such a user's permissions come from a Role in the namespace, which then
/// exists.
pub(crate) async fn namespace_check(connection: &Connection) -> Option<Check> {
    const ID: &str = "namespace-exists";
    let namespace = &connection.namespace;
    match namespace_exists(&connection.read, namespace).await {
        Ok(None) => None,
        Ok(Some(true)) => Some(Check::pass(ID, format!("namespace {namespace} exists"))),
        Ok(Some(false)) => {
            let error = PreflightError::NamespaceNotFound(namespace.clone());
            Some(Check::fail(ID, error.to_string(), Hint::from_iter(preflight::hints(&error))))
        }
        Err(failure) => Some(Check::warn(ID, failure.to_string(), "cannot verify that the namespace exists")),
    }
}

/// Ends the ID of a check for a permission that only some rollouts need.
const OPTIONAL: &str = "-optional";

/// The missing permissions of each feature that the server supports, or why they are unknown.
pub(super) struct AccessReviews(Vec<(RbacFeature, Result<Vec<Permission>, OperationError>)>);

impl AccessReviews {
    pub(super) async fn run(connection: &Connection, scope: Scope<'_>, supports_persistence: bool) -> Self {
        let mut features = vec![
            RbacFeature::Rollout,
            RbacFeature::Adopt,
            RbacFeature::Evict,
            RbacFeature::Surge,
            RbacFeature::VerifyStartup,
            RbacFeature::ReadOwners,
        ];
        if supports_persistence {
            features.push(RbacFeature::Persist);
        }
        let absent = absent_api_groups(connection).await;
        let mut reviews = Vec::new();
        for feature in features {
            let mut permissions = permissions_for(feature);
            // Permissions for an API that is not served are irrelevant.
            permissions.retain(|permission| !absent.contains(&permission.group));
            if permissions.is_empty() {
                continue;
            }
            let missing = missing_permissions(&connection.read, scope.namespace(), &permissions).await;
            reviews.push((feature, missing));
        }
        Self(reviews)
    }

    /// The missing permissions of one feature, or why they are unknown.
    pub(super) fn missing(&self, feature: RbacFeature) -> Result<&[Permission], String> {
        match self.0.iter().find(|(reviewed, _)| *reviewed == feature) {
            Some((_, Ok(missing))) => Ok(missing),
            Some((_, Err(error))) => Err(error.to_string()),
            None => Err(format!("this server does not support {}", feature_name(feature))),
        }
    }

    /// What `--grant` prints for the feature. The optional reads of the whole cluster need a grant of their own.
    pub(super) fn to_grant(&self, feature: RbacFeature, scope: Scope<'_>) -> Result<Vec<Permission>, String> {
        let of_cluster = permissions_for(RbacFeature::Cluster);
        if feature == RbacFeature::Cluster {
            let missing = [self.missing(RbacFeature::Rollout)?, self.missing(RbacFeature::Evict)?].concat();
            return Ok(missing.into_iter().filter(|permission| of_cluster.contains(permission)).collect());
        }

        let mut missing = self.missing(feature)?.to_vec();
        missing.retain(|permission| matches!(scope, Scope::Cluster) || !of_cluster.contains(permission));
        Ok(missing)
    }

    /// The permissions section of the report.
    pub(super) fn group(&self, scope: Scope<'_>) -> Group {
        let may_roll_out = self
            .missing(RbacFeature::Rollout)
            .is_ok_and(|missing| missing.iter().all(|permission| !permission.required));
        let checks = self.0.iter().flat_map(|(feature, missing)| match missing {
            Ok(missing) => feature_checks(*feature, missing, scope, may_roll_out),
            Err(error) => {
                let hint = "any missing permission is reported by the first request that needs it";
                vec![Check::warn(format!("rights-{}", feature_name(*feature)), error.to_string(), hint)]
            }
        });
        // "rights" is the stable name in JSON and in check IDs.
        Group { name: "rights", checks: checks.collect() }
    }
}

/// The optional API groups that this server is known not to serve.
async fn absent_api_groups(connection: &Connection) -> Vec<&'static str> {
    let mut absent = Vec::new();
    for group in [
        "lifecycle.k8s.io",
        "autoscaling.k8s.io",
        "argoproj.io",
        "kustomize.toolkit.fluxcd.io",
        "helm.toolkit.fluxcd.io",
    ] {
        if served_versions(&connection.read, group).await.is_ok_and(|versions| versions.is_empty()) {
            absent.push(group);
        }
    }
    absent
}

pub(super) fn feature_name(feature: RbacFeature) -> &'static str {
    match feature {
        RbacFeature::Rollout => "rollout",
        RbacFeature::Cluster => "cluster",
        RbacFeature::Analyze => "analyze",
        RbacFeature::Evict => "evict",
        RbacFeature::Surge => "surge",
        RbacFeature::Persist => "persist",
        RbacFeature::Adopt => "adopt",
        RbacFeature::VerifyStartup => "verify-startup",
        RbacFeature::ReadOwners => "read-owners",
    }
}

/// For rollout, one check per resource with missing permissions. For an optional feature, a single check.
fn feature_checks(feature: RbacFeature, missing: &[Permission], scope: Scope<'_>, may_roll_out: bool) -> Vec<Check> {
    let name = feature_name(feature);
    let id = format!("rights-{name}");
    let missing_required: Vec<Permission> = missing.iter().copied().filter(|permission| permission.required).collect();
    if feature == RbacFeature::Rollout {
        let extent = if missing.is_empty() { "a rollout" } else { "a basic rollout" };
        let text = format!("you have every permission that {extent} in {scope} needs");
        let mut checks: Vec<Check> = missing_required.is_empty().then(|| Check::pass(id, text)).into_iter().collect();
        checks.extend(by_resource(missing).into_iter().map(|(text, first)| missing_permission_check(&text, first)));
        return checks;
    }
    let needs_only_cluster = feature == RbacFeature::Evict && missing.iter().all(|permission| !permission.namespaced);
    let granting = if needs_only_cluster { feature_name(RbacFeature::Cluster) } else { name };
    let grant = scope.check_command().with_flags(&format!(" --grant={granting}"));
    let hint = hint!["`", grant, "` prints the RBAC manifests"];
    let describe = |permissions: &[Permission]| {
        by_resource(permissions).into_iter().map(|(text, _)| text).collect::<Vec<_>>().join("; ")
    };
    if feature == RbacFeature::ReadOwners {
        let limitation =
            format!("commit and --from git may have to ask for a source: no permission to {}", describe(missing));
        return vec![if missing.is_empty() {
            Check::pass(id, "you may read Argo CD and Flux objects")
        } else {
            Check::warn(id, limitation, hint)
        }];
    }
    let action = format!("{name} in {scope}");
    let check = if !missing_required.is_empty() {
        Check::warn(id, format!("you may not {action}: no permission to {}", describe(&missing_required)), hint)
    } else if let (RbacFeature::Surge, [only]) = (feature, missing) {
        Check::warn(id, format!("you may {action}, but not {}: no permission to {only}", only.why), hint)
    } else if !missing.is_empty() {
        Check::warn(id, format!("you may {action}, but with limitations: no permission to {}", describe(missing)), hint)
    } else if !may_roll_out && matches!(feature, RbacFeature::Adopt | RbacFeature::VerifyStartup | RbacFeature::Persist)
    {
        Check::pass(id, format!("{name} needs only the missing permissions of a rollout"))
    } else {
        Check::pass(id, format!("you may {action}"))
    };
    vec![check]
}

fn missing_permission_check(verbs_and_resource: &str, permission: Permission) -> Check {
    let resource = permission.resource_path().replace('/', "-");
    let extent = if permission.namespaced || permission.name.is_some() { "" } else { " in the whole cluster" };
    let text = format!("no permission to {verbs_and_resource}{extent}");
    let grant = if permission.namespaced { "" } else { "; see --grant=cluster" };
    let hint = format!("needed to {}{grant}", permission.why);
    if permission.required {
        Check::fail(format!("right-{resource}"), text, hint)
    } else {
        Check::warn(format!("right-{resource}{OPTIONAL}"), text, hint)
    }
}

pub(super) fn is_missing_for_some_rollouts(check: &Check) -> bool {
    check.id.ends_with(OPTIONAL)
}

/// One line per resource, as in `get, watch pods`, each with its first permission. Required and optional permissions
/// get separate lines.
fn by_resource(permissions: &[Permission]) -> Vec<(String, Permission)> {
    let mut lines: Vec<(Vec<&str>, Permission)> = Vec::new();
    for permission in permissions {
        let shares_line = |other: &Permission| {
            other.target() == permission.target()
                && other.name == permission.name
                && other.required == permission.required
                && other.namespaced == permission.namespaced
        };
        match lines.iter_mut().find(|(_, first)| shares_line(first)) {
            Some((verbs, _)) => verbs.push(permission.verb),
            None => lines.push((vec![permission.verb], *permission)),
        }
    }
    lines.into_iter().map(|(verbs, first)| (format!("{} {}", verbs.join(", "), first.object()), first)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::Status;
    use super::*;

    fn permissions_named(feature: RbacFeature, names: &[&str]) -> Vec<Permission> {
        permissions_for(feature)
            .into_iter()
            .filter(|permission| names.contains(&permission.to_string().as_str()))
            .collect()
    }

    #[test]
    fn a_permission_for_one_object_names_it() {
        let missing = permissions_named(RbacFeature::Rollout, &["list namespaces", "get namespaces kube-system"]);
        let lines: Vec<String> = by_resource(&missing).into_iter().map(|(text, _)| text).collect();
        assert_eq!(lines, ["list namespaces", "get namespaces kube-system"]);
    }

    #[test]
    fn a_missing_required_permission_fails_and_an_optional_one_warns() {
        let missing =
            permissions_named(RbacFeature::Rollout, &["get pods", "watch pods", "patch pods/resize", "get nodes"]);
        let checks = feature_checks(RbacFeature::Rollout, &missing, Scope::Namespace("shop"), true);
        let statuses: Vec<(&str, Status)> = checks.iter().map(|check| (check.id.as_str(), check.status)).collect();
        assert_eq!(
            statuses,
            [
                ("right-pods", Status::Fail),
                ("right-pods-resize", Status::Fail),
                ("right-nodes-optional", Status::Warn),
                ("right-pods-optional", Status::Warn)
            ]
        );
        assert_eq!(checks[0].text, "no permission to get, watch pods");
        assert!(checks.iter().all(|check| check.hint.is_some()));
    }

    #[test]
    fn optional_features_only_warn() {
        for (feature, permission) in
            [(RbacFeature::Evict, "create pods/eviction"), (RbacFeature::Persist, "patch deployments.apps")]
        {
            let checks =
                feature_checks(feature, &permissions_named(feature, &[permission]), Scope::Namespace("shop"), true);
            assert_eq!(checks.len(), 1);
            assert_eq!(checks[0].status, Status::Warn);
            assert!(checks[0].text.contains(permission), "{}", checks[0].text);
        }
    }

    #[test]
    fn missing_graceful_eviction_permissions_suggest_a_grant() {
        let missing = permissions_named(
            RbacFeature::Evict,
            &["patch evictions.lifecycle.k8s.io/status", "get evictions.lifecycle.k8s.io"],
        );
        let checks = feature_checks(RbacFeature::Evict, &missing, Scope::Namespace("shop"), true);
        assert_eq!(
            checks[0].text,
            "you may evict in namespace shop, but with limitations: \
             no permission to get evictions.lifecycle.k8s.io; patch evictions.lifecycle.k8s.io/status"
        );
        assert!(checks[0].hint.as_ref().unwrap().to_data().contains("kubectl kapr check -n shop --grant=evict"));
    }
}
