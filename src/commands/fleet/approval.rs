//! Applies the rules of an approval gate to the workloads of a `resume`.

use futures::stream::{StreamExt as _, iter};

use super::survey::{CONCURRENCY, Surveyed, failed};
use crate::commands::control::ControlTarget;
use crate::commands::pipeline::Operation;
use crate::commands::session::Session;
use crate::core::control::ControlAction;
use crate::core::exit::Exit;
use crate::core::fleet::WorkloadOutcome;
use crate::core::fleet::approval::{self, Incomplete};
use crate::error::CommandResult;
use crate::render::rollout::wording::values;

/// If any workload uses manual approval, refuses those that would make a successful exit misleading.
pub(super) async fn check(all: &mut [Surveyed<'_>]) {
    if !all.iter().any(|one| one.member.uses_approval) {
        return;
    }
    let checks = iter(all.iter_mut().filter(|one| one.refusal().is_none()));
    let checks = checks.for_each_concurrent(CONCURRENCY, |one| async move {
        let Operation::Control(request, target) = &one.target.operation else { return };
        if request.action == ControlAction::Resume {
            let refusal = refusal(one.target.session, target).await.unwrap_or_else(|error| Some(failed(&error)));
            one.outcome = refusal.or(one.outcome.take());
        }
    });
    checks.await;
}

async fn refusal(session: &Session, target: &ControlTarget) -> CommandResult<Option<WorkloadOutcome>> {
    let workload = session.workload(&target.workload).await?;
    let record = session.record(&workload).await?;
    let refused = |label: &str, reason: String| WorkloadOutcome::new(Exit::Refused, label, reason);
    let expected = target.values.as_ref().filter(|_| !target.is_fitted || !approval::uses_approval(&record));
    if let Some(run) = record.active() {
        let differs =
            run.awaited_approval().and(expected).is_some_and(|values| approval::has_other_values(run, values));
        let (number, recorded) = (run.started.run, values(&run.started.target));
        let reason = format!("run {number} has other values than the file ({recorded}); `rollout` supersedes it");
        return Ok(differs.then(|| refused("refused", reason)));
    }
    let mut pods = session.cluster.cached_pods(&workload).await?;
    pods.retain(|pod| workload.owns(pod));
    Ok(approval::incomplete(&record, expected, &pods).map(|incomplete| match incomplete {
        Incomplete::NotStarted => refused("not started", "run the `rollout` command again to start it".to_owned()),
        Incomplete::NotValidated { run, outcome } => {
            let cause = outcome.cause().map_or_else(String::new, |cause| format!(": {cause}"));
            refused("not validated", format!("run {run} ended without validating the values{cause}"))
        }
    }))
}
