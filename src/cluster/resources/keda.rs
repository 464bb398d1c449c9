//! The targets of KEDA's `ScaledObject`s. KEDA deletes or pins the HPA of a paused one, and restores it later.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client};
use serde_json::Value;

use super::hpas::{list_hpas, parse_amount};
use crate::cluster::ClusterError;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::Millicores;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::hpa::{AverageValueTarget, Hpa, UtilizationTarget};

const DEFAULT_MAX_REPLICAS: u64 = 100;

/// The workload's HPAs that scale on CPU or memory, or else those that KEDA would create.
pub(crate) async fn autoscalers(client: &Client, reference: &WorkloadRef) -> Result<Vec<Hpa>, ClusterError> {
    let (hpas, pinned): (Vec<_>, Vec<_>) =
        list_hpas(client, reference).await?.into_iter().partition(Hpa::scales_on_usage);
    if !hpas.is_empty() {
        return Ok(hpas);
    }
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("keda.sh", "v1alpha1", "ScaledObject"));
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), &reference.namespace, &resource);
    match api.list(&ListParams::default()).await {
        Ok(list) => Ok(list.items.iter().filter_map(|object| hpa_of(object, reference)).collect()),
        // Without the permission, the server says 403 even if KEDA is not installed.
        Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => {
            // A pinned HPA may be that of a paused ScaledObject.
            Ok(pinned.into_iter().filter(|hpa| hpa.scaled_object.is_some()).collect())
        }
        Err(error) => Err(ClusterError::of("cannot list ScaledObjects", &error)),
    }
}

pub(super) fn hpa_of(object: &DynamicObject, reference: &WorkloadRef) -> Option<Hpa> {
    let spec = &object.data["spec"];
    let kind = spec["scaleTargetRef"]["kind"].as_str().unwrap_or("Deployment");
    let is_target = kind == reference.kind.name() && spec["scaleTargetRef"]["name"] == reference.name;
    if !is_target {
        return None;
    }
    let name = object.metadata.name.clone()?;
    let triggers = spec["triggers"].as_array()?;
    let behavior = &spec["advanced"]["horizontalPodAutoscalerConfig"]["behavior"];
    let [scale_up_tolerance, scale_down_tolerance] = ["scaleUp", "scaleDown"].map(|way| {
        Millicores::parse(behavior[way]["tolerance"].to_string().trim_matches('"')).ok().map(Millicores::get)
    });
    let mut hpa = Hpa {
        name: format!("keda-hpa-{name}"),
        scaled_object: Some(name),
        has_other_metrics: triggers.len() > 1,
        min_replicas: spec["minReplicaCount"].as_u64().unwrap_or(0).max(1),
        max_replicas: spec["maxReplicaCount"].as_u64().unwrap_or(DEFAULT_MAX_REPLICAS),
        scale_up_tolerance,
        scale_down_tolerance,
        ..Hpa::default()
    };
    for trigger in triggers {
        add_target(&mut hpa, trigger);
    }
    Some(hpa).filter(Hpa::scales_on_usage)
}

fn add_target(hpa: &mut Hpa, trigger: &Value) {
    let key = match trigger["type"].as_str() {
        Some("cpu") => ResourceKey::RequestsCpu,
        Some("memory") => ResourceKey::RequestsMemory,
        _ => return,
    };
    let metadata = &trigger["metadata"];
    let container = metadata["containerName"].as_str().filter(|name| !name.is_empty()).map(str::to_owned);
    let value = metadata["value"].as_str().unwrap_or_default();
    // KEDA before 2.18 also takes the type from the metadata.
    if trigger["metricType"] == "Utilization" || metadata["type"] == "Utilization" {
        hpa.targets.extend(value.parse().map(|percent| UtilizationTarget {
            key,
            container,
            percent,
            current_percent: None,
        }));
    } else {
        hpa.average_values.extend(parse_amount(key, value).map(|amount| AverageValueTarget { key, container, amount }));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::testing::workload;

    #[test]
    fn only_resource_triggers_of_the_workload_count() {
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
        assert_eq!(hpa.average_values[0].amount, 50);
        let mut pinned = object("api");
        pinned.data["spec"]["minReplicaCount"] = 100.into();
        assert_eq!(hpa_of(&pinned, &reference), None);
    }
}
