//! The runs of a branch: for its pull request, and for `rollback --from git`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::deployed::Deployed;
use super::{BranchReader, Reading, Survey};
use crate::cli::args::git::GitArgs;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::say;
use crate::core::model::resources::{format_set_flags, restrict_to_keys};
use crate::core::model::suggestion::{command, from_git, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::values::BranchValues;
use crate::core::record::journal::GIT_ORIGIN;
use crate::core::record::standing::is_on_pod;
use crate::core::record::stored_text::commits::reasons_in;
use crate::core::review::{OwnRuns, Undo, may_await_merge};
use crate::error::{CommandError, CommandResult};
use crate::render::review::{BranchReview, BranchRun};
use crate::render::term::diagnostic::Diagnostic;
use crate::repository::git::Git;
use crate::store::{ListedRecord, Store as _};
use crate::workflows::branch::revert::MergeRevert;
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::selection::{Listed, list_selected, list_with_candidates, workloads};
use crate::workflows::validated_values::WorkloadState;

pub(crate) struct Cuts {
    pub to_roll_back: Vec<WorkloadRef>,
    /// Another cut stays, or may.
    pub is_partial: bool,
    /// The branch is merged, and the commands that revert it were printed.
    pub is_merged: bool,
    shows_namespaces: bool,
}

/// What the branch has to do with the runs of one workload.
struct Finding {
    present: WorkloadState,
    steps: Vec<Undo>,
    has_own_run: bool,
    has_source: bool,
    deployed: Arc<Deployed>,
    /// The branch changes CPU or memory, of this workload or another.
    changes_values: bool,
}

/// Selects the workloads whose pods have a cut of this branch that is not merged, and names the runs that stay.
pub(crate) async fn unmerged_cuts(args: &GitArgs, selection: &SelectionArgs, session: &Session) -> CommandResult<Cuts> {
    let session = &session.snapshot();
    let reader = args.open(session).await?.1.undoing();
    let all_namespaces = selection.all_namespaces;
    let shows_namespaces = selection.shows_namespaces();
    let has_names = !selection.names().is_empty();
    let Listed { items, mut unread } = if has_names {
        named_records(selection, session).await?
    } else {
        list_records(session, all_namespaces, &reader).await?
    };
    reader.retain_involved(&mut unread).await?;
    let mut cuts =
        Cuts { to_roll_back: Vec::new(), is_partial: !unread.is_empty(), is_merged: false, shows_namespaces };
    let mut records = BTreeMap::new();
    for (owner, stored) in items {
        let workload = owner.workload;
        let Ok(stored) = stored else {
            session.warn(&[format!("{} is skipped: its record cannot be read", workload.label(shows_namespaces))]);
            cuts.is_partial = true;
            continue;
        };
        if stored.record.all_runs().iter().any(|run| run.started.is_from_git()) {
            records.insert(workload, stored.record);
        }
    }

    read_sources_ahead(session, records.keys()).await;
    let mut findings = Vec::new();
    for present in WorkloadState::read_all(session, records).await? {
        let finding = Box::pin(examine(&reader, present)).await?;
        // Other namespaces may be deployed from other repositories.
        findings.extend(finding.filter(|finding| !all_namespaces || finding.has_source || finding.has_own_run));
    }

    if !has_names && let Some(deployed) = merged_into(&findings, &reader).await? {
        let revert = MergeRevert { session, reader: &reader, deployed: &deployed, all_namespaces };
        Box::pin(revert.print()).await?;
        cuts.is_merged = true;
    }

    // Without a run of the branch, the user may be on the wrong branch or in the wrong namespace.
    let has_own_run = findings.iter().any(|finding| finding.has_own_run);
    for finding in &findings {
        cuts.add(session, finding, has_own_run || finding.changes_values)?;
    }
    if !has_own_run && !all_namespaces && !has_names {
        for namespace in Box::pin(other_namespaces(session, &reader)).await? {
            let stay = format!("the decreases of this branch in namespace {namespace} stay; to undo them: ");
            let rollback = session.connection_flags.hint_line(hint![stay, from_git("rollback", &namespace)]);
            say([Diagnostic::warning(rollback)]);
            cuts.is_partial = true;
        }
    }
    Ok(cuts)
}

/// The deployed branch, if it has the values of this one, and no cut is left that a rollback could undo.
async fn merged_into(findings: &[Finding], reader: &BranchReader) -> CommandResult<Option<Arc<Deployed>>> {
    if findings.iter().any(|finding| finding.steps.contains(&Undo::RollBack)) {
        return Ok(None);
    }

    let known = findings.iter().find(|finding| finding.has_source).map(|finding| Arc::clone(&finding.deployed));
    let deployed = if known.is_some() { known } else { reader.default_deployed().await? };
    let has_open_cut = findings
        .iter()
        .flat_map(|finding| &finding.steps)
        .any(|step| matches!(step, Undo::Stays { .. } | Undo::Foreign { .. }));
    // After a squash, a later edit of the same lines hides the merge from git.
    let has_merged_run =
        findings.iter().flat_map(|finding| &finding.steps).any(|step| matches!(step, Undo::Merged { .. }));
    Ok(deployed.filter(|deployed| {
        // The forge may have updated the branch before it has merged it.
        let is_merged_upstream = deployed.checkout.has_newer_upstream() && deployed.base == reader.head;
        has_merged_run
            || (is_merged_upstream && !has_open_cut)
            || matches!(deployed.checkout, Checkout::Merged { .. })
            || (deployed.checkout.is_deployed_branch() && !findings.is_empty() && !has_open_cut)
    }))
}

impl Cuts {
    fn add(&mut self, session: &Session, finding: &Finding, is_resize_branch: bool) -> CommandResult<()> {
        let Finding { present, steps, .. } = finding;
        let Some(live) = &present.workload else { return Ok(()) };
        let workload = &present.reference;
        let name = workload.label(self.shows_namespaces);
        for undo in steps {
            match undo {
                Undo::RollBack => self.to_roll_back.push(workload.clone()),
                Undo::Merged { .. } if self.is_merged => {}
                Undo::OnlyRaised { run } => {
                    session.print_notice(&format!("{name}: run {run} only raised values, and stays"))?;
                }
                Undo::Merged { run } => session.print_notice(&format!("{name}: run {run} is merged, and stays"))?,
                Undo::Foreign { .. } if is_resize_branch => {}
                Undo::Stays { run, cut } | Undo::Foreign { run, cut } => {
                    let is_last = present.record.run.as_ref().is_some_and(|last| last.started.run == *run);
                    let reason = if is_last { "it may be of another branch" } else { "it is not the last run" };
                    let old = format_set_flags(&restrict_to_keys(&live.template, cut));
                    let restore = command("rollout", workload).with_flags(&old);
                    let stays = format!("{name}: the decrease of run {run} stays, because {reason}; to undo it: ");
                    session.warn(&[hint![stays, restore]]);
                    self.is_partial = true;
                }
            }
        }
        Ok(())
    }
}

/// `None` if the workload is gone.
async fn examine(reader: &BranchReader, present: WorkloadState) -> CommandResult<Option<Finding>> {
    let workload = &present.reference;
    if let Some(error) = present.pods_error {
        return Err(error.into());
    }
    let Some(live) = &present.workload else { return Ok(None) };

    let reading = Box::pin(read_for_rollback(reader, workload)).await?;
    let has_source = !matches!(reading, Reading::Absent);
    let (deployed, values) = match reading {
        Reading::Read(source) => (Some(source.deployed), Some(source.values)),
        Reading::Untouched(deployed) | Reading::Removed(deployed) => (Some(deployed), None),
        Reading::Absent | Reading::Unreadable(_) => (reader.default_deployed().await?, None),
    };
    let deployed = deployed.ok_or_else(|| {
        CommandError::refused("HEAD has no known merge base with the deployed branch, so its runs are unknown")
            .hint(hint!["fetch the whole history, or name the workload: ", command("rollback", workload)])
    })?;

    let mut commits = deployed.own_commits.clone();
    commits.extend(Box::pin(rebased_origins(reader, &deployed, &present)).await?);
    let own = OwnRuns { commits: &commits, values: values.as_ref() };
    let steps = own.undo(deployed.checkout, &present.record, &present.standing, &live.template, &present.pods);
    let has_own_run = present.record.all_runs().iter().any(|run| own.contains(&run.started));
    Ok(Some(Finding {
        present,
        steps,
        has_own_run,
        has_source,
        changes_values: !deployed.with_resources.is_empty(),
        deployed,
    }))
}

/// The commits of the runs that have tested a change which `commit` has since taken out of the branch. After a rebase,
/// nothing else ties these runs to the branch.
async fn rebased_origins(
    reader: &BranchReader,
    deployed: &Deployed,
    present: &WorkloadState,
) -> CommandResult<Vec<String>> {
    let workload = &present.reference;
    let by_commit = OwnRuns { commits: &deployed.own_commits, values: None };
    let mut runs = present.record.all_runs();
    runs.retain(|run| run.started.is_from_git() && !by_commit.contains(&run.started));

    let mut origins = Vec::new();
    for commit in &deployed.log {
        let takes_out = commit.proposals.iter().any(|one| one.workload == *workload && one.values.is_empty());
        if !takes_out || runs.is_empty() {
            continue;
        }

        let base = Box::pin(reader.values_at(workload, &deployed.base)).await?.unwrap_or_default();
        let head = Box::pin(reader.values_at(workload, &format!("{}^", commit.entry.id))).await?.unwrap_or_default();
        let values = BranchValues { base, head, ..BranchValues::default() };
        let earlier = OwnRuns { commits: &[], values: Some(&values) };
        let own = runs.iter().filter(|run| earlier.contains(&run.started));
        origins.extend(own.filter_map(|run| run.started.origin.strip_prefix(GIT_ORIGIN)).map(str::to_owned));
    }
    Ok(origins)
}

/// The namespaces, besides the selected one, in which the command would roll something back.
async fn other_namespaces(session: &Session, reader: &BranchReader) -> CommandResult<BTreeSet<String>> {
    let mut namespaces = BTreeSet::new();
    let all_namespaces = true;
    let Listed { items, mut unread } = list_records(session, all_namespaces, reader).await?;
    // The user has not asked for the whole cluster.
    if !unread.is_empty() {
        let named = Box::pin(reader.changed_namespaces(&BTreeSet::new())).await?.names;
        unread.restrict_to(&named, session);
    }

    for (owner, stored) in items {
        let Ok(stored) = stored else { continue };
        let namespace = &owner.workload.namespace;
        let is_known = *namespace == session.connection.namespace || namespaces.contains(namespace);
        if is_known || !may_await_merge(&stored.record) {
            continue;
        }

        // Another team's workload must not fail the command.
        if let Ok(present) = Box::pin(WorkloadState::read(session, &owner.workload, stored.record, false)).await
            && let Ok(Some(finding)) = Box::pin(examine(reader, present)).await
            && finding.steps.contains(&Undo::RollBack)
        {
            namespaces.insert(namespace.clone());
        }
    }
    Ok(namespaces)
}

/// Refuses a name that does not exist, which would otherwise seem to have nothing to roll back.
async fn named_records(selection: &SelectionArgs, session: &Session) -> CommandResult<Listed<ListedRecord>> {
    let named = workloads(selection, session).await?.items;
    read_concurrently(named.iter().map(|workload| session.workload(workload))).await?;

    let list = async |namespace: Option<&str>| Ok(session.store.list(namespace).await?);
    let mut listed = list_selected(selection, session, list).await?;
    listed.items.retain(|(owner, _)| named.contains(&owner.workload));
    Ok(listed)
}

async fn list_records(
    session: &Session,
    all_namespaces: bool,
    reader: &BranchReader,
) -> CommandResult<Listed<ListedRecord>> {
    let candidates = async || Ok(Box::pin(reader.changed_namespaces(&BTreeSet::new())).await?.names);
    let list = async |namespace: Option<&str>| Ok(session.store.list(namespace).await?);
    list_with_candidates(session, all_namespaces, candidates, list).await
}

/// Where any cut may be meant, an untouched source is rendered too, because it may have a cut that is not synced yet.
async fn read_for_rollback(reader: &BranchReader, workload: &WorkloadRef) -> CommandResult<Reading> {
    match reader.read_with_owners(workload).await?.reading {
        Reading::Untouched(deployed)
            if deployed.checkout.is_deployed_branch() || deployed.with_resources.is_empty() =>
        {
            reader.read(workload, true).await
        }
        reading => Ok(reading),
    }
}

impl Survey {
    /// The workloads whose values the branch no longer changes, and whose pods have a decrease from one of its runs.
    pub(super) async fn abandoned_cuts(
        &self,
        session: &Session,
        reader: &BranchReader,
    ) -> CommandResult<Vec<WorkloadRef>> {
        let mut abandoned = Vec::new();
        for present in self.unchanged_with_git_runs(session).await? {
            let lacks_values =
                present.workload.iter().any(|live| !present.standing.missing_from(&live.template).is_empty());
            if !lacks_values && !may_await_merge(&present.record) {
                continue;
            }

            let Some(Finding { present, steps, has_own_run, .. }) = Box::pin(examine(reader, present)).await? else {
                continue;
            };
            // A later run is in the way. `rollback --from git` then says how to undo the cut.
            if has_own_run && steps.iter().any(|step| matches!(step, Undo::Stays { .. })) {
                abandoned.push(present.reference);
                continue;
            }

            let Some(run) = present.record.run.as_ref().filter(|_| steps.contains(&Undo::RollBack)) else { continue };
            // A deploy may have replaced the pods since.
            let is_on_pods =
                run.started.target.settings().any(|value| present.pods.iter().any(|pod| is_on_pod(pod, &value)));
            if is_on_pods || !run.is_ended() {
                abandoned.push(present.reference);
            }
        }
        Ok(abandoned)
    }

    /// The decisions, with all that a reviewer needs besides.
    pub(super) async fn for_reviewer(&self, session: &Session, git: &Git, head: &str) -> CommandResult<BranchReview> {
        let mut review = BranchReview { warnings: self.branch_warnings(session, git, head).await?, ..self.decisions() };
        let namespaces = self.namespaces_with_sources();
        let mut commits = Vec::new();
        for deployed in &self.deployed {
            commits.extend(deployed.own_commits.iter().cloned());
            for commit in &deployed.log {
                // A commit for several workloads does not say whose reasons they are.
                if let [proposal] = &commit.proposals[..]
                    && namespaces.contains(proposal.workload.namespace.as_str())
                {
                    review
                        .reasons
                        .entry((&proposal.workload).into())
                        .or_default()
                        .extend(reasons_in(&commit.entry.message));
                }
            }
        }
        let lists = self.list_records(session).await;
        let errors = lists.iter().filter_map(|listed| listed.as_ref().err());
        review.warnings.extend(errors.map(|error| format!("its runs are unknown: {error}").into()));
        for (owner, stored) in lists.into_iter().flatten().flatten() {
            review.warnings.extend(stored.as_ref().err().map(|error| error.to_string().into()));
            let Ok(stored) = stored else { continue };
            let touched = self.touched.iter().find(|touched| touched.workload == owner.workload);
            let own = OwnRuns { commits: &commits, values: touched.map(|touched| &touched.source.values) };
            let unfinished = stored.record.run.as_ref().filter(|run| !run.is_ended()).map(|run| run.started.run);
            for summary in stored.record.all_runs().into_iter().filter(|run| own.contains(&run.started)) {
                let is_finished = unfinished != Some(summary.started.run);
                review.runs.push(BranchRun { workload: owner.workload.clone(), summary, is_finished });
            }
        }
        Ok(review)
    }
}
