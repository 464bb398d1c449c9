//! The Warning events and the HPAs of a namespace or of the cluster, reduced to what the findings of `status` need.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Event;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::hpas::hpa_view;
use super::inventory::paged;
use crate::cluster::api_time::from_api;
use crate::cluster::cache::list_watch::each_item;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::resources::quantity::Millicores;
use crate::core::model::workload::hpa::Hpa;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::status::reports::{Probe, Reports, SaturatedHpa, Warning, Warnings};

/// The events whose message is shown. Those of probes and hooks are not, because they quote a command's output.
const SHOWN_REASONS: [&str; 7] = [
    "FailedCreate",
    "Failed",
    "FailedMount",
    "FailedAttachVolume",
    "FailedCreatePodSandBox",
    "ErrImageNeverPull",
    "InspectFailed",
];

const PROBES: [(&str, Probe); 3] =
    [("Startup probe", Probe::Startup), ("Liveness probe", Probe::Liveness), ("Readiness probe", Probe::Readiness)];

pub(crate) struct ReportListing {
    warnings: Arc<Warnings>,
    hpas: Hpas,
}

#[derive(Default)]
struct Hpas {
    saturated: BTreeMap<WorkloadRef, SaturatedHpa>,
    on_utilization: BTreeMap<WorkloadRef, Vec<Hpa>>,
}

impl Hpas {
    fn add(&mut self, hpa: HorizontalPodAutoscaler) {
        self.saturated.extend(if_saturated(&hpa));

        let Some(workload) = workload_of(&hpa) else { return };
        let view = hpa_view(hpa);
        if view.scales_on_usage() && !view.targets.is_empty() {
            self.on_utilization.entry(workload).or_default().push(view);
        }
    }
}

impl KubeCluster {
    pub(crate) async fn reports(&self, namespace: &str) -> ReportListing {
        ReportListing::read(&self.read, Some(namespace)).await
    }
}

impl ReportListing {
    pub(crate) async fn read(client: &Client, namespace: Option<&str>) -> Self {
        let mut warnings = Warnings::default();
        let (_, hpas) = tokio::join!(read_warnings(client, namespace, &mut warnings), read_hpas(client, namespace));
        Self { warnings: Arc::new(warnings), hpas: hpas.unwrap_or_default() }
    }

    pub(crate) fn of(&self, workload: &WorkloadRef) -> Reports {
        Reports {
            warnings: self.warnings.clone(),
            hpa: self.hpas.saturated.get(workload).cloned(),
            utilization_hpas: self.hpas.on_utilization.get(workload).cloned().unwrap_or_default(),
            ..Reports::default()
        }
    }
}

/// If the list fails, `warnings` keeps the events that it has read.
async fn read_warnings(client: &Client, namespace: Option<&str>, warnings: &mut Warnings) -> Result<(), ClusterError> {
    let api = namespace.map_or_else(|| Api::<Event>::all(client.clone()), |name| Api::namespaced(client.clone(), name));
    let listed = each_item(&api, paged("").fields("type=Warning"), |event| add_event(warnings, event)).await;
    listed.map_err(|error| ClusterError::of("cannot list events", &error))
}

fn add_event(warnings: &mut Warnings, event: Event) {
    let (Some(uid), Some(message)) = (event.involved_object.uid, event.message) else { return };
    let reason = event.reason.unwrap_or_default();
    let container = event.involved_object.field_path.as_deref().and_then(container_in);
    let probe = PROBES.iter().find(|(start, _)| reason == "Unhealthy" && message.starts_with(start));

    if let Some((container, (_, probe))) = container.zip(probe) {
        warnings.probes.entry(uid).or_default().insert((container.to_owned(), *probe));
    } else if SHOWN_REASONS.contains(&reason.as_str()) && !only_repeats_the_state(&message) {
        let entry = Warning { at: event.last_timestamp.map(|time| from_api(time.0)), message };
        let known = warnings.messages.entry(uid).or_default();
        *known = entry.max(std::mem::take(known));
    }
}

/// From `spec.containers{app}`.
fn container_in(field_path: &str) -> Option<&str> {
    field_path.split_once('{')?.1.strip_suffix('}')
}

