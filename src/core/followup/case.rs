//! One cut with its data: the symptoms that it can cause, and what a confirmation lacks.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::autoscaler::{self, total_usage};
use super::symptoms::{Evidence, Share, of_incidents};
use super::windows::{OtherTimes, Sample, Sides, length, recurring_level, samples, worst};
use super::{ChangedWorkload, Cut, CutVerdict, Finding, HoursAbove, Missing, Symptom};
use crate::core::model::pod::ContainerState;
use crate::core::model::resources::ResourceKey;
use crate::core::standing::is_on_pod;
use crate::core::time::{after, elapsed};
use crate::core::usage::metrics::{CFS_PERIODS, CPU, CPU_WAITING, MEMORY, MEMORY_STALLED};
use crate::core::usage::{HOUR, INCIDENT_DELAY, MIN_HISTORY, Signal, Timeline, Timelines, WorkloadUsage};

/// Load is near its earlier peak from this percentage of it.
const NEAR_CPU_PEAK: u64 = 80;

/// Memory usage varies less.
const NEAR_MEMORY_PEAK: u64 = 90;

/// Below this total in millicores, a workload has no peak of load.
const IDLE_MILLICORES: u64 = 10;

/// The percentage of the hours that needs data.
const MIN_COVERAGE: u64 = 75;

/// For this long after a start, the rates of the last minutes may include it.
const STARTING: Duration = Duration::from_mins(15);

const RESTARTS: &str = "kube_pod_container_status_restarts_total";

pub(super) struct Case<'a> {
    workload: &'a ChangedWorkload,
    cut: &'a Cut,
    usage: &'a WorkloadUsage,
    other_times: OtherTimes,
    /// Without the other times.
    timelines: Timelines,
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(1)
}

/// Under cgroup v2, a throttled container also counts as waiting, and its request is not the cause of that. Throttling up
/// to the `usual` level is in the pressure before the cut too.
fn without_new_throttling(pressure: &Timeline, throttling: &Timeline, usual: u64) -> Timeline {
    let rise = |at| throttling.get(at).map_or(0, |share| share.saturating_sub(usual));
    pressure.iter().map(|(at, share)| (*at, share.saturating_sub(rise(at)))).collect()
}

impl<'a> Case<'a> {
    pub(super) fn new(workload: &'a ChangedWorkload, cut: &'a Cut, usage: &'a WorkloadUsage) -> Self {
        let other_times = workload.times_below(cut);
        let timelines = usage.timelines(&cut.slot.container).filtered(|at, window| other_times.spare(at, window));
        Self { workload, cut, usage, other_times, timelines }
    }

    /// Whether the amount has met the earlier load for a day, and had no symptom.
    pub(super) fn has_held_up(&self) -> bool {
        let hours = Sides::around(self.timelines.hourly(Signal::Pods), self.cut.started, self.cut.completed).after;
        let is_serious = |evidence: &Evidence| matches!(evidence, Evidence::Harm(_) | Evidence::Unexplained(_));
        length(&hours) >= MIN_HISTORY
            && self.missing_load(&hours, None).is_none()
            && !self.evidence().iter().any(is_serious)
    }

    pub(super) fn verdict(&self) -> CutVerdict {
        let unread = self.usage.incomplete.iter().map(|reason| Missing::Read { reason: reason.clone() });
        let mut missing = unread.collect::<Vec<_>>();
        if self.usage.may_be_foreign {
            return CutVerdict::Unconfirmed { missing, doubt: None };
        }
        let mut doubt = None;
        let mut unexplained = None;
        for evidence in self.evidence() {
            match evidence {
                Evidence::Harm(finding) => return CutVerdict::Regressed(finding),
                Evidence::Doubtful(finding) => doubt = doubt.or(Some(finding)),
                Evidence::Unexplained(finding) => unexplained = Some(finding),
                Evidence::Absent => {}
            }
        }
        missing.extend(self.missing(doubt.as_ref()));
        if unexplained.is_some() {
            missing.push(Missing::Cause);
            doubt = unexplained;
        }
        if missing.is_empty() {
            return CutVerdict::Confirmed { observed: self.observed(), doubt };
        }
        CutVerdict::Unconfirmed { missing, doubt }
    }

