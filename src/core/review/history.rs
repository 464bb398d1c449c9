//! What the history of a workload's source says about its runs. The earlier contents decide ([`SourceHistory`]). The
//! markers and trailers of commit messages only add to that, for commits that are older or no longer in the history.

use jiff::Timestamp;

use crate::core::model::resources::{ContainerResources, Setting, contains_values, format_values, restrict_to_keys};
use crate::core::record::journal::{Record, RunStarted, RunSummary};
use crate::core::record::standing::source_history::SourceHistory;
use crate::core::record::standing::{Restored, Standing, foreign_values};
use crate::core::record::stored_text::commits::UNDOES;

pub(crate) struct History<'a> {
    pub record: &'a Record,
    pub standing: &'a Standing,
    /// What git has for the containers of the edit.
    pub in_git: ContainerResources,
    /// The commits since the oldest run that git disagrees with.
    pub contents: SourceHistory,
    /// Neither a shallow clone nor the limit hides any of those commits.
    pub is_complete: bool,
    /// The messages of the commits that have changed the files.
    pub messages: Vec<String>,
    /// The values of the last `commit -f` among them for this workload.
    pub proposed: ContainerResources,
}

impl History<'_> {
    /// When the oldest run started whose validated values git lacks, or whose rejected values it has.
    pub(crate) fn oldest_disagreement(&self) -> Option<Timestamp> {
        let Self { record, standing, .. } = self;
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
        self.record.all_runs().into_iter().rfind(is_in_git)
    }

    fn mentions(&self, marker: &str) -> bool {
        self.messages.iter().any(|message| message.contains(marker))
    }

    /// Whether a message says that the run's values were committed, after the run or for its review.
    fn mentions_values_of(&self, run: &RunStarted) -> bool {
        self.mentions(&run_marker(run)) || contains_values(&self.proposed, &run.template_target())
    }

    /// The restored values for the rejected ones that git has.
    pub(crate) fn restored(&self) -> Option<Restored> {
        let runs = self.record.all_runs();
        let mentioned = runs.iter().rfind(|run| self.mentions_values_of(&run.started)).map(|run| run.started.run);
        let has_stayed =
            |run: &RunSummary| self.is_complete && !self.contents.has_added_after(run.ended, &run.started.target);
        let observed = self.last_run_in_git().filter(has_stayed).map(|run| run.started.run);
        self.standing.restored_in(&self.in_git, mentioned.max(observed))
    }

    /// How the team has put rejected values into git on purpose.
    pub(crate) fn undo_replaced(&self, restored: &Restored) -> Option<String> {
        let summary = self.record.summary_of(restored.run)?;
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
        self.standing.validated[&run].settings().filter(is_missing).collect()
    }

    /// How the team has replaced the run's values in git. `rejected` has a value for each slot in which git has a rejected one.
    pub(crate) fn replaced(&self, run: u32, rejected: &ContainerResources) -> Option<String> {
        let record = self.record;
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

/// Names a run in a commit message. `commit` searches the history for it, so it is a stored format.
pub(crate) fn run_marker(run: &RunStarted) -> String {
    format!("run {} ({})", run.run, run.revision)
}

/// Like [`run_marker`], for the commit that takes the run's values out again.
pub(crate) fn undo_marker(run: &RunStarted) -> String {
    format!("{UNDOES}{}", run_marker(run))
}
