//! The checks that a run uses.

use std::collections::BTreeSet;

use super::start_decision::StartDecision;
use super::{PreflightError, PreflightReport, RunSpec};
use crate::core::analysis::auto;
use crate::core::analysis::caveat::Gap;
use crate::core::analysis::choice::{Choice, choose};
use crate::core::analysis::evaluators::cpu_throttling;
use crate::core::analysis::policy::{AnalysisPolicy, PromqlCheck};
use crate::core::analysis::usage::UsageRisk;
use crate::core::model::recommendation::steps::Steps;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::ConflictingController;
use crate::core::record::journal::{Nature, Reference};
use crate::core::record::run::pause::Pause;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::lowered;
use crate::core::record::standing::timeline::retained::RetainedRuns;
use crate::core::record::standing::timeline::retained::reference::{Pods, Trace};

impl RunSpec {
    const fn may_choose_checks(&self) -> bool {
        self.policy.verify || self.wants_default_checks
    }
}

impl PreflightReport {
    /// The errors of `--require-history`.
    pub(super) fn history_errors(&self, spec: &RunSpec) -> impl Iterator<Item = PreflightError> {
        let histories = self
            .usage_history
            .iter()
            .filter(|history| spec.policy.require_history.is_some_and(|span| !history.suffices_for(span)));
        histories.filter(|history| history.risk() >= UsageRisk::Unknown).filter_map(|history| {
            Some(PreflightError::HistoryRisk {
                workload: self.workload.reference.clone(),
                container: history.container.clone(),
                finding: history.findings().into_iter().next()?.1,
                exceeds_memory_limit: history.risk() == UsageRisk::Memory,
            })
        })
    }

    /// The settings of a new run. A resumed run uses those in the record.
    pub fn policy(&self, spec: &RunSpec) -> Policy {
        let paced = spec.paced_policy(&self.safety, &self.record);
        let steps = paced.steps.with_safe_first_step(self.plan.eligible().count());
        let chosen = match self.start_decision(spec) {
            StartDecision::Resume(run) if spec.may_choose_checks() => run.started.policy.verify_startup,
            StartDecision::Start
            | StartDecision::Resume(_)
            | StartDecision::Supersede(_)
            | StartDecision::Denied(_) => self.chosen_startup,
        };
        let verify_startup = spec.policy.verify_startup.or(chosen);
        let policy = Policy { steps, verify_startup, analysis: self.requested_analysis(spec), ..paced };
        Policy {
            pauses_once: self.pauses_once(spec, &policy),
            guards_cpu_limit: self.guards_cpu_limit(spec, &policy),
            is_trial_optional: self.is_trial_optional(spec),
            ..policy
        }
    }

    fn is_trial_optional(&self, spec: &RunSpec) -> bool {
        if let StartDecision::Resume(run) = self.start_decision(spec) {
            return run.started.policy.is_trial_optional;
        }
        self.chosen_startup.is_some() && !spec.policy.verify
    }

    /// The metrics API stands in for the analysis of throttling that the run would have with a Prometheus.
    fn guards_cpu_limit(&self, spec: &RunSpec, policy: &Policy) -> bool {
        if let StartDecision::Resume(run) = self.start_decision(spec) {
            return run.started.policy.guards_cpu_limit;
        }

        let is_wanted =
            (spec.policy.verify || self.takes_default_checks(spec)) && !spec.policy.analysis.has_explicit_list();
        let is_analyzed = policy.analysis.selects(cpu_throttling::NAME);
        is_wanted && !is_analyzed && self.lowered_values(spec).contains(&ResourceKey::LimitsCpu)
    }

    /// A lower request normally has no effect until the node is full, so further pauses would show nothing.
    fn pauses_once(&self, spec: &RunSpec, policy: &Policy) -> bool {
        if let StartDecision::Resume(run) = self.start_decision(spec) {
            return run.started.policy.pauses_once;
        }

        let cuts = self.lowered_values(spec);
        let is_measured = self.workload.conflicting_controllers.iter().any(|controller| {
            matches!(controller, ConflictingController::Hpa(hpa) if hpa.targets.iter().any(|one| self.plan.changes(one.key)))
        });
        let only_cuts_requests =
            !cuts.is_empty() && cuts.iter().all(|key| !key.is_limit()) && self.plan.changes_only_requests();
        let has_default_pace = policy.pause == Pause::Default && !policy.analysis.is_enabled();
        has_default_pace && only_cuts_requests && !is_measured && !self.has_unknown_hpas
    }

    /// The settings that the run will have, and what it cannot check.
    pub(crate) fn effective_checks(&self, spec: &RunSpec) -> (Policy, &[Gap]) {
        match self.start_decision(spec) {
            StartDecision::Resume(run) => {
                let mut policy = run.started.policy.clone();
                if let Some(queries) = self.corrected_queries(spec) {
                    policy.analysis.promql = queries;
                }
                (policy, &run.started.not_checked)
            }
            StartDecision::Start | StartDecision::Supersede(_) | StartDecision::Denied(_) => {
                (self.policy(spec), &self.not_checked)
            }
        }
    }

    /// The analysis settings. A resumed run keeps its recorded settings, but this invocation's Prometheus flags
    /// override the recorded ones.
    pub fn analysis(&self, spec: &RunSpec) -> AnalysisPolicy {
        let StartDecision::Resume(run) = self.start_decision(spec) else { return self.requested_analysis(spec) };
        let mut analysis = run.started.policy.analysis.clone();
        analysis.prometheus = analysis.prometheus.merged_for_resume(&spec.policy.analysis.prometheus);
        analysis
    }

