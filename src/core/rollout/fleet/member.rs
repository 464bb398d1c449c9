//! A workload of a fleet, with what preflight has found out about it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;

use super::RequestsDelta;
use super::starts::Start;
use crate::core::analysis::auto;
use crate::core::analysis::usage::{UsageHistory, UsageRisk};
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::start_decision::StartDecision;
use crate::core::preflight::startup::StartupWarning;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::evidence::scope::PlannedChecks;
use crate::core::record::journal::{Confirmed, Override, Run, Stage};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::rollout::undo::Decrease;

/// A planned workload of the fleet.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "independent facts from preflight")]
pub(crate) struct FleetMember {
    pub workload: WorkloadRef,
    pub context: Option<String>,
    /// Number of pods to resize.
    pub pods: usize,
    /// `app: requests.cpu 100m→250m`.
    pub changes: Vec<String>,
    /// `cpu 100m→250m`, for each value that changes.
    #[serde(skip)]
    pub short_changes: Vec<String>,
    #[serde(rename = "plannedChecks", skip_serializing_if = "PlannedChecks::is_empty")]
    pub checks: PlannedChecks,
    /// It has one eligible pod.
    #[serde(skip)]
    pub is_single: bool,
    /// Its run lowers a request or limit.
    #[serde(skip)]
    pub is_cut: bool,
    /// It only gets back higher values, without a canary.
    #[serde(skip)]
    pub is_restoration: bool,
    /// The planned analysis can find more than restarts and OOM kills.
    #[serde(skip)]
    pub is_judged_by_metrics: bool,
    #[serde(skip)]
    pub min_duration: Duration,
    /// The server that its analysis queries, without secrets.
    #[serde(skip)]
    pub prometheus: Option<String>,
    /// What preflight chose, such as the evaluators.
    #[serde(skip)]
    pub notices: Vec<String>,
    /// The index of the notice that names the evaluators.
    #[serde(skip)]
    pub evaluator_notice: Option<usize>,
    /// The warnings that the prompt for this workload alone would have.
    #[serde(skip)]
    pub notes: Vec<Hint>,
    /// Why its steps differ from those that were asked for.
    #[serde(skip)]
    pub remarks: Vec<&'static str>,
    #[serde(rename = "asks")]
    pub requests_delta: RequestsDelta,
    /// Usage history of its containers, if requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<UsageHistory>,
    /// A predicted problem with the rollout: pods that would be too large, or else a capacity shortage.
    #[serde(skip)]
    pub warning: Option<Hint>,
    /// A warning that startup at the new values is untested, or that `--verify-startup=replace` causes downtime.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub startup_warning: Option<StartupWarning>,
    /// Its nodes have too little free capacity for the change.
    #[serde(skip)]
    pub lacks_capacity: bool,
    /// The decision on its branch is a refusal.
    #[serde(skip)]
    pub is_refused_by_branch: bool,
    /// Why having nothing to do does not let later waves start.
    #[serde(skip)]
    pub doubt: Option<&'static str>,
    /// The command ends or undoes its run, which no earlier wave may block.
    #[serde(skip)]
    pub restores: bool,
    /// An earlier command has begun its rollback, and was stopped.
    #[serde(skip)]
    pub is_rolling_back: bool,
    /// Counts only a run of the same revision that is not rolling back.
    #[serde(skip)]
    pub has_unfinished_or_validated_run: bool,
    /// For the prompt of `--all`: who started its run, and the run's state.
    #[serde(skip)]
    pub run_origin: Option<String>,
    /// Its recorded run has `--pause manual`.
    #[serde(skip)]
    pub uses_approval: bool,
    /// Its recorded run holds it, or is about to.
    #[serde(skip)]
    pub is_adopting: bool,
    /// What its rollback would leave in effect.
    #[serde(skip)]
    pub other_decreases: Vec<Decrease>,
    /// The amounts in the plan. Its run may start hours later.
    #[serde(skip)]
    pub confirmed: Option<Confirmed>,
    /// The hazards that `--force` overrides in the plan.
    #[serde(skip)]
    pub overrides: Vec<Override>,
    #[serde(skip)]
    pub start: Start,
    /// The nodes and quotas that lack room for its increase together with those of other workloads.
    #[serde(rename = "tooFullTogether", skip_serializing_if = "Vec::is_empty")]
    pub shared_shortages: Vec<String>,
    /// Those of the nodes that have room for this workload alone.
    #[serde(skip)]
    pub contested_nodes: BTreeSet<Box<str>>,
}

impl FleetMember {
    /// A member that has not been planned yet.
    pub(crate) fn new(workload: WorkloadRef, context: Option<String>) -> Self {
        Self {
            workload,
            context,
            pods: 0,
            changes: Vec::new(),
            short_changes: Vec::new(),
            checks: PlannedChecks::default(),
            is_single: false,
            is_cut: false,
            is_restoration: false,
            is_judged_by_metrics: false,
            min_duration: Duration::ZERO,
            prometheus: None,
            notices: Vec::new(),
            evaluator_notice: None,
            notes: Vec::new(),
            remarks: Vec::new(),
            requests_delta: RequestsDelta::default(),
            history: Vec::new(),
            warning: None,
            startup_warning: None,
            lacks_capacity: false,
            is_refused_by_branch: false,
            doubt: None,
            restores: false,
            is_rolling_back: false,
            has_unfinished_or_validated_run: false,
            run_origin: None,
            uses_approval: false,
            is_adopting: false,
            other_decreases: Vec::new(),
            confirmed: None,
            overrides: Vec::new(),
            start: Start::Starts,
            shared_shortages: Vec::new(),
            contested_nodes: BTreeSet::new(),
        }
    }

