//! Minimizes a failing scenario and formats its trace.

use std::fmt::Write as _;

use crate::case::Case;
use crate::invariants::Invariant;
use crate::verdict::{Verdict, evaluate};

/// Removes one action or step at a time for as long as the same invariant is violated.
pub fn shrink(case: &Case, invariant: Invariant) -> Case {
    let mut minimal = case.clone();
    let violates = |case: &Case| evaluate(case).violations.iter().any(|violation| violation.invariant == invariant);
    while let Some(smaller) = minimal.smaller().into_iter().find(violates) {
        minimal = smaller;
    }
    minimal
}

/// Whether a trace line is anything but a routine progress report.
fn is_notable(line: &str) -> bool {
    let usual = ["Chosen", "Pending", "InProgress", "Applied", "Ready", "Restored"];
    !line.contains(" reports: ")
        || !(line.contains("reports: waits for") || usual.iter().any(|state| line.contains(&format!(" is {state} "))))
}

pub fn format_trace(scenario: &Case, verdict: &Verdict, invariant: Invariant) -> String {
    let mut text = String::new();
    let violation = verdict.violations.iter().find(|violation| violation.invariant == invariant);
    let message = violation.map_or("", |violation| &violation.message);
    let _ = writeln!(text, "seed {}: violated: {}\n  {message}\n{scenario}", scenario.seed(), invariant.description());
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
