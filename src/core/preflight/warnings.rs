//! The warnings of a plan and of its prompt, and their order.

use std::collections::BTreeMap;

use super::capacity::node_autoscaler::NodeAutoscaler;
use super::hazards;
use super::recommender::with_injected;
use super::{PreflightReport, RunSpec, recommender, runtime};
use crate::core::model::pod::PodView;
use crate::core::model::suggestion::Hint;
use crate::core::model::team_settings::TeamAnnotations;
use crate::core::model::workload::operator_owner::unknown_owner_warning;
use crate::core::record::journal::Harm;
use crate::core::record::persist;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WarningKind {
    /// A new value is too low for the usage.
    Usage,
    Other,
}

#[derive(Debug)]
struct Warning {
    kind: WarningKind,
    text: Hint,
}

#[derive(Debug, Default)]
pub(crate) struct Warnings(Vec<Warning>);

impl Warnings {
    fn add(&mut self, texts: impl IntoIterator<Item = impl Into<Hint>>) {
        self.add_as(WarningKind::Other, texts);
    }

    fn add_as(&mut self, kind: WarningKind, texts: impl IntoIterator<Item = impl Into<Hint>>) {
        self.0.extend(texts.into_iter().map(|text| Warning { kind, text: text.into() }));
    }

    pub(crate) fn into_texts(self) -> Vec<Hint> {
        self.0.into_iter().map(|warning| warning.text).collect()
    }
}

impl PreflightReport {
    /// Warnings about the run's consequences. Some apply only when a run starts, not when it is resumed.
    pub(crate) fn side_effect_warnings(&self, spec: &RunSpec) -> Vec<Hint> {
        let mut warnings = Warnings::default();
        self.add_side_effects(spec, &mut warnings);
        warnings.into_texts()
    }

    /// All warnings for the confirmation prompt. The most serious come last, above the question: what was not checked,
    /// then what happens to the pods, then a lack of capacity, and then values that are below the usage.
    pub(crate) fn prompt_warnings(&self, spec: &RunSpec) -> Warnings {
        let mut warnings = Warnings::default();
        warnings.add(spec.policy.steps.warnings(self.plan.eligible().count()));
        self.add_side_effects(spec, &mut warnings);
        warnings.add(self.pod_warnings());
        warnings.add(self.further_shortages().iter().map(ToString::to_string));
        warnings.add(self.too_large_warning(spec));
        for history in &self.usage_history {
            let findings = history.findings().into_iter().filter(|(is_warning, _)| *is_warning);
            warnings.add(findings.map(|(_, message)| format!("container {}: {message}", history.container)));
        }

        warnings.0.sort_by_key(|warning| warning.kind == WarningKind::Usage);
        warnings
    }

    fn add_side_effects(&self, spec: &RunSpec, warnings: &mut Warnings) {
        let (workload, target, mode) = (&self.workload, spec.recommendation.containers(), spec.policy.persist);
        let is_new_run = self.starts_new_run(spec);
        if spec.policy.allow_preemption {
            warnings.add(self.preemption().map(|victims| victims.message(&workload.reference)));
        }
        warnings.add(unknown_owner_warning(workload).filter(|_| is_new_run));
        warnings.add(self.record.active().and_then(|run| self.safety.taken_back.warning(run.started.run)));
        let path = self.write_path(spec);
        let (of_usage, others): (Vec<_>, Vec<_>) =
            self.tolerated_hazards(spec).partition(|hazard| hazard.is_about_usage());
        warnings.add(hazards::warnings(others, path));
        warnings.add(runtime::heap_side_effects(&self.heap_checks));
        warnings.add(self.oversized_volumes.iter().map(ToString::to_string));

        if is_new_run {
            warnings.add(recommender::injected_warning(workload, target));
            warnings.add_as(WarningKind::Usage, self.usage_above_other_values(spec));
            warnings.add_as(WarningKind::Usage, self.record.throttling_warning(target));
        }
        warnings.add_as(WarningKind::Usage, hazards::warnings(of_usage, path));
        if is_new_run {
            warnings.add(self.safety.startup_warning.as_ref().map(ToString::to_string));
            warnings.add(self.safety.health_note(spec));
            warnings.add(spec.policy.analysis.threshold_warnings());
        }

        warnings.add(self.next_pod.warning());
        warnings.add(self.next_pod.not_checked.iter().cloned());
        warnings.add(self.quota_surge_warnings());
        warnings.add(self.surge_warning.clone());
        if is_new_run {
            warnings.add(persist::notes::notes(&self.record, workload, target, mode));
            warnings.add(self.detected_autoscaler().and_then(|autoscaler| autoscaler.warning(workload, target, mode)));
        }
    }

    /// The team's keys that have no effect, and those that `spec` disregards without a hazard.
    pub(crate) fn annotation_warnings(
        &self,
        annotations: &TeamAnnotations,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Vec<String> {
        let containers = with_injected(&self.workload.template, pods.iter().filter(|pod| self.workload.owns(pod)));
        let is_ignored = self.hazards.iter().any(|hazard| hazard.harm() == Some(Harm::Ignored));
        let annotations = if is_ignored { annotations.without_ignore() } else { annotations.clone() };

        let mut disregarded = annotations.disregarded_by(&containers, spec.recommendation.containers());
        disregarded.retain(|warning| self.hazards.iter().all(|hazard| hazard.to_string() != *warning));
        [annotations.warnings(), disregarded].concat()
    }

    /// The autoscaler of the workload's nodes, or else of the cluster.
    pub(super) fn detected_autoscaler(&self) -> Option<NodeAutoscaler> {
        self.nodes.iter().find_map(|node| node.autoscaler).or(self.node_autoscaler)
    }

    /// The side effects on pods, grouped by message.
    fn pod_warnings(&self) -> Vec<String> {
        let mut pods_by_message = BTreeMap::<String, Vec<&str>>::new();
        for pod in &self.plan.pods {
            let Some(eligible) = pod.to_resize() else { continue };
            let irreversible = pod.irreversible.iter().map(ToString::to_string);
            let warnings = eligible.warnings.iter().map(ToString::to_string);
            for message in eligible.restart_warning().into_iter().chain(irreversible).chain(warnings) {
                pods_by_message.entry(message).or_default().push(&pod.name);
            }
        }
        let warnings = pods_by_message.into_iter().map(|(message, pods)| match pods.as_slice() {
            [pod] => format!("pod {pod}: {message}"),
            pods => format!("{} pods: {message}", pods.len()),
        });
        warnings.collect()
    }
}
