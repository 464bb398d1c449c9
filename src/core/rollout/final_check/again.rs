//! The final check of a run that succeeded earlier in the same command.

use jiff::Timestamp;

use super::FinalCheck;
use crate::core::model::pod::PodView;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::workload::WorkloadView;
use crate::core::record::evidence::problem::Problem;
use crate::core::record::journal::{Record, Run};
use crate::core::record::standing::WorkloadFacts;
use crate::core::rollout::outcome::{Goal, Outcome};

/// The outcome and the reason, if the workload is no longer at the goal that a run of this revision had reached.
pub(crate) fn check_again(
    record: &Record,
    (goal, revision): (Goal, Option<&Revision>),
    workload: &WorkloadView,
    pods: &[PodView],
    now: Timestamp,
) -> Option<(Outcome, String)> {
    let is_same = |run: &&Run| {
        revision.is_none_or(|revision| run.started.revision == *revision)
            && run.is_validated() == (goal != Goal::Undone)
    };
    let Some(run) = record.run.as_ref().filter(is_same) else {
        return Some((Outcome::Unconfirmed, "another command has replaced or undone the run".to_owned()));
    };
    let FinalCheck::Read { with_values, problems, .. } =
        FinalCheck::of(&WorkloadFacts::of(workload, pods, record), now)
    else {
        return None;
    };
    problems.into_iter().find_map(|problem| {
        let outcome = match problem {
            Problem::Unready { .. } if goal != Goal::Undone && !run.started.policy.allow_unhealthy => {
                Outcome::Unconfirmed
            }
            Problem::LacksValues { .. } if with_values == 0 => Outcome::Unconfirmed,
            Problem::LacksValues { .. } | Problem::TemplateLacksValues | Problem::KeepsValues { .. } => {
                Outcome::Partial(goal)
            }
            Problem::Unready { .. }
            | Problem::Crashed { .. }
            | Problem::Evicted { .. }
            | Problem::NoneReady
            | Problem::Held
            | Problem::EarlierValuesLost { .. }
            | Problem::HadValuesBefore { .. }
            | Problem::TemplateKeepsValues { .. }
            | Problem::UpdateBringsValues
            | Problem::ResizePending { .. } => return None,
        };
        Some((outcome, problem.to_string()))
    })
}
