//! What the confirmation of a cut lacks.

use std::collections::BTreeSet;
use std::time::Duration;

use super::autoscaler::total_usage;
use super::baseline::Baseline;
use super::case::Case;
use super::cause::{AT_REQUEST, NEAR_WHILE_THRASHING};
use super::windows::{Sample, Sides, length, worst};
use super::{BASELINE, Finding, HoursAbove, Missing};
use crate::core::analysis::series::metric_names::{
    CFS_PERIODS, CPU, CPU_WAITING, LAST_TERMINATION, MEMORY, MEMORY_STALLED,
};
use crate::core::analysis::usage::{MIN_HISTORY, Signal};
use crate::core::base::time::elapsed;
use crate::core::model::pod::ContainerState;
use crate::core::model::resources::ResourceKey;
use crate::core::record::standing::is_on_pod;

/// Load is near its earlier peak from this percentage of it.
const NEAR_CPU_PEAK: u64 = 80;

/// Memory usage varies less.
pub(super) const NEAR_MEMORY_PEAK: u64 = 90;

/// Below this total in millicores, a workload has no peak of load.
const IDLE_MILLICORES: u64 = 10;

/// The percentage of the hours that needs data.
const MIN_COVERAGE: u64 = 75;

/// The same for a week that is judged by itself, whose peak may be in any gap.
const MIN_WEEK_COVERAGE: u64 = 90;

/// A container that has run for this long has an hour in any timeline.
const MAX_SILENCE: Duration = Duration::from_hours(2);

pub(super) fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(1)
}

