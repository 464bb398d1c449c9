//! The follow-up check: whether each lowered value that stands has held up since its run.
//!
//! Run 4 has lowered a CPU request. In the week before it, the pods waited for CPU at most 3% of the time:
//!
//! | since the run | verdict |
//! |---|---|
//! | 60% at the peak of every day | `Regressed` |
//! | 60% for the last minutes, and still now | `Regressed` |
//! | 60% in one hour, and 3% at the peaks of three days | `Confirmed` |
//! | 3% during a weekend with half of the load | `Unconfirmed` |
//!
//! `cut` finds the values, `case` judges one by its `symptoms`, and `verdict` has the result.

mod autoscaler;
mod case;
mod cut;
mod symptoms;
mod verdict;
mod windows;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use self::case::Case;
pub use self::cut::Cut;
use self::cut::{earlier_cuts, raises_a_value};
pub(crate) use self::cut::{lowers_a_value, standing_cuts};
pub(crate) use self::symptoms::CPU_MARGIN;
pub use self::verdict::{CheckedCut, CutVerdict, Finding, Held, HoursAbove, Missing, Symptom};
use self::windows::{Sample, Sides, length};
use super::analysis::pod_names::PodNames;
use super::journal::Record;
use super::model::hpa::{Hpa, UtilizationTarget};
use super::model::pod::{PodPhase, PodView};
use super::model::resources::{ContainerResources, ResourceKey, Setting, Slot, format_set_flags};
use super::model::workload::{WorkloadRef, WorkloadView};
use super::preflight::start_decision::can_roll_back;
use super::standing::Standing;
use super::suggestion::{Suggestion, command};
use super::time::elapsed;
use super::usage::{Incident, MIN_HISTORY, Signal, Timeline, UsageQuery, UsageTarget, WorkloadUsage};

/// How much of the time before a run is compared with. It has every weekly peak.
const BASELINE: Duration = Duration::from_hours(7 * 24);

/// Bounds the cost of the queries. A run that is older than four weeks has less than its whole baseline.
const MAX_WEEKS: u32 = 5;

/// What the history is read for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Purpose {
    /// Only `Regressed` is reliable.
    Regressions,
    Verdicts,
    /// Also the usage of every workload that a run has changed.
    Charts,
}

/// A workload with a record, as it is now.
#[derive(Clone, PartialEq, Debug)]
pub struct ChangedWorkload {
    pub reference: WorkloadRef,
    pub cuts: Vec<Cut>,
    /// They count only if they have regressed.
    earlier_cuts: Vec<Cut>,
    /// Those with utilization targets, or why they cannot be read.
    pub hpas: Result<Vec<Hpa>, String>,
    /// Including those that have failed.
    pods: Vec<PodView>,
    /// When the last run that left its values started.
    changed_at: Option<Timestamp>,
    /// The run that `rollback` would undo, unless that would also take back a raise.
    undoable_run: Option<u32>,
}

/// The verdicts on a workload's lowered values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FollowUp {
    /// Never empty.
    pub values: Vec<CheckedCut>,
    /// The command that undoes the regressed values. `None` if there are none, or only limits that were added.
    pub undo: Option<Suggestion>,
}

impl ChangedWorkload {
    /// `pods` may include pods of other workloads.
    pub fn of(record: &Record, workload: &WorkloadView, pods: &[PodView]) -> Self {
        let standing = Standing::of(record, Some(workload), pods.iter());
        let runs = record.all_runs();
        let can_undo_last = record.run.as_ref().is_some_and(|run| run.is_ended() && can_roll_back(run));
        let undoable = runs.last().filter(|last| can_undo_last && !raises_a_value(last));
        Self {
            reference: workload.reference.clone(),
            cuts: standing_cuts(record, &standing),
            earlier_cuts: earlier_cuts(record, &standing),
            hpas: Ok(Vec::new()),
            pods: pods.iter().filter(|pod| workload.owns(pod)).cloned().collect(),
            changed_at: runs.iter().rfind(|run| run.leaves_values()).map(|run| run.at),
            undoable_run: undoable.map(|run| run.started.run),
        }
    }

    pub(crate) fn lowers_a_request(&self) -> bool {
        self.all_cuts().any(|cut| !cut.slot.key.is_limit())
    }

    fn all_cuts(&self) -> impl Iterator<Item = &Cut> {
        self.earlier_cuts.iter().chain(&self.cuts)
    }

    /// Those whose baseline is within the history that is read.
    fn recent_earlier_cuts(&self, now: Timestamp) -> impl Iterator<Item = &Cut> {
        self.earlier_cuts.iter().filter(move |cut| elapsed(cut.lowered, now) + BASELINE <= BASELINE * MAX_WEEKS)
    }

    fn running_pods(&self) -> impl Iterator<Item = &PodView> {
        self.pods.iter().filter(|pod| pod.phase == PodPhase::Running && !pod.terminating)
    }

    fn scaling_on(&self, slot: &Slot) -> Option<(&Hpa, &UtilizationTarget)> {
        let mut targets = self.hpas.iter().flatten().flat_map(|hpa| hpa.targets.iter().map(move |one| (hpa, one)));
        targets.find(|(_, target)| target.key == slot.key && target.applies_to(&slot.container))
    }

    /// How much history to read, in whole weeks, so that workloads share their queries. `None` if it needs none.
    pub(crate) fn span(&self, purpose: Purpose, now: Timestamp) -> Option<Duration> {
        let charted = if purpose == Purpose::Charts { self.changed_at } else { None };
        let first =
            self.cuts.iter().chain(self.recent_earlier_cuts(now)).map(|cut| cut.lowered).chain(charted).min()?;
        let weeks = (elapsed(first, now) + BASELINE).as_secs().div_ceil(BASELINE.as_secs());
        Some(BASELINE * u32::try_from(weeks).unwrap_or(MAX_WEEKS).min(MAX_WEEKS))
    }

