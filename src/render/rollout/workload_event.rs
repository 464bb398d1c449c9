//! The reason and message of the Kubernetes Event for a run's start and result.

use super::wording;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::{Conclusion, RunOutcome, StopReason};
use crate::core::rollout::event::Event;
use crate::render::term::text;
use crate::render::value_change::Arrow;

/// Keeps a message near the 1 kB limit of `events.k8s.io`.
const MAX_MESSAGE_WIDTH: usize = 900;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WorkloadEvent {
    pub is_warning: bool,
    /// Stable, because alerts match on it.
    pub reason: &'static str,
    pub message: String,
}

impl WorkloadEvent {
    /// `None` for progress within a run. `operator` is the `user@host` that runs this process.
    pub(crate) fn of(event: &Event, operator: &str) -> Option<Self> {
        let (run, is_warning, reason, details) = match event {
            Event::Started(started) if !started.resumed => {
                let changes = wording::changes_of(started, Arrow::Ascii).join("; ");
                (started.run, false, "RunStarted", format!("{changes} on {}", text::plural(started.eligible, "pod")))
            }
            Event::Result(result) => {
                let is_expected = result.outcome.is_success() || result.outcome.awaits_approval();
                let cause = wording::cause(result).map_or(String::new(), |cause| format!("; {cause}"));
                let exit_code =
                    if is_expected { String::new() } else { format!(" (exit code {})", result.exit_code()) };
                let (_, _, outcome) = wording::outcome(result);
                let details = format!("{outcome}{cause}{exit_code}");
                (result.run, !is_expected, reason(&result.conclusion), details)
            }
            _ => return None,
        };
        let message = format!("Run {run} by {}: {details}", text::sanitize(operator));
        Some(Self { is_warning, reason, message: text::truncate(&message, MAX_MESSAGE_WIDTH).into_owned() })
    }
}

const fn reason(conclusion: &Conclusion) -> &'static str {
    match conclusion {
        Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence | RunOutcome::ValidatedAwaitingPersistence) => {
            "RunValidated"
        }
        Conclusion::Ended(RunOutcome::Persisted) => "RunAdopted",
        Conclusion::Ended(RunOutcome::RolledBack { cause: Cause::Requested { .. } }) => "RunRolledBack",
        Conclusion::Ended(RunOutcome::RolledBack { .. }) => "RunFailed",
        Conclusion::Ended(RunOutcome::RollbackIncomplete { .. }) => "RollbackIncomplete",
        Conclusion::Ended(RunOutcome::Aborted { .. }) => "RunAborted",
        Conclusion::Stopped(StopReason::AwaitingApproval { .. }) => "RunAwaitingApproval",
        Conclusion::Ended(RunOutcome::Superseded { .. }) | Conclusion::Stopped(_) => "RunStopped",
    }
}
