//! The fetched points of one workload, which all figures of a command share.

use std::collections::{BTreeMap, BTreeSet};

use super::bursts::{self, BurstPeaks};
use super::period::STEP;
use super::query_kind::{Need, PodSeries, UsageQuery};
use super::track::{Track, step_at_or_after};
use crate::core::analysis::series::metric_names::MEMORY;
use crate::core::analysis::series::{HistorySeries, Sample};
use crate::core::analysis::source::clusters::MixedClusters;

/// A pod's tracks by [`instance`].
pub(super) type Instances = BTreeMap<Box<str>, Track>;

#[derive(Debug, Default)]
pub(super) struct WorkloadPoints {
    pub containers: BTreeMap<Box<str>, ContainerPoints>,
    pub incomplete: Option<Incomplete>,
    pub mixed_clusters: Option<MixedClusters>,
}

/// Points may be missing up to this second.
#[derive(Debug)]
pub(super) struct Incomplete {
    pub until: i64,
    pub reason: String,
}

#[derive(Debug, Default)]
pub(super) struct ContainerPoints {
    /// By pod.
    pub tracks: BTreeMap<PodSeries, BTreeMap<Box<str>, Instances>>,
    pub burst_peaks: BurstPeaks,
    /// By pod, at steps of [`bursts::BURST_STEP`].
    pub short_runs: BTreeMap<Box<str>, Track>,
    /// The results of the other queries, which have few points.
    pub answers: BTreeMap<UsageQuery, Vec<Answer>>,
}

/// A series. Its pod and UID are empty unless its query keeps them.
#[derive(Debug)]
pub(super) struct Answer {
    pub pod: Box<str>,
    pub uid: Box<str>,
    pub samples: Vec<Sample>,
}

impl WorkloadPoints {
    /// Adds the workload's series of one response.
    pub(super) fn add(&mut self, need: &Need, mut series: Vec<&HistorySeries>) {
        series.sort_by_key(|one| (&one.labels.container, &one.labels.pod, instance(one)));
        for series in series.chunk_by(|one, next| one.labels.container == next.labels.container) {
            self.containers.entry(series[0].labels.container.clone()).or_default().add(need, series);
        }
    }

    pub(super) fn mark_incomplete(&mut self, until: i64, reason: &str) {
        if self.incomplete.as_ref().is_none_or(|earlier| earlier.until < until) {
            self.incomplete = Some(Incomplete { until, reason: reason.to_owned() });
        }
    }

    /// The last step at which each pod has a point of this series.
    pub(super) fn last_steps(&self, series: PodSeries) -> BTreeMap<&str, i64> {
        let mut last_steps = BTreeMap::new();
        let tracks = self.containers.values().filter_map(|points| points.tracks.get(&series));
        for (pod, instances) in tracks.flatten() {
            let last = last_steps.entry(&**pod).or_insert(i64::MIN);
            *last = instances.values().map(|track| track.steps().end).fold(*last, i64::max);
        }
        last_steps
    }

    /// The pods that have any usage.
    pub(super) fn measured_pods(&self) -> BTreeSet<&str> {
        let tracks = self.containers.values().filter_map(|points| points.tracks.get(&PodSeries::Peak(MEMORY)));
        let of_pods = [UsageQuery::CurrentSeries, UsageQuery::Highest(MEMORY), UsageQuery::CpuNow];
        let current =
            self.containers.values().flat_map(|points| of_pods.iter().filter_map(|query| points.answers.get(query)));
        let names = tracks.flat_map(BTreeMap::keys).chain(current.flatten().map(|answer| &answer.pod));
        names.map(|name| &**name).collect()
    }
}

impl ContainerPoints {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other results are kept as they are")]
    fn add(&mut self, need: &Need, series: &[&HistorySeries]) {
        let step = need.query.step().unwrap_or(STEP);
        let steps = need.range.steps(step);
        match &need.query {
            UsageQuery::Points(kind) => self.add_tracks(*kind, series, |sample| {
                Some(step_at_or_after(sample.millis, step * 1000)).filter(|step| steps.contains(step))
            }),
            UsageQuery::OpenStep(kind) => self.add_tracks(*kind, series, |_| Some(steps.end)),
            UsageQuery::CpuBursts => self.burst_peaks.add(series, need.range),
            UsageQuery::CpuOfShortRuns => {
                for (pod, usage) in bursts::of_short_runs(series, need.range) {
                    self.short_runs.entry(pod.into()).or_default().merge(&usage);
                }
            }
            query => {
                let answers = series.iter().map(|one| Answer {
                    pod: one.labels.pod.clone(),
                    uid: one.labels.get("uid").unwrap_or_default().into(),
                    samples: one.samples.iter().copied().filter(|sample| sample.value >= 0.0).collect(),
                });
                self.answers.entry(query.clone()).or_default().extend(answers);
            }
        }
    }

    fn add_tracks(&mut self, kind: PodSeries, series: &[&HistorySeries], step_of: impl Fn(&Sample) -> Option<i64>) {
        // A running container always uses memory, so zero means that the exporter is broken.
        let lowest = if kind == PodSeries::Peak(MEMORY) { 1.0 } else { 0.0 };

        for series in series.chunk_by(|one, next| one.labels.pod == next.labels.pod && instance(one) == instance(next))
        {
            let track = merge_series(series, |samples| {
                let valid = samples.iter().filter(|sample| sample.value >= lowest);
                valid.filter_map(|sample| Some((step_of(sample)?, sample.value))).collect()
            });
            if track.steps().is_empty() {
                continue;
            }

            let labels = &series[0].labels;
            let instances = self.tracks.entry(kind).or_default().entry(labels.pod.clone()).or_default();
            instances.entry(instance(series[0]).into()).or_default().merge(&track);
        }
    }
}

/// A restarted container has a new one. It is empty if the store drops both labels.
fn instance(series: &HistorySeries) -> &str {
    let labels = &series.labels;
    if labels.id.is_empty() { labels.get("name").unwrap_or_default() } else { &labels.id }
}

/// One track for the series of a container. Those that cAdvisor exports per CPU are summed, and duplicates count once.
pub(super) fn merge_series(series: &[&HistorySeries], track_of: impl Fn(&[Sample]) -> Track) -> Track {
    merge_tracks(series, series.iter().map(|one| track_of(&one.samples)))
}

/// Like [`merge_series`], with one track for each series.
pub(super) fn merge_tracks(series: &[&HistorySeries], mut tracks: impl Iterator<Item = Track>) -> Track {
    if series.len() == 1 {
        return tracks.next().unwrap_or_default();
    }

    let mut whole = Track::default();
    let mut by_cpu = BTreeMap::<&str, Track>::new();
    for (one, track) in series.iter().zip(tracks) {
        let cpu = one.labels.get("cpu").filter(|cpu| *cpu != "total");
        cpu.map_or(&mut whole, |cpu| by_cpu.entry(cpu).or_default()).merge(&track);
    }

    let mut sum = Track::default();
    for part in by_cpu.values() {
        sum.add(part);
    }
    whole.merge(&sum);
    whole
}
