//! The table of `status`: one row for each workload, whatever is going on.

use std::collections::{BTreeMap, BTreeSet};

use super::list::StatusRow;
use super::notes::note;
use super::overview::{Overview, labels};
use crate::core::base::exit::Exit;
use crate::core::model::pod::current_usage::display_used;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::WorkloadRef;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::status::overview::{PodAmounts, WorkloadOverview};
use crate::render::term::table::{Column, DETAIL_INDENT, Spare, Table};
use crate::render::term::text;

const fn columns(cpu: &'static str, memory: &'static str, last: &'static str) -> [Column; 7] {
    [
        Column::non_empty("CONTEXT"),
        Column::non_empty("NAMESPACE"),
        Column::new("WORKLOAD"),
        Column::new("READY"),
        Column::new(cpu),
        Column::new(memory),
        Column::new(last),
    ]
}

const WITH_USAGE: &[Column] = &columns("CPU USED/REQUEST", "MEMORY USED/REQUEST/LIMIT", "NOTE");
const WITHOUT_USAGE: &[Column] = &columns("CPU REQUEST", "MEMORY REQUEST/LIMIT", "NOTE");
const NARROW: &[Column] = &columns("CPU", "MEMORY", "NOTE");
const WIDE_WITH_USAGE: &[Column] = &columns("CPU USED/REQUEST", "MEMORY USED/REQUEST/LIMIT", "FINDING");
const WIDE_WITHOUT_USAGE: &[Column] = &columns("CPU REQUEST", "MEMORY REQUEST/LIMIT", "FINDING");
const NOTE_INDEX: usize = 6;

/// Below this width, the kinds give way to the notes.
const MIN_WIDTH_FOR_KINDS: usize = 100;

/// The most lines of a note below its row.
const MAX_NOTE_LINES: usize = 3;

/// An empty cell would show `<none>`.
const BLANK: &str = " ";

/// The order of the rows. A short terminal loses them from the end, but never one in trouble.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Trouble,
    NeedsAttention,
    Progressing,
    Noted,
    Quiet,
}

struct Row<'a> {
    context: Option<&'a str>,
    workload: &'a WorkloadRef,
    /// `None` for the run of a workload that is not listed.
    overview: Option<&'a WorkloadOverview>,
    note: String,
    urgency: Urgency,
}

pub(crate) struct WorkloadTable<'a> {
    rows: Vec<Row<'a>>,
    namesakes: BTreeSet<&'a WorkloadRef>,
    all_namespaces: bool,
    has_usage: bool,
}

impl<'a> Row<'a> {
    fn new(
        context: Option<&'a str>,
        workload: &'a WorkloadRef,
        overview: Option<&'a WorkloadOverview>,
        run: Option<&StatusRow>,
    ) -> Self {
        let note = note(overview, run);
        let urgency = if overview.is_some_and(WorkloadOverview::is_in_trouble) {
            Urgency::Trouble
        } else if run.is_some_and(StatusRow::is_progressing) {
            Urgency::Progressing
        } else if run.is_some_and(|run| run.is_unfinished() || run.exit() != Exit::Done) {
            Urgency::NeedsAttention
        } else if note.is_empty() {
            Urgency::Quiet
        } else {
            Urgency::Noted
        };
        Self { context, workload, overview, note, urgency }
    }
}

impl<'a> WorkloadTable<'a> {
    pub(crate) fn new(overview: &'a Overview, runs: &'a [StatusRow], all_namespaces: bool) -> Self {
        // The record of a deleted namesake belongs to no listed workload.
        let (unlisted, present): (Vec<_>, Vec<_>) =
            runs.iter().partition(|run| run.final_check == Some(FinalCheck::WorkloadGone));
        let mut by_workload: BTreeMap<_, _> =
            present.into_iter().map(|run| ((run.context.as_deref(), &run.workload), run)).collect();

        let mut rows = Vec::new();
        for row in &overview.rows {
            let context = row.context.as_deref();
            rows.push(Row::new(context, &row.workload, Some(row), by_workload.remove(&(context, &row.workload))));
        }
        let others = by_workload
            .into_values()
            .chain(unlisted)
            .map(|run| Row::new(run.context.as_deref(), &run.workload, None, Some(run)));
        rows.extend(others.filter(|row| !row.note.is_empty()));
        if overview.order.is_none() {
            rows.sort_by_key(|row| row.urgency);
        }

        let has_usage = overview.rows.iter().any(|row| row.cpu.total.used.or(row.memory.total.used).is_some());
        Self { namesakes: namesakes(&rows), rows, all_namespaces, has_usage }
    }

    /// For `-o wide`, which lists the runs separately.
    pub(crate) fn wide(overview: &Overview, all_namespaces: bool) -> String {
        let mut all = WorkloadTable::new(overview, &[], all_namespaces);
        for row in &mut all.rows {
            row.note = row.overview.map_or_default(labels).join(", ");
        }

        let headers = if all.has_usage { WIDE_WITH_USAGE } else { WIDE_WITHOUT_USAGE };
        let names = all.rows.iter().map(|row| row.workload.to_string()).collect::<Vec<_>>();
        if names.is_empty() { String::new() } else { all.table(headers, &names, |row| row.note.clone()).to_string() }
    }

