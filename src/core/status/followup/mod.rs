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
//! | 60% at the peak of every day, and Prometheus has lost the week before | `Unconfirmed`, and needs [`Attention`] |
//!
//! The timelines of `core::record::standing` have the cuts, `case` judges one by its `symptoms` and their `cause`, and `verdict`
//! has the result.
//!
//! Suppose that a request was cut from 1000m to 400m, and then to 300m. If 400m met the earlier load for a day without
//! a symptom, kapr suggests going back to 400m. Otherwise it suggests 1000m. In general, it blames the cut after the
//! last amount that has held up.

pub(crate) mod acceptance;
mod autoscaler;
mod baseline;
mod case;
mod cause;
mod confirmation;
mod incidents;
mod symptoms;
mod verdict;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use self::acceptance::{Acceptable, acceptable};
use self::baseline::is_within_reach;
use self::case::Case;
pub(crate) use self::verdict::{Attention, Basis, CheckedCut, CutVerdict, Finding, Held, HoursAbove, Missing};
use self::windows::{OtherTimes, Sample, Sides, length};
use crate::core::analysis::series::pod_names::PodNames;
use crate::core::analysis::usage::{Figure, INCIDENT_DELAY, MIN_HISTORY, Signal, Timeline, UsageTarget, WorkloadUsage};
use crate::core::base::time::{after, elapsed};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ResourceKey, Setting, Slot};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::symptom::Symptom;
use crate::core::model::team_settings::percentiles::Percentiles;
use crate::core::model::workload::hpa::{Hpa, UtilizationTarget};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::Record;
pub(crate) use crate::core::record::standing::timeline::Cut;
use crate::core::record::standing::timeline::{Author, ValueTimelines};
use crate::core::record::standing::{WorkloadFacts, is_on_pod};
use crate::core::rollout::undo::Undo;

/// How much of the time before a run is compared with. It has every weekly peak.
const BASELINE: Duration = Duration::from_hours(7 * 24);

/// Bounds the cost of the queries.
const MAX_WEEKS: u32 = 4;

/// What the history is read for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Purpose {
    /// Only the symptoms that need attention are reliable.
    Regressions,
    Verdicts,
    /// Also the usage of every workload that a run has changed.
    Charts,
}

/// A workload with a run or a cut, as it is now.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ChangedWorkload {
    pub reference: WorkloadRef,
    /// Ordered by slot and time. One whose amount no run has validated counts only if it needs attention.
    pub cuts: Vec<Cut>,
    values: ValueTimelines,
    acceptable: Vec<Acceptable>,
    /// Those with utilization targets, or why they cannot be read.
    pub hpas: Result<Vec<Hpa>, String>,
    /// Those of its annotations.
    pub percentiles: Percentiles,
    /// Including those that have failed.
    pods: Vec<PodView>,
    /// When the last run that left its values started.
    changed_at: Option<Timestamp>,
    undo: Undo,
}

/// The verdicts on a workload's lowered values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FollowUp {
    /// Never empty.
    pub values: Vec<CheckedCut>,
    /// The command that undoes the values whose symptoms need attention. `None` if there are none, or only limits that were added.
    pub undo: Option<Suggestion>,
    /// The commands that accept their symptoms instead.
    pub accept: Vec<Suggestion>,
}

impl ChangedWorkload {
    pub(crate) fn of(record: &Record, workload: &WorkloadView, pods: &[PodView], now: Timestamp) -> Self {
        let facts = WorkloadFacts::of(workload, pods, record);
        let runs = record.all_runs();
        let undo = Undo::of(&facts, now);
        let pods = facts.pods.iter().copied().cloned().collect::<Vec<_>>();
        let standing = facts.into_standing();
        let mut cuts = standing.cuts(now);
        // With `OnDelete` or a partition, a release may have reached no pod.
        cuts.retain(|cut| cut.by != Author::Release || pods.iter().any(|pod| is_on_pod(pod, &cut.setting())));
        let acceptable = acceptable(record, &cuts);

        // A reverted cut may still be on a pod: a StatefulSet does not replace one that is crash-looping.
        for cut in standing.timelines.iter().flat_map(|timeline| timeline.reverted_releases(now)) {
            if pods.iter().any(|pod| pod.is_live() && is_on_pod(pod, &cut.setting())) {
                cuts.retain(|other| other.slot != cut.slot);
                cuts.push(cut);
            }
        }
        cuts.sort_by(|a, b| a.slot.cmp(&b.slot));

        Self {
            reference: workload.reference.clone(),
            acceptable,
            cuts,
            values: standing.timelines,
            hpas: Ok(Vec::new()),
            percentiles: Percentiles::default(),
            pods,
            changed_at: runs.iter().rfind(|run| run.leaves_values()).map(|run| run.at),
            undo,
        }
    }

