//! The invariants, and the checks that run when a run ends. `checker.rs`, `persistence.rs` and `startup.rs` check every
//! object change, `probe.rs` checks the final state, `simulation/` checks waits, and `sequence/` what
//! commands report.

use std::time::Duration;

use kapr::core::model::recommendation::steps::Share;
use serde_json::Value;
use tokio::time::Instant;

use crate::checker::{Checker, OBSERVATION_LAG};
use crate::command_line::RunResult;
use crate::pod::{Pod, difference};
use crate::record::Run;
use crate::scenario::{Action, ApiFault, PodFault, Scenario};
use crate::startup::can_start;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Invariant {
    Share,
    Unavailable,
    Budget,
    NoPreemption,
    IntentRecorded,
    KnownHarm,
    Restored,
    NoPendingResize,
    Terminates,
    WaitDeadline,
    Validated,
    Denial,
    SameResult,
    NoPanic,
    NoPodReplaced,
    NotLeftHeld,
    HoldBounded,
    TemplateRestored,
    NewPodValues,
    OldManifest,
    TrialPodIsolated,
    TrialPodFirst,
    TrialPodDeleted,
    StartupVerified,
    RolloutSucceeded,
    ResumeSucceeded,
    RollbackSucceeded,
    AbortSucceeded,
    AdoptSucceeded,
    EvictSucceeded,
    WaveOrder,
    FailureUndone,
    ChosenValues,
    RollbackStays,
    StatusAgrees,
    StopsSoon,
    SuggestionWorks,
    OtherFileStays,
    StandingValuesCommitted,
    SelectionProceeds,
    SuggestionsSettle,
    OnlyBranchValues,
    MergedValuesValidated,
    UndoRestoresDeployed,
    RequestFollowsLimit,
    RemovalNamed,
    UnhealthyNotMerged,
    OtherNamespaceNamed,
    WrongBranchStops,
    MergedAsPlanned,
    MergedCutChecked,
    PastPlays,
    UnmergedCutStaysOut,
    UndoEnds,
    UndoRestores,
    UndoLowersNothing,
    UndoCarriesNothing,
    UndoSettlesStatus,
    UndoSurvivesSync,
    UndoRepeats,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub message: String,
}

