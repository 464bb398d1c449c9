//! `kubectl kapr status -w`: watches a run that another process drives, using the same reporters as `rollout`. Without
//! a workload, polls the list of records.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use crate::cli::args::global::OutputFormat;
use crate::cli::environment::{self, Stream};
use crate::cli::session::Session;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::streams::{print, warn, write_stderr};
use crate::cli::ui::{printer, signals};
use crate::core::base::exit::Exit;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::status::Status;
use crate::core::status::watch::{RunWatcher, WatchedWorkload};
use crate::error::{CommandError, CommandResult};
use crate::render::format::document::Document;
use crate::render::status::workload::StatusView;
use crate::render::status::{json, list};
use crate::render::term::mode::Progress;
use crate::render::term::text::{sanitize, sanitize_json};
use crate::render::{Streams, reporter};

/// How often the records are listed.
const LIST_INTERVAL: Duration = Duration::from_secs(2);

/// How often the list reads the pods of a workload whose record has not changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Watches one workload until its run ends.
pub(crate) async fn watch_workload(session: &Session, workload: WorkloadView) -> CommandResult {
    match session.output.output {
        OutputFormat::Table | OutputFormat::Wide => watch_as_events(session, workload).await,
        _ => watch_as_documents(session, workload).await,
    }
}

/// One change of a workload, in any format other than a table.
fn format_change(format: &OutputFormat, workload: &WorkloadRef, document: Document<'_>) -> CommandResult<String> {
    let document = printer::with_failures(document);
    Ok(match format {
        OutputFormat::Name => super::name_line(workload),
        OutputFormat::Json => sanitize_json(&document.to_compact_json()).into_owned(),
        OutputFormat::Yaml => format!("---\n{}", printer::yaml(&document)?),
        _ => printer::document(format, || document)?.unwrap_or_default(),
    })
}

/// One document for each change.
async fn watch_as_documents(session: &Session, workload: WorkloadView) -> CommandResult {
    let context = session.connection.context.as_deref();
    let mut last_digest = None;
    let mut print_error = None;
    let mut show = |status: &Status, now: Timestamp, _: Option<&WorkloadView>| {
        let view = StatusView { follow_up: None, context, status, now, flags: &session.connection_flags };
        let mut compared = json::json(&view);
        // A lease renewal is not a change.
        compared.fields["holder"]["renewedAt"] = Value::Null;
        let digest = Sha256::digest(compared.to_compact_json());
        if last_digest.replace(digest) != Some(digest) {
            let text = format_change(&session.output.output, &status.workload, json::json(&view));
            if let Err(error) = text.and_then(|text| print(&text)) {
                print_error = Some(error);
                return ControlFlow::Break(());
            }
        }
        if status.record.active().is_none() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let ended = until_interrupt(Box::pin(session.status_reader().watch(workload, &mut show))).await?;
    print_error.map_or(Ok(ended), Err)
}

/// Shows the same view as the process that drives the run.
async fn watch_as_events(session: &Session, workload: WorkloadView) -> CommandResult {
    let screen = screen(session);
    let mut watched = WatchedWorkload {
        workload: workload.reference.clone(),
        context: session.connection.context.clone(),
        template: workload.template.clone(),
    };
    let mut watcher = RunWatcher::default();
    let mut gone_reason = None;
    let mut show = |status: &Status, now: Timestamp, workload: Option<&WorkloadView>| {
        if let Some(workload) = workload {
            watched.template.clone_from(&workload.template);
        }
        let (Some(run), Some(inspection)) = (&status.record.run, &status.inspection) else {
            gone_reason = Some(status.gone.clone().unwrap_or_else(|| "the record is gone".to_owned()));
            return ControlFlow::Break(());
        };
        for (at, event) in watcher.events_since_last(&watched, run, inspection, status.result.as_ref(), now) {
            screen.event(at, &event);
        }
        if watcher.is_over() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    let ended = screen.during(until_interrupt(Box::pin(session.status_reader().watch(workload, &mut show)))).await;
    let finished = screen.finish();
    if let Some(reason) = gone_reason {
        write_stderr(&format!("{}\n", sanitize(&reason)));
    }
    let exit = ended?;
    finished?;
    Ok(exit)
}

/// A live view if stdout is a terminal; otherwise one line per change on stdout.
fn screen(session: &Session) -> Screen {
    let mut mode = session.mode();
    let mut streams = Streams { watching: true, ..session.streams() };
    if mode.progress == Progress::Plain
        || (mode.progress == Progress::Live && !environment::is_terminal(Stream::Stdout))
    {
        mode.progress = Progress::Plain;
        streams.stderr = environment::current().stdout();
    }
    Screen::new(reporter(mode, streams), session.clock.clone())
}

/// Runs `watching` until it ends or a signal arrives. A watch holds no lease, so it needs no cleanup.
async fn until_interrupt(watching: impl Future<Output = Result<(), impl Into<CommandError>>>) -> CommandResult {
    let signals = signals::current()?;
    tokio::select! {
        ended = watching => ended.map(|()| Exit::Done).map_err(Into::into),
        signal = signals.first() => Ok(Exit::from_signal(signal)),
    }
}

/// Lists the records of one or all namespaces, then prints each one that changes.
pub(crate) async fn watch_records(session: &Session, all_namespaces: bool) -> CommandResult {
    until_interrupt(print_changed_records(session, all_namespaces)).await
}

/// Returns only on an error.
async fn print_changed_records(session: &Session, all_namespaces: bool) -> CommandResult<()> {
    let (mut recorded, mut printed, mut is_first_list) = (BTreeMap::new(), BTreeMap::new(), true);
    let mut rechecked_at = Instant::now();
    loop {
        if rechecked_at.elapsed() >= RECHECK_INTERVAL {
            recorded.clear();
            rechecked_at = Instant::now();
        }
        let needs_header = printed.is_empty();
        let mut rows = crate::workflows::records::list_records_in(
            session,
            (!all_namespaces).then_some(&session.connection.namespace),
        )
        .await?;
        retain_changed(&mut rows, &mut recorded);
        super::read_present(session, &mut rows, None).await;
        retain_changed(&mut rows, &mut printed);
        warn(&Vec::from_iter(super::record_only_warning(&rows).filter(|_| needs_header)));
        if !rows.is_empty() {
            print(&format_rows(session, &rows, all_namespaces, needs_header)?)?;
        } else if is_first_list {
            let none_recorded = crate::workflows::records::none_recorded(session, all_namespaces);
            write_stderr(&format!("{none_recorded}; waiting for one (Ctrl-C to stop)\n"));
        }
        is_first_list = false;
        tokio::time::sleep(LIST_INTERVAL).await;
    }
}

/// Keeps the rows that differ from those in `seen`, and updates it.
fn retain_changed(rows: &mut Vec<list::StatusRow>, seen: &mut BTreeMap<WorkloadRef, Value>) {
    rows.retain(|row| {
        let value = list::item(row);
        seen.insert(row.workload.clone(), value.clone()) != Some(value)
    });
}

fn format_rows(
    session: &Session,
    rows: &[list::StatusRow],
    all_namespaces: bool,
    needs_header: bool,
) -> CommandResult<String> {
    let format = &session.output.output;
    if !matches!(format, OutputFormat::Table | OutputFormat::Wide) {
        return rows.iter().map(|row| format_change(format, &row.workload, list::item(row).into())).collect();
    }
    let table = super::table(session, rows, all_namespaces);
    let strips_header = !needs_header && !session.output.no_headers;
    Ok(if strips_header { table.split_inclusive('\n').skip(1).collect() } else { table })
}