    /// The requested settings, completed with the values that preflight resolved or that the resumed run recorded.
    pub(super) fn requested_analysis(&self, spec: &RunSpec) -> AnalysisPolicy {
        let mut requested = spec.policy.analysis.clone();
        let StartDecision::Resume(run) = self.start_decision(spec) else {
            return self.resolved_analysis.clone().unwrap_or(requested);
        };
        let recorded = &run.started.policy.analysis;
        let is_chosen = requested.selects(auto::NAME) || (spec.may_choose_checks() && !requested.has_explicit_list());
        if is_chosen && recorded.is_enabled() {
            requested.evaluators.clone_from(&recorded.evaluators);
        }
        if !requested.prometheus.is_configured() {
            requested.prometheus = recorded.prometheus.merged_for_resume(&requested.prometheus);
        }
        requested.prometheus.metric_set = recorded.prometheus.metric_set;
        AnalysisPolicy { http_metrics: recorded.http_metrics.clone(), chosen: recorded.chosen.clone(), ..requested }
    }

    /// The requests and limits that the run lowers on any pod, from its current values or from the last that were
    /// validated or deployed. An increase has none, unless the user has named an analysis.
    pub(crate) fn lowered_values(&self, spec: &RunSpec) -> BTreeSet<ResourceKey> {
        if self.safety.nature == Nature::Increase && !spec.policy.analysis.is_enabled() {
            return BTreeSet::new();
        }

        let mut values = self.trace(spec).values;
        values.extend(self.current_values());
        let taken_back = self.safety.taken_back.lowered();
        let others = self.safety.by_hand.cuts.settings().chain(taken_back.settings()).map(|cut| cut.slot.key);
        others.chain(lowered_from(&values, spec)).collect()
    }

    /// Whether the run lowers a value that a pod has now.
    pub(crate) fn frees_room(&self, spec: &RunSpec) -> bool {
        !lowered_from(&self.current_values(), spec).is_empty()
    }

    /// Whether the run tests lowered values. One that only persists the pods' values does not.
    pub(crate) fn validates_cut(&self, spec: &RunSpec) -> bool {
        let has_steps = self.plan.has_changes()
            || self.is_resumed(spec)
            || self.safety.needs_validation
            || self.needs_analysis(spec);
        has_steps && !self.lowered_values(spec).is_empty()
    }

    /// A superseding run always has one, because without it the baseline is unknown.
    pub(super) fn reference(&self, spec: &RunSpec) -> Option<Reference> {
        let current = self.record.active().map(|_| Reference { at: self.at, ..Reference::default() });
        self.safety
            .by_hand
            .reference()
            .into_iter()
            .chain(self.trace(spec).reference)
            .min_by_key(|one| one.at)
            .or(current)
    }

    fn trace(&self, spec: &RunSpec) -> Trace {
        let window = spec.policy.analysis.lookback.saturating_add(spec.policy.analysis.collection_lag);
        let since = self.plan.eligible().filter_map(|(pod, _)| pod.created_at).min();
        let pods = Pods { values: self.current_values(), template: &self.workload.template, since };
        RetainedRuns(&self.record.summaries(self.at)).trace(pods, self.at, window)
    }

    /// Whether the run asks for an analysis of values that an aborted run has left on the pods without one.
    pub(super) fn needs_analysis(&self, spec: &RunSpec) -> bool {
        if !spec.policy.verify && !spec.policy.analysis.is_enabled() && !self.analyzes_by_default(spec) {
            return false;
        }
        let Trace { values, reference } = self.trace(spec);
        reference.is_some_and(|reference| !reference.unvalidated.is_empty()) && !lowered_from(&values, spec).is_empty()
    }

    /// The distinct values of the eligible pods.
    fn current_values(&self) -> BTreeSet<ContainerResources> {
        let distinct = self.plan.eligible().map(|(pod, _)| &*pod.before).collect::<BTreeSet<_>>();
        distinct.into_iter().cloned().collect()
    }

    /// The analysis of a new run, before Prometheus is asked. An urgent run has no time for that of `--verify`.
    pub(crate) fn choice(&self, spec: &RunSpec) -> Choice {
        let verifies = (spec.policy.verify && !self.is_urgent()) || self.analyzes_by_default(spec);
        choose(&spec.policy.analysis, verifies, &self.lowered_values(spec))
    }

    /// The queries that replace those of the run that this command resumes.
    pub(crate) fn corrected_queries(&self, spec: &RunSpec) -> Option<Vec<PromqlCheck>> {
        let StartDecision::Resume(run) = self.start_decision(spec) else { return None };
        run.corrected_queries(&spec.policy.analysis)
    }

    /// Whether this command resumes a run, and has settings that the run will not take.
    pub(crate) fn has_ignored_settings(&self, spec: &RunSpec) -> bool {
        self.is_resumed(spec) && self.effective_checks(spec).0 != self.policy(spec).for_record()
    }

    /// Under `--verify`. A request has no effect until its node is full, so more windows would show nothing new. A custom
    /// query judges every step, as it does alone.
    pub(crate) fn skips_middle_steps(&self, spec: &RunSpec) -> bool {
        spec.policy.analysis.promql.is_empty()
            && self.lowered_values(spec).iter().all(|key| !key.is_limit())
            && spec.policy.steps == Steps::default()
    }
}

/// The keys that the recommendation sets below any of these values. Adding a limit counts as lowering it.
fn lowered_from(values: &BTreeSet<ContainerResources>, spec: &RunSpec) -> BTreeSet<ResourceKey> {
    lowered(spec.recommendation.containers(), values).settings().map(|cut| cut.slot.key).collect()
}