    /// Leaves out rows from the end until the table has at most `lines`. Returns what it has left out.
    pub(crate) fn shorten(&mut self, lines: usize, line_width: usize) -> Option<String> {
        let essential = self.rows.iter().filter(|row| row.urgency == Urgency::Trouble).count().max(1);
        let mut hidden = self.rows.split_off(lines.max(essential).min(self.rows.len()));
        while self.rows.len() > essential && self.text(line_width).lines().count() > lines {
            hidden.extend(self.rows.pop());
        }

        (!hidden.is_empty()).then(|| count(&hidden))
    }

    /// Only long names change the columns: first their headers become short, and then they go.
    pub(crate) fn text(&self, line_width: usize) -> String {
        if self.rows.is_empty() {
            return String::new();
        }

        let names = self.names(line_width);
        let mut headers = if self.has_usage { WITH_USAGE } else { WITHOUT_USAGE };
        if self.table(headers, &names, |_| String::new()).width() > line_width {
            headers = NARROW;
        }
        let mut without_notes = self.table(headers, &names, |_| String::new());
        without_notes.fit(line_width, Spare { columns: &["CPU", "MEMORY"], prose: &[] });

        let room = line_width.saturating_sub(without_notes.width_without(NOTE_INDEX));
        let mut table =
            self.table(headers, &names, |row| if row.fits(room) { row.note.clone() } else { String::new() });
        table.drop_columns_like(&without_notes);

        let below = self.rows.iter().map(|row| if row.fits(room) { Vec::new() } else { row.note_lines(line_width) });
        table.with_details(below) + &self.legend(&table).filter(|_| headers == NARROW).unwrap_or_default()
    }

    fn legend(&self, table: &Table) -> Option<String> {
        let used = if self.has_usage { "used/" } else { "" };
        if table.has_dropped("CPU") {
            return (!table.has_dropped("MEMORY")).then(|| format!("MEMORY is {used}request/limit\n"));
        }
        Some(format!("CPU is {used}request, and MEMORY is {used}request/limit\n"))
    }

    /// In a narrow terminal, only namesakes keep their kind. The commands accept a bare name.
    fn names(&self, line_width: usize) -> Vec<String> {
        let names = self.rows.iter().map(|Row { workload, .. }| {
            if line_width >= MIN_WIDTH_FOR_KINDS {
                workload.to_string()
            } else if self.namesakes.contains(workload) {
                format!("{}/{}", workload.kind.short(), workload.name)
            } else {
                workload.name.clone()
            }
        });
        names.collect()
    }

    fn table(&self, headers: &'static [Column], names: &[String], note: impl Fn(&Row<'_>) -> String) -> Table {
        let mut table = Table::new(headers, false);
        for (row, name) in self.rows.iter().zip(names) {
            let [ready, cpu, memory] =
                row.overview.map_or_else(|| ["-"; 3].map(str::to_owned), |one| self.figures(one));
            table.row([
                row.context.unwrap_or("-").to_owned(),
                if self.all_namespaces { row.workload.namespace.clone() } else { "-".to_owned() },
                name.clone(),
                ready,
                cpu,
                memory,
                Some(note(row)).filter(|note| !note.is_empty()).unwrap_or_else(|| BLANK.to_owned()),
            ]);
        }
        table
    }

    fn figures(&self, row: &WorkloadOverview) -> [String; 3] {
        [
            format!("{}/{}", row.ready, row.replicas),
            amounts_cell(ResourceKey::RequestsCpu, row.cpu.busiest, self.has_usage),
            amounts_cell(ResourceKey::RequestsMemory, row.memory.busiest, self.has_usage),
        ]
    }
}

impl Row<'_> {
    fn fits(&self, room: usize) -> bool {
        text::width(&text::sanitize(&self.note)) <= room
    }

    fn note_lines(&self, line_width: usize) -> Vec<String> {
        let room = line_width.saturating_sub(DETAIL_INDENT.len());
        text::wrap(&text::sanitize(&self.note), room, MAX_NOTE_LINES).into_iter().map(String::from).collect()
    }
}

/// Describes the rows that are left out.
fn count(hidden: &[Row<'_>]) -> String {
    let labels =
        [(Urgency::NeedsAttention, "to look at"), (Urgency::Progressing, "in a run"), (Urgency::Noted, "with a note")];
    let parts = labels.into_iter().filter_map(|(urgency, label)| {
        let count = hidden.iter().filter(|row| row.urgency == urgency).count();
        (count > 0).then(|| format!("{count} {label}"))
    });

    let parts = parts.collect::<Vec<_>>();
    if parts.is_empty() {
        return text::plural(hidden.len(), "quiet workload");
    }
    format!("{}, {}", text::plural(hidden.len(), "workload"), parts.join(", "))
}

/// The workloads that share their name and namespace with one of another kind.
fn namesakes<'a>(rows: &[Row<'a>]) -> BTreeSet<&'a WorkloadRef> {
    let mut by_name = BTreeMap::<_, BTreeSet<_>>::new();
    for row in rows {
        by_name.entry([&row.workload.namespace, &row.workload.name]).or_default().insert(row.workload);
    }
    by_name.into_values().filter(|same| same.len() > 1).flatten().collect()
}

fn amounts_cell(key: ResourceKey, PodAmounts { used, request, limit }: PodAmounts, has_usage: bool) -> String {
    let used = has_usage.then(|| used.map(|used| display_used(key, used)));
    let request = Some(request.map(|amount| key.display(amount)));
    let limit = (!key.is_cpu()).then(|| limit.map(|amount| key.display(amount)));
    let parts = [used, request, limit].into_iter().flatten().map(|part| part.unwrap_or_else(|| "-".to_owned()));
    parts.collect::<Vec<_>>().join("/")
}
