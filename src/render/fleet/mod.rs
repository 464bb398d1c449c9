//! Fleet output: the live board, log lines, JSON lines and the summary table.

mod board;
mod decreases;
mod json;
#[cfg(test)]
mod narrow_tests;
mod next_commands;
mod plain;
mod plan;
mod summary;
mod table;

#[cfg(test)]
mod tests;

use self::board::Board;
use self::json::Json;
use self::plain::Plain;
pub(crate) use self::plan::{KEEP_GOING_ADVICE, PlanTable, planned_warnings, stop_verdict};
use self::summary::Summary;
use super::term::mode::{Mode, OutputFlag, Progress};
use super::term::sink::Sink;
use super::term::text;
use super::{Reporter, Streams, select_reporter};
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::rollout::fleet::{FleetEvent, FleetMember, FleetStarted, RequestsDelta, WorkloadOutcome};
use crate::core::rollout::outcome::{Goal, Outcome};

const BUDGET_EXCEEDED: &str = "too many failures: not starting more workloads";

/// The reporter of a fleet.
pub(crate) fn reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter<FleetEvent>> {
    let terminal_width = (streams.size)().map_or(usize::MAX, |(columns, _)| usize::from(columns));
    let terminal_width = terminal_width.min(streams.stdout_columns);
    let (flags, is_wide, said) = (streams.flags.clone(), streams.is_wide, streams.said.clone());
    let summary = |sink| Summary::new(sink, terminal_width, mode.color_stdout, flags.clone()).wide(is_wide).after(said);
    select_reporter(mode, streams, Board::new(flags.clone()), Plain::new, Json::new, summary)
}

/// For a fleet whose runs have reported themselves. The JSON lines of such a fleet are only those of its runs, so with
/// `-o json` the summary goes to stderr.
pub(crate) fn summary_reporter(mode: Mode, streams: Streams) -> Box<dyn Reporter<FleetEvent>> {
    let terminal_width = (streams.size)().map_or(usize::MAX, |(columns, _)| usize::from(columns));
    let (writer, colored) = match (mode.output, mode.progress) {
        (OutputFlag::Text, _) => (streams.stdout, mode.color_stdout),
        (OutputFlag::Json, Progress::Json | Progress::Quiet) => (Box::new(std::io::sink()) as _, false),
        (OutputFlag::Json, Progress::Live | Progress::Plain) => (streams.stderr, mode.color_stderr),
    };
    let summary = Summary::new(Sink::new(writer), terminal_width.min(streams.stdout_columns), colored, streams.flags);
    Box::new(summary.wide(streams.is_wide).after(streams.said))
}

/// `deployment/web in shop`, followed by `of CONTEXT` if `with_context` is set.
fn member_name(member: &FleetMember, with_context: bool) -> String {
    let context = member.context.as_deref().filter(|_| with_context);
    let context = context.map_or(String::new(), |context| format!(" of {context}"));
    text::sanitize(&format!("{} in {}{context}", member.workload, member.workload.namespace)).into_owned()
}

/// `rolled back: REASON`, or only the outcome if there is no reason.
fn outcome_text(WorkloadOutcome { outcome, reason, .. }: &WorkloadOutcome) -> Hint {
    let separator = if reason.is_empty() { "" } else { ": " };
    hint![outcome.text(), separator, reason]
}

/// Whether the pods keep the values that the run's checks have passed.
const fn keeps_values(WorkloadOutcome { outcome, .. }: &WorkloadOutcome) -> bool {
    outcome.awaits_approval() || (outcome.is_success() && !matches!(outcome, Outcome::Done(Goal::Undone)))
}

fn is_multi_context(members: &[FleetMember]) -> bool {
    members.iter().any(|member| member.context != members[0].context)
}

/// The CPU and memory cells, such as `+1500m` and `-3Gi`. A resource that does not change gets a dash.
pub(super) fn delta_cells(delta: RequestsDelta) -> [String; 2] {
    let show = |key: ResourceKey, value: i64| match value {
        0 => "-".to_owned(),
        _ => format!("{}{}", if value < 0 { '-' } else { '+' }, key.display(value.unsigned_abs())),
    };
    [show(ResourceKey::RequestsCpu, delta.millicores), show(ResourceKey::RequestsMemory, delta.bytes)]
}

/// `, requests +1500m CPU, -3Gi memory`, to append to a sentence. Empty if no request changes.
pub(crate) fn requests_delta_text(delta: RequestsDelta) -> String {
    requests_change(delta).map_or_default(|change| format!(", {change}"))
}

/// `requests +1500m CPU, -3Gi memory`, if any request changes.
pub(crate) fn requests_change(delta: RequestsDelta) -> Option<String> {
    let [cpu, memory] = delta_cells(delta);
    let changed = [(cpu, "CPU"), (memory, "memory")].into_iter().filter(|(amount, _)| amount != "-");
    let changed = changed.map(|(amount, resource)| format!("{amount} {resource}")).collect::<Vec<_>>();
    (!changed.is_empty()).then(|| format!("requests {}", changed.join(", ")))
}

/// `8 at a time`, and whether that grows.
pub(crate) fn concurrency_text(started: &FleetStarted) -> String {
    let grows = started.grows && started.members.len() > started.parallel;
    format!("{} at a time{}", started.parallel, if grows { ", and one more for each that passes" } else { "" })
}
