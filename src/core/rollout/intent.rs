//! The operation that a command requests for one workload, and the entries that record it before anything else happens.

use jiff::Timestamp;

use super::adopt::AdoptableValues;
use super::adopt::options::AdoptOptions;
use super::control::{ControlAction, ControlError, ControlIntent};
use super::final_check::FinalCheck;
use super::outcome::{Goal, Outcome};
use crate::core::analysis::caveat::Gap;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::first_entries;
use crate::core::record::journal::{Entry, Override, Record, RunStarted, Takeover};
use crate::core::rollout::run_result::RunEnd;

#[derive(Clone, Debug)]
pub(crate) enum RunIntent {
    /// Starts a run, or resumes an unfinished one of the same revision.
    Start(Box<RunStarted>),
    Control(ControlIntent),
    Adopt {
        options: AdoptOptions,
        /// The values that the user saw.
        confirmed: Box<AdoptableValues>,
        /// The template and the pods already have them.
        is_in_template: bool,
        startup_gap: Option<Gap>,
        /// The hazards that `--force` overrides, now or since their run.
        overrides: Vec<Override>,
    },
}

/// Why the record rules out a confirmed operation.
#[derive(Clone, PartialEq, Debug)]
pub enum Declined {
    Preflight(Box<PreflightError>),
    Control(ControlAction, ControlError),
    /// Another command changed the values to adopt after the confirmation.
    ValuesChanged,
    /// The same Job has already worked on this run, which was then rolled back, aborted or superseded.
    JobOverruled {
        run: u32,
    },
    /// The lease has this holder, whom the user did not agree to stop.
    UnconfirmedHolder(String),
}

impl From<PreflightError> for Declined {
    fn from(error: PreflightError) -> Self {
        Self::Preflight(Box::new(error))
    }
}

impl RunIntent {
    /// Decided under the lease, because the record may have changed since preflight. `by` is the `user@host` that
    /// requests the operation.
    pub(crate) fn first_entries(
        &self,
        record: &Record,
        workload: &WorkloadRef,
        by: &str,
        now: Timestamp,
    ) -> Result<Vec<Entry>, Declined> {
        match self {
            Self::Start(start) => match overruled_run(record, start, by) {
                Some(run) => Err(Declined::JobOverruled { run }),
                None => Ok(first_entries(record, workload, start)?),
            },
            Self::Control(intent) => {
                intent.first_entries(record, by).map_err(|error| Declined::Control(intent.action, error))
            }
            Self::Adopt { options, confirmed, is_in_template, startup_gap, overrides } => {
                if !confirmed.is_current(record) {
                    return Err(Declined::ValuesChanged);
                }
                let mut entries =
                    options.entries(record, (**confirmed).clone(), *is_in_template, startup_gap.clone(), now);
                if options.force && !overrides.is_empty() && !entries.is_empty() {
                    entries.push(Entry::Forced { overrides: overrides.clone() });
                }
                Ok(entries)
            }
        }
    }

    /// The outcome and a warning if the `end` is less than was requested, as for a `rollout` that has resumed a `run` with
    /// another goal.
    pub(crate) fn shortfall(&self, end: &RunEnd, check: &FinalCheck, run: &RunStarted) -> Option<(Outcome, String)> {
        if let Self::Control(intent) = self
            && end.outcome == Outcome::Done(Goal::Undone)
        {
            return Some((Outcome::Partial(Goal::Undone), intent.unremovable_warning()?));
        }

        let Self::Start(start) = self else { return None };
        let (Outcome::Done(goal) | Outcome::Partial(goal)) = end.outcome else { return None };
        let lacks_persistence = !start.policy.persist.is_none() && start.policy.persist != run.policy.persist;
        let lacks_pods = match *check {
            FinalCheck::Read { pods, with_values, .. } => {
                let covered = |run: &RunStarted| run.policy.steps.shares().last().map(|share| share.of(pods));
                covered(start) > covered(run).max(Some(with_values))
            }
            FinalCheck::Unknown { .. } | FinalCheck::WorkloadGone => false,
        };
        let (outcome, found) = match goal {
            Goal::Undone => (Outcome::Failed, "was being rolled back, so the values were not rolled out"),
            Goal::Aborted => (Outcome::Partial(goal), "was being aborted, so the values were not rolled out"),
            Goal::Validated if lacks_persistence => (Outcome::Partial(goal), "was started without this --persist mode"),
            Goal::Validated if lacks_pods => (Outcome::Partial(goal), "was started with --steps that cover fewer pods"),
            Goal::Validated | Goal::Persisted => return None,
        };
        Some((outcome, format!("run {} {found}; run the command again to start a new run", run.run)))
    }
}

