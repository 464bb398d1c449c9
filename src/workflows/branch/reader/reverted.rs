//! What a merge has done to the values of each workload, for its undo.

use std::collections::{BTreeMap, BTreeSet};

use super::BranchReader;
use super::file_sets::FileSet;
use super::unknown::Range;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::Session;
use crate::cluster::resources::workloads;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::review::revert::MergedValues;
use crate::error::CommandResult;
use crate::repository::Pipeline;
use crate::repository::committed::Delivery;
use crate::repository::error::PlacementError;
use crate::repository::git_commits::RemoteBranch;
use crate::repository::git_revert::CommitRange;
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::selection::{self, Listed, list_in_scope};

#[derive(Default)]
pub(crate) struct MergedChanges {
    pub workloads: BTreeMap<WorkloadRef, MergedChange>,
    /// Those whose files the merge has changed, and that kapr cannot render.
    pub unreadable: BTreeMap<WorkloadRef, PlacementError>,
    /// The files in which the merge has changed CPU or memory, and that no selected workload reads.
    pub other_files: BTreeSet<String>,
    /// A namespace or its `CronJob`s could not be read.
    pub is_partial: bool,
}

pub(crate) struct MergedChange {
    pub values: MergedValues,
    /// The files of its source that the merge has changed.
    pub files: FileSet,
    pub delivery: Delivery,
    /// Set if the source is not known, and the merge has changed this candidate.
    pub assumed: Option<Pipeline>,
}

impl MergedChanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.workloads.is_empty() && self.unreadable.is_empty()
    }
}

impl BranchReader {
    /// The branches that deploy the changed workloads, or else the default branch.
    pub(crate) async fn branches_of(&self, changes: &MergedChanges) -> CommandResult<Vec<RemoteBranch>> {
        let mut branches = Vec::new();
        for workload in changes.workloads.keys() {
            if let Ok(query) = self.query(workload).await?
                && let Ok(deployed) = self.deployed(&query).await?
                && !branches.contains(&deployed.branch)
            {
                branches.push(deployed.branch.clone());
            }
        }

        if branches.is_empty() {
            branches.extend(self.default_deployed().await?.map(|deployed| deployed.branch.clone()));
        }
        Ok(branches)
    }

    /// Compares both ends of the `range` with the commit `now`. `session` must be a snapshot.
    pub(crate) async fn merged_changes(
        &self,
        session: &Session,
        selection: &SelectionArgs,
        range: &CommitRange,
        now: &str,
    ) -> CommandResult<MergedChanges> {
        let mut listed = selection::workloads(selection, session).await?;
        let mut is_partial = !listed.unread.is_empty();
        if selection.names().is_empty() {
            match cron_jobs(session, selection).await {
                Ok(cron_jobs) => {
                    is_partial |= !cron_jobs.unread.is_empty();
                    listed.items.extend(cron_jobs.items);
                }
                Err(_) => is_partial = true,
            }
        }
        read_sources_ahead(session, &listed.items).await;

        let changed = self.git.changed_files(&range.before, &range.after).await?;
        let mut changes = MergedChanges {
            other_files: self.git.changed_resource_files(&range.before, &range.after).await?,
            is_partial,
            ..MergedChanges::default()
        };
        for workload in listed.items {
            match Box::pin(self.merged_change(&workload, range, now, &changed)).await? {
                Ok(None) | Err(PlacementError::Absent { .. }) => {}
                Ok(Some(change)) => {
                    changes.other_files.retain(|file| !change.files.contains(file));
                    changes.workloads.insert(workload, change);
                }
                Err(error) => drop(changes.unreadable.insert(workload, error)),
            }
        }
        changes.workloads.retain(|_, change| !change.values.changed_slots().is_empty());
        Ok(changes)
    }

    /// `None` if the merge has left its source alone.
    async fn merged_change(
        &self,
        workload: &WorkloadRef,
        range: &CommitRange,
        now: &str,
        changed: &BTreeSet<String>,
    ) -> CommandResult<Result<Option<MergedChange>, PlacementError>> {
        let mut query = match self.query(workload).await? {
            Ok(query) => query,
            Err(error) => return Ok(Err(error)),
        };
        let mut footprint = self.footprint(&range.after, &query).await?;
        if !footprint.differs_from(&self.footprint(&range.before, &query).await?, changed) {
            return Ok(Ok(None));
        }

        let mut current = self.identify_at(now, &mut query).await?;
        if let Err(PlacementError::UnknownSource(question)) = &current {
            let range = Range { before: &range.before, after: &range.after, changed };
            let Some(undone) = Box::pin(self.undone_candidate(&query, question, range)).await? else {
                return Ok(Ok(None));
            };
            if !undone.has_certain_files {
                return Ok(Err(PlacementError::UnknownSource(question.clone())));
            }
            query = undone.query;
            footprint = self.footprint(range.after, &query).await?;
            current = self.render(now, &query, None).await?;
        }
        let current = match current {
            Ok(current) => current,
            Err(error) => return Ok(Err(error)),
        };
        let before = self.render(&range.before, &query, Some(&current)).await?;
        let merged = self.render(&range.after, &query, Some(&current)).await?;
        let values = match (before, merged) {
            (Ok(before), Ok(merged)) => {
                MergedValues { before: before.values, merged: merged.values, now: current.values.clone() }
            }
            (Err(error), _) | (_, Err(error)) => return Ok(Err(error)),
        };

        let is_read = |file: &&String| footprint.files.contains(*file) || footprint.owner_files.contains(*file);
        let files = self.shared(&changed.iter().filter(is_read).cloned().collect());
        let edited = files.clone();
        let assumed = query.options.naming.assumed.clone();
        let delivery = self.with_commit(now, move |committed| committed.delivery(&query, &current, &edited)).await?;
        Ok(Ok(Some(MergedChange { values, files, delivery, assumed })))
    }
}

async fn cron_jobs(session: &Session, selection: &SelectionArgs) -> CommandResult<Listed<WorkloadRef>> {
    let labels = selection.selector.as_deref().unwrap_or_default();
    list_in_scope(session, selection.all_namespaces, async |namespace: Option<&str>| {
        Ok(workloads::list(&session.connection.read, WorkloadKind::CronJob, namespace, labels).await?)
    })
    .await
}
