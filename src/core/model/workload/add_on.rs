//! Add-ons: workloads whose template the cluster's provider owns.
//!
//! | provider | kapr recognizes an add-on by |
//! |---|---|
//! | GKE, and others with the addon manager | the label `addonmanager.kubernetes.io/mode: Reconcile`, unless Argo CD or Flux deploys the workload |
//! | AKS | that label, or `kubernetes.azure.com/managedby: aks` |
//! | EKS | the field manager `eks`, if it owns a container's resources |

use serde_json::Value;

use crate::core::model::workload::managed_by::ManagedBy;

/// How a workload is marked as an add-on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AddOn {
    /// The label of Kubernetes' addon manager, which GKE uses.
    Reconciled,
    Aks,
    /// Its field manager owns a container's resources.
    Eks,
}

impl AddOn {
    /// From a workload's `metadata`.
    pub(crate) fn of(meta: &Value) -> Option<Self> {
        if meta["labels"]["kubernetes.azure.com/managedby"] == "aks" {
            return Some(Self::Aks);
        }
        let mut by_eks =
            meta["managedFields"].as_array().into_iter().flatten().filter(|entry| entry["manager"] == "eks");
        if by_eks.any(|entry| entry["fieldsV1"]["f:spec"].to_string().contains("\"f:resources\"")) {
            return Some(Self::Eks);
        }

        // Manifests that a team has copied into its own repository often keep the label.
        let is_from_git = ManagedBy::of(meta).is_some_and(ManagedBy::syncs_git);
        (meta["labels"]["addonmanager.kubernetes.io/mode"] == "Reconcile" && !is_from_git).then_some(Self::Reconciled)
    }

    pub(crate) const fn mark(self) -> &'static str {
        match self {
            Self::Reconciled => "addonmanager.kubernetes.io/mode: Reconcile",
            Self::Aks => "kubernetes.azure.com/managedby: aks",
            Self::Eks => "field manager eks",
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case(json!({"labels": {"addonmanager.kubernetes.io/mode": "Reconcile"}}), Some(AddOn::Reconciled))]
    #[case(json!({"labels": {"addonmanager.kubernetes.io/mode": "EnsureExists"}}), None)]
    #[case(json!({"labels": {"kubernetes.azure.com/managedby": "aks"}}), Some(AddOn::Aks))]
    #[case(json!({"managedFields": [{"manager": "eks", "fieldsV1": {"f:spec": {"f:resources": {}}}}]}), Some(AddOn::Eks))]
    #[case(json!({"managedFields": [{"manager": "eks", "fieldsV1": {"f:spec": {"f:image": {}}}}]}), None)]
    fn each_provider_has_its_mark(#[case] meta: Value, #[case] want: Option<AddOn>) {
        assert_eq!(AddOn::of(&meta), want);
    }
}
