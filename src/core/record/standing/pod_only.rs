//! What the pods have and a new pod would lack, after a resize by kapr or by another client.
//!
//! A pod also differs from its template by what admission has given it, such as the default of a `LimitRange`. A new pod
//! gets that too. So a difference counts only if the record or the pod's `managedFields` trace it to a resize.

use super::timeline::retained::RetainedRuns;
use super::{Facts, Standing, lowered};
use crate::core::model::pod::PodView;
use crate::core::model::pod::stalled_resize::settled_resources;
use crate::core::model::resources::{ContainerResources, Setting, Slot, template_differences};
use crate::core::record::journal::RunSummary;
use crate::core::record::persist::Persist;

/// Where the pods differ from each other, it has the highest amount.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PodOnlyValues {
    pub all: ContainerResources,
    /// Those that another client than kapr has set.
    pub by_hand: ContainerResources,
    /// The template's values, with the overrides of an admission policy.
    new_pod: ContainerResources,
}

impl PodOnlyValues {
    pub(super) fn of(facts: &Facts<'_>) -> Self {
        let mut found = Self { new_pod: new_pod(facts), ..Self::default() };
        for pod in facts.pods {
            for value in differences(pod, &found.new_pod) {
                let mut runs = facts.runs.iter().chain(facts.unfinished);
                let is_tried = runs.clone().any(|run| run.started.target.has(&value));
                // With `--field-manager`, a run's own resize has another name too.
                let is_from_run = is_tried
                    && (facts.unfinished.is_some() || runs.clone().any(|run| pod.resized_at <= Some(run.ended)));
                let has_other_manager = pod.slots_resized_by_hand.contains(&value.slot) && !is_from_run;
                let is_by_hand = has_other_manager || runs.any(|run| has_found(run, pod, &value));

                if is_by_hand {
                    keep_highest(&mut found.by_hand, &value);
                }
                if is_by_hand || is_tried {
                    keep_highest(&mut found.all, &value);
                }
            }
        }
        found
    }

    /// What a new pod gets in their place, and in the place of the `expected` values.
    pub(crate) fn replacements(&self, expected: &ContainerResources) -> ContainerResources {
        template_differences(&expected.settings().chain(self.all.settings()).collect(), &self.new_pod)
    }
}

fn new_pod(facts: &Facts<'_>) -> ContainerResources {
    let policy =
        facts.history.persistence.as_ref().filter(|policy| policy.is_pending() && policy.mode == Persist::Pods);
    let run = policy.and_then(|policy| RetainedRuns(facts.runs).get(policy.run));

    let mut values = facts.template.clone();
    for value in run.iter().flat_map(|run| run.started.target.settings()) {
        values.set(value);
    }
    values
}

fn differences(pod: &PodView, new_pod: &ContainerResources) -> Vec<Setting> {
    let mut differences = Vec::new();
    for (name, container) in &pod.containers {
        let given = new_pod.get(&**name).copied().unwrap_or_default().with_implied_requests();
        for (key, amount) in settled_resources(pod, container).changes_from(&given).present() {
            differences.push(Setting { slot: Slot { container: name.to_string(), key }, amount });
        }
    }
    differences
}

/// A run takes over the field, also if its rollback restores the other client's amount.
fn has_found(run: &RunSummary, pod: &PodView, value: &Setting) -> bool {
    run.started.resized_by_hand.has(value) && pod.created_at <= Some(run.at)
}

fn keep_highest(values: &mut ContainerResources, value: &Setting) {
    if values.amount(&value.slot) < Some(value.amount) {
        values.set(value.clone());
    }
}

/// The run's values that are below the template's, and that all of its pods had from another client. It has seen no pod
/// without them.
pub(super) fn uncompared_cuts(run: &RunSummary) -> ContainerResources {
    let started = &run.started;
    let compared = lowered(&started.target, run.baselines.iter().map(|(baseline, _)| baseline));
    let cuts = lowered(&started.target, [&started.template]);
    cuts.settings().filter(|cut| started.resized_by_hand.has(cut) && !compared.has(cut)).collect()
}

impl Standing {
    /// Those of `values` that only the pods have, that a template could keep, and that no run has validated.
    pub(crate) fn unvalidated(&self, values: &ContainerResources) -> ContainerResources {
        let standing = self.values();
        let on_pods = values.settings().filter(|value| self.pod_only.all.has(value) && !standing.has(value));
        on_pods.filter(|value| self.pod_only.new_pod.contains_key(&value.slot.container)).collect()
    }

    /// The values from another client that no canary has tested.
    pub(crate) fn untested_by_hand(&self) -> ContainerResources {
        self.unvalidated(&self.pod_only.by_hand).settings().chain(self.uncompared.settings()).collect()
    }

    pub(super) fn find_uncompared(&self, facts: &Facts<'_>) -> ContainerResources {
        let mut uncompared = ContainerResources::new();
        for run in facts.runs {
            let Some(validated) = self.validated.get(&run.started.run) else { continue };
            for cut in uncompared_cuts(run).settings().filter(|cut| validated.has(cut) && !facts.template.gives(cut)) {
                uncompared.set(cut);
            }
        }
        uncompared
    }
}
