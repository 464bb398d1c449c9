//! The result of an `adopt` command for all of its workloads.

use crate::core::base::exit::Exit;
use crate::core::record::run::outcome::StopReason;
use crate::core::rollout::outcome::Outcome;

/// The worst of the outcomes. If the deploy command was skipped, the workloads that only waited for it do not count, so
/// that they do not hide the one that is the cause.
pub(crate) fn worst_exit(outcomes: &[Outcome], was_command_skipped: bool) -> Exit {
    let only_waited = |outcome: &Outcome| {
        was_command_skipped
            && matches!(outcome, Outcome::NotTried | Outcome::StoppedWhilePersisting(StopReason::TimedOut))
    };
    let causes = outcomes.iter().filter(|outcome| !outcome.is_success() && !only_waited(outcome));
    causes.map(Outcome::exit).max().or_else(|| outcomes.iter().map(Outcome::exit).max()).unwrap_or(Exit::Done)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::rollout::outcome::Goal;

    const RELEASED: Outcome = Outcome::StoppedWhilePersisting(StopReason::TimedOut);
    const NOT_ADOPTED: Outcome = Outcome::Partial(Goal::Validated);

    #[rstest]
    #[case::all_done(vec![Outcome::Unchanged, Outcome::Done(Goal::Persisted)], false, Exit::Done)]
    #[case::incomplete_rollback(vec![NOT_ADOPTED, Outcome::RollbackIncomplete, Outcome::Refused], false, Exit::RollbackIncomplete)]
    #[case::no_manifest(vec![NOT_ADOPTED, RELEASED], false, Exit::TimedOut)]
    #[case::released_because_of_another(vec![RELEASED, NOT_ADOPTED, Outcome::NotTried], true, Exit::PartiallyDone)]
    #[case::timed_out_before_the_command(vec![Outcome::Unchanged, RELEASED], true, Exit::TimedOut)]
    fn the_worst_cause_decides(#[case] outcomes: Vec<Outcome>, #[case] was_command_skipped: bool, #[case] want: Exit) {
        assert_eq!(worst_exit(&outcomes, was_command_skipped), want);
    }
}
