//! Pods that were unready or crash-looping before a raise, and containers that were already restarting. They fail the
//! run only by getting worse.
//!
//! - The run waits for such a pod until `--resize-timeout`, or until a process fails that started with the new values.
//! - A container that keeps exiting is ready between its exits. Once no pod is waiting for its raise, the container must
//!   therefore outlive its last process.
//! - No analysis counts such a pod. If it was unready, its step takes another canary. Without a healthy pod, nothing is
//!   persisted.
//! - If it was ready and stays down, the raise may be the cause. Only the other unwell pods then still get the raise.
//! - If all healthy pods had the values already, the exit code is 0, with a warning.
//! - A container that begins to crash fails the run as usual. So does one that was not crash-looping in its own pod, as
//!   soon as a process fails that started with the new values.
//! - If the last step leaves pods out and any pod is ready, the unhealthy ones are skipped.
//!
//! A pod that was unschedulable before the run, or whose init container is being OOM-killed, is awaited for 20 seconds
//! only.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::elapsed;
use crate::core::model::pod::crash_loop::RECOVERED_AFTER;
use crate::core::model::pod::pod_health::{Restarts, Unhealthy, restart_counts};
use crate::core::model::pod::{ContainerState, ContainerView, PodView};
use crate::core::model::resources::contains_values;
use crate::core::record::evidence::problem::NamedPod;
use crate::core::record::journal::{RecordedPod, Run, Stage, UnwellPods};
use crate::core::record::standing::lowered;
use crate::core::rollout::machine::pods::desired::expected_restarts;
use crate::core::rollout::machine::pods::state::PodProgress;
use crate::core::rollout::machine::reconciler::Rollout;

/// One restart may have been under way when the pod was resized.
const RESTARTS_TO_GIVE_UP: u32 = 2;

/// A process that lives longer is not awaited. `status` finds its next exit.
const MAX_AWAITED_LIFE: Duration = Duration::from_mins(2);

/// What the run does about this pod while it is unready. One that is newer than the run is only starting.
pub(crate) fn treatment(run: &Run, view: &PodView) -> UnwellPods {
    let is_new = view.created_at.is_some_and(|at| at.as_second() > run.at.as_second());
    let is_starting = is_new && view.containers.values().all(|container| container.restart_count == 0);
    if is_starting || run.adoption.is_some() { UnwellPods::Skipped } else { run.started.unwell_pods }
}

/// Whether the container had been crashing before its resize.
pub(crate) fn is_as_before(run: &Run, recorded: &RecordedPod, view: &PodView, unhealthy: &Unhealthy) -> bool {
    let name = unhealthy.container.as_str();
    (recorded.was_unwell && recorded.restarts.contains_key(name)) || is_excused(run, recorded, view, name)
}

/// Whether the pod's trouble is no sign of harm, however long it lasts.
pub(crate) fn was_failing(run: &Run, recorded: &RecordedPod) -> bool {
    recorded.was_unwell || recorded.restarts.keys().any(|name| was_crash_looping(run, recorded, name))
}

fn was_crash_looping(run: &Run, recorded: &RecordedPod, container: &str) -> bool {
    let began_before_run = run.started.crash_looping.contains(container);
    began_before_run && recorded.crash_looping.contains(container) && may_crash_again(run, recorded, container)
}

/// Whether the pod was ready before the run gave it other values.
pub(crate) fn was_ready_at_old_values(run: &Run, recorded: &RecordedPod) -> bool {
    !recorded.was_unwell && !contains_values(&recorded.baseline, &run.started.target)
}

/// Whether the container's exits since the resize say nothing against the values.
fn is_excused(run: &Run, recorded: &RecordedPod, view: &PodView, container: &str) -> bool {
    if was_crash_looping(run, recorded, container) {
        return true;
    }

    let expected = expected_restarts(run, recorded, view);
    may_crash_again(run, recorded, container) && !has_new_process_failed(recorded, view, &expected, container)
}

/// Whether the container was already restarting, and a rollback would give the pod no more.
fn may_crash_again(run: &Run, recorded: &RecordedPod, container: &str) -> bool {
    run.started.restarting.contains(container)
        && run.adoption.is_none()
        && lowered(&run.started.target, [&*recorded.baseline]).is_empty()
}

/// Whether such a container has stopped since its pod was selected as ready.
pub(crate) fn has_crashed_again(run: &Run, recorded: &RecordedPod, view: &PodView) -> bool {
    if recorded.was_unwell || run.started.restarting.is_empty() {
        return false;
    }
    let expected = expected_restarts(run, recorded, view);

    view.containers.iter().any(|(name, container)| {
        let is_running = matches!(container.state, ContainerState::Running { .. });
        let is_down = !is_running && !expected.contains_key(&**name);
        let has_crashed = is_down || new_exits(recorded, view, &expected, name) > 0;
        has_crashed && is_excused(run, recorded, view, name)
    })
}

