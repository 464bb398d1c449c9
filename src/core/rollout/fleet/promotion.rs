//! The gate between waves of contexts. A workload starts only if each earlier context validated its own values for it,
//! needed no change, or does not have it. Anything else, including no answer, blocks it.
//!
//! - An earlier context blocks later waves if it is unreachable or not in `--contexts`.
//! - Unhealthy pods in an earlier context block a workload too. So do values that an aborted run left, unless the
//!   template has them.
//! - Waves also gate `resume`, but never a rollback or abort.
//! - If any selected run used `--pause manual`, `resume` exits with code 8 for a workload that lacks the file's values,
//!   has not started, or failed its persistence or startup check.

use super::{FleetMember, WorkloadOutcome};
use crate::core::rollout::outcome::{Goal, Outcome};

#[derive(Clone, Copy, Debug)]
pub(crate) struct WaveGate<'a> {
    /// The contexts of `--waves`, in order.
    pub waves: &'a [String],
    /// The contexts whose workloads are known.
    pub reached: &'a [String],
}

impl WaveGate<'_> {
    /// The refusal for `later`, if an earlier wave rules it out. `fleet` has every member, and its outcome once it has
    /// one; the scheduler holds a wave back until then.
    pub(crate) fn blocker<'a>(
        self,
        later: &FleetMember,
        fleet: &(impl Iterator<Item = (&'a FleetMember, Option<&'a Outcome>)> + Clone),
    ) -> Option<WorkloadOutcome> {
        if later.restores {
            return None;
        }
        let mut earlier_contexts = self.waves.iter().take_while(|context| later.context.as_ref() != Some(context));
        let reason = earlier_contexts.find_map(|context| {
            if !self.reached.contains(context) {
                return Some(format!("its earlier wave, context {context}, was skipped"));
            }
            let namesakes = fleet.clone().filter(|(member, _)| {
                member.context.as_ref() == Some(context)
                    && (member.workload.kind, &member.workload.name) == (later.workload.kind, &later.workload.name)
            });
            // Namespaces may differ between contexts, so the name decides unless the namespace matches too.
            let has_same_namespace = namesakes.clone().any(|(member, _)| member.workload == later.workload);
            let mut counterparts =
                namesakes.filter(|(member, _)| !has_same_namespace || member.workload == later.workload);
            counterparts.find_map(|(member, outcome)| {
                let outcome = outcome?;
                if matches!(outcome, Outcome::Unchanged | Outcome::NothingToDo) {
                    return member.doubt.map(|doubt| format!("{doubt} in context {context}"));
                }
                let is_validated = matches!(
                    outcome,
                    Outcome::Done(Goal::Validated | Goal::Persisted)
                        | Outcome::Partial(Goal::Validated | Goal::Persisted)
                        | Outcome::Outgrown
                );
                (!is_validated).then(|| format!("its values did not pass in context {context} ({})", outcome.label()))
            })
        });
        reason.map(|reason| WorkloadOutcome::new(Outcome::Refused, reason))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::workload::{WorkloadKind, WorkloadRef};
    use crate::core::record::run::outcome::StopReason;
    use crate::core::rollout::fleet::approval::Incomplete;

    fn member(context: &str, namespace: &str, name: &str) -> FleetMember {
        let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: namespace.into(), name: name.into() };
        FleetMember::new(workload, Some(context.into()))
    }

    /// Whether `shop/web` in `live` is blocked, with the waves `staging,live`.
    fn is_blocked(reached: &[&str], earlier: &[(FleetMember, Outcome)]) -> bool {
        let reached = reached.iter().map(ToString::to_string).collect::<Vec<_>>();
        let gate = WaveGate { waves: &["staging".into(), "live".into()], reached: &reached };
        let fleet = earlier.iter().map(|(member, outcome)| (member, Some(outcome)));
        gate.blocker(&member("live", "shop", "web"), &fleet).is_some()
    }

    const BOTH: &[&str] = &["staging", "live"];

    #[rstest]
    #[case(Outcome::Unchanged, false)]
    #[case(Outcome::NothingToDo, false)]
    #[case(Outcome::Done(Goal::Validated), false)]
    #[case(Outcome::Done(Goal::Persisted), false)]
    #[case(Outcome::Partial(Goal::Validated), false)]
    #[case(Outcome::Partial(Goal::Persisted), false)]
    #[case(Outcome::Done(Goal::Undone), true)]
    #[case(Outcome::Done(Goal::Aborted), true)]
    #[case(Outcome::Partial(Goal::Aborted), true)]
    #[case(Outcome::Planned, true)]
    #[case(Outcome::Unchecked(Goal::Validated), true)]
    #[case(Outcome::Unconfirmed, true)]
    #[case(Outcome::Outgrown, false)]
    #[case(Outcome::Unhealthy, true)]
    #[case(Outcome::Unknown, true)]
    #[case(Outcome::StoppedWhilePersisting(StopReason::TimedOut), true)]
    #[case(Outcome::StartupInconclusive(Goal::Validated), true)]
    #[case(Outcome::Failed, true)]
    #[case(Outcome::RollbackIncomplete, true)]
    #[case(Outcome::Superseded, true)]
    #[case(Outcome::Unfinished(StopReason::Refused { message: "Unauthorized".into() }), true)]
    #[case(Outcome::Unfinished(StopReason::TimedOut), true)]
    #[case(Outcome::Incomplete(Incomplete::NotValidated), true)]
    #[case(Outcome::NotTried, true)]
    #[case(Outcome::Refused, true)]
    #[case(Outcome::Busy, true)]
    #[case(Outcome::Invalid, true)]
    #[case(Outcome::Error, true)]
    fn only_validated_or_unchanged_workloads_are_promoted(#[case] outcome: Outcome, #[case] expected: bool) {
        assert_eq!(is_blocked(BOTH, &[(member("staging", "stage", "web"), outcome)]), expected);
    }

    #[test]
    fn a_skipped_context_blocks_and_one_without_the_workload_does_not() {
        assert!(is_blocked(&["live"], &[]));
        assert!(!is_blocked(BOTH, &[(member("staging", "shop", "api"), Outcome::Failed)]));
    }

    #[test]
    fn a_namesake_does_not_count_if_the_workload_itself_was_validated() {
        let validated = (member("staging", "shop", "web"), Outcome::Done(Goal::Validated));
        assert!(!is_blocked(BOTH, &[validated, (member("staging", "blog", "web"), Outcome::Failed)]));
    }

    #[rstest]
    fn having_nothing_to_do_blocks_after_crashes_or_a_rollback(
        #[values(Outcome::Unchanged, Outcome::NothingToDo)] outcome: Outcome,
    ) {
        let doubtful =
            FleetMember { doubt: Some("its last run was not validated"), ..member("staging", "shop", "web") };
        assert!(is_blocked(BOTH, &[(doubtful, outcome)]));
    }
}
