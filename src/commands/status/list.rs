//! `status` without a single name: the workloads of one or more clusters, and their runs.

use std::collections::BTreeMap;

use futures::future::join_all;
use jiff::Timestamp;

use super::findings::{Throttling, read_throttling};
use super::{StatusArgs, detached, evictions, read_present, record_only_warning, verify};
use crate::cli::args::formats;
use crate::cli::args::global::OutputFormat;
use crate::cli::args::workload::parse_in_file;
use crate::cli::session::{Session, show};
use crate::cli::ui::progress;
use crate::cli::ui::streams::{print, warn};
use crate::clock::Clock as _;
use crate::cluster::resources::inventory::{Inventory, ListedWorkload};
use crate::core::base::exit::Exit;
use crate::core::eviction::pending::PendingEviction;
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Record;
use crate::core::status::overview::{ContainerOverview, WorkloadOverview};
use crate::core::status::reports::Reports;
use crate::core::status::trouble::Subject;
use crate::error::{CommandError, CommandResult};
use crate::render::followup::symptom;
use crate::render::status::list::{self, StatusRow};
use crate::render::status::overview::Overview;
use crate::workflows::contexts::{combined_exit, warn_failed};
use crate::workflows::followup;
use crate::workflows::records::list_records_in;
use crate::workflows::selection::{Listed, list_selected, require_namespace};

#[derive(Default)]
pub(super) struct Listing {
    /// `None` if the user may not list workloads, or the output has only runs.
    pub overview: Option<Overview>,
    pub runs: Vec<StatusRow>,
    pub pending: Vec<PendingEviction>,
    pub detached: Vec<detached::DetachedPod>,
    /// What fails the command, after the rest is shown.
    failure: Option<CommandError>,
    /// A namespace could not be read.
    is_partial: bool,
    /// With `--exit-code=all`.
    has_trouble: bool,
    /// A Job may be in trouble too.
    lacks_jobs: bool,
}

pub(super) async fn list(args: &StatusArgs, sessions: &[Session]) -> CommandResult {
    // All sessions have the same output flags.
    let first = &sessions[0];
    formats::validate(&first.output.output, "status")?;
    followup::validate(args.verify, &args.prometheus)?;

    let reads = join_all(sessions.iter().map(|session| Box::pin(Listing::read(args, session))));
    let results = progress::during(first.mode(), "reading workloads", None, reads).await;
    let mut all = Listing::default();
    let mut failed = Vec::new();
    for (session, result) in sessions.iter().zip(results) {
        let mut listing = result.unwrap_or_else(|error| Listing { failure: Some(error), ..Listing::default() });
        if let Some(error) = listing.failure.take() {
            if sessions.len() > 1 {
                warn_failed(session, &error);
            }
            failed.push(error);
        }
        all.add(listing, session.connection.context.as_ref().filter(|_| args.contexts_arg.contexts.len() > 1));
    }
    if let Some((overview, key)) = all.overview.as_mut().zip(args.sort_by) {
        overview.sort_by(key.into());
    }
    warn(&Vec::from_iter(record_only_warning(&all.runs)));

    let exit = combined_exit(failed, sessions).map(|exit| if all.is_partial { Exit::PartiallyDone } else { exit });
    if first.output.output == OutputFormat::Csv {
        all.print_csv(first, exit.is_ok())?;
    } else if exit.is_ok() || all.overview.is_some() || !all.runs.is_empty() {
        show(first, || all.document(exit.is_ok()), |wide, columns| all.text(args, first, wide, columns))?;
    }
    let exits = all.runs.iter().map(StatusRow::exit).chain([detached::exit(&all.detached)]);
    let exits = exits.chain(all.has_trouble.then_some(Exit::ChangesPending));
    let exit = exits.filter(|_| args.exit_code.is_some()).fold(exit?, Exit::max);
    Ok(if exit == Exit::Done && all.lacks_jobs { Exit::PartiallyDone } else { exit })
}

impl Listing {
    async fn read(args: &StatusArgs, session: &Session) -> CommandResult<Self> {
        let all_namespaces = args.selection.all_namespaces;
        let read = async |namespace: Option<&str>| {
            let mut listing = Self::read_in(args, session, namespace).await?;
            let shows_nothing = all_namespaces && listing.overview.is_none();
            let denial = listing.failure.take_if(|error| shows_nothing && error.is_forbidden());
            denial.map_or(Ok(vec![listing]), Err)
        };
        let Listed { items, unread } = list_selected(&args.selection, session, read).await?;

        let mut all = Self { is_partial: !unread.is_empty(), ..Self::default() };
        for mut listing in items {
            match listing.failure.take() {
                Some(error) if all.failure.is_some() => warn(&[format!("{:#}", error.error)]),
                failure => all.failure = all.failure.or(failure),
            }
            all.add(listing, None);
        }
        Ok(all)
    }

