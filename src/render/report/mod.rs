//! Reports as HTML, Markdown and JSON. The HTML page is self-contained, which its Content-Security-Policy enforces.
//!
//! Totals and conclusions are computed in `core/report/`.

mod chart;
mod figures;
mod json;
mod markdown;
mod section;
mod wording;

#[cfg(test)]
mod tests;

use askama::Template;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};

pub(crate) use json::json;
pub(crate) use markdown::markdown;

use self::figures::{Figure, money};
use self::section::Section;
use self::wording::{LOST, ReportWording, minute, plain, prices_note, reason};
use crate::core::report::{Report, ReportScope, RunEffect, Totals};
use crate::render::term::text::plural;

const STYLE: &str = include_str!("../../../templates/report/style.css");
const SCRIPT: &str = include_str!("../../../templates/report/sort.js");

#[derive(Template)]
#[template(path = "report/page.html")]
struct Page<'a> {
    version: &'static str,
    policy: String,
    style: &'static str,
    script: &'static str,
    made: String,
    context: Option<String>,
    title: String,
    summary: String,
    /// Set if the report is about a single workload.
    only: Option<&'a Section>,
    sections: &'a [Section],
    /// The column headers of the overview, and whether each column is numeric.
    heads: Vec<(&'static str, bool)>,
    has_money: bool,
    /// The totals over all workloads.
    figures: Vec<Figure>,
    money: Option<String>,
    changed: String,
    pods: usize,
    notes: Vec<String>,
    unread: Vec<String>,
}

/// Renders the HTML report.
pub(crate) fn html(report: &Report) -> Result<String, askama::Error> {
    let wording = ReportWording { quote: plain };
    let runs = report.runs.iter().enumerate();
    let sections = runs.map(|(id, run)| Section::new(id, run, report, wording)).collect::<Vec<_>>();
    let totals = report.totals();
    let has_money = report.prices.is_some();
    let mut heads = vec![("Workload", false), ("Outcome", false), ("Pods", true), ("CPU", true), ("Memory", true)];
    heads.extend(has_money.then_some(("Money", true)));
    Page {
        version: env!("CARGO_PKG_VERSION"),
        policy: content_security_policy(),
        style: STYLE,
        script: SCRIPT,
        made: minute(report.generated_at),
        context: report.context.as_deref().map(plain),
        title: wording.title(report),
        summary: wording.summary(report),
        only: sections.first().filter(|_| report.scope == ReportScope::Workload),
        sections: &sections,
        heads,
        has_money,
        figures: figures(&totals),
        money: money(report.prices.as_ref(), &totals.change),
        changed: plural(totals.changed, "workload"),
        pods: totals.change.pods,
        notes: notes(report, &totals),
        unread: report.unread.iter().map(|(workload, why)| unread(workload, why, wording)).collect(),
    }
    .render()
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

/// The totals; empty if no workload has new values.
fn figures(totals: &Totals) -> Vec<Figure> {
    if totals.changed == 0 { Vec::new() } else { vec![Figure::cpu(&totals.change), Figure::memory(&totals.change)] }
}

/// Notes that explain the totals.
fn notes(report: &Report, totals: &Totals) -> Vec<String> {
    let mut notes = Vec::new();
    if totals.changed > 0 {
        notes.push(
            "Totals are the capacity that the scheduler reserves for the running pods that still have the new values, including their init containers and sidecars."
                .to_owned(),
        );
    } else if let (ReportScope::Workload, [run]) = (&report.scope, &report.runs[..]) {
        notes.push(match &run.effect {
            RunEffect::Unknown(why) => format!("No total: {}.", reason(*why)),
            RunEffect::Lost => format!("No total: {LOST}."),
            RunEffect::Changed(_) | RunEffect::Unchanged => "The pods' requests are unchanged.".to_owned(),
        });
    } else {
        notes.push("No workload has new values, so there is no total.".to_owned());
    }
    if report.scope != ReportScope::Workload {
        notes.push("Only the last run of each workload is counted. Earlier runs are in its details.".to_owned());
    }
    if report.scope != ReportScope::Workload && totals.unknown > 0 {
        notes.push(format!("{} left out of the totals; the table gives the reason.", workloads_are(totals.unknown)));
    }
    notes.extend(report.prices.as_ref().map(prices_note));
    notes
}

fn workloads_are(workloads: usize) -> String {
    if workloads == 1 { "1 workload is".to_owned() } else { format!("{workloads} workloads are") }
}

fn unread(workload: &crate::core::model::workload::WorkloadRef, why: &str, wording: ReportWording) -> String {
    format!(
        "{} in {}: {}",
        (wording.quote)(&workload.to_string()),
        (wording.quote)(&workload.namespace),
        (wording.quote)(why)
    )
}
