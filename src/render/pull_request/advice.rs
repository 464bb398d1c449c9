//! The commands that the plan in a pull request suggests to its reviewers.

use super::Section;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::{Suggestion, from_git};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::report::code_span;
use crate::render::review::BranchReview;

/// What a reviewer does about a wrong value, before the merge and after it.
pub(super) fn corrections(branches: &[BranchReview], has_changes: bool, flags: &ConnectionFlags) -> Section {
    let mut section = Section::list("If a value is wrong");
    if !has_changes {
        return section;
    }

    if !branches.is_empty() {
        let advice = "edit it on this branch. To keep it from being lowered again, also annotate the workload there, as in \
                      `kapr.dev/min: app=requests.cpu=500m`.";
        section.add_markdown("Before the canary", advice.to_owned());
    }
    let rollback = flags.message(Suggestion::kapr("rollback").operand("TYPE/NAME").in_namespace("NAMESPACE"));
    section.add_markdown(
        "After a resize",
        format!("run {}; after a merge, also `commit` and `adopt`.", code_span(&rollback)),
    );
    section
}

/// The paragraph after the total. Empty unless a merge would change a workload.
pub(super) fn merge_warning(branches: &[BranchReview], flags: &ConnectionFlags) -> String {
    if branches.iter().all(|branch| branch.objects.is_empty()) {
        return String::new();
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
        "\n> **Do not use the Merge button or auto-merge.** A merge without {adopt} waits for no canary{restarts}.\n"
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
