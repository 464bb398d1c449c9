//! The hazards of the values that `adopt` writes to a template. Some are validated, and others finish an undo.

use crate::core::analysis::source::PrometheusSource;
use crate::core::model::resources::{ContainerResources, Setting};
use crate::core::model::suggestion::command;
use crate::core::preflight::hazards::{
    Evidence, Excuse, Hazard, Refusal, Response, Seen, Wanted, Write, WritePath, kept_values, warnings,
};
use crate::core::record::evidence::recheck;
use crate::core::record::journal::{KeptValue, Nature};
use crate::core::record::standing::{Standing, raised};
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::engine::hazards::Subject;
use crate::engine::preflight::PreflightRunner;

pub(super) struct AdoptionHazards {
    pub all: Vec<Hazard>,
    pub refusal: Option<Refusal>,
    pub warnings: Vec<String>,
    /// What the undo must leave in the template.
    pub kept: Vec<KeptValue>,
}

/// Chooses the Prometheus of an adoption, given that of the last run.
pub(crate) type ChoosePrometheus<'a> = &'a (dyn Fn(Option<&PrometheusSource>) -> PrometheusSource + Sync);

impl PreflightRunner<'_> {
    /// What remains beside a value that must stay is judged again, because admission may reject that combination.
    pub(super) async fn adoption_hazards(
        &self,
        subject: &Subject<'_>,
        standing: &Standing,
        options: AdoptOptions,
        prometheus: ChoosePrometheus<'_>,
    ) -> AdoptionHazards {
        let recorded = subject.record.run.as_ref().map(|run| &run.started.policy.analysis.prometheus);
        let source = &prometheus(recorded.filter(|source| source.is_configured()));

        let mut kept = Vec::new();
        loop {
            let Subject { workload, pods, record, .. } = *subject;
            let remaining = standing.clone().keeping(&kept);
            let found =
                Box::pin(self.hazards_of(Subject::new(workload, pods, record), &remaining, options, source)).await;
            if found.kept.is_empty() || found.refusal.is_some() {
                return AdoptionHazards { kept, ..found };
            }
            kept.extend(found.kept);
        }
    }

    async fn hazards_of(
        &self,
        subject: Subject<'_>,
        standing: &Standing,
        options: AdoptOptions,
        source: &PrometheusSource,
    ) -> AdoptionHazards {
        let Subject { workload, record, .. } = subject;
        let replicas = subject.replicas();
        let restored = standing.restored.as_ref().map_or_default(|restored| restored.values.clone());
        let mut values = standing.values();
        values.retain(|name, _| workload.template.contains_key(name));
        let write = Write::new(&values, [], std::slice::from_ref(&workload.template));
        let undone = values.settings().filter(|value| restored.has(value)).collect();
        let raised_in_template = raised(&undone, [&workload.template]);
        let write = Write { is_by_selector: options.is_by_selector, raised_in_template, ..write };

        // The health recheck and the dry runs of the adoption cover the validated values.
        let rechecked = &recheck::since_validation(record, replicas.iter().copied(), self.clock.now());
        let is_undo =
            restored.settings().any(|value| write.lowered.has(&value) || write.raised_in_template.has(&value));
        let runs = &record.summaries(self.clock.now());
        // An undo waits for no further read.
        let revert = record.validated().filter(|run| run.judgement.nature == Nature::Revert);
        let is_undone = |value: &Setting| restored.has(value) || revert.is_some_and(|run| run.target.has(value));
        let is_judged = write.lowered.settings().any(|value| !is_undone(&value));

        let reader = self.hazard_reader();
        let wanted = Wanted { admission: is_undo, hpas: is_judged, history: is_judged, ..Wanted::ALL };
        let mut readings = Box::pin(reader.read(workload, &replicas, runs, &write, wanted)).await;
        if is_judged {
            Box::pin(self.add_history(source, &workload.reference, &replicas, &write, &mut readings)).await;
        }

        let seen = Some(Seen::by_runs(runs, &ContainerResources::new(), workload));
        let mut all = reader.judge(&Subject { seen, rechecked, ..subject }, runs, &write, &readings);
        for hazard in &mut all {
            if restored.has(&hazard.value) {
                // The same deploy may change the rule.
                let is_forced = hazard.is_rejected() && (options.force || options.is_merged);
                hazard.excuse = Some(if is_forced { Excuse::Forced } else { Excuse::Exempt });
            } else if (options.force || options.is_merged) && hazard.response(WritePath::Persist) == Response::Refuse {
                hazard.force();
            }
        }
        all.retain(|hazard| restored.has(&hazard.value) || !matches!(hazard.evidence, Evidence::NotAdmitted(_)));

        let undone = standing.restored.as_ref().and_then(|restored| record.summary_of(restored.run));
        let returns_to_run = undone.is_some_and(|run| run.started.task.returns_to().is_some());
        let undo_path = if options.hold_timeout.is_some() {
            WritePath::DeployUndo { returns_to_run }
        } else {
            WritePath::Undo { returns_to_run }
        };
        let (of_undo, of_runs): (Vec<_>, Vec<_>) = all.iter().cloned().partition(|hazard| restored.has(&hazard.value));

        let of_validated = || {
            let refusal = Refusal::of(&of_runs, WritePath::Persist)?;
            let forced = refusal.can_be_forced().then(|| command("adopt --force", &workload.reference));
            Some(Refusal { forced, ..refusal })
        };
        let refusal = Refusal::of(&of_undo, undo_path).or_else(of_validated);
        let mut kept = kept_values(&of_undo, undo_path, &write, &replicas);
        kept.retain(|kept| restored.amount(&kept.slot).is_some());
        let tolerated = of_undo.iter().filter(|hazard| hazard.response(undo_path) != Response::KeepValue);
        // The command names what it has overridden for a merged branch.
        let named = of_runs.iter().filter(|hazard| !options.is_merged || hazard.excuse != Some(Excuse::Forced));
        AdoptionHazards {
            refusal,
            warnings: [warnings(tolerated, undo_path), warnings(named, WritePath::Persist)].concat(),
            kept,
            all,
        }
    }
}
