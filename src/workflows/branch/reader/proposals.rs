//! What `commit -f` has proposed for a workload on the branch.

use std::collections::BTreeSet;

use crate::core::model::resources::ContainerResources;
use crate::core::record::stored_text::commits::{REVERTS, UNDOES};
use crate::core::review::proposal::Proposal;
use crate::repository::committed::SourceQuery;
use crate::workflows::branch::deployed::{BranchCommit, Deployed};

const UNDO_SENTENCES: [&str; 2] = [UNDOES, "This reverts commit "];

/// What `git revert` calls the revert of a revert, since git 2.43 and before it.
const REDO_SUBJECTS: [&str; 2] = ["Reapply \"", "Revert \"Revert \""];

pub(super) struct Proposals {
    /// Oldest first, up to the first other commit that changes the workload's files.
    pub leading: Vec<Proposal>,
    /// The last proposal for each value, anywhere on the branch.
    pub latest_values: ContainerResources,
    /// A commit of `commit --revert` changes the workload's files.
    pub has_revert: bool,
    /// Each commit that changes them is such a commit, the undo of a run, or one of `git revert`.
    pub only_undo: bool,
}

impl Proposals {
    pub(super) fn of(query: &SourceQuery, deployed: &Deployed, files: &BTreeSet<String>) -> Self {
        let changed = &deployed.changed & files;
        let commits =
            deployed.log.iter().rev().filter(|commit| changed.is_empty() || !commit.entry.files.is_disjoint(&changed));
        let has_revert = commits.clone().any(BranchCommit::reverts);
        let only_undo =
            !changed.is_empty() && commits.clone().next().is_some() && commits.clone().all(BranchCommit::undoes);
        let by_commit = commits.map(|commit| &commit.proposals);

        let uid = query.live.workload["metadata"]["uid"].as_str().unwrap_or_default();
        let is_own = |proposal: &&Proposal| proposal.workload == query.workload && proposal.uid == uid;
        let all = by_commit.clone().flat_map(|found| found.iter().rev()).filter(is_own);
        let latest_values = all.flat_map(|proposal| proposal.values.settings()).collect();
        let leading = by_commit.take_while(|found| !found.is_empty()).flat_map(|found| found.iter().rev());
        Self { leading: leading.filter(is_own).cloned().collect(), latest_values, has_revert, only_undo }
    }

    /// What the first proposal for each value has replaced, if HEAD still has a proposed value there.
    pub(super) fn replaced(&self, head: &ContainerResources) -> ContainerResources {
        let newest_first = self.leading.iter().rev().flat_map(|proposal| proposal.replaced.settings());
        let first: ContainerResources = newest_first.collect();
        let proposed = self.leading.iter().flat_map(|proposal| proposal.values.settings());
        let kept = proposed.filter(|setting| head.has(setting)).map(|setting| setting.slot).collect::<BTreeSet<_>>();
        first.settings().filter(|setting| kept.contains(&setting.slot)).collect()
    }
}

impl BranchCommit {
    fn reverts(&self) -> bool {
        let has_sentence = self.entry.message.lines().any(|line| line.trim_start().starts_with(REVERTS));
        has_sentence && self.proposals.iter().all(|proposal| proposal.values.is_empty())
    }

    fn undoes(&self) -> bool {
        let mut lines = self.entry.message.lines();
        let has_sentence = lines.any(|line| UNDO_SENTENCES.iter().any(|sentence| line.starts_with(sentence)));
        let undoes_undo = REDO_SUBJECTS.iter().any(|subject| self.entry.message.starts_with(subject));
        (self.reverts() || has_sentence) && !undoes_undo
    }
}

impl Deployed {
    /// Whether the branch has changes, and each of them is an undo.
    pub(crate) fn is_only_undone(&self) -> bool {
        let mut commits = self.log.iter().filter(|commit| !commit.entry.files.is_disjoint(&self.changed)).peekable();
        commits.peek().is_some() && commits.all(BranchCommit::undoes)
    }
}
