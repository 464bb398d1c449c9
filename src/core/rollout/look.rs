//! Reconciliation of a single pod: derive its progress from the observed status, then apply timeouts. Independent of
//! all other pods.

use std::time::Duration;

use super::cause::Cause;
use super::event::PodState;
use super::observation::WorkloadSighting;
use super::pod::{Aim, Asks, Pod, Seen, Stand, shown, words};
use super::values::{expected_restarts, is_ours, leftovers, restart_bound, wanted};
use super::{readiness, recovery, reverts};
use crate::core::eligibility;
use crate::core::health;
use crate::core::journal::{Fate, Intent, Run, Stage};
use crate::core::plan;
use crate::core::pod::{PodUid, PodView};
use crate::core::policy::{OnDeferred, OnInfeasible};
use crate::core::refusal::Refusal;
use crate::core::resize::{self, ResizeState};
use crate::core::resources::{ContainerResources, Resources};
use crate::core::time::{Limits, Steady};

/// How long a resize error is tolerated. The kubelet retries on every sync (10 s), and a container that has just
/// started has no memory usage statistics to check a limit against.
const FAILED_GRACE: Duration = Duration::from_secs(10);

/// Minimum ready time of a restarted container, because a crash-looping one is also ready for moments.
const UPRIGHT: Duration = Duration::from_secs(10);

/// Inputs shared by all pods in one reconcile.
#[derive(Clone, Copy)]
pub(super) struct Scene<'a> {
    pub run: &'a Run,
    pub workload: &'a WorkloadSighting,
    pub now: Steady,
    pub server_minor: u32,
}

/// The pod's next state, or `None` if it is gone and the run never selected it.
pub(super) fn look(reconciler: Scene<'_>, uid: &PodUid, view: Option<&PodView>, before: Option<&Pod>) -> Option<Pod> {
    let Some(intent) =
        reconciler.run.intents.get(uid).filter(|intent| intent.fate != Fate::Released || reconciler.takes_back())
    else {
        return view.filter(|view| resize::gone(view).is_none()).map(|view| reconciler.untouched(uid, view, before));
    };
    let mut pod = reconciler.turned(intent, before);
    if let Some(view) = view {
        pod.restarts = restart_bound(reconciler.run, intent, view);
        pod.seen = reconciler.seen(Some(intent), view);
        pod.node.clone_from(&view.node);
    }
    let found = reconciler.find(intent, view, &pod);
    if !found.is_like(&pod.stand) {
        pod.since = reconciler.now;
    }
    // Time spent Deferred does not count toward the resize timeout.
    let waited = matches!(pod.stand, Stand::Moving(ResizeState::Deferred(_)));
    let now_deferred = matches!(found, Stand::Moving(ResizeState::Deferred(_)));
    if waited && !now_deferred {
        pod.began = None;
    }
    if matches!(found, Stand::Moving(_)) {
        pod.began.get_or_insert(reconciler.now);
    }
    if matches!(pod.stand, Stand::Moving(_)) && is_untouched(&pod.stand) && !is_untouched(&found) {
        pod.accepted = Some(reconciler.now);
    }
    if matches!((&pod.stand, &found), (Stand::There { ready: Some(_), .. }, Stand::There { ready: None, .. }))
        && view.and_then(readiness::unready_container).is_some()
    {
        pod.losses.at_target = pod.losses.at_target.saturating_add(1);
    }
    pod.stand = found;
    if let Some(view) = view.filter(|view| pod.aim == Aim::Target && reconciler.predates_resize(intent, view, &pod)) {
        pod.seen.restarted = health::restarts(view) != intent.restarts;
    }
    Some(reconciler.judge(intent, view, pod))
}

