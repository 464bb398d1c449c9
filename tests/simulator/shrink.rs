//! Minimizes a failing scenario and formats its trace.

use std::fmt::Write as _;

use crate::invariants::Invariant;
use crate::scenario::Scenario;
use crate::verdict::{Verdict, evaluate};

/// Removes one action at a time for as long as the same invariant is violated.
pub fn shrink(scenario: &Scenario, invariant: Invariant) -> Scenario {
    let mut minimal = scenario.clone();
    let violates =
        |scenario: &Scenario| evaluate(scenario).violations.iter().any(|violation| violation.invariant == invariant);
    loop {
        let fewer = (0..minimal.actions.len()).rev().find_map(|index| {
            let mut fewer = minimal.clone();
            fewer.actions.remove(index);
            violates(&fewer).then_some(fewer)
        });
        match fewer {
            Some(fewer) => minimal = fewer,
            None => return minimal,
        }
    }
}

/// Whether a trace line is anything but a routine progress report.
fn is_notable(line: &str) -> bool {
    let usual = ["Chosen", "Pending", "InProgress", "Applied", "Ready", "Restored"];
    !line.contains(" reports: ")
        || !(line.contains("reports: waits for") || usual.iter().any(|state| line.contains(&format!(" is {state} "))))
}

pub fn format_trace(scenario: &Scenario, verdict: &Verdict, invariant: Invariant) -> String {
    let mut text = String::new();
    let violation = verdict.violations.iter().find(|violation| violation.invariant == invariant);
    let message = violation.map_or("", |violation| &violation.message);
    let _ = writeln!(text, "seed {}: violated: {}\n  {message}\n{scenario}", scenario.seed, invariant.description());
    let end = verdict
        .trace
        .iter()
        .position(|(_, line)| line.starts_with("VIOLATED") && line.contains(invariant.description()));
    let until = end.map_or(verdict.trace.len(), |end| end + 1);
    for (at, line) in verdict.trace[..until].iter().filter(|(_, line)| is_notable(line)) {
        let _ = writeln!(text, "  {:7.2} s  {line}", at.as_secs_f64());
    }
    text
}
