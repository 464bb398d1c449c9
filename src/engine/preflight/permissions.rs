//! Access reviews for the permissions that a run needs.

use super::{PreflightFailure, PreflightRunner};
use crate::cluster::rbac::{Permission, RbacFeature, grant_yaml, missing_permissions, permissions_for, user_name};
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{MissingPermissions, PermissionPurpose, RunSpec, persistence_uses};
use crate::core::record::persist::{Persist, supports_policies};

impl PreflightRunner<'_> {
    pub(super) async fn require_run_permissions(&self, spec: &RunSpec) -> Result<(), PreflightFailure> {
        let workload = &spec.recommendation.workload;
        let policy = &spec.policy;
        self.require_permissions(&workload.namespace, &run_permissions(), PermissionPurpose::Run).await?;
        self.require_startup_permissions(&workload.namespace, policy.verify_startup).await?;
        if policy.persist.is_none() {
            return Ok(());
        }
        if policy.persist == Persist::Adopt {
            return self.require_adopt_permissions(workload).await;
        }
        if !supports_policies(self.version.minor) {
            return Err(PreflightFailure::Refused(PreflightError::PersistUnsupported {
                workload: workload.clone(),
                version: self.version.git_version.clone(),
            }));
        }
        let mut needed = permissions_for(RbacFeature::Persist);
        needed.retain(|permission| persistence_uses(policy, workload.kind, permission.resource, permission.namespaced));
        let purpose = PermissionPurpose::Persist { mode: policy.persist, workload: workload.clone() };
        self.require_permissions(&workload.namespace, &needed, purpose).await
    }

    /// Fails with every missing permission and the RBAC manifest that grants it.
    pub(crate) async fn require_permissions(
        &self,
        namespace: &str,
        permissions: &[Permission],
        purpose: PermissionPurpose,
    ) -> Result<(), PreflightFailure> {
        let Some(missing) = self.check_permissions(namespace, permissions, purpose).await? else { return Ok(()) };
        Err(PreflightFailure::Refused(PreflightError::MissingPermissions(Box::new(missing))))
    }

    /// Like [`Self::require_permissions`], but returns what is missing instead of failing.
    pub(super) async fn check_permissions(
        &self,
        namespace: &str,
        permissions: &[Permission],
        purpose: PermissionPurpose,
    ) -> Result<Option<MissingPermissions>, PreflightFailure> {
        let missing = self.missing_permissions(namespace, permissions).await?;
        Ok(if missing.is_empty() { None } else { Some(self.describe_missing(namespace, &missing, purpose).await) })
    }

    pub(super) async fn missing_permissions(
        &self,
        namespace: &str,
        permissions: &[Permission],
    ) -> Result<Vec<Permission>, PreflightFailure> {
        missing_permissions(&self.connection.read, namespace, permissions)
            .await
            .map_err(PreflightFailure::RequestFailed)
    }

    pub(super) async fn describe_missing(
        &self,
        namespace: &str,
        missing: &[Permission],
        needed_for: PermissionPurpose,
    ) -> MissingPermissions {
        // The binding needs the authenticated user name, not the kubeconfig's. `NAME` is a placeholder to fill in.
        let user = user_name(&self.connection.read).await.unwrap_or_else(|_| "NAME".to_owned());
        let permissions =
            missing.iter().map(|permission| format!("{} {}", permission.verb, permission.resource_path())).collect();
        MissingPermissions {
            needed_for,
            namespace: namespace.to_owned(),
            permissions,
            rbac_manifest: grant_yaml(missing, namespace, user.as_str()),
        }
    }
}

/// The permissions that every run needs.
pub(crate) fn run_permissions() -> Vec<Permission> {
    permissions_for(RbacFeature::Rollout).into_iter().filter(|permission| permission.required).collect()
}
