//! The part of a report for workloads that a release has cut, and that have no run.

use super::section::verdict_text;
use super::wording::{Format, count_with_verb};
use crate::core::status::report::ReleaseReport;
use crate::render::connection_flags::ConnectionFlags;

pub(super) struct ReleaseSection {
    pub name: String,
    pub verdicts: Vec<String>,
    pub undo: Option<String>,
}

/// Those that need attention come first.
pub(super) fn sections(releases: &[ReleaseReport], format: Format, flags: &ConnectionFlags) -> Vec<ReleaseSection> {
    let (troubled, others) = releases.iter().partition::<Vec<_>, _>(|release| release.follow_up.needs_attention());
    let sections = troubled.into_iter().chain(others).map(|ReleaseReport { workload, follow_up }| ReleaseSection {
        name: format!("{} in {}", format.quote(&workload.to_string()), format.quote(&workload.namespace)),
        verdicts: follow_up.values.iter().map(|value| verdict_text(value, format)).collect(),
        undo: follow_up.undo.clone().map(|undo| flags.message(undo)),
    });
    sections.collect()
}

/// A sentence for the report's summary. `None` if there are none.
pub(super) fn summary(releases: &[ReleaseReport]) -> Option<String> {
    if releases.is_empty() {
        return None;
    }
    let lowered = count_with_verb(releases.len(), "workload", "was", "were");
    let attention = match releases.iter().filter(|release| release.follow_up.needs_attention()).count() {
        0 => String::new(),
        1 => "; 1 needs attention".to_owned(),
        count => format!("; {count} need attention"),
    };
    Some(format!("{lowered} lowered by a deploy, which counts as no saving{attention}."))
}