impl Case<'_> {
    /// The hours with data since every pod has had the value.
    pub(super) fn observed_hours(&self) -> Vec<Sample> {
        Sides::around(self.timelines.hourly(Signal::Pods), self.cut.started, self.cut.completed).after
    }

    pub(super) fn missing(&self, doubt: Option<&Finding>) -> Vec<Missing> {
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
        let has_no_hour = self.timelines.hourly(Signal::Pods).is_empty();
        // Young pods may have no whole hour yet, but they have minutes. Otherwise the server or a label may be wrong.
        if has_no_hour && self.timelines.recent.is_empty() && !self.usage.has_current_series {
            missing.push(Missing::Series { metric: self.symptom_metric() });
        }
        let observed = length(&self.observed_hours());
        missing.extend((observed < MIN_HISTORY).then_some(Missing::Time { observed }));
        let measured = if self.measures_symptom() { self.symptom_hours().after } else { pods.after.clone() };
        if self.baseline == Baseline::Gone {
            missing.extend(self.missing_from_last_week(&measured, doubt));
        } else if observed >= MIN_HISTORY {
            missing.extend(self.missing_data(&pods));
            missing.extend(self.missing_load(&measured, doubt));
        }
        missing.extend(self.missing_series());
        missing
    }

    /// Without a baseline, only a whole week has every weekly peak, and any symptom may be one of those.
    fn missing_from_last_week(&self, measured: &[Sample], doubt: Option<&Finding>) -> Option<Missing> {
        if elapsed(self.cut.completed, self.now()) < BASELINE {
            return Some(Missing::History);
        }
        let covered_percent = percent(length(measured).as_secs(), BASELINE.as_secs());
        if covered_percent < MIN_WEEK_COVERAGE {
            return Some(Missing::Week { covered_percent });
        }
        let load = Sides::of(&total_usage(&self.timelines, Signal::CpuMean), self.cut).after;
        if load.iter().all(|hour| hour.value < IDLE_MILLICORES) && !self.has_work_in_another_container() {
            return Some(Missing::Work);
        }
        doubt.map(|_| Missing::Baseline)
    }

    /// A sidecar may need next to no CPU while its pod is busy.
    fn has_work_in_another_container(&self) -> bool {
        let mut names =
            self.workload.running_pods().take(1).flat_map(|pod| pod.containers.iter()).map(|(name, _)| name);
        names.any(|name| {
            let load = total_usage(self.usage.timelines(name), Signal::CpuMean);
            load.iter().any(|(at, total)| *total >= IDLE_MILLICORES && elapsed(*at, self.now()) < BASELINE)
        })
    }

    const fn symptom_metric(&self) -> &'static str {
        match self.cut.slot.key {
            ResourceKey::LimitsCpu => CFS_PERIODS,
            ResourceKey::RequestsCpu => CPU_WAITING,
            ResourceKey::RequestsMemory | ResourceKey::LimitsMemory => MEMORY_STALLED,
        }
    }

    /// Whether these are most of the hours since the cut in which pods ran.
    fn is_covered(&self, hours: &[Sample]) -> bool {
        percent(hours.len() as u64, self.hours(Signal::Pods).after.len() as u64) >= MIN_COVERAGE
    }

    /// Otherwise usage has to stand in for pressure.
    pub(super) fn measures_symptom(&self) -> bool {
        self.is_covered(&self.symptom_hours().after)
    }

    /// Why kapr cannot see the pods of a cut that is old enough to have data.
    pub(super) fn blindness(&self) -> Option<Missing> {
        let containers = self.workload.running_pods().filter_map(|pod| pod.containers.get(&self.cut.slot.container));
        let starts = containers.filter_map(|container| {
            let ContainerState::Running { since, .. } = container.state else { return None };
            Some(since)
        });
        let oldest_start = starts.min()?;
        if elapsed(self.cut.completed, self.now()) < MIN_HISTORY {
            return None;
        }
        if let Some(reason) = &self.usage.incomplete {
            // The reason for another cluster's series has its own remedy.
            let remedy =
                if self.usage.may_be_foreign { "" } else { "; check the server and its stores, and try again" };
            return Some(Missing::Read { reason: format!("{reason}{remedy}") });
        }
        let hours_in = |span, signal| {
            let hours = self.usage.timelines(&self.cut.slot.container).hourly(signal).keys();
            hours.filter(|at| elapsed(**at, self.now()) < span).count()
        };
        // Pods that have just started have no whole hour yet, and no CPU usage that counts in their first one.
        let is_young = oldest_start.is_some_and(|start| elapsed(start, self.now()) < MAX_SILENCE);
        let silence = if is_young { MIN_HISTORY } else { MAX_SILENCE };
        if hours_in(silence, Signal::Pods) == 0 && !self.usage.has_current_series {
            return Some(Missing::Series { metric: MEMORY });
        }
        (hours_in(MIN_HISTORY, Signal::Pods) > 2 && hours_in(MIN_HISTORY, Signal::CpuMean) == 0)
            .then_some(Missing::Series { metric: CPU })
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
        with_psi.retain(|at, _| !self.timelines.hourly(Signal::PodsWithoutPsi).contains_key(at));
        Sides::of(&with_psi, self.cut)
    }

    /// The busiest pod's peak in each hour since the cut.
    pub(super) fn usage_peaks(&self) -> Vec<Sample> {
        self.hours(if self.cut.slot.key.is_cpu() { Signal::SteadyCpuPeak } else { Signal::MemoryPeak }).after
    }

    pub(super) fn is_reached_by(&self, peak: &Sample) -> bool {
        let ceiling = match self.cut.slot.key {
            ResourceKey::RequestsCpu | ResourceKey::LimitsCpu => AT_REQUEST,
            ResourceKey::RequestsMemory => 100,
            ResourceKey::LimitsMemory => NEAR_WHILE_THRASHING,
        };
        percent(peak.value, self.cut.new) >= ceiling
    }

    pub(super) fn missing_series(&self) -> Vec<Missing> {
        let mut missing = Vec::new();
        if self.hours(Signal::Pods).after.is_empty() {
            return missing;
        }
        let key = self.cut.slot.key;
        let peaks = self.usage_peaks();
        let hours_above = peaks.iter().filter(|peak| self.is_reached_by(peak)).count();
        if !self.measures_symptom() {
            let metric = self.symptom_metric();
            if key == ResourceKey::LimitsCpu {
                missing.push(Missing::Series { metric });
            } else if hours_above > 0 || !self.is_covered(&peaks) {
                let is_request = !key.is_limit() && hours_above > 0;
                missing.push(Missing::Psi {
                    metric,
                    above_request: is_request.then_some(HoursAbove { hours: hours_above, of: peaks.len() }),
                });
            }
        }
        if !self.is_covered(&self.hours(Signal::CpuMean).after) {
            missing.push(Missing::Series { metric: CPU });
        }
        let may_kill = key == ResourceKey::LimitsMemory || (key == ResourceKey::RequestsMemory && hours_above > 0);
        if may_kill && self.usage.summary(&self.cut.slot.container).oom_kills.is_none() {
            missing.push(Missing::Series { metric: LAST_TERMINATION });
        }
        missing
    }

    /// A workload that had no pods at night before the cut need not have any since.
    fn missing_data(&self, pods: &Sides) -> Option<Missing> {
        let coverage = |hours: &[Sample], span: Duration| percent(length(hours).as_secs(), span.as_secs()).min(100);
        let usual = coverage(&pods.before, self.other_times.rest_of(pods.before.first()?.at..self.cut.started));
        let covered_percent = coverage(&pods.after, self.other_times.rest_of(self.cut.started..self.now()));
        (percent(covered_percent, usual) < MIN_COVERAGE).then_some(Missing::Data { covered_percent })
    }

    /// Only a `measured` hour without a symptom shows that the value copes with its load.
    pub(super) fn missing_load(&self, measured: &[Sample], doubt: Option<&Finding>) -> Option<Missing> {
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
