//! The lines of a fleet's summary that tell measured decreases from those that were not checked against metrics.

use super::member_name;
use crate::core::analysis::caveat::{Gap, OptionalCheck};
use crate::core::base::name_list::name_list;
use crate::core::record::evidence::cuts::CutEvidence;
use crate::core::rollout::fleet::FleetItem;
use crate::render::term::text::plural;

const MAX_NAMES: usize = 10;

/// Empty if every decrease was measured.
pub(super) fn unmeasured_lines(items: &[FleetItem], is_multi_context: bool) -> Vec<String> {
    let names_with = |evidence| {
        let matching = items.iter().filter(|item| item.cut_evidence() == Some(evidence));
        matching.map(|item| member_name(&item.member, is_multi_context)).collect::<Vec<_>>()
    };
    let without_data = names_with(CutEvidence::NoData);
    let others = names_with(CutEvidence::ReadinessOnly);
    let unmeasured = without_data.len() + others.len();
    if unmeasured == 0 {
        return Vec::new();
    }

    let measured = items.iter().filter(|item| item.cut_evidence().is_some_and(CutEvidence::has_metrics));
    let all = name_list(without_data.iter().chain(&others), MAX_NAMES);
    let mut lines = vec![match measured.count() {
        0 => "no decrease was checked against metrics".to_owned(),
        count => format!("{} measured, {unmeasured} not checked against metrics: {all}", plural(count, "decrease")),
    }];
    if !without_data.is_empty() {
        lines.push(format!("Prometheus had no data for {}", name_list(&without_data, MAX_NAMES)));
    }
    lines
}

/// What was not checked for a workload, apart from what [`unmeasured_lines`] says.
pub(super) fn further_gaps(item: &FleetItem) -> impl Iterator<Item = &Gap> {
    let is_named = item.cut_evidence() == Some(CutEvidence::NoData);
    let gaps = item.outcome.checks.iter().flat_map(|checks| &checks.1.not_checked);
    gaps.filter(move |gap| !(is_named && gap.check == OptionalCheck::Metrics && gap.subject.is_empty()))
}
