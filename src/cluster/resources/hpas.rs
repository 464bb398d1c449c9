//! A workload's `HorizontalPodAutoscaler`s that have utilization targets.

use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec, MetricStatus};
use kube::api::ListParams;
use kube::{Api, Client};

use crate::cluster::ClusterError;
use crate::core::model::hpa::{Hpa, UtilizationTarget};
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadRef;

pub(crate) async fn list_hpas(client: &Client, reference: &WorkloadRef) -> Result<Vec<Hpa>, ClusterError> {
    let api = Api::<HorizontalPodAutoscaler>::namespaced(client.clone(), &reference.namespace);
    let list = api.list(&ListParams::default()).await;
    let list = list.map_err(|error| ClusterError::of("cannot list HorizontalPodAutoscalers", &error))?;
    let targets_workload = |hpa: &HorizontalPodAutoscaler| {
        let target = &hpa.spec.scale_target_ref;
        target.kind == reference.kind.name() && target.name == reference.name
    };
    let hpas = list.items.into_iter().filter(targets_workload).map(hpa_view);
    Ok(hpas.filter(|hpa| !hpa.targets.is_empty()).collect())
}

fn hpa_view(hpa: HorizontalPodAutoscaler) -> Hpa {
    let count = |number: i32| u64::try_from(number).unwrap_or_default();
    let keda_owner = hpa.metadata.owner_references.iter().flatten().find(|owner| owner.kind == "ScaledObject");
    let (spec, status) = (hpa.spec, hpa.status.unwrap_or_default());
    let current_metrics = status.current_metrics.as_deref().unwrap_or_default();
    let metrics = spec.metrics.iter().flatten();
    Hpa {
        scaled_object: keda_owner.map(|owner| owner.name.clone()),
        has_other_metrics: metrics.clone().count() > 1,
        targets: metrics.filter_map(|metric| utilization_target(metric, current_metrics)).collect(),
        replicas: count(status.current_replicas.unwrap_or_default()),
        min_replicas: count(spec.min_replicas.unwrap_or(1)),
        max_replicas: count(spec.max_replicas),
        name: hpa.metadata.name.unwrap_or_default(),
    }
}

/// Converts a utilization target. Other target types do not depend on requests.
fn utilization_target(metric: &MetricSpec, current_metrics: &[MetricStatus]) -> Option<UtilizationTarget> {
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
    let percent = target.average_utilization.filter(|_| target.type_ == "Utilization")?.try_into().ok()?;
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
