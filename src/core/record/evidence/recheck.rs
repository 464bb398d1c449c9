//! The health recheck: pods that were OOM-killed or are crash-looping at values that a run has validated.

use jiff::Timestamp;
use serde::Serialize;

use super::last_kill::{LastKill, LimitAtKill};
use crate::core::base::name_list::name_list;
use crate::core::model::pod::crash_loop::has_crashed_again;
use crate::core::model::pod::{ContainerView, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::record::journal::{Record, RunStarted, RunSummary};
use crate::core::record::standing::Direction;
use crate::core::record::standing::timeline::retained::RetainedRuns;
use crate::core::record::standing::timeline::retained::in_force::TimeInForce;

const MAX_LISTED_PODS: usize = 5;

pub(crate) const OOM_KILLED: &str = "OOMKilled";
pub(crate) const EVICTED: &str = "Evicted";

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct UnhealthyPod {
    pub pod: Box<str>,
    pub container: String,
    /// `OOMKilled`, `CrashLoopBackOff`, `Restarting` or `Evicted`.
    pub reason: &'static str,
    /// It was OOM-killed at the limit of a rescue, and the template has no more. That is no reason to refuse the values.
    #[serde(skip)]
    pub needs_more_memory: bool,
}

/// Rechecks every pod that has `values`, including pods created after the run. `runs` is oldest first.
pub(crate) fn unhealthy_pods<'a>(
    runs: &[RunSummary],
    values: &ContainerResources,
    pods: impl Iterator<Item = &'a PodView>,
    now: Timestamp,
) -> Vec<UnhealthyPod> {
    let targets =
        values.iter().map(|(name, target)| (name, target, RetainedRuns(runs).time_in_force(name))).collect::<Vec<_>>();
    let recheck = |pod: &PodView| {
        let findings = targets.iter().filter_map(|(name, target, period)| {
            let container = pod.containers.get(name.as_str())?;
            let has_values = target.changes_from(&container.desired).is_empty();
            let rescue = period.opening_run.filter(|run| run.rescues(name));
            let was_killed_in_run = rescue.is_some_and(|run| run.is_outgrown_by(&pod.uid, name));
            let reason = crash_reason(container, period, now).or(was_killed_in_run.then_some(OOM_KILLED))?;
            let needs_more_memory =
                reason == OOM_KILLED && rescue.is_some_and(|run| keeps_template_limit(run, name, container));
            // Only a kill at the raised limit shows that it is too low.
            let is_unproven = needs_more_memory && !was_killed_in_run && has_hidden_limit(runs, pod, name, now);
            (has_values && !is_unproven).then(|| UnhealthyPod {
                pod: pod.name.clone(),
                container: (*name).clone(),
                reason,
                needs_more_memory,
            })
        });
        // A raise that is too small must not hide the crash of another container.
        findings.min_by_key(|finding| finding.needs_more_memory)
    };
    let mut unhealthy = pods.filter(|pod| pod.is_live()).filter_map(recheck).collect::<Vec<_>>();
    unhealthy.sort_by(|a, b| a.pod.cmp(&b.pod));
    unhealthy
}

/// Whether a resize by hand hides the limit that the container had at its last OOM kill.
fn has_hidden_limit(runs: &[RunSummary], pod: &PodView, name: &str, now: Timestamp) -> bool {
    let kill = LastKill::of(runs, pod, name, None, now);
    pod.is_resized_by_hand && kill.is_some_and(|kill| kill.limit() == LimitAtKill::Unknown)
}

/// Whether the container has at least the memory limit of the template. Part of a cut may remain after a raise.
fn keeps_template_limit(run: &RunStarted, name: &str, container: &ContainerView) -> bool {
    let in_template = run.template.get(name).and_then(|values| values.get(ResourceKey::LimitsMemory));
    Direction::of(ResourceKey::LimitsMemory, in_template, container.desired.get(ResourceKey::LimitsMemory))
        != Direction::Cut
}

/// The pods that speak against keeping their values.
pub(crate) fn objecting(pods: &[UnhealthyPod]) -> Vec<UnhealthyPod> {
    pods.iter().filter(|pod| !pod.needs_more_memory).cloned().collect()
}

/// The recheck of each container at the values of its last validated run.
pub(crate) fn since_validation<'a>(
    record: &Record,
    pods: impl Iterator<Item = &'a PodView>,
    now: Timestamp,
) -> Vec<UnhealthyPod> {
    let earlier = record.compacted.runs.iter().filter(|run| run.is_validated()).map(|run| &run.started);
    let values = earlier.chain(record.validated()).flat_map(|started| started.target.clone()).collect();
    unhealthy_pods(&record.summaries(now), &values, pods, now)
}

/// Like [`since_validation`], except that a run that awaits approval is rechecked at its own values, from its start.
pub(crate) fn of_current_run<'a>(
    record: &Record,
    pods: impl Iterator<Item = &'a PodView>,
    now: Timestamp,
) -> Vec<UnhealthyPod> {
    match record.active().filter(|run| run.awaited_approval().is_some()) {
        // A summary that ends at the run's start time makes the period begin there.
        Some(run) => unhealthy_pods(&[run.summary(run.started.run, run.at)], &run.started.target, pods, now),
        None => since_validation(record, pods, now),
    }
}

/// Why the container is unhealthy, if it is. A termination outside `period` happened at other values and is ignored.
fn crash_reason(container: &ContainerView, period: &TimeInForce<'_>, now: Timestamp) -> Option<&'static str> {
    let last_exit =
        container.last_termination().filter(|exit| exit.finished_at.is_none_or(|at| period.contains(at)))?;
    let is_looping = has_crashed_again(container, last_exit, now);
    if last_exit.is_oom_kill() { Some(OOM_KILLED) } else { is_looping.then_some("CrashLoopBackOff") }
}

/// `2 pods have crashed at the validated values: web-1 (OOMKilled), web-2 (OOMKilled)`; `None` if there are none.
pub(crate) fn describe(pods: &[UnhealthyPod]) -> Option<String> {
    let subject = match pods.len() {
        0 => return None,
        1 => "1 pod has".to_owned(),
        count => format!("{count} pods have"),
    };
    let names = name_list(pods.iter().map(|pod| format!("{} ({})", pod.pod, pod.reason)), MAX_LISTED_PODS);
    let verb = if pods.iter().any(|pod| pod.reason == EVICTED) { "failed" } else { "crashed" };
    let values = if pods.iter().all(|pod| pod.needs_more_memory) {
        "the raised memory limit, which is still too low"
    } else {
        "the validated values"
    };
    Some(format!("{subject} {verb} at {values}: {names}"))
}
