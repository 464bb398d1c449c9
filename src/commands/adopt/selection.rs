//! The workloads of an `adopt` command: named, from recommendation files or a branch, or from a list.
//!
//! - A workload needs a hold if its pods have values that its template lacks, and no release is replacing them.
//! - A workload that needs no hold and cannot be adopted is left out. With `-l`, an Argo Rollout that cannot be held is
//!   left out too. The exit code is 8 if the template of such a workload lacks values that stand.
//! - An unreachable cluster is skipped (exit code 8), or refused with `--hold` or a command.
//! - An empty selection is refused.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures::stream::{StreamExt as _, iter};
use tokio::sync::Mutex;

use super::before_deploy::WorkTree;
use super::{AdoptArgs, PREFLIGHT_CONCURRENCY, label};
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Hint, Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::review::proposal::Proposal;
use crate::engine::adopt::preflight::Selected;
use crate::error::{CommandError, CommandResult};
use crate::store::StoreError;
use crate::workflows::branch::reach::DeployReach;
use crate::workflows::branch::remote_tip::PendingMerge;
use crate::workflows::branch::{Chosen, merge};
use crate::workflows::selection::{
    Listed, list_in_scope, matching, no_match, none_readable, recorded, scope_name, workloads,
};

#[derive(Default)]
pub(super) struct Selection<'a> {
    pub workloads: Vec<SelectedWorkload<'a>>,
    /// See [`merge::AllowedMerge::waiting`].
    pub waiting: Vec<String>,
    /// By label. See [`merge::AllowedMerge::not_held`].
    pub not_held: BTreeMap<String, ContainerResources>,
    /// With `--from git`, one for each cluster.
    pub merges: Vec<PendingMerge>,
    /// One for each cluster.
    pub clusters: Vec<SelectedCluster<'a>>,
    /// A namespace could not be read, or the hold of an earlier command may keep the merge from reaching a workload's pods.
    pub is_partial: bool,
}

pub(super) struct SelectedCluster<'a> {
    pub session: &'a Session,
    pub snapshot: Rc<Snapshot>,
    pub reach: DeployReach,
}

pub(super) struct SelectedWorkload<'a> {
    pub session: &'a Session,
    pub snapshot: Rc<Snapshot>,
    pub reference: WorkloadRef,
}

/// What the preflights in one cluster read. It is newer than the snapshot of the gate, whose renders take time.
pub(super) struct Snapshot {
    pub session: Session,
    /// The selected workloads, with or without a run.
    pub workloads: Vec<WorkloadRef>,
    /// `None` without a work tree, or without a deploy.
    pub checkout: Option<WorkTree>,
    /// Renders take turns, so that the commit is indexed once.
    rendering: Mutex<()>,
}

impl Snapshot {
    fn of(session: &Session, workloads: &[WorkloadRef], checkout: Option<WorkTree>) -> Rc<Self> {
        let session = session.snapshot();
        session.start_namespace_informers(workloads.iter());
        Rc::new(Self { session, workloads: workloads.to_vec(), checkout, rendering: Mutex::default() })
    }

    /// `None` if there is no work tree, or if it does not render the workload.
    pub(super) async fn values_at_head(&self, workload: &WorkloadRef) -> Option<ContainerResources> {
        let reader = &self.checkout.as_ref()?.reader;
        let _turn = self.rendering.lock().await;
        reader.values_at(workload, &reader.head).await.ok()?
    }
}

impl<'a> Selection<'a> {
    fn add(
        &mut self,
        session: &'a Session,
        snapshot: Rc<Snapshot>,
        workloads: Vec<WorkloadRef>,
        mut reach: DeployReach,
    ) {
        reach.selected.extend(workloads.iter().cloned());
        reach.namespaces.extend(workloads.iter().map(|workload| workload.namespace.clone()));
        let selected =
            workloads.into_iter().map(|reference| SelectedWorkload { session, snapshot: snapshot.clone(), reference });
        self.workloads.extend(selected);
        self.clusters.push(SelectedCluster { session, snapshot, reach });
    }
}

async fn open_checkout(args: &AdoptArgs, session: &Session) -> Option<WorkTree> {
    if !args.waits_for_manifest() {
        return None;
    }
    let (git, reader) = args.git.open(&session.read_only_snapshot()).await.ok()?;
    Some(WorkTree { git, reader })
}

pub(super) fn how_selected(args: &AdoptArgs, sessions: &[Session]) -> Selected {
    match args.selection.names().len() {
        0 => Selected::Implicitly,
        _ if args.selection.filename.is_empty() && sessions.len() == 1 => Selected::ByName,
        _ => Selected::ByNameIfRun,
    }
}

