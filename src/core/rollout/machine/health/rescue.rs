//! OOM kills during a rescue. They are recorded and reported, but fail no pod: a rollback would only lower the limit.
//!
//! - `--max-unavailable` and `PodDisruptionBudgets` still limit the restarts that a `resizePolicy` causes. If a
//!   restarted pod is still down after `--resize-timeout`, the ready pods that would restart are skipped.
//! - A kill at the new limit ends the analysis, because it would explain any harm. That includes the kills of child
//!   processes that `memory-headroom` counts.
//! - If only resized pods are killed, and the run has raised their CPU limit too, no further healthy pod is resized.
//! - Later waves of a fleet get such a raise too. Repeating it exits with code 8 again.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::recovery;
use crate::core::analysis::measurement::expected::AnalysisGroup;
use crate::core::base::time::elapsed;
use crate::core::model::pod::pod_health::{Unhealthy, unhealthy_containers, was_last_oom_killed};
use crate::core::model::pod::resize;
use crate::core::model::pod::{ContainerView, PodUid, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::record::evidence::oom::describe_kills;
use crate::core::record::journal::{Entry, ExclusionReason, OomKill, RecordedPod, Run};
use crate::core::record::run::cause::Cause;
use crate::core::rollout::machine::pods::desired::expected_restarts;
use crate::core::rollout::machine::pods::state::TrackedRunPod;
use crate::core::rollout::machine::progress::Progress;
use crate::core::rollout::machine::reconciler::{PendingOutput, Rollout};
use crate::core::rollout::observation::Observation;

fn memory_limit(values: &ContainerResources, container: &str) -> Option<u64> {
    values.get(container)?.without_zero_limits().get(ResourceKey::LimitsMemory)
}

/// Whether a rollback would give the container no more memory. A pod that was created during the run may have had more.
fn is_rescued(run: &Run, recorded: &RecordedPod, container: &str) -> bool {
    let old = memory_limit(&recorded.baseline, container);
    run.started.rescues(container) && old.is_some() && old <= memory_limit(&run.started.target, container)
}

/// Whether the finding only shows that the raise is too small. In a series of OOM kills, the runtime may report one as
/// an error with the same exit code.
pub(crate) fn has_outgrown(run: &Run, recorded: &RecordedPod, view: &PodView, unhealthy: &Unhealthy) -> bool {
    const SIGKILL_EXIT_CODE: i32 = 137;

    let name = unhealthy.container.as_str();
    let exit = view.containers.get(name).and_then(ContainerView::last_termination);
    let is_repeated =
        run.started.is_outgrown_by(&view.uid, name) && exit.is_some_and(|exit| exit.exit_code == SIGKILL_EXIT_CODE);
    (unhealthy.oom_killed || is_repeated) && is_rescued(run, recorded, name)
}

/// Whether a rescued container was OOM-killed less than `age` ago. Status rounds times down, so this errs toward no.
pub(crate) fn was_killed_within(run: &Run, view: &PodView, age: Duration, now: Timestamp) -> bool {
    let rescued =
        view.containers.iter().filter(|(name, container)| run.started.rescues(name) && was_last_oom_killed(container));
    rescued.filter_map(|(_, container)| container.last_termination()?.finished_at).any(|at| elapsed(at, now) < age)
}

/// Whether a container was last OOM-killed, and its status still has a lower limit than the run's.
pub(crate) fn awaits_rescue(run: &Run, view: &PodView) -> bool {
    view.containers.iter().any(|(name, container)| {
        let limit = container.actual.unwrap_or(container.desired).get(ResourceKey::LimitsMemory);
        run.started.rescues(name) && was_last_oom_killed(container) && limit < memory_limit(&run.started.target, name)
    })
}

impl Rollout {
    /// The kills in the pod's status that the record lacks.
    pub(crate) fn unrecorded_kills(&self, view: &PodView, pod: &TrackedRunPod) -> Vec<OomKill> {
        if self.run.started.rescue.is_none() || self.run.is_rolling_back() || self.run.is_ended() {
            return Vec::new();
        }
        let recorded = self.run.started.oom_kills_of(&view.uid);
        let is_known = |kill: &OomKill| {
            recorded.iter().any(|known| known.container == kill.container && known.limit >= kill.limit)
        };

        let kills = view.containers.iter().filter_map(|(name, container)| self.kill_of(view, pod, name, container));
        kills.filter(|kill| !is_known(kill)).collect()
    }

    fn kill_of(&self, view: &PodView, pod: &TrackedRunPod, name: &str, container: &ContainerView) -> Option<OomKill> {
        let run = &self.run;
        let rescue = run.started.rescue.as_ref().filter(|rescue| rescue.containers.contains(name))?;
        let exit = container.last_termination().filter(|exit| exit.is_oom_kill())?;
        let new_limit = memory_limit(&run.started.target, name)?;
        let kill_at = |limit| OomKill {
            uid: view.uid.clone(),
            pod: view.name.clone(),
            container: name.to_owned(),
            limit,
            is_at_new_limit: limit == new_limit,
            may_keep_pod_limit: false,
        };

        let selected = run.pods.get(&view.uid).filter(|recorded| recorded.disposition.is_selected());
        if pod.observed.has_outgrown
            && let Some(recorded) = selected
            && unhealthy_containers(view, &recorded.restarts, &expected_restarts(run, recorded, view))
                .any(|unhealthy| unhealthy.container == name && unhealthy.oom_killed)
        {
            let may_keep_pod_limit = recovery::is_recovering(run, recorded, view)
                && resize::may_keep_pod_memory_limit(view, self.server_minor);
            return Some(OomKill { may_keep_pod_limit, ..kill_at(new_limit) });
        }

        let limit = match selected {
            Some(recorded) => memory_limit(&recorded.baseline, name)?,
            None => container.desired.get(ResourceKey::LimitsMemory)?,
        };
        let is_during_run = exit.finished_at.is_some_and(|at| at.as_second() >= rescue.since.as_second());
        // A pod that had the higher CPU limit before this run does not show that the others are in danger.
        let cpu_limit = selected
            .map_or(Some(&container.desired), |recorded| recorded.baseline.get(name))?
            .get(ResourceKey::LimitsCpu);
        let has_suspect_limit = rescue.may_cause_kills
            && cpu_limit.is_some()
            && cpu_limit == run.started.target.get(name)?.get(ResourceKey::LimitsCpu);
        let is_relevant = limit == new_limit || (limit < new_limit && !has_suspect_limit);
        (is_during_run && is_relevant).then(|| kill_at(limit))
    }

    /// Returns the pods, which must be reconciled again.
    pub(crate) fn record_kills(&mut self, kills: Vec<OomKill>, out: &mut PendingOutput) -> BTreeSet<PodUid> {
        if kills.is_empty() {
            return BTreeSet::new();
        }
        // Later ones would crowd the screen. The pods' states and the result have them.
        let has_warned = self.run.started.is_outgrown();
        for message in describe_kills(kills.iter().filter(|kill| !has_warned || !kill.is_at_new_limit)) {
            out.warn(message);
        }

        let uids = kills.iter().map(|kill| kill.uid.clone()).collect();
        let was_urgent = self.run.started.is_urgent();
        self.record(out, Entry::OomKilled { kills });
        if self.run.started.is_urgent() && !was_urgent && !self.spares_healthy_pods() {
            out.info("all remaining pods are resized now, without a pause or an analysis".to_owned());
        }
        uids
    }

    /// Skips the ready pods that the resize would restart, once a restarted pod stays down at the new limit. They would
    /// not come back either, and would wait for it forever.
    pub(in crate::core::rollout::machine) fn skip_hopeless_restarts(
        &mut self,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        let has_given_up = self.run.started.is_outgrown() || self.counts.uncured > 0;
        if self.counts.unavailable == 0 || !has_given_up {
            return Progress::Continue;
        }
        let timeout = self.run.started.policy.resize_timeout;
        let hopeless = self.pods.values().filter(|pod| pod.observed.has_outgrown || pod.observed.stays_unwell);
        let mut down = hopeless.filter(|pod| pod.unavailable);
        if !down.any(|pod| out.deadlines.has_elapsed(pod.since, timeout)) {
            return Progress::Continue;
        }

        let is_waiting = |pod: &TrackedRunPod| {
            pod.is_selected_and_present() && pod.is_unpatched() && pod.needs_restart && pod.observed.ready
        };
        let pods = self.pods.iter().filter(|(_, pod)| is_waiting(pod)).map(|(uid, _)| uid.clone()).collect::<Vec<_>>();
        if pods.is_empty() {
            return Progress::Continue;
        }
        out.warn("no further pod is restarted, because one does not come back at the new limit".to_owned());
        self.record(out, Entry::PodsExcluded { why: ExclusionReason::Skipped, pods: pods.clone() });
        self.reconcile_pods(pods.into_iter().collect(), observation, out);
        Progress::Changed
    }

    /// A kill at the old limit is no news after one at the new limit, or once the run has been reopened.
    pub(crate) fn kills_to_report(&self) -> Vec<OomKill> {
        let started = &self.run.started;
        let is_news =
            |kill: &OomKill| self.run.first_ended.is_none() && !started.is_outgrown_by(&kill.uid, &kill.container);
        started.oom_kills().filter(|kill| kill.is_at_new_limit || is_news(kill)).cloned().collect()
    }

    /// A kill at the new limit explains whatever harm the metrics would show.
    pub(crate) fn skips_analysis(&self) -> bool {
        self.run.started.is_urgent()
            || self.run.started.is_outgrown()
            || self.has_no_healthy_pod()
            || self.counts.spared > 0
    }

    /// Rolls back, unless the analysis has failed for child processes that were OOM-killed at a raised limit.
    pub(crate) fn fail_analysis(&mut self, cause: Cause, observation: &Observation<'_>, out: &mut PendingOutput) {
        let kills = self.child_kills(&cause).unwrap_or_default();
        if kills.is_empty() {
            return self.roll_back(cause, observation, out);
        }
        let uids = self.record_kills(kills, out);
        self.reconcile_pods(uids, observation, out);
    }

    /// `None` if a container was killed that the run does not rescue.
    fn child_kills(&self, cause: &Cause) -> Option<Vec<OomKill>> {
        let Cause::Analysis { oom_containers, .. } = cause else { return None };
        if !oom_containers.iter().all(|name| self.run.started.rescues(name)) {
            return None;
        }
        let measurements = &self.run.steps.last()?.measurements;
        let measurement = measurements.iter().rfind(|measurement| !measurement.oom_containers().is_empty())?;

        let mut kills = Vec::new();
        for pod in measurement.pods.iter().filter(|pod| pod.sample.group == AnalysisGroup::Canary) {
            let Some(killed) = &pod.oom_kills else { continue };
            if !is_rescued(&self.run, self.run.pods.get(&pod.sample.uid)?, &killed.container) {
                return None;
            }
            kills.push(OomKill {
                uid: pod.sample.uid.clone(),
                pod: pod.sample.name.clone(),
                container: killed.container.to_string(),
                limit: memory_limit(&self.run.started.target, &killed.container)?,
                is_at_new_limit: true,
                may_keep_pod_limit: false,
            });
        }
        Some(kills)
    }
}
