//! The last line of a plan, which says what the rollout would do.

use std::fmt::Write as _;

use super::PlanView;
use crate::core::preflight::capacity::Shortage;
use crate::core::rollout::fleet::starts::Start;
use crate::core::rollout::outcome::Outcome;
use crate::render::term::text;

/// What the other workloads of the command mean for a plan.
#[derive(Clone, Copy)]
pub(crate) struct Company<'a> {
    pub is_alone: bool,
    pub start: Start,
    /// That of its row in the table of all plans.
    pub outcome: &'a Outcome,
    /// Set if a refused workload keeps others from starting.
    pub stop_verdict: Option<&'a str>,
    /// The decisions about its branch are printed above it.
    pub has_review: bool,
    pub shared_shortages: &'a [String],
}

impl Company<'_> {
    /// Whether a refusal, its own or another's, keeps the run from starting.
    pub(super) const fn is_blocked(&self) -> bool {
        matches!(self.start, Start::StopsAll | Start::LeftOut | Start::HeldBack)
    }
}

#[cfg(test)]
impl Company<'_> {
    pub(crate) const NONE: Self = Self {
        is_alone: true,
        start: Start::Starts,
        outcome: &Outcome::Planned,
        stop_verdict: None,
        has_review: false,
        shared_shortages: &[],
    };
}

pub(super) fn line(view: &PlanView<'_>, too_large: usize) -> String {
    let Company { is_alone, start, stop_verdict, .. } = view.company;
    let has_errors = !view.preflight.errors(view.spec).is_empty();
    let rejected = view.preflight.dry_run_rejections().map(|(dry_run, _)| dry_run.pods.len()).sum::<usize>();
    let rejection =
        (rejected > 0).then(|| format!("the API server would reject the resize of {}", text::plural(rejected, "pod")));

    let verdict = match start {
        Start::HeldBack => return stop_verdict.unwrap_or_default().to_owned(),
        Start::AwaitsRoom => {
            return counts(view, too_large) + "; unless an earlier workload makes room, it would be refused";
        }
        Start::StopsAll => "the rollout would be refused, so no pod would change",
        Start::LeftOut => "this workload would be refused, and left out of the rollout",
        Start::NothingToDo if has_errors && is_alone => "no pod would change",
        Start::NothingToDo if has_errors => "this workload has nothing to do, and would be left out of the rollout",
        Start::Starts | Start::NothingToDo => {
            return [Some(counts(view, too_large)), rejection].into_iter().flatten().collect::<Vec<_>>().join("; ");
        }
    };
    rejection.map_or_else(|| verdict.to_owned(), |rejection| format!("{verdict}: {rejection}"))
}

fn counts(view: &PlanView<'_>, too_large: usize) -> String {
    let plan = &view.preflight.plan;
    let (to_change, at_target, refused) = (plan.to_resize_count(), plan.at_target(), plan.ineligible().count());
    let (pending, unselected) = (plan.pending(), plan.unselected());
    let mut warnings = Vec::new();
    if too_large > 0 {
        warnings.push(format!("{too_large} too large for the node"));
    }
    // Pods that are too large for their node are also counted in its shortage.
    let deferred = view.preflight.shortages().iter().map(Shortage::deferred).sum::<usize>().saturating_sub(too_large);
    if deferred > 0 {
        warnings.push(format!("{deferred} without node capacity"));
    }
    let warnings = if warnings.is_empty() { String::new() } else { format!(" ({})", warnings.join(", ")) };
    let mut line = format!("{to_change} to change{warnings}, {at_target} at target, {refused} refused");
    if pending > 0 {
        let _ = write!(line, ", {pending} with a pending resize");
    }
    if unselected > 0 {
        let _ = write!(line, ", {unselected} in no step");
    }
    line
}
