//! `--from git`: the workloads whose values the checked-out branch changes. `core::review` decides what
//! may happen to each.
//!
//! Say that a branch lowers a limit in a base, while the deployed branch has since set that limit in an overlay. Git
//! merges the two without a conflict, and the lower limit never takes effect. kapr therefore compares rendered objects.
//!
//! | rendered commit | why |
//! |---|---|
//! | HEAD | it has the new values |
//! | its merge base with the deployed branch | it has the old ones |
//! | the tip of the deployed branch, if that is newer | it may have a hotfix |
//! | the merge of HEAD and a newer tip | edits of different layers can hide or uncover a value without a conflict |
//! | the pushed branch, if that is newer | a reviewer may have replaced a value |
//!
//! # Every changed file is accounted for
//!
//! | the file | result |
//! |---|---|
//! | is an input of a source that was rendered at both commits | the decisions |
//! | changes a workload's owner, or the template of its `ApplicationSet` | the source is rendered with that change |
//! | moves the revision that an owner syncs | the source is rendered at both revisions |
//! | changes something above the source that kapr cannot render, and may set resources | the source is `Unreadable` |
//! | changes the `resources` of an operator's custom resource | `CannotBeTested` |
//! | is none of these | a warning lists it as not checked, and so does `notChecked` in JSON |

pub(crate) mod blocked;
mod deployed;
pub(crate) mod file;
pub(crate) mod forecast;
pub(crate) mod hazards;
mod hold;
pub(crate) mod ignored;
pub(crate) mod merge;
mod merged;
pub(crate) mod merged_work;
mod other_objects;
pub(crate) mod reach;
pub(crate) mod reader;
pub(crate) mod remote_tip;
mod revert;
pub(crate) mod rollout;
pub(crate) mod runs;
mod scope;
mod start_over;
pub(crate) mod state;
pub(crate) mod steps;
mod survey;
mod unreadable;
mod warnings;

use std::collections::BTreeMap;

use futures::stream::{StreamExt as _, iter};

pub(crate) use self::other_objects::refusal_of_other_object;
pub(crate) use self::reader::deploy::TakenBack;
pub(crate) use self::reader::namesakes::{Chosen, Identity};
pub(crate) use self::reader::{BranchReader, Reading};
pub(crate) use self::survey::{Survey, combined};
use crate::cli::args::git::GitArgs;
use crate::cli::environment;
use crate::cli::session::{CONCURRENT_READS, Session};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Record;
use crate::error::{CommandError, CommandResult};
use crate::repository::Tools;
use crate::repository::git::Git;
use crate::store::{ListedRecord, Store as _, StoreError};
use crate::workflows::renderers::tools_for;

/// The most files or fields that a message lists.
const MAX_NAMES: usize = 3;

impl GitArgs {
    pub(crate) async fn open(&self, session: &Session) -> CommandResult<(Git, BranchReader)> {
        let named = self.repo.as_ref().map(|repo| environment::working_directory().join(repo));
        let directory = named.or_else(|| environment::current().working_directory());
        let directory = directory.ok_or_else(|| CommandError::usage("there is no working directory: pass --repo"))?;
        let git = Git::open(&directory).await.map_err(|error| {
            CommandError::from(error).hint("set --repo to a directory in the git work tree with the manifests")
        })?;
        let git = git.with_manifests_of_branch().await;
        let reader = self.reader(session, &git).await?;
        Ok((git, reader))
    }

    pub(crate) async fn reader(&self, session: &Session, git: &Git) -> CommandResult<BranchReader> {
        let tools = Tools { is_offline: self.offline, is_untrusted: true, ..tools_for(session).await };
        BranchReader::open(session, git, tools).await
    }
}

impl Survey {
    /// Names the records that cannot be read: a plan works without them.
    async fn records(&self, session: &Session) -> BTreeMap<WorkloadRef, Record> {
        const UNCHECKED: &str = "not checked for earlier runs and holds";
        let mut records = BTreeMap::new();
        for listed in self.list_records(session).await {
            let listed = listed.inspect_err(|error| session.warn(&[format!("{UNCHECKED}: {error}")]));
            for (owner, stored) in listed.unwrap_or_default() {
                match stored {
                    Ok(stored) => drop(records.insert(owner.workload, stored.record)),
                    Err(error) => session.warn(&[format!("{UNCHECKED}: {error}")]),
                }
            }
        }
        records
    }

    /// One list for each namespace.
    async fn list_records(&self, session: &Session) -> Vec<Result<Vec<ListedRecord>, StoreError>> {
        let lists = iter(self.namespaces_with_sources()).map(|namespace| session.store.list(Some(namespace)));
        lists.buffered(CONCURRENT_READS).collect().await
    }
}
