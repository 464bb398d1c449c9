//! A view of one container's points that notes which of them are looked at.
//!
//! Points that have not been fetched look like missing data. The figures count only once nothing new was looked at.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::bursts::BurstPeaks;
use super::period::{STEP, TimeRange};
use super::points::{ContainerPoints, Instances};
use super::query_kind::{Need, PodSeries, UsageQuery};
use super::track::Track;
use super::{Figure, Period, UsageTarget};
use crate::core::analysis::series::{Sample, round_to_u64};

/// The steps that are fetched before the period, to tell a running container from one that starts.
const LEAD_STEPS: i64 = 5;

/// A step, and the last minute before it, whose point `VictoriaMetrics` replaces.
const OPEN_STEP: Duration = Duration::from_mins(6);

pub(super) type ByPod<'a> = BTreeMap<&'a str, Cow<'a, Track>>;

pub(super) struct Reading<'a> {
    pub target: &'a UsageTarget,
    pub period: &'a Period,
    pub container: &'a str,
    pub points: &'a ContainerPoints,
    pub needs: &'a RefCell<BTreeSet<Need>>,
}

/// A point of a query that has few.
pub(super) struct Found<'a> {
    pub pod: &'a str,
    pub uid: &'a str,
    pub sample: Sample,
}

impl<'a> Reading<'a> {
    pub(super) fn wants(&self, figure: Figure) -> bool {
        self.target.figures.contains(&figure)
    }

    /// The steps that have ended within the period.
    pub(super) fn steps(&self) -> Range<i64> {
        self.period.range().steps(STEP)
    }

    /// The period, and some time before it.
    fn fetched_range(&self, series: PodSeries) -> TimeRange {
        let range = self.period.range();
        TimeRange { start: range.start - series.step().max(LEAD_STEPS * STEP), ..range }
    }

    /// The time that ends with the period.
    pub(super) fn last(&self, length: Duration) -> TimeRange {
        TimeRange::ending_at(self.period.end.as_second(), length)
    }

    fn note(&self, query: UsageQuery, range: TimeRange) {
        self.needs.borrow_mut().insert(Need { query, range });
    }

    /// The tracks may reach beyond `range`, if something else has needed that.
    fn instances_in(
        &self,
        series: PodSeries,
        range: TimeRange,
    ) -> impl Iterator<Item = (&'a str, &'a Instances)> + use<'a> {
        self.note(UsageQuery::Points(series), range);
        self.points.tracks.get(&series).into_iter().flatten().map(|(pod, instances)| (&**pod, instances))
    }

    pub(super) fn instances(&self, series: PodSeries) -> impl Iterator<Item = (&'a str, &'a Instances)> + use<'a> {
        self.instances_in(series, self.fetched_range(series))
    }

    pub(super) fn pods_in(&self, series: PodSeries, range: TimeRange) -> ByPod<'a> {
        self.instances_in(series, range).map(|(pod, instances)| (pod, merged(instances))).collect()
    }

    pub(super) fn pods(&self, series: PodSeries) -> ByPod<'a> {
        self.pods_in(series, self.fetched_range(series))
    }

    /// With the step that has not ended.
    pub(super) fn pods_until_now(&self, series: PodSeries) -> ByPod<'a> {
        self.note(UsageQuery::OpenStep(series), self.last(OPEN_STEP.min(self.period.interval)));
        self.pods(series)
    }

    pub(super) fn burst_peaks(&self) -> BurstPeaks {
        self.note(UsageQuery::CpuBursts, self.period.range());
        self.points.burst_peaks
    }

    pub(super) fn short_runs(&self) -> ByPod<'a> {
        self.note(UsageQuery::CpuOfShortRuns, self.period.range());
        self.points.short_runs.iter().map(|(pod, usage)| (&**pod, Cow::Borrowed(usage))).collect()
    }

    pub(super) fn find_in(&self, query: UsageQuery, range: TimeRange) -> impl Iterator<Item = Found<'a>> + use<'a> {
        let answers = self.points.answers.get(&query).into_iter().flatten();
        self.note(query, range);

        let found = answers.flat_map(|answer| {
            answer.samples.iter().map(|sample| Found { pod: &answer.pod, uid: &answer.uid, sample: *sample })
        });
        found.filter(move |found| range.contains((found.sample.millis + 999).div_euclid(1000)))
    }

    pub(super) fn find(&self, query: UsageQuery) -> impl Iterator<Item = Found<'a>> + use<'a> {
        self.find_in(query, self.period.range())
    }

    /// Whether the query has a point in the period.
    pub(super) fn finds(&self, query: UsageQuery) -> bool {
        self.find(query).next().is_some()
    }

    /// Whether the query has a point at the period's end.
    pub(super) fn finds_now(&self, query: UsageQuery) -> bool {
        self.find_in(query, self.last(OPEN_STEP)).next().is_some()
    }

    /// `scale` converts the server's unit.
    pub(super) fn highest(&self, query: UsageQuery, range: TimeRange, scale: f64) -> Option<u64> {
        self.find_in(query, range).map(|found| round_to_u64(found.sample.value * scale)).max()
    }
}

fn merged(instances: &Instances) -> Cow<'_, Track> {
    let mut tracks = instances.values();
    let mut merged = tracks.next().map_or_default(Cow::Borrowed);
    for track in tracks {
        merged.to_mut().merge(track);
    }
    merged
}

/// Applies `change` to the name and the track of each pod.
pub(super) fn map_pods<'a>(pods: &ByPod<'a>, change: impl Fn(&str, &Track) -> Track) -> ByPod<'a> {
    pods.iter().map(|(pod, track)| (*pod, Cow::Owned(change(pod, track)))).collect()
}

/// The highest value of any pod at each step.
pub(super) fn busiest(pods: &ByPod<'_>) -> Track {
    let mut highest = Track::default();
    for track in pods.values() {
        highest.merge(track);
    }
    highest
}
