//! The end of `adopt`: a row for each workload, each caveat once, and the next step.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::messages::Messages;
use crate::core::model::suggestion::{Suggestion, Verb};
use crate::core::record::evidence::Checks;
use crate::core::record::evidence::scope::CheckScope;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::render::command_label::command_label;
use crate::render::connection_flags::{ConnectionFlags, WITHOUT_GIT};
use crate::render::rollout::caveats::Caveats;
use crate::render::rollout::state_style::{BAD, GOOD};
use crate::render::term::diagnostic::{Diagnostic, Said};
use crate::render::term::table::{Column, DETAIL_INDENT, Table};
use crate::render::term::text;

const COLUMNS: &[Column] = &[Column::new("WORKLOAD"), Column::new("OUTCOME")];

const COMMIT_ADVICE: &str = "update your manifests too, or their next deploy brings the old values back";

pub(crate) struct Row {
    /// The workload's name in the output.
    pub label: String,
    pub outcome: Outcome,
}

pub(super) struct Adopted {
    /// The command that undoes it.
    pub undo: Option<String>,
    pub has_kept_pods: bool,
}

/// What the reporters of all workloads have collected.
#[derive(Clone, Default)]
pub(crate) struct SharedNotes(Arc<Mutex<Notes>>);

#[derive(Default)]
pub(super) struct Notes {
    pub messages: Messages,
    /// By deployer, how the first hold was described.
    pub holds: BTreeMap<String, String>,
    /// By label, for the outcomes that need one.
    pub reasons: BTreeMap<String, String>,
    pub caveats: Vec<Diagnostic>,
    /// By label. The outcome of its row says whether the adoption has held.
    pub adopted: BTreeMap<String, Adopted>,
    pub checks: Vec<(Checks, CheckScope, bool)>,
    steps: Vec<(Suggestion, ConnectionFlags)>,
    /// The deploy has replaced the pods of a workload that was not held, or may have.
    has_other_restarts: bool,
    /// Set once a branch is merged, to the command that says how to revert it.
    undo_of_merge: Option<String>,
    /// Set once the command has failed without merging the branch.
    pub refused_merge: Option<RefusedMerge>,
}

/// What the workloads say after a refused merge. If all are released as they were, one sentence replaces it.
#[derive(Default)]
pub(super) struct RefusedMerge {
    pub withheld: Vec<Diagnostic>,
    /// The number of workloads whose templates still lack the values.
    pub released: usize,
}

impl Notes {
    pub(super) fn add_step(&mut self, step: &Suggestion, flags: &ConnectionFlags) {
        if !self.steps.iter_mut().any(|(known, own)| own == flags && flags.merge(known, step)) {
            self.steps.push((step.clone(), flags.clone()));
        }
    }

    fn table(&self, rows: &[&Row], columns: usize) -> String {
        let mut table = Table::new(COLUMNS, false);
        for row in rows {
            table.row([row.label.clone(), outcome_cell(&row.outcome).to_owned()]);
        }
        let room = columns.saturating_sub(DETAIL_INDENT.len());
        let reason_of = |row: &&Row| {
            let Some(reason) = self.reasons.get(&row.label) else { return Vec::new() };
            text::wrap(&text::sanitize(reason), room, usize::MAX).into_iter().map(String::from).collect()
        };
        table.with_details(rows.iter().map(reason_of))
    }
}

impl SharedNotes {
    pub(crate) fn new(said: Said, workloads: usize) -> Self {
        Self(Arc::new(Mutex::new(Notes { messages: Messages::new(said, workloads), ..Notes::default() })))
    }

    pub(crate) fn note_other_restarts(&self) {
        self.lock().has_other_restarts = true;
    }

    pub(crate) fn note_merge(&self, undo: String) {
        self.lock().undo_of_merge = Some(undo);
    }

    pub(crate) fn note_refused_merge(&self) {
        self.lock().refused_merge = Some(RefusedMerge::default());
    }