    pub(crate) fn lowers_a_request(&self) -> bool {
        self.cuts.iter().any(|cut| !cut.slot.key.is_limit())
    }

    /// Whether a resize around this time may have restarted the container, as its `resizePolicy` can ask.
    fn may_have_resized(&self, container: &str, time: Timestamp) -> bool {
        let mut containers = self.pods.iter().filter_map(|pod| pod.containers.get(container));
        if !containers.any(|view| view.restarts_on.cpu || view.restarts_on.memory) {
            return false;
        }
        let own = self.values.iter().filter(|timeline| timeline.slot.container == container);
        own.flat_map(|timeline| &timeline.periods).any(|period| {
            let Some(since) = period.since else { return false };
            let completed = match &period.run {
                Some(run) if period.is_set_by_run() => run.completed,
                Some(_) | None => since,
            };
            (since..after(completed, INCIDENT_DELAY)).contains(&time)
        })
    }

    /// When the value was below the cut's amount. A request and its limit share symptoms, so the times count too in which
    /// a later cut of the other one was in force. Throttling is the limit's alone.
    fn times_below(&self, cut: &Cut) -> OtherTimes {
        let mut times = Vec::new();
        for timeline in self.values.iter() {
            if timeline.slot == cut.slot {
                times.extend(timeline.times_below(Some(cut.new)));
            } else if is_same_resource(&timeline.slot, &cut.slot) && cut.slot.key != ResourceKey::LimitsCpu {
                times.extend(timeline.times_below(timeline.amount()).filter(|time| time.start > cut.completed));
            }
        }
        OtherTimes(times)
    }

    fn running_pods(&self) -> impl Iterator<Item = &PodView> {
        self.pods.iter().filter(|pod| pod.is_running())
    }

    fn scaling_on(&self, slot: &Slot) -> Option<(&Hpa, &UtilizationTarget)> {
        let mut targets = self.hpas.iter().flatten().flat_map(|hpa| hpa.targets.iter().map(move |one| (hpa, one)));
        targets.find(|(_, target)| target.key == slot.key && target.applies_to(&slot.container))
    }

    /// How much history to read, in whole weeks, so that workloads share their queries. `None` if it needs none.
    pub(crate) fn span(&self, purpose: Purpose, now: Timestamp) -> Option<Duration> {
        let charted = if purpose == Purpose::Charts { self.changed_at } else { None };
        // An old cut is judged by the last week alone.
        let ends_of_first_week = self.cuts.iter().map(|cut| if is_within_reach(cut, now) { cut.started } else { now });
        let first = ends_of_first_week.chain(charted).min()?;
        let weeks = (elapsed(first, now) + BASELINE).as_secs().div_ceil(BASELINE.as_secs());
        Some(BASELINE * u32::try_from(weeks).unwrap_or(MAX_WEEKS).min(MAX_WEEKS))
    }

    pub(crate) fn usage_target(&self, purpose: Purpose, span: Duration) -> UsageTarget {
        let mut signals = vec![Signal::Pods, Signal::CpuMean];
        let mut figures = BTreeSet::new();
        for cut in &self.cuts {
            if !cut.slot.key.is_cpu() {
                figures.insert(Figure::OomKills);
                signals.push(Signal::CpuPressure);
            }
            if self.scaling_on(&cut.slot).is_some() {
                signals.push(if cut.slot.key.is_cpu() { Signal::CpuMean } else { Signal::MemoryMean });
            }
        }
        // Blaming one of several cuts needs their load.
        if purpose >= Purpose::Verdicts || self.cuts.iter().any(|cut| !cut.stands) {
            signals.push(Signal::MemoryPeak);
        }
        let depends_on_psi = |cut: &Cut| {
            cut.slot.key == ResourceKey::RequestsCpu || (purpose >= Purpose::Verdicts && !cut.slot.key.is_cpu())
        };
        if self.cuts.iter().any(depends_on_psi) {
            signals.push(Signal::PodsWithoutPsi);
        }
        if purpose == Purpose::Charts {
            signals.push(Signal::CpuPeak);
        }
        figures.extend(signals.into_iter().map(Figure::Timeline));
        let mut target = UsageTarget::new(&self.reference.namespace, PodNames::of(&self.reference), span, figures);
        target.lowered = self.cuts.iter().map(|cut| cut.slot.key).collect();
        target.with_pods(&self.pods)
    }