    async fn read_in(args: &StatusArgs, session: &Session, namespace: Option<&str>) -> CommandResult<Self> {
        let mut names = parse_in_file(&args.selection.workload, &session.connection.namespace)?;
        names.retain(|name| namespace == Some(&name.namespace));
        let format = &session.output.output;
        let has_only_runs =
            (session.output.no_headers && *format != OutputFormat::Csv) || *format == OutputFormat::Name;
        let (records, inventory, pending, detached) = tokio::join!(
            list_records_in(session, namespace),
            Box::pin(read_inventory(args, session, namespace)),
            Box::pin(evictions::list(session, namespace)),
            Box::pin(detached::list(session, namespace)),
        );
        let mut inventory = inventory?;
        let mut listing = Self { pending, detached, ..Self::default() };
        match records {
            Ok(runs) => listing.runs = runs,
            Err(error) => listing.failure = Some(error),
        }

        if listing.failure.is_none() {
            if listing.runs.is_empty()
                && inventory.as_ref().is_none_or(|inventory| inventory.workloads.is_empty())
                && args.exit_code.is_some()
                && !args.selection.shows_namespaces()
            {
                // A scheduled check of a misspelled namespace would pass forever.
                require_namespace(session).await?;
            }
            if args.verify {
                verify(args, session, namespace, &mut listing.runs).await?;
            }
        }
        if let Some(inventory) = &mut inventory {
            inventory.group_jobs(&names);
        }
        if args.selection.selector.is_some() || !names.is_empty() {
            listing.select(&names, inventory.as_mut(), session).await;
        }
        read_present(session, &mut listing.runs, inventory.as_ref()).await;

        if let Some(inventory) = inventory.filter(|_| !has_only_runs || args.exits_on_trouble()) {
            let overview = overview(args, session, &inventory, &mut listing.runs, &names).await?;
            if args.exits_on_trouble() {
                listing.has_trouble = overview.in_trouble().next().is_some() || !overview.others_in_trouble.is_empty();
                listing.is_partial = inventory.error.is_some() || overview.has_failed_query;
                listing.lacks_jobs = inventory.lacks_jobs;
            }
            listing.overview = (!has_only_runs).then_some(overview);
        }
        Ok(listing)
    }

    /// Keeps what belongs to the named workloads, or without names to those of the inventory.
    async fn select(&mut self, names: &[WorkloadRef], inventory: Option<&mut Inventory>, session: &Session) {
        let mut listed = Vec::new();
        if let Some(Inventory { workloads, other_pods, .. }) = inventory {
            other_pods.clear();
            workloads.retain(|_, one| names.is_empty() || names.contains(&one.view.reference));
            self.pending
                .retain(|eviction| workloads.values().flat_map(|one| &one.pods).any(|pod| pod.uid == eviction.pod.uid));
            let jobs = workloads.values().flat_map(|one| &one.jobs);
            listed.extend(workloads.values().chain(jobs).map(|one| one.view.reference.clone()));
        }
        self.runs.retain(|row| names.contains(&row.workload) || listed.contains(&row.workload));
        self.detached.retain(|pod| names.contains(&pod.workload) || listed.contains(&pod.workload));

        for name in names.iter().filter(|name| !listed.contains(name)) {
            match session.workload(name).await {
                Ok(_) => {
                    session.suggest(hint![format!("{name} is not in the list; to see it: "), command("status", name)]);
                }
                Err(error) if self.failure.is_some() => warn(&[format!("{:#}", error.error)]),
                Err(error) => self.failure = Some(error),
            }
        }
    }

    fn add(&mut self, other: Self, context: Option<&String>) {
        self.runs.extend(other.runs.into_iter().map(|row| StatusRow { context: context.cloned(), ..row }));
        self.pending
            .extend(other.pending.into_iter().map(|item| PendingEviction { context: context.cloned(), ..item }));
        self.detached.extend(other.detached);
        self.is_partial |= other.is_partial;
        self.lacks_jobs |= other.lacks_jobs;
        self.has_trouble |= other.has_trouble;

        let Some(mut overview) = other.overview else { return };
        if let Some(context) = context {
            overview.rows.iter_mut().for_each(|row| row.set_context(context));
            overview.notes.iter_mut().for_each(|note| *note = format!("context {context}: {note}"));
        }
        self.overview.get_or_insert_default().add(overview);
    }

