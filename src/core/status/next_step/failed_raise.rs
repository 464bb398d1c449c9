//! The step after a raise that has not ended the crashes of a container.

use std::time::Duration;

use jiff::Timestamp;

use super::{CurrentState, Next, NextStep};
use crate::core::base::time::elapsed;
use crate::core::model::pod::{ContainerRole, ContainerState, ContainerView, PodView};
use crate::core::model::suggestion::keeping::persist_subcommand;
use crate::core::model::suggestion::{Suggestion, Verb};
use crate::core::model::workload::operator_owner::controlling_operator;
use crate::core::record::journal::{Run, UnwellPods};
use crate::core::record::standing::Todo;
use crate::core::status::remedy::log_of_last_exit;

/// A container that has run for this long has recovered.
const STABLE_AFTER: Duration = Duration::from_mins(5);

impl CurrentState<'_> {
    /// Its log has the cause. A rollback would not help, and a new heap setting needs the raise in the template.
    pub(super) fn after_failed_raise(&self, run: &Run) -> Option<Next> {
        if !run.is_validated() || run.started.unwell_pods != UnwellPods::NotCured {
            return None;
        }

        let namespace = &self.observed.workload.reference.namespace;
        let log = self.replicas().find_map(|pod| {
            let (name, _) = pod.containers.iter().find(|(_, view)| keeps_exiting(view, run, self.observed.now))?;
            Some(log_of_last_exit(pod, name, namespace))
        })?;
        Some(NextStep::Review(log).or(self.keeping_despite_crashes(run).or_else(|| self.rollback(run))))
    }

    /// `None` if a branch or an operator decides how the values are kept, or if the run has spared a healthy pod.
    fn keeping_despite_crashes(&self, run: &Run) -> Option<Suggestion> {
        let workload = self.observed.workload;
        let keep = self.command(persist_subcommand(&workload.reference, workload.managed_by));
        let is_own_choice = !run.started.is_from_git() && controlling_operator(workload).is_none();
        let is_due = self.standing.todo == Todo::Keep && matches!(keep.verb, Verb::Adopt | Verb::Commit);
        let has_spared = self.replicas().any(|pod| pod.is_ready() && is_spared(pod, run));
        (is_own_choice && is_due && !has_spared).then(|| keep.with_flags(" --allow-unhealthy"))
    }
}

fn is_spared(pod: &PodView, run: &Run) -> bool {
    pod.created_at <= Some(run.at) && !run.pods.contains_key(&pod.uid)
}

/// The log does not explain an OOM kill.
fn keeps_exiting(container: &ContainerView, run: &Run, now: Timestamp) -> bool {
    let Some(exit) = container.last_termination() else { return false };
    let has_recovered = matches!(
        container.state,
        ContainerState::Running { since: Some(since), .. } if elapsed(since, now) >= STABLE_AFTER
    );
    container.role != ContainerRole::Init && !exit.is_oom_kill() && exit.finished_at >= Some(run.at) && !has_recovered
}
