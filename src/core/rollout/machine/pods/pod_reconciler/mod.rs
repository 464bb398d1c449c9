//! Reconciliation of a single pod: derive its progress from the observed status, then apply the health checks and
//! timeouts in `transitions`. Independent of all other pods.

mod transitions;

use std::time::Duration;

use crate::core::base::time::{ConnectedInstant, Deadlines};
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::pod::pod_health;
use crate::core::model::pod::resize::{self, ResizeState};
use crate::core::model::pod::{ContainerView, PodPhase, PodUid, PodView, has_older_template};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::core::preflight::eligibility;
use crate::core::preflight::plan;
use crate::core::record::evidence::restarting::is_due_to_exit;
use crate::core::record::journal::{PodDisposition, RecordedPod, Run, RunSummary, Stage};
use crate::core::rollout::baseline::baseline_of;
use crate::core::rollout::machine::health::unwell;
use crate::core::rollout::machine::health::{readiness, recovery, rescue, reverts};
use crate::core::rollout::machine::pods::desired::{causes_restart, check_not_foreign, desired_resources};
use crate::core::rollout::machine::pods::state::{PodFacts, PodGoal, PodProgress, SpecMatches, TrackedRunPod};
use crate::core::rollout::observation::ObservedWorkload;

/// Minimum ready time of a restarted container, because a crash-looping one is also briefly ready.
const MIN_READY_AFTER_RESTART: Duration = Duration::from_secs(10);

/// Inputs shared by all pods in one reconcile.
#[derive(Clone, Copy)]
pub(crate) struct PodReconciler<'a> {
    pub run: &'a Run,
    pub earlier_runs: &'a [RunSummary],
    /// No further healthy pod may be selected.
    pub spares_healthy_pods: bool,
    pub workload: &'a ObservedWorkload,
    pub now: ConnectedInstant,
    pub wall_now: jiff::Timestamp,
    pub server_minor: u32,
}

/// The pod's next state, or `None` if it is gone and the run never selected it.
pub(crate) fn reconcile_pod(
    reconciler: PodReconciler<'_>,
    uid: &PodUid,
    view: Option<&PodView>,
    previous: Option<&TrackedRunPod>,
) -> Option<TrackedRunPod> {
    let has_goal = |recorded: &&RecordedPod| {
        recorded.disposition != PodDisposition::Superseded || reconciler.restores_superseded()
    };
    let Some(recorded) = reconciler.run.pods.get(uid).filter(has_goal) else {
        let view = view.filter(|view| view.is_live())?;
        return Some(reconciler.reconcile_unselected(uid, view, previous));
    };
    let mut pod = reconciler.with_current_goal(recorded, previous);
    let was_node_unready = pod.observed.is_node_unready;
    let earlier_restarts = pod.observed.restarts;
    if let Some(view) = view {
        pod.needs_restart = causes_restart(reconciler.run, recorded, view);
        let stays_unwell = pod.observed.stays_unwell && !view.is_ready();
        pod.observed = PodFacts { stays_unwell, ..reconciler.observe(Some(recorded), view) };
        pod.node.clone_from(&view.node);
    }
    // A quick restart may never show as a loss of readiness.
    let has_just_crashed = pod.observed.has_crashed_again && pod.observed.restarts > earlier_restarts;
    if has_just_crashed && pod.goal == PodGoal::Target && matches!(pod.progress, PodProgress::AtTarget { .. }) {
        pod.progress = PodProgress::AtTarget { ready_since: None, awaiting_ready_since: Some(reconciler.now) };
    }
    let progress = reconciler.observed_progress(recorded, view, &pod);
    if !progress.is_same_state(&pod.progress) {
        pod.since = reconciler.now;
    }
    // Time spent Deferred does not count toward the resize timeout.
    if pod.progress.is_deferred() && !progress.is_deferred() {
        pod.attempt_started = None;
    }
    if matches!(progress, PodProgress::Resizing(_)) {
        pod.attempt_started.get_or_insert(reconciler.now);
    }
    let awaited_kubelet = matches!(pod.progress, PodProgress::Resizing(_)) && is_resize_unstarted(&pod.progress);
    if awaited_kubelet && !is_resize_unstarted(&progress) {
        pod.accepted_at = Some(reconciler.now);
    }
    let was_ready = matches!(pod.progress, PodProgress::AtTarget { ready_since: Some(_), .. });
    let is_unready = matches!(progress, PodProgress::AtTarget { ready_since: None, .. });
    if was_ready && is_unready && !is_unwell(recorded, &pod) && view.and_then(readiness::unready_container).is_some() {
        pod.losses.at_target = pod.losses.at_target.saturating_add(1);
    }
    pod.progress = progress;
    if pod.goal == PodGoal::Target && (was_node_unready || pod.observed.is_node_unready) {
        pod.restart_timeouts(reconciler.now);
        pod.had_unready_node = true;
    }
    if let Some(view) = view
        && pod.goal == PodGoal::Target
        && reconciler.restart_predates_resize(recorded, view, &pod)
    {
        pod.observed.restarted_early = pod_health::restart_counts(view) != recorded.restarts;
    }

    let pod = reconciler.evaluate(recorded, view, pod);
    let is_abandoned =
        matches!((&pod.goal, &pod.progress), (PodGoal::RestoreAbandoned(_), PodProgress::NotRestored(_)));
    if is_abandoned && !pod.skips_kept_increases && !reconciler.run.started.kept.is_empty() {
        let (goal, progress) = (PodGoal::Baseline, PodProgress::NEEDS_FIRST_PATCH);
        let retry = TrackedRunPod { goal, progress, skips_kept_increases: true, attempt_started: None, ..pod };
        return reconcile_pod(reconciler, uid, view, Some(&retry));
    }
    Some(pod)
}