impl Scene<'_> {
    /// Whether a restart reported now is attributed to the old values.
    fn predates_resize(&self, intent: &Intent, view: &PodView, pod: &Pod) -> bool {
        let may_lag = matches!(pod.stand, Stand::Moving(_) | Stand::There { unproven: Some(_), .. })
            && pod.accepted.is_some_and(|at| self.now.since(at) < recovery::STATUS_LAG);
        is_untouched(&pod.stand) || may_lag && recovery::applies(self.run, intent, view)
    }

    /// Whether pods of a superseded run must be restored now. They keep their values until a step selects them, to
    /// avoid shrinking only to grow again. The rest are restored after the last step.
    fn takes_back(&self) -> bool {
        let steps = self.run.started.policy.steps.shares().len();
        self.run.is_rolling_back() || matches!(self.run.stage, Stage::Stepping { step } if step >= steps)
    }

    fn aim(&self, intent: &Intent, before: Option<&Pod>) -> Aim {
        match (&self.run.stage, before.map(|pod| &pod.aim)) {
            // A pod whose restore was abandoned is not retried.
            (_, Some(aim @ Aim::AsItIs(_)))
                if self.run.is_rolling_back() || !matches!(intent.fate, Fate::Taken { .. }) =>
            {
                aim.clone()
            }
            (Stage::RollingBack { keeps: true, .. }, _) => Aim::Now,
            (Stage::RollingBack { .. }, _) => Aim::Baseline,
            _ if matches!(intent.fate, Fate::Taken { .. }) => Aim::Target,
            _ => Aim::Baseline,
        }
    }

    /// The pod with its current goal. Progress toward a different goal is discarded.
    fn turned(&self, intent: &Intent, before: Option<&Pod>) -> Pod {
        let aim = self.aim(intent, before);
        match before {
            Some(pod) if pod.aim == aim => Pod { fate: Some(intent.fate), ..pod.clone() },
            Some(pod) => {
                // An abort leaves a resized pod as it is, and a foreign pod stays foreign.
                let is_final = matches!((&pod.stand, &aim), (Stand::There { .. }, Aim::Now) | (Stand::Foreign(_), _));
                let stand = if let Stand::Sent { tries, .. } = pod.stand {
                    Stand::Sent { tries, turned: true }
                } else if is_final {
                    pod.stand.clone()
                } else {
                    Stand::Due { tries: 0, again: None }
                };
                let Pod { lands, asked, altered, losses, .. } = *pod;
                Pod { lands, asked, altered, losses, ..Pod::new(Some(intent.fate), aim, stand, self.now) }
            }
            None => Pod::new(Some(intent.fate), aim, Stand::Due { tries: 0, again: None }, self.now),
        }
    }

    fn seen(&self, intent: Option<&Intent>, view: &PodView) -> Seen {
        let busy = view.observed_generation.is_some_and(|seen| seen < view.generation)
            || view.resize_in_progress.is_some()
            || view.resize_pending.is_some();
        let asks = |block: &ContainerResources| {
            let has = |name: &String, block: &Resources| {
                view.containers
                    .get(name.as_str())
                    .is_some_and(|container| block.changes_from(&container.desired).is_empty())
            };
            block.iter().all(|(name, block)| has(name, block))
        };
        let asks = if asks(&self.run.started.target) {
            Asks::Target
        } else if intent.is_some_and(|intent| asks(&intent.baseline)) {
            Asks::Baseline
        } else {
            Asks::Other
        };
        let older = match self.workload {
            WorkloadSighting::Present(workload) => eligibility::is_older(view, workload.template_hash.as_deref()),
            WorkloadSighting::Gone(_) => true,
        };
        Seen { ready: view.is_ready(), busy, older, restarted: false, asks }
    }

    fn untouched(&self, uid: &PodUid, view: &PodView, before: Option<&Pod>) -> Pod {
        let stand = match self.workload {
            WorkloadSighting::Gone(_) => Stand::Barred { soon: false },
            // The superseded run already checked its eligibility and recorded its baseline.
            WorkloadSighting::Present(_) if self.run.intents.contains_key(uid) => Stand::Free,
            WorkloadSighting::Present(workload) => {
                let started = &self.run.started;
                let context = eligibility::Context::of(workload, &started.policy, self.server_minor);
                // Pods created after the plan get the same checks: an irreversible change needs `--allow-one-way`.
                let one_way = || {
                    let (before, target) = (view.desired_of(started.target.keys()), &started.target);
                    !started.policy.allow_one_way && !plan::one_way(view, &before, target, self.server_minor).is_empty()
                };
                match eligibility::judge(view, &started.target, &context) {
                    Ok(_) if one_way() => Stand::Barred { soon: false },
                    Ok(_) => Stand::Free,
                    Err(refusal) => Stand::Barred { soon: may_pass(&refusal) },
                }
            }
        };
        let mut limits = Limits::at(self.now);
        // A pod that was observed starting must stay ready before it becomes eligible.
        let min_ready = self.run.started.policy.min_ready;
        let has_restarted = health::restarts(view).values().any(|count| *count > 0);
        let required = if has_restarted { min_ready.max(UPRIGHT) } else { min_ready };
        let intent = self.run.intents.get(uid);
        let seen = self.seen(intent, view);
        // Pods of a superseded run are exempt: that run's resize may have restarted them.
        let is_new = intent.is_none() && seen.asks != Asks::Target;
        let starting = before.filter(|pod| pod.stand == Stand::Barred { soon: true } && is_new);
        let ready = starting.filter(|_| stand == Stand::Free).map(|pod| pod.began.unwrap_or(self.now));
        let began = ready.filter(|ready| !limits.over(*ready, required));
        let stand = if began.is_some() { Stand::Barred { soon: true } } else { stand };
        let since = before.filter(|pod| pod.stand == stand).map_or(self.now, |pod| pod.since);
        let fate = intent.map(|intent| intent.fate);
        let restarts = intent.is_some_and(|intent| restart_bound(self.run, intent, view));
        let mut pod = Pod::new(fate, Aim::Nothing, stand, self.now);
        if let Some(before) = before.filter(|_| is_new) {
            let lost = before.seen.ready && !seen.ready;
            pod.losses.before_resize = before.losses.before_resize.saturating_add(lost.into());
        }
        self.with_absence(Pod { since, began, restarts, seen, ..pod }, limits)
    }

    /// The progress implied by the pod's spec and status, ignoring timeouts.
    fn find(&self, intent: &Intent, view: Option<&PodView>, pod: &Pod) -> Stand {
        let gone = view.map_or(Some("the pod is gone"), resize::gone);
        let Some(view) = view.filter(|_| gone.is_none()) else {
            return Stand::Gone(gone.unwrap_or_default());
        };
        if intent.fate == Fate::Foreign {
            return if let Stand::Foreign(_) = &pod.stand { pod.stand.clone() } else { Stand::Foreign(FOREIGN.into()) };
        }
        if let Stand::Sent { .. } | Stand::Bad(..) | Stand::Misfit { .. } | Stand::Kept(_) = &pod.stand {
            // Wait for the pending response. A final state holds until the goal changes.
            return pod.stand.clone();
        }
        if !pod.altered
            && let Err(why) = is_ours(self.run, intent, view)
        {
            return Stand::Foreign(why.into());
        }
        let want = wanted(self.run, intent, view, &pod.aim);
        if let Aim::Now | Aim::AsItIs(_) = &pod.aim {
            return if resize::spec_difference(view, &want).is_some() {
                due(&pod.stand)
            } else if let Aim::AsItIs(why) = &pod.aim {
                Stand::Kept(why.clone())
            } else {
                self.there(intent, view, &pod.stand)
            };
        }
        let state = resize::classify(view, &want);
        if let ResizeState::Foreign(_) = state {
            let had_values = matches!(pod.stand, Stand::Moving(_) | Stand::There { .. }) || intent.settled.is_some();
            // During a rollback, revert our own values every time they appear: a lost patch may have been applied late.
            if !had_values || pod.aim != Aim::Target {
                return due(&pod.stand);
            }
            let writer = reverts::writer(view.resized_by.as_deref());
            return Stand::Foreign(format!("{writer} reverted the resize").into());
        }
        // An unrelated spec change makes `observedGeneration` lag again, although the values are still applied.
        let generation_lags = state == ResizeState::Pending && matches!(pod.stand, Stand::There { .. });
        // A container that was crash-looping at its baseline cannot be expected to run there.
        let is_restored =
            pod.aim == Aim::Baseline && recovery::applies(self.run, intent, view) && resize::is_configured(view, &want);
        if state == ResizeState::Applied || is_restored || generation_lags && resize::has(view, &want) {
            self.there(intent, view, &pod.stand)
        } else {
            Stand::Moving(state)
        }
    }

    /// The state of a pod that has its values, carrying over its readiness timers.
    fn there(&self, intent: &Intent, view: &PodView, before: &Stand) -> Stand {
        // A restored pod keeps its timer, so that it does not count as restarting forever.
        if *before == Stand::Back {
            return Stand::Back;
        }
        let now = self.now;
        let (ready, unproven) = if let Stand::There { ready, unproven } = before {
            (*ready, *unproven)
        } else if is_proven(intent, view) {
            // After a resume, rely on the record that the pod was ready for long enough.
            (Some(now), None)
        } else {
            (None, Some(now))
        };
        if view.is_ready() {
            Stand::There { ready: ready.or(Some(now)), unproven }
        } else {
            Stand::There { ready: None, unproven: unproven.or(Some(now)) }
        }
    }

    fn with_absence(&self, mut pod: Pod, mut limits: Limits) -> Pod {
        pod.away = pod.restarts && self.is_away(&pod, &mut limits);
        pod.until = limits.next();
        pod
    }

    /// Whether a restart caused by this run or a superseded one makes the pod unavailable, or is about to. An idle pod
    /// that stays unready beyond the timeout is assumed to have another cause.
    fn is_away(&self, pod: &Pod, limits: &mut Limits) -> bool {
        let policy = &self.run.started.policy;
        match pod.stand {
            Stand::Sent { .. } | Stand::Moving(_) => true,
            // Its pending spec may still be applied.
            Stand::Due { .. } => !pod.seen.ready || pod.seen.busy && pod.seen.asks != Asks::Baseline,
            Stand::There { .. } | Stand::Bad(..) => !pod.seen.ready,
            Stand::Free | Stand::Barred { .. } | Stand::Back | Stand::Kept(_) | Stand::Foreign(_) => {
                !pod.seen.ready && !limits.over(pod.since, policy.resize_timeout.saturating_add(policy.min_ready))
            }
            Stand::Misfit { .. } | Stand::Gone(_) => false,
        }
    }

    /// Applies health checks and timeouts to the pod's progress.
    fn judge(&self, intent: &Intent, view: Option<&PodView>, mut pod: Pod) -> Pod {
        let mut limits = Limits::at(self.now);
        pod.lands = pod.lands.filter(|at| !limits.reached(*at));
        if let Stand::Due { again: Some(at), .. } = pod.stand {
            limits.reached(at);
        }
        if let Some(view) = view {
            let verdict = match &pod.aim {
                Aim::Nothing => Verdict::Fine,
                Aim::Target => self.judge_forward(intent, view, &mut pod, &mut limits),
                Aim::Baseline => self.judge_back(intent, view, &mut pod, &mut limits),
                Aim::Now => self.judge_as_it_is(STILL_ASKS, &pod, &mut limits),
                Aim::AsItIs(why) => self.judge_as_it_is(why, &pod, &mut limits),
            };
            match verdict {
                Verdict::Fine => {}
                Verdict::Is(stand) if stand.is_like(&pod.stand) => pod.stand = stand,
                Verdict::Is(stand) => (pod.stand, pod.since) = (stand, self.now),
                Verdict::GiveUp(why) => {
                    let lands = pod.lands;
                    let asks = Pod::new(pod.fate, Aim::AsItIs(why), Stand::Due { tries: 0, again: None }, self.now);
                    let Pod { restarts, altered, seen, asked, node, .. } = pod;
                    let mut pod = Pod { lands, asked, restarts, altered, seen, node, ..asks };
                    pod.stand = self.find(intent, Some(view), &pod);
                    return self.with_absence(pod, limits);
                }
            }
        }
        self.with_absence(pod, limits)
    }

    fn judge_as_it_is(&self, why: &str, pod: &Pod, limits: &mut Limits) -> Verdict {
        let timed_out = !matches!(pod.stand, Stand::There { .. })
            && pod.began.is_some_and(|began| limits.over(began, self.run.started.policy.resize_timeout));
        if timed_out || matches!(pod.stand, Stand::Bad(..)) {
            Verdict::Is(Stand::Kept(why.into()))
        } else {
            Verdict::Fine
        }
    }

    fn judge_forward(&self, intent: &Intent, view: &PodView, pod: &mut Pod, limits: &mut Limits) -> Verdict {
        let policy = &self.run.started.policy;
        let name = view.name.clone();
        if matches!(pod.stand, Stand::Moving(_) | Stand::There { .. })
            && !self.predates_resize(intent, view, pod)
            && let Some(unhealthy) = health::judge(view, &intent.restarts, &expected_restarts(self.run, intent, view))
        {
            let cause = recovery::cause(self.run, intent, view, unhealthy, self.server_minor);
            return Verdict::bad(PodState::Unhealthy, cause);
        }
        let began = pod.began.unwrap_or(self.now);
        if matches!(pod.stand, Stand::Due { tries: 1.., .. }) && limits.over(began, policy.resize_timeout) {
            return Verdict::bad(PodState::Chosen, Cause::NotSent { pod: name, waited: self.now.since(began) });
        }
        if let Stand::Moving(state) = &pod.stand {
            return self.judge_move(name, state, (pod.since, began), limits);
        }
        // A `NodeCapacity` rejection is equivalent to the kubelet's Infeasible.
        if let Stand::Bad(PodState::Infeasible, cause) = &pod.stand {
            return self.misfit(PodState::Infeasible, (**cause).clone());
        }
        if let Stand::There { ready, unproven } = &mut pod.stand
            && let Some(since) = *unproven
        {
            let is_recovering = recovery::applies(self.run, intent, view);
            let min_ready = if is_recovering { policy.min_ready.max(UPRIGHT) } else { policy.min_ready };
            if ready.is_some_and(|ready| limits.over(ready, min_ready)) {
                *unproven = None;
            } else if limits.over(since, policy.resize_timeout.saturating_add(min_ready)) {
                return Verdict::bad(PodState::Applied, Cause::NotReady { pod: name, waited: self.now.since(since) });
            }
        }
        Verdict::Fine
    }

    /// Timeouts of a resize in flight. The pod entered `state` at `since`, and the attempt started at `began`.
    fn judge_move(
        &self,
        pod: Box<str>,
        state: &ResizeState,
        (since, began): (Steady, Steady),
        limits: &mut Limits,
    ) -> Verdict {
        let policy = &self.run.started.policy;
        match state {
            ResizeState::Infeasible(words) => {
                self.misfit(PodState::Infeasible, Cause::Infeasible { pod, message: words.to_string() })
            }
            ResizeState::Deferred(words) => {
                if !limits.over(since, policy.deferred_timeout) {
                    return Verdict::Fine;
                }
                let (message, waited) = (words.to_string(), self.now.since(since));
                self.misfit(PodState::Deferred, Cause::DeferredTooLong { pod, message, waited })
            }
            ResizeState::Failed(words) if limits.over(since, FAILED_GRACE) => {
                Verdict::bad(PodState::Failed, Cause::ResizeFailed { pod, message: words.to_string() })
            }
            ResizeState::Unsettled(message) if limits.over(since, resize::SETTLED) => {
                Verdict::bad(PodState::Diverged, Cause::Diverged { pod, message: message.clone() })
            }
            _ if !limits.over(began, policy.resize_timeout) => Verdict::Fine,
            ResizeState::Pending
            | ResizeState::InProgress
            | ResizeState::Failed(_)
            | ResizeState::Unsettled(_)
            | ResizeState::Applied
            | ResizeState::Foreign(_)
            | ResizeState::Gone(_) => {
                let shown = if *state == ResizeState::Pending { PodState::Pending } else { PodState::InProgress };
                let waited = self.now.since(began);
                Verdict::bad(shown, Cause::ResizeTimeout { pod, state: format!("{shown:?}"), waited })
            }
        }
    }

    /// Applies `--on-deferred` or `--on-infeasible` to a pod that does not fit on its node.
    fn misfit(&self, state: PodState, cause: Cause) -> Verdict {
        let policy = &self.run.started.policy;
        let is_deferred = state == PodState::Deferred;
        let evicts = if is_deferred {
            policy.on_deferred == OnDeferred::Evict
        } else {
            policy.on_infeasible == OnInfeasible::Evict
        };
        let skips = is_deferred && policy.on_deferred == OnDeferred::Skip;
        if skips || evicts {
            Verdict::Is(Stand::Misfit { state, cause: Box::new(cause), leaves: evicts })
        } else {
            Verdict::bad(state, cause)
        }
    }

    fn judge_back(&self, intent: &Intent, view: &PodView, pod: &mut Pod, limits: &mut Limits) -> Verdict {
        let policy = &self.run.started.policy;
        let began = pod.began.unwrap_or(self.now);
        if let Stand::There { .. } = pod.stand {
            let unremovable = leftovers(&intent.baseline, view);
            return Verdict::Is(if unremovable.is_empty() {
                Stand::Back
            } else {
                Stand::Kept(unremovable.join("; ").into())
            });
        }
        if let Stand::Bad(_, cause) = &pod.stand {
            return Verdict::GiveUp(cause.words().into());
        }
        if matches!(pod.stand, Stand::Due { tries: 1.., .. }) && limits.over(began, policy.resize_timeout) {
            return Verdict::GiveUp("the patch could not be applied".into());
        }
        if let Stand::Moving(state) = &pod.stand {
            let is_deferred = matches!(state, ResizeState::Deferred(_));
            let limit = if is_deferred { policy.deferred_timeout } else { policy.resize_timeout };
            if limits.over(if is_deferred { pod.since } else { began }, limit) {
                let (name, words) = (shown(state), words(state));
                let colon = if words.is_empty() { "" } else { ": " };
                return Verdict::GiveUp(format!("still {name:?} after {}s{colon}{words}", limit.as_secs()).into());
            }
        }
        Verdict::Fine
    }
}

