//! The workloads of a `commit` command.

use super::CommitArgs;
use super::output::Refused;
use super::review::Proposed;
use crate::cli::args::workload::parse_all;
use crate::cli::session::{Session, read_concurrently};
use crate::cli::ui::streams::warn;
use crate::cluster::resources::workloads;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::safety::unhealthy_refusal;
use crate::core::record::evidence::recheck;
use crate::core::record::journal::Record;
use crate::core::record::lease::LeaseHolder;
use crate::error::{CommandError, CommandResult};
use crate::render::status::list::StatusRow;
use crate::store::RecordOwner;
use crate::workflows::records::{list_records, new_row, read_workload_record};
use crate::workflows::validated_values::WorkloadState;

#[derive(Default)]
pub(super) struct Selection {
    pub selected: Vec<WorkloadState>,
    /// Those that could not be read.
    pub refused: Vec<Refused>,
    /// A namespace could not be read.
    pub is_partial: bool,
}

/// If workloads were named on the command line, a failure ends the command.
pub(super) async fn select(args: &CommitArgs, session: &Session) -> CommandResult<Selection> {
    let read = async |workload: &WorkloadRef, record| {
        let mut present = Box::pin(WorkloadState::read(
            session,
            workload,
            record,
            !args.selection.workload.is_empty() && args.selection.from.is_none(),
        ))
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
            return Err(placed(args, &present.reference, present.standing.refusal(&present.reference).into()));
        }
        if !present.is_undoing() {
            reject_unhealthy(args, &present).map_err(|error| placed(args, &present.reference, error))?;
        }
        selected.push(present);
    }
    if !args.selection.workload.is_empty() {
        return Ok(Selection { selected, refused, is_partial: false });
    }

    let records = list_records(session, args.selection.all_namespaces).await?;
    let is_partial = !records.unread.is_empty();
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

/// Tells a named workload from its namesakes.
fn placed(args: &CommitArgs, workload: &WorkloadRef, error: CommandError) -> CommandError {
    if args.selection.has_qualified_names() { error.in_namespace(&workload.namespace) } else { error }
}

/// A merge may take an increase away from a workload that has had no run. A role for records alone does not show them.
async fn without_record(args: &CommitArgs, session: &Session, recorded: &[StatusRow]) -> Vec<StatusRow> {
    let namespace = (!args.selection.all_namespaces).then_some(session.connection.namespace.as_str());
    let listed = session.list_workloads(namespace, "").await;
    let cron_jobs = workloads::list(&session.connection.read, WorkloadKind::CronJob, namespace, "").await;
    let all = listed.unwrap_or_default().into_iter().chain(cron_jobs.unwrap_or_default());

    let others = all.filter(|workload| recorded.iter().all(|row| row.workload != *workload));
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
pub(super) fn reject_unhealthy(args: &CommitArgs, present: &WorkloadState) -> CommandResult<()> {
    if present.standing.validated.is_empty() {
        return Ok(());
    }
    let refusal = unhealthy_refusal(&present.reference, &present.record, &present.unhealthy);
    if let Some(refusal) = refusal
        && !args.allow_unhealthy
    {
        return Err(refusal.into());
    }
    warn(
        recheck::describe(&present.unhealthy)
            .map(|crashes| format!("{}: {crashes}", present.reference.label(args.selection.shows_namespaces())))
            .as_slice(),
    );
    Ok(())
}

pub(super) fn workload_label(workload: &WorkloadRef) -> String {
    format!("{workload} in {}", workload.namespace)
}
