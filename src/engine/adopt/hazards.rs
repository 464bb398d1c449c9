//! The hazards of the values that `adopt` writes to a template. Some are validated, and others finish an undo.

use crate::core::model::resources::ContainerResources;
use crate::core::preflight::hazards::{
    Evidence, Hazard, Response, Seen, Wanted, Write, WritePath, kept_values, warnings,
};
use crate::core::record::evidence::recheck;
use crate::core::record::journal::KeptValue;
use crate::core::record::standing::Standing;
use crate::engine::hazards::Subject;
use crate::engine::preflight::PreflightRunner;

pub(super) struct AdoptionHazards {
    pub all: Vec<Hazard>,
    pub refusal: Option<Hazard>,
    pub warnings: Vec<String>,
    /// What the undo must leave in the template.
    pub kept: Vec<KeptValue>,
}

impl PreflightRunner<'_> {
    /// `is_deploy` says that another tool applies the manifest. What remains beside a value that must stay is judged again,
    /// because admission may reject that combination.
    pub(super) async fn adoption_hazards(
        &self,
        subject: &Subject<'_>,
        standing: &Standing,
        is_deploy: bool,
    ) -> AdoptionHazards {
        let mut kept = Vec::new();
        loop {
            let Subject { workload, pods, record, .. } = *subject;
            let remaining = standing.clone().keeping(&kept);
            let found = Box::pin(self.hazards_of(Subject::new(workload, pods, record), &remaining, is_deploy)).await;
            if found.kept.is_empty() || found.refusal.is_some() {
                return AdoptionHazards { kept, ..found };
            }
            kept.extend(found.kept);
        }
    }

    async fn hazards_of(&self, subject: Subject<'_>, standing: &Standing, is_deploy: bool) -> AdoptionHazards {
        let Subject { workload, record, .. } = subject;
        let replicas = subject.replicas();
        let restored = standing.restored.as_ref().map_or_default(|restored| restored.values.clone());
        let mut values = standing.values();
        values.retain(|name, _| workload.template.contains_key(name));
        let write = Write::new(&values, [], std::slice::from_ref(&workload.template));

        // The health recheck and the dry runs of the adoption cover the validated values.
        let rechecked = &recheck::since_validation(record, replicas.iter().copied(), self.clock.now());
        let is_undo = restored.settings().any(|value| write.lowered.has(&value));
        let wanted = Wanted { admission: is_undo, annotations: standing.unmerged.is_empty(), ..Wanted::ALL };
        let seen = Some(Seen::by_runs(&record.summaries(self.clock.now()), &ContainerResources::new(), workload));
        let mut all = self.hazard_reader().find(&Subject { seen, rechecked, ..subject }, &write, wanted).await;
        all.retain(|hazard| restored.has(&hazard.value) || !matches!(hazard.evidence, Evidence::NotAdmitted(_)));

        let undone = standing.restored.as_ref().and_then(|restored| record.summary_of(restored.run));
        let returns_to_run = undone.is_some_and(|run| run.started.task.returns_to().is_some());
        let undo_path =
            if is_deploy { WritePath::DeployUndo { returns_to_run } } else { WritePath::Undo { returns_to_run } };
        let (of_undo, of_runs): (Vec<_>, Vec<_>) = all.iter().cloned().partition(|hazard| restored.has(&hazard.value));

        let refusal = refusal_of(&of_undo, undo_path).or_else(|| refusal_of(&of_runs, WritePath::Persist));
        let mut kept = kept_values(&of_undo, undo_path, &write, &replicas);
        kept.retain(|kept| restored.amount(&kept.slot).is_some());
        let tolerated = of_undo.iter().filter(|hazard| hazard.response(undo_path) != Response::KeepValue);
        AdoptionHazards {
            refusal,
            warnings: [warnings(tolerated, undo_path), warnings(&of_runs, WritePath::Persist)].concat(),
            kept,
            all,
        }
    }
}

fn refusal_of(hazards: &[Hazard], path: WritePath) -> Option<Hazard> {
    hazards.iter().rfind(|hazard| hazard.response(path) == Response::Refuse).cloned()
}
