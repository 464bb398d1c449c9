//! The order of a plan's sections. A reviewer reads the total, the warning, the risks and the values; the rest is folded.

use super::namespaces::Namespaces;
use super::{BUDGET, Section, with_details};

pub(super) struct Sections {
    /// They head the risks, so that no limit leaves them out.
    pub refusals: Section,
    pub risks: Section,
    pub values: Section,
    pub namespaces: Namespaces,
    pub nodes: Section,
    pub outcomes: Section,
    pub runs: Section,
    pub reasons: Section,
    pub checks: Section,
    pub notes: Section,
    pub corrections: Section,
}

impl Sections {
    pub(super) fn new() -> Self {
        Self {
            refusals: Section::list("Refused"),
            risks: Section::list("Risks"),
            values: Section::amounts(),
            namespaces: Namespaces::default(),
            nodes: Section::list("Nodes"),
            outcomes: Section::list("Canary"),
            runs: Section::table("Runs", &["Workload", "Run", "Values", "Outcome", "Checks"]),
            reasons: Section::list("Reasons"),
            checks: Section::table("Planned checks", &["Workload", "Steps", "Checks", "Duration"]),
            notes: Section::list("Notes"),
            corrections: Section::list(""),
        }
    }

    /// `command` describes one namespace, in case its values do not fit.
    pub(super) fn into_document(self, headline: String, command: &str) -> String {
        let Self { refusals, risks, values, namespaces, nodes, outcomes, runs, reasons, checks, notes, corrections } =
            self;
        let others = [&refusals, &risks, &nodes, &outcomes, &runs, &reasons, &checks, &notes, &corrections];
        if !namespaces.are_several() && values.size() + others.map(Section::reserved).iter().sum::<usize>() <= BUDGET {
            return with_details(
                headline,
                &[refusals, risks, values, nodes],
                &[outcomes, runs, reasons, checks, notes, corrections],
            );
        }

        // The values come first. The other sections get what those leave, apart from their first lines.
        let [refusals, risks] = [refusals, risks].map(|section| Section { reserve: 2_000, ..section });
        let [nodes, outcomes, corrections] =
            [nodes, outcomes, corrections].map(|section| Section { reserve: 800, ..section });
        let [runs, checks, notes] = [runs, checks, notes].map(|section| Section { reserve: 0, ..section });
        let others =
            [&refusals, &risks, &nodes, &outcomes, &runs, &checks, &notes, &corrections].map(Section::reserved);

        let [table, values] = namespaces.sections(BUDGET - headline.len() - others.iter().sum::<usize>(), command);
        with_details(headline, &[refusals, risks, table, values, nodes], &[outcomes, runs, checks, notes, corrections])
    }
}
