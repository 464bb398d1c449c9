//! The list as text. It ends with what needs attention, because a terminal shows the last lines.

use super::list::{Listing, row_exit};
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
use crate::render::term::text::plural;

/// The verdicts of more workloads are only counted, unless they need attention.
const MAX_QUIET_VERDICTS: usize = 3;

/// Further ones are only counted if the list does not fit the screen.
const MAX_UNFINISHED_RUNS: usize = 5;
/// After more lines than this, the first rows have left a screen of 24.
const MAX_LINES_ABOVE_TOTAL: usize = 16;

impl Listing {
    pub(super) fn text(&self, args: &StatusArgs, session: &Session, wide: bool, columns: usize) -> String {
        let whole = self.whole_text(args, session, wide, columns);
        // The shell's next prompt needs a row too.
        let is_too_long = !wide && args.sort_by.is_none() && whole.lines().count() >= stdout_rows();
        match &self.overview {
            Some(overview) if is_too_long && overview.in_trouble().next().is_some() => {
                self.only_trouble(overview, args, session, columns)
            }
            _ => whole,
        }
    }

    fn only_trouble(&self, overview: &Overview, args: &StatusArgs, session: &Session, columns: usize) -> String {
        let mut hidden = plural(overview.rows.len() - overview.in_trouble().count(), "other workload");
        let unfinished =
            self.runs.iter().filter(|row| row.is_unfinished()).take(MAX_UNFINISHED_RUNS).collect::<Vec<_>>();
        let other_runs = self.runs.iter().filter(|row| row.needs_action()).count().saturating_sub(unfinished.len());
        if other_runs > 0 {
            hidden = format!("{hidden}, and {} to act on", plural(other_runs, "run"));
        }

        let all_namespaces = args.selection.shows_namespaces();
        let mut problems = overview.problems(all_namespaces, columns);
        if !unfinished.is_empty() {
            let runs = list::table(unfinished.iter().copied(), all_namespaces, false, columns, session.clock.now());
            problems = joined(problems, &runs);
        }
        let ending = self.ending(overview, args, vec![hidden]);
        joined(
            self.add_unfinished(problems, args, session, columns),
            &overview.summary(&ending, &session.connection_flags, columns),
        )
    }

    /// Holds, detached pods and pending evictions.
    fn add_unfinished(&self, mut text: String, args: &StatusArgs, session: &Session, columns: usize) -> String {
        if !session.output.no_headers {
            text.push_str(&list::holds(&self.runs, &session.connection_flags, columns));
        }
        let text = detached::add_to_text(text, session, &self.detached, columns);
        evictions::add_to_text(text, session, &self.pending, args.selection.shows_namespaces(), columns)
    }

    fn ending<'a>(&self, overview: &'a Overview, args: &StatusArgs, counts: Vec<String>) -> Ending<'a> {
        let flags = args.prometheus.repeated().filter(|_| args.verify).map(|flags| format!(" --verify{flags}"));
        Ending {
            counts,
            repeats_trouble: false,
            all_namespaces: args.selection.shows_namespaces(),
            next: self.most_urgent(overview),
            next_flags: flags.unwrap_or_default(),
        }
    }

    fn whole_text(&self, args: &StatusArgs, session: &Session, wide: bool, columns: usize) -> String {
        let all_namespaces = args.selection.shows_namespaces();
        if session.output.output == OutputFormat::Name {
            return self.runs.iter().map(|row| name_line(&row.workload)).collect();
        }

        let mut counts = Vec::new();
        let tables = match &self.overview {
            None => table_or_notice(session, &self.runs, all_namespaces),
            Some(overview) => {
                let shown = self.runs.iter().filter(|row| wide || row.needs_action()).collect::<Vec<_>>();
                let hidden = self.runs.iter().filter(|row| !wide && row.has_run() && !row.needs_action()).count();
                let verb = if hidden == 1 { "needs" } else { "need" };
                counts.extend((hidden > 0).then(|| format!("{} {verb} no action", plural(hidden, "run"))));

                let runs = (!shown.is_empty())
                    .then(|| list::table(shown.iter().copied(), all_namespaces, wide, columns, session.clock.now()));
                let workloads = overview.table(all_namespaces, wide, columns);
                runs.into_iter().fold(workloads, |text, runs| joined(text, &runs))
            }
        };

        let text = self.add_verdicts(tables, args, session, &mut counts, columns);
        let text = self.add_unfinished(text, args, session, columns);

        let Some(overview) = &self.overview else { return text };
        if text.is_empty() && overview.other_pods == 0 {
            let scope = if all_namespaces {
                String::new()
            } else {
                format!(" in namespace {:?}", session.connection.namespace)
            };
            write_stderr(&format!("no workloads found{scope}\n"));
            return text;
        }
        let ending = Ending {
            repeats_trouble: text.lines().count() > MAX_LINES_ABOVE_TOTAL,
            ..self.ending(overview, args, counts)
        };
        joined(text, &overview.summary(&ending, &session.connection_flags, columns))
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
        of_run(|run| row_exit(run) != Exit::Done)
            .or(of_eviction)
            .or_else(|| of_run(list::StatusRow::needs_action))
            .or(Some(first))
    }
}

fn joined(first: String, second: &str) -> String {
    if first.is_empty() { second.to_owned() } else { first + "\n" + second }
}
