//! The amount to which an undo returns each request and limit.
//!
//! A pod that a run has resized returns to its own recorded baseline. Nothing else has a baseline: not the template, not a
//! manifest, and not a pod that was created later. All of those apply one plan, so they agree.
//!
//! A template has 500m. The run that is undone has set 200m, and the template has that by now:
//!
//! | before the run, its pods had | the template returns to |
//! |---|---|
//! | 500m | 500m |
//! | 300m, which an earlier run has validated | 300m |
//! | 700m or 300m from a resize by hand | that amount |
//! | 700m, which an aborted run has left | 700m, because the pods may need it |
//! | 300m, which an aborted run has left | 500m, because someone has stopped that decrease |
//! | 100m from a `LimitRange`, while the template had no value | no value, or 100m in a manifest |
//! | different amounts | the validated one, or else the most frequent one |
//!
//! The plan is never stored. `of_run` derives it from the record, and `since_run` does so for `rollback --to-run`.

mod of_run;
mod since_run;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use self::of_run::Past;
use crate::core::model::resources::{ContainerResources, Resources, Setting, Slot};
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::ResourceBlock;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct UndoPlan {
    rows: BTreeMap<Slot, Row>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Row {
    /// The amounts that the undo replaces. Any other amount is someone else's, and stays.
    pub tried: BTreeSet<u64>,
    /// `None` if the pods had no such value.
    pub old: Option<u64>,
    origin: Origin,
    /// Set if no template or manifest gets the old amount.
    stays: Option<Reason>,
}

/// Where the pods had the old amount from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Origin {
    /// They were created with it. Admission may have supplied it, so the template need not have said so.
    Creation,
    /// A run or a person has resized them to it.
    Resize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reason {
    /// The old amount would break new pods by now.
    Hazard,
    /// The run has only taken its pods from an earlier decrease back to the template, which never had that decrease.
    ReturnFromDecrease,
    /// An earlier run has validated the value, and the undone run has not touched it.
    OfEarlierRun,
}

impl UndoPlan {
    /// The old values that a template or a manifest with the `current` values must get.
    pub(crate) fn apply(&self, current: &ContainerResources) -> ContainerResources {
        within_limits(self.replacing(current).collect(), current)
    }

    /// Like [`Self::apply`], before the values of several plans are combined.
    pub(super) fn replacing(&self, current: &ContainerResources) -> impl Iterator<Item = Setting> {
        self.old_values().filter(|old| current.given(&old.slot).is_some_and(|amount| self.replaces(&old.slot, amount)))
    }

    /// Those that a template or a manifest gets if it has a tried amount.
    pub(super) fn old_values(&self) -> impl Iterator<Item = Setting> {
        let written = self.rows.iter().filter(|(_, row)| row.stays.is_none() && !row.tried.is_empty());
        written.filter_map(|(slot, row)| Some(Setting { slot: slot.clone(), amount: row.old? }))
    }

    pub(super) fn replaces(&self, slot: &Slot, amount: u64) -> bool {
        self.rows.get(slot).is_some_and(|row| row.tried.contains(&amount))
    }

    /// The row for a pod that was created after the run. A resize has its own checks, so a hazard does not end it.
    pub(crate) fn for_new_pod(&self, slot: &Slot) -> Option<&Row> {
        self.rows.get(slot).filter(|row| matches!(row.stays, None | Some(Reason::Hazard)))
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = (&Slot, &Row)> {
        self.rows.iter()
    }

    /// A later run has chosen this amount, so the undo no longer replaces it.
    pub(super) fn spare(&mut self, slot: &Slot, amount: u64) {
        if let Some(row) = self.rows.get_mut(slot) {
            row.tried.remove(&amount);
        }
    }

    /// Puts the old amounts into the blocks that the adoption's undo writes, if the template still has the adopted ones.
    /// Unlike [`Self::apply`], that can remove a value, and keeps the spelling of the others.
    pub(crate) fn apply_to_adoption(&self, mut adoption: Adoption) -> Adoption {
        for (name, previous) in &mut adoption.previous {
            let Some(adopted) = adoption.desired.get(name) else { continue };
            let is_valid = |block: &ResourceBlock| block.values().without_zero_limits().request_above_limit().is_none();

            // The pods' own amounts always fit together, whatever the template has said.
            let origins = [&[Origin::Resize][..], &[Origin::Resize, Origin::Creation]];
            let mut blocks = origins.into_iter().map(|spelled_out| self.block(name, previous, adopted, spelled_out));
            *previous = blocks.find(is_valid).unwrap_or_else(|| adopted.clone());
        }
        adoption
    }

    /// The `previous` block with the values that stay. It gets an old amount only if its origin is to be `spelled_out`.
    fn block(
        &self,
        container: &str,
        previous: &ResourceBlock,
        adopted: &ResourceBlock,
        spelled_out: &[Origin],
    ) -> ResourceBlock {
        let mut values = Resources::default();
        for (key, amount) in adopted.values().with_implied_requests().present() {
            let restored = match self.rows.get(&Slot { container: container.to_owned(), key }) {
                Some(Row { stays: Some(_), .. }) => Some(amount),
                Some(Row { old, origin, .. }) => old.filter(|_| spelled_out.contains(origin)),
                None => previous.value(key).and(Some(amount)),
            };
            values.set(key, restored);
        }
        previous.with_pod_values(&values)
    }
}

impl Row {
    fn new(tried: impl IntoIterator<Item = u64>, old: Option<u64>, origin: Origin) -> Self {
        let tried = tried.into_iter().filter(|amount| Some(*amount) != old).collect();
        Self { tried, old, origin, stays: None }
    }
}

/// Drops the old limits that are below a request which has been raised since. The other values can still go back.
pub(crate) fn within_limits(mut old: ContainerResources, current: &ContainerResources) -> ContainerResources {
    for (name, values) in &mut old {
        let current = current.get(name).copied().unwrap_or_default();
        while let Some((_, limit)) = current.overlaid(values).without_zero_limits().request_above_limit()
            && values.get(limit).is_some()
        {
            values.set(limit, None);
        }
    }
    old.retain(|_, values| !values.is_empty());
    old
}

#[cfg(test)]
mod tests;
