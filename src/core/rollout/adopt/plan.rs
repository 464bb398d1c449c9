//! Planning an adoption, or refusing a workload that cannot be held safely.

use jiff::Timestamp;

use super::snapshot::{WorkloadSnapshot, exact_template_digest};
use super::{argo, preparation};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Hint, Program, Suggestion, hint};
use crate::core::model::workload::{HoldMethod, WorkloadKind};
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::ResourceBlocks;

/// The result of planning.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum AdoptionPlan {
    Adoption(Box<Adoption>),
    /// The controller has not observed the current generation; retry.
    NotObserved,
    /// The reason, worded to follow the workload's name.
    Refused(Hint),
}

/// Plans to overlay `values` on the template's resources.
pub(crate) fn plan_adoption(
    snapshot: &WorkloadSnapshot,
    values: &ContainerResources,
    manifest_deadline: Option<Timestamp>,
) -> AdoptionPlan {
    let Some(template) = snapshot.template() else {
        return AdoptionPlan::Refused("has a template that cannot be read".into());
    };
    if let Some(reason) = foreign_template(snapshot) {
        return AdoptionPlan::Refused(format!("{reason}: change that workload").into());
    }
    let (mut desired, mut previous) = (ResourceBlocks::new(), ResourceBlocks::new());
    for (name, container_values) in values {
        let Some(block) = template.get(name) else {
            return AdoptionPlan::Refused(format!("has no container {name} in its template").into());
        };
        previous.insert(name.clone(), block.clone());
        desired
            .insert(name.clone(), block.with_values(&container_values.without_requests_implied_by(&[block.values()])));
    }
    match (plan_change(snapshot, desired, previous, manifest_deadline), stalled_partition(snapshot)) {
        (AdoptionPlan::Adoption(_), Some(reason)) => AdoptionPlan::Refused(reason.into()),
        (plan, _) => plan,
    }
}

/// Plans to undo a finished adoption. `None` if the template no longer has its values.
pub(crate) fn plan_undo(earlier: &Adoption, snapshot: &WorkloadSnapshot) -> Option<AdoptionPlan> {
    let template = snapshot.template().filter(|template| earlier.has_reached(template))?;
    if let Some(deployer) = &template.deployer {
        let reason = format!("is managed by {}", deployer.tool).into();
        return Some(AdoptionPlan::Refused(reason));
    }
    Some(match plan_change(snapshot, earlier.previous.clone(), earlier.desired.clone(), None) {
        AdoptionPlan::Adoption(undo) => AdoptionPlan::Adoption(Box::new(Adoption { is_undo: true, ..*undo })),
        other @ (AdoptionPlan::NotObserved | AdoptionPlan::Refused(_)) => other,
    })
}

fn plan_change(
    snapshot: &WorkloadSnapshot,
    desired: ResourceBlocks,
    previous: ResourceBlocks,
    manifest_deadline: Option<Timestamp>,
) -> AdoptionPlan {
    if let Some(reason) = unsupported_strategy(snapshot) {
        return AdoptionPlan::Refused(format!("{reason}; change its manifest instead, which replaces the pods").into());
    }
    if snapshot.kind.hold_method() == Some(HoldMethod::Pause) && snapshot.is_held() {
        let resume = if snapshot.kind.is_argo_rollout() {
            Suggestion::of(Program::ArgoRollouts, "promote")
        } else {
            Suggestion::kubectl("rollout").operand("resume")
        };
        return AdoptionPlan::Refused(hint!["is paused: run `", resume, "` first"]);
    }
    if !snapshot.is_observed() {
        return AdoptionPlan::NotObserved;
    }
    if let Some(reason) = rollout_in_progress(snapshot, &previous) {
        return AdoptionPlan::Refused(reason);
    }
    let template = &snapshot.workload["spec"]["template"];
    let adoption = Adoption {
        strategy: snapshot.strategy().clone(),
        template_digest: snapshot.template_digest(&desired),
        exact_template_digest: Some(exact_template_digest(snapshot.kind, template, &desired)),
        desired,
        previous,
        manifest_deadline,
        is_undo: false,
        policies: Vec::new(),
        preparation: None,
    };
    if manifest_deadline.is_some() && snapshot.needs_preparation() {
        return plan_preparation(adoption, snapshot);
    }
    match argo::template_mismatch(snapshot, &adoption) {
        Some(reason) => AdoptionPlan::Refused(reason.into()),
        None => AdoptionPlan::Adoption(Box::new(adoption)),
    }
}

fn plan_preparation(adoption: Adoption, snapshot: &WorkloadSnapshot) -> AdoptionPlan {
    if let Some(obstacle) = snapshot.preparation_obstacle() {
        return AdoptionPlan::Refused(format!("cannot be held, and {obstacle}").into());
    }
    match preparation::plan(&adoption, snapshot) {
        Some(plan) => AdoptionPlan::Adoption(Box::new(Adoption { preparation: Some(Box::new(plan)), ..adoption })),
        None => AdoptionPlan::NotObserved,
    }
}

