//! The state of a workload, and the order in which its possible next steps are tried.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;

use super::{Next, NextStep, admission_objection};
use crate::core::model::pod::{PodView, QosClass};
use crate::core::model::suggestion::Suggestion;
use crate::core::model::suggestion::keeping::suggestion;
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::is_raised_since_confirmation;
use crate::core::record::evidence::recheck::objecting;
use crate::core::record::journal::{Record, Run};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{Standing, WorkloadFacts};
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::undo::Undo;
use crate::core::status::remedy::{Diagnosis, Remedy, RemedyFacts};
use crate::core::status::reports::Reports;
use crate::core::status::trouble::{Subject, Trouble, TroubleKind};

/// What a view has read.
#[derive(Clone, Copy)]
pub(crate) struct Observed<'a> {
    pub workload: &'a WorkloadView,
    pub record: &'a Record,
    pub holder: &'a LeaseHolder,
    pub reports: &'a Reports,
    pub server_minor: u32,
    pub now: Timestamp,
}

pub(crate) struct CurrentState<'a> {
    pub observed: Observed<'a>,
    /// Its own, including those that have ended.
    pub pods: Vec<&'a PodView>,
    pub standing: Standing,
    pub check: FinalCheck,
    pub undo: Undo,
    /// The worst first.
    pub troubles: Vec<Trouble>,
}

impl<'a> CurrentState<'a> {
    pub(crate) fn of(observed: Observed<'a>, pods: impl IntoIterator<Item = &'a PodView>) -> Self {
        let Observed { workload, record, reports, now, .. } = observed;
        let facts = WorkloadFacts::of(workload, pods, record);
        let subject = Subject { workload: Some(workload), pods: &facts.pods, reports, now };
        Self {
            observed,
            check: FinalCheck::of(&facts, now),
            undo: Undo::of(&facts, now),
            troubles: subject.troubles(record, &facts.standing().cuts(now)),
            pods: facts.pods.clone(),
            standing: facts.into_standing(),
        }
    }

    pub(crate) fn next_step(&self, facts: &RemedyFacts) -> Next {
        let of_values = self.step_for_values(facts);
        let fix = self.remedy(facts).filter(Remedy::is_fix);
        let next = match fix {
            // The finding is about the values that are being taken back. A stalled resize would block the undo instead.
            Some(fix) if !matches!(fix, Remedy::CancelResize(_)) && self.is_undoing() && self.check.keeps_values() => {
                of_values
            }
            Some(fix) => {
                let is_unfinished =
                    matches!(of_values.step, NextStep::Watch(_) | NextStep::Finish(_) | NextStep::Undo(_));
                let edit = fix.template_change().filter(|change| change.commands.is_empty()).map(ToString::to_string);
                let unfinished = of_values.step.commands().first().filter(|_| is_unfinished).cloned();
                // A limit that is still too low is better than the one in the manifest.
                let outgrown = self.observed.record.run.as_ref().filter(|run| run.started.is_outgrown());
                let alternative = unfinished.or_else(|| self.manifest_update(outgrown?));
                Next { edit, ..NextStep::Fix(Box::new(fix)).or(alternative) }
            }
            None => of_values,
        };
        Next { edit: self.undo.edit().or_else(|| self.stuck_deploy_advice()).or(next.edit), ..next }
    }

    /// That of the worst finding which has a fix, or else of the worst one.
    pub(crate) fn remedy(&self, facts: &RemedyFacts) -> Option<Remedy> {
        let Observed { workload, record, reports, server_minor, .. } = self.observed;
        let Self { pods, troubles, standing, undo, .. } = self;
        Diagnosis { workload, pods, troubles, record, standing, undo, reports, facts, server_minor }.remedy()
    }

