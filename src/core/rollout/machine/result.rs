//! Construction of the end of a run: pod states, the values that new pods get and the exit code.

use std::sync::Arc;

use super::adopt::block_values;
use super::persist::RestoreState;
use super::pods::selection;
use super::pods::state::{NODE_NOT_READY, PodProgress, SpecMatches, TrackedRunPod};
use super::reconciler::Rollout;
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::resources::{
    ContainerResources, Setting, contains_values, restrict_to_keys, template_differences,
};
use crate::core::preflight::eligibility;
use crate::core::preflight::hazards::is_raised_since_confirmation;
use crate::core::preflight::startup;
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::journal::{Entry, PodDisposition, RecordedPod, RunSummary, most_frequent};
use crate::core::record::persist::Persist;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::record::run::policy::OnDeferred;
use crate::core::record::startup::StartupCheck;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::effect::Effect;
use crate::core::rollout::machine::health::reverts::describe_manager;
use crate::core::rollout::machine::health::unwell;
use crate::core::rollout::observation::{Observation, ObservedWorkload};
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::run_result::{OldValues, PodResult, RunEnd};

/// The result of a process that must stop without writing to the record. `may_be_held` comes from the record,
/// which may lack the last entries of `rollout`.
pub(crate) fn stopped_result(
    rollout: &Rollout,
    stop: StopReason,
    may_be_held: bool,
    observation: &Observation<'_>,
) -> RunEnd {
    let has_lost_lease = matches!(stop, StopReason::LostLease { .. });
    let mut result = result(rollout, &Conclusion::Stopped(stop), observation);
    result.holds_workload = may_be_held && !has_lost_lease;
    if has_lost_lease {
        // The cached pod states predate the takeover.
        (result.pods, result.new_pod_values) = (Vec::new(), ContainerResources::new());
    }
    result
}

pub(super) fn result(rollout: &Rollout, conclusion: &Conclusion, observation: &Observation<'_>) -> RunEnd {
    let validated = conclusion.is_validated();
    let pods = pod_results(rollout, validated, observation);
    let (old_values, template_values) = restored_and_template_values(rollout, conclusion, &pods, observation);
    let restored_policy = rollout.removed_policy.as_ref().filter(|policy| policy.state == RestoreState::Restored);
    let policy_sets_values = restored_policy.is_some_and(|policy| policy.request.mode == Persist::Pods);
    // An admission policy overrides the template's values on new pods.
    let is_overridden = policy_sets_values && matches!(conclusion, Conclusion::Ended(_));
    let new_pod_values = if is_overridden {
        ContainerResources::new()
    } else {
        new_pod_values(rollout, conclusion, template_values, observation)
    };
    let unready = Some(rollout.unready_after_rollback(observation)).filter(|pods| !pods.is_empty());
    let contradiction = unready.map(|pods| Problem::Unready { pods });
    let check_scope = CheckScope::of_run(&rollout.run);
    let owner = observation.workload.owner();
    RunEnd {
        conclusion: conclusion.clone(),
        outcome: outcome(rollout, conclusion, &pods, contradiction.is_some()),
        workload: rollout.workload.clone(),
        run: rollout.run.started.run,
        revision: rollout.run.started.revision.clone(),
        target: rollout.run.started.target.clone(),
        pods,
        checks: checks(rollout, conclusion, observation),
        startup_untested: validated && !check_scope.explains_startup() && is_startup_untested(rollout, observation),
        check_scope,
        owner,
        still_unwell: if validated { rollout.uncured_pods() } else { Vec::new() },
        unready_before_rollback: rollout.unwatched_pods(observation),
        is_overtaken: observation.workload.view().is_some_and(|view| is_raised_since_confirmation(&rollout.run, view)),
        new_pod_values,
        old_values,
        template_restored: rollout.adopting.is_restored,
        revert_manifest_to: values_to_revert(rollout, conclusion, observation).unwrap_or_default(),
        restored_persistence: restored_policy.map_or_default(|policy| policy.request.target.clone()),
        preempted: rollout.run.preempted.clone(),
        oom_kills: rollout.kills_to_report(),
        contradiction,
        is_in_template: observation.workload.view().is_some_and(|view| view.new_pods_have(&rollout.run.started.target)),
        has_several_containers: observation.workload.view().is_some_and(|view| view.template.len() > 1),
        has_kept_pods: rollout.has_kept_pods(),
        is_rolling_back: ControlAction::Resume.restores(&rollout.run),
        holds_workload: matches!(conclusion, Conclusion::Stopped(_)) && rollout.run.may_hold_workload(),
    }
}