    fn evidence(&self) -> Vec<Evidence> {
        let timelines = &self.timelines;
        let now = self.usage.period.end;
        let is_starting = self.is_starting();
        let share = |symptom, signal| {
            Share { symptom, hourly: timelines.hourly(signal), recent: timelines.recent(signal), is_starting }
                .evidence(self.cut, now)
        };
        let history = length(&self.hours(Signal::Pods).before);
        let incidents = |symptom, times| of_incidents(symptom, &times, self.cut, history, now);
        let mut evidence = match self.cut.slot.key {
            ResourceKey::RequestsCpu => {
                let usual = recurring_level(&self.hours(Signal::Throttling).before);
                let [hourly, recent] = [Timelines::hourly, Timelines::recent].map(|timeline| {
                    let throttling = timeline(timelines, Signal::Throttling);
                    without_new_throttling(timeline(timelines, Signal::CpuPressure), throttling, usual)
                });
                let pressure = Share { symptom: Symptom::CpuPressure, hourly: &hourly, recent: &recent, is_starting };
                vec![pressure.evidence(self.cut, now)]
            }
            ResourceKey::RequestsMemory => vec![
                incidents(Symptom::Evictions, self.evictions()),
                self.kills_above_request(incidents(Symptom::OomKills, self.oom_kills())),
                share(Symptom::MemoryPressure, Signal::MemoryPressure),
            ],
            ResourceKey::LimitsCpu => vec![share(Symptom::Throttling, Signal::Throttling)],
            ResourceKey::LimitsMemory => vec![
                incidents(Symptom::OomKills, self.oom_kills()),
                share(Symptom::MemoryPressure, Signal::MemoryPressure),
            ],
        };
        let scaling = self.workload.scaling_on(&self.cut.slot);
        evidence.extend(scaling.map(|(hpa, target)| autoscaler::evidence(hpa, target, self.cut, timelines)));
        evidence
    }

    /// A node without memory first kills containers that are above their requests, but a limit causes the same kills.
    fn kills_above_request(&self, kills: Evidence) -> Evidence {
        let (Evidence::Harm(finding) | Evidence::Unexplained(finding)) = kills else { return Evidence::Absent };
        let was_above = self.hours(Signal::MemoryPeak).after.iter().any(|peak| peak.value > self.cut.new);
        if was_above { Evidence::Unexplained(finding) } else { Evidence::Absent }
    }

    /// Whether a running pod has started the container since the cut, and in the last minutes.
    fn is_starting(&self) -> bool {
        let mut containers =
            self.workload.running_pods().filter_map(|pod| pod.containers.get(&self.cut.slot.container));
        containers.any(|container| {
            let ContainerState::Running { since: Some(since), .. } = container.state else { return false };
            since > self.cut.started && elapsed(since, self.usage.period.end) < STARTING
        })
    }

    fn hours(&self, signal: Signal) -> Sides {
        Sides::of(self.timelines.hourly(signal), self.cut)
    }

    /// From Prometheus and from pod status.
    fn oom_kills(&self) -> BTreeSet<(&str, Timestamp)> {
        let mut kills = self.timelines.distinct_incidents().into_iter().collect::<BTreeSet<_>>();
        for pod in &self.workload.pods {
            let last = pod.containers.get(&self.cut.slot.container).and_then(|view| view.last_termination());
            if let Some(at) = last.filter(|end| end.is_oom_kill()).and_then(|end| end.finished_at) {
                // Pod status has the exact time.
                kills.retain(|(name, seen)| *name != &*pod.name || !(at..after(at, INCIDENT_DELAY)).contains(seen));
                kills.insert((&pod.name, at));
            }
        }
        kills.retain(|(_, at)| self.other_times.spare(*at, Duration::ZERO));
        kills
    }

