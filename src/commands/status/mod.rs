//! `kubectl kapr status`: the lease holder, run and pod resources of a workload, or a list of all records.

pub(crate) mod contexts;
pub(crate) mod history;
pub(crate) mod watch;

use clap::Args;
use futures::future::join_all;
use futures::stream::{StreamExt as _, iter};

use self::contexts::{combined_exit, warn_failed};
use super::args::fleet::ContextsArg;
use super::args::formats;
use super::args::global::OutputFormat;
use super::args::workload::{OptionalWorkloadArg, full_name};
use super::session::{CONCURRENT_READS, Session, write_stderr};
use super::ui::printer::{show, stdout_columns};
use super::ui::progress;
use crate::clock::Clock;
use crate::core::exit::Exit;
use crate::core::model::workload::WorkloadRef;
use crate::core::status::{Status, next_subcommands};
use crate::engine::{StatusReader, lease_holder};
use crate::error::{CommandError, CommandResult};
use crate::render::status::json;
use crate::render::status::list::{self, StatusRow};
use crate::render::status::workload::{self, StatusView};
use crate::store::{KubeStore, Store, StoreError};

/// Show the status of a workload's run and the resources of its pods
///
/// Lists each pod's state in the run and its template, spec, allocated and actual resources. Without a workload, lists
/// every record in the namespace. Changes no pod.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::help::examples::STATUS)]
pub struct StatusArgs {
    #[command(flatten)]
    pub workload: OptionalWorkloadArg,
    /// Watch for changes until the run ends
    #[arg(short, long)]
    pub watch: bool,
    /// List records across all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    #[command(flatten)]
    pub contexts_arg: ContextsArg,
}

pub(crate) async fn run(args: &StatusArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "status")?;
    let Some(reference) = args.workload.resolve(&session.connection.namespace)? else {
        return if args.watch {
            watch::watch_records(session, args.all_namespaces).await
        } else {
            list(args, std::slice::from_ref(session)).await
        };
    };
    if args.all_namespaces {
        return Err(CommandError::usage("-A cannot be used with a workload name"));
    }
    let reader = reader(session);
    let Some(workload) = session.find_workload(&reference).await? else {
        let deleted = reader.get_deleted(&reference).await?;
        let Some(status) = deleted else { return Err(not_found(session, &reference).await) };
        return print_status(session, &status);
    };
    let status = reader.get(&workload).await?;
    if args.watch && status.record.active().is_some() {
        return watch::watch_workload(session, workload).await;
    }
    print_status(session, &status)
}

/// The read-only status client.
fn reader(session: &Session) -> StatusReader<'_, KubeStore> {
    StatusReader {
        cluster: &session.cluster,
        store: &session.store,
        clock: &session.clock,
        server_minor: session.version.minor,
    }
}

/// The error for a missing workload. Reads it again, because `Session::workload` builds that error.
pub(crate) async fn not_found(session: &Session, reference: &WorkloadRef) -> CommandError {
    match session.workload(reference).await {
        Err(error) => error,
        Ok(_) => CommandError::from_message(Exit::Unexpected, format!("{reference} was just recreated; try again")),
    }
}

/// Prints the status in the requested format.
fn print_status(session: &Session, status: &Status) -> CommandResult {
    let view = StatusView { context: session.connection.context.as_deref(), status, now: session.clock.now() };
    let text = |wide, columns| match session.output.output {
        OutputFormat::Name => name_line(&status.workload),
        _ => workload::table(&view, wide, columns),
    };
    show(session, || json::json(&view), text)
}

fn name_line(workload: &WorkloadRef) -> String {
    format!("{}\n", full_name(workload))
}

/// Lists the records of one or more clusters in one table.
pub(crate) async fn list(args: &StatusArgs, sessions: &[Session]) -> CommandResult {
    // All sessions have the same output flags.
    let first = &sessions[0];
    formats::validate(&first.output.output, "status")?;
    let (mut all_rows, mut failed) = (Vec::new(), Vec::new());
    let reads = join_all(sessions.iter().map(|session| async {
        let mut rows = list_records(session, args.all_namespaces).await?;
        fill_managed_by(session, &mut rows).await;
        CommandResult::Ok(rows)
    }));
    let results = progress::during(first.mode(), "reading records", None, reads).await;
    for (session, result) in sessions.iter().zip(results) {
        let context = session.connection.context.clone().filter(|_| args.contexts_arg.contexts.len() > 1);
        match result {
            Ok(rows) => all_rows.extend(rows.into_iter().map(|row| StatusRow { context: context.clone(), ..row })),
            Err(error) if sessions.len() > 1 => {
                warn_failed(session, &error);
                failed.push(error);
            }
            Err(error) => return Err(error),
        }
    }
    let exit = combined_exit(failed, sessions)?;
    let text = |_, _| {
        if first.output.output == OutputFormat::Name {
            return all_rows.iter().map(|row| name_line(&row.workload)).collect();
        }
        if all_rows.is_empty() {
            write_stderr(&format!("{}\n", none_recorded(first, args.all_namespaces)));
            return String::new();
        }
        table(first, &all_rows, args.all_namespaces)
    };
    show(first, || list::json(&all_rows), text)?;
    Ok(exit)
}

/// The message for an empty list.
pub(crate) fn none_recorded(session: &Session, all_namespaces: bool) -> String {
    let scope =
        if all_namespaces { String::new() } else { format!(" in namespace {:?}", session.connection.namespace) };
    format!("no runs are recorded{scope}")
}

fn table(session: &Session, rows: &[StatusRow], all_namespaces: bool) -> String {
    let wide = session.output.output.name() == "wide";
    session.output.apply_no_headers(list::table(rows, all_namespaces, wide, stdout_columns(), session.clock.now()))
}

/// A row for every record. The lease holder is read only for records with an unfinished run.
pub(crate) async fn list_records(session: &Session, all_namespaces: bool) -> CommandResult<Vec<StatusRow>> {
    let namespace = (!all_namespaces).then_some(session.connection.namespace.as_str());
    let records = session.store.list(namespace).await?;
    let rows = records.into_iter().map(|(owner, stored)| async move {
        let is_active = stored.as_ref().is_ok_and(|stored| stored.record.active().is_some());
        let lease = if is_active { session.store.read_lease(&owner).await } else { Ok(None) };
        let holder = lease_holder(lease, session.clock.now());
        let record = match stored {
            Ok(stored) => Ok(stored.record),
            Err(StoreError::Unreadable { reason, .. }) => Err(reason),
            Err(error) => Err(error.to_string()),
        };
        StatusRow { context: None, workload: owner.workload, record, holder, managed_by: None }
    });
    let mut rows = join_all(rows).await;
    rows.sort_by(|a, b| a.workload.cmp(&b.workload));
    Ok(rows)
}

/// Sets `managed_by` in the rows that would suggest `adopt`, which is refused if another tool manages the manifest.
async fn fill_managed_by(session: &Session, rows: &mut [StatusRow]) {
    let suggests_adopt = |row: &&mut StatusRow| {
        let run = row.record.as_ref().ok().and_then(|record| record.run.as_ref());
        run.is_some_and(|run| next_subcommands(&row.workload, None, run, &row.holder).contains(&"adopt"))
    };
    let reads = iter(rows.iter_mut().filter(suggests_adopt)).for_each_concurrent(CONCURRENT_READS, |row| async move {
        row.managed_by =
            session.cluster.get_cached(&row.workload).await.ok().flatten().and_then(|view| view.managed_by);
    });
    reads.await;
}