impl PodReconciler<'_> {
    /// Whether a restart reported now is attributed to the old values.
    fn restart_predates_resize(&self, recorded: &RecordedPod, view: &PodView, pod: &TrackedRunPod) -> bool {
        let may_lag = matches!(
            pod.progress,
            PodProgress::Resizing(_) | PodProgress::AtTarget { awaiting_ready_since: Some(_), .. }
        ) && pod.accepted_at.is_some_and(|at| {
            let age = self.now.since(at);
            age < recovery::STATUS_LAG && !rescue::was_killed_within(self.run, view, age, self.wall_now)
        });
        let has_old_limit = matches!(pod.progress, PodProgress::Resizing(_)) && rescue::awaits_rescue(self.run, view);
        is_resize_unstarted(&pod.progress)
            || has_old_limit
            || may_lag && recovery::is_recovering(self.run, recorded, view)
    }

    /// Whether pods of a superseded run must be restored now. They keep their values until a step selects them, to
    /// avoid shrinking only to grow again. Those that no step selects are restored after the last step.
    fn restores_superseded(&self) -> bool {
        self.run.is_rolling_back() || matches!(self.run.stage, Stage::Stepping { step } if step > self.run.last_step())
    }

    fn goal(&self, recorded: &RecordedPod, previous: Option<&TrackedRunPod>) -> PodGoal {
        match (&self.run.stage, previous.map(|pod| &pod.goal)) {
            // A pod whose restore was abandoned is not retried.
            (_, Some(goal @ PodGoal::RestoreAbandoned(_)))
                if self.run.is_rolling_back() || !recorded.disposition.is_selected() =>
            {
                goal.clone()
            }
            (Stage::RollingBack { is_abort: true, .. }, _) => PodGoal::Current,
            (Stage::RollingBack { .. }, _) => PodGoal::Baseline,
            _ if recorded.disposition.is_selected() => PodGoal::Target,
            _ => PodGoal::Baseline,
        }
    }

    /// The pod with its current goal. Progress toward a different goal is discarded.
    fn with_current_goal(&self, recorded: &RecordedPod, previous: Option<&TrackedRunPod>) -> TrackedRunPod {
        let (disposition, goal) = (Some(recorded.disposition), self.goal(recorded, previous));
        let Some(pod) = previous else {
            return TrackedRunPod::new(disposition, goal, PodProgress::NEEDS_FIRST_PATCH, self.now);
        };
        if pod.goal == goal {
            return TrackedRunPod { disposition, ..pod.clone() };
        }
        let progress = match (&pod.progress, &goal) {
            (PodProgress::PatchSent { tries, .. }, _) => PodProgress::PatchSent { tries: *tries, goal_changed: true },
            // An abort leaves a resized pod as it is, and a foreign pod stays foreign.
            (PodProgress::AtTarget { .. }, PodGoal::Current) | (PodProgress::Foreign(_), _) => pod.progress.clone(),
            _ => PodProgress::NEEDS_FIRST_PATCH,
        };
        let TrackedRunPod { lost_patch_until, eviction, mutated, losses, .. } = *pod;
        let next = TrackedRunPod::new(disposition, goal, progress, self.now);
        TrackedRunPod { lost_patch_until, eviction, mutated, losses, ..next }
    }

    fn observe(&self, recorded: Option<&RecordedPod>, view: &PodView) -> PodFacts {
        let has_resize_condition = view.resize_in_progress.is_some() || view.resize_pending.is_some();
        let resize_outstanding = view.has_unobserved_spec() || has_resize_condition;
        let spec_has = |values: &ContainerResources| {
            let container_has = |name: &String, resources: &Resources| {
                view.containers
                    .get(name.as_str())
                    .is_some_and(|container| resources.changes_from(&container.desired).is_empty())
            };
            values.iter().all(|(name, resources)| container_has(name, resources))
        };
        let spec = if spec_has(&self.run.started.target) {
            SpecMatches::Target
        } else if recorded.is_some_and(|recorded| spec_has(&baseline_of(self.run, recorded, view))) {
            SpecMatches::Baseline
        } else {
            SpecMatches::Other
        };
        let old_template = match self.workload {
            ObservedWorkload::Present(workload) => has_older_template(view, workload.current_template()),
            ObservedWorkload::Gone(_) => true,
        };
        // An earlier resize may still be in progress beside an Infeasible one.
        let is_infeasible = !view.has_unobserved_spec()
            && view.resize_in_progress.is_none()
            && view.resize_pending.as_ref().is_some_and(|pending| &*pending.reason == "Infeasible");
        PodFacts {
            ready: view.is_ready(),
            is_node_unready: view.is_node_unready,
            restarts: view.containers.values().map(|container| container.restart_count).sum(),
            resize_outstanding,
            restart_pending: resize_outstanding && !is_infeasible && has_unapplied_restart(view),
            old_template,
            restarted_early: false,
            is_recovering: false,
            stays_unwell: false,
            is_down_since_resize: false,
            is_spared: false,
            has_crashed_again: recorded.is_some_and(|recorded| unwell::has_crashed_again(self.run, recorded, view)),
            has_outgrown: self.run.started.oom_kills_of(&view.uid).iter().any(|kill| kill.is_at_new_limit),
            spec,
        }
    }

    /// Whether a step may select the pod, as far as the pod alone shows.
    fn eligibility(&self, uid: &PodUid, view: &PodView) -> PodProgress {
        match self.workload {
            ObservedWorkload::Gone(_) => PodProgress::Ineligible { temporary: false },
            ObservedWorkload::Present(_) if self.run.raised_by_hand(view).is_some() => {
                PodProgress::Ineligible { temporary: false }
            }
            // A superseded run already checked the pod's eligibility and recorded its baseline. The pod must still be
            // running: that run's rollback may have recorded a replacement that never started, and no kubelet would
            // resize such a pod.
            ObservedWorkload::Present(_) if self.run.pods.contains_key(uid) && view.phase == PodPhase::Running => {
                PodProgress::Eligible
            }
            ObservedWorkload::Present(workload) => {
                let started = &self.run.started;
                let context = eligibility::EligibilityContext::of(
                    workload,
                    &started.policy,
                    unwell::treatment(self.run, view),
                    self.server_minor,
                );
                // Pods created after the plan get the same checks: an irreversible change needs `--allow-one-way`.
                let is_irreversible = || {
                    let (current, target) = (view.desired_of(started.target.keys()), &started.target);
                    !started.policy.allow_one_way
                        && !plan::irreversible_changes(view, &current, target, self.server_minor).is_empty()
                };
                match eligibility::check_eligibility(view, &started.target, &context) {
                    Ok(_) if is_irreversible() => PodProgress::Ineligible { temporary: false },
                    // The restart would otherwise be attributed to this run.
                    Ok(_) if awaits_restart(view) => PodProgress::Ineligible { temporary: true },
                    Ok(_) => PodProgress::Eligible,
                    Err(reason) => PodProgress::Ineligible { temporary: is_temporary(&reason) },
                }
            }
        }
    }

    fn spares(&self, view: &PodView) -> bool {
        self.spares_healthy_pods && view.is_ready() && !is_due_to_exit(self.earlier_runs, view, self.wall_now)
    }

    fn reconcile_unselected(&self, uid: &PodUid, view: &PodView, previous: Option<&TrackedRunPod>) -> TrackedRunPod {
        let progress = self.eligibility(uid, view);
        let is_spared = progress == PodProgress::Eligible && self.spares(view);
        let progress = if is_spared { PodProgress::Ineligible { temporary: false } } else { progress };

        let mut deadlines = Deadlines::at(self.now);
        let min_ready = self.run.started.policy.min_ready;
        let has_restarted = pod_health::restart_counts(view).values().any(|count| *count > 0);
        let required_ready_time = if has_restarted { min_ready.max(MIN_READY_AFTER_RESTART) } else { min_ready };
        let recorded = self.run.pods.get(uid);
        let observed = PodFacts { is_spared, ..self.observe(recorded, view) };
        // Pods of a superseded run are exempt: that run's resize may have restarted them.
        let is_untouched = recorded.is_none() && observed.spec != SpecMatches::Target;
        let must_settle = is_untouched && view.is_ready() && !rescue::awaits_rescue(self.run, view);
        let starting =
            previous.filter(|pod| pod.progress == PodProgress::Ineligible { temporary: true } && must_settle);
        let ready_since = starting
            .filter(|_| progress == PodProgress::Eligible)
            .map(|pod| pod.starting_ready_since.unwrap_or(self.now));
        // A pod that was observed starting must stay ready before it becomes eligible.
        let starting_ready_since = ready_since.filter(|since| !deadlines.has_elapsed(*since, required_ready_time));
        let progress =
            if starting_ready_since.is_some() { PodProgress::Ineligible { temporary: true } } else { progress };
        let since = previous.filter(|pod| pod.progress == progress).map_or(self.now, |pod| pod.since);
        let disposition = recorded.map(|recorded| recorded.disposition);
        let needs_restart = recorded.is_some_and(|recorded| causes_restart(self.run, recorded, view));
        let mut pod = TrackedRunPod::new(disposition, PodGoal::Unchanged, progress, self.now);
        if let Some(previous) = previous.filter(|_| is_untouched) {
            let lost_readiness = previous.observed.ready && !observed.ready;
            pod.losses.before_resize = previous.losses.before_resize.saturating_add(lost_readiness.into());
            let was_ever_ready = previous.observed.ready || previous.losses.before_resize > 0;
            let has_restarted = was_ever_ready && observed.restarts > previous.observed.restarts;
            pod.restarted_at = if has_restarted { Some(self.now) } else { previous.restarted_at };
        }
        self.with_availability(TrackedRunPod { since, starting_ready_since, needs_restart, observed, ..pod }, deadlines)
    }

    /// The progress implied by the pod's spec and status, ignoring timeouts.
    fn observed_progress(&self, recorded: &RecordedPod, view: Option<&PodView>, pod: &TrackedRunPod) -> PodProgress {
        let Some(view) = view else { return PodProgress::Gone("the pod is gone") };
        if let Some(reason) = view.gone_reason() {
            return PodProgress::Gone(reason);
        }
        if recorded.disposition == PodDisposition::Foreign {
            return if let PodProgress::Foreign(_) = &pod.progress {
                pod.progress.clone()
            } else {
                PodProgress::Foreign("another client changed its resources".into())
            };
        }
        if let PodProgress::PatchSent { .. }
        | PodProgress::Failed(..)
        | PodProgress::DoesNotFit { .. }
        | PodProgress::NotRestored(_) = &pod.progress
        {
            // Wait for the pending response. A final state holds until the goal changes.
            return pod.progress.clone();
        }
        if !pod.mutated
            && let Err(why) = check_not_foreign(self.run, recorded, view)
        {
            return PodProgress::Foreign(why.into());
        }
        let desired = desired_resources(self.run, recorded, view, pod, self.server_minor);
        if let PodGoal::Current | PodGoal::RestoreAbandoned(_) = &pod.goal {
            return if resize::spec_difference(view, &desired).is_some() {
                needs_patch(&pod.progress)
            } else if let PodGoal::RestoreAbandoned(why) = &pod.goal {
                PodProgress::NotRestored(why.clone())
            } else if resize::shows_withdrawn_resize(view) && !view.is_node_unready {
                // Until the kubelet has seen the withdrawal, it may still apply the resize.
                PodProgress::Resizing(ResizeState::Pending)
            } else {
                self.at_target(recorded, view, &pod.progress)
            };
        }
        let state = resize::classify(view, &desired);
        // The spec differs from `desired`: the pod is not patched yet, or its resize was reverted.
        if let ResizeState::Foreign(_) = state {
            let had_values = matches!(pod.progress, PodProgress::Resizing(_) | PodProgress::AtTarget { .. })
                || recorded.ready_at_target.is_some();
            // During a rollback, revert our own values every time they appear: a lost patch may have been applied late.
            if !had_values || pod.goal != PodGoal::Target {
                return needs_patch(&pod.progress);
            }
            let writer = reverts::describe_manager(view.resized_by.as_deref());
            return PodProgress::Foreign(format!("{writer} reverted the resize").into());
        }
        // An unrelated spec change makes `observedGeneration` lag again, although the values are still applied.
        let generation_lags = state == ResizeState::Pending && matches!(pod.progress, PodProgress::AtTarget { .. });
        // A container that these values cannot keep running has them even while it is stopped.
        let is_oom_recovery = recovery::is_recovering(self.run, recorded, view);
        let was_crash_looping = if is_oom_recovery { pod.goal == PodGoal::Baseline } else { is_unwell(recorded, pod) };
        let may_be_stopped = was_crash_looping || pod.observed.has_outgrown || self.run.is_undoing_on_request();
        let has_values = may_be_stopped && resize::kubelet_reports(view, &desired);
        if state == ResizeState::Applied || has_values || (generation_lags && resize::runs_with(view, &desired)) {
            self.at_target(recorded, view, &pod.progress)
        } else {
            PodProgress::Resizing(state)
        }
    }

    /// The state of a pod that has its values, carrying over its readiness timers.
    fn at_target(&self, recorded: &RecordedPod, view: &PodView, previous: &PodProgress) -> PodProgress {
        // A change of state would reset `since`, and an unready restored pod would never stop counting as unavailable.
        if *previous == PodProgress::Restored {
            return PodProgress::Restored;
        }
        let now = self.now;
        let (ready_since, awaiting_ready_since) =
            if let PodProgress::AtTarget { ready_since, awaiting_ready_since } = previous {
                (*ready_since, *awaiting_ready_since)
            } else if is_recorded_ready(recorded, view) {
                // After a resume, rely on the record that the pod was ready for long enough.
                (Some(now), None)
            } else {
                (None, Some(now))
            };
        if view.is_ready() {
            PodProgress::AtTarget { ready_since: ready_since.or(Some(now)), awaiting_ready_since }
        } else {
            PodProgress::AtTarget { ready_since: None, awaiting_ready_since: awaiting_ready_since.or(Some(now)) }
        }
    }

    /// Sets `unavailable` and the pod's next deadline.
    fn with_availability(&self, mut pod: TrackedRunPod, mut deadlines: Deadlines) -> TrackedRunPod {
        let was_down_anyway = pod.observed.stays_unwell && !pod.observed.has_crashed_again;
        pod.unavailable = pod.needs_restart
            && !pod.observed.is_node_unready
            && !was_down_anyway
            && self.is_unavailable(&pod, &mut deadlines);
        pod.deadline = deadlines.next();
        pod
    }

    /// Whether a restart caused by this run or a superseded one makes the pod unavailable, or is about to. A pod with
    /// no resize in flight that stays unready beyond the timeout is assumed to have another cause.
    fn is_unavailable(&self, pod: &TrackedRunPod, deadlines: &mut Deadlines) -> bool {
        let policy = &self.run.started.policy;
        match pod.progress {
            PodProgress::PatchSent { .. } | PodProgress::Resizing(_) => true,
            // The kubelet may still apply an earlier patch, which would restart a container.
            PodProgress::NeedsPatch { .. } => {
                !pod.observed.ready || (pod.observed.restart_pending && pod.observed.spec != SpecMatches::Baseline)
            }
            PodProgress::AtTarget { .. } | PodProgress::Failed(..) => !pod.observed.ready,
            PodProgress::Eligible
            | PodProgress::Ineligible { .. }
            | PodProgress::Restored
            | PodProgress::NotRestored(_)
            | PodProgress::Foreign(_) => {
                // The kubelet may still apply the resize of a superseded run.
                let is_about_to_restart = pod.progress == PodProgress::Eligible && pod.observed.restart_pending;
                (!pod.observed.ready || is_about_to_restart)
                    && !deadlines.has_elapsed(pod.since, policy.resize_timeout.saturating_add(policy.min_ready))
            }
            PodProgress::DoesNotFit { .. } | PodProgress::Gone(_) => false,
        }
    }
}