/// A run that was rolled back after the Job was made, whoever began it. Or the run that an earlier pod of the Job worked
/// on, unless it is still the last one and has not been given up.
/// Kubernetes retries a pod for many reasons, none of which may undo what an operator has done since.
fn overruled_run(record: &Record, start: &RunStarted, by: &str) -> Option<u32> {
    start.job.as_ref()?;
    if let Some(rollback) = record.last_requested_rollback()
        && start.known_rollback.is_some_and(|known| rollback.ended > known)
    {
        return Some(rollback.started.run);
    }

    // A pod that resumed another's run is recorded only as its operator, which all pods of the Job's index share.
    let is_own = |run: &RunStarted, takeovers: &[Takeover]| {
        run.revision == start.revision && (run.job == start.job || takeovers.iter().any(|takeover| takeover.by == by))
    };
    match &record.run {
        Some(last) if is_own(&last.started, &last.takeovers) => {
            last.outcome().is_some_and(|outcome| !outcome.is_validated()).then_some(last.started.run)
        }
        Some(_) | None => {
            record.compacted.runs.iter().rfind(|run| is_own(&run.started, &run.takeovers)).map(|run| run.started.run)
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::record::run::cause::Cause;
    use crate::core::record::run::outcome::RunOutcome;
    use crate::core::rollout::control::tests::record;

    fn undone() -> RunOutcome {
        RunOutcome::RolledBack { cause: Cause::Requested { by: "ann@desk".into() } }
    }

    /// The recorded run was started by the Job `a`.
    #[rstest]
    #[case::rolled_back(Some(undone()), Some("a"), Some(1))]
    #[case::aborted(Some(RunOutcome::Aborted { by: "ann@desk".into() }), Some("a"), Some(1))]
    #[case::unfinished(None, Some("a"), None)]
    #[case::validated(Some(RunOutcome::Persisted), Some("a"), None)]
    #[case::new_job(Some(undone()), Some("b"), None)]
    #[case::no_job(Some(undone()), None, None)]
    fn a_retry_of_a_job_does_not_undo_a_rollback(
        #[case] ending: Option<RunOutcome>,
        #[case] job: Option<&str>,
        #[case] expected: Option<u32>,
    ) {
        let end = |ending| Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() };
        let mut record = record(Vec::from_iter(ending.map(end)));
        let started = &mut record.run.as_mut().unwrap().started;
        started.job = Some("a".into());
        let retry = RunStarted { job: job.map(str::to_owned), ..started.clone() };
        assert_eq!(overruled_run(&record, &retry, "job@resize-0"), expected);
    }

    #[rstest]
    #[case::made_before_it(1, Some(1))]
    #[case::made_after_it(0, None)]
    fn a_rollback_ends_a_job_that_never_worked_on_the_run(#[case] seconds_before: u64, #[case] want: Option<u32>) {
        let record = record(vec![Entry::Ended { ending: undone(), not_restored: Vec::new(), preempted: Vec::new() }]);
        let rollback = record.last_requested_rollback().unwrap();
        let known_rollback = Some(rollback.ended - std::time::Duration::from_secs(seconds_before));
        let start = RunStarted { job: Some("a".into()), known_rollback, ..rollback.started };
        assert_eq!(overruled_run(&record, &start, "job@resize-0"), want);
    }

    #[test]
    fn neither_does_the_retry_of_a_job_that_only_resumed_the_run() {
        let mut record =
            record(vec![Entry::Ended { ending: undone(), not_restored: Vec::new(), preempted: Vec::new() }]);
        let run = record.run.as_mut().unwrap();
        run.takeovers.push(Takeover { at: run.at, by: "job@resize-0".into() });
        let retry = RunStarted { job: Some("a".into()), ..run.started.clone() };
        assert_eq!(overruled_run(&record, &retry, "job@resize-0"), Some(1));
    }
}