impl Invariant {
    #[expect(clippy::too_many_lines, reason = "a table with a row for each invariant")]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Share => "no more pods are resized than the step allows",
            Self::Unavailable => "kapr makes no more pods unavailable than --max-unavailable",
            Self::Budget => "kapr restarts no pod in violation of a PodDisruptionBudget",
            Self::NoPreemption => "no pod of another workload is preempted",
            Self::IntentRecorded => "a pod is patched only after the record lists it",
            Self::KnownHarm => "without --force, no pod gets a memory limit below its usage",
            Self::Restored => "after a rollback each pod has its old values, or is reported with a reason",
            Self::NoPendingResize => "no resize is left pending when a run ends, except on an unready node",
            Self::Terminates => "a run ends, or reports what it is waiting for",
            Self::WaitDeadline => "no wait exceeds its reported deadline",
            Self::Validated => "after validation every pod has the values, or is reported with a non-zero exit code",
            Self::Denial => "a revision is denied only for a failure that it can have caused",
            Self::SameResult => "an interrupted run has the same result as an uninterrupted one",
            Self::NoPanic => "nothing panics",
            Self::NoPodReplaced => "no pod is replaced, except by a requested eviction",
            Self::NotLeftHeld => "the workload is not left paused or partitioned when a command returns",
            Self::HoldBounded => "a running command holds the workload for a bounded time",
            Self::TemplateRestored => "a run that does not persist its values leaves the template as it was",
            Self::NewPodValues => "new pods get exactly the values that were persisted",
            Self::OldManifest => "after adopt, reapplying the old manifest restores the old values",
            Self::TrialPodIsolated => {
                "a trial pod exists only on request or for a limit, and is never Ready or controlled"
            }
            Self::TrialPodFirst => "no live pod or template changes before the trial pod has passed",
            Self::TrialPodDeleted => "no trial pod is left when a run ends",
            Self::StartupVerified => "values that cannot start never pass the startup check and are never kept",
            Self::RolloutSucceeded => "rollout exits 0 only if the pods are ready with the values, persisted as asked",
            Self::ResumeSucceeded => "resume exits 0 only if the command that it continues would",
            Self::RollbackSucceeded => "rollback exits 0 only if no running pod has the run's values",
            Self::AbortSucceeded => "abort exits 0 only if no resize is pending and the workload is not held",
            Self::AdoptSucceeded => "adopt exits 0 only if the template and the same ready pods have the values",
            Self::EvictSucceeded => "evict keeps to --max-unavailable, and exits 0 only if the pods are gone",
            Self::WaveOrder => "a later context starts only after the earlier one has validated the workload",
            Self::FailureUndone => "what a failed adopt changed is undone or named",
            Self::ChosenValues => "adopt and persist policy keep current values, without injected sidecars",
            Self::RollbackStays => "a Job's retry does not undo a rollback",
            Self::StatusAgrees => "status and report agree with the pods",
            Self::SuggestionWorks => "a suggested command is neither a usage error nor refused",
            Self::OtherFileStays => "a rollback by file undoes no persisted run of another file",
            Self::StandingValuesCommitted => "after commit, git has the values that stand, and no rejected ones",
            Self::SelectionProceeds => "a workload with nothing to do does not fail a selection",
            Self::SuggestionsSettle => "five suggested commands bring status --exit-code back to 0",
            Self::OnlyBranchValues => "only the branch's values are rolled out, and no stale or rejected ones",
            Self::MergedValuesValidated => "no resizable value is merged unvalidated",
            Self::UndoRestoresDeployed => "undoing a merged change restores what the deployed branch had before it",
            Self::RequestFollowsLimit => "a request that the manifest omits follows its limit, and is not written",
            Self::RemovalNamed => "adopt warns of a removed limit that it merges",
            Self::UnhealthyNotMerged => "values at which a pod was OOM-killed or evicted are not merged",
            Self::OtherNamespaceNamed => "adopt names a changed object of another namespace, and commit changes none",
            Self::MergedAsPlanned => {
                "adopt merges a branch that the plan accepts, and restarts exactly what it announces"
            }
            Self::MergedCutChecked => "status --verify examines a cut that was merged without kapr",
            Self::PastPlays => "a harmless cut can be rolled out and committed",
            Self::UnmergedCutStaysOut => "a commit on the deployed branch picks up no cut of an unmerged branch",
            Self::UndoEnds => "an undo takes at most five commands",
            Self::UndoRestores => "after an undo, git, the template and every pod have the earlier amounts",
            Self::UndoLowersNothing => "an undo lowers no value",
            Self::UndoCarriesNothing => "an undo changes only the values of the last change",
            Self::UndoSettlesStatus => "after an undo, status --exit-code exits with 0",
            Self::UndoSurvivesSync => "a sync after an undo changes nothing",
            Self::UndoRepeats => "a second rollback changes nothing",
            Self::WrongBranchStops => "a command on the wrong or an outdated branch refuses, or asks first",
            Self::StopsSoon => "after its timeout or a signal, a command starts nothing new and ends soon",
        }
    }
}

/// Whether the new values can have caused this failure.
pub fn can_cause(checker: &Checker, cause: &str) -> bool {
    let (scenario, oom_killed_at_target) = (&checker.scenario, checker.oom_killed_at_target);
    let old_values_start = checker.run.as_ref().is_some_and(|run| can_start(scenario, &run.template_before));
    // On 1.34 a resize cannot end an OOM crash loop, so kapr cannot test in place whether the old values start.
    let cannot_test_old_values = scenario.minor == 34 && scenario.change.ends_with("memory=96Mi");
    // A container that restarts at a limit below its startup memory crash-loops.
    let crash_loops =
        checker.owned().iter().any(|(_, pod)| pod.resized_by_kapr && !pod.ready && !can_start(scenario, &pod.spec));
    let has_fault = |predicate: fn(&PodFault) -> bool| {
        scenario.has(|action| matches!(action, Action::PodBehavior(fault) if predicate(fault)))
    };
    let kubelet_stops = scenario.has(|action| matches!(action, Action::StopKubelet { .. }));
    let restarts = scenario.has(|action| matches!(action, Action::RestartOnResize(_)));
    match cause {
        "Infeasible" | "DeferredTooLong" => true,
        "Refused" => scenario.has(|action| matches!(action, Action::CpuFloor)),
        "NotReplaced" => scenario.policy.evicts(),
        "ResizeFailed" => scenario.has(|action| matches!(action, Action::MemoryUsage(_))),
        "ResizeTimeout" => {
            kubelet_stops
                || has_fault(|fault| {
                    matches!(
                        fault,
                        PodFault::SlowKubelet(_)
                            | PodFault::IgnoresResize
                            | PodFault::NeverActuates
                            | PodFault::Diverges
                    )
                })
                || scenario.has(|action| matches!(action, Action::MemoryUsage(_)))
        }
        "Diverged" => has_fault(|fault| matches!(fault, PodFault::Diverges)),
        "NotReady" => {
            kubelet_stops
                || restarts
                || has_fault(|fault| matches!(fault, PodFault::UnreadyAfterResize | PodFault::CrashesAfterResize))
        }
        // An OOM kill before the resize reached the pod is unrelated.
        "Unhealthy" => {
            oom_killed_at_target || crash_loops || has_fault(|fault| matches!(fault, PodFault::CrashesAfterResize))
        }
        "StartupFailed" => {
            let may_blame_new_values = old_values_start || cannot_test_old_values;
            oom_killed_at_target || checker.startup.created_unstartable_pod && may_blame_new_values
        }
        _ => false,
    }
}