/// Such as `Error: ImagePullBackOff`.
fn only_repeats_the_state(message: &str) -> bool {
    message.strip_prefix("Error: ").is_some_and(|rest| !rest.contains(' '))
}

async fn read_hpas(client: &Client, namespace: Option<&str>) -> Result<Hpas, ClusterError> {
    let api: Api<HorizontalPodAutoscaler> =
        namespace.map_or_else(|| Api::all(client.clone()), |name| Api::namespaced(client.clone(), name));
    let mut hpas = Hpas::default();
    let listed = each_item(&api, paged(""), |hpa| hpas.add(hpa)).await;
    listed.map(|()| hpas).map_err(|error| ClusterError::of("cannot list HorizontalPodAutoscalers", &error))
}

fn workload_of(hpa: &HorizontalPodAutoscaler) -> Option<WorkloadRef> {
    let target = &hpa.spec.scale_target_ref;
    let kind = WorkloadKind::from_kind(&target.kind)?;
    Some(WorkloadRef { kind, namespace: hpa.metadata.namespace.clone()?, name: target.name.clone() })
}

fn if_saturated(hpa: &HorizontalPodAutoscaler) -> Option<(WorkloadRef, SaturatedHpa)> {
    let status = hpa.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    // A controller that has no metrics keeps its other conditions as they were.
    let is_inactive = conditions.clone().any(|one| one.type_ == "ScalingActive" && one.status == "False");
    if is_inactive || hpa.spec.min_replicas.unwrap_or(1) == hpa.spec.max_replicas {
        return None;
    }

    conditions.find(|one| one.status == "True" && one.reason.as_deref() == Some("TooManyReplicas"))?;
    // The condition is out of date just after the maximum was raised.
    if status.desired_replicas < hpa.spec.max_replicas {
        return None;
    }

    let workload = workload_of(hpa)?;
    // The controller reports the metrics in the order of the spec.
    let metrics = hpa.spec.metrics.iter().flatten().zip(status.current_metrics.iter().flatten());
    let readings = metrics.filter_map(|(spec, current)| Reading::of(&json!(spec), &json!(current)));
    let highest = readings.max_by_key(|reading| reading.percent_of_target);
    let max_replicas = u64::try_from(hpa.spec.max_replicas).ok()?;
    let percent_of_target = highest.as_ref().map_or(0, |reading| reading.percent_of_target);
    let mut owners = hpa.metadata.owner_references.iter().flatten();

    let saturated = SaturatedHpa {
        name: hpa.metadata.name.clone()?,
        scaled_object: owners.find(|owner| owner.kind == "ScaledObject").map(|owner| owner.name.clone()),
        max_replicas,
        is_far_above_request_target: percent_of_target >= 150 && highest.as_ref().is_some_and(|one| one.is_utilization),
        metric: highest.map(|reading| reading.text),
        wanted_replicas: max_replicas.saturating_mul(percent_of_target).div_ceil(100).max(max_replicas + 1),
    };
    Some((workload, saturated))
}

/// One metric of an HPA, compared with its target.
struct Reading {
    text: String,
    percent_of_target: u64,
    is_utilization: bool,
}

impl Reading {
    fn of(spec: &Value, status: &Value) -> Option<Self> {
        let source = ["resource", "containerResource", "pods", "object", "external"];
        let source = source.into_iter().find(|source| spec[source].is_object())?;
        let name = spec[source]["name"].as_str().or(spec[source]["metric"]["name"].as_str())?;
        let field = ["averageUtilization", "averageValue", "value"];
        let field = field.into_iter().find(|field| !spec[source]["target"][field].is_null())?;

        let [current, target] = [&status[source]["current"][field], &spec[source]["target"][field]]
            .map(|amount| amount.as_str().map_or_else(|| amount.to_string(), str::to_owned));
        let [used, wanted] = [&current, &target].map(|text| Millicores::parse(text).ok().map(Millicores::get));
        let is_utilization = field == "averageUtilization";
        let unit = if is_utilization { "%" } else { "" };
        Some(Self {
            text: format!("{name} is at {current}{unit}, and its target is {target}{unit}"),
            percent_of_target: used?.saturating_mul(100).checked_div(wanted?)?,
            is_utilization,
        })
    }
}

#[cfg(test)]
mod tests;
