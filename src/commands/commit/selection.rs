//! The workloads of a `commit` command and the edit of each, with the reason for each that is left out.

use std::sync::Arc;

use futures::FutureExt as _;

use super::choice::{Choice, Chooser};
use super::output::{CommitItem, Refused};
use super::progress::Tally;
use super::review::Proposed;
use super::{CommitArgs, admission, refusal};
use crate::cli::args::workload::parse_all;
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::{warn, write_stderr};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::safety::unhealthy_refusal;
use crate::core::record::evidence::recheck;
use crate::core::record::journal::Record;
use crate::core::record::lease::LeaseHolder;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::commit_message::{followers_text, unsynced_text};
use crate::render::status::list::StatusRow;
use crate::render::term::text::{sanitize, shell_quote};
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::repository::{Placement, PredictedRender, Repository};
use crate::store::RecordOwner;
use crate::workflows::live_source::read_sources_ahead;
use crate::workflows::records::new_row;
use crate::workflows::records::{list_records, read_workload_record};
use crate::workflows::validated_values::{WorkloadState, recommendation_of};

/// The most workloads whose renders and Helm releases are in memory at once.
const RENDERED_AHEAD: usize = 128;

#[derive(Default)]
pub(super) struct Selection {
    pub selected: Vec<WorkloadState>,
    /// Those that could not be read.
    pub refused: Vec<Refused>,
    /// A namespace could not be read.
    pub is_partial: bool,
}

#[derive(Default)]
pub(super) struct Edits {
    pub items: Vec<CommitItem>,
    pub refused: Vec<Refused>,
    /// Those that no tracked file produces, unless `-f` names them. A repository need not contain everything that runs in a cluster.
    pub absent: Vec<Refused>,
}

/// If workloads were named on the command line, a failure ends the command.
pub(super) async fn select(args: &CommitArgs, session: &Session) -> CommandResult<Selection> {
    let read = async |workload: &WorkloadRef, record| {
        let mut present = WorkloadState::read(
            session,
            workload,
            record,
            !args.selection.workload.is_empty() && args.selection.from.is_none(),
        )
        .await?;
        match present.pods_error.take().filter(|_| !args.allow_unhealthy && !present.standing.validated.is_empty()) {
            Some(error) => Err(CommandError::from(error).hint("--allow-unhealthy commits without the health recheck")),
            None => Ok(present),
        }
    };
    let Selection { mut selected, mut refused, .. } = Selection::default();
    let named = parse_all(&args.selection.workload, &session.connection.namespace)?;
    let reads =
        named.iter().map(async |workload| read(workload, read_workload_record(session, workload).await?.record).await);
    for present in read_concurrently(reads).await? {
        if args.selection.from.is_some() {
            selected.push(present);
            continue;
        }
        if present.standing.values_with_all_restored().is_empty() {
            return Err(present.standing.refusal(&present.reference).into());
        }
        if !present.is_undoing() {
            reject_unhealthy(args, &present)?;
        }
        selected.push(present);
    }
    if !args.selection.workload.is_empty() {
        return Ok(Selection { selected, refused, is_partial: false });
    }

    let records = list_records(session, args.selection.all_namespaces).await?;
    let is_partial = records.unread.report(session);
    let mut records = records.items;
    if args.selection.is_git() {
        records.extend(without_record(args, session, &records).await);
    }
    session.start_pod_informers(records.iter().map(|stored| &stored.workload));
    let reads = records.into_iter().map(async |stored| {
        let result = match stored.record {
            Ok(record) => read(&stored.workload, record).await,
            Err(reason) => Err(CommandError::refused(format!("its record cannot be read: {reason}"))),
        };
        Ok((stored.workload, result))
    });
    for (workload, result) in read_concurrently(reads).await? {
        match result {
            Ok(present) => selected.push(present),
            Err(error) => refused.push(Refused::skip(&workload, &error)),
        }
    }
    Ok(Selection { selected, refused, is_partial })
}

/// A merge may take an increase away from a workload that has had no run. A role for records alone does not show them.
async fn without_record(args: &CommitArgs, session: &Session, recorded: &[StatusRow]) -> Vec<StatusRow> {
    let namespace = (!args.selection.all_namespaces).then_some(session.connection.namespace.as_str());
    let listed = session.list_workloads(namespace, "").await;
    let listed =
        listed.inspect_err(|error| session.warn(&[format!("not checked: workloads without a run: {}", error.error)]));

    let others =
        listed.unwrap_or_default().into_iter().filter(|workload| recorded.iter().all(|row| row.workload != *workload));
    others
        .map(|workload| {
            new_row(RecordOwner { workload, uid: String::new() }, Ok(Record::default()), LeaseHolder::Vacant)
        })
        .collect()
}

