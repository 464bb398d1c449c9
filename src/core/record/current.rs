//! What a workload has now: the values of its template, and those of its pods where the template has none.
//!
//! A `LimitRange` or a webhook may supply a value to each new pod. A branch that writes 200Mi then replaces that value,
//! and not zero.

use super::journal::{Record, RunSummary};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::WorkloadView;

/// A canary that is not kept yet does not count. `pods` may include pods of other workloads.
pub(crate) fn current_values(workload: &WorkloadView, pods: &[PodView], record: &Record) -> ContainerResources {
    let runs = record.all_runs();
    let replicas = pods.iter().filter(|pod| workload.has_replica(pod)).collect::<Vec<_>>();

    let mut values = workload.template.clone();
    for container in workload.template.keys() {
        for key in ResourceKey::ALL {
            let slot = Slot { container: container.clone(), key };
            let on_pods = || replicas.iter().filter_map(|pod| before_runs(pod, &slot, &runs)).max();
            if let Some(amount) = workload.template.given(&slot).or_else(on_pods) {
                values.set(Setting { slot, amount });
            }
        }
    }
    values
}

/// Those of [`current_values`] that the template does not give.
pub(crate) fn supplied_values(workload: &WorkloadView, pods: &[PodView], record: &Record) -> ContainerResources {
    let current = current_values(workload, pods, record);
    current.settings().filter(|value| workload.template.given(&value.slot).is_none()).collect()
}

fn before_runs(pod: &PodView, slot: &Slot, runs: &[RunSummary]) -> Option<u64> {
    let mut amount = pod.containers.get(slot.container.as_str())?.desired.get(slot.key)?;
    for run in runs.iter().rev() {
        if run.started.target.amount(slot) == Some(amount) {
            amount = run.values_before().filter_map(|before| before.amount(slot)).max()?;
        }
    }
    Some(amount)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{self, containers};

    #[rstest]
    #[case::supplied(
        "requests.cpu=100m",
        "requests.cpu=100m,requests.memory=750Mi",
        "requests.cpu=100m,requests.memory=750Mi"
    )]
    #[case::resized("requests.cpu=100m", "requests.cpu=50m", "requests.cpu=100m")]
    #[case::implied(
        "limits.memory=1Gi",
        "requests.memory=200Mi,limits.memory=1Gi",
        "requests.memory=1Gi,limits.memory=1Gi"
    )]
    fn pods_count_where_the_template_has_no_value(#[case] template: &str, #[case] pod: &str, #[case] expected: &str) {
        let pods = [testing::pod(&[("app", pod)])];

        let current = current_values(&testing::workload(template), &pods, &Record::default());

        assert_eq!(current, containers(&[("app", expected)]));
    }
}
