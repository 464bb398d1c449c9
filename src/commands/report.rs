//! `kubectl kapr report`: a shareable report of recorded runs.

use clap::Args;
use futures::stream::{self, StreamExt as _};

use crate::cli::args::formats;
use crate::cli::args::global::OutputFormat;
use crate::cli::args::prices::PriceFlags;
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::args::selection::{SelectionArgs, one_or_all};
use crate::cli::environment::{self, Stream};
use crate::cli::session::Session;
use crate::cli::ui::printer::document;
use crate::cli::ui::progress;
use crate::cli::ui::streams::print;
use crate::clock::Clock as _;
use crate::cluster::resources::keda::autoscalers;
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::{ConflictingController, WorkloadRef};
use crate::core::record::journal::Record;
use crate::core::record::lease::LeaseHolder;
use crate::core::status::followup::Purpose;
use crate::core::status::next_step::{CurrentState, Next, Observed};
use crate::core::status::report::{LiveWorkload, ReleaseReport, Report, ReportInputs, ReportScope, RunReport};
use crate::core::status::reports::Reports;
use crate::engine::final_check;
use crate::engine::next_step::remedy_facts;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::report;
use crate::render::status::list::StatusRow;
use crate::store::RecordOwner;
use crate::workflows::followup;
use crate::workflows::named_pods::workload_to_show;
use crate::workflows::records::{WorkloadRecord, list_records, none_recorded, read_workload_record};

/// Write a shareable HTML report of recorded runs
///
/// Shows requests before and after, measurements, steps, pods, what was not observed, and how to roll back. Covers the
/// last run, or the one given by --run. Without a workload, covers each workload's last run. The page is
/// self-contained. -o markdown, json and yaml have the same content. Changes nothing.
#[derive(Args, Clone, Debug)]
#[command(after_help = crate::cli::args::examples::REPORT, mut_arg("workload", one_or_all))]
pub struct ReportArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// Report this run instead of the last one
    #[arg(long, value_name = "N")]
    pub run: Option<u32>,
    /// Add charts of usage from Prometheus, and whether lowered values have been enough since their runs or deploys
    #[arg(long)]
    pub verify: bool,
    #[command(flatten)]
    pub prices: PriceFlags,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

/// Maximum workloads read concurrently.
const READ_CONCURRENCY: usize = 8;

pub(crate) async fn run(args: &ReportArgs, session: &Session) -> CommandResult {
    let format = &session.output.output;
    // `Table` is the default of `-o`, which for a report means HTML.
    if *format != OutputFormat::Table {
        formats::validate(format, "report")?;
    }
    followup::validate(args.verify, &args.prometheus)?;
    // The workloads of a namespace share one list of HPAs.
    session.connection.enable_response_cache();
    let is_html = matches!(format, OutputFormat::Table | OutputFormat::Html);
    if is_html && environment::is_terminal(Stream::Stdout) {
        return Err(CommandError::usage("the report is HTML, but stdout is a terminal")
            .hint("write it to a file with `> report.html`, or read it here with `-o markdown`"));
    }
    let mut is_partial = false;
    let read = async {
        if let Some(reference) = workload_to_show(&args.selection, session).await? {
            return workload_report(args, session, &reference).await;
        }
        let listed = list_records(session, args.selection.all_namespaces).await?;
        is_partial = !listed.unread.is_empty();
        multi_workload_report(args, session, listed.items).await
    };
    let report = progress::during(session.mode(), "reading records", None, read).await?;
    let report = Report { not_read: session.connection.failures().summary(), ..report };
    let text = match document(format, || report::json(&report))? {
        Some(text) => text,
        None if is_html => report::html(&report, &session.connection_flags)
            .map_err(|error| CommandError::new(ErrorKind::Unexpected, error))?,
        None => report::markdown(&report, &session.connection_flags),
    };
    print(&text)?;
    Ok(if is_partial { Exit::PartiallyDone } else { Exit::Done })
}

