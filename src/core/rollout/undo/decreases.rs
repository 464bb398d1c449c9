//! The decreases that are still in effect. kapr cannot know which change has caused an incident, so `rollback` lists those
//! that it does not undo, each with the command that restores it.

use std::cmp::Reverse;

use jiff::Timestamp;
use serde::Serialize;

use super::{Situation, Undo, rollout_of};
use crate::core::base::time::elapsed;
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::model::suggestion::Suggestion;
use crate::core::record::standing::timeline::{Author, ChangedValue, MAX_AGE};
use crate::core::rollout::final_check::rollback::has_value;

/// What one run, one release or another client has lowered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Decrease {
    /// `None` for a release or another client.
    pub run: Option<u32>,
    /// Another client has resized the pods.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_in_place: bool,
    /// `None` if nothing dates it.
    pub since: Option<Timestamp>,
    /// The amounts that it has replaced.
    pub before: ContainerResources,
    /// The limits that it has added, which no resize can remove.
    #[serde(skip_serializing_if = "ContainerResources::is_empty")]
    pub added: ContainerResources,
    /// `None` if it has only added limits.
    pub restore: Option<Suggestion>,
}

/// One value of a [`Decrease`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LoweredValue {
    /// `None` for a resize by another client.
    by: Option<Author>,
    since: Option<Timestamp>,
    /// `None` for an added limit.
    old: Option<u64>,
    current: Setting,
}

impl Undo {
    /// The decreases that remain once the pods have the `restored` values, newest first.
    pub(crate) fn decreases_beside(&self, restored: &ContainerResources) -> Vec<Decrease> {
        let remaining =
            self.lowered.iter().filter(|value| value.old.is_none() || restored.amount(&value.current.slot) < value.old);

        let mut decreases = Vec::<Decrease>::new();
        for value in remaining {
            let index = decreases.iter().position(|decrease| value.is_part_of(decrease)).unwrap_or_else(|| {
                decreases.push(value.empty_decrease());
                decreases.len() - 1
            });
            match value.old {
                Some(amount) => decreases[index].before.set(Setting { slot: value.current.slot.clone(), amount }),
                None => decreases[index].added.set(value.current.clone()),
            }
        }

        for decrease in &mut decreases {
            let restore = rollout_of(&self.workload, &self.with_sufficient_limits(&decrease.before));
            // Like a rollback, it does not wait for a canary.
            decrease.restore = restore.map(|rollout| rollout.with_flags(" --steps 100%"));
        }
        decreases.sort_by_key(|decrease| Reverse(decrease.since));
        decreases
    }

    pub(crate) fn decreases(&self) -> Vec<Decrease> {
        self.decreases_beside(&ContainerResources::new())
    }

    /// A later change may have lowered or added a limit below the old request.
    fn with_sufficient_limits(&self, old: &ContainerResources) -> ContainerResources {
        let mut values = old.clone();
        for (name, resources) in &mut values {
            let current = self.current.get(name).copied().unwrap_or_default();
            while let Some((request, limit)) = current.overlaid(resources).without_zero_limits().request_above_limit() {
                let slot = Slot { container: name.clone(), key: limit };
                let of_limit = self.lowered.iter().filter(|value| value.current.slot == slot);
                let needed = current.overlaid(resources).get(request);
                resources.set(limit, of_limit.map(|value| value.old).max().flatten().max(needed));
            }
        }
        values
    }
}

impl LoweredValue {
    fn is_part_of(&self, decrease: &Decrease) -> bool {
        let own = self.empty_decrease();
        let has_same_author = decrease.run == own.run && decrease.is_in_place == own.is_in_place;
        has_same_author && (own.run.is_some() || decrease.since == own.since)
    }

    fn empty_decrease(&self) -> Decrease {
        let none = ContainerResources::new();
        Decrease {
            run: self.by.and_then(Author::run),
            is_in_place: self.by.is_none(),
            since: self.since,
            before: none.clone(),
            added: none,
            restore: None,
        }
    }

    fn is_recent(&self, now: Timestamp) -> bool {
        self.since.is_none_or(|since| elapsed(since, now) <= MAX_AGE)
    }
}

impl Situation<'_> {
    /// Those of the last four weeks. If there are none and the last change has left no trace, those of the newest decrease.
    pub(super) fn lowered_values(&self, is_traceless: bool, now: Timestamp) -> Vec<LoweredValue> {
        let mut values = self.all_lowered_values(now);
        values.retain(|value| self.is_in_effect(&value.current));

        let newest = values.iter().map(|value| value.since).max().flatten();
        values.retain(|value| value.is_recent(now) || (is_traceless && value.since == newest));
        values
    }

    fn all_lowered_values(&self, now: Timestamp) -> Vec<LoweredValue> {
        let cuts = self.standing.cuts(now).into_iter();
        let cuts = cuts.map(|cut| LoweredValue {
            by: Some(cut.by),
            since: Some(cut.started),
            old: cut.old,
            current: cut.setting(),
        });
        let mut values = cuts.collect::<Vec<_>>();

        // The cuts lack the releases that are old, or that no revision dates.
        for release in &self.changes().by_releases {
            for ChangedValue { new, old, .. } in &release.values {
                if !values.iter().any(|known| known.current.slot == new.slot && known.old == *old) {
                    values.push(LoweredValue {
                        by: Some(release.by),
                        since: release.since,
                        old: *old,
                        current: new.clone(),
                    });
                }
            }
        }

        for (timeline, period) in self.standing.timelines.iter().filter_map(|one| Some((one, one.foreign_cut()?))) {
            let current = period.amount.map(|amount| Setting { slot: timeline.slot.clone(), amount });
            values.extend(current.map(|current| LoweredValue {
                by: None,
                since: period.since,
                old: period.before,
                current,
            }));
        }
        values
    }

    /// The template may keep a value that a rollback has taken off the pods. That is left to the steps of its undo.
    fn is_in_effect(&self, value: &Setting) -> bool {
        if self.pods.is_empty() {
            return self.workload.template.gives(value);
        }
        self.pods.iter().any(|pod| has_value(pod, value))
    }
}