/// `template_values` are those that differ from the restored ones.
fn new_pod_values(
    rollout: &Rollout,
    conclusion: &Conclusion,
    template_values: ContainerResources,
    observation: &Observation<'_>,
) -> ContainerResources {
    match conclusion {
        Conclusion::Ended(RunOutcome::RolledBack { .. }) => template_values,
        Conclusion::Ended(RunOutcome::ValidatedAwaitingPersistence)
            if rollout.run.started.policy.persist == Persist::Pods =>
        {
            ContainerResources::new()
        }
        Conclusion::Ended(_) | Conclusion::Stopped(_) => {
            template_differences(&rollout.run.started.target, &current_template(rollout, observation))
        }
    }
}

fn pod_results(rollout: &Rollout, is_validated: bool, observation: &Observation<'_>) -> Vec<PodResult> {
    let mut pods =
        rollout.run.pods.iter().map(|(uid, recorded)| pod_result(rollout, uid, recorded)).collect::<Vec<_>>();
    if !is_validated {
        return pods;
    }
    for (uid, pod) in rollout.run.pods.keys().zip(&mut pods) {
        let is_unreachable = rollout.pods.get(uid).is_some_and(|tracked| tracked.observed.is_node_unready);
        let is_unapplied = matches!(pod.state, PodState::Chosen | PodState::Pending | PodState::InProgress);
        // An adoption can end before it has patched the new pods that it selected.
        let is_unpatched = pod.state == PodState::Chosen && rollout.run.adoption.is_some();
        if is_unpatched || (is_unreachable && is_unapplied) {
            pod.state = PodState::Skipped;
            pod.message = String::from(if is_unreachable { NODE_NOT_READY } else { "was not resized" });
        }
    }
    if selection::covers_all_pods(&rollout.run, &rollout.counts) {
        pods.extend(unresized_pods(rollout, observation).chain(replacements(rollout, observation)));
    }
    pods
}

