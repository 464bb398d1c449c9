//! Applies the choice of the workloads that start to a survey, and puts them in the order in which they run.

use super::Options;
use super::shared_room::add_shared_shortages;
use super::survey::Surveyed;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::spans_namespaces;
use crate::core::rollout::fleet::mode::{AfterRefusal, Order, RunMode};
use crate::core::rollout::fleet::promotion::WaveGate;
use crate::core::rollout::fleet::starts::{Start, choose_starts};
use crate::core::rollout::fleet::{Waves, WorkloadOutcome};
use crate::core::rollout::outcome::Outcome;
use crate::error::CommandError;
use crate::render::fleet::KEEP_GOING_ADVICE;

/// Afterwards, the pending workloads are those that start.
pub(super) async fn line_up(workloads: &mut [Surveyed<'_>], options: Options<'_>) {
    decide(workloads, options).await;
    if options.mode.order == Order::ByRisk {
        sort_by_risk(workloads);
    }
    if let Some(Waves::Shares(_)) = options.waves {
        // Waves are filled in this order. Workloads with an unfinished or validated run of this revision go first, so
        // that a rerun has the same first waves. Those whose run failed or is rolling back do not go first, so that
        // each wave still tests something.
        workloads.sort_by_key(|surveyed| !surveyed.member.has_unfinished_or_validated_run);
    }
}

/// Like [`line_up`], but keeps the order of the selection.
pub(super) async fn decide(workloads: &mut [Surveyed<'_>], options: Options<'_>) {
    apply_starts(workloads, options.mode);
    refuse_blocked(workloads, options.gate());
    Box::pin(add_shared_shortages(workloads, options.mode, options.is_dry_run)).await;
}

fn apply_starts(workloads: &mut [Surveyed<'_>], mode: RunMode) {
    let candidates = workloads.iter().map(|surveyed| surveyed.candidate(workloads)).collect::<Vec<_>>();
    let starts = choose_starts(mode, &candidates);

    for (surveyed, start) in workloads.iter_mut().zip(starts) {
        surveyed.member.start = start;
        match start {
            Start::AwaitsRoom => {
                let reason = surveyed.outcome.take().map_or_default(|outcome| outcome.reason);
                surveyed.member.warning =
                    Some(hint!["unless an earlier workload makes room, it will be refused: ", reason]);
                surveyed.member.lacks_capacity = true;
                surveyed.error = None;
            }
            Start::HeldBack => surveyed.outcome = Some(WorkloadOutcome::new(Outcome::NotTried, "")),
            Start::Starts | Start::NothingToDo | Start::LeftOut | Start::StopsAll => {}
        }
    }
}

/// Refuses the workloads that an earlier wave already rules out, so that the prompt does not count them.
fn refuse_blocked(workloads: &mut [Surveyed<'_>], gate: WaveGate<'_>) {
    let fleet = workloads.iter().map(|other| (&other.member, other.outcome.as_ref().map(|ended| &ended.outcome)));
    let blockers = workloads.iter().map(|surveyed| gate.blocker(&surveyed.member, &fleet)).collect::<Vec<_>>();
    for (surveyed, blocker) in workloads.iter_mut().zip(blockers) {
        if surveyed.is_pending() && blocker.is_some() {
            surveyed.outcome = blocker;
            surveyed.member.start = Start::LeftOut;
        }
    }
}

/// Puts the pending workloads first, lowest risk first.
pub(super) fn sort_by_risk(workloads: &mut [Surveyed<'_>]) {
    workloads.sort_by(|a, b| (!a.is_pending(), a.member.sort_key()).cmp(&(!b.is_pending(), b.member.sort_key())));
}

/// The error that keeps every workload from starting.
pub(super) fn take_refusal(workloads: &mut [Surveyed<'_>], options: Options<'_>) -> Option<CommandError> {
    let has_namespaces = spans_namespaces(workloads.iter().map(|surveyed| &surveyed.member.workload));
    let has_others = workloads.iter().any(|surveyed| surveyed.member.start == Start::HeldBack);
    let refused = workloads.iter_mut().find(|surveyed| surveyed.member.start == Start::StopsAll)?;
    let workload = refused.member.workload.clone();
    let mut error = refused.error.take()?;

    let mut forced = Vec::<Suggestion>::new();
    for command in workloads.iter().filter_map(|surveyed| surveyed.error.as_ref()?.forced()) {
        if !forced.iter_mut().any(|known| known.merge(command)) {
            forced.push(command.clone());
        }
    }
    error.hints.extend(forced.into_iter().map(|command| hint!["to go on with other refused workloads: ", command]));
    if options.mode.after_refusal != AfterRefusal::StopAll {
        return Some(error);
    }

    let error = if has_namespaces { error.in_namespace(&workload.namespace) } else { error };
    let advice = if has_others { format!("; {KEEP_GOING_ADVICE}") } else { String::new() };
    Some(error.hint(format!("no workload was changed, because {workload} is refused{advice}")))
}