/// Whether the pod has trouble from before its raise.
const fn is_unwell(recorded: &RecordedPod, pod: &TrackedRunPod) -> bool {
    recorded.was_unwell || pod.observed.has_crashed_again
}

/// Whether the pod is only temporarily ineligible, for example while starting.
const fn is_temporary(reason: &IneligibleReason) -> bool {
    matches!(
        reason,
        IneligibleReason::NotReady
            | IneligibleReason::NotRunning { .. }
            | IneligibleReason::ContainerNotRunning { .. }
            | IneligibleReason::StartupBoost { .. }
    )
}

/// Whether a resize that is in flight, and neither deferred nor infeasible, will restart a container.
fn awaits_restart(view: &PodView) -> bool {
    (view.has_unobserved_spec() || view.resize_in_progress.is_some()) && has_unapplied_restart(view)
}

/// Whether applying the spec's resources would restart a container.
fn has_unapplied_restart(view: &PodView) -> bool {
    let will_restart = |container: &ContainerView| {
        // An admitted request is already allocated, but the container restarts only when it is actuated.
        let running = container.actual.unwrap_or(container.desired);
        let unapplied =
            [resize::applied_resources(container), running].map(|from| container.desired.changes_from(&from));
        unapplied.iter().any(|changes| container.restarts_for(changes))
    };
    view.containers.values().any(will_restart)
}

/// Whether the kubelet has not started the resize yet, in which case the resize cannot have caused a restart.
const fn is_resize_unstarted(progress: &PodProgress) -> bool {
    matches!(
        progress,
        PodProgress::NeedsPatch { .. } | PodProgress::Resizing(ResizeState::Pending | ResizeState::Deferred(_))
    )
}

/// `NeedsPatch`, keeping the retry count and backoff if the pod is already in that state.
fn needs_patch(progress: &PodProgress) -> PodProgress {
    if let PodProgress::NeedsPatch { .. } = progress { progress.clone() } else { PodProgress::NEEDS_FIRST_PATCH }
}

/// Whether the record shows the pod at target and ready, with no spec or readiness change since.
fn is_recorded_ready(recorded: &RecordedPod, view: &PodView) -> bool {
    recorded.ready_at_target.is_some_and(|(at, generation)| {
        generation == view.generation && view.ready_since.is_some_and(|ready| ready <= at)
    })
}
