//! What the history of an edit's files says about a workload's runs, which the cluster may not show yet, or any more.

use jiff::Timestamp;

use super::output::CommitItem;
use super::proposal::Proposal;
use crate::commands::validated_values::Present;
use crate::core::journal::{RunStarted, RunSummary};
use crate::core::model::resources::{
    ContainerResources, contains_values, entries, format_values, from_entries, restrict_to_keys, value_of,
};
use crate::core::standing::{Restored, foreign_values};
use crate::render::commit_message::{run_marker, undo_marker};
use crate::repository::Placement;
use crate::repository::git::{Git, GitError};

pub(super) struct History<'a> {
    git: &'a Git,
    present: &'a Present,
    placement: &'a Placement,
    /// What git has for the containers of the edit.
    in_git: ContainerResources,
    /// The messages of the commits that have changed the files.
    messages: Vec<String>,
    /// The values of the last `commit -f` among them for this workload.
    proposed: ContainerResources,
}

impl<'a> History<'a> {
    pub(super) async fn read(git: &'a Git, present: &'a Present, item: &'a CommitItem) -> Result<Self, GitError> {
        let (placement, mut in_git) = (&item.placement, item.recommendation.containers().clone());
        in_git.extend(placement.changes.iter().map(|change| (change.container.clone(), change.before)));
        let files = placement.files.keys().map(String::as_str).collect::<Vec<_>>();
        let commits = if files.is_empty() { Vec::new() } else { git.messages("HEAD", "", &files).await? };
        let is_own = |proposal: &Proposal| present.workload.as_ref().is_some_and(|live| live.uid == proposal.uid);
        let proposal = commits.iter().flat_map(|(id, message)| Proposal::in_message(id, message)).find(is_own);
        let proposed = proposal.map(|proposal| proposal.values).unwrap_or_default();
        let messages = commits.into_iter().map(|(_, message)| message).collect();
        Ok(Self { git, present, placement, in_git, messages, proposed })
    }

    fn mentions(&self, marker: &str) -> bool {
        self.messages.iter().any(|message| message.contains(marker))
    }

    /// Whether the run's values were committed, after the run or for its review.
    fn has_values_of(&self, run: &RunStarted) -> bool {
        self.mentions(&run_marker(run)) || contains_values(&self.proposed, &run.template_target())
    }

    /// Whether one of the values was committed for any run or its undo. A run that `adopt` starts has those of earlier ones.
    fn has_had(&self, values: &ContainerResources) -> bool {
        let has_one = |other: &ContainerResources| {
            entries(values).any(|(name, key, value)| value_of(other, name, key) == Some(value))
        };
        let runs = self.present.record.all_runs();
        runs.iter().any(|RunSummary { started, baselines, .. }| {
            (has_one(&started.target) && self.has_values_of(started))
                || (baselines.iter().any(|(old, _)| has_one(old)) && self.mentions(&undo_marker(started)))
        })
    }

    /// The restored values for the rejected ones that git has.
    pub(super) fn restored(&self) -> Option<Restored> {
        let last = self.present.record.all_runs().into_iter().rfind(|run| self.has_values_of(&run.started));
        self.present.standing.restored_in(&self.in_git, last.map(|run| run.started.run))
    }

    /// Whether the lines that the edit replaces were committed after this time.
    async fn has_changed_since(&self, time: Timestamp) -> bool {
        for (file, before) in &self.placement.original_files {
            if self.git.last_change(file, before, &self.placement.files[file]).await > Some(time.as_second()) {
                return true;
            }
        }
        false
    }

    /// How the team has put rejected values into git on purpose.
    pub(super) async fn undo_replaced(&self, restored: Option<&Restored>) -> Option<String> {
        let RunSummary { started, ended, .. } = self.present.record.summary_of(restored?.run)?;
        let run = started.run;
        if self.mentions(&undo_marker(&started)) {
            return Some(format!("the values from before run {run} were committed, and git has replaced them since"));
        }
        (!self.has_had(&started.target) && self.has_changed_since(ended).await)
            .then(|| format!("git has replaced the values from before run {run} since its rollback"))
    }

    /// How the team has replaced the run's values in git.
    pub(super) async fn replaced(&self, run: u32, restored: Option<&Restored>) -> Option<String> {
        let Present { record, standing, .. } = self.present;
        let is_missing = |(name, key, value): &(&String, _, u64)| {
            let is_rejected = restored.is_some_and(|restored| value_of(&restored.values, name, *key).is_some());
            self.in_git.get(*name).is_some_and(|own| own.get(*key) != Some(*value)) && !is_rejected
        };
        let missing = from_entries(entries(&standing.validated[&run]).filter(is_missing));
        let summary = record.summary_of(run).filter(|_| !missing.is_empty())?;
        if self.has_values_of(&summary.started) {
            return Some(format!("the values of run {run} were committed, and git has replaced them since"));
        }
        // Unless git has had the values, an old value on a new line is a moved or reformatted line, not a revert.
        let mut changed = restrict_to_keys(&self.in_git, &missing);
        if !self.has_had(&missing) {
            changed = foreign_values(record, &summary, &changed);
        }
        (!changed.is_empty() && self.has_changed_since(summary.at).await)
            .then(|| format!("git has changed since run {run}, and now sets {}", format_values(&changed)))
    }
}
