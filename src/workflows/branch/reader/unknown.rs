//! A workload whose source is not known. That matters only if a branch changes resources in one of its candidates.
//!
//! An undo needs no answer even then: its source is the candidate that it changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{BranchReader, Reading};
use crate::core::model::resources::ContainerResources;
use crate::error::CommandResult;
use crate::repository::SourceQuestion;
use crate::repository::committed::{Rendition, SourceQuery};
use crate::repository::error::PlacementError;
use crate::workflows::branch::deployed::{Deployed, Problem};
use crate::workflows::live_source::add_amounts_of_runs;
use crate::workflows::source_answers::AnswerCommands;

/// Two commits or trees.
#[derive(Clone, Copy)]
pub(super) struct Range<'a> {
    pub before: &'a str,
    pub after: &'a str,
    /// The files that differ.
    pub changed: &'a BTreeSet<String>,
}

/// How a range has changed the resources of a candidate.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    /// The live template has the changed amounts from before it or after it.
    OfLiveAmounts,
    /// It has others, or a commit cannot be rendered.
    Other,
}

impl BranchReader {
    /// Like [`Self::render`] for a first commit. The amounts of the workload's runs may make a question needless.
    pub(super) async fn identify_at(
        &self,
        commit: &str,
        query: &mut Arc<SourceQuery>,
    ) -> CommandResult<Result<Rendition, PlacementError>> {
        let rendition = self.render(commit, query, None).await?;
        if !matches!(rendition, Err(PlacementError::UnknownSource(_))) {
            return Ok(rendition);
        }

        let SourceQuery { workload, live, .. } = Arc::make_mut(query);
        self.signals.interruptible("interrupted", Box::pin(add_amounts_of_runs(&self.session, workload, live))).await?;
        if live.amounts_of_runs.is_empty() { Ok(rendition) } else { self.render(commit, query, None).await }
    }

    /// The query for the candidate that an undo changes, or else the workload's reading.
    pub(super) async fn resolve(
        &self,
        query: &Arc<SourceQuery>,
        mut question: Box<SourceQuestion>,
        deployed: &Arc<Deployed>,
        is_undo: bool,
    ) -> CommandResult<Result<Arc<SourceQuery>, Reading>> {
        // The branch may add or move a candidate.
        let mut all = question.clone();
        if let Err(PlacementError::UnknownSource(at_head)) = self.render(&self.head, query, None).await? {
            let is_new = |new: &&_| !question.has_pipeline_of(new);
            all.candidates.extend(at_head.candidates.iter().filter(is_new).cloned());
            question = at_head;
        }

        let branch = Range { before: &deployed.base, after: &self.head, changed: &deployed.changed };
        if is_undo || self.is_undoing {
            let undone = self.undone_candidate(query, &all, branch).await?;
            return Ok(undone.ok_or_else(|| Reading::Untouched(deployed.clone())));
        }

        let tip = &deployed.branch.commit;
        let merge =
            deployed.merge.as_ref().map(|merge| Range { before: tip, after: &merge.tree, changed: &merge.changed });
        for range in [branch].into_iter().chain(merge) {
            for candidate in &all.candidates {
                let query = Arc::new(query.assuming(candidate.pipeline.clone()));
                if self.change_of(&query, range, !deployed.submodules.is_empty()).await?.is_some() {
                    return Ok(Err(Reading::Unreadable(self.asking(question))));
                }
            }
        }
        Ok(Err(Reading::Untouched(deployed.clone())))
    }

    pub(super) fn asking(&self, question: Box<SourceQuestion>) -> Problem {
        let flags = self.session.connection_flags.checkout().to_owned();
        Problem::of_question(question, AnswerCommands::new(&self.git, flags))
    }

    /// The commits may have changed several environments, or only another one.
    pub(super) async fn undone_candidate(
        &self,
        query: &SourceQuery,
        question: &SourceQuestion,
        range: Range<'_>,
    ) -> CommandResult<Option<Arc<SourceQuery>>> {
        let mut possible = None;
        for candidate in &question.candidates {
            let query = Arc::new(query.assuming(candidate.pipeline.clone()));
            match self.change_of(&query, range, false).await? {
                Some(Change::OfLiveAmounts) => return Ok(Some(query)),
                Some(Change::Other) if !candidate.is_refuted => possible = possible.or(Some(query)),
                Some(Change::Other) | None => {}
            }
        }
        Ok(possible)
    }

    /// The changed files do not include those of a submodule.
    async fn change_of(
        &self,
        query: &Arc<SourceQuery>,
        range: Range<'_>,
        has_submodules: bool,
    ) -> CommandResult<Option<Change>> {
        let footprint = self.footprint(range.after, query).await?;
        if !has_submodules && !footprint.differs_from(&self.footprint(range.before, query).await?, range.changed) {
            return Ok(None);
        }

        let before = self.render(range.before, query, None).await?;
        let after = self.render(range.after, query, before.as_ref().ok()).await?;
        let live = query.live_values();
        let values = |rendition: &Result<Rendition, PlacementError>| match rendition {
            Ok(rendition) => Some(rendition.values.clone()),
            Err(PlacementError::Absent { .. }) => Some(live.clone()),
            Err(_) => None,
        };
        let Some((old, new)) = values(&before).zip(values(&after)) else {
            let may_change =
                !self.git.changed_resource_files(range.before, range.after).await?.is_disjoint(&footprint.files);
            return Ok(may_change.then_some(Change::Other));
        };

        let changes_pod =
            before.ok().zip(after.ok()).is_some_and(|(old, new)| !old.changes_outside_containers(&new).is_empty());
        let changed = old.settings().chain(new.settings()).filter(|one| old.amount(&one.slot) != new.amount(&one.slot));
        let slots = changed.map(|setting| setting.slot).collect::<Vec<_>>();
        let is_live = |values: &ContainerResources| slots.iter().all(|slot| values.amount(slot) == live.amount(slot));

        let change = if is_live(&old) || is_live(&new) { Change::OfLiveAmounts } else { Change::Other };
        Ok((changes_pod || !slots.is_empty()).then_some(change))
    }
}
