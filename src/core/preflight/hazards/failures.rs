//! The denied runs that speak against a lowered value. A denial itself blocks only its own revision.

use super::{Evidence, Facts, Write};
use crate::core::analysis::evaluators::{
    cpu_pressure, cpu_starvation, cpu_throttling, memory_headroom, memory_pressure,
};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ResourceKey, Setting};
use crate::core::record::journal::{Denial, RunSummary};
use crate::core::record::run::cause::Cause;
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

pub(super) fn find(value: &Setting, write: &Write, facts: &Facts<'_>) -> Vec<Evidence> {
    let failed = facts.denied.iter().filter_map(|(revision, denial)| {
        let revision = Revision::try_from(revision.clone()).ok()?;
        let is_blamed = verdict(denial, value, write, facts)?;
        Some(Evidence::Failed { revision, denial: Box::new(denial.clone()), is_blamed })
    });
    let mut evidence = failed.collect::<Vec<_>>();

    if value.slot.key == ResourceKey::LimitsMemory && !evidence.iter().any(|known| is_kill(known, value)) {
        let denials = facts.denied.values().filter(|denial| !has_passed_since(denial, value, facts));
        let killed = highest_killed_limit(denials, &value.slot.container).filter(|(limit, _)| *limit >= value.amount);
        evidence.extend(killed.map(|(limit, run)| Evidence::KilledInRun { run, limit }));
    }
    evidence
}

/// Whether the evidence is an OOM kill of the value's container in a run.
pub(super) fn is_kill(evidence: &Evidence, value: &Setting) -> bool {
    matches!(evidence, Evidence::KilledInRun { .. })
        || matches!(evidence, Evidence::Failed { denial, .. } if was_oom_killed(&denial.cause, &value.slot.container))
}

/// Whether the failure points at the value. `None` if it says nothing about this write, because it points at another
/// value. One that has failed together with others may pass without them.
fn verdict(denial: &Denial, value: &Setting, write: &Write, facts: &Facts<'_>) -> Option<bool> {
    if !covers(denial, value, facts) || has_passed_since(denial, value, facts) {
        return None;
    }

    let returns_whole = denial.target.settings().all(|failed| returns(&failed, write, facts));
    let blame = blame(denial, &value.slot.container);
    let is_blamed = match blame {
        Blame::Keys(keys) => {
            let mut suspects = denial.target.settings().filter(|failed| keys.contains(&failed.slot.key));
            let is_named = was_oom_killed(&denial.cause, &value.slot.container);
            keys.contains(&value.slot.key) && (is_named || suspects.all(|failed| returns(&failed, write, facts)))
        }
        Blame::All => returns_whole,
        Blame::None => false,
    };
    (is_blamed || returns_whole || matches!(blame, Blame::All)).then_some(is_blamed)
}

/// A file may also list values that its run did not change. If it changed none, the run has put all of them to the test.
fn covers(denial: &Denial, value: &Setting, facts: &Facts<'_>) -> bool {
    if !denial.target.has(value) {
        return false;
    }
    let Some(run) = facts.runs.iter().find(|run| run.started.run == denial.run) else { return true };

    let is_new = |value: &Setting| is_new_in(run, value, &denial.cause);
    is_new(value) || !denial.target.settings().any(|other| is_new(&other))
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

/// Whether the workload has the value after the write.
fn returns(failed: &Setting, write: &Write, facts: &Facts<'_>) -> bool {
    write.values.amount(&failed.slot).or_else(|| facts.workload.template.given(&failed.slot)) == Some(failed.amount)
}

fn has_passed_since(denial: &Denial, value: &Setting, facts: &Facts<'_>) -> bool {
    let mut later = facts.runs.iter().filter(|run| run.started.run > denial.run && run.started.task.is_rollout());
    later.any(|run| run.is_validated() && run.started.target.has(value))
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