    /// `None` if no lowered value stands.
    pub(crate) fn follow_up(&self, usage: &WorkloadUsage) -> Option<FollowUp> {
        let by_slot = self.cuts.chunk_by(|one, next| one.slot == next.slot);
        let values = by_slot.filter_map(|cuts| self.check(cuts, usage)).collect::<Vec<_>>();
        let undo = self.undo(&values);
        let accept = self.accept(&values);
        (!values.is_empty()).then_some(FollowUp { values, undo, accept })
    }

    /// The verdict on the cuts of one value, oldest first. Each is compared with its own baseline, which finds small cuts
    /// that add up. The blame then moves on past every amount that has held up.
    fn check(&self, cuts: &[Cut], usage: &WorkloadUsage) -> Option<CheckedCut> {
        let mut checked = cuts.iter().map(|cut| Case::new(self, cut, usage).check()).collect::<Vec<_>>();
        let worst = checked.iter().map(|one| one.attention).max()?;
        let Some(first) = checked.iter().position(|one| one.attention == worst && one.held() == Held::Regressed) else {
            // Nothing tells when a symptom began, so the last cut that has it is taken back first.
            return checked
                .into_iter()
                .rfind(|one| one.attention == worst && (worst != Attention::None || self.is_intended(&one.cut)));
        };
        let follows_good_amount = |index: &usize| {
            let Some(amount) = cuts[*index].old else { return false };
            let until_then = Cut { new: amount, completed: cuts[index - 1].completed, ..cuts[first].clone() };
            Case::new(self, &until_then, usage).has_held_up()
        };
        let blamed = (first + 1..cuts.len()).rfind(follows_good_amount).unwrap_or(first);
        if checked[blamed].attention == worst && checked[blamed].held() == Held::Regressed {
            return Some(checked.swap_remove(blamed));
        }
        Some(CheckedCut { cut: cuts[blamed].clone(), ..checked.swap_remove(first) })
    }

    /// Whether a run has validated the amount that the cut has led to, itself or as a step up.
    fn is_intended(&self, cut: &Cut) -> bool {
        cut.stands || self.acceptable.iter().any(|run| run.values.has(&cut.setting()))
    }

    fn accept(&self, values: &[CheckedCut]) -> Vec<Suggestion> {
        let mut by_revision = BTreeMap::<String, BTreeSet<&str>>::new();
        for value in values.iter().filter(|value| value.attention == Attention::Symptom) {
            let Some(run) = self.acceptable.iter().find(|run| run.values.has(&value.cut.setting())) else { continue };
            let names = value.open_findings.iter().map(|finding| finding.symptom.name());
            by_revision.entry(run.revision.to_string()).or_default().extend(names);
        }

        let commands = by_revision.into_iter().map(|(revision, names)| {
            command("allow", &self.reference).operand(revision).operand(Vec::from_iter(names).join(","))
        });
        commands.collect()
    }

    fn undo(&self, values: &[CheckedCut]) -> Option<Suggestion> {
        let regressed = values.iter().filter(|value| value.attention == Attention::Symptom).map(|value| &value.cut);
        let regressed = regressed.collect::<Vec<_>>();
        if regressed.is_empty() {
            return None;
        }
        // A request and its limit go back together, which keeps their order and the quality of service class.
        let is_needed = |cut: &&Cut| {
            regressed.iter().any(|one| is_same_resource(&one.slot, &cut.slot) && one.started <= cut.started)
        };
        let mut highest = BTreeMap::new();
        for cut in self.cuts.iter().filter(is_needed) {
            let amount = highest.entry(&cut.slot).or_insert(cut.old);
            *amount = cut.old.max(*amount);
        }
        let old =
            highest.into_iter().filter_map(|(slot, amount)| Some(Setting { slot: slot.clone(), amount: amount? }));
        self.undo.of_cuts(&regressed, &old.collect())
    }
}

fn is_same_resource(one: &Slot, other: &Slot) -> bool {
    one.container == other.container && one.key.is_cpu() == other.key.is_cpu()
}

impl FollowUp {
    /// The worst verdict of its values.
    pub(crate) fn held(&self) -> Held {
        self.values.iter().map(CheckedCut::held).max().unwrap_or(Held::Unconfirmed)
    }

    pub(crate) fn needs_attention(&self) -> bool {
        self.values.iter().any(CheckedCut::needs_attention)
    }

    /// The value that needs attention most.
    pub(crate) fn worst(&self) -> Option<&CheckedCut> {
        self.values.iter().filter(|value| value.needs_attention()).max_by_key(|value| (value.attention, value.held()))
    }

    /// The values whose symptoms need attention.
    pub(crate) fn troubled(&self) -> impl Iterator<Item = &CheckedCut> {
        self.values.iter().filter(|value| value.attention == Attention::Symptom)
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
