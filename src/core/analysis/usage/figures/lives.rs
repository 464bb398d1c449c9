//! When containers started, and whether their first minutes are a startup or their work.
//!
//! A container that starts has a new series. Where the `id` label is dropped, it continues its CPU counter from zero.
//!
//! A container's first five minutes are left out of recent usage. If containers started in at least 2% of the
//! intervals, those minutes are also left out of the CPU percentile and of throttling. Fewer starts hardly move these
//! figures.
//!
//! Short-lived containers, such as workers that each take one task, are the exception. If at most half of the
//! containers run for about 20 minutes, their starts are the work, and count everywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::weeks::Presence;
use crate::core::analysis::series::metric_names::MEMORY;
use crate::core::analysis::usage::Figure;
use crate::core::analysis::usage::period::{STEP, seconds};
use crate::core::analysis::usage::points::Instances;
use crate::core::analysis::usage::query_kind::PodSeries;
use crate::core::analysis::usage::reading::{ByPod, Reading, map_pods};
use crate::core::analysis::usage::track::{Track, step_at_or_after};

/// A container that ends sooner has too few rate windows after its startup to be sized by them.
const LONG_LIFE_STEPS: i64 = 4;

/// A series that resumes after a longer gap is that of a new pod with the same name.
const MAX_OUTAGE_STEPS: i64 = 12;

/// With starts in fewer of the intervals than this, in percent, they hardly move the CPU percentile.
const FREQUENT_STARTS_PERCENT: usize = 2;

#[derive(Default)]
pub(super) struct Lives<'a> {
    /// By pod, the steps that have the first sample after a start or a gap.
    starts: BTreeMap<&'a str, BTreeSet<i64>>,
    /// The number of series in the period.
    series: usize,
    /// How many of them ran well beyond a startup.
    long_lived: usize,
    /// The steps of `starts` that do not merely follow an outage of the scraper.
    true_starts: BTreeSet<i64>,
    /// The lengths of the runs that have ended, in steps. A restart counts as an empty run, because a container's last
    /// minutes then matter.
    run_lengths: BTreeSet<i64>,
}

/// What the starts mean for the levels.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StartPattern {
    Rare,
    /// Of containers that mostly run for long. Their first minutes are left out.
    Frequent,
    /// The first minutes are the workload's work, as for workers that each take one task.
    ShortLived,
}

pub(super) struct Starts<'a> {
    pub lives: &'a Lives<'a>,
    pub pattern: StartPattern,
    /// The steps of an interval's length that have a start.
    pub intervals: BTreeSet<i64>,
}

impl<'a> Lives<'a> {
    pub(super) fn of(reading: &Reading<'a>) -> Self {
        if reading.wants(Figure::ShortRuns) {
            return Self { run_lengths: [0].into(), ..Self::default() };
        }

        let cpu = reading.instances(PodSeries::CPU).collect::<BTreeMap<_, _>>();
        let memory = reading.instances(PodSeries::Peak(MEMORY)).collect::<BTreeMap<_, _>>();
        let lacks_ids = cpu.values().any(|instances| instances.contains_key(""));
        let resets = if lacks_ids { reading.pods(PodSeries::CpuResets) } else { ByPod::new() };

        let mut lives = Self::default();
        for (pod, instances) in &cpu {
            for (id, rates) in *instances {
                let sampled = sampled_steps(rates, memory.get(pod).and_then(|instances| instances.get(id)));
                let resets = resets.get(pod).into_iter().flat_map(|resets| reset_steps(resets)).collect::<Vec<_>>();
                lives.true_starts.extend(after_gaps(&sampled, MAX_OUTAGE_STEPS).chain(resets.clone()));
                lives.add(pod, rates, after_gaps(&sampled, 1).chain(resets).collect(), &reading.steps());
            }
            if resets.contains_key(pod) || was_restarted(instances) {
                lives.run_lengths.insert(0);
            }
        }

        // A single sample gives no rate.
        let without_rates = memory.iter().filter(|(pod, _)| !cpu.contains_key(*pod));
        let without_rates = without_rates.flat_map(|(_, instances)| instances.values());
        lives.series += without_rates.filter(|peaks| peaks.within(reading.steps()).next().is_some()).count();
        lives
    }

