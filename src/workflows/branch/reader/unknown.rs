//! A workload whose source is not known. That matters only if a branch changes resources in one of its candidates.
//!
//! An undo needs no answer even then: its source is the candidate that it changes. Only if that leaves a choice between
//! different values does it need one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{BranchReader, Reading};
use crate::core::model::resources::ContainerResources;
use crate::error::CommandResult;
use crate::repository::SourceQuestion;
use crate::repository::committed::{Rendition, SourceQuery};
use crate::repository::error::PlacementError;
use crate::repository::prefer::prefer;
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
struct Change {
    /// The live template has the changed amounts from before it or after it.
    is_of_live_amounts: bool,
    /// The resources after it. `None` if a commit cannot be rendered.
    values: Option<ContainerResources>,
    /// The changed files that the candidate reads.
    files: Vec<String>,
}

/// The likeliest of the candidates that an undo changes.
pub(super) struct UndoneCandidate {
    pub query: Arc<SourceQuery>,
    /// Any other that may be the source gets the same values.
    pub has_certain_values: bool,
    /// It gets them from the same files too.
    pub has_certain_files: bool,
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

    /// The query for the candidate that an undo changes or that a deploy is checked with, or else the workload's reading.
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
            return Ok(match self.undone_candidate(query, &all, branch).await? {
                // A take-out gives no pod new values.
                Some(undone) if undone.has_certain_values || self.is_undoing => Ok(undone.query),
                Some(_) => Err(Reading::Unreadable(self.asking(question))),
                None => Err(Reading::Untouched(deployed.clone())),
            });
        }

        let tip = &deployed.branch.commit;
        let merge =
            deployed.merge.as_ref().map(|merge| Range { before: tip, after: &merge.tree, changed: &merge.changed });
        for range in [branch].into_iter().chain(merge) {
            for candidate in all.candidates.iter().filter(|candidate| !candidate.is_foreign()) {
                let query = Arc::new(query.assuming(candidate.pipeline.clone()));
                if self.change_of(&query, range, !deployed.submodules.is_empty()).await?.is_some() {
                    return Ok(Err(Reading::Unreadable(self.asking(question))));
                }
            }
        }

        // No resources change, but a deploy of another field may still take a hotfix away.
        if let Some(candidate) = question.likeliest() {
            let query = Arc::new(query.assuming(candidate.clone()));
            if !self.footprint(&self.head, &query).await?.files.is_disjoint(&deployed.changed) {
                return Ok(Ok(query));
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
    ) -> CommandResult<Option<UndoneCandidate>> {
        let mut changed = Vec::new();
        for candidate in &question.candidates {
            let query = Arc::new(query.assuming(candidate.pipeline.clone()));
            let change = self.change_of(&query, range, false).await?;
            let change = change.filter(|change| change.is_of_live_amounts || !candidate.is_refuted);
            changed.extend(change.map(|change| (candidate, change, query)));
        }
        prefer(&mut changed, |(_, change, _)| change.is_of_live_amounts);
        prefer(&mut changed, |(candidate, ..)| !candidate.is_refuted);

        let Some(((candidate, own, query), others)) = changed.split_first() else { return Ok(None) };
        let has_certain_values =
            !question.has_better_than(candidate) && others.iter().all(|(_, other, _)| other.values == own.values);
        let has_certain_files = has_certain_values && others.iter().all(|(_, other, _)| other.files == own.files);
        Ok(Some(UndoneCandidate { query: query.clone(), has_certain_values, has_certain_files }))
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

        let files = range.changed.iter().filter(|file| footprint.files.contains(*file)).cloned().collect();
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
            return Ok(may_change.then_some(Change { is_of_live_amounts: false, values: None, files }));
        };

        let changes_pod =
            before.ok().zip(after.ok()).is_some_and(|(old, new)| !old.changes_outside_containers(&new).is_empty());
        let changed = old.settings().chain(new.settings()).filter(|one| old.amount(&one.slot) != new.amount(&one.slot));
        let slots = changed.map(|setting| setting.slot).collect::<Vec<_>>();
        let is_live = |values: &ContainerResources| slots.iter().all(|slot| values.amount(slot) == live.amount(slot));

        let is_of_live_amounts = is_live(&old) || is_live(&new);
        Ok((changes_pod || !slots.is_empty()).then_some(Change { is_of_live_amounts, values: Some(new), files }))
    }
}
