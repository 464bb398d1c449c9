//! Planning an adoption, or refusing a workload that cannot be held safely.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::scene::{Scene, exact_rest};
use super::{Adoption, argo, has};
use crate::core::persist::Block;
use crate::core::resources::ContainerResources;
use crate::core::workload::WorkloadKind;

/// The result of planning.
#[derive(Clone, PartialEq, Debug)]
pub enum Begun {
    Adoption(Box<Adoption>),
    /// The controller has not observed the current generation; retry.
    NotYet,
    /// The reason, worded to follow the workload's name.
    Refused(String),
}

/// Plans to overlay `values` on the template's resources.
pub fn begin(seen: &Scene, values: &ContainerResources, until: Option<Timestamp>) -> Begun {
    let Some(template) = seen.template() else { return Begun::Refused("has a template that cannot be read".into()) };
    if seen.workload["spec"]["workloadRef"].is_object() {
        return Begun::Refused("takes its template from another workload (workloadRef): change that one".into());
    }
    let (mut want, mut had) = (BTreeMap::new(), BTreeMap::new());
    for (name, values) in values {
        let Some(block) = template.get(name) else {
            return Begun::Refused(format!("has no container {name} in its template"));
        };
        had.insert(name.clone(), block.clone());
        want.insert(name.clone(), block.with(values));
    }
    of_blocks(seen, want, had, until)
}

/// Plans to undo a finished adoption. `None` if the template no longer has its values.
pub fn undo(earlier: &Adoption, seen: &Scene) -> Option<Begun> {
    let template = seen.template().filter(|template| has(template, &earlier.want))?;
    if let Some(delivery) = template.delivery {
        let source = delivery.source();
        let why = format!(
            "is managed by {delivery}: revert the change in {source} and apply it under `kubectl kapr adopt`, which keeps the pods"
        );
        return Some(Begun::Refused(why));
    }
    Some(match of_blocks(seen, earlier.had.clone(), earlier.want.clone(), None) {
        Begun::Adoption(back) => Begun::Adoption(Box::new(Adoption { undoes: true, ..*back })),
        other @ (Begun::NotYet | Begun::Refused(_)) => other,
    })
}

fn of_blocks(
    seen: &Scene,
    want: BTreeMap<String, Block>,
    had: BTreeMap<String, Block>,
    until: Option<Timestamp>,
) -> Begun {
    if let Some(why) = unsupported_strategy(seen) {
        return Begun::Refused(format!("{why}; change its manifest instead, which replaces the pods"));
    }
    if seen.kind.has_replica_sets() && seen.is_held() {
        let resume =
            if seen.kind == WorkloadKind::Rollout { "kubectl argo rollouts resume" } else { "kubectl rollout resume" };
        return Begun::Refused(format!("is paused: `{resume}` first"));
    }
    if !seen.is_observed() {
        return Begun::NotYet;
    }
    if let Some(why) = unfinished(seen, &had) {
        return Begun::Refused(why);
    }
    let (rest, strategy) = (seen.rest(&want), seen.strategy().clone());
    let exact_rest = Some(exact_rest(seen.kind, &seen.workload["spec"]["template"], &want));
    let adoption = Adoption { want, had, strategy, rest, exact_rest, until, undoes: false };
    match argo::mismatch(seen, &adoption).or_else(|| stalled_partition(seen)) {
        Some(why) => Begun::Refused(why),
        None => Begun::Adoption(Box::new(adoption)),
    }
}

/// Only strategies that are known to keep their pods during an adoption are allowed.
fn unsupported_strategy(seen: &Scene) -> Option<String> {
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
fn stalled_partition(seen: &Scene) -> Option<String> {
    let has_partition = seen.strategy()["rollingUpdate"]["partition"].as_i64().is_some_and(|partition| partition > 0);
    (has_partition && !seen.is_complete()).then(|| {
        "has a partition and pods that are missing, not ready or terminating: wait until all are ready".to_owned()
    })
}

/// Refuses a rollout in progress: pods of an older template would count as up to date.
fn unfinished(seen: &Scene, touched: &BTreeMap<String, Block>) -> Option<String> {
    match seen.kind {
        WorkloadKind::Deployment => {
            let (template, rest) = (seen.template()?, seen.rest(touched));
            let is_one = seen.alive().count() <= 1;
            let is_current = seen.current().is_none_or(|set| set.is_of(&template, &rest, touched));
            let why = "has a rollout in progress: `kubectl rollout status` waits for it";
            (!is_one || !is_current).then(|| why.to_owned())
        }
        WorkloadKind::Rollout => {
            let why = "is in the middle of an update: `kubectl argo rollouts status` waits for it";
            (!argo::is_whole(seen)).then(|| why.to_owned())
        }
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => {
            let older = seen.outdated().map(|pod| &*pod.name).collect::<Vec<_>>();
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
#[path = "begin_tests.rs"]
mod tests;
