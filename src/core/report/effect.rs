//! The change in resource requests that a run made. An unknown change is a variant, never zero.

use crate::core::history::Chapter;
use crate::core::journal::RunSummary;
use crate::core::quantity::{Bytes, Millicores};
use crate::core::resources::{Amounts, ContainerResources};
use crate::core::rollout::outcome::Ending;

/// Total CPU and memory requests of the resized containers, before and after a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Change {
    pub pods: usize,
    pub before: Amounts,
    pub after: Amounts,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The change over the pods that were observed at the new values.
    Changed(Change),
    /// Every resized pod was observed back at its old values, or none was resized.
    Unchanged,
    Unknown(Unknown),
}

/// Why a run's change is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unknown {
    NotOver,
    /// The superseding run reports these pods.
    Superseded {
        by_run: u32,
    },
    NotRestored {
        pods: usize,
    },
    /// Aborted while resizes were in flight.
    StoppedOnTheWay,
    /// Some pods were deleted or skipped, and the baselines differ between pods.
    WhichPods {
        at_target: usize,
        touched: usize,
    },
}

impl Effect {
    pub fn of(chapter: &Chapter) -> Self {
        let run = &chapter.summary;
        if chapter.ended.is_none() {
            return Self::Unknown(Unknown::NotOver);
        }
        match &run.ending {
            Ending::Aborted { .. } if run.steps.last().is_some_and(|step| step.at_target.is_none()) => {
                Self::Unknown(Unknown::StoppedOnTheWay)
            }
            Ending::ValidatedWithoutPersistence
            | Ending::ValidatedAwaitingPersistence
            | Ending::Persisted
            | Ending::Aborted { .. } => held(run),
            Ending::RolledBack { .. } => Self::Unchanged,
            Ending::RollbackIncomplete { .. } => Self::Unknown(Unknown::NotRestored { pods: run.not_restored.len() }),
            Ending::Superseded { by_run } => Self::Unknown(Unknown::Superseded { by_run: *by_run }),
        }
    }

    pub const fn change(&self) -> Option<&Change> {
        match self {
            Self::Changed(change) => Some(change),
            Self::Unchanged | Self::Unknown(_) => None,
        }
    }
}

/// The change over the pods that were last observed at target.
fn held(run: &RunSummary) -> Effect {
    let at_target = run.steps.iter().rfind(|step| step.at_target.is_some()).map_or(0, |step| step.pods);
    if at_target == 0 {
        return Effect::Unchanged;
    }
    let touched = run.before.iter().fold(0_usize, |all, (_, pods)| all.saturating_add(*pods));
    let of = |block: &ContainerResources, pods| Change::of(block, &run.started.target, pods);
    match &run.before[..] {
        // All pods had the same baseline, so it does not matter which ones remain.
        [(block, _)] => Effect::Changed(of(block, at_target)),
        blocks if at_target == touched => {
            Effect::Changed(blocks.iter().map(|(block, pods)| of(block, *pods)).fold(Change::default(), Change::and))
        }
        _ => Effect::Unknown(Unknown::WhichPods { at_target, touched }),
    }
}

impl Change {
    fn of(before: &ContainerResources, target: &ContainerResources, pods: usize) -> Self {
        let after = before.iter().map(|(name, block)| {
            let wanted = target.get(name).map_or(*block, |wanted| block.overlaid(wanted));
            (name.clone(), wanted)
        });
        Self { pods, before: asked(before, pods), after: asked(&after.collect(), pods) }
    }

    /// The sum of both changes.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            pods: self.pods.saturating_add(other.pods),
            before: self.before.with(other.before, u64::saturating_add),
            after: self.after.with(other.after, u64::saturating_add),
        }
    }

    /// The change in requested millicores, negative if freed. `None` if there are no CPU requests.
    pub fn cpu(&self) -> Option<i64> {
        difference(self.before.cpu.map(Millicores::get), self.after.cpu.map(Millicores::get))
    }

    /// The change in requested bytes of memory.
    pub fn memory(&self) -> Option<i64> {
        difference(self.before.memory.map(Bytes::get), self.after.memory.map(Bytes::get))
    }
}

fn difference(before: Option<u64>, after: Option<u64>) -> Option<i64> {
    before.or(after)?;
    let wide = |amount: Option<u64>| i128::from(amount.unwrap_or(0));
    let beyond = wide(after) - wide(before);
    Some(i64::try_from(beyond).unwrap_or(if beyond < 0 { i64::MIN } else { i64::MAX }))
}

/// The total requests of `pods` pods with these containers.
fn asked(containers: &ContainerResources, pods: usize) -> Amounts {
    let one = containers
        .values()
        .fold(Amounts::default(), |all, block| all.with(block.with_implied_requests().requests, u64::saturating_add));
    let pods = u64::try_from(pods).unwrap_or(u64::MAX);
    one.with(one, |amount, _| amount.saturating_mul(pods))
}
