//! The warnings about a branch that hold for a rollout and for a merge alike.

use std::collections::BTreeSet;
use std::path::Path;

use super::{MAX_NAMES, Survey, Touched};
use crate::commands::session::Session;
use crate::core::model::resources::{contains_values, format_values};
use crate::core::model::workload::WorkloadRef;
use crate::core::name_list::name_list;
use crate::core::run::outcome::RunOutcome;
use crate::core::suggestion::command;
use crate::error::CommandResult;
use crate::repository::git::Git;
use crate::store::Store as _;

impl Survey {
    pub(super) async fn warnings(&self, session: &Session, git: &Git, head: &str) -> CommandResult<Vec<String>> {
        let mut warnings = self.touched.iter().flat_map(Touched::warnings).collect::<Vec<_>>();
        warnings.extend(self.taken_out(session).await?);
        let mut resource_files = BTreeSet::new();
        for deployed in &self.deployed {
            resource_files.extend(git.changed_resource_files(&deployed.base, head).await?);
            if deployed.base == head {
                warnings.push(format!("HEAD is already part of {}: is this the right branch?", deployed.branch.name()));
            }
        }
        let changed = self.touched.iter().filter(|touched| touched.source.values.has_changes()).collect::<Vec<_>>();
        let is_explained = |file: &String| changed.iter().any(|touched| touched.source.files.contains(file));
        resource_files.retain(|file| may_be_source(file) && !is_explained(file));
        if !resource_files.is_empty() && self.unreadable.is_empty() {
            let files = name_list(resource_files, MAX_NAMES);
            warnings
                .push(format!("not checked: the branch changes CPU or memory in {files}, but not for these workloads"));
        }
        let shared = changed.iter().flat_map(|touched| &touched.source.shared_with).collect::<BTreeSet<_>>();
        if !shared.is_empty() {
            let others = name_list(shared, MAX_NAMES);
            warnings.push(format!(
                "not checked: the changed files are shared with {others}, whose pods a merge may replace"
            ));
        }
        let is_read = |file: &String| self.touched.iter().any(|touched| touched.source.files.contains(file));
        let mut dirty = git.dirty().await?;
        dirty.retain(|file| may_be_source(file) && (is_read(file) || self.touched.is_empty()));
        if !dirty.is_empty() {
            warnings
                .push(format!("only commits count, not the uncommitted changes of {}", name_list(&dirty, MAX_NAMES)));
        }
        Ok(warnings)
    }

    /// Names the workloads that this branch does not change, but whose last run came from a branch and is not deployed.
    async fn taken_out(&self, session: &Session) -> CommandResult<Vec<String>> {
        let is_unchanged = |workload: &WorkloadRef| {
            let has_no_changes =
                |touched: &Touched| touched.workload == *workload && !touched.source.values.has_changes();
            self.untouched.contains(workload) || self.touched.iter().any(has_no_changes)
        };
        let mut warnings = Vec::new();
        // A plan works without permission to read records.
        for (owner, stored) in session.store.list(Some(&session.connection.namespace)).await.unwrap_or_default() {
            let Some(run) = stored.ok().and_then(|stored| stored.record.run) else { continue };
            let is_kept_on_pods = run.outcome() == Some(&RunOutcome::ValidatedWithoutPersistence);
            if !is_kept_on_pods || !run.started.is_from_git() || !is_unchanged(&owner.workload) {
                continue;
            }
            let live = session.find_workload(&owner.workload).await?;
            if live.is_some_and(|live| !contains_values(&live.template, &run.started.target)) {
                warnings.push(format!(
                    "{}: run {} gave its pods {}, which this branch does not have; if they were taken out: {}",
                    owner.workload,
                    run.started.run,
                    format_values(&run.started.target),
                    command("rollback", &owner.workload)
                ));
            }
        }
        Ok(warnings)
    }
}

impl Touched {
    fn warnings(&self) -> Vec<String> {
        let Self { workload, source, review } = self;
        let mut warnings = Vec::new();
        if let Some(reason) = &source.unverified {
            warnings.push(format!("{workload}: its values are not verified by rendering: {reason}"));
        }
        if let Some(pinned) = &source.deployed.pinned
            && source.values.has_changes()
        {
            warnings.push(format!("{workload}: its owner syncs revision {pinned}, so a merge deploys nothing"));
        }
        if !review.merged_early.is_empty() {
            let values = format_values(&review.merged_early);
            warnings.push(format!("{workload}: the template already has {values}, which no canary has validated"));
        }
        warnings
    }
}

/// Whether a file is not just documentation.
fn may_be_source(file: &str) -> bool {
    Path::new(file).extension().is_none_or(|extension| extension != "md" && extension != "txt")
}