/// Whether a process has failed that started with the new values. `expected` has the restarts that `resizePolicy`
/// explains.
pub(crate) fn keeps_crashing(recorded: &RecordedPod, view: &PodView, expected: &Restarts) -> bool {
    view.containers.iter().any(|(name, _)| has_new_process_failed(recorded, view, expected, name))
}

fn has_new_process_failed(recorded: &RecordedPod, view: &PodView, expected: &Restarts, container: &str) -> bool {
    let exits = new_exits(recorded, view, expected, container);
    let last_exit = view.containers.get(container).and_then(ContainerView::last_termination);
    let started_at = last_exit.and_then(|exit| exit.started_at);
    let had_new_values = view.resized_at.is_some_and(|resized_at| started_at > Some(resized_at));
    exits >= RESTARTS_TO_GIVE_UP || (exits > 0 && had_new_values)
}

fn new_exits(recorded: &RecordedPod, view: &PodView, expected: &Restarts, container: &str) -> u32 {
    let explained: u32 = recorded.restarts.get(container).into_iter().chain(expected.get(container)).sum();
    restart_counts(view).get(container).map_or(0, |count| count.saturating_sub(explained))
}

/// For how long the pod must stay ready to show that its containers no longer exit. Zero while other pods still wait
/// for the raise.
pub(crate) fn time_to_outlive(run: &Run, recorded: &RecordedPod, view: &PodView, now: Timestamp) -> Duration {
    let is_last_step = matches!(run.stage, Stage::Stepping { step } if step >= run.last_step());
    if !is_last_step && run.pods.len() < run.started.eligible {
        return Duration::ZERO;
    }

    let restarting = view.containers.iter().filter(|(name, _)| may_crash_again(run, recorded, name));
    let longest_life = restarting.filter_map(|(_, container)| short_life(container, now)).max().unwrap_or_default();
    Duration::from_secs(longest_life.as_secs() * 3 / 2).min(MAX_AWAITED_LIFE)
}

/// How long the last process has lived, unless the present one has long outlived it. A higher limit ends OOM kills
/// without a new process.
fn short_life(container: &ContainerView, now: Timestamp) -> Option<Duration> {
    let exit = container.last_termination().filter(|exit| !exit.is_oom_kill())?;
    let life = elapsed(exit.started_at?, exit.finished_at?);
    let has_recovered = matches!(
        container.state,
        ContainerState::Running { since: Some(since), .. } if elapsed(since, now) > RECOVERED_AFTER
    );
    (life < MAX_AWAITED_LIFE && !has_recovered).then_some(life)
}

impl Rollout {
    /// Whether the raise may have taken a pod down, so that no further healthy pod may get it.
    pub(crate) fn spares_healthy_pods(&self) -> bool {
        let is_suspect = self.counts.down_since_resize > 0 || self.run.started.may_have_caused_kills();
        is_suspect && self.run.adoption.is_none()
    }

    /// The pods that have the raise, and that it has not helped.
    pub(crate) fn uncured_pods(&self) -> Vec<NamedPod> {
        if self.run.started.unwell_pods.are_skipped() && self.run.started.restarting.is_empty() {
            return Vec::new();
        }
        let uncured = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.observed.stays_unwell && matches!(pod.progress, PodProgress::AtTarget { .. }));
        uncured
            .filter_map(|(uid, _)| Some(NamedPod { uid: uid.clone(), name: self.run.pods.get(uid)?.name.clone() }))
            .collect()
    }

    /// Whether there are healthy pods, and all of them had the values before. For them, the command changes nothing.
    pub(crate) fn is_only_for_unwell_pods(&self) -> bool {
        let healthy = self.run.pods.iter().filter(|(uid, pod)| {
            !pod.was_unwell && self.pods.get(*uid).is_none_or(|tracked| !tracked.observed.stays_unwell)
        });
        let mut healthy = healthy.peekable();
        healthy.peek().is_some() && healthy.all(|(_, pod)| contains_values(&pod.baseline, &self.run.started.target))
    }

    /// Whether the metrics of every selected pod show its earlier trouble, and say nothing about the values.
    pub(super) fn has_no_healthy_pod(&self) -> bool {
        let mut selected = self.pods.values().filter(|pod| pod.is_selected_and_present());
        let have_all_crashed = !self.run.started.restarting.is_empty()
            && selected.all(|pod| pod.observed.has_crashed_again || pod.observed.stays_unwell);
        self.counts.selected > 0 && (have_all_crashed || self.uncured_pods().len() == self.counts.selected)
    }
}
