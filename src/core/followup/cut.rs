//! The lowered values that stand, each with the run that lowered it.
//!
//! A request starts at 1000m:
//!
//! | after | the cut |
//! |---|---|
//! | run 1 validates 400m | 1000m to 400m, by run 1 |
//! | run 2 gives 400m to a new pod, and adopts it | the same |
//! | run 3 tries 200m, and is rolled back | the same |
//! | run 4 validates 300m | 400m to 300m, by run 4 |
//! | run 5 validates 500m | none |
//!
//! A later run must not hide a regression, so a value is also compared with every higher amount that it once had. After
//! run 4, that is 1000m to 300m since run 1. After run 5, it is 1000m to 500m, with the symptoms since run 5.

use jiff::Timestamp;

use crate::core::journal::{Record, RunSummary};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ResourceKey, Setting, Slot};
use crate::core::standing::Standing;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cut {
    pub slot: Slot,
    /// `None` if the run has added a limit.
    pub old: Option<u64>,
    pub new: u64,
    pub run: u32,
    /// When the run started. Until then, the pods had the old amount.
    pub lowered: Timestamp,
    /// From this time, symptoms count against the new amount.
    pub started: Timestamp,
    /// All of the run's pods had it from this time.
    pub completed: Timestamp,
}

impl Cut {
    pub(crate) fn setting(&self) -> Setting {
        Setting { slot: self.slot.clone(), amount: self.new }
    }

    /// Whether the kubelet has evicted the pod for using more memory than this request.
    pub(crate) fn has_evicted(&self, pod: &PodView) -> bool {
        let Slot { container, key } = &self.slot;
        let has_value = pod.containers.get(container).is_some_and(|view| view.desired.get(*key) == Some(self.new));
        let was_above = pod.eviction.as_ref().is_some_and(|eviction| eviction.was_above_memory_request(container));
        *key == ResourceKey::RequestsMemory && has_value && was_above
    }
}

/// Ordered by container and key.
pub(crate) fn standing_cuts(record: &Record, standing: &Standing) -> Vec<Cut> {
    for_standing_values(record, standing, cut_of)
}

/// The cuts by earlier runs from amounts that are still above the standing values. Ordered by container, key and run.
pub(super) fn earlier_cuts(record: &Record, standing: &Standing) -> Vec<Cut> {
    for_standing_values(record, standing, earlier_cuts_of)
}

fn for_standing_values<Found: IntoIterator<Item = Cut>>(
    record: &Record,
    standing: &Standing,
    find: impl Fn(&[RunSummary], &Setting) -> Found,
) -> Vec<Cut> {
    let runs = record.all_runs();
    let mut cuts = Vec::new();
    for (validated_by, values) in &standing.validated {
        let until_then = &runs[..runs.partition_point(|run| run.started.run <= *validated_by)];
        cuts.extend(values.settings().flat_map(|setting| find(until_then, &setting)));
    }
    cuts.sort_by(|a, b| a.slot.cmp(&b.slot).then(a.run.cmp(&b.run)));
    cuts
}

/// Whether the run has raised a value on any pod.
pub(super) fn raises_a_value(run: &RunSummary) -> bool {
    run.started.target.settings().any(|setting| was_lower_before(run, &setting))
}

fn was_lower_before(run: &RunSummary, setting: &Setting) -> bool {
    let mut amounts = run.baselines.iter().filter_map(|(baseline, _)| baseline.amount(&setting.slot));
    amounts.any(|amount| amount < setting.amount)
}

/// Harm at a higher amount also speaks against this one, but harm at a lower amount does not.
pub(super) fn earlier_cuts_of(runs: &[RunSummary], setting: &Setting) -> Vec<Cut> {
    let mut cuts = Vec::new();
    let mut raised_at = None;
    for run in runs.iter().rev().filter(|run| run.outcome.cause().is_none()) {
        let Some(amount) = run.started.target.amount(&setting.slot) else { continue };
        let own = lowered_by(run, &Setting { amount, slot: setting.slot.clone() });
        if let Some(cut) = own
            && amount != setting.amount
            && cut.old.is_none_or(|old| old > setting.amount)
        {
            let started = raised_at.unwrap_or(cut.started);
            cuts.push(Cut { new: setting.amount, started, completed: cut.completed.max(started), ..cut });
        }
        if raised_at.is_none() && was_lower_before(run, setting) {
            raised_at = Some(run.at);
        }
    }
    cuts
}

/// Whether the run has lowered a value on any pod.
pub(crate) fn lowers_a_value(run: &RunSummary) -> bool {
    run.started.target.settings().any(|setting| lowered_by(run, &setting).is_some())
}

/// Goes back through the runs that set this value, for as long as pods had it before them.
pub(super) fn cut_of(runs: &[RunSummary], setting: &Setting) -> Option<Cut> {
    let has_left_a_value =
        |run: &&RunSummary| run.outcome.cause().is_none() && run.started.target.amount(&setting.slot).is_some();
    let mut cut = None;
    for run in runs.iter().rev().filter(has_left_a_value).take_while(|run| run.started.target.has(setting)) {
        cut = lowered_by(run, setting).or(cut);
        let is_new_to_all = run.baselines.iter().all(|(baseline, _)| !baseline.has(setting));
        if is_new_to_all && !run.baselines.is_empty() {
            break;
        }
    }
    cut
}

/// The cut from the highest amount that a pod had before the run.
fn lowered_by(run: &RunSummary, setting: &Setting) -> Option<Cut> {
    let Slot { container, key } = &setting.slot;
    let before = run.baselines.iter().filter_map(|(baseline, _)| baseline.get(container));
    let amounts = before.map(|values| values.without_zero_limits().get(*key)).collect::<Vec<_>>();
    let adds_limit = key.is_limit() && amounts.contains(&None);
    let highest = amounts.into_iter().flatten().max();
    if !adds_limit && highest <= Some(setting.amount) {
        return None;
    }
    Some(Cut {
        slot: setting.slot.clone(),
        old: if adds_limit { None } else { highest },
        new: setting.amount,
        run: run.started.run,
        lowered: run.at,
        started: run.at,
        completed: run.validated_at().or(run.first_ended).unwrap_or(run.ended),
    })
}
