//! Reads a workload with the branch's version of its owner, and at the revisions that the owner pins.

use std::sync::{Arc, PoisonError};

use serde_json::Value;

use super::{BranchReader, Reading};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::values::BranchValues;
use crate::error::CommandResult;
use crate::repository::committed::lineage::{Comparison, LineageChanges, OwnerChange, RevisionChange};
use crate::repository::committed::{Rendition, SourceQuery, settings};
use crate::repository::deploy::HEAD;
use crate::repository::error::PlacementError;
use crate::workflows::branch::deployed::{Deployed, Problem};

pub(crate) struct FullReading {
    pub reading: Reading,
    /// A revision that the merge makes an owner sync, and that the clone lacks.
    pub unknown_revision: Option<String>,
}

/// The commits whose files the owner syncs.
struct Commits {
    /// `None` if the clone lacks it.
    before: Option<String>,
    after: String,
}

impl From<Reading> for FullReading {
    fn from(reading: Reading) -> Self {
        Self { reading, unknown_revision: None }
    }
}

impl BranchReader {
    /// Like [`Self::read`], and also accounts for what that takes from the cluster.
    pub(crate) async fn read_with_owners(&self, workload: &WorkloadRef) -> CommandResult<FullReading> {
        let query = match self.query(workload).await? {
            Ok(query) => query,
            Err(error) => return Ok(Reading::Unreadable(Problem::of_source(&error)).into()),
        };
        // The owner may sync another repository, and be declared in this one.
        let deployed = match self.deployed(&query).await? {
            Ok(deployed) => Some(deployed),
            Err(_) => self.default_deployed().await?,
        };
        let Some(deployed) = deployed.filter(|deployed| !deployed.changed.is_empty()) else {
            return Ok(self.read_source(query, false).await?.into());
        };
        let LineageChanges { unreadable, owner, mut revisions } = self.lineage_changes(&query, &deployed).await?;
        if let Some(reason) = unreadable {
            return Ok(Reading::Unreadable(Problem::of_owner(reason)).into());
        }
        let hold_warning = owner.as_ref().and_then(OwnerChange::hold_warning);
        let mut reading = None;
        if let Some(owner) = owner {
            reading = Box::pin(self.read_as(&query, &deployed, &owner)).await?;
            if reading.is_none() {
                revisions.extend(owner.revision);
            }
        }
        let mut unknown_revision = None;
        for revision in revisions {
            match self.changes_resources(&query, &deployed, &revision).await? {
                Some(false) => {}
                Some(true) => {
                    let reason = format!(
                        "revision {} changes CPU or memory in its files, and kapr cannot render it there",
                        revision.to
                    );
                    return Ok(Reading::Unreadable(Problem::of_owner(reason)).into());
                }
                None => unknown_revision = Some(revision.to),
            }
        }
        let mut reading = match reading {
            Some(reading) => reading,
            None => self.read_source(query, false).await?,
        };
        if let Reading::Read(source) = &mut reading {
            source.warnings.extend(hold_warning);
        }
        let is_declared_here = unknown_revision.is_some() && matches!(reading, Reading::Absent);
        Ok(FullReading {
            reading: if is_declared_here { Reading::Untouched(deployed) } else { reading },
            unknown_revision,
        })
    }

    /// The merge base must not be HEAD, because both are locked.
    async fn lineage_changes(
        &self,
        query: &Arc<SourceQuery>,
        deployed: &Arc<Deployed>,
    ) -> CommandResult<LineageChanges> {
        let changed_objects = self.object_pairs(deployed).await?;
        let base = self.index(&deployed.base).await?;
        let query = query.clone();
        let deployed = deployed.clone();
        self.with_commit(&self.head, move |head| {
            let base = &base.lock().unwrap_or_else(PoisonError::into_inner);
            Comparison {
                base,
                head,
                query: &query,
                changed_files: &deployed.changed,
                changed_objects: &changed_objects,
            }
            .lineage_changes()
        })
        .await
    }

