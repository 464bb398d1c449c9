//! Construction of the final result: pod states, the values that new pods get, the exit code and suggested commands.

use std::sync::Arc;

use super::cause::Cause;
use super::choose;
use super::effect::Effect;
use super::event::{Event, PodState};
use super::observation::{Observation, WorkloadSighting};
use super::outcome::{Conclusion, Ending, OldValues, PodResult, RunResult, Stop};
use super::persist::Stands;
use super::pod::{Asks, Pod, Stand};
use super::step::Rollout;
use crate::core::adopt::Progress;
use crate::core::eligibility;
use crate::core::evidence::Checks;
use crate::core::exit::Exit;
use crate::core::journal::RunSummary;
use crate::core::journal::{Entry, Fate, Intent, most_frequent};
use crate::core::persist::{Delivery, Persist};
use crate::core::pod::PodUid;
use crate::core::policy::OnDeferred;
use crate::core::refusal::Refusal;
use crate::core::resources::{ContainerResources, Resources, born_with, carries, common, set_flags};
use crate::core::startup::{StartupCheck, preflight};
use crate::core::workload::WorkloadKind;

/// The result of a process that must stop without writing to the record.
pub fn stopped(rollout: &Rollout, stop: Stop, observation: &Observation<'_>) -> RunResult {
    let lost = matches!(stop, Stop::LostLock { .. });
    let mut result = result(rollout, &Conclusion::Stopped(stop), observation);
    if lost {
        // The cached pod states predate the takeover.
        (result.pods, result.born_with) = (Vec::new(), ContainerResources::new());
    }
    result
}

pub(super) fn result(rollout: &Rollout, conclusion: &Conclusion, observation: &Observation<'_>) -> RunResult {
    let mut pods = rollout.run.intents.iter().map(|(uid, intent)| pod_result(rollout, uid, intent)).collect::<Vec<_>>();
    if let Conclusion::Ended(ending) = conclusion
        && ending.is_validated()
        && choose::takes_all(&rollout.run, &rollout.sum)
    {
        pods.extend(left_out(rollout, observation).chain(replacements(rollout, observation)));
    }
    // After a rollback, a skipped pod is at its baseline like the others.
    let validated = matches!(conclusion, Conclusion::Ended(ending) if ending.is_validated());
    let lacks = |state| matches!(state, PodState::Skipped | PodState::NotRestored);
    let is_left = |pod: &PodResult| pod.state == PodState::Foreign || validated && lacks(pod.state);
    let left = pods.iter().any(is_left) || rollout.adopting.lacks || !rollout.adopting.stays.is_empty();
    // Persistence was requested but failed.
    let adopts = rollout.run.adoption.is_some() || rollout.adopting.gives_up;
    let wants_persistence = adopts || !rollout.run.started.policy.persist.is_none();
    let persist_failed = wants_persistence && *conclusion == Conclusion::Ended(Ending::ValidatedWithoutPersistence);
    let exit = match &rollout.adopting.stop {
        _ if matches!(conclusion, Conclusion::Ended(Ending::Aborted { .. })) && !rollout.adopting.stays.is_empty() => {
            Exit::DoneExcept
        }
        Some(stop) if persist_failed => exit_of(&Conclusion::Stopped(stop.clone()), left),
        _ => match rollout.run.startup.as_ref().filter(|_| validated) {
            None | Some(StartupCheck::Passed) => exit_of(conclusion, left || persist_failed),
            Some(StartupCheck::Inconclusive { .. }) => Exit::Inconclusive,
            // The check was requested and never ran.
            Some(_) => Exit::DoneExcept,
        },
    };
    let (old_values, template) = old_values(rollout, conclusion, &pods, observation);
    let restored_policy = rollout.displaced.as_ref().filter(|displaced| displaced.stands == Stands::Back);
    let policy_sets_values = restored_policy.is_some_and(|displaced| displaced.order.mode == Persist::Pods);
    let born_with = match conclusion {
        Conclusion::Ended(_) if policy_sets_values => ContainerResources::new(),
        Conclusion::Ended(Ending::RolledBack { .. }) => template,
        Conclusion::Ended(Ending::ValidatedAwaitingPersistence)
            if rollout.run.started.policy.persist == Persist::Pods =>
        {
            ContainerResources::new()
        }
        Conclusion::Ended(_) | Conclusion::Stopped(_) => {
            born_with(&rollout.run.started.target, &current_template(rollout, observation))
        }
    };
    RunResult {
        conclusion: conclusion.clone(),
        exit_code: exit.code(),
        workload: rollout.workload.clone(),
        run: rollout.run.started.run,
        revision: rollout.run.started.revision.clone(),
        target: rollout.run.started.target.clone(),
        pods,
        checks: checks(rollout, conclusion, observation),
        startup_untested: validated && is_startup_untested(rollout, observation),
        next: next_commands(rollout, conclusion, &born_with, observation.workload),
        born_with,
        old_values,
        template_restored: rollout.adopting.is_back,
        revert_manifest_to: values_to_revert(rollout, conclusion, observation).unwrap_or_default(),
        kept_again: restored_policy.map(|displaced| displaced.order.target.clone()).unwrap_or_default(),
        preempted: rollout.run.preempted.clone(),
    }
}

