//! The denied runs that speak against a lowered value. A denial itself blocks only its own revision.

use super::{Evidence, Facts, Write};
use crate::core::analysis::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, memory_headroom, memory_pressure,
};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting};
use crate::core::record::journal::{Denial, RunSummary};
use crate::core::record::run::cause::Cause;
use crate::core::record::standing::lowered;
use crate::core::record::stored_text::causes::was_oom_killed;

/// What a failure says about the values of its run.
enum Blame {
    /// One of the values with these keys was too low.
    Keys(&'static [ResourceKey]),
    /// The pods were harmed, and nothing shows by which value.
    All,
    /// The resize itself has failed, which no decrease explains.
    None,
}

/// What a denial is read against.
#[derive(Clone, Copy)]
pub(crate) struct Past<'a> {
    pub runs: &'a [RunSummary],
    pub template: &'a ContainerResources,
}

pub(super) fn find(value: &Setting, write: &Write, facts: &Facts<'_>) -> Vec<Evidence> {
    let past = Past { runs: facts.runs, template: &facts.workload.template };
    let failed = facts.denied.iter().filter_map(|(revision, denial)| {
        let revision = Revision::try_from(revision.clone()).ok()?;
        let is_blamed = verdict(denial, value, write, past)?;
        Some(Evidence::Failed { revision, denial: Box::new(denial.clone()), is_blamed })
    });
    failed.collect()
}

/// Whether the evidence is an OOM kill of the value's container in a run.
pub(super) fn is_kill(evidence: &Evidence, value: &Setting) -> bool {
    matches!(evidence, Evidence::Failed { denial, .. } if was_oom_killed(&denial.cause, &value.slot.container))
}

/// Whether the failure points at the value, or at a higher amount of it. `None` if it says nothing about this write,
/// because it points at another value. One that has failed together with others may pass without them.
fn verdict(denial: &Denial, value: &Setting, write: &Write, past: Past<'_>) -> Option<bool> {
    let tested = tested_values(denial, past);
    let failed = tested.iter().find(|failed| failed.slot == value.slot)?;
    let returns = |failed: &Setting| returns(failed, denial, write, past);
    if !returns(failed) || has_passed_since(denial, failed, past) {
        return None;
    }

    let returns_whole = tested.iter().all(returns);
    let blame = blame(denial, &value.slot.container);
    let is_blamed = match blame {
        Blame::Keys(keys) => {
            let mut suspects = tested.iter().filter(|failed| keys.contains(&failed.slot.key));
            let is_named = was_oom_killed(&denial.cause, &value.slot.container);
            keys.contains(&value.slot.key) && (is_named || suspects.all(returns))
        }
        Blame::All => returns_whole,
        Blame::None => false,
    };
    let is_suspect = failed == value && (returns_whole || matches!(blame, Blame::All));
    (is_blamed || is_suspect).then_some(is_blamed)
}

/// A file may also list values that its run did not change. If it changed none, the run has put all of them to the test.
fn tested_values(denial: &Denial, past: Past<'_>) -> Vec<Setting> {
    let listed = denial.target.settings().collect::<Vec<_>>();
    let Some(run) = run_of(denial, past) else { return listed };

    let new = listed.iter().filter(|value| is_new_in(run, value, &denial.cause)).cloned().collect::<Vec<_>>();
    if new.is_empty() { listed } else { new }
}

fn run_of<'a>(denial: &Denial, past: Past<'a>) -> Option<&'a RunSummary> {
    past.runs.iter().find(|run| run.started.run == denial.run)
}

/// Whether the workload had not proven itself with this value before the run.
fn is_new_in(run: &RunSummary, value: &Setting, cause: &Cause) -> bool {
    let started = &run.started;
    let is_changed = run.values_before().any(|before| !before.gives(value));
    // A pod that is resized in place does not show whether a new one can start.
    let is_new_at_startup = matches!(cause, Cause::StartupFailed(_)) && !started.template.gives(value);

    let of_unfinished_runs = started.reference.iter().flat_map(|reference| &reference.unvalidated);
    let is_unvalidated = of_unfinished_runs.chain([&started.resized_by_hand]).any(|values| values.has(value));
    is_changed || is_new_at_startup || is_unvalidated
}