/// Like [`select`], for `-f`.
pub(super) async fn select_proposed(
    args: &CommitArgs,
    session: &Session,
    proposed: &Proposed,
) -> CommandResult<Selection> {
    let Selection { mut selected, mut refused, .. } = Selection::default();
    let workloads = proposed.workloads();
    session.start_namespace_informers(workloads.iter());
    let found = read_concurrently(workloads.iter().map(|workload| WorkloadState::find(session, workload))).await?;
    for (workload, present) in workloads.into_iter().zip(found) {
        if present.workload.is_some() {
            selected.push(present);
        } else if !args.selection.workload.is_empty() {
            session.workload(&workload).await?;
        } else if proposed.of(&workload).is_some() {
            refused.push(Refused::skip(&workload, &CommandError::refused("it does not exist")));
        }
    }
    Ok(Selection { selected, refused, is_partial: false })
}

/// Refuses to write values at which pods have crashed.
fn reject_unhealthy(args: &CommitArgs, present: &WorkloadState) -> CommandResult<()> {
    if present.standing.validated.is_empty() {
        return Ok(());
    }
    let refusal = unhealthy_refusal(&present.reference, &present.record, &present.unhealthy);
    if let Some(refusal) = refusal
        && !args.allow_unhealthy
    {
        return Err(refusal.into());
    }
    warn(recheck::describe(&present.unhealthy).map(|crashes| format!("{}: {crashes}", present.reference)).as_slice());
    Ok(())
}

pub(super) fn workload_label(workload: &WorkloadRef) -> String {
    format!("{workload} in {}", workload.namespace)
}

/// Plans each workload's edit. If workloads were named on the command line, a failure ends the command, unless it
/// would stop the undo of others.
pub(super) async fn plan_edits(
    chooser: &Chooser<'_>,
    selected: &[WorkloadState],
    proposed: Option<&Proposed>,
    tally: &Arc<Tally>,
) -> CommandResult<Edits> {
    let Chooser { session, planner, signals, .. } = *chooser;
    let mut predictions = Vec::new();
    let mut edits = Box::pin(plan_each(chooser, selected, proposed, tally, &mut predictions)).await?;
    let placed = edits.items.iter_mut().map(|item| (&item.recommendation.workload, &mut item.placement));
    if planner.confirm(session, predictions, placed, signals).await? {
        return Ok(edits);
    }

    write_stderr("the edits together fail a check, so each is checked alone\n");
    planner.update(Repository::check_each_edit);
    Box::pin(plan_each(chooser, selected, proposed, tally, &mut Vec::new())).await
}

fn has_own_reason(present: &WorkloadState) -> bool {
    !present.standing.unmerged.is_empty() || present.standing.is_undoing
}