fn checks(rollout: &Rollout, conclusion: &Conclusion, observation: &Observation<'_>) -> Checks {
    let summary = rollout.run.summary(rollout.run.started.run, observation.now);
    match conclusion {
        Conclusion::Ended(ending) => Checks::of(&RunSummary { ending: ending.clone(), ..summary }),
        Conclusion::Stopped(_) => Checks::of(&summary),
    }
}

fn values_to_revert(
    rollout: &Rollout,
    conclusion: &Conclusion,
    observation: &Observation<'_>,
) -> Option<ContainerResources> {
    let target = &rollout.run.started.target;
    let is_startup = matches!(conclusion.cause()?, Cause::StartupFailed(_) | Cause::StartupInconclusive { .. });
    let old = born_with(target, rollout.run.baseline_blocks().first()?);
    (is_startup && carries(&current_template(rollout, observation), target)).then_some(old)
}

fn is_startup_untested(rollout: &Rollout, observation: &Observation<'_>) -> bool {
    let run = &rollout.run;
    let template = match &run.adoption {
        Some(Progress::Begun(adoption) | Progress::Over(adoption)) => {
            adoption.had.iter().map(|(name, block)| (name.clone(), block.values())).collect()
        }
        Some(Progress::Wanted { .. }) | None => current_template(rollout, observation),
    };
    let resized = run.intents.iter().find_map(|(uid, intent)| Some((observation.pods.get(uid)?, &intent.baseline)));
    run.startup != Some(StartupCheck::Passed)
        && resized.is_some_and(|(pod, baseline)| preflight::is_untested(&run.started.target, &template, baseline, pod))
}

/// Adds the preempted pods to the final entry and event. They are counted last, when no more preemptions can occur.
pub fn tell_preempted(effects: &mut [Effect], events: &mut [Event], pods: &[String]) {
    for effect in effects {
        let Effect::Record(entries) = effect else { continue };
        for entry in entries {
            if let Entry::Ended { preempted, .. } = entry {
                *preempted = pods.to_vec();
            }
        }
    }
    for event in events {
        if let Event::Result(result) = event {
            result.preempted.retain(|pod| !pods.contains(pod));
            result.preempted.extend(pods.iter().cloned());
        }
    }
}

/// The template's values, including this run's writes that the cached workload does not show yet.
pub(super) fn current_template(rollout: &Rollout, observation: &Observation<'_>) -> ContainerResources {
    let WorkloadSighting::Present(workload) = observation.workload else { return ContainerResources::new() };
    let mut template = workload.template.clone();
    template.extend(rollout.adopting.written.clone());
    template
}