    /// A pod that still exists says why it was evicted. For a deleted one, memory usage must have been near the request.
    fn evictions(&self) -> BTreeSet<(&str, Timestamp)> {
        let evicted = || self.workload.pods.iter().filter(|pod| pod.eviction.is_some());
        let was_near_request = |at: Timestamp| {
            let peaks = self.timelines.hourly(Signal::MemoryPeak).range(..after(at, HOUR)).rev().take(2);
            worst(&samples(peaks)).is_some_and(|peak| percent(peak.value, self.cut.new) >= NEAR_MEMORY_PEAK)
        };
        let seen = self.usage.evictions().into_iter().filter(|(_, at)| self.other_times.spare(*at, INCIDENT_DELAY));
        let deleted = seen.filter(|(name, at)| evicted().all(|pod| *pod.name != **name) && was_near_request(*at));
        let existing = evicted().filter_map(|pod| {
            let eviction = pod.eviction.as_ref()?;
            let at = eviction.at.unwrap_or(self.usage.period.end);
            let was_before = at <= self.cut.started && eviction.was_above_memory_request(&self.cut.slot.container);
            (was_before || self.cut.has_evicted(pod)).then_some((&*pod.name, at))
        });
        deleted.chain(existing).collect()
    }

    /// The hours with data since every pod has had the value.
    fn observed(&self) -> Duration {
        length(&Sides::around(self.timelines.hourly(Signal::Pods), self.cut.started, self.cut.completed).after)
    }

    fn missing(&self, doubt: Option<&Finding>) -> Vec<Missing> {
        let mut missing = Vec::new();
        let setting = self.cut.setting();
        if self.workload.running_pods().any(|pod| !is_on_pod(pod, &setting)) {
            missing.push(Missing::PodsWithValue);
        }
        if let Err(reason) = &self.workload.hpas
            && !setting.slot.key.is_limit()
        {
            missing.push(Missing::Read { reason: reason.clone() });
        }
        let pods = self.hours(Signal::Pods);
        let is_old_enough = elapsed(self.cut.completed, self.usage.period.end) >= MIN_HISTORY;
        let has_no_hour = self.timelines.hourly(Signal::Pods).is_empty();
        if has_no_hour && is_old_enough {
            missing.push(Missing::Series { metric: MEMORY });
            return missing;
        }
        // Young pods may have no whole hour yet, but they have minutes. Otherwise the server or a label may be wrong.
        if has_no_hour && self.timelines.recent.is_empty() {
            let metric = match setting.slot.key {
                ResourceKey::LimitsCpu => CFS_PERIODS,
                ResourceKey::RequestsCpu => CPU_WAITING,
                ResourceKey::RequestsMemory | ResourceKey::LimitsMemory => MEMORY_STALLED,
            };
            missing.push(Missing::Series { metric });
        }
        let observed = self.observed();
        missing.extend((observed < MIN_HISTORY).then_some(Missing::Time { observed }));
        let lacking_series = self.missing_series(&pods.after);
        let symptom = self.symptom_hours();
        let lacks_history = length(&pods.before) < MIN_HISTORY
            || (lacking_series.is_empty() && self.cut.old.is_some() && length(&symptom.before) < MIN_HISTORY);
        missing.extend(lacks_history.then_some(Missing::History));
        if observed >= MIN_HISTORY && !lacks_history {
            missing.extend(self.missing_data(&pods));
            let measured = if lacking_series.is_empty() { &symptom.after } else { &pods.after };
            missing.extend(self.missing_load(measured, doubt));
        }
        missing.extend(lacking_series);
        missing
    }

    /// The hours in which the value's share of pressure or throttling was measured. A kubelet without PSI may export zeros,
    /// but with PSI every process waits for CPU now and then.
    fn symptom_hours(&self) -> Sides {
        let key = self.cut.slot.key;
        if key == ResourceKey::LimitsCpu {
            return self.hours(Signal::Throttling);
        }
        let stalls = self.timelines.hourly(Signal::MemoryPressure);
        let mut with_psi = self.timelines.hourly(Signal::CpuPressure).clone();
        with_psi.retain(|at, waiting| *waiting > 0 && (key.is_cpu() || stalls.contains_key(at)));
        Sides::of(&with_psi, self.cut)
    }