/// Compares the result with the cluster at the moment the run ends.
pub fn check_end(checker: &mut Checker, scenario: &Scenario, result: &RunResult) {
    let Some(run) = checker.run.clone().filter(|_| result.has_ended()) else { return };
    let is_undisturbed =
        |pod: &Pod| pod.resized_externally.is_none_or(|at| at.elapsed() > OBSERVATION_LAG + scenario.blackout());
    let pods = checker.owned().into_iter().map(|(uid, pod)| (uid.clone(), pod.clone())).collect::<Vec<_>>();
    let is_reported = |uid: &str| result.reported.contains(uid);
    let undisturbed = pods.iter().filter(|(_, pod)| is_undisturbed(pod)).collect::<Vec<_>>();
    // The patch of a pod on an unready node stays for the kubelet's return, and the result names the pod.
    let is_unreachable = |uid: &str, pod: &Pod| !pod.ready && !pod.container_unready && is_reported(uid);
    let pending = undisturbed
        .iter()
        .filter(|(uid, pod)| has_pending_resize(&run, uid, pod, scenario) && !is_unreachable(uid, pod));
    let describe = |pod: &Pod| format!("{}: status and spec differ: {}", pod.name, difference(&pod.status, &pod.spec));
    let mut violations = pending.map(|(_, pod)| (Invariant::NoPendingResize, describe(pod))).collect::<Vec<_>>();
    match result.outcome.as_str() {
        _ if result.is_rolled_back() => {
            for (uid, pod) in &undisturbed {
                // An unrestored template keeps creating pods with the new values. That is reported separately.
                let is_from_template = !run.selected.contains(uid) && checker.workload.template != run.template_before;
                // Another client has replaced the values of a pod that the run never selected.
                let is_overwritten = pod.resized_externally.is_some() && !contains(&pod.spec, &run.target);
                let is_exempt = is_from_template || is_overwritten && !run.selected.contains(uid);
                let Some(baseline) = run.baselines.get(uid).filter(|_| !is_exempt) else { continue };
                // A rollback keeps another client's CPU request if the run never changed that value.
                let mut expected = baseline.clone();
                if pod.resized_externally.is_some() && run.target["requests"]["cpu"].is_null() {
                    expected["requests"]["cpu"] = pod.spec["requests"]["cpu"].clone();
                }
                if (expected != pod.spec || expected != pod.status) && !is_reported(uid) {
                    let actual = if expected == pod.spec { &pod.status } else { &pod.spec };
                    let message = format!("{} differs from its baseline: {}", pod.name, difference(&expected, actual));
                    violations.push((Invariant::Restored, message));
                }
            }
        }
        // The result reports that a rolling update has replaced the pods, and does not list them.
        "ValidatedWithoutPersistence"
            if checker.first_entries.contains_key("adopting")
                && checker.workload.is_rolling
                && result.exit_code != 0 => {}
        _ if result.is_validated() => {
            // kapr may still have counted a pod that has just terminated.
            let lag = OBSERVATION_LAG + scenario.blackout();
            let just_terminated = |pod: &&Pod| pod.owned && !pod.live && pod.changed_at.elapsed() <= lag;
            let terminated = checker.pods.values().filter(just_terminated).count();
            let tolerated = outside_last_step(&run, &pods, checker.last_decision, scenario) + terminated;
            let message = check_validated(&run, &undisturbed, tolerated, checker.last_decision, result);
            violations.extend(message.map(|message| (Invariant::Validated, message)));
        }
        _ => {}
    }
    for (invariant, message) in violations {
        checker.violate(invariant, message);
    }
}

