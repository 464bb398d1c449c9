//! `--verify-startup=replace`: evicts one pod after the adoption and watches its replacement. If the replacement does
//! not start, the run is rolled back.
//!
//! Pods below a StatefulSet's `partition` are recreated from `status.currentRevision`, which the controller moves only
//! while all pods are ready. kapr sets it back with the template, so under a partition `--verify-startup=replace` needs
//! `patch` on `statefulsets/status`.

use super::{notice, values_mismatch};
use crate::core::model::pod::resize;
use crate::core::model::pod::{PodView, Target};
use crate::core::model::recommendation::stable_hash::stable_order;
use crate::core::record::journal::Entry;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::startup::monitor::StartupVerdict;
use crate::core::record::startup::trial::{Action, Response};
use crate::core::record::startup::{Replacement, StartupCheck, StartupFailure, StartupMode};
use crate::core::rollout::machine::pods::selection;
use crate::core::rollout::machine::pods::state::PodProgress;
use crate::core::rollout::machine::progress::Progress;
use crate::core::rollout::machine::reconciler::{PendingOutput, Rollout};
use crate::core::rollout::machine::result::current_template;
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// The pods created since the check began, oldest first. The first one is the replacement.
pub(super) fn new_pods<'a>(replacement: &Replacement, observation: &Observation<'a>) -> Vec<&'a PodView> {
    let mut pods = observation.pods.values().filter(|pod| replacement.is_new(pod) && pod.is_live()).collect::<Vec<_>>();
    pods.sort_by_key(|pod| pod.created_at);
    pods
}

fn eviction_target(pod: &PodView) -> Target {
    Target { name: pod.name.clone(), uid: pod.uid.clone() }
}

impl Rollout {
    /// Ends the run once the template has the values, unless a pod has to be replaced first.
    pub(in crate::core::rollout::machine) fn finish_adoption(
        &mut self,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) {
        if self.run.startup != Some(StartupCheck::Pending { mode: StartupMode::Replace }) {
            return self.end(RunOutcome::Persisted, out);
        }
        // Honor a stop that was deferred while the workload was paused, before a pod is evicted.
        if let Some(stop) = self.adopting.deferred_stop.take() {
            return self.stop(stop, observation);
        }
        let running = observation.pods.values().filter(|pod| pod.is_live()).map(|pod| &pod.uid);
        let order = stable_order(&self.run.started.workload_uid, running);
        // Evicting a pod that is not ready costs no availability.
        let Some(pod) = order.iter().map(|uid| &observation.pods[uid]).min_by_key(|pod| pod.is_ready()) else {
            let message = "the workload has no pod to replace".to_owned();
            return self.roll_back(Cause::StartupInconclusive { message }, observation, out);
        };
        self.enter_phase(StartupCheck::Replacing(Replacement::new(pod, observation.pods.values())), out);
    }

    pub(super) fn watch_replacement(
        &mut self,
        replacement: &Replacement,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let (policy, now) = (self.run.started.policy.clone(), observation.connected_now);
        let timed_out = self.startup.timed_out(policy.deferred_timeout.max(policy.resize_timeout), observation, out);
        let original = observation.pods.get(&replacement.uid).filter(|pod| pod.is_live());
        let verdict = match (new_pods(replacement, observation).first(), original) {
            (Some(pod), _) => match values_mismatch(pod, &self.template_target(observation)) {
                Some(message) => Some(StartupVerdict::Blocked(message)),
                None => self.startup.monitor(pod, now).observe(pod, &policy, now, &mut out.deadlines),
            },
            (None, Some(original)) if !self.startup.phase.has_acted => {
                self.startup.phase.has_acted = true;
                out.events.push(notice(&format!("evicting pod {}", original.name)));
                out.evictions.push(eviction_target(original));
                None
            }
            (None, Some(original)) => timed_out
                .then(|| StartupVerdict::Blocked(format!("pod {} could not be evicted in time", original.name))),
            (None, None) => timed_out.then(|| {
                StartupVerdict::Blocked(format!("no replacement for pod {} was created in time", replacement.pod))
            }),
        };
        match verdict {
            None => return Progress::Waiting,
            Some(StartupVerdict::Started) => {
                out.events.push(notice("passed: the replacement pod started and stayed ready"));
                self.enter_phase(StartupCheck::Passed, out);
                self.confirm_adoption(out);
            }
            Some(StartupVerdict::Failed(failure)) => self.roll_back(Cause::StartupFailed(failure), observation, out),
            Some(StartupVerdict::Blocked(message)) => {
                self.roll_back(Cause::StartupInconclusive { message }, observation, out);
            }
        }
        Progress::Changed
    }