/// Whether the workload has the failed value after the write, or less of one that was too low.
fn returns(failed: &Setting, denial: &Denial, write: &Write, past: Past<'_>) -> bool {
    let after = write.values.amount(&failed.slot).or_else(|| past.template.given(&failed.slot));
    after.is_some_and(|after| after == failed.amount || (after < failed.amount && was_too_low(failed, denial, past)))
}

/// A raise can fail for being too high, unless an OOM kill shows the opposite.
fn was_too_low(failed: &Setting, denial: &Denial, past: Past<'_>) -> bool {
    let alone = [failed.clone()].into_iter().collect();
    let was_lowered = match run_of(denial, past) {
        Some(run) => !lowered(&alone, run.values_before()).is_empty() || run.started.resized_by_hand.has(failed),
        None => !lowered(&alone, [past.template]).is_empty(),
    };
    let is_killed_limit =
        failed.slot.key == ResourceKey::LimitsMemory && was_oom_killed(&denial.cause, &failed.slot.container);
    was_lowered || is_killed_limit
}

/// Whether a later run has validated the amount, or a lower one of a value that was too low.
fn has_passed_since(denial: &Denial, failed: &Setting, past: Past<'_>) -> bool {
    let later = past.runs.iter().filter(|run| run.started.run > denial.run && run.started.task.is_rollout());
    let mut validated =
        later.filter(|run| run.is_validated()).filter_map(|run| run.started.target.amount(&failed.slot));
    validated.any(|amount| amount == failed.amount || (amount < failed.amount && was_too_low(failed, denial, past)))
}

/// As far as it concerns this container.
fn blame(denial: &Denial, container: &str) -> Blame {
    const MEMORY_LIMIT: Blame = Blame::Keys(&[ResourceKey::LimitsMemory]);

    let cause = &denial.cause;
    if was_oom_killed(cause, container) {
        return MEMORY_LIMIT;
    }
    if denial.target.keys().any(|other| was_oom_killed(cause, other)) {
        return Blame::None;
    }

    if let Cause::Analysis { evaluator, .. } = cause {
        match evaluator.as_str() {
            cpu_throttling::NAME => Blame::Keys(&[ResourceKey::LimitsCpu]),
            cpu_starvation::NAME | cpu_pressure::NAME => {
                Blame::Keys(&[ResourceKey::RequestsCpu, ResourceKey::LimitsCpu])
            }
            memory_headroom::NAME | memory_pressure::NAME => MEMORY_LIMIT,
            _ => Blame::All,
        }
    } else if matches!(cause, Cause::Unhealthy { .. } | Cause::NotReady { .. } | Cause::StartupFailed(_)) {
        Blame::All
    } else {
        Blame::None
    }
}

/// The highest denied memory limit at which the container was OOM-killed, and its run.
pub(crate) fn highest_killed_limit<'a>(
    denials: impl Iterator<Item = &'a Denial>,
    container: &str,
) -> Option<(u64, u32)> {
    let kills = denials.filter(|denial| was_oom_killed(&denial.cause, container));
    kills.filter_map(|denial| Some((denial.target.get(container)?.get(ResourceKey::LimitsMemory)?, denial.run))).max()
}

/// The amounts that a denial may blame for being too low, each with its run. A value at or below one can be refused.
pub(crate) fn suspected_amounts<'a>(denials: impl Iterator<Item = &'a Denial>, past: Past<'_>) -> Vec<(Setting, u32)> {
    let is_suspected = |denial: &Denial, failed: &Setting| {
        let is_named = match blame(denial, &failed.slot.container) {
            Blame::Keys(keys) => keys.contains(&failed.slot.key),
            Blame::All => true,
            Blame::None => false,
        };
        is_named && was_too_low(failed, denial, past) && !has_passed_since(denial, failed, past)
    };

    let tested = denials.flat_map(|denial| tested_values(denial, past).into_iter().map(move |failed| (denial, failed)));
    tested
        .filter(|(denial, failed)| is_suspected(denial, failed))
        .map(|(denial, failed)| (failed, denial.run))
        .collect()
}