/// The workloads to check, in every cluster. Those that are named for a single cluster are selected even without a run,
/// so that preflight reports the error.
pub(super) async fn select<'a>(args: &AdoptArgs, sessions: &'a [Session]) -> CommandResult<Selection<'a>> {
    if args.selection.is_git() {
        return select_from_git(args, sessions).await;
    }
    let mut selection = Selection::default();
    let mut exists = false;
    for session in sessions {
        let mut reach = DeployReach::default();
        let Listed { items: mut workloads, unread } =
            Box::pin(listed(args, session, sessions.len() > 1, &mut reach)).await?;
        selection.is_partial |= !unread.is_empty();
        reach.namespaces.extend(workloads.iter().map(|workload| workload.namespace.clone()));
        reach.all_namespaces = args.selection.all_namespaces;
        if !reach.all_namespaces {
            reach.chosen = Chosen::named(&workloads);
        }
        let snapshot = Snapshot::of(session, &workloads, open_checkout(args, session).await);
        if how_selected(args, sessions) != Selected::ByName {
            let found = retain_with_a_run(args, &snapshot.session, &mut workloads).await?;
            exists |= found.exists;
            selection.is_partial |= found.has_unreadable;
        }
        selection.add(session, snapshot, workloads, reach);
    }
    let Some(session) = sessions.first().filter(|_| selection.workloads.is_empty() && !exists) else {
        return Ok(selection);
    };

    // A misspelled label or namespace must not let a deploy through without its holds.
    let message = match &args.selection.selector {
        _ if selection.is_partial => return Err(none_readable()),
        Some(_) => return Err(no_match(&args.selection, session)),
        None if args.selection.all => format!("no workload in {} has a run", scope_name(&args.selection, session)),
        None => "none of these workloads exists".to_owned(),
    };
    Err(CommandError::refused(message).hint(Suggestion::kapr("status").in_all_namespaces()))
}

/// The workloads to hold while the branch is merged. Every cluster must allow the merge.
async fn select_from_git<'a>(args: &AdoptArgs, sessions: &'a [Session]) -> CommandResult<Selection<'a>> {
    let mut selection = Selection::default();
    for session in sessions {
        let checking = Box::pin(merge::check(&args.selection, &args.git, session, args.options()));
        let mut merge = progress::during(session.mode(), "reading the branch", None, checking).await?;
        let snapshot = Snapshot::of(session, &merge.to_hold, Some(WorkTree { git: merge.git, reader: merge.reader }));
        // Without a run, the template has the values already.
        selection.is_partial |= retain_with_a_run(args, &snapshot.session, &mut merge.to_hold).await?.has_unreadable;
        selection.add(session, snapshot, merge.to_hold, merge.reach);
        selection.waiting.extend(merge.waiting);
        selection.merges.push(merge.pending);
        selection.is_partial |= merge.is_partial;
        warn_still_held(args, session, &merge.still_held);
        selection.is_partial |= !merge.still_held.is_empty();
        let not_held = merge.not_held.into_iter().map(|(workload, values)| (label(args, session, &workload), values));
        selection.not_held.extend(not_held);
    }
    Ok(selection)
}

/// `has_other_clusters`: the labels need not match in this one. `reach` gets the values of files.
async fn listed(
    args: &AdoptArgs,
    session: &Session,
    has_other_clusters: bool,
    reach: &mut DeployReach,
) -> CommandResult<Listed<WorkloadRef>> {
    let selection = &args.selection;
    if selection.all {
        let mut listed = recorded(selection, session, |record| record.run.is_some()).await?;
        listed.items.retain(|workload| workload.kind.rolls_out_template());
        return Ok(listed);
    }
    if selection.selector.is_some() && has_other_clusters {
        let list = async |namespace: Option<&str>| matching(selection, session, namespace).await;
        return list_in_scope(session, selection.all_namespaces, list).await;
    }
    if selection.filename.is_empty() {
        return workloads(selection, session).await;
    }

    let source = SourceArgs { validates_containers: true, ..SourceArgs::of(selection) };
    let loaded = source.read(&session.source_scope(), None).await?;
    reach.of_files = loaded.iter().map(Proposal::of).collect();
    Ok(Listed::whole(loaded.into_iter().map(|loaded| loaded.recommendation.workload).collect()))
}

/// What became of the listed workloads.
#[derive(Default)]
struct Found {
    exists: bool,
    has_unreadable: bool,
}

/// Leaves out and names the workloads without a run in this cluster. A list also leaves out one whose record is unreadable.
async fn retain_with_a_run(
    args: &AdoptArgs,
    session: &Session,
    workloads: &mut Vec<WorkloadRef>,
) -> CommandResult<Found> {
    let read = |reference: WorkloadRef| async move {
        let Some(workload) = session.find_workload(&reference).await? else { return Ok((reference, None)) };
        Ok::<_, CommandError>((reference, Some(session.record(&workload).await)))
    };
    let mut reads = iter(std::mem::take(workloads)).map(read).buffered(PREFLIGHT_CONCURRENCY);

    let mut found = Found::default();
    let mut without_run = Vec::new();
    while let Some((reference, record)) = reads.next().await.transpose()? {
        found.exists |= record.is_some();
        match record.transpose() {
            Err(error @ StoreError::Unreadable { .. }) if args.selection.is_listed() => {
                warn_left_out(args, session, error.to_string(), &label(args, session, &reference));
                found.has_unreadable = true;
            }
            Err(error) => return Err(error.into()),
            Ok(Some(record)) if record.run.is_some() => workloads.push(reference),
            Ok(_) => without_run.push(label(args, session, &reference)),
        }
    }
    if !without_run.is_empty() {
        warn_left_out(args, session, "no validated run", &without_run.join(", "));
    }
    Ok(found)
}

pub(super) fn warn_still_held(args: &AdoptArgs, session: &Session, workloads: &[WorkloadRef]) {
    for workload in workloads {
        session
            .warn(&[format!("{} is still held by an adoption that has not finished", label(args, session, workload))]);
    }
    if let Some(resume) = Suggestion::kapr("resume").on_each(workloads) {
        session.suggest(hint!["if its process has died: ", resume]);
    }
}

pub(super) fn warn_left_out(args: &AdoptArgs, session: &Session, reason: impl Into<Hint>, names: &str) {
    let effect =
        if args.waits_for_manifest() { "not held, so a changed template replaces the pods" } else { "skipped" };
    session.warn(&[hint![format!("{effect} ("), reason.into(), format!("): {names}")]]);
}