fn outcome(rollout: &Rollout, conclusion: &Conclusion, pods: &[PodResult], has_unready_pods: bool) -> Outcome {
    let ending = match conclusion {
        Conclusion::Ended(ending) => ending,
        Conclusion::Stopped(stop) => return Outcome::Unfinished(stop.clone()),
    };
    let has_pod = |states: &[PodState]| pods.iter().any(|pod| states.contains(&pod.state));
    let is_template_unrestored = !rollout.run.unrestored_template.is_empty();
    let is_partial = has_pod(&[PodState::Foreign])
        || rollout.adopting.has_outdated_pods
        || rollout.adopting.has_lost_pods
        || is_template_unrestored;
    let reached = |goal, is_partial| if is_partial { Outcome::Partial(goal) } else { Outcome::Done(goal) };
    let goal = match ending {
        RunOutcome::ValidatedWithoutPersistence | RunOutcome::ValidatedAwaitingPersistence => Goal::Validated,
        RunOutcome::Persisted => Goal::Persisted,
        RunOutcome::Aborted { .. } => return reached(Goal::Aborted, is_template_unrestored),
        RunOutcome::RolledBack { cause: Cause::Requested { .. } } => {
            return reached(Goal::Undone, is_partial || has_unready_pods);
        }
        RunOutcome::RolledBack { cause: Cause::StartupInconclusive { .. } } => {
            return Outcome::StartupInconclusive(Goal::Undone);
        }
        RunOutcome::RolledBack { .. } => return Outcome::Failed,
        RunOutcome::RollbackIncomplete { .. } => return Outcome::RollbackIncomplete,
        RunOutcome::Superseded { .. } => return Outcome::Superseded,
    };
    let adopts = rollout.run.adoption.is_some() || rollout.adopting.has_failed;
    let wants_persistence = adopts || !rollout.run.started.policy.persist.is_none();
    let persist_failed =
        wants_persistence && *ending == RunOutcome::ValidatedWithoutPersistence || adopts && goal != Goal::Persisted;
    // Skipped pods make only a validated run partial: after a rollback, they are at their baseline like all others.
    let lacks_values = has_pod(&[PodState::Skipped, PodState::NotRestored]);
    let is_partial = is_partial || (!rollout.uncured_pods().is_empty() && !rollout.is_only_for_unwell_pods());
    match (&rollout.adopting.deferred_stop, &rollout.run.startup) {
        // A stop that was deferred during the adoption explains why the values were not persisted.
        (Some(stop), _) if persist_failed => Outcome::StoppedWhilePersisting(stop.clone()),
        // `adopt` was asked to keep the raise as it is.
        _ if rollout.run.started.is_outgrown() && rollout.run.first_ended.is_none() => Outcome::Outgrown,
        (_, None | Some(StartupCheck::Passed)) => reached(goal, is_partial || lacks_values || persist_failed),
        (_, Some(StartupCheck::Inconclusive { .. })) => Outcome::StartupInconclusive(goal),
        // The check was requested and never ran.
        (_, Some(_)) => Outcome::Unchecked(goal),
    }
}

fn checks(rollout: &Rollout, conclusion: &Conclusion, observation: &Observation<'_>) -> Checks {
    let summary = rollout.run.summary(rollout.run.started.run, observation.now);
    match conclusion {
        Conclusion::Ended(outcome) => Checks::of(&RunSummary { outcome: outcome.clone(), ..summary }),
        Conclusion::Stopped(_) => Checks::of_current(&rollout.run),
    }
}

/// The old values that the manifest must be reverted to, if the startup check did not pass and the template still has
/// the target values.
fn values_to_revert(
    rollout: &Rollout,
    conclusion: &Conclusion,
    observation: &Observation<'_>,
) -> Option<ContainerResources> {
    let target = &rollout.run.started.target;
    let is_startup_cause = matches!(conclusion.cause()?, Cause::StartupFailed(_) | Cause::StartupInconclusive { .. });
    let old = template_differences(target, rollout.run.distinct_baselines().first()?);
    (is_startup_cause && current_template(rollout, observation).gives_all(target)).then_some(old)
}

/// Whether the run lowered a limit that no container has started with. One of its pods stands for all.
fn is_startup_untested(rollout: &Rollout, observation: &Observation<'_>) -> bool {
    let run = &rollout.run;
    let old_template = match &run.adoption {
        Some(AdoptionState::InProgress(adoption) | AdoptionState::Finished(adoption)) => {
            block_values(&adoption.previous)
        }
        Some(AdoptionState::Requested { .. }) | None => current_template(rollout, observation),
    };
    let target = &run.started.target;
    let first_pod = run.pods.iter().find_map(|(uid, recorded)| Some((observation.pods.get(uid)?, &recorded.baseline)));
    run.startup != Some(StartupCheck::Passed)
        && first_pod.is_some_and(|(pod, baseline)| startup::is_untested(target, &old_template, baseline, pod))
}

/// Adds the preempted pods to the final entry and to the end. They are counted last, when no more preemptions can occur.
pub(crate) fn add_preempted(effects: &mut [Effect], end: &mut RunEnd, pods: &[String]) {
    for effect in effects {
        let Effect::Record(entries) = effect else { continue };
        for entry in entries {
            if let Entry::Ended { preempted, .. } = entry {
                *preempted = pods.to_vec();
            }
        }
    }
    end.preempted.retain(|pod| !pods.contains(pod));
    end.preempted.extend(pods.iter().cloned());
}