    fn print_csv(&self, session: &Session, has_succeeded: bool) -> CommandResult<()> {
        let Some(overview) = &self.overview else {
            let refusal = CommandError::refused("-o csv needs the list of workloads and pods, which cannot be read");
            return if has_succeeded {
                Err(refusal.hint("`check` says which permissions are missing"))
            } else {
                Ok(())
            };
        };
        warn(&overview.notes);
        print(&overview.csv(!session.output.no_headers))
    }

    fn document(&self, is_complete: bool) -> crate::render::format::document::Document<'_> {
        let mut fields = list::json(&self.runs);
        if let Some(overview) = &self.overview {
            overview.add_to_json(&mut fields);
        }
        // Runs that could not be read are not the same as none.
        if !is_complete && self.runs.is_empty() {
            fields["items"].take();
        }
        detached::add_to_document(evictions::add_to_document(fields, &self.pending), &self.detached)
    }
}

/// `None` if no workload can be listed. That fails the command if it would hide runs from `-l`, or trouble from
/// `--exit-code=all`.
async fn read_inventory(
    args: &StatusArgs,
    session: &Session,
    namespace: Option<&str>,
) -> CommandResult<Option<Inventory>> {
    let selector = args.selection.selector.as_deref();
    let error = match session.cluster.inventory(namespace, selector.unwrap_or_default(), session.clock.now()).await {
        Ok(Inventory { error: Some(error), workloads, .. }) if workloads.is_empty() || selector.is_some() => error,
        Ok(inventory) => return Ok(Some(inventory)),
        Err(error) => error,
    };

    if selector.is_some() || args.exits_on_trouble() { Err(error.into()) } else { Ok(None) }
}

async fn overview(
    args: &StatusArgs,
    session: &Session,
    inventory: &Inventory,
    runs: &mut [StatusRow],
    names: &[WorkloadRef],
) -> CommandResult<Overview> {
    let mut throttling = Throttling::default();
    if args.verify {
        let workloads = inventory.workloads.values().map(|one| (&one.view.reference, one.pods.iter().collect()));
        throttling = Box::pin(read_throttling(args, session, &workloads.collect::<Vec<_>>())).await?;

        // The next steps depend on what was measured.
        for run in runs.iter_mut().filter(|run| run.has_run()) {
            let Some(listed) = inventory.workloads.get(&run.uid) else { continue };
            let reports = throttling.added_to(inventory.reports.of(&run.workload), &run.workload);
            super::compare(run, &listed.view, &listed.pods, &reports, session);
        }
    }

    let now = session.clock.now();
    let no_record = Record::default();
    let runs = runs.iter().map(|row| (&row.uid, row)).collect::<BTreeMap<_, _>>();
    let mut overview = Overview {
        lacks_throttling: !args.verify || throttling.gap.is_some(),
        has_failed_query: args.verify && !throttling.was_read,
        ..Overview::default()
    };
    for listed in inventory.workloads.values() {
        let ListedWorkload { view, pods, .. } = listed;
        let reports = throttling.added_to(inventory.reports.of(&view.reference), &view.reference);

        let mut row = workload_row(listed, &runs, &reports, now);
        for job in listed.open_jobs() {
            let job_row = workload_row(job, &runs, &inventory.reports.of(&job.view.reference), now);
            row.jobs.extend(Some(job_row).filter(|row| !row.has_finished(&job.view)));
        }
        if session.output.output == OutputFormat::Csv {
            row.containers = ContainerOverview::all(view, pods);
        }
        overview.rows.extend(Some(row).filter(|row| !row.has_finished(view) || names.contains(&row.workload)));
    }

    for pod in &inventory.other_pods {
        let subject = Subject { workload: None, pods: &[&pod.view], reports: &Reports::default(), now };
        let is_in_trouble = !subject.troubles(&no_record, &[]).is_empty();
        overview.other_pods += usize::from(is_in_trouble || pod.view.is_live());
        overview.others_in_trouble.extend(is_in_trouble.then(|| format!("{}/{}", pod.namespace, pod.view.name)));
    }

    overview.notes.extend(inventory.no_usage.iter().filter(|reason| !reason.is_failed_read()).map(ToString::to_string));
    overview.notes.extend(throttling.gap.or(throttling.memory_gap));
    Ok(overview)
}

/// `runs` are by the UID of their workload.
fn workload_row(
    listed: &ListedWorkload,
    runs: &BTreeMap<&String, &StatusRow>,
    reports: &Reports,
    now: Timestamp,
) -> WorkloadOverview {
    let no_record = Record::default();
    let run = runs.get(&listed.view.uid);
    let record = run.and_then(|run| run.record.as_ref().ok()).unwrap_or(&no_record);
    let symptom = run.and_then(|run| symptom(run.follow_up.as_ref()?));
    WorkloadOverview { symptom, ..WorkloadOverview::of(&listed.view, &listed.pods, record, reports, now) }
}