    /// Whether a merge was refused, and has left all of the `held` workloads as they were.
    pub(crate) fn is_merge_without_effect(&self, held: usize) -> bool {
        self.lock().refused_merge.as_ref().is_some_and(|merge| merge.released == held)
    }

    pub(crate) fn take_withheld(&self) -> Vec<Diagnostic> {
        self.lock().refused_merge.take().map_or_default(|merge| merge.withheld)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Notes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The workloads that need attention come last, as in the result of `rollout`.
    pub(crate) fn summary(&self, rows: &[Row], columns: usize) -> String {
        let notes = self.lock();
        let mut rows = rows.iter().collect::<Vec<_>>();
        rows.sort_by_key(|row| !row.outcome.is_success());
        let is_one_row = rows.len() == 1 && notes.reasons.is_empty();
        let mut summary = if is_one_row { String::new() } else { notes.table(&rows, columns) + "\n" };
        let runs =
            notes.checks.iter().map(|(checks, scope, is_single)| (*checks, scope, *is_single)).collect::<Vec<_>>();
        let needs_commit = notes.steps.iter().any(|(step, _)| step.verb == Verb::Commit);
        let advice =
            Caveats::of_runs(&runs).brief(columns).into_iter().chain(needs_commit.then(|| COMMIT_ADVICE.to_owned()));
        summary += &Said::default().say(notes.caveats.iter().cloned().chain(advice.map(Diagnostic::info)), columns);

        let persisted = rows.iter().filter(|row| row.outcome == Outcome::Done(Goal::Persisted));
        let adopted = persisted.filter_map(|row| notes.adopted.get(&row.label)).collect::<Vec<_>>();
        let _ =
            writeln!(summary, "{}", text::wrap_hanging(&totals(&rows, &adopted, notes.has_other_restarts), columns));
        for (step, flags) in &notes.steps {
            let _ = writeln!(summary, "{:<12}  {}", command_label(step), flags.show(step.clone()));
            if let Some(export) = flags.without_git(step) {
                let _ = writeln!(summary, "{WITHOUT_GIT:<12}  {}", flags.show(export));
            }
        }
        if let Some(undo) = adopted.iter().find_map(|one| one.undo.as_ref()) {
            let label = if adopted.len() == 1 { "to undo it" } else { "to undo one" };
            let _ = writeln!(summary, "{label:<12}  {undo}");
        }
        if let Some(undo) = &notes.undo_of_merge {
            let _ = writeln!(summary, "for the steps that undo the merge, run on this branch: {undo}");
        }
        summary
    }
}

fn totals(rows: &[&Row], adopted: &[&Adopted], has_other_restarts: bool) -> String {
    let workloads = text::plural(rows.len(), "workload");
    let all_done = match rows {
        [only] => format!("{} {}", text::sanitize(&only.label), only.outcome.text()),
        _ => format!("{workloads} done"),
    };
    let done = rows.iter().filter(|row| row.outcome.is_success()).count();
    let changed = rows.iter().filter(|row| row.outcome == Outcome::Done(Goal::Persisted)).count();
    if let ([only], 0) = (rows, done) {
        format!("{BAD} {} {}", text::sanitize(&only.label), outcome_cell(&only.outcome))
    } else if done < rows.len() {
        format!("{BAD} {done} of {workloads} done")
    } else if adopted.is_empty() {
        format!("{GOOD} {all_done}")
    } else if !has_other_restarts && adopted.len() == changed && adopted.iter().all(|one| one.has_kept_pods) {
        format!("{GOOD} {all_done}: new pods get the values, and no pod was restarted")
    } else {
        let restarts = if has_other_restarts { "; the deploy may have restarted others" } else { "" };
        format!("{GOOD} {all_done}: new pods get the values{restarts}")
    }
}

/// That the values are validated is no news here.
fn outcome_cell(outcome: &Outcome) -> &'static str {
    let is_released = matches!(outcome, Outcome::Partial(Goal::Validated) | Outcome::StoppedWhilePersisting(_));
    if is_released { "not adopted" } else { outcome.text() }
}
