//! The output of `commit`: the preview, the diff and the commits.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::{Value, json};
use similar::TextDiff;

use super::selection::workload_label;
use crate::cli::environment::{self, Stream};
use crate::cli::session::Session;
use crate::cli::ui::printer::document;
use crate::cli::ui::streams::{note, print as print_text, stderr_columns, warn};
use crate::core::base::name_list::name_list;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::rollout::undo::Undo;
use crate::error::{CommandError, CommandResult};
use crate::render::commit_message::CommitEvidence;
use crate::render::term::text::{sanitize, wrap_hanging};
use crate::repository::Placement;
use crate::repository::error::{PlacementError, Sharer};
use crate::repository::git::Git;
use crate::workflows::branch::state::BranchState;

/// The most names in a note.
const MAX_NAMES: usize = 4;

/// A workload to commit.
pub(crate) struct CommitItem {
    pub recommendation: Recommendation,
    pub evidence: CommitEvidence,
    /// The live template already has the values, so deploying them replaces no pod.
    pub is_adopted: bool,
    /// Some validated values no longer stand, and are left out.
    pub is_partial: bool,
    /// The custom resource that controls the workload, as `Kind name`.
    pub owner: Option<String>,
    /// What admission has against the values.
    pub objection: Option<String>,
    /// The edit that writes the values to the repository. Empty until it is planned.
    pub placement: Placement,
    /// The containers that get the same values from the same edit.
    pub sharers: BTreeSet<Sharer>,
    /// What the edit does to them.
    pub sharing_notes: Vec<Hint>,
    /// Why the values of some containers are not part of the edit.
    pub left_out: Vec<PlacementError>,
    /// Set if the edit is a step of this undo, and nothing else.
    pub undo: Option<Undo>,
    /// The commit ID, once committed.
    pub commit: Option<String>,
    /// `--no-commit` has staged the edit.
    pub is_staged: bool,
}

impl CommitItem {
    pub(super) fn short_commit(&self) -> Option<&str> {
        self.commit.as_ref().map(|id| &id[..id.len().min(10)])
    }

    /// Whether it only takes values back.
    pub(super) fn is_undo(&self) -> bool {
        self.evidence.validated.is_empty() && !self.evidence.is_proposal()
    }

    /// An undo has put its sharers into the placement, with what it does to them.
    fn also_changes(&self) -> BTreeSet<String> {
        let mut changed = self.placement.also_changes();
        for sharer in self.sharers.iter().filter(|_| !self.placement.changes.is_empty()).map(ToString::to_string) {
            if !changed.iter().any(|known| known.starts_with(&sharer)) {
                changed.insert(sharer);
            }
        }
        changed
    }

    fn json(&self) -> Value {
        let changes = self.placement.changes.iter().map(|change| {
            let values = change.changed.present().map(|(key, new)| {
                json!({"key": key, "old": change.before.get(key).map(|old| key.exact(old)), "new": key.exact(new)})
            });
            json!({"container": change.container, "values": values.collect::<Vec<_>>()})
        });
        json!({
            "workload": self.recommendation.workload,
            "run": self.evidence.run().map(|run| run.run),
            "revision": self.evidence.run().map(|run| run.revision.to_string()),
            "proposed": self.evidence.is_proposal(),
            "changes": changes.collect::<Vec<_>>(),
            "files": self.placement.files.keys().collect::<Vec<_>>(),
            "customResource": self.placement.custom_resource,
            "verified": self.placement.unverified().is_none(),
            "notVerifiedReason": self.placement.unverified(),
            "notes": self.placement.unread,
            "alsoChanges": self.also_changes(),
            "replacesPods": !self.placement.followers.is_empty() || self.evidence.new_pods().is_some_and(NewPods::replaces_pods),
            "withoutCanary": self.evidence.new_pods(),
            "unsyncedFiles": self.placement.unsynced,
            "commit": self.commit,
            "staged": self.is_staged,
            "takenOutBecause": self.evidence.review.iter().flat_map(|review| &review.taken_out).collect::<Vec<_>>(),
        })
    }
}

/// A workload whose values are not committed.
#[derive(serde::Serialize)]
pub(crate) struct Refused {
    workload: WorkloadRef,
    reason: Hint,
    hints: Vec<Hint>,
}

impl Refused {
    /// Also warns about it.
    pub(super) fn skip(workload: &WorkloadRef, error: &CommandError) -> Self {
        Self::new(workload, error).warned("is skipped")
    }

    /// Like [`Self::skip`], for some values of a workload whose other values are committed.
    pub(super) fn partly(workload: &WorkloadRef, error: &CommandError) -> Self {
        Self::new(workload, error).warned("is partly skipped")
    }

    /// Like [`Self::skip`], for a workload that `--drop-blocked` leaves on the branch.
    pub(super) fn kept(workload: &WorkloadRef, error: &CommandError) -> Self {
        Self::new(workload, error).warned("still blocks the merge")
    }

    fn warned(self, what: &str) -> Self {
        let hint = self.hints.first().map_or_else(Hint::default, |hint| hint!["; ", hint]);
        warn(&[hint![format!("{} {what}: ", workload_label(&self.workload)), &self.reason, hint]]);
        self
    }

