//! The list as text. It ends with what needs attention, because a terminal shows the last lines.

use super::list::Listing;
use super::{StatusArgs, detached, evictions, name_line, table_or_notice, with_verdicts};
use crate::cli::args::global::OutputFormat;
use crate::cli::session::Session;
use crate::cli::ui::streams::{stdout_rows, write_stderr};
use crate::clock::Clock as _;
use crate::core::base::exit::Exit;
use crate::core::status::overview::WorkloadOverview;
use crate::render::followup::{self, Row};
use crate::render::status::list;
use crate::render::status::overview::{Ending, Overview};
use crate::render::status::table::WorkloadTable;

/// The verdicts of more workloads are only counted, unless they need attention.
const MAX_QUIET_VERDICTS: usize = 3;

/// The end of a log that its reader is taken to see.
const LOG_LINES: usize = 24;

impl Listing {
    pub(super) fn text(&self, args: &StatusArgs, session: &Session, wide: bool, columns: usize) -> String {
        let all_namespaces = args.selection.shows_namespaces();
        if session.output.output == OutputFormat::Name {
            return self.runs.iter().map(|row| name_line(&row.workload)).collect();
        }
        let Some(overview) = &self.overview else {
            return self.around(table_or_notice(session, &self.runs, all_namespaces), None, args, session, columns);
        };
        if wide {
            let runs = (!self.runs.is_empty())
                .then(|| list::table(&self.runs, all_namespaces, wide, columns, session.clock.now()));
            let tables =
                runs.into_iter().fold(WorkloadTable::wide(overview, all_namespaces), |text, runs| joined(text, &runs));
            return self.around(tables, None, args, session, columns);
        }

        let mut table = WorkloadTable::new(overview, &self.runs, all_namespaces);
        let whole = self.around(table.text(columns), None, args, session, columns);
        // The shell's next prompt needs a row too.
        let room = stdout_rows().saturating_sub(1);
        if whole.lines().count() <= room || args.sort_by.is_some() {
            return whole;
        }

        let frame = self.around("\n".to_owned(), Some(String::new()), args, session, columns).lines().count() - 1;
        let hidden = table.shorten(room.saturating_sub(frame), columns);
        self.around(table.text(columns), hidden, args, session, columns)
    }

    /// Adds what follows the tables. `hidden` counts the rows that they leave out.
    fn around(
        &self,
        tables: String,
        hidden: Option<String>,
        args: &StatusArgs,
        session: &Session,
        columns: usize,
    ) -> String {
        let mut counts = Vec::from_iter(hidden);
        let text = self.add_verdicts(tables, args, session, &mut counts, columns);
        let text = self.add_unfinished(text, args, session, columns);

        let Some(overview) = &self.overview else { return text };
        if text.is_empty() && overview.other_pods == 0 {
            let namespace = &session.connection.namespace;
            let scope =
                if args.selection.shows_namespaces() { String::new() } else { format!(" in namespace {namespace:?}") };
            write_stderr(&format!("no workloads found{scope}\n"));
            return text;
        }

        let flags = args.prometheus.repeated().filter(|_| args.verify).map(|flags| format!(" --verify{flags}"));
        let mut ending = Ending {
            counts,
            repeats_trouble: false,
            all_namespaces: args.selection.shows_namespaces(),
            next: self.most_urgent(overview),
            next_flags: flags.unwrap_or_default(),
        };
        let summary = overview.summary(&ending, &session.connection_flags, columns);
        ending.repeats_trouble = text.lines().count() + summary.lines().count() + 1 >= visible_lines();
        joined(text, &overview.summary(&ending, &session.connection_flags, columns))
    }

    /// Holds, detached pods and pending evictions.
    fn add_unfinished(&self, mut text: String, args: &StatusArgs, session: &Session, columns: usize) -> String {
        if !session.output.no_headers {
            text.push_str(&list::holds(&self.runs, &session.connection_flags, columns));
        }
        let text = detached::add_to_text(text, session, &self.detached, columns);
        evictions::add_to_text(text, session, &self.pending, args.selection.shows_namespaces(), columns)
    }

    fn add_verdicts(
        &self,
        text: String,
        args: &StatusArgs,
        session: &Session,
        counts: &mut Vec<String>,
        columns: usize,
    ) -> String {
        let rows = self.runs.iter().filter_map(|row| {
            Some(Row { context: row.context.as_deref(), workload: &row.workload, follow_up: row.follow_up.as_ref()? })
        });
        let (urgent, quiet): (Vec<_>, Vec<_>) = rows.partition(|row| row.follow_up.needs_attention());
        let lists_all = session.output.output == OutputFormat::Wide || self.overview.is_none();
        if lists_all || quiet.len() <= MAX_QUIET_VERDICTS {
            return with_verdicts(text, args, session, quiet.into_iter().chain(urgent).collect(), columns);
        }

        counts.push(followup::count(&quiet));
        if urgent.is_empty() { text } else { with_verdicts(text, args, session, urgent, columns) }
    }

    /// The worst trouble, or else a run that needs attention, a pending eviction, any run to act on, or the first row.
    fn most_urgent<'a>(&self, overview: &'a Overview) -> Option<&'a WorkloadOverview> {
        let first = overview.rows.iter().min_by(|one, other| one.compare(other))?;
        if first.is_in_trouble() {
            return Some(first);
        }

        let of_run = |is_meant: fn(&list::StatusRow) -> bool| {
            let run = self.runs.iter().find(|run| is_meant(run))?;
            overview.rows.iter().find(|row| row.workload == run.workload && row.context == run.context)
        };
        let of_eviction = self.pending.first().and_then(|pending| {
            let owners = overview.rows.iter().filter(|row| {
                row.workload.namespace == pending.namespace && pending.pod.name.starts_with(&row.workload.name)
            });
            owners.max_by_key(|row| row.workload.name.len())
        });
        of_run(|run| run.exit() != Exit::Done)
            .or(of_eviction)
            .or_else(|| of_run(list::StatusRow::needs_action))
            .or(Some(first))
    }
}

fn joined(first: String, second: &str) -> String {
    if first.is_empty() { second.to_owned() } else { first + "\n" + second }
}

fn visible_lines() -> usize {
    Some(stdout_rows()).filter(|rows| *rows < usize::MAX).unwrap_or(LOG_LINES)
}
