//! The messages and hints for missing permissions.

use crate::core::model::suggestion::{Hint, Suggestion, command, hint};
use crate::core::preflight::{MissingPermissions, PermissionPurpose};

pub(super) fn missing_permissions(missing: &MissingPermissions) -> String {
    let (names, namespace) = (missing.permissions.join(", "), &missing.namespace);
    match &missing.needed_for {
        PermissionPurpose::Run if namespace.is_empty() => format!("no permission to {names} in all namespaces"),
        PermissionPurpose::Run => format!("no permission to {names} in namespace {namespace:?}"),
        PermissionPurpose::Adopt => {
            format!("changing the pod template requires missing permissions in namespace {namespace:?}: {names}")
        }
        PermissionPurpose::Budgets { pod, message } => {
            format!("pod {pod} would restart, and its PodDisruptionBudgets cannot be read: {message}")
        }
        PermissionPurpose::Persist { mode, .. } => {
            format!("--persist={} requires missing permissions: {names}", mode.name())
        }
    }
}

pub(super) fn permission_hints(missing: &MissingPermissions) -> Vec<Hint> {
    let PermissionPurpose::Persist { workload, .. } = &missing.needed_for else {
        return vec!["an administrator can grant it with:".into()];
    };
    let policy = command("persist policy", workload);
    vec![
        hint!["validate without --persist; then `", policy, "` prints the YAML that an administrator can apply"],
        "or an administrator can grant the permissions with:".into(),
    ]
}

pub(crate) fn grant_hint(check: Suggestion) -> Hint {
    hint!["to print the Role that an administrator can grant: ", check]
}
