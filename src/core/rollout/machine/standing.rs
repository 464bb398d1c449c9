//! The values that stand with the current run, and those that it writes to a template.

use super::reconciler::Rollout;
use super::result::current_template;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::RunSummary;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{Standing, UndoPlan, is_on_pod};
use crate::core::rollout::observation::Observation;

impl Rollout {
    /// Which values stand if the run ends with this outcome.
    pub(super) fn standing(&self, outcome: &RunOutcome, observation: &Observation<'_>) -> Standing {
        let own = RunSummary { outcome: outcome.clone(), ..self.run.summary(self.run.started.run, observation.now) };
        let pods = observation.pods.values().filter(|pod| pod.is_live()).collect::<Vec<_>>();
        Standing::after_run(own, &self.history, &current_template(self, observation), &pods)
    }

    pub(super) fn undo_plan(&self) -> UndoPlan {
        UndoPlan::of_rollback(&self.run, &self.history.runs)
    }

    /// The run's target, and the other values that stand with it and that the pods have.
    pub(super) fn kept_values(&self, observation: &Observation<'_>) -> ContainerResources {
        if self.run.started.task.is_adoption() {
            return self.run.started.target.clone();
        }

        let standing = self.standing(&RunOutcome::ValidatedWithoutPersistence, observation).values();
        let on_pods = standing
            .settings()
            .filter(|value| observation.pods.is_empty() || observation.pods.values().any(|pod| is_on_pod(pod, value)));
        on_pods.chain(self.run.started.target.settings()).collect()
    }

    /// What an adoption writes, and so what a new pod gets after it.
    pub(super) fn values_for_template(&self, observation: &Observation<'_>) -> ContainerResources {
        let values = self.without_injected(self.kept_values(observation), observation);
        with_live_requests(values, &current_template(self, observation), observation.pods.values())
    }

    /// The run's target for the containers of the template.
    pub(super) fn template_target(&self, observation: &Observation<'_>) -> ContainerResources {
        self.without_injected(self.run.started.target.clone(), observation)
    }

    fn without_injected(&self, mut values: ContainerResources, observation: &Observation<'_>) -> ContainerResources {
        let template = current_template(self, observation);
        // A workload that is gone has no template to compare with.
        if !template.is_empty() {
            let is_injected = |name: &str| {
                !template.contains_key(name) && observation.pods.values().any(|pod| pod.containers.get(name).is_some())
            };
            values.retain(|name, _| !is_injected(name));
        }
        values
    }
}
