//! Since when a container has had its current values. A crash at another time says nothing about them.

use std::ops::RangeInclusive;

use jiff::Timestamp;

use super::{RetainedRuns, baselines};
use crate::core::model::resources::ResourceKey;
use crate::core::record::journal::{RunStarted, RunSummary};

/// In whole seconds, like pod status.
pub(crate) struct TimeInForce<'a> {
    /// The run that has set the values.
    pub opening_run: Option<&'a RunStarted>,
    since: Option<i64>,
    /// The runs that tried other values and were rolled back.
    except: Vec<RangeInclusive<i64>>,
}

impl TimeInForce<'_> {
    pub(crate) fn contains(&self, at: Timestamp) -> bool {
        let second = at.as_second();
        self.since.is_none_or(|since| second >= since) && !self.except.iter().any(|range| range.contains(&second))
    }
}

impl<'a> RetainedRuns<'a> {
    pub(crate) fn time_in_force(self, container: &str) -> TimeInForce<'a> {
        let changing = self.0.iter().filter(|run| changed_keys(run, container).next().is_some());
        let (rolled_back, kept): (Vec<_>, Vec<_>) = changing.partition(|run| run.outcome.cause().is_some());

        // A later run that leaves the memory limit alone does not clear an OOM kill at that limit.
        let of_limit =
            kept.iter().rfind(|run| changed_keys(run, container).any(|key| key == ResourceKey::LimitsMemory));
        let opening_run = of_limit.or(kept.last()).copied().or(self.0.first());

        TimeInForce {
            opening_run: opening_run.filter(|run| run.outcome.cause().is_none()).map(|run| &run.started),
            since: opening_run.map(|run| run.validated_at().unwrap_or(run.ended).as_second()),
            except: rolled_back.iter().map(|run| run.at.as_second()..=run.ended.as_second()).collect(),
        }
    }
}

/// The container's keys that the run has changed on at least one pod.
fn changed_keys(run: &RunSummary, container: &str) -> impl Iterator<Item = ResourceKey> {
    let own = run.started.target.settings().filter(move |one| one.slot.container == container);
    let changed = own.filter(|one| baselines(run, &one.slot).any(|old| old != Some(one.amount)));
    changed.map(|one| one.slot.key)
}