async fn plan_each(
    chooser: &Chooser<'_>,
    selected: &[WorkloadState],
    proposed: Option<&Proposed>,
    tally: &Arc<Tally>,
    predictions: &mut Vec<PredictedRender>,
) -> CommandResult<Edits> {
    let Chooser { args, git, planner, .. } = *chooser;
    let Edits { mut items, mut refused, mut absent } = Edits::default();
    let mut not_in_repository = Vec::new();
    let is_named = !args.selection.workload.is_empty();
    for (index, present) in selected.iter().enumerate() {
        if index % RENDERED_AHEAD == 0 && selected.len() > 1 {
            predictions.extend(render_ahead(chooser, &selected[index..], proposed, tally).await?);
        }
        let name = workload_label(&present.reference);
        let choice = Box::pin(choose(chooser, present, proposed)).await;
        tally.set_planned(index + 1);
        let item = match choice {
            Ok(Choice::Placed(item)) => check_placed(chooser, present, proposed, &item).map(|()| *item),
            Ok(Choice::Nothing(reason)) if !is_named || args.selection.from.is_some() || proposed.is_some() => {
                report_left_out(&name, reason);
                continue;
            }
            Ok(Choice::Nothing(Some(reason))) if has_own_reason(present) => {
                Err(CommandError::refused(format!("nothing to commit for {name}: {reason}")))
            }
            Ok(Choice::Nothing(_)) => Err(present.standing.refusal(&present.reference).into()),
            Ok(Choice::Refused(item, refusal))
                if !is_named
                    && args.selection.from.is_none()
                    && proposed.is_none_or(|proposed| proposed.of(&present.reference).is_none())
                    && matches!(refusal.error, PlacementError::Absent { .. }) =>
            {
                absent.push(Refused::new(&present.reference, &refusal::explain(*refusal, &item, args, git)));
                let hint = item.owner.map_or_else(String::new, |owner| format!(" (set its values in {owner})"));
                not_in_repository.push(name + &hint);
                continue;
            }
            Ok(Choice::Refused(item, refusal)) => Err(refusal::explain(*refusal, &item, args, git)),
            Err(error) if error.kind == ErrorKind::Refused => Err(error),
            Err(error) => return Err(error),
        };
        let item = match item {
            Ok(item) => Box::pin(check_edit(chooser, present, &items, item)).await?,
            Err(error) => Err(error),
        };
        match item {
            Ok(item) => {
                present.warn(present.standing.notes().filter(|_| proposed.is_none()));
                report(&name, &item);
                refused.extend(item.left_out.iter().map(|error| Refused::partly(&present.reference, error)));
                planner.update(|repository| repository.apply(item.placement.files.clone()));
                items.push(item);
            }
            Err(error) if !is_named || (selected.len() > 1 && present.is_undoing()) => {
                refused.push(Refused::skip(&present.reference, &error));
            }
            Err(error) => return Err(error),
        }
    }
    if !not_in_repository.is_empty() {
        write_stderr(&format!("no tracked file produces {}\n", not_in_repository.join(", ")));
    }
    Ok(Edits { items, refused, absent })
}

fn check_placed(
    chooser: &Chooser<'_>,
    present: &WorkloadState,
    proposed: Option<&Proposed>,
    item: &CommitItem,
) -> CommandResult<()> {
    // A named workload has been checked, even if git has its values.
    let is_unchecked = chooser.args.selection.workload.is_empty() || proposed.is_some() || present.is_undoing();
    let writes_validated =
        !item.placement.changes.is_empty() && !item.evidence.validated.is_empty() && item.undo.is_none();
    if is_unchecked && writes_validated {
        reject_unhealthy(chooser.args, present)?;
    }
    reject_dirty(chooser.git, &chooser.planner.dirty, &item.placement)
}

/// Renders for the first of the `remaining` workloads, with the values that they usually get.
async fn render_ahead(
    Chooser { args, session, planner, signals, .. }: &Chooser<'_>,
    remaining: &[WorkloadState],
    proposed: Option<&Proposed>,
    tally: &Arc<Tally>,
) -> CommandResult<Vec<PredictedRender>> {
    // It only takes values out, and for few workloads.
    if args.selection.from.is_some() {
        return Ok(Vec::new());
    }
    let expected = |present: &WorkloadState| {
        // Its source is a custom resource.
        let template = &present.workload.as_ref().filter(|live| live.owner().is_none())?.template;
        let mut values = match proposed {
            Some(proposed) => proposed.of(&present.reference)?.recommendation.containers().clone(),
            None => present.standing.values_with_all_restored(),
        };
        values.retain(|name, _| template.contains_key(name));
        recommendation_of(&present.reference, with_live_requests(values, template, present.pods.iter())).ok()
    };

    let next = remaining.iter().take(RENDERED_AHEAD);
    let (workloads, expected): (Vec<_>, Vec<_>) =
        next.filter_map(|present| Some((present, expected(present)?))).unzip();
    let sources = read_sources_ahead(session, expected.iter().map(|one| &one.workload));
    signals.interruptible("interrupted", sources).await?;

    // The snapshot keeps the answers of admission.
    let questions =
        workloads.iter().zip(&expected).map(|(present, values)| admission::ask(session, present, values).map(Ok));
    let planner = planner.allowing_followers(proposed.is_some());
    let tally = tally.clone();
    let rendering = planner.render_ahead(session, expected.clone(), move || tally.add_rendered(), signals);
    let (predictions, _) = tokio::join!(rendering, signals.interruptible("interrupted", read_concurrently(questions)));
    predictions
}

