//! Reports the refused workloads, with one message for all that have the same cause.

use super::choice::Chooser;
use super::output::Refused;
use super::selection::workload_label;
use crate::cli::ui::streams::warn;
use crate::core::base::name_list::name_list;
use crate::core::model::suggestion::hint;
use crate::core::model::workload::WorkloadRef;
use crate::error::CommandError;
use crate::repository::Question;
use crate::repository::error::PlacementError;
use crate::workflows::planner::Refusal;

/// The most workloads that a message names. JSON has all.
const MAX_NAMES: usize = 4;

/// What several refusals may have in common.
#[derive(PartialEq, Eq)]
pub(super) enum Cause {
    UnknownSource(Question),
    /// With the change that would create a place for the values.
    NoPlace(String),
    /// The whole error. Many name no workload.
    Error(Box<PlacementError>),
}

impl Cause {
    /// `None` if its hint is for this workload alone.
    pub(super) fn of(Refusal { error, advice }: &Refusal) -> Option<Self> {
        if let Some(setup) = &advice.setup {
            return Some(Self::NoPlace(setup.clone()));
        }
        match &advice.question {
            Some(question) => Some(Self::UnknownSource(question.clone())),
            None => advice.shared_with.is_none().then(|| Self::Error(Box::new(error.clone()))),
        }
    }
}

pub(super) struct Skipped<'a> {
    pub workload: &'a WorkloadRef,
    pub error: CommandError,
    pub cause: Option<Cause>,
}

/// `selected`: the number of all workloads of the command.
pub(super) fn report(chooser: &Chooser<'_>, all: Vec<Skipped<'_>>, selected: usize) -> Vec<Refused> {
    let mut refused = Vec::new();
    for mut group in by_cause(all) {
        let workloads = group.iter().map(|one| one.workload).collect::<Vec<_>>();
        if let Some(Cause::UnknownSource(question)) = &group[0].cause {
            let hint = chooser.declaring_hint(question, &workloads, workloads.len() == selected);
            for first in group.iter_mut().filter_map(|one| one.error.hints.first_mut()) {
                first.clone_from(&hint);
            }
        } else if let [only] = &group[..] {
            refused.push(Refused::skip(only.workload, &only.error));
            continue;
        }

        let error = &group[0].error;
        let names = name_list(workloads.iter().copied().map(workload_label), MAX_NAMES);
        let verb = if workloads.len() == 1 { "is skipped" } else { "are skipped for the same cause" };
        warn(&[hint![format!("{names} {verb}: "), error.message()]]);
        if let Some(Cause::NoPlace(setup)) = &group[0].cause {
            chooser.session.suggest(setup.clone().into());
        } else if let Some(hint) = error.hints.first() {
            chooser.session.suggest(hint.clone());
        }
        refused.extend(group.iter().map(|one| Refused::new(one.workload, &one.error)));
    }
    refused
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
