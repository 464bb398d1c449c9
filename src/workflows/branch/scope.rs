//! Which workloads a branch is read for. With `-A`, the branch decides which namespaces matter.

use std::collections::BTreeSet;
use std::sync::PoisonError;

use super::reach::DeployReach;
use super::{BranchReader, Chosen, Identity, Reading, Survey};
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::{Session, read_concurrently};
use crate::cluster::resources::workloads;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::review::Droppable;
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::selection::{self, Listed, Unread, scope_name};

/// The namespaces in which the branch changes an object.
#[derive(Default)]
pub(super) struct ChangedNamespaces {
    pub names: BTreeSet<String>,
    /// The workloads elsewhere that only share a name with a changed manifest, or with a chart.
    pub namesakes: BTreeSet<WorkloadRef>,
    /// The manifests name all of them: no change is left to a chart, an owner or a deploy command to place.
    is_complete: bool,
}

impl BranchReader {
    /// The workloads of the `known` namespaces are not read, so those may be missing from the result.
    pub(super) async fn changed_namespaces(&self, known: &BTreeSet<String>) -> CommandResult<ChangedNamespaces> {
        let Some(deployed) = self.default_deployed().await? else { return Ok(ChangedNamespaces::default()) };
        let changed = self.changed_objects(&deployed).await?;
        let are_placed = changed.keys().all(|object| object.namespace.is_some());
        let sources = changed.keys().map(|object| &object.source).collect::<BTreeSet<_>>();
        let mut found = ChangedNamespaces {
            names: changed.keys().filter_map(|object| object.namespace.clone()).collect(),
            namesakes: BTreeSet::new(),
            is_complete: are_placed && deployed.with_resources.iter().all(|file| sources.contains(file)),
        };
        if deployed.changed.is_empty() || (are_placed && !changed.is_empty()) {
            return Ok(found);
        }

        // An owner or the deploy command places the others. A role for one namespace need not list them.
        let mut others = match self.session.list_workloads(None, "").await {
            Err(error) if error.is_forbidden() => return Ok(found),
            listed => listed?,
        };
        others.retain(|workload| {
            let may_be_changed = changed.is_empty() || changed.keys().any(|object| object.may_be(workload));
            may_be_changed && !known.contains(&workload.namespace)
        });
        read_sources_ahead(&self.session, &others).await;

        for workload in others {
            if found.names.contains(&workload.namespace) {
                continue;
            }
            match Box::pin(self.read(&workload, false)).await? {
                Reading::Read(_) if self.is_matched_by_name(&workload).await? => drop(found.namesakes.insert(workload)),
                Reading::Read(_) => drop(found.names.insert(workload.namespace)),
                Reading::Absent if self.has_chart_of(&workload).await? => drop(found.namesakes.insert(workload)),
                Reading::Absent | Reading::Untouched(_) | Reading::Unreadable(_) | Reading::Removed(_) => {}
            }
        }
        Ok(found)
    }

    /// Drops the unreadable namespaces that the branch is known to leave alone.
    pub(super) async fn retain_involved(&self, unread: &mut Unread) -> CommandResult<()> {
        if unread.is_empty() {
            return Ok(());
        }
        let named = Box::pin(self.changed_namespaces(&BTreeSet::new())).await?;
        if named.is_complete {
            unread.restrict_to(&named.names, &self.session);
        }
        Ok(())
    }
}

impl Survey {
    /// Reads the branch once for all selected workloads, and names what could not be read.
    pub(super) async fn read_selection(
        &mut self,
        args: &SelectionArgs,
        session: &Session,
        git: &Git,
        reader: &BranchReader,
    ) -> CommandResult<()> {
        let candidates = async || Ok(Box::pin(reader.changed_namespaces(&BTreeSet::new())).await?.names);
        let Listed { items, mut unread } = selection::workloads_with_candidates(args, session, candidates).await?;
        if !args.names().is_empty() {
            read_concurrently(items.iter().map(|workload| session.workload(workload))).await?;
        }
        reader.retain_involved(&mut unread).await?;

        self.all_namespaces = args.all_namespaces;
        if !args.names().is_empty() {
            self.chosen = Chosen::named(&items);
        } else if !args.all_namespaces {
            self.chosen = Chosen::in_namespace(&session.connection.namespace);
        }
        self.chosen.needs_each_run = self.gate.requires_canary();
        if args.names().is_empty() && args.selector.is_none() {
            self.whole_namespaces = whole_namespaces(args, session, &items).await;
        }
        self.failed_reads = session.connection.failures().reads();
        *self.unread.get_mut().unwrap_or_else(PoisonError::into_inner) = unread;
        Box::pin(self.read_all(session, reader, items)).await?;

        self.is_partial = !self.unread.get_mut().unwrap_or_else(PoisonError::into_inner).is_empty();
        if self.deployed.is_empty() && self.unreadable.is_empty() {
            let scope = scope_name(args, session).replace('"', "");
            let message = format!("{} has no source of these workloads in {scope}", git.root.display());
            return Err(CommandError::refused(message).hint("check -n and --repo, or pass the values with -f FILE"));
        }
        Ok(())
    }

