//! `kubectl kapr status`: the lease holder, run and pod resources of a workload, or a list of all workloads.

mod detached;
mod evictions;
mod findings;
mod list;
mod screen;
pub(crate) mod watch;

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use futures::stream::{StreamExt as _, iter};

use crate::cli::args::fleet::ContextsArg;
use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags, OutputFormat};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::args::workload::{full_name, parse_in_file};
use crate::cli::session::{CONCURRENT_READS, Session, show};
use crate::cli::ui::streams::{stdout_columns, write_stderr};
use crate::clock::Clock;
use crate::cluster::resources::inventory::Inventory;
use crate::core::base::exit::Exit;
use crate::core::eviction::pending::PendingEviction;
use crate::core::model::pod::PodView;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::Record;
use crate::core::record::lease::LeaseHolder;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::status::followup::FollowUp;
use crate::core::status::next_step::{CurrentState, Next, Observed};
use crate::core::status::overview::SortBy;
use crate::core::status::remedy::RemedyFacts;
use crate::core::status::reports::Reports;
use crate::core::status::{Status, scheduled_check_exit};
use crate::engine::final_check::read_cached;
use crate::error::{CommandError, CommandResult};
use crate::render::followup as verdicts;
use crate::render::followup::Row;
use crate::render::status::list::StatusRow;
use crate::render::status::workload::{self, StatusView};
use crate::render::status::{json, list as runs};
use crate::render::term::text::plural;
use crate::store::RecordOwner;
use crate::workflows::contexts::show_each;
use crate::workflows::followup;
use crate::workflows::named_pods::workload_to_show;
use crate::workflows::pipeline::Clusters;
use crate::workflows::records::{new_row, none_recorded, not_found};

/// Show what workloads use, what is wrong, and what kapr has resized
///
/// Without a name, lists the workloads of the namespace, those in trouble first. With a name, shows the worst problem
/// first, and lists each pod's readiness, restarts, last termination, usage, requests and limits. pod/NAME shows the
/// workload of that pod. Usage comes from the metrics API, as for `kubectl top`. Changes no pod.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = crate::cli::args::examples::STATUS, mut_arg("selector", |arg| arg.conflicts_with("watch")), mut_arg("workload", |arg| arg.help("The workloads, as [NAMESPACE/]TYPE/NAME or TYPE NAME; defaults to all in the namespace")))]
pub struct StatusArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// Watch for changes until the run ends
    #[arg(short, long)]
    pub watch: bool,
    /// Sort the list by the usage of the busiest pod, instead of by trouble and unused requests
    #[arg(long, value_name = "RESOURCE", conflicts_with = "watch")]
    pub sort_by: Option<SortKey>,
    /// Check in Prometheus for throttling, and whether lowered values have been enough since their runs or deploys
    #[arg(long, conflicts_with = "watch")]
    pub verify: bool,
    /// Exit with 10 if a run needs attention; with =all, also if any workload is in trouble
    ///
    /// A run needs attention if it is unfinished, or if its workload is unhealthy with the run's values, has lost those
    /// values, or has regressed after a decrease. A stalled `evict --surge` counts too, and with --verify, so does a
    /// decrease that is Suspect or Unchecked.
    #[arg(long, value_name = "WHAT", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "runs", hide_possible_values = true, conflicts_with = "watch")]
    pub exit_code: Option<ExitScope>,
    #[command(flatten)]
    pub contexts_arg: ContextsArg,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub enum SortKey {
    Cpu,
    Memory,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitScope {
    Runs,
    All,
}

impl From<SortKey> for SortBy {
    fn from(key: SortKey) -> Self {
        match key {
            SortKey::Cpu => Self::Cpu,
            SortKey::Memory => Self::Memory,
        }
    }
}

impl StatusArgs {
    fn exits_on_trouble(&self) -> bool {
        self.exit_code == Some(ExitScope::All)
    }

    /// Whether the output is a list, which several names select from.
    fn is_list(&self) -> CommandResult<bool> {
        let words = &self.selection.workload;
        let names_several = words.len() > 2 || (words.len() == 2 && words[0].contains('/'));
        if self.watch && names_several {
            return Err(CommandError::usage("-w follows one workload, or all runs of the namespace"));
        }
        Ok(names_several || (words.is_empty() && !self.watch))
    }
}

pub(crate) async fn run(args: &StatusArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "status")?;
    followup::validate(args.verify, &args.prometheus)?;
    let is_csv = session.output.output == OutputFormat::Csv;
    if is_csv && args.watch {
        return Err(CommandError::usage("-w cannot be used with -o csv"));
    }
    if is_csv || args.is_list()? {
        return list::list(args, std::slice::from_ref(session)).await;
    }
    let Some(reference) = named_workload(args, session).await? else {
        return watch::watch_records(session, args.selection.all_namespaces).await;
    };

    let reader = session.status_reader();
    let Some(workload) = session.find_workload(&reference).await? else {
        let deleted = reader.get_deleted(&reference).await?;
        let Some(status) = deleted else { return Err(not_found(session, &reference).await) };
        return print_status(args, session, &status, None, &[], &[]);
    };
    let workload = session.cluster.with_jobs(workload).await?;
    let mut status = Box::pin(reader.read(&workload)).await?;
    if args.watch && status.record.active().is_some() {
        return watch::watch_workload(session, workload).await;
    }
    let mut pending = evictions::list(session, Some(&reference.namespace)).await;
    pending.retain(|eviction| status.pods.iter().any(|pod| pod.uid == eviction.pod.uid));
    let mut detached = detached::list(session, Some(&reference.namespace)).await;
    detached.retain(|pod| pod.workload == reference);
    let mut follow_up = None;
    if args.verify {
        let records = [(RecordOwner::of(&workload), &*status.record)];
        let mut followed = findings::read_follow_ups(args, session, &records).await?;
        follow_up = followed.pop().and_then(|followed| followed.follow_up);
    }
    Box::pin(diagnose(args, session, &mut status, &workload)).await?;
    let needs_attention = follow_up.as_ref().is_some_and(FollowUp::needs_attention);
    if needs_attention && status.record.active().is_none() && status.fix().is_none() {
        // The follow-up check has the undo, and the values must not be kept.
        status.next = Next::default();
    }
    let exit = print_status(args, session, &status, follow_up.as_ref(), &pending, &detached)?;
    if args.exits_on_trouble() && args.verify && !status.reports.is_verified {
        return Ok(exit.max(Exit::PartiallyDone));
    }

    let is_in_trouble = args.exits_on_trouble() && status.troubles.iter().any(|trouble| trouble.kind.is_trouble());
    Ok(if is_in_trouble || (args.exit_code.is_some() && needs_attention) {
        exit.max(Exit::ChangesPending)
    } else {
        exit
    })
}

