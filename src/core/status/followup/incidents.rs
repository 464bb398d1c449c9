//! The OOM kills, evictions and restarts of a cut's container, and what they say against it.
//!
//! - An OOM kill of a child process counts like one of the container.
//! - An evicted pod that still exists counts if the kubelet names its container's memory. A deleted one counts if a pod
//!   used 90% of the request within the last two hours.
//! - Restarts at a memory limit that has been raised since count against no other value.
//! - Restarts that a `resizePolicy` causes do not count.
//! - Restarts count against a request only in the first week after its cut.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::baseline::Baseline;
use super::case::Case;
use super::confirmation::{NEAR_MEMORY_PEAK, percent};
use super::symptoms::Evidence;
use super::windows::{length, samples, worst};
use super::{BASELINE, Finding, OtherTimes, Symptom};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::usage::{HOUR, INCIDENT_DELAY, MIN_HISTORY, Signal};
use crate::core::base::time::{after, elapsed};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ResourceKey, Slot};

/// This many restarts of one container recur, however close together they are.
const CRASH_LOOP: usize = 3;

/// Each with its pod.
type Incidents<'a> = BTreeSet<(&'a str, Timestamp)>;

impl Case<'_> {
    /// Harm if incidents are new, or more than twice as frequent as before. Only those after `from` count.
    pub(super) fn compare(&self, symptom: Symptom, incidents: &Incidents<'_>, from: Timestamp) -> Evidence {
        let started = self.cut.started;
        let times = incidents.iter().map(|(_, at)| *at).filter(|at| !self.other_times.overlaps(*at, Duration::ZERO));
        let since = times.clone().filter(|at| *at > from).collect::<Vec<_>>();
        let Some(last) = since.iter().max().copied() else { return Evidence::Absent };
        let before = times.filter(|at| *at <= started && elapsed(*at, started) <= BASELINE).count() as u64;
        let count = since.len() as u64;
        let history = length(&self.hours(Signal::Pods).before);
        let observed = self.other_times.rest_of(from..self.now());
        let expected = (before * observed.as_secs()).div_ceil(history.max(MIN_HISTORY).as_secs()).max(before);
        // What is left of a week may have had all of its incidents.
        let fewest = (before * observed.as_secs()).div_ceil(BASELINE.as_secs()).max(before);
        let covered = since.iter().filter(|at| self.baseline.covers(**at)).count() as u64;
        let is_comparable = match self.baseline {
            Baseline::Whole => true,
            // They would have shown in what is left of it.
            Baseline::Partial { .. } => covered * history.as_secs() >= 3 * observed.as_secs(),
            Baseline::Gone => false,
        };
        // On the first day, their timing ties them to the cut.
        let is_comparable = is_comparable || elapsed(started, self.now()) < MIN_HISTORY;
        let is_known = before > 0 || (is_comparable && !history.is_zero());
        let before_run = is_known.then(|| Decimal::from_integer(before));
        let finding =
            Finding { symptom, at: last, before: before_run, after: Decimal::from_integer(count), times: since };
        if expected == 0 || count > 2 * expected + 2 {
            if is_comparable { Evidence::Harm(finding) } else { Evidence::Unattributed(finding) }
        } else if count > 2 * fewest + 2 {
            Evidence::Unattributed(finding)
        } else if count > 2 * fewest {
            Evidence::Unexplained(finding)
        } else {
            Evidence::Absent
        }
    }

    /// A node without memory first kills containers that are above their requests, but a limit causes the same kills.
    pub(super) fn kills_above_request(&self, kills: Evidence) -> Evidence {
        let was_above = self.hours(Signal::MemoryPeak).after.iter().any(|peak| peak.value > self.cut.new);
        match kills.into_finding() {
            Some(finding) if was_above => Evidence::Unexplained(finding),
            Some(_) | None => Evidence::Absent,
        }
    }

    pub(super) fn oom_kills(&self) -> Incidents<'_> {
        self.with_pod_status(self.timelines.distinct_incidents(), true)
    }

    /// Adds each pod's last termination, which has the exact time.
    fn with_pod_status<'a>(&'a self, seen: Vec<(&'a str, Timestamp)>, only_oom_kills: bool) -> Incidents<'a> {
        let mut incidents = seen.into_iter().collect::<BTreeSet<_>>();
        for pod in &self.workload.pods {
            let Some(container) = pod.containers.get(&self.cut.slot.container) else { continue };
            let Some(end) = container.last_termination() else { continue };
            let has_restarted = container.restart_count > 0 && pod.is_live() && pod.eviction.is_none();
            let counts = if only_oom_kills { end.is_oom_kill() } else { has_restarted };
            if counts && let Some(at) = end.finished_at {
                incidents.retain(|(name, seen)| *name != &*pod.name || !(at..after(at, INCIDENT_DELAY)).contains(seen));
                incidents.insert((&pod.name, at));
            }
        }
        incidents
    }

    /// Any lowered value can fail a probe or an allocation, but so can much else. Restarts are thus never certain harm.
    pub(super) fn restarts(&self, from: Timestamp) -> Evidence {
        let mut restarts = self.with_pod_status(self.timelines.distinct_restarts(), false);
        restarts.retain(|(_, at)| !self.workload.may_have_resized(&self.cut.slot.container, *at));

        // A memory limit that has been raised since is the likelier cause of the restarts of its time.
        let limit = Slot { key: ResourceKey::LimitsMemory, ..self.cut.slot.clone() };
        if let Some(timeline) = self.workload.values.get(&limit)
            && limit != self.cut.slot
        {
            let too_low = OtherTimes(timeline.times_below(timeline.amount()).collect());
            restarts.retain(|(_, at)| *at <= from || !too_low.overlaps(*at, INCIDENT_DELAY));
        }

        self.recurring_restarts(&restarts, from).if_caused(|_| {
            // A request that has lasted through a week's peaks is an unlikely cause.
            if !self.cut.slot.key.is_limit() {
                restarts.retain(|(_, at)| elapsed(self.cut.completed, *at) < BASELINE);
            }
            self.recurring_restarts(&restarts, from)
        })
    }

    fn recurring_restarts(&self, restarts: &Incidents<'_>, from: Timestamp) -> Evidence {
        let evidence = self.compare(Symptom::Restarts, restarts, from);
        let (Evidence::Harm(finding) | Evidence::Unattributed(finding)) = &evidence else { return evidence };
        // A node that reboots restarts many pods at one time.
        let is_spread = finding.times.iter().any(|at| elapsed(*at, finding.at) > HOUR);
        let count_of = |pod: &str| restarts.iter().filter(|(name, at)| *name == pod && *at > from).count();
        let loops_in_status = |pod: &PodView| {
            let is_new = pod.created_at.is_some_and(|at| at > from && !self.other_times.overlaps(at, Duration::ZERO));
            let count = pod.containers.get(&self.cut.slot.container).map_or(0, |container| container.restart_count);
            // Without kube-state-metrics, nothing dates the restarts before the last.
            let may_be_new = self.timelines.restarts.is_empty()
                && count_of(&pod.name) > 0
                && elapsed(finding.at, self.now()) < MIN_HISTORY;
            (is_new || may_be_new) && usize::try_from(count).is_ok_and(|count| count >= CRASH_LOOP)
        };
        let loops = restarts.iter().any(|(pod, _)| count_of(pod) >= CRASH_LOOP);
        if !is_spread && !loops && !self.workload.running_pods().any(loops_in_status) {
            Evidence::Unexplained(finding.clone())
        } else if matches!(evidence, Evidence::Harm(_)) {
            Evidence::Suspect(finding.clone())
        } else {
            evidence
        }
    }

    /// A pod that still exists says why it was evicted. For a deleted one, memory usage must have been near the request.
    pub(super) fn evictions(&self) -> Incidents<'_> {
        let evicted = || self.workload.pods.iter().filter(|pod| pod.eviction.is_some());
        let was_near_request = |at: Timestamp| {
            let peaks = self.timelines.hourly(Signal::MemoryPeak).range(..after(at, HOUR)).rev().take(2);
            worst(&samples(peaks)).is_some_and(|peak| percent(peak.value, self.cut.new) >= NEAR_MEMORY_PEAK)
        };
        let seen = self.usage.evictions().into_iter().filter(|(_, at)| !self.other_times.overlaps(*at, INCIDENT_DELAY));
        let deleted = seen.filter(|(name, at)| evicted().all(|pod| *pod.name != **name) && was_near_request(*at));
        let existing = evicted().filter_map(|pod| {
            let eviction = pod.eviction.as_ref()?;
            let at = eviction.at.unwrap_or(self.now());
            let was_before = at <= self.cut.started && eviction.was_above_memory_request(&self.cut.slot.container);
            (was_before || self.cut.has_evicted(pod)).then_some((&*pod.name, at))
        });
        deleted.chain(existing).collect()
    }
}
