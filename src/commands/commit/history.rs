//! What the history of a workload's source says about its runs. The earlier contents decide (`core::record::standing::source_history`).
//! The markers and trailers of commit messages only add to that, for commits that are older or no longer in the history.

use jiff::Timestamp;

use super::choice::Chooser;
use super::output::CommitItem;
use crate::core::model::resources::{ContainerResources, Setting, contains_values, format_values, restrict_to_keys};
use crate::core::record::journal::{RunStarted, RunSummary};
use crate::core::record::standing::source_history::{SourceChange, SourceHistory};
use crate::core::record::standing::{Restored, foreign_values};
use crate::core::review::deploy::Proposal;
use crate::error::CommandResult;
use crate::render::commit_message::{run_marker, undo_marker};
use crate::workflows::validated_values::WorkloadState;

/// The most commits that are read for a workload. Each takes two renders.
const MAX_COMMITS: usize = 25;

pub(super) struct History<'a> {
    present: &'a WorkloadState,
    /// What git has for the containers of the edit.
    pub in_git: ContainerResources,
    /// The commits since the oldest run that git disagrees with.
    contents: SourceHistory,
    /// Neither a shallow clone nor the limit hides any of those commits.
    is_complete: bool,
    /// The messages of the commits that have changed the files.
    messages: Vec<String>,
    /// The values of the last `commit -f` among them for this workload.
    proposed: ContainerResources,
}

impl<'a> History<'a> {
    pub(super) async fn read(
        chooser: &Chooser<'_>,
        present: &'a WorkloadState,
        item: &CommitItem,
    ) -> CommandResult<Self> {
        let placement = &item.placement;
        let mut in_git = item.recommendation.containers().clone();
        in_git.extend(placement.changes.iter().map(|change| (change.container.clone(), change.before)));
        let files = placement.files.keys().map(String::as_str).collect::<Vec<_>>();
        let commits = if files.is_empty() { Vec::new() } else { chooser.git.messages("HEAD", "", &files).await? };
        let is_own = |proposal: &Proposal| present.workload.as_ref().is_some_and(|live| live.uid == proposal.uid);
        let proposal = commits.iter().flat_map(|(id, message)| Proposal::in_message(id, message)).find(is_own);
        let mut history = Self {
            present,
            in_git,
            contents: SourceHistory::default(),
            is_complete: false,
            messages: commits.into_iter().map(|(_, message)| message).collect(),
            proposed: proposal.map(|proposal| proposal.values).unwrap_or_default(),
        };
        if let Some(since) = history.oldest_disagreement() {
            history.contents = chooser.source_history(present, item, since).await?;
            history.is_complete = history.contents.changes.len() < MAX_COMMITS && !chooser.git.is_shallow().await;
        }
        Ok(history)
    }

    /// When the oldest run started whose validated values git lacks, or whose rejected values it has.
    fn oldest_disagreement(&self) -> Option<Timestamp> {
        let WorkloadState { record, standing, .. } = self.present;
        let lacking =
            standing.validated.keys().copied().filter(|run| !self.missing(*run, &ContainerResources::new()).is_empty());
        let rejected = [None, self.last_run_in_git().map(|run| run.started.run)]
            .map(|committed| standing.restored_in(&self.in_git, committed).map(|restored| restored.run));
        let runs = lacking.chain(rejected.into_iter().flatten());
        runs.filter_map(|run| record.summary_of(run)).map(|run| run.at).min()
    }

    fn last_run_in_git(&self) -> Option<RunSummary> {
        let is_in_git = |run: &RunSummary| {
            let target = run.started.template_target();
            !target.is_empty() && self.in_git.gives_all(&target)
        };
        self.present.record.all_runs().into_iter().rfind(is_in_git)
    }

    fn mentions(&self, marker: &str) -> bool {
        self.messages.iter().any(|message| message.contains(marker))
    }

    /// Whether a message says that the run's values were committed, after the run or for its review.
    fn mentions_values_of(&self, run: &RunStarted) -> bool {
        self.mentions(&run_marker(run)) || contains_values(&self.proposed, &run.template_target())
    }

    /// The restored values for the rejected ones that git has.
    pub(super) fn restored(&self) -> Option<Restored> {
        let runs = self.present.record.all_runs();
        let mentioned = runs.iter().rfind(|run| self.mentions_values_of(&run.started)).map(|run| run.started.run);
        let has_stayed =
            |run: &RunSummary| self.is_complete && !self.contents.has_added_after(run.ended, &run.started.target);
        let observed = self.last_run_in_git().filter(has_stayed).map(|run| run.started.run);
        self.present.standing.restored_in(&self.in_git, mentioned.max(observed))
    }

    /// How the team has put rejected values into git on purpose.
    pub(super) fn undo_replaced(&self, restored: &Restored) -> Option<String> {
        let summary = self.present.record.summary_of(restored.run)?;
        let run = restored.run;
        if self.contents.has_undone(&summary, &restored.values) || self.mentions(&undo_marker(&summary.started)) {
            return Some(format!("the values from before run {run} were committed, and git has replaced them since"));
        }
        (self.contents.has_arrived_after_rollback(&summary) && !self.mentions_values_of(&summary.started))
            .then(|| format!("git has replaced the values from before run {run} since its rollback"))
    }

    /// The validated values of a run that git lacks, other than in the slots of `rejected`.
    fn missing(&self, run: u32, rejected: &ContainerResources) -> ContainerResources {
        let is_missing = |setting: &Setting| {
            let is_rejected = rejected.amount(&setting.slot).is_some();
            self.in_git.contains_key(&setting.slot.container) && !self.in_git.gives(setting) && !is_rejected
        };
        self.present.standing.validated[&run].settings().filter(is_missing).collect()
    }

    /// How the team has replaced the run's values in git. `rejected` has a value for each slot in which git has a rejected one.
    pub(super) fn replaced(&self, run: u32, rejected: &ContainerResources) -> Option<String> {
        let record = &self.present.record;
        let missing = self.missing(run, rejected);
        if missing.is_empty() {
            return None;
        }
        let summary = record.summary_of(run)?;
        if self.contents.has_had(&summary, &missing) || self.mentions_values_of(&summary.started) {
            return Some(format!("the values of run {run} were committed, and git has replaced them since"));
        }
        let changed = foreign_values(record, &summary, &restrict_to_keys(&self.in_git, &missing));
        self.contents
            .has_added_after(summary.at, &changed)
            .then(|| format!("git has changed since run {run}, and now sets {}", format_values(&changed)))
    }
}

impl Chooser<'_> {
    /// What the commits since a time have done to the source of a placed item.
    pub(super) async fn source_history(
        &self,
        present: &WorkloadState,
        item: &CommitItem,
        since: Timestamp,
    ) -> CommandResult<SourceHistory> {
        let placement = &item.placement;
        let files = placement.inputs.iter().chain(placement.original_files.keys()).cloned().collect();
        let mut commits = self.git.resource_commits(&files, since, MAX_COMMITS + 1).await?;
        if commits.len() > MAX_COMMITS {
            commits.truncate(MAX_COMMITS);
            present.warn([format!("only the last {MAX_COMMITS} changes of its source were checked for a revert")]);
        }
        let mut changes = Vec::new();
        for commit in commits {
            let before = self.reader.values_at(&present.reference, &commit.parent).await?.unwrap_or_default();
            let after = self.reader.values_at(&present.reference, &commit.id).await?.unwrap_or_default();
            changes.push(SourceChange { committed_at: commit.committed_at, before, after });
        }
        Ok(SourceHistory { changes })
    }
}