    fn add(&mut self, pod: &'a str, rates: &Track, starts: BTreeSet<i64>, period: &Range<i64>) {
        if rates.within(period.clone()).next().is_none() {
            return;
        }

        let is_long_lived = rates.within(period.clone()).any(|(step, _)| has_age(&starts, step, LONG_LIFE_STEPS));
        self.series += 1;
        self.long_lived += usize::from(is_long_lived);
        let run = rates.steps();
        if period.start <= run.start && run.end < period.end {
            self.run_lengths.insert(run.end - run.start);
        }
        self.starts.entry(pod).or_default().extend(starts);
    }

    pub(super) fn has_run_shorter_than(&self, seconds: i64) -> bool {
        self.run_lengths.first().is_some_and(|steps| steps * STEP < seconds)
    }

    /// Whether the pod's container has run for `age` at the end of `step`.
    pub(super) fn has_run_for(&self, pod: &str, step: i64, age: Duration) -> bool {
        self.starts.get(pod).is_none_or(|starts| has_age(starts, step, seconds(age) / STEP))
    }

    /// Only the points of containers that have run for `age`.
    pub(super) fn at_age<'p>(&self, pods: &ByPod<'p>, age: Duration) -> ByPod<'p> {
        map_pods(pods, |pod, track| {
            let Some(starts) = self.starts.get(pod) else { return track.clone() };
            track.points().filter(|(step, _)| has_age(starts, *step, seconds(age) / STEP)).collect()
        })
    }

    pub(super) fn starts(&self, reading: &Reading<'_>, presence: &Presence<'_>) -> Starts<'_> {
        let steps = self.true_starts.range(reading.steps());
        let interval = seconds(reading.period.interval);
        let intervals = steps.map(|step| step_at_or_after(step * STEP, interval)).collect::<BTreeSet<_>>();

        let are_frequent = intervals.len() > 1
            && intervals.len() * 100 >= presence.busiest.intervals_with_data() * FREQUENT_STARTS_PERCENT;
        let pattern = if !are_frequent {
            StartPattern::Rare
        } else if self.long_lived * 2 > self.series {
            StartPattern::Frequent
        } else {
            StartPattern::ShortLived
        };
        Starts { lives: self, pattern, intervals }
    }
}

fn has_age(starts: &BTreeSet<i64>, step: i64, age_in_steps: i64) -> bool {
    let last_start = starts.last().filter(|last| **last <= step).or_else(|| starts.range(..=step).next_back());
    last_start.is_none_or(|start| step - start >= age_in_steps)
}

fn was_restarted(instances: &Instances) -> bool {
    instances.keys().filter(|id| !id.is_empty()).count() > 1
}

/// A point for each step with a sample. A rate needs two, so the memory series may have more.
fn sampled_steps(rates: &Track, memory: Option<&Track>) -> Track {
    let own = rates.steps();
    let peaks = memory.into_iter().flat_map(|peaks| peaks.within(own.start - 1..own.end));
    let mut sampled = peaks.collect::<Track>();
    sampled.merge(rates);
    sampled
}

/// The first step, and those that follow more than `tolerated` missing ones.
fn after_gaps(track: &Track, tolerated: i64) -> impl Iterator<Item = i64> {
    let mut last = None;
    let steps = track.points().map(|(step, _)| step);
    steps.filter(move |step| last.replace(*step).is_none_or(|last| step - last - 1 > tolerated))
}

/// A reset usually shows in the step after its own too.
fn reset_steps(resets: &Track) -> impl Iterator<Item = i64> {
    resets.points().map(|(step, _)| step).filter(|step| !resets.has(step - 1) || resets.has(step + 1))
}
