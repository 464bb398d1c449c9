//! `kubectl kapr history`: the runs of a cluster, a namespace or a workload, or the details of one run.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::Args;

use crate::cli::args::fleet::ContextsArg;
use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::selection::{SelectionArgs, one_or_all};
use crate::cli::session::{Session, show};
use crate::cli::ui::streams::{print, warn, write_stderr};
use crate::clock::Clock;
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{command, hint};
use crate::core::status::history::{history_entries, run_to_return_to};
use crate::error::{CommandError, CommandResult};
use crate::render::status::history;
use crate::render::status::list::StatusRow;
use crate::render::term::mode::OutputFlag;
use crate::workflows::contexts::show_each;
use crate::workflows::named_pods::workload_to_show;
use crate::workflows::pipeline::Clusters;
use crate::workflows::records::{WorkloadRecord, list_records, none_recorded, read_workload_record};

/// Show the runs of a workload: what changed, who ran it, when, why, and the outcome
///
/// kapr keeps the last ten finished runs, and older runs whose values may still be in use. With --run, shows the old
/// and new values, the step timings and the evidence for a failure. Without a workload, lists all runs in the
/// namespace, newest first. Changes no pod.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("workload", one_or_all))]
pub struct HistoryArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// Show the details of this run
    #[arg(long, value_name = "N")]
    pub run: Option<u32>,
    #[command(flatten)]
    pub contexts_arg: ContextsArg,
}

pub(crate) async fn run(args: &HistoryArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "history")?;
    let Some(reference) = workload_to_show(&args.selection, session).await? else {
        if args.run.is_some() {
            return Err(CommandError::usage("--run requires a workload: specify TYPE/NAME"));
        }
        return list_all_runs(session, args.selection.all_namespaces).await;
    };
    let WorkloadRecord { record, holder } = read_workload_record(session, &reference).await?;
    let now = session.clock.now();
    let mut entries = history_entries(&record, &holder, now);
    if let Some(number) = args.run {
        let recorded_runs = entries.iter().map(|entry| entry.summary.started.run.to_string()).collect::<Vec<_>>();
        entries.retain(|entry| entry.summary.started.run == number);
        if entries.is_empty() {
            let detail = if recorded_runs.is_empty() {
                "none is recorded".to_owned()
            } else {
                format!("recorded runs are {}", recorded_runs.join(", "))
            };
            return Err(CommandError::refused(format!("{reference} has no run {number}: {detail}")));
        }
    }
    let text = |wide: bool, columns| match (args.run, entries.first()) {
        (_, None) => {
            write_stderr(&format!("no run of {reference} is recorded\n"));
            String::new()
        }
        (Some(_), Some(entry)) => {
            let columns = if wide { usize::MAX } else { columns };
            history::detail(&reference, entry, &record, wide, columns, now)
        }
        (None, Some(_)) => session.output.apply_no_headers(history::table(&entries, wide, columns, now)),
    };
    let exit =
        show(session, || history::json(session.connection.context.as_deref(), &reference, &entries, &record), text)?;

    let is_for_person = session.mode().output == OutputFlag::Text && !session.output.no_headers;
    if let Some(number) = run_to_return_to(&record).filter(|_| is_for_person && args.run.is_none()) {
        session
            .suggest(hint!["to go back: ", command("rollback", &reference).with_flags(&format!(" --to-run {number}"))]);
    }
    Ok(exit)
}

/// Lists every run in the selected namespaces. An unreadable record only causes a warning.
async fn list_all_runs(session: &Session, all_namespaces: bool) -> CommandResult {
    let listed = list_records(session, all_namespaces).await?;
    let is_partial = !listed.unread.is_empty();
    let (now, mut records, mut runs) = (session.clock.now(), BTreeMap::new(), Vec::new());
    for StatusRow { workload, record, holder, .. } in listed.items {
        match record {
            Ok(record) => {
                let entries = history_entries(&record, &holder, now);
                runs.extend(entries.into_iter().map(|entry| (workload.clone(), entry)));
                records.insert(workload, record);
            }
            Err(reason) => {
                warn(&[format!("the record of {} cannot be read: {reason}", workload.label(all_namespaces))]);
            }
        }
    }
    runs.sort_by_key(|(_, entry)| Reverse(entry.summary.at));
    let context = session.connection.context.as_deref();
    let table = |wide, columns| {
        if runs.is_empty() {
            write_stderr(&format!("{}\n", none_recorded(session, all_namespaces)));
            return String::new();
        }
        session.output.apply_no_headers(history::table_of_all(&runs, all_namespaces, wide, columns, now))
    };
    show(session, || history::json_of_all(context, &runs, &records), table)?;
    Ok(if is_partial { Exit::PartiallyDone } else { Exit::Done })
}

pub(crate) async fn run_in_contexts(args: &HistoryArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    let clusters = Clusters::connect_contexts(&args.contexts_arg.named(), kube, output, "history").await?;
    let show = async |session: &Session| {
        if let "table" | "wide" = session.output.output.name() {
            print(&format!("context {}\n", session.connection.context.as_deref().unwrap_or("none")))?;
        }
        run(args, session).await
    };
    show_each(&clusters, show).await
}