/// The recommendation as `--set` flags, with a placeholder for each value.
fn blanks(rollout: &Rollout, cause: &Cause) -> String {
    let word = if cause.is_want_of_room() { "SMALLER" } else { "OTHER" };
    let one = |(name, block): (&String, &Resources)| {
        let keys = block.present().map(|(key, _)| format!("{key}={word}")).collect::<Vec<_>>();
        format!(" --set {name}={}", keys.join(","))
    };
    rollout.run.started.target.iter().map(one).collect()
}

/// The restored values that differ from the template, and the template's values for the same keys.
fn old_values(
    rollout: &Rollout,
    conclusion: &Conclusion,
    pods: &[PodResult],
    observation: &Observation<'_>,
) -> (Vec<OldValues>, ContainerResources) {
    let (mut found, mut template_values) = (Vec::<OldValues>::new(), ContainerResources::new());
    let (Conclusion::Ended(Ending::RolledBack { .. }), WorkloadSighting::Present(_)) =
        (conclusion, observation.workload)
    else {
        return (found, template_values);
    };
    let template = current_template(rollout, observation);
    let template = template.iter().map(|(name, block)| (name.clone(), block.with_implied_requests()));
    let template = template.collect();
    let back = rollout.run.intents.values().zip(pods).filter(|(_, pod)| pod.is_back());
    for (baseline, count) in most_frequent(back.map(|(intent, _)| &*intent.baseline)) {
        let in_template = born_with(&common(&baseline, &rollout.run.started.target), &template);
        let values = common(&baseline, &in_template);
        for (name, block) in &in_template {
            template_values.entry(name.clone()).and_modify(|known| *known = known.overlaid(block)).or_insert(*block);
        }
        // Baselines may differ in keys that the recommendation does not set.
        if let Some(same) = found.iter_mut().find(|old| old.values == values) {
            same.pods += count;
        } else if !values.is_empty() {
            let left = |(_, target): &&(u32, ContainerResources)| common(target, &values) == values;
            let left_by = rollout.earlier.iter().find(left).map(|(run, _)| *run);
            found.push(OldValues { values, pods: count, left_by });
        }
    }
    found.sort_by_key(|old| std::cmp::Reverse(old.pods));
    (found, template_values)
}

