//! The next steps for a branch whose values are refused.

use crate::core::model::revision::SHORT_LENGTH;
use crate::core::model::workload::WorkloadRef;
use crate::core::review::Objection;
use crate::core::suggestion::{Hint, Suggestion, command, hint};

pub(super) fn hints(workload: &WorkloadRef, objection: &Objection) -> Vec<Hint> {
    let commit = Suggestion::kapr("commit").in_namespace(&workload.namespace);
    match objection {
        Objection::RequestAboveLimit { .. } => vec!["lower the request or raise the limit on the branch".into()],
        Objection::Stale(_) => {
            vec![
                "fetch, and make the change again on top of the deployed branch; it must have the template's values"
                    .into(),
            ]
        }
        Objection::Rejected(rejections) => {
            let allow = rejections.iter().map(|rejection| {
                let revision = rejection.revision.chars().take(SHORT_LENGTH).collect::<String>();
                hint!["to try them again: ", command("allow", workload).operand(revision)]
            });
            [hint!["to take them out of the branch: ", commit]].into_iter().chain(allow).collect()
        }
        Objection::NotOnBranch { .. } => vec![
            hint!["to add them to the branch: ", commit],
            hint!["to take them off the pods: ", command("rollback", workload)],
        ],
    }
}