    pub(crate) fn planned(
        preflight: &PreflightReport,
        spec: &RunSpec,
        (changes, short_changes): (Vec<String>, Vec<String>),
        context: Option<String>,
    ) -> Self {
        let requests_delta = match preflight.start_decision(spec) {
            StartDecision::Resume(run) if !run.pods.is_empty() => RequestsDelta::resumed(run),
            StartDecision::Resume(_)
            | StartDecision::Start
            | StartDecision::Supersede(_)
            | StartDecision::Denied(_) => RequestsDelta::of(&preflight.plan),
        };
        let is_unfinished_or_validated = |run: &Run| {
            let has_failed = matches!(&run.stage, Stage::Ended { outcome, .. } if !outcome.is_validated());
            run.started.revision == spec.revision() && !has_failed && !run.is_rolling_back()
        };
        let is_rolling_back =
            matches!(preflight.start_decision(spec), StartDecision::Resume(run) if run.is_rolling_back());
        let shortage = preflight.shortages().first().map(ToString::to_string);
        let ((policy, not_checked), is_single) =
            (preflight.effective_checks(spec), preflight.plan.eligible().count() == 1);
        let mut notes = preflight.input_warnings.iter().map(Hint::from).collect::<Vec<_>>();
        notes.extend(preflight.prompt_warnings(spec).into_texts());
        let pace = preflight.pace_note().filter(|_| preflight.is_urgent() && !preflight.safety.is_restoration);
        let first_step = spec.policy.steps.first_step_note(preflight.plan.eligible().count());
        Self {
            pods: preflight.plan.to_resize_count(),
            changes,
            short_changes,
            checks: PlannedChecks::of(&policy, not_checked),
            confirmed: Some(preflight.confirmed.clone()),
            overrides: preflight.judgement().overrides,
            is_single,
            is_cut: requests_delta.shrinks() || preflight.validates_cut(spec),
            is_restoration: preflight.safety.is_restoration,
            is_judged_by_metrics: auto::judges_metrics(
                &policy.analysis.evaluators,
                is_single || policy.analysis.chosen.starvation_cannot_pass,
            ),
            min_duration: preflight.plan.min_duration(&policy),
            prometheus: policy.analysis.needs_prometheus().then(|| policy.analysis.prometheus.to_string()),
            notices: preflight.notices.clone(),
            evaluator_notice: preflight.evaluator_notice,
            notes,
            remarks: pace.into_iter().chain(first_step).collect(),
            requests_delta,
            history: preflight.usage_history.clone(),
            lacks_capacity: shortage.is_some(),
            is_refused_by_branch: preflight.safety.branch_refusal.is_some(),
            doubt: (!preflight.safety.unhealthy.is_empty())
                .then_some("its pods have crashed at their values")
                .or(was_aborted(preflight, spec)
                    .then_some("an aborted run left the values unvalidated; run rollback first")),
            restores: is_rolling_back,
            is_rolling_back,
            has_unfinished_or_validated_run: preflight.record.run.as_ref().is_some_and(is_unfinished_or_validated),
            warning: preflight
                .too_large_warning(spec)
                .or(shortage)
                .or_else(|| preflight.next_pod.warning())
                .map(Hint::from),
            startup_warning: preflight.safety.startup_warning.clone(),
            ..Self::new(preflight.workload.reference.clone(), context)
        }
    }

    /// The sort key, lowest risk first: increases before decreases, then fewer pods. An increase that lacks capacity
    /// comes after the decreases.
    pub(crate) fn sort_key(&self) -> impl Ord {
        (self.lacks_capacity, self.requests_delta.shrinks(), self.pods, &self.workload)
    }

    pub(crate) fn risk(&self) -> UsageRisk {
        self.history.iter().map(UsageHistory::risk).max().unwrap_or(UsageRisk::None)
    }

    /// The predicted problem, or else the first warning from the riskiest usage history.
    pub(crate) fn main_warning(&self) -> Option<Hint> {
        if self.warning.is_some() {
            return self.warning.clone();
        }
        let worst = self.history.iter().max_by_key(|history| (history.risk(), history.risks().len()))?;
        let (_, message) = worst.findings().into_iter().find(|(is_warning, _)| *is_warning)?;
        Some(format!("container {}: {message}", worst.container).into())
    }
}

/// Pods that an abort left at the values need no change, but only the template would vouch for them.
fn was_aborted(preflight: &PreflightReport, spec: &RunSpec) -> bool {
    let requested = spec.recommendation.containers();
    preflight.record.run.as_ref().is_some_and(|run| {
        matches!(run.outcome(), Some(RunOutcome::Aborted { .. }))
            && run.steps.iter().any(|step| step.passed.is_none())
            && requested.iter().any(|(name, values)| {
                let aborted = run.started.target.get(name).copied().unwrap_or_default();
                values.present().any(|(key, value)| aborted.get(key) == Some(value))
            })
            && !preflight.workload.new_pods_have(requested)
    })
}