    pub(crate) fn usage_target(&self, purpose: Purpose) -> UsageTarget {
        let mut signals = vec![Signal::Pods];
        let mut symptoms = Vec::new();
        let mut queries = Vec::new();
        for cut in self.all_cuts() {
            match cut.slot.key {
                ResourceKey::RequestsCpu => symptoms.push(Signal::CpuPressure),
                ResourceKey::LimitsCpu => symptoms.push(Signal::Throttling),
                ResourceKey::RequestsMemory => queries.push(UsageQuery::Incidents(Incident::Eviction)),
                ResourceKey::LimitsMemory => queries.push(UsageQuery::ChildOomKills),
            }
            if !cut.slot.key.is_cpu() {
                symptoms.push(Signal::MemoryPressure);
                queries.push(UsageQuery::OomReason);
                signals.extend((purpose >= Purpose::Verdicts).then_some(Signal::CpuPressure));
            }
            if self.scaling_on(&cut.slot).is_some() {
                signals.push(if cut.slot.key.is_cpu() { Signal::CpuMean } else { Signal::MemoryMean });
            }
        }
        if purpose >= Purpose::Verdicts {
            signals.extend([Signal::CpuMean, Signal::MemoryPeak]);
        }
        if purpose == Purpose::Charts {
            signals.push(Signal::CpuPeak);
        }
        queries.extend(signals.iter().chain(&symptoms).copied().map(UsageQuery::Timeline));
        queries.extend(symptoms.into_iter().map(UsageQuery::RecentTimeline));
        let mut target = UsageTarget::new(&self.reference.namespace, PodNames::of(&self.reference), queries);
        target.lowered = self.all_cuts().map(|cut| cut.slot.key).collect();
        target.with_pods(&self.pods)
    }

    /// `None` if no lowered value stands.
    pub(crate) fn follow_up(&self, usage: &WorkloadUsage) -> Option<FollowUp> {
        let check = |cut: &Cut| {
            let case = Case { workload: self, cut, usage, timelines: usage.timelines(&cut.slot.container) };
            CheckedCut { cut: cut.clone(), verdict: case.verdict() }
        };
        let mut values = BTreeMap::new();
        let earlier = self.recent_earlier_cuts(usage.period.end).map(check);
        // The first regression is the one to go back from.
        for value in earlier.filter(|value| value.held() == Held::Regressed).chain(self.cuts.iter().map(check)) {
            values.entry(value.cut.slot.clone()).or_insert(value);
        }
        let values = values.into_values().collect::<Vec<_>>();
        let undo = self.undo(&values);
        (!values.is_empty()).then_some(FollowUp { values, undo })
    }

    fn undo(&self, values: &[CheckedCut]) -> Option<Suggestion> {
        let regressed = values.iter().filter(|value| value.held() == Held::Regressed).map(|value| &value.cut);
        let regressed = regressed.collect::<Vec<_>>();
        if regressed.is_empty() {
            return None;
        }
        if regressed.iter().all(|cut| Some(cut.run) == self.undoable_run) {
            return Some(command("rollback", &self.reference));
        }
        // A request and its limit go back together, which keeps their order and the quality of service class.
        let is_needed = |cut: &&Cut| {
            let Slot { container, key } = &cut.slot;
            let is_pair = |one: &&Cut| one.slot.container == *container && one.slot.key.is_cpu() == key.is_cpu();
            regressed.iter().any(|one| is_pair(one) && one.run <= cut.run)
        };
        let mut highest = BTreeMap::new();
        for cut in self.all_cuts().filter(is_needed) {
            let amount = highest.entry(&cut.slot).or_insert(cut.old);
            *amount = cut.old.max(*amount);
        }
        let old =
            highest.into_iter().filter_map(|(slot, amount)| Some(Setting { slot: slot.clone(), amount: amount? }));
        let old = old.collect::<ContainerResources>();
        (!old.is_empty()).then(|| command("rollout", &self.reference).with_flags(&format_set_flags(&old)))
    }
}

impl FollowUp {
    /// The worst verdict of its values.
    pub(crate) fn held(&self) -> Held {
        self.values.iter().map(CheckedCut::held).max().unwrap_or(Held::Unconfirmed)
    }

    pub(crate) fn has_regressed(&self) -> bool {
        self.held() == Held::Regressed
    }

    pub(crate) fn regressed(&self) -> impl Iterator<Item = &CheckedCut> {
        self.values.iter().filter(|value| value.held() == Held::Regressed)
    }
}

/// The mean number of a workload's pods, in millionths.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MeanPods {
    pub before: u64,
    pub after: u64,
}

impl MeanPods {
    /// In the week before `first`, and since `last`. `None` unless both have a day of data, and so a daily peak.
    pub(crate) fn of(pods: &Timeline, first: Timestamp, last: Timestamp) -> Option<Self> {
        let mean = |hours: &[Sample]| {
            let sum = hours.iter().map(|hour| hour.value).fold(0, u64::saturating_add);
            (length(hours) >= MIN_HISTORY).then(|| sum / hours.len() as u64)
        };
        let sides = Sides::around(pods, first, last);
        Some(Self { before: mean(&sides.before)?, after: mean(&sides.after)? })
    }
}

#[cfg(test)]
mod tests;
