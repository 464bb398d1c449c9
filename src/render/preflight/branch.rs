//! The next steps for a branch whose values are refused.

use crate::core::model::recommendation::revision::SHORT_LENGTH;
use crate::core::model::suggestion::{Hint, Suggestion, command, from_git, hint, shell};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::objection::Objection;
use crate::render::deploy;
use crate::render::term::shell::Shell;
use crate::render::term::text::{refspec_word, shell_quote};

const START_AGAIN: &str =
    "fetch, and make the change again on top of the deployed branch; it must have the template's values";
const FORCE: &str = "to merge it anyway, run `adopt` with --force and without --require-canary";

pub(super) fn hints(workload: &WorkloadRef, objection: &Objection) -> Vec<Hint> {
    let commit = command("commit", workload);
    match objection {
        Objection::RequestAboveLimit { .. } => vec!["lower the request or raise the limit on the branch".into()],
        Objection::Stale(_) => vec![START_AGAIN.into()],
        Objection::Rejected(rejections) => {
            let allow = rejections.iter().map(|rejection| {
                let revision = rejection.revision.chars().take(SHORT_LENGTH).collect::<String>();
                hint!["to try them again: ", command("allow", workload).operand(revision)]
            });
            let take_out = if rejections.iter().all(|rejection| rejection.is_merged) {
                hint!["to revert them in git: ", commit]
            } else {
                hint!["to take them out of the branch: ", from_git("commit", &workload.namespace)]
            };
            [take_out].into_iter().chain(allow).collect()
        }
        Objection::ReplacedUpstream { upstream, .. } => {
            let (remote, branch) = upstream.split_once('/').unwrap_or(("origin", upstream));
            let pull = format!("git pull --rebase {} {}", shell_quote(remote), refspec_word(branch));
            vec![hint!["to get its values: ", shell(pull)]]
        }
        Objection::EmptyUndo { deployed_branch, needs_new_branch: true, run, .. } => {
            let start = shell_quote(deployed_branch);
            let switch = format!("git switch --no-track -c undo-{}-{run} {start}", workload.name);
            let commands = Shell::NATIVE.chain("git fetch --all", &switch);
            vec![hint!["start a new branch: ", shell(commands)], hint!["then commit the undo: ", commit]]
        }
        Objection::EmptyUndo { needs_new_branch: false, .. } => vec![hint!["to commit the undo: ", commit]],
        Objection::NoPods(_) => {
            vec![hint![format!("scale {workload} up for the canary, or take its values out of the branch")]]
        }
        Objection::Unvalidated(_) => {
            let rollout = Suggestion::kapr("rollout").in_namespace(&workload.namespace);
            vec![hint!["to validate them: ", rollout.reading_git().with_flags(" --verify --keep-going")]]
        }
        Objection::LostIncrease(lost) => vec![deploy::keep(workload, lost), deploy::take_out_values(workload)],
        Objection::Hazard { .. } | Objection::Unchecked(_) => other_kind_hints(objection),
        Objection::UnknownRevision(_) => {
            vec![hint!["if this repository has it: ", shell("git fetch --tags")], FORCE.into()]
        }
        Objection::BelowPin(_) => vec!["raise the value on the branch, or change the annotation first".into()],
        Objection::UntestedCut(_) => vec!["take the decrease out of the branch, or omit --require-canary".into()],
        Objection::Unmeasured(_) => vec![
            hint![
                "to measure it, make Prometheus scrape its pods, undo the run, and roll the branch out again: ",
                command("rollback", workload).reading_git()
            ],
            "or take the decrease out of the branch, or omit --require-canary".into(),
        ],
        Objection::NotHeldNow(_) => vec![command("status", workload).into()],
        // Their errors have hints of their own.
        Objection::Unhealthy { .. } | Objection::NotAdmitted { .. } | Objection::Unreadable(_) => Vec::new(),
        Objection::NotOnBranch { .. } => vec![
            hint!["to add them to the branch: ", commit],
            hint!["to take them off the pods: ", command("rollback", workload)],
        ],
    }
}

/// For a `CronJob`, a custom resource, or an object that kapr cannot tie to a workload.
pub(crate) fn other_kind_hints(objection: &Objection) -> Vec<Hint> {
    if let Objection::Hazard { remedies, can_be_forced, .. } = objection {
        remedies.iter().cloned().chain(can_be_forced.then(|| FORCE.into())).collect()
    } else if matches!(objection, Objection::NotAdmitted { .. } | Objection::Unchecked(_)) {
        vec!["take the change out of the branch".into(), FORCE.into()]
    } else {
        vec!["take the change out of the branch, or omit --require-canary".into()]
    }
}
