//! Reports as HTML, Markdown and JSON. The HTML page is self-contained, which its Content-Security-Policy enforces.
//!
//! Totals and conclusions are computed in `core/status/report/`.

mod chart;
mod figures;
mod json;
mod markdown;
mod releases;
mod section;
mod usage_chart;
mod wording;

#[cfg(test)]
mod tests;

use askama::Template;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};

pub(crate) use json::json;
pub(crate) use markdown::markdown;

use self::figures::Figure;
pub(crate) use self::figures::cost_change;
use self::section::Section;
pub(crate) use self::wording::code_span;
use self::wording::{Format, count_with_verb, format_minute, no_change_reason, prices_note, sanitized};
use crate::core::model::resources::ResourceKey;
use crate::core::status::report::{Report, ReportScope, RunEffect, Totals};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::text::plural;

const STYLE: &str = include_str!("../../../templates/report/style.css");
const SCRIPT: &str = include_str!("../../../templates/report/sort.js");

/// The view model of a whole report, for both the HTML template and Markdown.
#[derive(Template)]
#[template(path = "report/page.html")]
struct Page {
    version: &'static str,
    generated_at: String,
    context: Option<String>,
    title: String,
    summary: String,
    is_single_workload: bool,
    sections: Vec<Section>,
    releases: Vec<releases::ReleaseSection>,
    has_prices: bool,
    /// The totals over all workloads; empty if none has new values.
    figures: Vec<Figure>,
    /// The change in monthly cost, such as `41.25 EUR less`.
    cost_change: Option<String>,
    /// The number of workloads with new values, such as `3 workloads`.
    changed_workloads: String,
    /// The number of pods in the totals.
    pods: usize,
    notes: Vec<String>,
    /// One line per workload whose record could not be read.
    unreadable_workloads: Vec<String>,
}

struct Group<'a> {
    id: &'static str,
    title: &'static str,
    has_total: bool,
    sections: Vec<&'a Section>,
}

impl Page {
    fn new(report: &Report, format: Format, flags: &ConnectionFlags) -> Self {
        let totals = report.totals();
        let figures = [Figure::cpu(&totals.change), Figure::memory(&totals.change)];
        let not_read = report.not_read.as_ref().map(|reads| format!("Not read: {}", format.quote(reads)));
        let unread = report.unread.iter().map(|(workload, error)| {
            let (name, namespace) = (format.quote(&workload.to_string()), format.quote(&workload.namespace));
            format!("{name} in {namespace}: {}", format.quote(error))
        });
        let of_releases = releases::summary(&report.releases);
        let of_runs = (of_releases.is_none() || !report.runs.is_empty()).then(|| format.summary(report));
        Self {
            version: env!("CARGO_PKG_VERSION"),
            generated_at: format_minute(report.generated_at),
            context: report.context.as_deref().map(sanitized),
            title: format.title(report),
            summary: of_runs.into_iter().chain(of_releases).collect::<Vec<_>>().join(" "),
            releases: releases::sections(&report.releases, format, flags),
            is_single_workload: report.scope == ReportScope::Workload,
            sections: report
                .runs
                .iter()
                .enumerate()
                .map(|(id, run)| Section::new(id, run, report, format, flags))
                .collect(),
            has_prices: report.prices.is_some(),
            figures: if totals.changed == 0 || is_only_about_limits(report, &totals) {
                Vec::new()
            } else {
                figures.into()
            },
            cost_change: cost_change(report.prices.as_ref(), &totals.change),
            changed_workloads: plural(totals.changed, "workload"),
            pods: totals.change.pods,
            notes: notes(report, &totals).into_iter().chain(not_read).collect(),
            unreadable_workloads: unread.collect(),
        }
    }

    /// The tables of workloads. Those that need attention come first, and are not in the totals.
    fn groups(&self) -> Vec<Group<'_>> {
        let (needing_attention, others) = self.sections.iter().partition(|section| section.needs_attention);
        let groups = [
            Group { id: "regressed", title: "Needs attention", has_total: false, sections: needing_attention },
            Group { id: "workloads", title: "Workloads", has_total: true, sections: others },
        ];
        groups.into_iter().filter(|group| !group.sections.is_empty()).collect()
    }

    /// The section, if the report is about a single workload.
    fn single_section(&self) -> Option<&Section> {
        self.sections.first().filter(|_| self.is_single_workload)
    }
}

/// Renders the HTML report.
pub(crate) fn html(report: &Report, flags: &ConnectionFlags) -> Result<String, askama::Error> {
    Page::new(report, Format::Plain, flags).render()
}

/// The Content-Security-Policy. It allows only the inline style and script, so nothing loads and injected markup is
/// inert.
fn content_security_policy() -> String {
    let hash = |text: &str| BASE64_STANDARD.encode(Sha256::digest(text.as_bytes()));
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; base-uri 'none'; form-action 'none'",
        hash(STYLE),
        hash(SCRIPT)
    )
}

/// The summary then says that the capacity is the same.
fn is_only_about_limits(report: &Report, totals: &Totals) -> bool {
    report.scope == ReportScope::Workload && totals.changed > 0 && totals.change.before == totals.change.after
}

/// Notes that explain the totals.
fn notes(report: &Report, totals: &Totals) -> Vec<String> {
    if is_only_about_limits(report, totals) {
        return Vec::new();
    }

    let mut notes = Vec::new();
    let has_mean_pods = report.runs.iter().any(|run| run.has_mean_pods && !run.needs_attention());
    if has_mean_pods {
        notes.push(
            "Totals show the capacity that the scheduler reserves, for the mean number of pods in the week before and \
             since the change. A workload with less than a day of either counts by its running pods."
                .to_owned(),
        );
    } else if totals.changed > 0 {
        notes.push(
            "Totals count only running pods that still have the new values. They show the capacity that the \
             scheduler reserves, including init containers and sidecars."
                .to_owned(),
        );
    } else if totals.needing_attention > 0 {
        notes.push("No total: values that need attention are no saving.".to_owned());
    } else if let Some(run) = report.single_run() {
        let is_about_requests = run.targets.iter().any(|target| ResourceKey::REQUESTS.contains(&target.key));
        notes.extend(match no_change_reason(&run.effect) {
            Some(reason) if run.effect != RunEffect::Unchanged => Some(format!("No total: {reason}.")),
            _ => is_about_requests.then(|| "The pods' requests are unchanged.".to_owned()),
        });
    } else {
        notes.push("No workload has new values from a run, so there is no total.".to_owned());
    }
    if report.scope != ReportScope::Workload {
        notes.push(
            "Each workload counts from before the first of its consecutive runs. Earlier runs are in its details."
                .to_owned(),
        );
    }
    if report.scope != ReportScope::Workload && totals.unknown > 0 {
        let workloads_are = count_with_verb(totals.unknown, "workload", "is", "are");
        notes.push(format!("{workloads_are} left out of the totals; the table gives the reason."));
    }
    if totals.changed > 0 && totals.needing_attention > 0 {
        notes.push("Workloads that need attention are listed apart, and left out of the totals.".to_owned());
    }
    if totals.change.added_pods > 0 {
        notes.push(format!(
            "An HPA has added {} since, whose requests count too.",
            plural(totals.change.added_pods, "pod")
        ));
    }
    notes.extend(report.prices.as_ref().map(prices_note));
    notes
}