async fn workload_report(args: &ReportArgs, session: &Session, reference: &WorkloadRef) -> CommandResult<Report> {
    let WorkloadRecord { record, holder } = read_workload_record(session, reference).await?;
    if args.verify && args.run.is_none() && record.run.is_none() {
        let owner = RecordOwner::of(&session.workload(reference).await?);
        let releases = release_reports(args, session, &[(owner, &record)]).await?;
        if !releases.is_empty() {
            return Ok(Report {
                releases,
                ..build_report(args, session, ReportScope::Workload, Vec::new(), Vec::new())
            });
        }
    }

    let live = read_live(session, reference, &record).await;
    let next = next_step(session, reference, &record, &holder, &live).await;
    let inputs = ReportInputs { workload: reference, record: &record, holder: &holder, live: &live, next: &next };
    let run_report = RunReport::of(inputs, args.run, session.clock.now())
        .map_err(|recorded_runs| no_run_error(reference, args.run, &recorded_runs))?;
    let runs = verified(args, session, vec![(inputs, run_report)]).await?;
    Ok(build_report(args, session, ReportScope::Workload, runs, Vec::new()))
}

/// The reports, with the results of `--verify` if it is given.
async fn verified(
    args: &ReportArgs,
    session: &Session,
    mut runs: Vec<(ReportInputs<'_>, RunReport)>,
) -> CommandResult<Vec<RunReport>> {
    if args.verify {
        let records = runs
            .iter()
            .map(|(inputs, _)| (owner_of(inputs.workload, inputs.record), inputs.record))
            .collect::<Vec<_>>();
        let followed = followup::read(session, &args.prometheus, &records, Purpose::Charts).await?;
        for ((inputs, run), followed) in runs.iter_mut().zip(followed) {
            if let Some(usage) = &followed.usage {
                run.verify(*inputs, followed.follow_up, usage);
            }
        }
    }
    Ok(runs.into_iter().map(|(_, run)| run).collect())
}

/// The verdicts on workloads that have no run.
async fn release_reports(
    args: &ReportArgs,
    session: &Session,
    records: &[(RecordOwner, &Record)],
) -> CommandResult<Vec<ReleaseReport>> {
    let followed = followup::read(session, &args.prometheus, records, Purpose::Verdicts).await?;
    let reports = records.iter().zip(followed).filter_map(|((owner, _), followed)| {
        Some(ReleaseReport { workload: owner.workload.clone(), follow_up: followed.follow_up? })
    });
    Ok(reports.collect())
}

/// Those of the selection. `rows` has its records, which may have accepted a symptom.
async fn all_release_reports(
    args: &ReportArgs,
    session: &Session,
    rows: &[StatusRow],
) -> CommandResult<Vec<ReleaseReport>> {
    let no_record = Record::default();
    let mut records = Vec::new();
    for owner in
        followup::cut_workloads(session, (!args.selection.all_namespaces).then_some(&session.connection.namespace))
            .await?
    {
        match rows.iter().find(|row| row.uid == owner.uid).map(|row| &row.record) {
            None => records.push((owner, &no_record)),
            Some(Ok(record)) if record.run.is_none() => records.push((owner, record)),
            Some(_) => {}
        }
    }
    release_reports(args, session, &records).await
}

/// The workload that the record's last run was for.
fn owner_of(reference: &WorkloadRef, record: &Record) -> RecordOwner {
    let uid = record.run.as_ref().map_or_default(|run| run.started.workload_uid.clone());
    RecordOwner { workload: reference.clone(), uid }
}

fn no_run_error(reference: &WorkloadRef, run: Option<u32>, recorded_runs: &[u32]) -> CommandError {
    let namespace = &reference.namespace;
    match run {
        Some(run) if !recorded_runs.is_empty() => {
            let recorded_runs = recorded_runs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            CommandError::refused(format!(
                "{reference} in namespace {namespace:?} has no run {run}; recorded runs: {recorded_runs}"
            ))
        }
        _ => CommandError::refused(format!("no run of {reference} in namespace {namespace:?} is recorded"))
            .hint(hint!["`", command("rollout --set requests.cpu=VALUE", reference), "` starts one"]),
    }
}

async fn multi_workload_report(args: &ReportArgs, session: &Session, rows: Vec<StatusRow>) -> CommandResult<Report> {
    if args.run.is_some() {
        return Err(CommandError::usage("--run requires a workload, such as deployment/web"));
    }
    let (mut runs, mut unread) = (Vec::new(), Vec::new());
    let mut records = Vec::new();
    let releases = if args.verify { all_release_reports(args, session, &rows).await? } else { Vec::new() };
    for row in rows {
        match row.record {
            Ok(record) => records.push((row.workload, record, row.holder)),
            Err(reason) => unread.push((row.workload, reason)),
        }
    }
    session.start_pod_informers(records.iter().map(|(workload, ..)| workload));
    let live_workloads = records.iter().map(|(workload, record, _)| read_live(session, workload, record));
    let live_workloads = stream::iter(live_workloads).buffered(READ_CONCURRENCY).collect::<Vec<_>>().await;
    let mut steps = Vec::new();
    for ((workload, record, holder), live) in records.iter().zip(&live_workloads) {
        steps.push(next_step(session, workload, record, holder, live).await);
    }

    for (((workload, record, holder), live), next) in records.iter().zip(&live_workloads).zip(&steps) {
        let inputs = ReportInputs { workload, record, holder, live, next };
        // Adds nothing for a record without a run, such as one with only denied revisions.
        runs.extend(RunReport::of(inputs, None, session.clock.now()).map(|run| (inputs, run)));
    }
    let runs = verified(args, session, runs).await?;
    if runs.is_empty() && unread.is_empty() && releases.is_empty() {
        let refused = CommandError::refused(none_recorded(session, args.selection.all_namespaces));
        return Err(if args.selection.all_namespaces { refused } else { refused.hint("use -A for all namespaces") });
    }
    let namespace = || ReportScope::Namespace(session.connection.namespace.clone());
    let scope = if args.selection.all_namespaces { ReportScope::AllNamespaces } else { namespace() };
    Ok(Report { releases, ..build_report(args, session, scope, runs, unread) })
}

fn build_report(
    args: &ReportArgs,
    session: &Session,
    scope: ReportScope,
    runs: Vec<RunReport>,
    unread: Vec<(WorkloadRef, String)>,
) -> Report {
    let prices = args.prices.prices();
    let context = session.connection.context.clone();
    Report {
        generated_at: session.clock.now(),
        context,
        scope,
        prices,
        runs,
        unread,
        not_read: None,
        releases: Vec::new(),
    }
}

/// The live workload and its pods. A read error is noted in the report and does not fail it.
async fn read_live(session: &Session, reference: &WorkloadRef, record: &Record) -> LiveWorkload {
    match final_check::read_cached(&session.cluster, &owner_of(reference, record)).await {
        Ok(Some((mut workload, pods))) => {
            // Without the permission to list them, added pods count as a person's.
            let hpas = autoscalers(&session.connection.read, reference).await.unwrap_or_default();
            workload.conflicting_controllers.extend(hpas.into_iter().map(ConflictingController::Hpa));
            let pods = pods.into_iter().filter(|pod| workload.owns(pod)).map(|pod| (pod.uid.clone(), pod)).collect();
            LiveWorkload::Present { workload: Box::new(workload), pods }
        }
        Ok(None) => LiveWorkload::Gone,
        Err(error) => LiveWorkload::Unreadable(error.to_string()),
    }
}

async fn next_step(
    session: &Session,
    reference: &WorkloadRef,
    record: &Record,
    holder: &LeaseHolder,
    live: &LiveWorkload,
) -> Next {
    let LiveWorkload::Present { workload, pods } = live else {
        let run = record.run.as_ref().filter(|_| *live != LiveWorkload::Gone);
        return run.map_or_default(|run| Next::of_record(reference, run, holder));
    };

    let now = session.clock.now();
    let persisted = record.seen_persisted(workload, now);
    let record = persisted.as_ref().unwrap_or(record);
    let observed =
        Observed { workload, record, holder, reports: &Reports::default(), server_minor: session.version.minor, now };
    let mut state = CurrentState::of(observed, pods.values());
    let facts = Box::pin(remedy_facts(&session.cluster, &mut state)).await;
    state.next_step(&facts)
}