/// Whether the run left a resize that the kubelet may apply later.
fn has_pending_resize(run: &Run, uid: &str, pod: &Pod, scenario: &Scenario) -> bool {
    let Some(baseline) = run.baselines.get(uid) else { return false };
    // If status never converges, only a value that is neither the baseline nor a target is an error.
    let is_divergence = scenario.has(|action| matches!(action, Action::PodBehavior(PodFault::Diverges)))
        && is_mix_of(&pod.spec, [baseline, &run.target, &run.superseded_target]);
    let is_external = run.other_baselines.get(uid) == Some(&pod.spec) && pod.resized_externally.is_some();
    pod.resized_by_kapr && pod.resize_pending && pod.spec != pod.effective() && !is_divergence && !is_external
}

/// How many ready pods the last step does not cover. A partial step is a share of the eligible pods, and a new pod is
/// eligible only after `--min-ready`. A step of 100% waits for new pods. A pod that another client resized keeps its
/// place in the step.
fn outside_last_step(run: &Run, pods: &[(String, Pod)], decided_at: Instant, scenario: &Scenario) -> usize {
    let share = run.steps.last().copied().unwrap_or(Share::Percent(100));
    let ready = pods.iter().filter_map(|(uid, pod)| Some((uid, pod.ready_since?))).collect::<Vec<_>>();
    let is_eligible = |(uid, since): &&(&String, Instant)| {
        share == Share::Percent(100) || run.resized.contains(*uid) || *since + scenario.policy.min_ready <= decided_at
    };
    let is_unready_foreign =
        |(uid, pod): &&(String, Pod)| !pod.ready && pod.resized_externally.is_some() && run.resized.contains(uid);
    let foreign = pods.iter().filter(is_unready_foreign).count();
    ready.len() + foreign - share.of(ready.iter().filter(is_eligible).count() + foreign)
}

/// At most `tolerated` ready pods lack the values without being reported. Only pods that were ready well before
/// `decided_at` count: kapr decided the result then, but an outage can delay its write.
fn check_validated(
    run: &Run,
    pods: &[&(String, Pod)],
    tolerated: usize,
    decided_at: Instant,
    result: &RunResult,
) -> Option<String> {
    let observed = pods
        .iter()
        .filter(|(_, pod)| pod.ready && pod.ready_since.is_some_and(|since| since + 2 * OBSERVATION_LAG < decided_at));
    let lacking = observed.filter(|(_, pod)| !contains(&pod.status, &run.target)).collect::<Vec<_>>();

    let is_reported = |uid: &str| result.exit_code != 0 && result.reported.contains(uid);
    let unreported =
        lacking.iter().filter(|(uid, _)| !is_reported(uid)).map(|(_, pod)| pod.name.clone()).collect::<Vec<_>>();
    (unreported.len() > tolerated).then(|| {
        let exit = result.exit_code;
        format!("exit {exit}; ready pods lack the values but are not reported: {}", unreported.join(", "))
    })
}

/// Whether each value in `spec` comes from one of `sources`.
fn is_mix_of(spec: &Value, sources: [&Value; 3]) -> bool {
    let keys =
        ["requests", "limits"].into_iter().flat_map(|section| ["cpu", "memory"].map(|resource| (section, resource)));
    keys.into_iter()
        .all(|(section, resource)| sources.iter().any(|source| source[section][resource] == spec[section][resource]))
}

/// Whether `actual` has every value of `target`.
pub fn contains(actual: &Value, target: &Value) -> bool {
    ["requests", "limits"].into_iter().all(|section| {
        let desired = target[section].as_object().into_iter().flatten();
        desired.into_iter().all(|(resource, value)| actual[section][resource] == *value)
    })
}

/// How far a wait may exceed its reported deadline in this scenario.
pub fn wait_tolerance(scenario: &Scenario) -> Duration {
    let api_fails = scenario.has(|action| matches!(action, Action::ApiFault(ApiFault::Hang | ApiFault::Errors, _)));
    Duration::from_secs(if api_fails { 40 } else { 10 }) + scenario.blackout()
}
