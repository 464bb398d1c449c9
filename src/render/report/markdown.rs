//! The Markdown report, for pull requests: the same text and numbers, without charts.
//!
//! Text from the cluster goes into code spans, where markup, mentions and links are inert.

use std::fmt::Write as _;

use super::chart::Chart;
use super::section::Section;
use super::words::{Words, minute, plain};
use super::{figures, money, notes, unread};
use crate::core::report::{Place, Report};
use crate::render::text::plural;

pub fn markdown(report: &Report) -> String {
    let words = Words { quote: code };
    let accounts = report.accounts.iter().enumerate();
    let sections = accounts.map(|(id, account)| Section::new(id, account, report, words)).collect::<Vec<_>>();
    let totals = report.totals();
    let mut out = format!("## {}\n\n{}\n\n", words.title(report), words.summary(report));
    let figures = figures(&totals);
    if !figures.is_empty() {
        let rows = figures.iter().map(|one| {
            [one.name.to_owned(), one.before.clone(), one.after.clone(), format!("{} {}", one.difference, one.share)]
        });
        table(&mut out, &["", "Before", "After", "Difference"], rows);
    }
    if let Some(money) = money(report.prices.as_ref(), &totals.change) {
        let _ = writeln!(out, "Money: {money}, each month.\n");
    }
    for note in notes(report, &totals) {
        let _ = writeln!(out, "{note}\n");
    }
    if report.place == Place::Workload {
        for section in &sections {
            add(&mut out, section, 3);
        }
    } else {
        overview(&mut out, &sections);
        for (workload, why) in &report.unread {
            let _ = writeln!(out, "Not read: {}\n", unread(workload, why, words));
        }
        for section in &sections {
            let _ = writeln!(out, "### {}, {}\n\n{}\n", section.name, section.place, section.outcome);
            out.push_str("<details><summary>Details</summary>\n\n");
            add(&mut out, section, 4);
            out.push_str("</details>\n\n");
        }
    }
    let _ = writeln!(out, "Made by kubectl-kapr {} at {}.", env!("CARGO_PKG_VERSION"), minute(report.made_at));
    out
}

fn overview(out: &mut String, sections: &[Section]) {
    let rows = sections.iter().map(|section| {
        let cell = |at: usize| {
            let figure = section.figures.get(at).map(|figure| figure.difference.clone());
            figure.or_else(|| section.unknown.clone()).unwrap_or_default()
        };
        [
            format!("{}, {}", section.name, section.place),
            format!("{} {}", section.symbol, section.word),
            section.pods.to_string(),
            cell(0),
            cell(1),
        ]
    });
    table(out, &["Workload", "Outcome", "Pods", "CPU", "Memory"], rows);
}

fn add(out: &mut String, section: &Section, level: usize) {
    let head = |out: &mut String, title: &str| heading(out, title, level);
    if let Some(cause) = &section.cause {
        let _ = writeln!(out, "Why: {cause}\n");
    }
    let rows = section
        .values
        .iter()
        .map(|row| [row.container.clone(), row.setting.to_owned(), row.before.clone(), row.after.clone()]);
    table(out, &["Container", "Value", "Before", "After"], rows);
    if let Some((sentence, command)) = &section.lasting {
        say(out, sentence, command.as_deref());
    }
    for past in &section.past {
        head(out, "What was used before");
        let lines = std::iter::once(past.title.as_str()).chain(past.sentences.iter().map(String::as_str));
        for line in lines.chain(past.picture.lines()) {
            let _ = writeln!(out, "    {line}");
        }
        out.push('\n');
    }
    for chart in &section.charts {
        looks(out, chart, level);
    }
    head(out, "Steps");
    let rows = section.bars.iter();
    let rows = rows.map(|bar| [bar.label.clone(), bar.began.clone(), bar.at_target.clone(), bar.passed.clone()]);
    table(out, &["Step", "Began (UTC)", "At new values", "Passed"], rows);
    if !section.rows.is_empty() {
        head(out, "Pods");
        pods(out, section);
    }
    head(out, "What was not observed");
    for gap in &section.gaps {
        let _ = writeln!(out, "- {gap}");
    }
    out.push('\n');
    head(out, "How to undo it");
    say(out, &section.undo.0, section.undo.1.as_deref());
    head(out, "The run");
    for (name, value) in &section.facts {
        let _ = writeln!(out, "- {name}: {value}");
    }
    out.push('\n');
    let others = section.others.iter();
    let others = others.map(|one| [one.run.to_string(), one.began.clone(), one.word.to_owned(), one.effect.clone()]);
    table(out, &["Other run", "Began", "Outcome", "What it changed"], others);
}

fn heading(out: &mut String, title: &str, level: usize) {
    let _ = writeln!(out, "{} {title}\n", "#".repeat(level));
}

fn looks(out: &mut String, chart: &Chart, level: usize) {
    heading(out, &chart.title, level);
    let _ = writeln!(out, "{} ({}).\n", chart.about.trim_end_matches('.'), chart.threshold.1);
    let rows = chart.rows.iter().map(|row| {
        let why = if row.why.is_empty() { String::new() } else { format!(": {}", row.why) };
        let verdict = format!("{}{why}", row.verdict);
        [row.time.clone(), row.step.clone(), row.canary.clone(), row.control.clone(), verdict]
    });
    table(out, &["Time (UTC)", "Step", "With new values", "Unchanged", "Verdict"], rows);
}

fn pods(out: &mut String, section: &Section) {
    let _ = writeln!(out, "<details><summary>{}</summary>\n", plural(section.rows.len(), "pod"));
    let mut heads = vec!["Pod", "Step"];
    heads.extend(section.settings.iter().map(String::as_str));
    heads.push("Restarts since");
    let rows = section.rows.iter().map(|row| {
        let note = if row.note.is_empty() { String::new() } else { format!(", {}", row.note) };
        let mut cells = vec![format!("{}{note}", row.name), row.step.clone()];
        cells.extend(row.values.iter().map(|(_, value)| value.clone()));
        cells.push(row.restarts.clone());
        cells
    });
    table(out, &heads, rows);
    out.push_str("</details>\n\n");
}

/// Writes a sentence and its optional command.
fn say(out: &mut String, sentence: &str, command: Option<&str>) {
    let _ = writeln!(out, "{sentence}\n");
    if let Some(command) = command {
        let _ = writeln!(out, "    {command}\n");
    }
}

fn table<R: AsRef<[String]>>(out: &mut String, heads: &[&str], rows: impl Iterator<Item = R>) {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return;
    }
    let line = |cells: &[String]| {
        // A pipe ends a table cell even inside a code span.
        let cells = cells.iter().map(|cell| cell.trim().replace('|', "\\|"));
        format!("| {} |\n", cells.collect::<Vec<_>>().join(" | "))
    };
    out.push_str(&line(&heads.iter().map(|head| (*head).to_owned()).collect::<Vec<_>>()));
    let _ = writeln!(out, "|{}", "---|".repeat(heads.len()));
    for row in rows {
        out.push_str(&line(row.as_ref()));
    }
    out.push('\n');
}

/// A code span whose fence is longer than any run of backticks in the text.
fn code(text: &str) -> String {
    let text = plain(text);
    let most = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(most + 1);
    let gap = if text.starts_with('`') || text.ends_with('`') || text.is_empty() { " " } else { "" };
    format!("{fence}{gap}{text}{gap}{fence}")
}
