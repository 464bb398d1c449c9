//! The one prompt of a fleet.

use std::collections::BTreeSet;

use super::Options;
use super::survey::Surveyed;
use crate::core::model::workload::spans_namespaces;
use crate::core::rollout::fleet::{FleetMember, MaxFailed, RequestsDelta, common_cause};
use crate::render::prompt::Prompt;
use crate::render::term::style::Line;
use crate::render::term::text::plural;
use crate::render::{decreases, fleet};

/// The number of refused workloads that the prompt names.
const MAX_LISTED_REFUSALS: usize = 3;

pub(super) fn prompt(workloads: &[Surveyed<'_>], options: Options<'_>) -> Prompt {
    let pending =
        workloads.iter().filter(|surveyed| surveyed.is_pending()).map(|surveyed| &surveyed.member).collect::<Vec<_>>();
    let distinct_names = |name_of: fn(&FleetMember) -> Option<&str>| {
        let mut seen = BTreeSet::new();
        let names = pending.iter().filter_map(|member| name_of(member)).filter(|name| seen.insert(*name));
        names.collect::<Vec<_>>().join(", ")
    };
    let has_namespaces = spans_namespaces(workloads.iter().map(|surveyed| &surveyed.member.workload));
    let refused = workloads.iter().filter_map(|surveyed| {
        let reason = surveyed.target.session.connection_flags.line(surveyed.refusal()?);
        Some(Line::from(format!("{}: ", surveyed.member.workload.label(has_namespaces))).then(reason))
    });
    let refused = refused.collect::<Vec<_>>();
    let unchanged = workloads.len() - pending.len() - refused.len();
    let failure_budget = match options.mode.after_failure.budget() {
        MaxFailed::Percent(100) => String::new(),
        MaxFailed::Count(0) | MaxFailed::Percent(0) => "; no further workload starts after a failure".to_owned(),
        MaxFailed::UntilCommonCause => format!("; no further workload starts once {}", common_cause::RULE),
        max_failed => format!("; no further workload starts once more than {max_failed} have failed"),
    };
    let delta = pending.iter().fold(RequestsDelta::default(), |sum, member| sum.plus(member.requests_delta));
    let title = format!(
        "{} {} of {} in {} of context {}{}.",
        options.action,
        plural(pending.iter().map(|member| member.pods).sum(), "pod"),
        plural(pending.len(), "workload"),
        distinct_names(|member| Some(&member.workload.namespace)),
        distinct_names(|member| member.context.as_deref()),
        fleet::requests_delta_text(delta),
    );
    let skipped = (unchanged > 0).then(|| format!("{} {}", plural(unchanged, "workload"), options.unchanged_label));
    let more = (refused.len() > MAX_LISTED_REFUSALS)
        .then(|| format!("and {} more", refused.len() - MAX_LISTED_REFUSALS).into());
    let changes = pending.iter().filter(|member| !options.has_plan && !member.changes.is_empty());
    let other_decreases = workloads.iter().flat_map(|Surveyed { member, target, .. }| {
        decreases::fields(
            &member.other_decreases,
            &format!("{}: ", member.workload.label(has_namespaces)),
            &target.session.connection_flags,
        )
    });
    let concurrency = fleet::concurrency_text(&options.start_event(workloads)) + &failure_budget;
    Prompt::new(title)
        .fields("runs", run_origins(&pending, has_namespaces))
        .fields(
            "change",
            changes.map(|member| format!("{}: {}", member.workload.label(has_namespaces), member.changes.join("; "))),
        )
        .labeled(other_decreases)
        .fields("parallel", (pending.len() > 1).then_some(concurrency))
        .fields("skipped", skipped)
        .lines("refused", refused.into_iter().take(MAX_LISTED_REFUSALS).chain(more).filter(|_| !options.has_plan))
}

fn run_origins(members: &[&FleetMember], has_namespaces: bool) -> Vec<String> {
    let has_contexts = members.windows(2).any(|pair| pair[0].context != pair[1].context);
    let lines = members.iter().filter_map(|member| {
        let context = member.context.as_ref().filter(|_| has_contexts);
        let context = context.map_or_default(|context| format!(" of {context}"));
        Some(format!("{}{context}: {}", member.workload.label(has_namespaces), member.run_origin.as_ref()?))
    });
    lines.collect()
}