    fn step_for_values(&self, facts: &RemedyFacts) -> Next {
        let Observed { workload, record, holder, .. } = self.observed;
        let Some(run) = &record.run else { return self.validation().unwrap_or_default() };
        let Some(outcome) = run.outcome() else {
            if !holder.may_be_alive() && is_raised_since_confirmation(run, workload) {
                return Next::of_overtaken(&workload.reference);
            }
            return Next::of_record(&workload.reference, run, holder);
        };

        if self.is_undoing() {
            return self.rest_of_undo(run);
        }
        if outcome.cause().is_some() {
            return self.after_rollback(run, outcome, facts);
        }
        if let Some(next) = self.after_failed_raise(run) {
            return next;
        }
        if self.is_harmful(run) || !outcome.is_validated() || admission_objection(record, &self.standing).is_some() {
            return self.retreat(run);
        }
        let keeping = || self.keeping(run, facts).filter(|_| !self.would_lower_after_undo());
        self.validation().or_else(keeping).unwrap_or_else(|| self.settled(run))
    }

    /// After a later rollout, the template gets its values together with the restored ones.
    fn is_undoing(&self) -> bool {
        let is_alone = self.standing.is_undoing || self.standing.restored.is_none() || self.check.keeps_values();
        !self.undo.steps.is_empty() && is_alone
    }

    pub(super) fn is_harmful(&self, run: &Run) -> bool {
        (self.check.has_unhealthy_pods() && !run.started.policy.allow_unhealthy) || self.check.evicting_run().is_some()
    }

    /// The values must not be kept.
    fn retreat(&self, run: &Run) -> Next {
        let crashed = self.check.crashed();
        let needs_more_memory = !crashed.is_empty() && objecting(crashed).is_empty();
        let is_of_earlier_run = self.check.evicting_run().is_some_and(|number| number != run.started.run);
        if is_of_earlier_run && run.started.policy.analysis.prometheus.is_configured() {
            // It names the old value.
            return NextStep::Review(self.command("status --verify")).into();
        }

        match self.rollback(run).filter(|_| !needs_more_memory && !is_of_earlier_run) {
            Some(rollback) => NextStep::Undo(vec![rollback]).into(),
            None => self
                .return_to_template()
                .map_or_else(|| NextStep::Review(self.command("history")), |rollout| NextStep::Undo(vec![rollout]))
                .into(),
        }
    }

    /// The template and the pods have the values that stand.
    fn settled(&self, run: &Run) -> Next {
        let step =
            self.manifest_update(run).map_or_else(|| NextStep::Review(self.command("history")), NextStep::CheckGit);
        step.or(self.rollback(run))
    }

    /// For values that kapr has written to the template alone.
    pub(super) fn manifest_update(&self, run: &Run) -> Option<Suggestion> {
        let workload = self.observed.workload;
        let is_in_manifest =
            workload.managed_by.is_some() || workload.owner().is_some() || run.is_adopted_from_manifest();
        (run.outcome() == Some(&RunOutcome::Persisted) && !is_in_manifest).then(|| self.command("commit"))
    }

    pub(super) fn command(&self, subcommand: &str) -> Suggestion {
        let workload = self.observed.workload;
        suggestion(subcommand, &workload.reference, workload.deployer.as_deref())
    }

    /// `None` if it would restore nothing, or would undo an undo.
    pub(super) fn rollback(&self, run: &Run) -> Option<Suggestion> {
        let has_only_validated = run.is_validated()
            && (!run.started.resized_by_hand.is_empty() || run.started.template.gives_all(&run.started.target))
            && !run.pods.is_empty()
            && run.pods.values().all(|pod| pod.baseline.gives_all(&run.started.target));
        let is_useful = self.undo.can_roll_back() && self.undo.restored_values().is_empty() && !has_only_validated;
        is_useful.then(|| self.command("rollback"))
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &'a PodView> + Clone {
        self.pods.iter().copied().filter(|pod| pod.is_live())
    }

    /// The first pod with such a finding.
    pub(crate) fn pod_with(&self, is_meant: fn(&TroubleKind) -> bool) -> Option<&str> {
        Some(self.troubles.iter().find(|trouble| is_meant(&trouble.kind))?.pods.first()?)
    }

    /// A few of them. Only such a pod needs room for a higher limit.
    pub(crate) fn nodes_of_guaranteed_pods(&self) -> Vec<Arc<str>> {
        const MAX_NODES: usize = 10;
        let pods = self.replicas().filter(|pod| pod.qos == QosClass::Guaranteed);
        pods.filter_map(|pod| pod.node.clone()).collect::<BTreeSet<_>>().into_iter().take(MAX_NODES).collect()
    }
}
