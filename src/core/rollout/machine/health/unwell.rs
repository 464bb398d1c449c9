//! Pods that were unready or crash-looping before a raise. They fail the run only by getting worse.
//!
//! - The run waits for such a pod until `--resize-timeout`, or until it has crashed twice more.
//! - Such a pod is no canary: its step takes another one, and no analysis counts it. Without a healthy pod, nothing is
//!   persisted.
//! - If all healthy pods had the values already, the exit code is 0, with a warning.
//! - A container that begins to crash fails the run as usual.
//! - If the last step leaves pods out and any pod is ready, the unhealthy ones are skipped.
//!
//! A pod that was unschedulable before the run, or whose init container is being OOM-killed, is awaited for 20 seconds
//! only.

use crate::core::model::pod::PodView;
use crate::core::model::pod::pod_health::{Restarts, Unhealthy};
use crate::core::model::resources::contains_values;
use crate::core::record::evidence::problem::NamedPod;
use crate::core::record::journal::{RecordedPod, Run, UnwellPods};
use crate::core::rollout::machine::pods::state::PodProgress;
use crate::core::rollout::machine::reconciler::Rollout;

/// One restart may have been under way when the pod was resized.
const RESTARTS_TO_GIVE_UP: u32 = 2;

/// What the run does about this pod while it is unready. One that is newer than the run is only starting.
pub(crate) fn treatment(run: &Run, view: &PodView) -> UnwellPods {
    let is_new = view.created_at.is_some_and(|at| at.as_second() > run.at.as_second());
    let is_starting = is_new && view.containers.values().all(|container| container.restart_count == 0);
    if is_starting || run.adoption.is_some() { UnwellPods::Skipped } else { run.started.unwell_pods }
}

/// Whether the container had been crashing before its resize.
pub(crate) fn is_as_before(recorded: &RecordedPod, unhealthy: &Unhealthy) -> bool {
    recorded.was_unwell && recorded.restarts.contains_key(unhealthy.container.as_str())
}

/// `expected` has the restarts that `resizePolicy` explains.
pub(crate) fn keeps_crashing(recorded: &RecordedPod, view: &PodView, expected: &Restarts) -> bool {
    crate::core::model::pod::pod_health::restart_counts(view).iter().any(|(name, count)| {
        let explained: u32 = recorded.restarts.get(name).into_iter().chain(expected.get(name)).sum();
        count.saturating_sub(explained) >= RESTARTS_TO_GIVE_UP
    })
}

impl Rollout {
    /// The pods that have the raise, and that it has not helped.
    pub(crate) fn uncured_pods(&self) -> Vec<NamedPod> {
        if self.run.started.unwell_pods.are_skipped() {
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
        let mut healthy = self.run.pods.values().filter(|pod| !pod.was_unwell).peekable();
        healthy.peek().is_some() && healthy.all(|pod| contains_values(&pod.baseline, &self.run.started.target))
    }
}
