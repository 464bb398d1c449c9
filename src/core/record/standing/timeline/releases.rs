//! The past of values that no run was for. ReplicaSets and `ControllerRevision`s have each release and its date.

use std::time::Duration;

use jiff::Timestamp;

use super::{Author, Cut, ValueTimeline, ValueTimelines};
use crate::core::base::time::elapsed;
use crate::core::model::resources::{ContainerResources, ResourceKey, Slot};
use crate::core::model::workload::template_revision::TemplateRevision;

/// An older cut by a release is not judged: nearly every workload has had one at some time.
pub(crate) const MAX_AGE: Duration = Duration::from_hours(28 * 24);

impl ValueTimelines {
    /// Begins a timeline for each value that has none, and that a release has changed.
    pub(super) fn begin_from_releases(
        &mut self,
        revisions: &[TemplateRevision],
        template: &ContainerResources,
        seen: Option<Timestamp>,
    ) {
        let Some(newest) = revisions.last() else { return };
        let releases = with_first_releases(revisions, None);

        for container in newest.template.keys() {
            for key in ResourceKey::ALL {
                let slot = Slot { container: container.clone(), key };
                if self.get(&slot).is_some() {
                    continue;
                }
                let empty = ValueTimeline::new(slot.clone());
                let sightings = empty.sightings(&releases, template, seen);
                if let Some(timeline) = empty.of_releases(&sightings) {
                    *self.entry(slot) = timeline;
                }
            }
        }
    }
}

/// A revert moves the old revision behind the reverted one, which would hide the change between them. Adds only the first
/// releases that are later than `after`.
pub(super) fn with_first_releases(revisions: &[TemplateRevision], after: Option<Timestamp>) -> Vec<TemplateRevision> {
    let mut releases = revisions.to_vec();
    for revision in revisions.iter().filter(|revision| revision.first_released > after) {
        let position = releases.iter().position(|other| other.since >= revision.first_released).unwrap_or(0);
        releases.insert(position, TemplateRevision { since: revision.first_released, ..revision.clone() });
    }
    releases
}

impl ValueTimeline {
    /// The recent cuts by releases to less than the current amount, oldest first.
    pub(crate) fn reverted_releases(&self, now: Timestamp) -> impl Iterator<Item = Cut> {
        let lower = self.periods.iter().filter(|period| self.is_cut(self.amount(), period.amount));
        let cuts = lower.filter_map(move |period| without_old_releases(self.cuts_to(period.amount?), now).pop());
        cuts.filter(|cut| cut.by == Author::Release)
    }
}

/// `cuts` have led to one amount, oldest first. None is judged if the last one is too old.
pub(crate) fn without_old_releases(mut cuts: Vec<Cut>, now: Timestamp) -> Vec<Cut> {
    let is_old = |cut: &Cut| cut.by == Author::Release && elapsed(cut.started, now) > MAX_AGE;
    if cuts.last().is_some_and(is_old) {
        cuts.clear();
    }
    cuts.retain(|cut| !is_old(cut));
    cuts
}

/// Whether a workload without a run may have a cut to judge. Only then is it worth reading its pods.
pub(crate) fn has_recent_cut(revisions: &[TemplateRevision], now: Timestamp) -> bool {
    let mut timelines = ValueTimelines::default();
    timelines.begin_from_releases(revisions, &ContainerResources::new(), None);
    timelines.iter().any(|timeline| {
        let in_force = timeline.amount().map(|amount| without_old_releases(timeline.cuts_to(amount), now));
        in_force.is_some_and(|cuts| !cuts.is_empty()) || timeline.reverted_releases(now).next().is_some()
    })
}
