//! The flags that would free requests, each with the workloads that it is for.

use super::RecommendView;
use super::balance::{SCREEN_COLUMNS, fitted};
use super::rules::amounts;
use crate::core::model::suggestion::{Hint, Suggestion};
use crate::core::recommend::{Flag, FlagAdvice, Holding};
use crate::render::pull_request::{Section, code};
use crate::render::term::page::Page;
use crate::render::term::table::DETAIL_INDENT;
use crate::render::term::text::plural;

/// An overview has this many commands for each rule.
const MAX_COMMANDS: usize = 3;

/// Pages and Markdown cut long lines, so further workloads get another command.
const WORKLOADS_PER_COMMAND: usize = 5;

const fn name(flag: Flag) -> &'static str {
    match flag {
        Flag::LowerLimits => "--lower-limits",
        Flag::OvercommitMemory => "--overcommit-memory",
    }
}

/// One line of the balance.
pub(super) fn next_step(view: &RecommendView, advice: &FlagAdvice<'_>) -> String {
    let lead = format!("{} would free {} in ", name(advice.flag), amounts(advice.frees).unwrap_or_default());
    let names = advice.workloads.iter().map(|workload| view.short_name(workload)).collect::<Vec<_>>();
    let room = SCREEN_COLUMNS.saturating_sub(DETAIL_INDENT.len() + lead.len());
    lead + &fitted(&names, room)
}

/// The commands that apply the rule's flag to its workloads and no others. The first has the largest workload.
pub(super) fn commands(view: &RecommendView, holding: &Holding<'_>) -> Vec<Suggestion> {
    let Some(advice) = holding.flag_advice() else { return Vec::new() };
    let flags = format!(" {}{}", name(advice.flag), view.sizing_flags);
    let mut remaining = advice.workloads.iter().map(|one| &one.workload).collect::<Vec<_>>();

    let mut commands = Vec::new();
    while let Some(&largest) = remaining.first() {
        let command = Suggestion::kapr("recommend").in_namespace(&largest.namespace).with_flags(&flags);
        let in_namespace = remaining.extract_if(.., |one| one.namespace == largest.namespace);
        commands.push(in_namespace.take(WORKLOADS_PER_COMMAND).fold(command, Suggestion::operand));
    }
    commands
}

pub(super) fn add(view: &RecommendView, has_details: bool, page: &mut Page) {
    let shown = if has_details { usize::MAX } else { MAX_COMMANDS };
    let mut hints = Vec::new();
    let mut hidden = 0;
    for holding in Holding::all(&view.workloads) {
        let commands = commands(view, &holding);
        hidden += commands.len().saturating_sub(shown);
        for command in commands.into_iter().take(shown) {
            // Like the connection flags, these stay out of JSON and pull requests.
            hints.push(Hint::from(command.with_flags(&view.prometheus_flags)));
        }
    }

    if hidden > 0 {
        hints.push(format!("-o wide has {}", plural(hidden, "more command")).into());
    }
    page.hints("free more", hints);
}

pub(super) fn markdown(view: &RecommendView) -> Section {
    let mut section = Section::table("To free more", &["Command"]);
    for holding in Holding::all(&view.workloads) {
        for command in commands(view, &holding) {
            section.row(&[&code(&view.flags.only_context().show(command))]);
        }
    }
    section
}