    pub(super) fn new(workload: &WorkloadRef, error: &CommandError) -> Self {
        Self { workload: workload.clone(), reason: error.message(), hints: error.hints.clone() }
    }
}

/// Prints the items as a `CommitList` if `-o` asks for a structured format, and otherwise prints `text`.
pub(crate) fn print(
    session: &Session,
    git: &Git,
    items: &[CommitItem],
    refused: &[Refused],
    branch: Option<&BranchState>,
    text: impl FnOnce() -> String,
) -> CommandResult<()> {
    let value = || {
        let items = items.iter().map(CommitItem::json).collect::<Vec<_>>();
        let mut list = json!({"kind": "CommitList", "repository": git.root, "items": items, "refused": refused});
        if let Some(branch) = branch {
            list["toRollBack"] = json!(branch.to_roll_back);
        }
        list
    };
    let text = document(&session.output.output, value)?.unwrap_or_else(text);
    print_text(&text)
}

/// One line per commit, like `git log --oneline`.
pub(crate) fn oneline_log(items: &[CommitItem], subject_prefix: &str) -> String {
    let line =
        |item: &CommitItem| Some(format!("{} {}\n", item.short_commit()?, item.evidence.subject(subject_prefix)));
    items.iter().filter_map(line).collect()
}

/// Names, once for all of them, the workloads whose values were not validated against their chart's schema.
pub(super) fn note_schemas(items: &[CommitItem]) {
    let unchecked = items.iter().filter(|item| item.placement.is_schema_unchecked);
    let names = unchecked.map(|item| item.recommendation.workload.to_string()).collect::<Vec<_>>();
    if !names.is_empty() {
        note(format!(
            "not checked against the chart's values schema, which needs a download for each check: {}",
            name_list(names, MAX_NAMES)
        ));
    }
}

pub(super) fn note_unread_inputs(items: &[CommitItem]) {
    let edited = items.iter().filter(|item| !item.placement.changes.is_empty());
    for reason in edited.flat_map(|item| &item.placement.unread).collect::<BTreeSet<_>>() {
        note(reason);
    }
}

pub(super) fn note_operators(items: &[CommitItem]) {
    let edited = items.iter().filter(|item| !item.placement.changes.is_empty());
    let names = edited.filter_map(|item| item.placement.custom_resource.as_ref()).map(ToString::to_string);
    let names = name_list(names.collect::<BTreeSet<_>>(), MAX_NAMES);
    if !names.is_empty() {
        note(format!("the operator's reaction to the edit of {names} was not tested"));
    }
}

/// For the prompt, because a long diff pushes the reasons off the screen.
pub(super) fn unverified_reminder(changed: &[&CommitItem]) -> Option<String> {
    let unverified = changed.iter().filter(|item| item.placement.unverified().is_some());
    let names = unverified.map(|item| item.recommendation.workload.to_string()).collect::<Vec<_>>();

    (!names.is_empty()).then(|| format!("not verified, as explained above the diff: {}", name_list(names, MAX_NAMES)))
}

/// The diff and each workload's changes, shown before the prompt.
pub(crate) fn preview(items: &[CommitItem]) -> String {
    let mut text = diff(items).lines().fold(String::new(), |text, line| text + &sanitize(line) + "\n");
    for CommitItem { recommendation, placement, .. } in items.iter().filter(|item| !item.placement.changes.is_empty()) {
        let _ = writeln!(text, "\n{} in {}", recommendation.workload, recommendation.workload.namespace);
        for change in &placement.changes {
            let line = format!("{}: {}", change.container, change.describe());
            let _ =
                writeln!(text, "  {}", wrap_hanging(&line, stderr_columns().saturating_sub(2)).replace('\n', "\n  "));
        }
    }
    text
}

/// All planned changes, as input for `git apply`.
pub(crate) fn diff(items: &[CommitItem]) -> String {
    diff_of(&items.iter().map(|item| &item.placement).collect::<Vec<_>>())
}

pub(super) fn diff_of(placements: &[&Placement]) -> String {
    // Later edits of a file include the earlier ones.
    let files = placements.iter().flat_map(|placement| &placement.files).collect::<BTreeMap<_, _>>();
    let mut out = String::new();
    for (file, after) in files {
        let first = placements.iter().find(|placement| placement.files.contains_key(file));
        let before = first.and_then(|placement| placement.original_files.get(file)).cloned();
        let old_path = before.as_ref().map_or_else(|| "/dev/null".to_owned(), |_| format!("a/{file}"));
        let before = before.unwrap_or_default();
        let new_path = if after.is_empty() { "/dev/null".to_owned() } else { format!("b/{file}") };
        let diff = TextDiff::from_lines(&before, after);
        let _ = write!(out, "{}", diff.unified_diff().header(&old_path, &new_path));
    }
    // A piped diff must stay exact, or it would not apply.
    if environment::is_terminal(Stream::Stdout) {
        return out.replace("\r\n", "\n").split('\n').map(sanitize).collect::<Vec<_>>().join("\n");
    }
    out
}