/// Unlike other commands, it also shows a `CronJob`.
async fn named_workload(args: &StatusArgs, session: &Session) -> CommandResult<Option<WorkloadRef>> {
    match parse_in_file(&args.selection.workload, &session.connection.namespace).as_deref() {
        Ok([only]) => Ok(Some(only.clone())),
        _ => workload_to_show(&args.selection, session).await,
    }
}

async fn diagnose(
    args: &StatusArgs,
    session: &Session,
    status: &mut Status,
    workload: &WorkloadView,
) -> CommandResult<()> {
    if args.verify {
        let throttling = findings::read_throttling(args, session, &[(&workload.reference, status.pod_views())]).await?;
        session.warn(throttling.gap.as_slice());
        session.warn(throttling.memory_gap.as_slice());
        status.reports = throttling.added_to(std::mem::take(&mut status.reports), &workload.reference);
    }
    Box::pin(session.status_reader().diagnose(status, workload)).await;
    findings::check_raise(session, status).await
}

/// Prints the status in the requested format.
fn print_status(
    args: &StatusArgs,
    session: &Session,
    status: &Status,
    follow_up: Option<&FollowUp>,
    pending: &[PendingEviction],
    detached: &[detached::DetachedPod],
) -> CommandResult {
    let view = StatusView {
        follow_up,
        context: session.connection.context.as_deref(),
        status,
        now: session.clock.now(),
        flags: &session.connection_flags,
    };
    let text = |wide, columns| {
        if matches!(session.output.output, OutputFormat::Name) {
            return name_line(&status.workload);
        }
        let row = follow_up.map(|follow_up| Row { context: None, workload: &status.workload, follow_up });
        let text = with_verdicts(workload::table(&view, wide, columns), args, session, Vec::from_iter(row), columns);
        let text = detached::add_to_text(text, session, detached, columns);
        evictions::add_to_text(text, session, pending, false, columns)
    };
    let document = || {
        let mut document = evictions::add_to_document(json::json(&view), pending);
        if let Some(follow_up) = follow_up {
            document.fields["followUp"] = verdicts::json(follow_up);
        }
        detached::add_to_document(document, detached)
    };
    show(session, document, text)?;

    let exit = scheduled_check_exit(&status.record, &status.final_check).max(detached::exit(detached));
    Ok(if args.exit_code.is_some() { exit } else { Exit::Done })
}

/// Appends the section of `--verify`, except to output that is meant for scripts.
fn with_verdicts(text: String, args: &StatusArgs, session: &Session, rows: Vec<Row<'_>>, columns: usize) -> String {
    if !args.verify || session.output.no_headers || text.is_empty() {
        return text;
    }
    format!(
        "{text}\n{}",
        verdicts::section(rows, args.selection.shows_namespaces(), &session.connection_flags, columns)
    )
}

fn name_line(workload: &WorkloadRef) -> String {
    format!("{}\n", full_name(workload))
}