    /// `None` if the usual render sees as much.
    async fn read_as(
        &self,
        query: &Arc<SourceQuery>,
        deployed: &Arc<Deployed>,
        owner: &OwnerChange,
    ) -> CommandResult<Option<Reading>> {
        let Some(commits) = self.commits_of(deployed, owner).await? else { return Ok(None) };
        let base = match &commits.before {
            Some(commit) => self.render_as(commit, query, &owner.before, None).await?.ok(),
            None => None,
        };
        let head = match self.render_as(&commits.after, query, &owner.after, base.as_ref()).await? {
            Ok(head) => head,
            Err(error) if owner.may_set_resources => return Ok(Some(Reading::Unreadable(Problem::at(HEAD, &error)))),
            Err(_) => return Ok(None),
        };
        let mut values = BranchValues { pinned: None, ..self.compare(query, deployed, base.as_ref(), &head) };
        if values.has_changes() && deployed.checkout.has_newer_upstream() {
            return Ok(Some(Reading::Unreadable(Problem::behind_upstream())));
        }
        if let Some(merge) = &deployed.merge
            && commits.after == self.head
        {
            let tip = self.render_as(&deployed.branch.commit, query, &owner.before, base.as_ref()).await?;
            let merged = self.render_as(&merge.tree, query, &owner.after, base.as_ref()).await?;
            match (tip, merged) {
                (Ok(tip), Ok(merged)) => {
                    values.deployed = tip.values;
                    values.merged = Some(merged.values);
                }
                (Err(error), _) | (_, Err(error)) => {
                    return Ok(Some(Reading::Unreadable(Problem::at("the merge", &error))));
                }
            }
        }
        let mut source = self.branch_source(query, values, deployed.clone(), base.as_ref(), head).await?;
        Arc::make_mut(&mut source.files).insert(owner.source.clone());
        Arc::make_mut(&mut source.rendered_files).insert(owner.source.clone());
        Ok(Some(Reading::Read(source)))
    }

    async fn commits_of(&self, deployed: &Deployed, owner: &OwnerChange) -> CommandResult<Option<Commits>> {
        let pins = match &owner.revision {
            Some(RevisionChange { from, to, .. }) => Some([from, to]),
            None => deployed.pinned.as_ref().map(|pinned| [pinned, pinned]),
        };
        if let Some([from, to]) = pins
            && let Some(after) = self.commit_at(deployed, to, &self.head).await?
        {
            return Ok(Some(Commits { before: self.commit_at(deployed, from, &deployed.base).await?, after }));
        }
        let of_branch = Commits { before: Some(deployed.base.clone()), after: self.head.clone() };
        Ok((!owner.is_rendered && owner.revision.is_none()).then_some(of_branch))
    }

    /// The commit that a revision names in this clone. The deployed branch is at `tip`.
    async fn commit_at(&self, deployed: &Deployed, revision: &str, tip: &str) -> CommandResult<Option<String>> {
        let name = revision.trim_start_matches("refs/heads/").trim_start_matches("refs/tags/");
        if name == deployed.branch.branch || name == HEAD || name.is_empty() {
            return Ok(Some(tip.to_owned()));
        }
        Ok(self.git.revision(&deployed.branch.remote, name).await?)
    }

    /// Whether a line about CPU or memory, or a quantity, differs in the workload's files. `None` if the clone cannot tell.
    async fn changes_resources(
        &self,
        query: &Arc<SourceQuery>,
        deployed: &Deployed,
        revision: &RevisionChange,
    ) -> CommandResult<Option<bool>> {
        let from = self.commit_at(deployed, &revision.from, &deployed.base).await?;
        let to = self.commit_at(deployed, &revision.to, &self.head).await?;
        let (Some(from), Some(to), true) = (from, to, revision.is_own) else { return Ok(None) };
        let changed = self.git.changed_resource_files(&from, &to).await?;
        let old = self.footprint(&from, query).await?;
        let new = self.footprint(&to, query).await?;
        if new.is_empty() {
            return Ok(None);
        }
        let files = [old.files, old.owner_files, new.files, new.owner_files].into_iter().flatten().collect();
        let differing = &self.git.changed_files(&from, &to).await? & &files;
        let versions = self.documents([&from, &to], &differing).await?;
        Ok(Some(
            !changed.is_disjoint(&files) || versions.iter().any(|[old, new]| settings::may_set_resources(old, new)),
        ))
    }

    async fn render_as(
        &self,
        commit: &str,
        query: &Arc<SourceQuery>,
        owner: &Value,
        earlier: Option<&Rendition>,
    ) -> CommandResult<Result<Rendition, PlacementError>> {
        let query = query.clone();
        let owner = owner.clone();
        let earlier = earlier.cloned();
        self.with_commit(commit, move |committed| committed.read_as(&query, &owner, earlier.as_ref())).await
    }
}
