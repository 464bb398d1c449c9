//! Planning an adoption, or refusing a workload that cannot be held safely.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::snapshot::{WorkloadSnapshot, exact_template_digest};
use super::{Adoption, argo, has_resources};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadKind;
use crate::core::persist::ResourceBlock;

/// The result of planning.
#[derive(Clone, PartialEq, Debug)]
pub enum AdoptionPlan {
    Adoption(Box<Adoption>),
    /// The controller has not observed the current generation; retry.
    NotObserved,
    /// The reason, worded to follow the workload's name.
    Refused(String),
}

/// Plans to overlay `values` on the template's resources.
pub fn plan_adoption(seen: &WorkloadSnapshot, values: &ContainerResources, until: Option<Timestamp>) -> AdoptionPlan {
    let Some(template) = seen.template() else {
        return AdoptionPlan::Refused("has a template that cannot be read".into());
    };
    if seen.workload["spec"]["workloadRef"].is_object() {
        return AdoptionPlan::Refused("takes its template from another workload (workloadRef): change that one".into());
    }
    let (mut want, mut had) = (BTreeMap::new(), BTreeMap::new());
    for (name, values) in values {
        let Some(block) = template.get(name) else {
            return AdoptionPlan::Refused(format!("has no container {name} in its template"));
        };
        had.insert(name.clone(), block.clone());
        want.insert(name.clone(), block.with(values));
    }
    plan_change(seen, want, had, until)
}

/// Plans to undo a finished adoption. `None` if the template no longer has its values.
pub fn plan_undo(earlier: &Adoption, seen: &WorkloadSnapshot) -> Option<AdoptionPlan> {
    let template = seen.template().filter(|template| has_resources(template, &earlier.desired))?;
    if let Some(delivery) = template.managed_by {
        let source = delivery.source();
        let why = format!(
            "is managed by {delivery}: revert the change in {source} and apply it under `kubectl kapr adopt`, which keeps the pods"
        );
        return Some(AdoptionPlan::Refused(why));
    }
    Some(match plan_change(seen, earlier.previous.clone(), earlier.desired.clone(), None) {
        AdoptionPlan::Adoption(back) => AdoptionPlan::Adoption(Box::new(Adoption { is_undo: true, ..*back })),
        other @ (AdoptionPlan::NotObserved | AdoptionPlan::Refused(_)) => other,
    })
}

fn plan_change(
    seen: &WorkloadSnapshot,
    desired: BTreeMap<String, ResourceBlock>,
    previous: BTreeMap<String, ResourceBlock>,
    manifest_deadline: Option<Timestamp>,
) -> AdoptionPlan {
    if let Some(why) = unsupported_strategy(seen) {
        return AdoptionPlan::Refused(format!("{why}; change its manifest instead, which replaces the pods"));
    }
    if seen.kind.has_replica_sets() && seen.is_held() {
        let resume =
            if seen.kind == WorkloadKind::Rollout { "kubectl argo rollouts resume" } else { "kubectl rollout resume" };
        return AdoptionPlan::Refused(format!("is paused: `{resume}` first"));
    }
    if !seen.is_observed() {
        return AdoptionPlan::NotObserved;
    }
    if let Some(why) = rollout_in_progress(seen, &previous) {
        return AdoptionPlan::Refused(why);
    }
    let (template_digest, strategy) = (seen.template_digest(&desired), seen.strategy().clone());
    let exact_rest = Some(exact_template_digest(seen.kind, &seen.workload["spec"]["template"], &desired));
    let adoption = Adoption {
        desired,
        previous,
        strategy,
        template_digest,
        exact_template_digest: exact_rest,
        manifest_deadline,
        is_undo: false,
    };
    match argo::mismatch(seen, &adoption).or_else(|| stalled_partition(seen)) {
        Some(why) => AdoptionPlan::Refused(why),
        None => AdoptionPlan::Adoption(Box::new(adoption)),
    }
}

/// Only strategies that are known to keep their pods during an adoption are allowed.
fn unsupported_strategy(seen: &WorkloadSnapshot) -> Option<String> {
    let (field, supported) = match seen.kind {
        WorkloadKind::Deployment => ("strategy", ["RollingUpdate", "Recreate"]),
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => ("updateStrategy", ["RollingUpdate", "OnDelete"]),
        WorkloadKind::Rollout => return argo::unsupported_strategy(seen),
        WorkloadKind::ReplicaSet | WorkloadKind::Job => return None,
    };
    let name = seen.workload["spec"][field]["type"].as_str().filter(|name| !supported.contains(name))?;
    Some(format!("has {field} {name}, but adopt supports only {}", supported.join(" and ")))
}

/// Ordinals below a partition are created from `currentRevision`, which would keep the old values.
fn stalled_partition(seen: &WorkloadSnapshot) -> Option<String> {
    let has_partition = seen.strategy()["rollingUpdate"]["partition"].as_i64().is_some_and(|partition| partition > 0);
    (has_partition && !seen.is_complete()).then(|| {
        "has a partition and pods that are missing, not ready or terminating: wait until all are ready".to_owned()
    })
}

/// Refuses a rollout in progress: pods of an older template would count as up to date.
fn rollout_in_progress(seen: &WorkloadSnapshot, touched: &BTreeMap<String, ResourceBlock>) -> Option<String> {
    match seen.kind {
        WorkloadKind::Deployment => {
            let (template, rest) = (seen.template()?, seen.template_digest(touched));
            let is_one = seen.active_replica_sets().count() <= 1;
            let is_current = seen.current_replica_set().is_none_or(|set| set.has_template(&template, &rest, touched));
            let why = "has a rollout in progress: `kubectl rollout status` waits for it";
            (!is_one || !is_current).then(|| why.to_owned())
        }
        WorkloadKind::Rollout => {
            let why = "is in the middle of an update: `kubectl argo rollouts status` waits for it";
            (!argo::is_fully_promoted(seen)).then(|| why.to_owned())
        }
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => {
            let older = seen.outdated_pods().map(|pod| &*pod.name).collect::<Vec<_>>();
            let first = older.first()?;
            let more = if older.len() > 1 { format!(" and {} more", older.len() - 1) } else { String::new() };
            let why = match (seen.strategy()["type"].as_str(), seen.strategy()["rollingUpdate"]["partition"].as_i64()) {
                (Some("OnDelete"), _) => "its strategy OnDelete keeps them until they are deleted",
                (_, Some(1..)) => "its partition excludes them",
                _ => "`kubectl rollout status` waits for the rollout",
            };
            Some(format!("has pods of an older template ({first}{more}): {why}"))
        }
        WorkloadKind::ReplicaSet | WorkloadKind::Job => {
            Some("does not roll out template changes: put the values into its manifest".to_owned())
        }
    }
}

#[cfg(test)]
mod tests;