/// Why nothing keeps the workload's pods while its manifest is applied, however long one waits. Worded to follow its name.
pub(crate) fn never_held(snapshot: &WorkloadSnapshot) -> Option<String> {
    foreign_template(snapshot).or_else(|| unsupported_strategy(snapshot)).or_else(|| ends_hold(snapshot))
}

fn ends_hold(snapshot: &WorkloadSnapshot) -> Option<String> {
    let field = snapshot.hold_field_in_manifest().filter(|_| !snapshot.can_be_prepared())?;
    let alternative = snapshot.preparation_obstacle().map_or_default(|obstacle| format!(". Alternatively, {obstacle}"));
    Some(format!("has {field} in its manifest, which would end a hold: remove that field first{alternative}"))
}

fn foreign_template(snapshot: &WorkloadSnapshot) -> Option<String> {
    let has_reference = snapshot.workload["spec"]["workloadRef"].is_object();
    has_reference.then(|| "takes its template from another workload (workloadRef)".to_owned())
}

/// Refuses any strategy that is not known to keep its pods during an adoption.
fn unsupported_strategy(snapshot: &WorkloadSnapshot) -> Option<String> {
    let (field, supported) = match snapshot.kind {
        WorkloadKind::Deployment => ("strategy", ["RollingUpdate", "Recreate"]),
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => ("updateStrategy", ["RollingUpdate", "OnDelete"]),
        WorkloadKind::Rollout => return argo::unsupported_strategy(snapshot),
        WorkloadKind::ReplicaSet | WorkloadKind::Job | WorkloadKind::CronJob | WorkloadKind::Custom(_) => return None,
    };
    let name = snapshot.workload["spec"][field]["type"].as_str().filter(|name| !supported.contains(name))?;
    let effect = if name == "Recreate" { ", so all its pods stop together when the template changes" } else { "" };
    Some(format!("has {field} {name}{effect}; adopt supports only {}", supported.join(" and ")))
}

/// Refuses a partitioned StatefulSet whose `currentRevision` cannot advance. Ordinals below the partition are created
/// from that revision, so they would get the old values. An undo cannot wait for that, and sets the revision itself.
fn stalled_partition(snapshot: &WorkloadSnapshot) -> Option<String> {
    let has_partition = snapshot.partition().is_some_and(|partition| partition > 0);
    (has_partition && !snapshot.has_all_pods_ready()).then(|| {
        "has a partition and pods that are missing, not ready or terminating: wait until all are ready".to_owned()
    })
}

/// Refuses a rollout in progress, because pods of an older template would count as up to date. Also refuses the kinds
/// that never roll out a template change.
fn rollout_in_progress(snapshot: &WorkloadSnapshot, adopted: &ResourceBlocks) -> Option<Hint> {
    match snapshot.kind {
        WorkloadKind::Deployment => {
            let (template, digest) = (snapshot.template()?, snapshot.template_digest(adopted));
            let has_one_replica_set = snapshot.active_replica_sets().count() <= 1;
            let is_current =
                snapshot.current_replica_set().is_none_or(|set| set.has_template(&template, &digest, adopted));
            let reason = hint![
                "has a rollout in progress: wait for it with `",
                Suggestion::kubectl("rollout").operand("status"),
                "`"
            ];
            (!has_one_replica_set || !is_current).then_some(reason)
        }
        WorkloadKind::Rollout => {
            let status = Suggestion::of(Program::ArgoRollouts, "status");
            let reason = hint!["is in the middle of an update: wait for it with `", status, "`"];
            (!argo::is_fully_promoted(snapshot)).then_some(reason)
        }
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => {
            let older = snapshot.outdated_pods().map(|pod| &*pod.name).collect::<Vec<_>>();
            let names = (!older.is_empty()).then(|| name_list(older, 1))?;
            let reason = match (snapshot.strategy()["type"].as_str(), snapshot.partition()) {
                (Some("OnDelete"), _) => "with the OnDelete strategy, they stay until they are deleted".into(),
                (_, Some(1..)) => "its partition excludes them".into(),
                _ => hint!["wait for the rollout with `", Suggestion::kubectl("rollout").operand("status"), "`"],
            };
            Some(hint![format!("has pods of an older template ({names}): "), reason])
        }
        WorkloadKind::ReplicaSet | WorkloadKind::Job | WorkloadKind::CronJob | WorkloadKind::Custom(_) => {
            Some("does not roll out template changes: put the values into its manifest".into())
        }
    }
}

#[cfg(test)]
mod tests;
