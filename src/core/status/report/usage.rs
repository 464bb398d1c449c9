//! What the usage history adds to a report: charts of usage against the values, and the mean number of pods.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::effect::{RequestsChange, RunEffect};
use super::{LiveWorkload, ReportInputs, RunReport};
use crate::core::analysis::usage::{Signal, Timeline, WorkloadUsage};
use crate::core::model::resources::{ResourceKey, Slot};
use crate::core::model::symptom::Symptom;
use crate::core::record::journal::RunSummary;
use crate::core::record::standing::timeline::{ValueTimeline, ValueTimelines};
use crate::core::status::followup::{FollowUp, MeanPods};

/// One resource of one container over time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UsageChart {
    pub container: String,
    /// The request of the resource.
    pub key: ResourceKey,
    /// The busiest pod's peak in each hour. Never empty.
    pub usage: Timeline,
    /// Oldest first. The first has no run.
    pub values: Vec<ValueStep>,
    pub symptoms: Vec<(Symptom, Timestamp)>,
    pub until: Timestamp,
}

/// The request and limit from a time on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ValueStep {
    pub since: Timestamp,
    pub run: Option<u32>,
    pub request: Option<u64>,
    pub limit: Option<u64>,
}

impl RunReport {
    /// Adds the results of `--verify`. An earlier run gets only the verdicts on its own values.
    pub(crate) fn verify(&mut self, inputs: ReportInputs<'_>, follow_up: Option<FollowUp>, usage: &WorkloadUsage) {
        let number = self.history_entry.summary.started.run;
        let is_last = self.final_check.is_some();
        self.follow_up = follow_up.and_then(|mut follow_up| {
            follow_up.values.retain(|value| is_last || value.cut.by.run() == Some(number));
            (!follow_up.values.is_empty()).then_some(follow_up)
        });
        if usage.may_be_foreign {
            return;
        }
        let mut runs = inputs.record.all_runs();
        runs.retain(|run| run.leaves_values() && !run.baselines.is_empty());
        self.usage_charts = self.charts(&runs, &inputs.timelines(), usage);
        if self.follow_up.is_some() || !self.usage_charts.is_empty() {
            self.gaps.retain(|gap| *gap != super::ObservationGap::AfterTheEnd);
        }
        if is_last && let Some(change) = self.reserved_over_time(&runs, usage, inputs.live) {
            self.effect = RunEffect::Changed(change);
            self.has_mean_pods = true;
        }
    }

    fn charts(&self, runs: &[RunSummary], timelines: &ValueTimelines, usage: &WorkloadUsage) -> Vec<UsageChart> {
        let checked = || self.follow_up.iter().flat_map(|follow_up| &follow_up.values);
        let changed = runs.last().into_iter().flat_map(|run| run.started.target.keys());
        let containers = changed.chain(checked().map(|value| &value.cut.slot.container));
        let mut charts = Vec::new();
        for container in containers.collect::<std::collections::BTreeSet<_>>() {
            for (key, limit_key) in ResourceKey::PAIRS {
                let signal = if key.is_cpu() { Signal::CpuPeak } else { Signal::MemoryPeak };
                let usage_by_hour = usage.timelines(container).hourly(signal).clone();
                let Some(start) = usage_by_hour.keys().next().copied() else { continue };
                let own = checked().filter(|one| one.cut.slot.container == *container);
                let own = own.filter(|one| one.cut.slot.key.is_cpu() == key.is_cpu());
                let findings = own.filter_map(|value| value.symptom());
                charts.push(UsageChart {
                    container: container.clone(),
                    key,
                    values: value_steps(timelines, container, [key, limit_key], start),
                    symptoms: findings.flat_map(|one| one.times.iter().map(|at| (one.symptom, *at))).collect(),
                    usage: usage_by_hour,
                    until: usage.period.end,
                });
            }
        }
        charts
    }

    /// The requests of a pod before and now, each times the mean number of pods in that time.
    fn reserved_over_time(
        &self,
        runs: &[RunSummary],
        usage: &WorkloadUsage,
        live: &LiveWorkload,
    ) -> Option<RequestsChange> {
        let last = runs.last()?;
        let first_number = self.counted_from.unwrap_or(last.started.run);
        let first = runs.iter().find(|run| run.started.run >= first_number)?;
        let container = last.started.target.keys().next()?;
        let pods = MeanPods::of(usage.timelines(container).hourly(Signal::Pods), first.at, last.at)?;
        let mut symptoms =
            self.follow_up.iter().flat_map(|follow_up| &follow_up.values).filter_map(|value| value.symptom());
        self.effect.change()?.for_mean_pods(pods, live, symptoms.any(|finding| finding.symptom == Symptom::MorePods))
    }
}

/// The amounts of a request and its limit from `start` on.
fn value_steps(
    timelines: &ValueTimelines,
    container: &str,
    keys: [ResourceKey; 2],
    start: Timestamp,
) -> Vec<ValueStep> {
    let [request, limit] = keys.map(|key| timelines.get(&Slot { container: container.to_owned(), key }));
    let mut runs_by_time = BTreeMap::from([(start, None)]);
    for period in request.into_iter().chain(limit).flat_map(|timeline| &timeline.periods) {
        if let Some(since) = period.since.filter(|since| *since > start) {
            runs_by_time.insert(since, if period.is_set_by_run() { period.run_number() } else { None });
        }
    }
    let steps = runs_by_time.into_iter().map(|(since, run)| {
        let amount = |timeline: &ValueTimeline| timeline.at(since)?.amount;
        ValueStep { since, run, request: request.and_then(amount), limit: limit.and_then(amount) }
    });
    steps.collect()
}