fn next_commands(
    rollout: &Rollout,
    conclusion: &Conclusion,
    born_with: &ContainerResources,
    workload: &WorkloadSighting,
) -> Vec<String> {
    let delivery = workload.delivery();
    let workload = format!("{} -n {}", rollout.workload, rollout.workload.namespace);
    let command = |verb: &str| format!("kubectl kapr {verb} {workload}");
    let history = format!("kubectl kapr history {workload} --run {}", rollout.run.started.run);
    match conclusion {
        // The record was deleted with the workload.
        Conclusion::Ended(
            Ending::RolledBack { cause: Cause::WorkloadGone { .. } }
            | Ending::RollbackIncomplete { cause: Cause::WorkloadGone { .. } },
        ) => Vec::new(),
        // Replacement pods lose the values, so suggest updating the template at its source.
        Conclusion::Ended(Ending::ValidatedWithoutPersistence) => {
            let is_replica_set = rollout.workload.kind == WorkloadKind::ReplicaSet;
            let persist_verb = if is_replica_set { "export" } else { "adopt" };
            let persist_verb = if delivery.is_some() { "commit" } else { persist_verb };
            vec![command(persist_verb), command("status"), command("rollback")]
        }
        Conclusion::Ended(Ending::RollbackIncomplete { .. } | Ending::Aborted { .. }) => {
            vec![command("status"), command("rollback")]
        }
        Conclusion::Ended(Ending::ValidatedAwaitingPersistence) => {
            vec![command("persist status"), command("rollback")]
        }
        // The manifest needs the values too, unless they came from it.
        Conclusion::Ended(Ending::Persisted) if rollout.run.adoption.is_some() => {
            let commit = delivery.is_none().then(|| command("commit"));
            commit.into_iter().chain([command("status"), command("rollback")]).collect()
        }
        Conclusion::Ended(Ending::Persisted) => vec![command("persist status"), command("status")],
        // In-place resize is impossible, so only new pods can get the values.
        Conclusion::Ended(Ending::RolledBack { cause }) if cause.is_pinned() => {
            vec![format!("{}{}", command("export"), set_flags(&rollout.run.started.target)), history]
        }
        // The same values would fail again, so suggest planning others first.
        Conclusion::Ended(Ending::RolledBack { cause }) if cause.denies() => vec![
            format!("{}{}", command("plan"), blanks(rollout, cause)),
            history,
            format!(
                "kubectl kapr allow {} {} -n {}",
                rollout.workload, rollout.run.started.revision, rollout.workload.namespace
            ),
        ],
        // The template still has the failed values.
        Conclusion::Ended(Ending::RolledBack { .. }) if !rollout.adopting.stays.is_empty() => {
            let old = set_flags(&rollout.adopting.stays);
            vec![history, format!("{}{old} --persist=adopt", command("rollout"))]
        }
        // The manifest must be reverted too; `adopt` can then apply it without replacing pods.
        Conclusion::Ended(Ending::RolledBack { cause: Cause::Asked { .. } }) if delivery.is_some() => {
            let deploy_command = delivery.map_or("", Delivery::command);
            vec![history, format!("{} -- {deploy_command}", command("adopt"))]
        }
        // The restored values differ from the template, which the user may have meant to return to.
        Conclusion::Ended(Ending::RolledBack { cause: Cause::Asked { .. } }) if !born_with.is_empty() => {
            vec![history, format!("{}{}", command("rollout"), set_flags(born_with))]
        }
        Conclusion::Ended(Ending::RolledBack { .. } | Ending::Superseded { .. }) => vec![history],
        Conclusion::Stopped(Stop::LostLock { .. } | Stop::SupersedeWished { .. }) => vec![command("status")],
        Conclusion::Stopped(Stop::Inconclusive { .. }) => {
            vec![command("resume"), command("resume --skip-analysis"), command("rollback")]
        }
        Conclusion::Stopped(Stop::Interrupted { .. } | Stop::TimedOut | Stop::Refused { .. }) => {
            vec![command("resume"), command("rollback"), command("abort")]
        }
    }
}

pub(super) fn pod_result(rollout: &Rollout, uid: &PodUid, intent: &Intent) -> PodResult {
    let shown = rollout.pods.get(uid).and_then(Pod::shown);
    let (state, message) = match intent.fate {
        Fate::Foreign if !matches!(shown, Some((PodState::Gone, _))) => {
            (PodState::Foreign, shown.map(|(_, message)| message).unwrap_or_default())
        }
        // NotRestored and Gone take precedence over Skipped.
        Fate::Skipped if !matches!(shown, Some((PodState::NotRestored | PodState::Gone, _))) => {
            // An adoption also skips pods, for other reasons.
            let is_deferred =
                rollout.run.started.policy.on_deferred == OnDeferred::Skip && rollout.run.adoption.is_none();
            let message =
                if is_deferred { "stayed Deferred past --deferred-timeout" } else { "could not be resized in time" };
            (PodState::Skipped, message.to_owned())
        }
        Fate::Taken { .. } | Fate::Released | Fate::Skipped | Fate::Evicted | Fate::Foreign => {
            shown.unwrap_or((PodState::Chosen, String::new()))
        }
    };
    let before = Arc::clone(&intent.baseline);
    PodResult { name: intent.name.clone(), uid: uid.0.as_ref().into(), state, message, before }
}