    pub(super) async fn leave_out_namesake(
        &mut self,
        reader: &BranchReader,
        workload: &WorkloadRef,
        reading: &mut Reading,
    ) -> CommandResult<()> {
        let changes = match reading {
            Reading::Read(source) if source.values.has_changes() || source.values.changes_template() => {
                Some(Droppable::cuts_of(&source.values))
            }
            Reading::Unreadable(_) => None,
            Reading::Read(_) | Reading::Absent | Reading::Untouched(_) | Reading::Removed(_) => return Ok(()),
        };

        match (reader.identify(workload, &self.chosen).await?, changes) {
            (Identity::Ambiguous(problem), Some(changes)) => {
                self.ambiguous.insert(workload.clone(), changes);
                *reading = Reading::Unreadable(problem);
            }
            (Identity::Certain | Identity::Ambiguous(_), _) => {}
            (Identity::Follower { .. }, _) => *reading = Reading::Absent,
            (Identity::Namesake, _) => {
                let name = workload.label(true);
                reader
                    .session
                    .warn(&[format!("{name} is left out: only its name matches the manifest of another workload")]);
                *reading = Reading::Absent;
            }
        }
        Ok(())
    }

    /// Another team's workload may sync a revision that this clone lacks. That must not block a branch which changes
    /// nothing in its namespace.
    pub(super) async fn drop_uninvolved(&mut self, reader: &BranchReader) -> CommandResult<()> {
        let Some(deployed) = reader.default_deployed().await? else { return Ok(()) };
        let involved = self.touched.iter().map(|touched| touched.workload.namespace.clone()).collect::<BTreeSet<_>>();

        for (workload, problem) in std::mem::take(&mut self.unreadable) {
            if involved.contains(&workload.namespace) || !reader.only_syncs_elsewhere(&workload, &deployed).await? {
                self.unreadable.push((workload, problem));
            }
        }
        Ok(())
    }

    /// What the selection says about the reach of the merge.
    pub(super) fn reach(&self) -> DeployReach {
        let namespaces = self.namespaces_with_sources().into_iter().map(str::to_owned).collect();
        let judged = self.reviews().filter(|(_, review)| review.new_pods().is_some());
        DeployReach {
            namespaces,
            chosen: self.chosen.clone(),
            judged: judged.map(|(workload, _)| workload.clone()).collect(),
            judged_namespaces: self.whole_namespaces.clone(),
            ..DeployReach::default()
        }
    }

    /// Whether the selection may span namespaces, so that a workload is shown with its namespace.
    pub(super) const fn has_namespaces(&self) -> bool {
        self.chosen.namespace.is_none()
    }

    /// Those whose records can matter: the selected one, or among several, those that the repository has a source for.
    pub(super) fn namespaces_with_sources(&self) -> BTreeSet<&str> {
        if let Some(namespace) = &self.chosen.namespace {
            return BTreeSet::from([namespace.as_str()]);
        }
        let touched = self.touched.iter().map(|touched| &touched.workload);
        let unreadable = self.unreadable.iter().map(|(workload, _)| workload);
        let all = touched.chain(unreadable).chain(&self.untouched).chain(&self.removed);
        all.map(|workload| workload.namespace.as_str()).collect()
    }
}

/// The namespaces whose objects of other kinds are selected too.
async fn whole_namespaces(args: &SelectionArgs, session: &Session, listed: &[WorkloadRef]) -> BTreeSet<String> {
    if !args.all_namespaces {
        return BTreeSet::from([session.connection.namespace.clone()]);
    }
    let cron_jobs =
        workloads::list(&session.connection.read, WorkloadKind::CronJob, None, "").await.unwrap_or_default();
    listed.iter().chain(&cron_jobs).map(|workload| workload.namespace.clone()).collect()
}
