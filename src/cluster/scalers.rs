//! A workload's `HorizontalPodAutoscaler`s that have utilization targets.

use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus,
};
use kube::api::ListParams;
use kube::{Api, Client};

use super::ClusterError;
use crate::core::resources::Key;
use crate::core::scaler::{Scaler, Share};
use crate::core::workload::WorkloadRef;

pub async fn scalers(client: &Client, reference: &WorkloadRef) -> Result<Vec<Scaler>, ClusterError> {
    let api = Api::<HorizontalPodAutoscaler>::namespaced(client.clone(), &reference.namespace);
    let list = api.list(&ListParams::default()).await;
    let list = list.map_err(|error| ClusterError::of("cannot list HorizontalPodAutoscalers".to_owned(), &error))?;
    let is_ours = |hpa: &HorizontalPodAutoscaler| {
        let target = &hpa.spec.scale_target_ref;
        target.kind == reference.kind.name() && target.name == reference.name
    };
    let found = list.items.into_iter().filter(is_ours).map(scaler);
    Ok(found.filter(|scaler| !scaler.shares.is_empty()).collect())
}

fn scaler(hpa: HorizontalPodAutoscaler) -> Scaler {
    let count = |number: i32| u64::try_from(number).unwrap_or_default();
    let owner = hpa.metadata.owner_references.iter().flatten().find(|owner| owner.kind == "ScaledObject");
    let (spec, status) = (hpa.spec, hpa.status.unwrap_or_default());
    let now = status.current_metrics.as_deref().unwrap_or_default();
    Scaler {
        made_for: owner.map(|owner| owner.name.clone()),
        shares: spec.metrics.iter().flatten().filter_map(|metric| share(metric, now)).collect(),
        pods: count(status.current_replicas.unwrap_or_default()),
        least: count(spec.min_replicas.unwrap_or(1)),
        most: count(spec.max_replicas),
        name: hpa.metadata.name.unwrap_or_default(),
    }
}

/// Converts a utilization target. Other target types do not depend on requests.
fn share(metric: &MetricSpec, now: &[MetricStatus]) -> Option<Share> {
    let (name, container, target) = match (&metric.resource, &metric.container_resource) {
        (Some(pod), _) => (&pod.name, None, &pod.target),
        (_, Some(one)) => (&one.name, Some(one.container.clone()), &one.target),
        _ => return None,
    };
    let key = match name.as_str() {
        "cpu" => Key::RequestsCpu,
        "memory" => Key::RequestsMemory,
        _ => return None,
    };
    let percent = percent(target)?;
    let used = now.iter().find_map(|status| {
        let current = match (&status.resource, &status.container_resource) {
            (Some(pod), _) if container.is_none() && pod.name == *name => &pod.current,
            (_, Some(one)) if container.as_ref() == Some(&one.container) && one.name == *name => &one.current,
            _ => return None,
        };
        used(current)
    });
    Some(Share { key, container, percent, used })
}

fn percent(target: &MetricTarget) -> Option<u64> {
    target.average_utilization.filter(|_| target.type_ == "Utilization").and_then(|percent| percent.try_into().ok())
}

fn used(current: &MetricValueStatus) -> Option<u64> {
    current.average_utilization.and_then(|percent| percent.try_into().ok())
}