/// Adds the follow-up check, and a row for each workload that has a cut and no record.
async fn verify(
    args: &StatusArgs,
    session: &Session,
    namespace: Option<&str>,
    rows: &mut Vec<StatusRow>,
) -> CommandResult<()> {
    let recorded = rows.iter().map(|row| row.uid.clone()).collect::<BTreeSet<_>>();
    for owner in followup::cut_workloads(session, namespace).await? {
        if !recorded.contains(&owner.uid) {
            rows.push(new_row(owner, Ok(Record::default()), LeaseHolder::Vacant));
        }
    }

    let records = rows.iter().filter_map(|row| Some((owner_of(row), row.record.as_ref().ok()?))).collect::<Vec<_>>();
    let followed = findings::read_follow_ups(args, session, &records).await?;
    for (row, followed) in rows.iter_mut().filter(|row| row.record.is_ok()).zip(followed) {
        row.follow_up = followed.follow_up;
    }

    rows.retain(|row| row.follow_up.is_some() || recorded.contains(&row.uid));
    rows.sort_by(|a, b| a.workload.cmp(&b.workload));
    Ok(())
}

fn owner_of(row: &StatusRow) -> RecordOwner {
    RecordOwner { workload: row.workload.clone(), uid: row.uid.clone() }
}

fn table_or_notice(session: &Session, rows: &[StatusRow], all_namespaces: bool) -> String {
    if rows.is_empty() {
        write_stderr(&format!("{}\n", none_recorded(session, all_namespaces)));
        session.suggest(hint!["to see the pods of a workload: ", Suggestion::kapr("status").operand("TYPE/NAME")]);
        return String::new();
    }
    table(session, rows, all_namespaces)
}

fn table(session: &Session, rows: &[StatusRow], all_namespaces: bool) -> String {
    let wide = session.output.output.name() == "wide";
    session.output.apply_no_headers(runs::table(rows, all_namespaces, wide, stdout_columns(), session.clock.now()))
}

/// Compares each row that has a run with its workload and pods. Those that the inventory lacks are read.
async fn read_present(session: &Session, rows: &mut [StatusRow], inventory: Option<&Inventory>) {
    let mut unlisted = Vec::new();
    for row in rows.iter_mut().filter(|row| row.record.as_ref().is_ok_and(|record| record.run.is_some())) {
        match inventory.and_then(|inventory| inventory.workloads.get(&row.uid)) {
            Some(listed) => {
                let reports = inventory.map_or_default(|inventory| inventory.reports.of(&row.workload));
                compare(row, &listed.view, &listed.pods, &reports, session);
            }
            None => unlisted.push(row),
        }
    }

    session.start_pod_informers(unlisted.iter().map(|row| &row.workload));
    let reads = iter(unlisted).for_each_concurrent(CONCURRENT_READS, |row| async move {
        match read_cached(&session.cluster, &owner_of(row)).await {
            Ok(Some((workload, pods))) => compare(row, &workload, &pods, &Reports::default(), session),
            Ok(None) => row.final_check = Some(FinalCheck::WorkloadGone),
            Err(error) => row.final_check = Some(FinalCheck::Unknown { reason: error.to_string() }),
        }
    });
    reads.await;
}

fn compare(row: &mut StatusRow, workload: &WorkloadView, pods: &[PodView], reports: &Reports, session: &Session) {
    let Ok(record) = &mut row.record else { return };
    let now = session.clock.now();
    if let Some(persisted) = record.seen_persisted(workload, now) {
        *record = persisted;
    }

    let observed =
        Observed { workload, record, holder: &row.holder, reports, server_minor: session.version.minor, now };
    let state = CurrentState::of(observed, pods);
    row.next = Some(state.next_step(&RemedyFacts::default()));
    row.final_check = Some(state.check);
}

/// The warning for rows whose workload or pods could not be read.
fn record_only_warning(rows: &[StatusRow]) -> Option<String> {
    let mut reasons = rows.iter().filter_map(|row| match &row.final_check {
        Some(FinalCheck::Unknown { reason }) => Some(reason),
        _ => None,
    });
    let first = reasons.next()?;
    let workloads = plural(1 + reasons.count(), "workload");
    Some(format!("the list shows only the record for {workloads}, not the current pods: {first}"))
}

pub(crate) async fn run_in_contexts(args: &StatusArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    if args.watch {
        return Err(CommandError::usage("-w follows one cluster at a time: use --context"));
    }
    let clusters = Clusters::connect_contexts(&args.contexts_arg.named(), kube, output, "status").await?;
    if args.is_list()? || output.output == OutputFormat::Csv {
        let exit = list::list(args, &clusters.sessions).await?;
        return Ok(if clusters.is_partial { exit.max(Exit::PartiallyDone) } else { exit });
    }
    show_each(&clusters, async |session| run(args, session).await).await
}
