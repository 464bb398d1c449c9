//! Checks for resuming a fleet that uses manual approval.

use futures::stream::{StreamExt as _, iter};

use super::survey::{Surveyed, failed};
use crate::cli::session::CONCURRENT_READS;
use crate::cli::ui::progress;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::fleet::WorkloadOutcome;
use crate::core::rollout::fleet::approval::{self, Incomplete};
use crate::core::rollout::outcome::Outcome;
use crate::error::{CommandResult, ErrorKind};
use crate::render::control;
use crate::render::term::mode::Mode;
use crate::workflows::fitting::{Fitting, fit_to_workload};
use crate::workflows::pipeline::{Operation, Target};

pub(super) struct ResumeCheck {
    /// A run that is rolling back is resumed, but must not count as a success.
    pub any_rolling_back: bool,
}

/// If any workload uses manual approval, refuses every workload whose rollout `resume` cannot complete.
pub(super) async fn refuse_incomplete(workloads: &mut [Surveyed<'_>], mode: Mode) -> ResumeCheck {
    if !workloads.iter().any(|surveyed| surveyed.member.uses_approval) {
        return ResumeCheck { any_rolling_back: false };
    }
    let assessments = iter(&*workloads)
        .map(|surveyed| assess(&surveyed.target))
        .buffered(CONCURRENT_READS)
        .inspect(|_| progress::advance())
        .collect::<Vec<_>>();
    let assessments = progress::during(mode, "checking runs", Some(workloads.len()), assessments).await;
    let mut any_rolling_back = false;
    for (surveyed, assessment) in workloads.iter_mut().zip(assessments) {
        if surveyed.refusal().is_some() {
            continue;
        }
        match assessment {
            Err(error) => surveyed.outcome = Some(failed(&error)),
            Ok(None) => {}
            Ok(Some(Incomplete::RollingBack)) => any_rolling_back = true,
            Ok(Some(incomplete)) => {
                let reason = control::incomplete(incomplete);
                surveyed.outcome = Some(WorkloadOutcome::new(Outcome::Incomplete(incomplete), reason));
            }
        }
    }
    ResumeCheck { any_rolling_back }
}

/// Why `resume` cannot complete the target's rollout. `None` if it can, or if the command is not `resume`.
async fn assess(Target { session, operation, .. }: &Target<'_>) -> CommandResult<Option<Incomplete>> {
    let target = match operation {
        Operation::Control(request, target) if request.action == ControlAction::Resume => target,
        Operation::Control(..) | Operation::Rollout(..) => return Ok(None),
    };
    let workload = session.workload(&target.workload).await?;
    let record = session.record(&workload).await?;
    let requests_only = record.run.as_ref().is_some_and(|run| run.started.policy.requests_only);
    let mut loaded = target.recommendation.clone().and_then(|loaded| loaded.restricted(requests_only));
    if let Some(loaded) = &mut loaded {
        match fit_to_workload(loaded, session, Fitting::as_for(record.run.as_ref())).await {
            // `rollout` skips an entry of a recommender's report that cannot be fitted, so it has no run to complete.
            Err(error) if error.kind == ErrorKind::Refused => return Ok(None),
            result => result?,
        };
    }
    let recommendation = loaded.as_ref().map(|loaded| &loaded.recommendation);
    let mut pods = session.cluster.cached_pods(&workload).await?;
    pods.retain(|pod| workload.owns(pod));
    Ok(approval::incomplete(&record, recommendation, &pods))
}
