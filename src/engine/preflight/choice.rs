//! Carries out the choice of a run's checks, and tries its custom queries before any pod is resized.
//!
//! - `--verify` refuses a workload if its Prometheus fails, an analysis setting cannot work, or a check in the plan has
//!   become impossible.
//! - The default does the same for a Prometheus that the user has named. A discovered one that fails counts as none.
//! - If the pods already have the values, `--verify` checks only those that an aborted run left.

use super::analysis::expected_pods;
use super::{PreflightFailure, PreflightRunner};
use crate::core::analysis::auto;
use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};
use crate::core::analysis::choice::{Choice, Strictness};
use crate::core::analysis::evaluator::evaluators;
use crate::core::analysis::evaluators::promql;
use crate::core::analysis::query_trial::QueryTrial;
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::model::pod::PodView;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::metrics::{Metrics as _, MetricsErrorKind};

enum TrialError {
    /// No Prometheus would accept the query.
    Invalid(String),
    NotTried(String),
}

impl PreflightRunner<'_> {
    pub(super) async fn choose_analysis(
        &self,
        report: &mut PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
        is_run: bool,
    ) -> Result<(), PreflightFailure> {
        let Choice { evaluators, strictness, not_requested } = report.choice(spec);
        report.not_checked.extend(not_requested);
        let named = &spec.policy.analysis;
        let is_by_default = strictness == Strictness::BestEffort && !spec.policy.verify && !named.is_enabled();
        if is_by_default && spec.request.has_untrusted_prometheus {
            let reason =
                "the downloaded Prometheus settings would send your credentials; --verify asks you to confirm that";
            report.not_checked.push(Gap::whole(OptionalCheck::Metrics, GapReason::Other(reason.to_owned())));
            return Ok(());
        }
        let mut chosen = spec.clone();
        chosen.policy.analysis.evaluators = evaluators;

        // The check of the analysis reports any other failure.
        if let Err(TrialError::Invalid(message)) = self.try_queries(report, &chosen, pods).await {
            return Err(PreflightFailure::Refused(PreflightError::AnalysisUnusable(message)));
        }

        match Box::pin(self.check_analysis(report, &chosen, pods.to_vec(), strictness)).await {
            Err(PreflightError::PrometheusNotConfigured { reason, provider_hint, lacks_series, .. })
                if !named.is_enabled() =>
            {
                report.notices.extend(provider_hint.map(|hint| format!("To check metrics, pass these flags {hint}")));
                let reason = if lacks_series { GapReason::NoSeriesAtAll } else { GapReason::NoPrometheus(reason) };
                report.not_checked.push(Gap::whole(OptionalCheck::Metrics, reason));
            }
            Err(error) if is_by_default && !named.prometheus.is_configured() => {
                let reason = GapReason::NoPrometheus(format!("the discovered one is unusable: {error}"));
                report.not_checked.push(Gap::whole(OptionalCheck::Metrics, reason));
            }
            Err(error) if is_by_default && !matches!(error, PreflightError::MetricsForbidden { .. }) => {
                let message = format!("{error}; to go on without the default checks, add --verify=false");
                report.analysis_check = Err(PreflightError::MetricsUnavailable(message));
            }
            // The run may reach a Prometheus that a plan cannot.
            Err(error) if !is_run && named.is_enabled() && !named.selects(auto::NAME) => {
                report.input_warnings.push(format!("a rollout from here would be refused: {error}"));
            }
            // Any other error is a mistake to correct or an outage, not a reason to go on without metrics.
            checked => report.analysis_check = checked,
        }

        let skips_middle_steps = strictness == Strictness::BestEffort && report.skips_middle_steps(spec);
        if let Some(analysis) = &mut report.resolved_analysis {
            analysis.chosen.skips_middle_steps = skips_middle_steps;
            analysis.chosen.is_by_default = is_by_default;
        }
        Ok(())
    }

    /// Asks the Prometheus of this command, because that of a record is not trusted before the prompt.
    pub(super) async fn try_corrected_queries(
        &self,
        report: &mut PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<(), PreflightFailure> {
        if report.corrected_queries(spec).is_none() {
            return Ok(());
        }

        report.notices.push("The run continues with the corrected query".to_owned());
        let mut chosen = spec.clone();
        chosen.policy.analysis.evaluators = report.analysis(spec).evaluators;
        match self.try_queries(report, &chosen, pods).await {
            Ok(()) => {}
            Err(TrialError::Invalid(message)) => {
                return Err(PreflightFailure::Refused(PreflightError::AnalysisUnusable(message)));
            }
            Err(TrialError::NotTried(reason)) => {
                report.input_warnings.push(format!("the query was not tried: {reason}"));
            }
        }
        Ok(())
    }

    async fn try_queries(
        &self,
        report: &mut PreflightReport,
        spec: &RunSpec,
        pods: &[PodView],
    ) -> Result<(), TrialError> {
        let mut custom = evaluators(&spec.policy.analysis);
        custom.retain(|evaluator| promql::is_custom(&evaluator.name()));
        if custom.is_empty() {
            return Ok(());
        }

        let found = self.with_prometheus(spec, "the analysis", &mut report.notices).await;
        let policy = found.map_err(|error| TrialError::NotTried(error.to_string()))?.policy.analysis;
        let workload = &spec.recommendation.workload;
        let metrics = self.prometheus.connect(&policy.prometheus, self.connection, &workload.namespace);
        let metrics = metrics.map_err(|error| TrialError::NotTried(error.to_string()))?;

        let expected = expected_pods(report, spec, pods.to_vec());
        let selector = SeriesSelector {
            scope: SelectorScope::Workload(workload),
            source: &policy.prometheus,
            lookback: policy.lookback,
        };
        for evaluator in custom {
            let result = metrics.query_all(&evaluator.queries(&selector), self.clock.now()).await.map_err(|error| {
                let message = format!("{}: {error}", evaluator.name());
                if matches!(error.kind, MetricsErrorKind::BadQuery(_)) {
                    TrialError::Invalid(message)
                } else {
                    TrialError::NotTried(message)
                }
            })?;

            let trial = QueryTrial::of(&*evaluator, &expected, &result);
            report.notices.extend(trial.notice());
            report.input_warnings.extend(trial.warnings());
        }
        Ok(())
    }
}