/// The template's values, including this run's writes that the cached workload does not show yet.
pub(super) fn current_template(rollout: &Rollout, observation: &Observation<'_>) -> ContainerResources {
    let ObservedWorkload::Present(workload) = observation.workload else { return ContainerResources::new() };
    let mut template = workload.template.clone();
    template.extend(rollout.adopting.written.clone());
    template
}

/// The restored values that differ from the template, and the template's values for the same keys.
fn restored_and_template_values(
    rollout: &Rollout,
    conclusion: &Conclusion,
    pods: &[PodResult],
    observation: &Observation<'_>,
) -> (Vec<OldValues>, ContainerResources) {
    let (mut groups, mut template_values) = (Vec::<OldValues>::new(), ContainerResources::new());
    let (Conclusion::Ended(RunOutcome::RolledBack { .. }), ObservedWorkload::Present(_)) =
        (conclusion, observation.workload)
    else {
        return (groups, template_values);
    };
    let template = current_template(rollout, observation);
    let template = template.iter().map(|(name, resources)| (name.clone(), resources.with_implied_requests()));
    let template = template.collect();
    let restored = rollout.run.pods.values().zip(pods).filter(|(_, pod)| pod.counts_as_restored());
    for (baseline, count) in most_frequent(restored.map(|(recorded, _)| &*recorded.baseline)) {
        let differences = template_differences(&restrict_to_keys(&baseline, &rollout.run.started.target), &template);
        let values = restrict_to_keys(&baseline, &differences);
        for (name, resources) in &differences {
            template_values
                .entry(name.clone())
                .and_modify(|known| *known = known.overlaid(resources))
                .or_insert(*resources);
        }
        // Baselines may differ in keys that the recommendation does not set.
        if let Some(same) = groups.iter_mut().find(|old| old.values == values) {
            same.pods += count;
        } else if !values.is_empty() {
            let left_by = rollout
                .history
                .runs
                .iter()
                .rfind(|run| run.leaves_values() && contains_values(&run.started.target, &values));
            let left_by = left_by.map(|run| run.started.run);
            groups.push(OldValues { values, pods: count, left_by });
        }
    }
    groups.sort_by_key(|old| std::cmp::Reverse(old.pods));
    (groups, template_values)
}

pub(super) fn pod_result(rollout: &Rollout, uid: &PodUid, recorded: &RecordedPod) -> PodResult {
    let observed = rollout.pods.get(uid).and_then(TrackedRunPod::state_and_message);
    let (state, message) = match recorded.disposition {
        PodDisposition::Foreign if !matches!(observed, Some((PodState::Gone, _))) => {
            (PodState::Foreign, observed.map_or_default(|(_, message)| message))
        }
        // NotRestored and Gone take precedence over Skipped.
        PodDisposition::Skipped if !matches!(observed, Some((PodState::NotRestored | PodState::Gone, _))) => {
            // An adoption also skips pods, for other reasons.
            let is_deferred =
                rollout.run.started.policy.on_deferred == OnDeferred::Skip && rollout.run.adoption.is_none();
            let message = if recorded.is_from_adoption {
                "was created since the run, and is back at its old values"
            } else if is_deferred {
                "stayed Deferred past --deferred-timeout"
            } else {
                "could not be resized in time"
            };
            (PodState::Skipped, message.to_owned())
        }
        PodDisposition::Selected { .. }
        | PodDisposition::Superseded
        | PodDisposition::Skipped
        | PodDisposition::Evicted
        | PodDisposition::Foreign => observed.unwrap_or((PodState::Chosen, String::new())),
    };
    let baseline = Arc::clone(&recorded.baseline);
    PodResult { name: recorded.name.clone(), uid: uid.0.as_ref().into(), state, message, baseline }
}

