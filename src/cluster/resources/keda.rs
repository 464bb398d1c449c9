//! The utilization targets of KEDA's `ScaledObject`s. KEDA deletes the HPA of a paused one, and creates it again later.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client};
use serde_json::Value;

use super::hpas::list_hpas;
use crate::cluster::ClusterError;
use crate::core::model::hpa::{Hpa, UtilizationTarget};
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadRef;

const DEFAULT_MAX_REPLICAS: u64 = 100;

/// The workload's HPAs, or else those that KEDA would create.
pub(crate) async fn autoscalers(client: &Client, reference: &WorkloadRef) -> Result<Vec<Hpa>, ClusterError> {
    let hpas = list_hpas(client, reference).await?;
    if !hpas.is_empty() {
        return Ok(hpas);
    }
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("keda.sh", "v1alpha1", "ScaledObject"));
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), &reference.namespace, &resource);
    match api.list(&ListParams::default()).await {
        Ok(list) => Ok(list.items.iter().filter_map(|object| hpa_of(object, reference)).collect()),
        // Without the permission, the server says 403 even if KEDA is not installed.
        Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => Ok(Vec::new()),
        Err(error) => Err(ClusterError::of("cannot list ScaledObjects", &error)),
    }
}

fn hpa_of(object: &DynamicObject, reference: &WorkloadRef) -> Option<Hpa> {
    let spec = &object.data["spec"];
    let kind = spec["scaleTargetRef"]["kind"].as_str().unwrap_or("Deployment");
    let is_target = kind == reference.kind.name() && spec["scaleTargetRef"]["name"] == reference.name;
    let targets = spec["triggers"].as_array()?.iter().filter_map(utilization_target).collect::<Vec<_>>();
    if !is_target || targets.is_empty() {
        return None;
    }
    let name = object.metadata.name.clone()?;
    Some(Hpa {
        name: format!("keda-hpa-{name}"),
        scaled_object: Some(name),
        targets,
        has_other_metrics: spec["triggers"].as_array()?.len() > 1,
        replicas: 0,
        min_replicas: spec["minReplicaCount"].as_u64().unwrap_or(0).max(1),
        max_replicas: spec["maxReplicaCount"].as_u64().unwrap_or(DEFAULT_MAX_REPLICAS),
    })
}

fn utilization_target(trigger: &Value) -> Option<UtilizationTarget> {
    let key = match trigger["type"].as_str()? {
        "cpu" => ResourceKey::RequestsCpu,
        "memory" => ResourceKey::RequestsMemory,
        _ => return None,
    };
    let metadata = &trigger["metadata"];
    // KEDA before 2.18 also takes the type from the metadata.
    if trigger["metricType"] != "Utilization" && metadata["type"] != "Utilization" {
        return None;
    }
    Some(UtilizationTarget {
        key,
        container: metadata["containerName"].as_str().filter(|name| !name.is_empty()).map(str::to_owned),
        percent: metadata["value"].as_str()?.parse().ok()?,
        current_percent: None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::testing::workload;

    #[test]
    fn only_utilization_triggers_of_the_workload_count() {
        let object = |target: &str| {
            let triggers = json!([
                {"type": "cpu", "metricType": "Utilization", "metadata": {"value": "50"}},
                {"type": "memory", "metricType": "AverageValue", "metadata": {"value": "50"}},
                {"type": "kafka", "metadata": {}},
            ]);
            let spec = json!({"scaleTargetRef": {"name": target}, "triggers": triggers});
            serde_json::from_value::<DynamicObject>(json!({"metadata": {"name": "queue"}, "spec": spec})).unwrap()
        };
        let reference = workload("").reference;
        assert_eq!(hpa_of(&object("other"), &reference), None);
        let hpa = hpa_of(&object("api"), &reference).unwrap();
        assert_eq!((hpa.targets.len(), hpa.targets[0].percent, hpa.min_replicas, hpa.max_replicas), (1, 50, 1, 100));
    }
}
