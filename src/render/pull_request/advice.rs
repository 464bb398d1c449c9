//! The commands that the plan in a pull request suggests to its reviewers.

use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{Suggestion, from_git};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::report::code_span;
use crate::render::review::BranchReview;

/// The paragraphs after the values.
pub(super) fn advice(branches: &[BranchReview], has_changes: bool, flags: &ConnectionFlags) -> String {
    let rollback = flags.message(Suggestion::kapr("rollback").operand("TYPE/NAME").in_namespace("NAMESPACE"));
    let undo = format!("\nTo undo them, run {}; after a merge, also `commit` and `adopt`.\n", code_span(&rollback));
    let undo = if has_changes { undo } else { String::new() };
    if branches.is_empty() {
        return undo;
    }

    let objects = branches.iter().flat_map(|branch| &branch.objects);
    let effects = objects.filter_map(|(_, review)| review.new_pods()).collect::<Vec<_>>();
    let restarts = if !effects.contains(&NewPods::Replaced) {
        ""
    } else if effects.iter().all(|effect| *effect == NewPods::Replaced) {
        ", and replaces the pods"
    } else {
        ", and replaces the pods unless this text says otherwise"
    };
    let adopt = code_span(&flags.message(Suggestion::kapr("adopt")));
    format!(
        "{undo}\nIf a value is too low, edit it on this branch. To keep it from being lowered again, also annotate the \
         workload there, as in `kapr.dev/min: app=requests.cpu=500m`. \
         A merge without {adopt} waits for no canary{restarts}.\n"
    )
}

/// The command that describes one namespace.
pub(super) fn details_command(branches: &[BranchReview]) -> Suggestion {
    let plan = if branches.is_empty() {
        Suggestion::kapr("plan").operand("NAMESPACE/TYPE/NAME…").with_flags(" -f FILE")
    } else {
        from_git("plan", "NAMESPACE")
    };
    plan.with_flags(" --history 14d -o markdown")
}