    /// The part of a rollback that restores the replacement, after the template. An abort resizes nothing.
    pub(in crate::core::rollout::machine) fn restore_replacement(
        &mut self,
        cause: &Cause,
        is_abort: bool,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let (Some(StartupCheck::Replacing(replacement)), ObservedWorkload::Present(_)) =
            (&self.run.startup, observation.workload)
        else {
            return Progress::Continue;
        };
        let pods = new_pods(replacement, observation);
        if !is_abort {
            self.add_to_rollback(&pods, observation, out);
        }
        let pod = pods.first().copied();
        if pod.is_some_and(|pod| self.delete_failed_replacement(pod, observation, out)) {
            return Progress::Waiting;
        }
        let Cause::StartupFailed(failure) = cause else { return Progress::Continue };
        let Some(check) = self.attribute_failure(failure, pod, observation, out) else { return Progress::Waiting };
        if let StartupCheck::Inconclusive { message } = &check {
            // Replace the cause of the rollback, because the values are not to blame.
            let cause = Cause::StartupInconclusive { message: message.clone() };
            self.record(out, Entry::RollbackStarted { cause, is_abort });
        } else {
            out.entries.push(Entry::Denied { revision: self.run.started.revision.clone(), cause: cause.clone() });
        }
        self.enter_phase(check, out);
        Progress::Changed
    }

    fn has_new_values(&self, pod: &PodView) -> bool {
        values_mismatch(pod, &self.run.started.template_target()).is_none()
    }

    /// Extends the rollback to pods that were created with the new values. Under GitOps, the template keeps creating
    /// such pods.
    pub(in crate::core::rollout::machine) fn add_to_rollback(
        &mut self,
        pods: &[&PodView],
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) {
        let pods = pods.iter().filter(|pod| !self.run.pods.contains_key(&pod.uid) && self.has_new_values(pod));
        let pods = pods.copied().collect::<Vec<_>>();
        if pods.is_empty() {
            return;
        }
        let Some(baseline) = self.run.distinct_baselines().into_iter().next() else { return };
        let uids = pods.iter().map(|pod| pod.uid.clone()).collect();
        let baselines = pods.iter().map(|pod| (*pod, baseline.clone()));
        self.record(out, selection::entry_with_baselines(self.run.last_step(), pods.len(), baselines));
        self.reconcile_pods(uids, observation, out);
    }

    /// Deletes a replacement that is down, if the template is restored. Unlike a resize, this skips the crash loop
    /// backoff and works on every Kubernetes version. Returns whether the deletion is in progress.
    fn delete_failed_replacement(
        &mut self,
        pod: &PodView,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> bool {
        if let Some(Response::Rejected(error)) = self.startup.response.take() {
            out.warn(format!("cannot delete pod {}: {error}", pod.name));
            // Forget the request, so that it is not repeated below.
            self.startup.last_request = None;
        }
        let action = Action::DeleteReplacement(eviction_target(pod));
        if !self.startup.phase.has_acted {
            let had_new_values = self.run.pods.contains_key(&pod.uid) || self.has_new_values(pod);
            let is_template_restored =
                !current_template(self, observation).gives_all(&self.template_target(observation));
            if !had_new_values || pod.is_ready() || !is_template_restored {
                return false;
            }
            self.startup.phase.has_acted = true;
            out.events.push(notice(&format!("deleting pod {}, so that it is recreated with the old values", pod.name)));
        } else if self.startup.last_request.as_ref().is_none_or(|(last, _)| *last != action) {
            // Each phase deletes at most one pod; that request was rejected or targeted another pod.
            return false;
        }
        self.request(action, observation, out);
        !self.startup.timed_out(self.run.started.policy.resize_timeout, observation, out)
    }

    /// Decides whether the values caused the failure, using the restored replacement as the control. `None` until there
    /// is a verdict.
    fn attribute_failure(
        &mut self,
        failure: &StartupFailure,
        pod: Option<&PodView>,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Option<StartupCheck> {
        let (policy, now) = (self.run.started.policy.clone(), observation.connected_now);
        let Some(pod) = pod else {
            let timed_out = self.startup.timed_out(policy.resize_timeout, observation, out);
            return timed_out.then(|| StartupCheck::control_failed(failure, "it was not created in time"));
        };
        let is_resized = self.run.pods.contains_key(&pod.uid);
        let monitor = self.startup.monitor(pod, now);
        let verdict = if is_resized {
            monitor.observe_readiness(pod, &policy, now, &mut out.deadlines)
        } else {
            monitor.observe(pod, &policy, now, &mut out.deadlines)
        };
        let problem = match verdict? {
            StartupVerdict::Started => return Some(StartupCheck::Failed(failure.clone())),
            StartupVerdict::Failed(control) => control.to_string(),
            StartupVerdict::Blocked(message) => message,
        };
        // A pending resize is left to its own timeout, which cancels it.
        if let Some(tracked) = self.pods.get_mut(&pod.uid).filter(|_| is_resized && pod.resize_pending.is_none()) {
            tracked.progress =
                PodProgress::NotRestored("still down after the resize; delete it once the template is reverted".into());
        }
        // An older kubelet may keep the lower memory limit of a crash-looping pod (docs/internals/resize.md), so its
        // failure with the old values proves nothing.
        let rollback_raises_limit = self.run.pods.get(&pod.uid).is_some_and(|recorded| {
            let change = self.run.started.target.get(&failure.container).zip(recorded.baseline.get(&failure.container));
            change.is_some_and(|(new, old)| resize::raises_memory_limit(new, old))
        });
        let may_keep_lower_limit = rollback_raises_limit && resize::may_keep_pod_memory_limit(pod, self.server_minor);
        Some(if may_keep_lower_limit && failure.oom_killed {
            StartupCheck::Failed(failure.clone())
        } else {
            StartupCheck::control_failed(failure, &problem)
        })
    }
}
