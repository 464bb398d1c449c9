//! Reports the refused workloads, with one message for all that have the same cause.

use super::choice::Chooser;
use super::output::Refused;
use super::selection::workload_label;
use crate::cli::ui::streams::warn;
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::hint;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandError;
use crate::repository::error::PlacementError;
use crate::repository::{Question, SourceQuestion};
use crate::workflows::planner::Refusal;

/// The most workloads that a message names. JSON has all.
const MAX_NAMES: usize = 4;

/// What several refusals may have in common.
#[derive(PartialEq, Eq)]
pub(super) enum Cause {
    UnknownSource(Box<SourceQuestion>),
    NoCandidate(Question),
    /// With the change that would create a place for the values.
    NoPlace(String),
    /// The whole error. Many name no workload.
    Error(Box<PlacementError>),
}

impl Cause {
    /// `None` if its hint is for this workload alone.
    pub(super) fn of(Refusal { error, advice }: &Refusal) -> Option<Self> {
        if let PlacementError::UnknownSource(question) = error {
            return Some(Self::UnknownSource(question.clone()));
        }
        if let Some(setup) = &advice.setup {
            return Some(Self::NoPlace(setup.clone()));
        }
        match &advice.question {
            Some(question) => Some(Self::NoCandidate(question.clone())),
            None => advice.shared_with.is_none().then(|| Self::Error(Box::new(error.clone()))),
        }
    }
}

pub(super) struct Skipped<'a> {
    pub workload: &'a WorkloadRef,
    pub error: CommandError,
    pub cause: Option<Cause>,
}

impl Skipped<'_> {
    /// For the selected workload, also if its custom resource would be edited.
    pub(super) fn question(&self) -> Option<SourceQuestion> {
        let Some(Cause::UnknownSource(question)) = &self.cause else { return None };
        Some(question.about(self.workload))
    }
}

/// `selected`: the number of all workloads of the command.
pub(super) fn report(chooser: &Chooser<'_>, all: Vec<Skipped<'_>>, selected: usize) -> Vec<Refused> {
    let (unknown, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|one| matches!(one.cause, Some(Cause::UnknownSource(_))));

    let mut refused = Vec::new();
    for mut group in by_cause(others) {
        let workloads = group.iter().map(|one| one.workload).collect::<Vec<_>>();
        if let Some(Cause::NoCandidate(question)) = &group[0].cause {
            let hint = chooser.declaring_hint(question, &workloads, workloads.len() == selected);
            for first in group.iter_mut().filter_map(|one| one.error.hints.first_mut()) {
                first.clone_from(&hint);
            }
        } else if let [only] = &group[..] {
            refused.push(Refused::skip(only.workload, &only.error));
            continue;
        }

        let error = &group[0].error;
        warn_skipped(&workloads, error);
        if let Some(Cause::NoPlace(setup)) = &group[0].cause {
            chooser.session.suggest(setup.clone().into());
        } else if let Some(hint) = error.hints.first() {
            chooser.session.suggest(hint.clone());
        }
        refused.extend(group.iter().map(|one| Refused::new(one.workload, &one.error)));
    }

    let has_variable = |one: &Skipped<'_>| one.question().is_some_and(|question| question.variable_field.is_some());
    let (maybe_shared, unknown): (Vec<_>, Vec<_>) = unknown.into_iter().partition(has_variable);
    refused.extend(report_unknown(chooser, unknown));
    refused.extend(report_unknown(chooser, maybe_shared));
    refused
}

/// The first workload gets the commands for all of them, and each other one only its own.
fn report_unknown(chooser: &Chooser<'_>, unknown: Vec<Skipped<'_>>) -> Vec<Refused> {
    let questions = unknown.iter().filter_map(Skipped::question).collect::<Vec<_>>();
    let Some(first) = unknown.first() else { return Vec::new() };
    warn_skipped(&unknown.iter().map(|one| one.workload).collect::<Vec<_>>(), &first.error);

    let commands = chooser.answer_commands();
    let mut refused = Vec::new();
    for (index, Skipped { workload, mut error, .. }) in unknown.into_iter().enumerate() {
        let asked = if index == 0 { &questions[..] } else { &questions[index..=index] };
        let hints = commands.hints(&asked.iter().collect::<Vec<_>>());
        let is_yes_or_no = questions[0].variable_field.is_some();
        let shown = hints.len() + usize::from(hints.is_empty() || is_yes_or_no);
        error.hints.splice(..0, hints);

        for hint in error.hints.iter().take(shown).filter(|_| index == 0) {
            chooser.session.suggest(hint.clone());
        }
        refused.push(Refused::new(workload, &error));
    }
    refused
}

pub(super) fn warn_skipped(workloads: &[&WorkloadRef], error: &CommandError) {
    let names = name_list(workloads.iter().copied().map(workload_label), MAX_NAMES);
    let verb = if workloads.len() == 1 { "is skipped" } else { "are skipped for the same cause" };
    warn(&[hint![format!("{names} {verb}: "), error.message()]]);
}

fn by_cause(all: Vec<Skipped<'_>>) -> Vec<Vec<Skipped<'_>>> {
    let mut groups = Vec::<Vec<Skipped<'_>>>::new();
    for skipped in all {
        match groups.iter_mut().find(|group| skipped.cause.is_some() && group[0].cause == skipped.cause) {
            Some(group) => group.push(skipped),
            None => groups.push(vec![skipped]),
        }
    }
    groups
}
