//! The hazards of `resume` and `rollback`, before their prompt. The state machine judges them again before it writes.

use super::{HazardReader, Subject};
use crate::core::model::resources::ContainerResources;
use crate::core::preflight::hazards::{Hazard, Seen, Wanted, Write, WritePath, kept_values, warnings};
use crate::core::record::journal::{KeptValue, Run, Stage};
use crate::core::record::standing::WorkloadFacts;
use crate::core::rollout::undo::rollback_write;

/// The hazards of one path.
#[derive(Clone, Debug)]
pub(crate) struct Findings {
    pub hazards: Vec<Hazard>,
    pub path: WritePath,
    /// What a rollback will leave as it is.
    pub kept: Vec<KeptValue>,
}

impl Findings {
    pub(crate) const NONE: Self = Self { hazards: Vec::new(), path: WritePath::Output, kept: Vec::new() };

    pub(crate) fn warnings(&self) -> Vec<String> {
        warnings(&self.hazards, self.path)
    }
}

impl HazardReader<'_> {
    /// `run` has the baselines that the rollback restores.
    pub(crate) async fn of_rollback(
        &self,
        mut subject: Subject<'_>,
        run: &Run,
        returns_to_run: bool,
        wanted: Wanted,
    ) -> Findings {
        let mut run = run.clone();
        // A new request judges every value again.
        if !run.is_undoing_on_request() {
            run.started.kept.clear();
        }
        // Only `--to-run` replaces amounts that no run has set.
        if returns_to_run {
            let runs = subject.record.summaries(self.clock.now());
            subject.seen = Some(Seen::by_runs(&runs, &ContainerResources::new(), subject.workload));
        }

        let path = WritePath::Undo { returns_to_run };
        let replicas = subject.replicas();
        let plan = WorkloadFacts::of(subject.workload, subject.pods, subject.record).undo_plan(&run);
        let write = rollback_write(&run, &plan, subject.workload, &replicas);
        let hazards = self.find(&subject, &write, wanted).await;
        Findings { kept: kept_values(&hazards, path, &write, &replicas), hazards, path }
    }

    pub(crate) async fn of_resume(&self, mut subject: Subject<'_>, run: &Run) -> Findings {
        if run.is_undoing_on_request() {
            return self.of_rollback(subject, run, false, Wanted::ALL).await;
        }
        if run.is_rolling_back() || !run.started.task.is_rollout() || run.first_ended.is_some() {
            return Findings::NONE;
        }

        subject.seen = Some(Seen::at_confirmation(run));
        let (write, path) = if matches!(run.stage, Stage::Persisting { .. }) {
            (Write::new(&run.started.target, [], std::slice::from_ref(&subject.workload.template)), WritePath::Persist)
        } else {
            (Write::of_steps(run, &subject.replicas()), WritePath::Continue)
        };
        Findings { hazards: self.find(&subject, &write, Wanted::STEP).await, path, kept: Vec::new() }
    }
}