/// Ready pods that were created from the adopted template, such as the replacement of `--verify-startup=replace`.
/// Listed only if the startup check passed.
fn replacements<'a>(rollout: &'a Rollout, observation: &'a Observation<'_>) -> impl Iterator<Item = PodResult> + 'a {
    let passed_startup = rollout.run.adoption.is_some() && rollout.run.startup == Some(StartupCheck::Passed);
    let is_new = move |pod: &TrackedRunPod| {
        passed_startup && pod.disposition.is_none() && pod.observed.ready && pod.observed.spec == SpecMatches::Target
    };
    let pods = rollout.pods.iter().filter(move |(_, pod)| is_new(pod)).filter_map(|(uid, _)| observation.pods.get(uid));
    pods.map(|pod| PodResult {
        name: pod.name.clone(),
        uid: pod.uid.0.as_ref().into(),
        state: PodState::Ready,
        message: "created with the values".to_owned(),
        baseline: Arc::default(),
    })
}

/// Existing pods that were ineligible, or were created after the last step. Pods of an older template are excluded on
/// purpose and not listed.
fn unresized_pods<'a>(rollout: &'a Rollout, observation: &'a Observation<'_>) -> impl Iterator<Item = PodResult> + 'a {
    // Pods created from an adopted template already have the values.
    let has_values =
        move |pod: &TrackedRunPod| rollout.run.adoption.is_some() && pod.observed.spec == SpecMatches::Target;
    let is_late = |pod: &TrackedRunPod| {
        pod.progress == PodProgress::Eligible && pod.disposition.is_none() && pod.observed.spec != SpecMatches::Target
    };
    let unresized = rollout.pods.iter().filter(move |(_, pod)| {
        (matches!(pod.progress, PodProgress::Ineligible { .. }) && !has_values(pod)) || is_late(pod)
    });
    let is_adopted = rollout.run.outcome() == Some(&RunOutcome::Persisted) && rollout.run.adoption.is_some();
    let adopted = is_adopted.then(|| rollout.template_target(observation));
    unresized.filter_map(move |(uid, pod)| {
        let (view, ObservedWorkload::Present(workload)) = (observation.pods.get(uid)?, observation.workload) else {
            return None;
        };
        if let Some(raise) = rollout.run.raised_by_hand(view) {
            return Some(raised_pod(view, &raise));
        }
        // It lacks only the values of injected containers, which are not adopted.
        if adopted.as_ref().is_some_and(|values| contains_values(&view.desired_of(values.keys()), values)) {
            return None;
        }
        let started = &rollout.run.started;
        let context = eligibility::EligibilityContext::of(
            workload,
            &started.policy,
            unwell::treatment(&rollout.run, view),
            rollout.server_minor,
        );
        let message = match eligibility::check_eligibility(view, &started.target, &context) {
            Err(IneligibleReason::OlderTemplate | IneligibleReason::TemplateUnknown) => return None,
            Err(_) if view.is_node_unready => NODE_NOT_READY.to_owned(),
            Err(reason) => reason.to_string(),
            Ok(_) if pod.observed.is_spared => {
                "was not resized, because a pod has gone down with the values".to_owned()
            }
            Ok(_) if started.task.is_stuck(uid) => "was not restored".to_owned(),
            Ok(_) if pod.progress == PodProgress::Eligible => "was created after the last step".to_owned(),
            Ok(_) => "the change could not be undone in place".to_owned(),
        };
        let (name, uid, baseline) = (view.name.clone(), uid.0.as_ref().into(), Arc::default());
        Some(PodResult { name, uid, state: PodState::Skipped, message, baseline })
    })
}

fn raised_pod(view: &PodView, Setting { slot, amount }: &Setting) -> PodResult {
    let manager = describe_manager(view.resized_by.as_deref());
    let message = format!("{manager} set container {} {} to {}", slot.container, slot.key, slot.key.exact(*amount));
    PodResult {
        name: view.name.clone(),
        uid: view.uid.0.as_ref().into(),
        state: PodState::Foreign,
        message,
        baseline: Arc::default(),
    }
}
