//! A workload's `HorizontalPodAutoscaler`s that have targets for CPU or memory.

use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec, MetricStatus, MetricTarget};
use kube::api::ListParams;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::keda;
use crate::cluster::ClusterError;
use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::hpa::{AverageValueTarget, Hpa, UtilizationTarget};

/// The CPU target that the API server gives an HPA without metrics.
const DEFAULT_TARGET_PERCENT: u64 = 80;

pub(super) async fn list_hpas(client: &Client, reference: &WorkloadRef) -> Result<Vec<Hpa>, ClusterError> {
    let api = Api::<HorizontalPodAutoscaler>::namespaced(client.clone(), &reference.namespace);
    let list = api.list(&ListParams::default()).await;
    let list = list.map_err(|error| ClusterError::of("cannot list HorizontalPodAutoscalers", &error))?;
    let targets_workload = |hpa: &HorizontalPodAutoscaler| {
        let target = &hpa.spec.scale_target_ref;
        target.kind == reference.kind.name() && target.name == reference.name
    };
    let hpas = list.items.into_iter().filter(targets_workload).map(hpa_view);
    Ok(hpas.filter(Hpa::has_targets).collect())
}

/// An HPA of either API version or a `ScaledObject`, as a manifest has it. `None` unless it scales on CPU or memory.
pub(crate) fn declared_hpa(manifest: &Value, reference: &WorkloadRef) -> Option<Hpa> {
    if manifest["kind"] == "ScaledObject" {
        return keda::hpa_of(&serde_json::from_value(manifest.clone()).ok()?, reference);
    }

    let mut spec = manifest["spec"].clone();
    if spec["metrics"].as_array().is_none_or(Vec::is_empty) {
        let percent = spec["targetCPUUtilizationPercentage"].as_u64().unwrap_or(DEFAULT_TARGET_PERCENT);
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        spec["metrics"] = json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}]);
    }
    let object = json!({"metadata": {"name": manifest["metadata"]["name"]}, "spec": spec});
    Some(hpa_view(serde_json::from_value(object).ok()?)).filter(Hpa::scales_on_usage)
}

pub(super) fn hpa_view(hpa: HorizontalPodAutoscaler) -> Hpa {
    let count = |number: i32| u64::try_from(number).unwrap_or_default();
    let keda_owner = hpa.metadata.owner_references.iter().flatten().find(|owner| owner.kind == "ScaledObject");
    let (spec, status) = (hpa.spec, hpa.status.unwrap_or_default());
    let current_metrics = status.current_metrics.as_deref().unwrap_or_default();
    let metrics = spec.metrics.iter().flatten();
    let behavior = spec.behavior.unwrap_or_default();
    let [scale_up_tolerance, scale_down_tolerance] = [behavior.scale_up, behavior.scale_down]
        .map(|rules| Millicores::parse(&rules?.tolerance?.0).ok().map(Millicores::get));
    Hpa {
        scale_up_tolerance,
        scale_down_tolerance,
        average_values: metrics.clone().filter_map(average_value_target).collect(),
        scaled_object: keda_owner.map(|owner| owner.name.clone()),
        has_other_metrics: metrics.clone().count() > 1,
        targets: metrics.filter_map(|metric| utilization_target(metric, current_metrics)).collect(),
        replicas: count(status.current_replicas.unwrap_or_default()),
        min_replicas: count(spec.min_replicas.unwrap_or(1)),
        max_replicas: count(spec.max_replicas),
        name: hpa.metadata.name.unwrap_or_default(),
    }
}

/// A `Resource` or `ContainerResource` metric for CPU or memory.
struct ResourceMetric<'a> {
    resource_name: &'a str,
    key: ResourceKey,
    container: Option<String>,
    target: &'a MetricTarget,
}

fn resource_metric(metric: &MetricSpec) -> Option<ResourceMetric<'_>> {
    let (resource_name, container, target) = match (&metric.resource, &metric.container_resource) {
        (Some(per_pod), _) => (&per_pod.name, None, &per_pod.target),
        (_, Some(per_container)) => (&per_container.name, Some(per_container.container.clone()), &per_container.target),
        _ => return None,
    };
    let key = match resource_name.as_str() {
        "cpu" => ResourceKey::RequestsCpu,
        "memory" => ResourceKey::RequestsMemory,
        _ => return None,
    };
    Some(ResourceMetric { resource_name, key, container, target })
}

/// In millicores or bytes.
pub(super) fn parse_amount(key: ResourceKey, text: &str) -> Option<u64> {
    if key.is_cpu() {
        Millicores::parse(text).ok().map(Millicores::get)
    } else {
        Bytes::parse_floor(text).ok().map(|(bytes, _)| bytes.get())
    }
}

/// The controller goes by the field that is set, whatever the target's `type` says.
fn average_value_target(metric: &MetricSpec) -> Option<AverageValueTarget> {
    let ResourceMetric { key, container, target, .. } = resource_metric(metric)?;
    Some(AverageValueTarget { key, container, amount: parse_amount(key, &target.average_value.as_ref()?.0)? })
}

fn utilization_target(metric: &MetricSpec, current_metrics: &[MetricStatus]) -> Option<UtilizationTarget> {
    let ResourceMetric { resource_name, key, container, target } = resource_metric(metric)?;
    let percent = target.average_utilization?.try_into().ok()?;
    let current_percent = current_metrics.iter().find_map(|status| {
        let current = match (&status.resource, &status.container_resource) {
            (Some(per_pod), _) if container.is_none() && per_pod.name == *resource_name => &per_pod.current,
            (_, Some(per_container))
                if container.as_ref() == Some(&per_container.container) && per_container.name == *resource_name =>
            {
                &per_container.current
            }
            _ => return None,
        };
        current.average_utilization?.try_into().ok()
    });
    Some(UtilizationTarget { key, container, percent, current_percent })
}
