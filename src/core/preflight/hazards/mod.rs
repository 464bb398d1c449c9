//! What makes a decrease dangerous, whichever command makes it.
//!
//! `hazards` takes a `Write` and today's `Facts`, and does not know the command. `Hazard::response` is the table
//! that says what each path does about a hazard.
//!
//! For example, a memory limit goes from 900Mi to 400Mi, and `-Xmx` has grown from 200m to 600m since a run had that
//! limit. That is one hazard. `adopt` refuses it, `rollback` keeps the higher limit, and `commit` warns.
//!
//! Some hazards are known harm (`Hazard::harm`). They stop a run or an adoption, unless they have an `Excuse`.

mod annotations;
mod autoscalers;
mod excuse;
mod failures;
mod hazard;
mod heaps;
mod kills;
mod quotas;
mod raises;
mod refusal;
mod response;
mod usage;
mod write;

use std::collections::BTreeMap;

use jiff::Timestamp;

pub(crate) use self::excuse::{Excuse, overrides};
pub(crate) use self::failures::{Past, highest_killed_limit, suspected_amounts};
pub(crate) use self::hazard::{Evidence, Hazard};
pub(crate) use self::hazard::{HazardId, describe_kept, kept_values, warnings};
pub(crate) use self::kills::was_killed_since;
pub(crate) use self::quotas::quota_objections;
pub(crate) use self::raises::{Seen, confirm, is_raised_since_confirmation};
pub(crate) use self::refusal::Refusal;
pub(crate) use self::response::{Response, WritePath};
pub(crate) use self::write::Write;
use super::next_pod::AdmissionObjection;
use super::runtime::HeapCheck;
use crate::core::analysis::usage::Extremes;
use crate::core::model::pod::PodView;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting};
use crate::core::model::team_settings::TeamAnnotations;
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::hpa::Hpa;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::journal::{Denial, RunSummary};

/// What is known about a workload today.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub workload: &'a WorkloadView,
    /// Its replicas.
    pub pods: &'a [&'a PodView],
    /// Oldest first.
    pub runs: &'a [RunSummary],
    /// By revision.
    pub denied: &'a BTreeMap<String, Denial>,
    /// `None` if the user is looking at today's amounts.
    pub seen: Option<&'a Seen>,
    /// The crashes that the health recheck names anyway.
    pub rechecked: &'a [UnhealthyPod],
    pub readings: &'a Readings,
    pub now: Timestamp,
}

/// The facts that take requests of their own. Those that were not wanted are empty.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Readings {
    pub heaps: Vec<HeapCheck>,
    pub usage: CurrentUsage,
    /// Those of the last week, by container.
    pub history: BTreeMap<String, Extremes>,
    pub hpas: Vec<Hpa>,
    /// Those of the workload and of its namespace.
    pub annotations: Option<TeamAnnotations>,
    pub objections: Vec<Objection>,
    /// A sentence for each fact that could not be read.
    pub not_checked: Vec<String>,
}

/// What admission says against a template with these values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Objection {
    pub values: ContainerResources,
    pub objection: AdmissionObjection,
}

/// Which of the [`Readings`] to take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent reads")]
pub struct Wanted {
    pub heaps: bool,
    pub usage: bool,
    pub annotations: bool,
    pub admission: bool,
    pub hpas: bool,
    pub history: bool,
}

impl Wanted {
    pub(crate) const NOTHING: Self =
        Self { heaps: false, usage: false, annotations: false, admission: false, hpas: false, history: false };
    pub(crate) const HEAPS: Self = Self { heaps: true, ..Self::NOTHING };
    /// For a step of a run, whose start has asked for the others.
    pub(crate) const STEP: Self = Self { usage: true, ..Self::HEAPS };
    /// All that an undo or an output needs.
    pub(crate) const ALL: Self = Self { heaps: true, usage: true, annotations: true, admission: true, ..Self::NOTHING };
    /// All that can show known harm.
    pub(crate) const HARM: Self = Self { annotations: true, hpas: true, history: true, ..Self::STEP };
}

/// The hazards of a write, with those of a memory limit last.
pub(crate) fn hazards(write: &Write, facts: &Facts<'_>) -> Vec<Hazard> {
    let only_in_template = write.raised_in_template.settings().filter(|value| !write.values.has(value));
    let mut values = write.values.settings().chain(only_in_template).collect::<Vec<_>>();
    values.sort_by_key(|value| (value.slot.key.is_limit(), !value.slot.key.is_cpu()));
    let mut not_checked = facts.readings.not_checked.clone();

    let mut found = Vec::new();
    for value in values {
        let mut evidence = raises::find(&value, facts);
        if write.lowered.has(&value) {
            evidence.extend(not_checked.drain(..).map(Evidence::NotChecked));
            evidence.extend(against_decrease(&value, write, facts));
        } else if write.raised_in_template.has(&value) {
            evidence.extend(not_checked.drain(..).map(Evidence::NotChecked));
            evidence.extend(objections_to(&value, facts));
        }
        for evidence in evidence {
            let hazard = Hazard {
                value: value.clone(),
                evidence,
                is_beside_increase: write.has_increase,
                is_taken_back: write.taken_back.has(&value),
                excuse: None,
            };
            found.push(Hazard { excuse: hazard.excuse_in(facts.runs), ..hazard });
        }
    }
    found
}

fn against_decrease(value: &Setting, write: &Write, facts: &Facts<'_>) -> Vec<Evidence> {
    let mut evidence = failures::find(value, write, facts);

    if value.slot.key == ResourceKey::LimitsMemory {
        let is_kill_named = evidence.iter().any(|known| failures::is_kill(known, value));
        evidence.extend(kills::find(value, facts).filter(|kill| !is_kill_named || kills::is_recent(kill)));
        evidence.extend(heaps::find(value, write, facts));
    }
    evidence.extend(annotations::find(value, write, facts));
    evidence.extend(autoscalers::find(value, write, facts));
    evidence.extend(objections_to(value, facts));
    evidence.extend(usage::find(value, facts));
    evidence
}

fn objections_to(value: &Setting, facts: &Facts<'_>) -> impl Iterator<Item = Evidence> {
    let objections = facts.readings.objections.iter().filter(|objection| objection.values.has(value));
    objections.cloned().map(Evidence::NotAdmitted)
}

#[cfg(test)]
mod tests;