/// Ready pods that the adopted template created with the values, such as the one of `--verify-startup=replace`.
fn replacements<'a>(rollout: &'a Rollout, observation: &'a Observation<'_>) -> impl Iterator<Item = PodResult> + 'a {
    let is_checked = rollout.run.adoption.is_some() && rollout.run.startup == Some(StartupCheck::Passed);
    let is_new = move |pod: &Pod| is_checked && pod.fate.is_none() && pod.seen.ready && pod.seen.asks == Asks::Target;
    let pods = rollout.pods.iter().filter(move |(_, pod)| is_new(pod)).filter_map(|(uid, _)| observation.pods.get(uid));
    pods.map(|pod| PodResult {
        name: pod.name.clone(),
        uid: pod.uid.0.as_ref().into(),
        state: PodState::Ready,
        message: "created with the values".to_owned(),
        before: Arc::default(),
    })
}

/// Existing pods that were ineligible, or were created after the last step. Pods of an older template are excluded on purpose and not listed.
fn left_out<'a>(rollout: &'a Rollout, observation: &'a Observation<'_>) -> impl Iterator<Item = PodResult> + 'a {
    // Pods created from an adopted template already have the values.
    let has_values = move |pod: &Pod| rollout.run.adoption.is_some() && pod.seen.asks == Asks::Target;
    let is_late = |pod: &Pod| pod.stand == Stand::Free && pod.fate.is_none() && pod.seen.asks != Asks::Target;
    let left = rollout
        .pods
        .iter()
        .filter(move |(_, pod)| matches!(pod.stand, Stand::Barred { .. }) && !has_values(pod) || is_late(pod));
    left.filter_map(|(uid, pod)| {
        let (view, WorkloadSighting::Present(workload)) = (observation.pods.get(uid)?, observation.workload) else {
            return None;
        };
        let started = &rollout.run.started;
        let context = eligibility::Context::of(workload, &started.policy, rollout.server_minor);
        let message = match eligibility::judge(view, &started.target, &context) {
            Err(Refusal::OlderTemplate | Refusal::TemplateUnknown) => return None,
            Err(refusal) => refusal.to_string(),
            Ok(_) if pod.stand == Stand::Free => "was created after the last step".to_owned(),
            Ok(_) => "the change could not be undone in place".to_owned(),
        };
        let (name, uid, before) = (view.name.clone(), uid.0.as_ref().into(), Arc::default());
        Some(PodResult { name, uid, state: PodState::Skipped, message, before })
    })
}

/// The exit code of a conclusion. `except` is set if some pods were skipped.
pub(super) fn exit_of(conclusion: &Conclusion, except: bool) -> Exit {
    match conclusion {
        Conclusion::Ended(Ending::Aborted { .. }) => Exit::Done,
        Conclusion::Ended(
            Ending::ValidatedWithoutPersistence
            | Ending::ValidatedAwaitingPersistence
            | Ending::Persisted
            | Ending::RolledBack { cause: Cause::Asked { .. } },
        ) => {
            if except {
                Exit::DoneExcept
            } else {
                Exit::Done
            }
        }
        Conclusion::Ended(Ending::RolledBack { cause: Cause::StartupInconclusive { .. } })
        | Conclusion::Stopped(Stop::Inconclusive { .. }) => Exit::Inconclusive,
        Conclusion::Ended(Ending::RolledBack { .. }) => Exit::RolledBack,
        Conclusion::Ended(Ending::RollbackIncomplete { .. }) => Exit::RollbackIncomplete,
        Conclusion::Stopped(Stop::Interrupted { signal: 2 }) => Exit::Interrupted,
        Conclusion::Stopped(Stop::Interrupted { .. }) => Exit::Terminated,
        Conclusion::Stopped(Stop::TimedOut) => Exit::TimedOut,
        Conclusion::Ended(Ending::Superseded { .. })
        | Conclusion::Stopped(Stop::SupersedeWished { .. } | Stop::LostLock { .. }) => Exit::HeldByAnother,
        Conclusion::Stopped(Stop::Refused { .. }) => Exit::RefusedBefore,
    }
}
