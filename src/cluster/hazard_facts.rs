//! The reads behind the hazards of a decrease, other than usage and admission.

use std::collections::BTreeSet;

use serde_json::Value;

use super::json_api::get_resolved_workload;
use super::resources::{namespaces, pod_config, workloads};
use super::{ClusterError, KubeCluster};
use crate::core::model::team_settings::TeamAnnotations;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::runtime::ConfigMaps;

impl KubeCluster {
    /// `None` if the pod does not exist.
    pub(crate) async fn pod_manifest(&self, namespace: &str, name: &str) -> Result<Option<Value>, ClusterError> {
        pod_config::pod(&self.read, namespace, name).await
    }

    /// Null if the workload does not exist.
    pub(crate) async fn template_manifest(&self, workload: &WorkloadRef) -> Result<Value, ClusterError> {
        let object = if workload.kind.is_argo_rollout() {
            get_resolved_workload(&self.read, workload).await?
        } else {
            workloads::manifest(&self.read, workload).await?
        };

        let keys = WorkloadKind::template_keys(workload.kind.name());
        Ok(keys.iter().fold(&object.unwrap_or_default(), |node, key| &node[key]).clone())
    }

    pub(crate) async fn config_maps(&self, namespace: &str, names: BTreeSet<String>) -> ConfigMaps {
        pod_config::config_maps(&self.read, namespace, names).await
    }

    pub(crate) async fn namespace_annotations(&self, namespace: &str) -> Result<TeamAnnotations, ClusterError> {
        namespaces::annotations(&self.read, namespace).await
    }
}
