//! What the final check changes in a run's result: its outcome and the pods' states.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::FinalCheck;
use crate::core::base::name_list::name_list;
use crate::core::model::pod::resize::POD_LIMIT_ADVICE;
use crate::core::model::resources::contains_values;
use crate::core::record::evidence::CheckResult;
use crate::core::record::evidence::oom::describe_kills;
use crate::core::record::evidence::problem::{MAX_LISTED_PODS, NamedPod, Problem};
use crate::core::record::journal::OomKill;
use crate::core::record::run::pod_state::PodState;
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::run_result::{PodResult, RunEnd, RunResult};

impl RunEnd {
    /// With the outcome and the pods that the check confirms. `allow_unhealthy` is the run's `--allow-unhealthy`.
    #[must_use]
    pub(crate) fn checked(mut self, check: &FinalCheck, allow_unhealthy: bool) -> Self {
        let is_reached = matches!(self.outcome, Outcome::Done(_) | Outcome::Partial(_));
        match check {
            FinalCheck::Unknown { .. } if is_reached => self.outcome = Outcome::Unknown,
            FinalCheck::WorkloadGone if is_reached && self.conclusion.is_validated() => {
                self.outcome = Outcome::Unconfirmed;
            }
            FinalCheck::Unknown { .. } | FinalCheck::WorkloadGone => {}
            FinalCheck::Read { with_values, problems, .. } => {
                for problem in problems {
                    self.add_problem(problem, *with_values, allow_unhealthy);
                }
            }
        }
        self
    }

    fn add_problem(&mut self, problem: &Problem, with_values: usize, allow_unhealthy: bool) {
        let has_failed = matches!(self.outcome, Outcome::Failed | Outcome::StartupInconclusive(Goal::Undone));
        let is_news = match problem {
            Problem::Unready { pods } => {
                let is_killed =
                    |pod: &NamedPod| self.oom_kills.iter().any(|kill| kill.is_at_new_limit && kill.uid == pod.uid);
                self.conclusion.is_validated()
                    && !allow_unhealthy
                    && !pods.iter().all(|pod| is_killed(pod) || self.still_unwell.contains(pod))
                    && self.mark(pods, PodState::Unhealthy, "has the values and is not ready")
            }
            Problem::LacksValues { pods } => self.mark(pods, PodState::Skipped, "does not have the values"),
            // A failed run restores the pods that it changed, not those that a release gave the same values.
            Problem::KeepsValues { pods } if has_failed => {
                let restored = (self.pods.iter())
                    .filter(|pod| pod.state == PodState::Restored && !contains_values(&pod.baseline, &self.target));
                let restored = restored.map(|pod| &*pod.uid).collect::<std::collections::BTreeSet<_>>();
                let pods = pods.iter().filter(|pod| restored.contains(&*pod.uid.0)).cloned().collect::<Vec<_>>();
                self.mark(&pods, PodState::NotRestored, "still has the run's values")
            }
            Problem::KeepsValues { pods } => self.mark(pods, PodState::NotRestored, "still has the run's values"),
            Problem::ResizePending { pods } => self.mark(pods, PodState::Pending, "its resize was not cancelled"),
            Problem::HadValuesBefore { .. }
            | Problem::TemplateLacksValues
            | Problem::NoneReady
            | Problem::Held
            | Problem::UpdateBringsValues => true,
            Problem::Crashed { .. }
            | Problem::Evicted { .. }
            | Problem::EarlierValuesLost { .. }
            | Problem::TemplateKeepsValues { .. } => false,
        };
        if !is_news {
            return;
        }
        self.contradiction.get_or_insert_with(|| problem.clone());
        if matches!(problem, Problem::Unready { .. }) {
            self.checks.readiness = CheckResult::Failed;
        }
        let is_unconfirmed = matches!(problem, Problem::Unready { .. })
            || matches!(problem, Problem::LacksValues { .. }) && with_values == 0;
        if let Outcome::Done(goal) | Outcome::Partial(goal) = self.outcome {
            self.outcome = if is_unconfirmed { Outcome::Unconfirmed } else { Outcome::Partial(goal) };
        } else if has_failed && matches!(problem, Problem::KeepsValues { .. }) {
            self.outcome = Outcome::RollbackIncomplete;
        }
    }

    /// Gives the pods this state, unless the result already lists them as exceptions. Returns whether any was not.
    fn mark(&mut self, pods: &[NamedPod], state: PodState, message: &str) -> bool {
        let mut unlisted = pods.iter().map(|pod| (&*pod.uid.0, pod)).collect::<BTreeMap<_, _>>();
        let mut is_news = false;
        let is_validated = self.conclusion.is_validated();
        for pod in self.pods.iter_mut().filter(|pod| unlisted.remove(&*pod.uid).is_some()) {
            let is_exception = matches!(pod.state, PodState::Foreign | PodState::NotRestored)
                || is_validated && pod.state == PodState::Skipped;
            if !is_exception {
                (pod.state, pod.message, is_news) = (state, message.to_owned(), true);
            }
        }
        is_news |= !unlisted.is_empty();
        self.pods.extend(unlisted.into_iter().map(|(uid, pod)| PodResult {
            name: pod.name.clone(),
            uid: uid.into(),
            state,
            message: message.to_owned(),
            baseline: Arc::default(),
        }));
        is_news
    }
}

impl RunResult {
    /// The OOM kills and the findings that the rest of the result does not have, one sentence each without its period.
    pub(crate) fn final_notes(&self) -> Vec<String> {
        // `adopt` has warned of them before its prompt.
        let is_known = |kill: &&OomKill| kill.is_at_new_limit && self.outcome.is_success();
        let mut notes = describe_kills(self.oom_kills.iter().filter(|kill| !is_known(kill)));
        if self.oom_kills.iter().any(|kill| kill.may_keep_pod_limit) {
            notes.push(POD_LIMIT_ADVICE.to_owned());
        }
        if !self.unready_before_rollback.is_empty() {
            let names = name_list(self.unready_before_rollback.iter().map(|pod| &pod.name), MAX_LISTED_PODS);
            notes.push(format!("not watched, because already unready before the rollback: {names}"));
        }
        notes.extend(self.notes_of_final_check());
        notes.extend(self.remaining_edit.clone());
        notes
    }

    fn notes_of_final_check(&self) -> Vec<String> {
        match &self.final_check {
            Some(FinalCheck::Unknown { reason }) => vec![format!("the workload could not be read again: {reason}")],
            Some(FinalCheck::Read { problems, .. }) => {
                let is_note = |problem: &&Problem| {
                    let is_listed = matches!(problem, Problem::LacksValues { .. } | Problem::EarlierValuesLost { .. });
                    let is_crash = matches!(problem, Problem::Crashed { .. } | Problem::Unready { .. });
                    let is_explained = is_crash && (self.outcome == Outcome::Outgrown || !self.still_unwell.is_empty());
                    !is_listed && !is_explained && self.contradiction.as_ref() != Some(problem)
                };
                problems.iter().filter(is_note).map(ToString::to_string).collect()
            }
            Some(FinalCheck::WorkloadGone) | None => Vec::new(),
        }
    }
}