/// The inner error refuses only this workload.
async fn check_edit(
    chooser: &Chooser<'_>,
    present: &WorkloadState,
    earlier: &[CommitItem],
    item: CommitItem,
) -> CommandResult<CommandResult<CommitItem>> {
    if let Err(refusal) = chooser.reject_overwrite(earlier, &item).await? {
        return Ok(Err(refusal));
    }
    if let Some(refusal) = Box::pin(blocks_branch(chooser, &item)).await? {
        return Ok(Err(refusal));
    }
    Ok(admission::check(chooser, present, item).await)
}

/// Refuses a proposal that `--from git` could not read back.
/// With a TYPE/NAME argument, it only warns. `--file` and `--values-file` skip the check.
async fn blocks_branch(chooser: &Chooser<'_>, item: &CommitItem) -> CommandResult<Option<CommandError>> {
    let Chooser { args, reader, .. } = *chooser;
    let placement = &item.placement;
    let is_guess = placement.is_unrendered && item.evidence.is_proposal() && !placement.changes.is_empty();
    if !is_guess || args.values_file.is_some() || args.file.is_some() {
        return Ok(None);
    }

    let workload = &item.recommendation.workload;
    let Some(error) = reader.unreadable_after(workload, placement.files.clone()).await? else { return Ok(None) };
    let message = format!("with its commit, `--from git` refuses the whole branch: {error}");
    if !args.selection.workload.is_empty() {
        warn(&[format!("{}: {message}", workload_label(workload))]);
        return Ok(None);
    }
    let hint = format!("make the chart available, or name {workload} to commit it on a branch of its own");
    Ok(Some(CommandError::refused(message).hint(hint)))
}

async fn choose(chooser: &Chooser<'_>, present: &WorkloadState, proposed: Option<&Proposed>) -> CommandResult<Choice> {
    let choice = match proposed {
        Some(proposed) => Box::pin(chooser.propose(present, proposed)).await?,
        None => Box::pin(chooser.choose_on_branch(present)).await?,
    };
    if choice.writes_nothing() && chooser.args.selection.from.is_none() {
        Box::pin(chooser.require_current_clone(present)).await?;
    }
    Ok(choice)
}

fn report_left_out(name: &str, reason: Option<String>) {
    if let Some(reason) = reason {
        write_stderr(&format!("{name} is left out: {}\n", sanitize(&reason)));
    }
}

fn report(name: &str, item: &CommitItem) {
    let placement = &item.placement;
    if placement.changes.is_empty() && !item.sharers.is_empty() {
        write_stderr(&format!("{name}: it shares its resources, which have the highest of the proposed values\n"));
    } else if placement.changes.is_empty() {
        let other = if item.is_partial && item.evidence.review.is_none() { " other" } else { "" };
        write_stderr(&format!("{name}: git already has the{other} {} values\n", item.evidence.kind()));
    }
    let unverified = placement.unverified.iter().map(|reason| format!("{name}: not verified: {reason}"));
    let shared = placement.shared_with.iter().map(|other| format!("{name}: this also changes {other}"));
    let unsynced = placement.unsynced.iter().map(|file| format!("{name}: {}", unsynced_text(file)));
    let followers = followers_text(&placement.followers).map(|text| format!("{name}: {text}"));
    warn(&unverified.chain(shared).chain(followers).chain(unsynced).collect::<Vec<_>>());
    if let Some(effect) = item.evidence.new_pods()
        && !placement.changes.is_empty()
    {
        write_stderr(&format!("{name}: no canary; {effect}\n"));
    }
}

/// Refuses uncommitted changes in an edited file, which would become part of the commit. Also refuses them in any other
/// input of the render, because the edit would be verified against contents that git does not have.
fn reject_dirty(git: &Git, dirty: &[String], placement: &Placement) -> CommandResult<()> {
    let is_used = |file: &&str| placement.files.contains_key(*file) || placement.inputs.contains(*file);
    let dirty = dirty.iter().map(String::as_str).filter(is_used).collect::<Vec<_>>();
    if dirty.is_empty() {
        return Ok(());
    }
    let files = dirty.iter().copied().map(shell_quote).collect::<Vec<_>>().join(" ");
    let stash =
        format!("git -C {} stash push --include-untracked -- {files}", shell_quote(&git.root.to_string_lossy()));
    let message = format!("{} has uncommitted changes", dirty.join(", "));
    Err(CommandError::refused(message).hint(format!("commit or stash them first: {stash}")))
}