    /// `running` is the hours since the cut in which pods ran.
    fn missing_series(&self, running: &[Sample]) -> Vec<Missing> {
        let mut missing = Vec::new();
        if running.is_empty() {
            return missing;
        }
        let key = self.cut.slot.key;
        let is_covered = |hours: &[Sample]| percent(hours.len() as u64, running.len() as u64) >= MIN_COVERAGE;
        let peaks = self.hours(if key.is_cpu() { Signal::CpuPeak } else { Signal::MemoryPeak }).after;
        let hours_above = peaks.iter().filter(|peak| peak.value > self.cut.new).count();
        if !is_covered(&self.symptom_hours().after) {
            let is_request = !key.is_limit() && !peaks.is_empty();
            let above_request = is_request.then_some(HoursAbove { hours: hours_above, of: peaks.len() });
            let is_throttling = key == ResourceKey::LimitsCpu;
            missing.push(if is_throttling {
                Missing::Series { metric: CFS_PERIODS }
            } else {
                Missing::Psi { above_request }
            });
        }
        if !is_covered(&self.hours(Signal::CpuMean).after) {
            missing.push(Missing::Series { metric: CPU });
        }
        let may_kill = key == ResourceKey::LimitsMemory || (key == ResourceKey::RequestsMemory && hours_above > 0);
        if may_kill && self.usage.summary(&self.cut.slot.container).oom_kills.is_none() {
            missing.push(Missing::Series { metric: RESTARTS });
        }
        missing
    }

    /// A workload that had no pods at night before the cut need not have any since.
    fn missing_data(&self, pods: &Sides) -> Option<Missing> {
        let coverage = |hours: &[Sample], span: Duration| percent(length(hours).as_secs(), span.as_secs()).min(100);
        let usual = coverage(&pods.before, self.other_times.rest_of(pods.before.first()?.at..self.cut.started));
        let covered_percent = coverage(&pods.after, self.other_times.rest_of(self.cut.started..self.usage.period.end));
        (percent(covered_percent, usual) < MIN_COVERAGE).then_some(Missing::Data { covered_percent })
    }

    /// Only a `measured` hour without a symptom shows that the value copes with its load.
    fn missing_load(&self, measured: &[Sample], doubt: Option<&Finding>) -> Option<Missing> {
        let troubled = doubt.map_or(&[][..], |finding| &finding.times);
        let clear = measured.iter().map(|hour| hour.at).filter(|at| !troubled.contains(at)).collect::<BTreeSet<_>>();
        let reached = |hours: &Sides| {
            hours.after.iter().filter(|hour| clear.contains(&hour.at)).map(|hour| hour.value).max().unwrap_or(0)
        };
        let cpu = Sides::of(&total_usage(&self.timelines, Signal::CpuMean), self.cut);
        let cpu_peak = worst(&cpu.before).map_or(0, |peak| peak.value);
        let percent_of_peak = percent(reached(&cpu), cpu_peak);
        if cpu_peak >= IDLE_MILLICORES && percent_of_peak < NEAR_CPU_PEAK {
            return Some(Missing::CpuLoad { percent_of_peak });
        }
        let key = self.cut.slot.key;
        let memory = self.hours(Signal::MemoryPeak);
        let earlier = worst(&memory.before)?.value;
        // An earlier peak that is well below the value need not come again.
        if key.is_cpu() || percent(earlier, self.cut.new) < NEAR_MEMORY_PEAK {
            return None;
        }
        let reachable = if key.is_limit() { earlier.min(self.cut.new) } else { earlier };
        let percent_of_peak = percent(reached(&memory), reachable);
        (percent_of_peak < NEAR_MEMORY_PEAK).then_some(Missing::MemoryLoad { percent_of_peak })
    }
}