/// Whether the pod is only temporarily ineligible, for example while starting.
const fn may_pass(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::NotReady | Refusal::NotRunning { .. } | Refusal::ContainerNotRunning { .. } | Refusal::Boosted { .. }
    )
}

enum Verdict {
    Fine,
    Is(Stand),
    GiveUp(Box<str>),
}

impl Verdict {
    fn bad(state: PodState, cause: Cause) -> Self {
        Self::Is(Stand::Bad(state, Box::new(cause)))
    }
}

const FOREIGN: &str = "another client changed its resources";
const STILL_ASKS: &str = "its pending resize could not be cancelled";

/// Whether the kubelet has not started the resize, so that restarts cannot be attributed to it.
const fn is_untouched(stand: &Stand) -> bool {
    matches!(stand, Stand::Due { .. } | Stand::Moving(ResizeState::Pending | ResizeState::Deferred(_)))
}

/// The state "needs a patch", keeping the retry count.
fn due(stand: &Stand) -> Stand {
    if let Stand::Due { .. } = stand { stand.clone() } else { Stand::Due { tries: 0, again: None } }
}

/// Whether the record shows the pod at target and ready, with no spec or readiness change since.
fn is_proven(intent: &Intent, view: &PodView) -> bool {
    intent.settled.is_some_and(|(at, generation)| {
        generation == view.generation && view.ready_since.is_some_and(|ready| ready <= at)
    })
}
