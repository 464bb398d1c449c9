//! Runs the early check of `core/analysis/verdict/early.rs` on the canary pods, from their resize until their step passes.
//!
//! Only a failure is recorded. A failed query is ignored, because the step's full analysis reports it.

use std::collections::BTreeSet;

use jiff::Timestamp;

use super::analysis::{
    at_target_since, baseline_at, expected_pods, measurements_from, selected_pods, server_timing, target_containers,
};
use super::reconciler::{PendingOutput, Rollout};
use crate::core::analysis::evaluator::{WindowKind, evaluators};
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::measurement::gate;
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::verdict::blame::{self, UNKNOWN_CAUSE};
use crate::core::analysis::verdict::clear_harm::Confirmed;
use crate::core::analysis::verdict::early;
use crate::core::analysis::verdict::message::failure_message;
use crate::core::base::time::after;
use crate::core::model::pod::{ContainerState, PodUid, PodView};
use crate::core::record::journal::{Entry, PodDisposition, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::Observation;

/// Severe errors or latency that may be a short outage of something else.
#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    pub evaluator: String,
    /// The first check that ends at this time or later confirms or clears it.
    decided_at: Timestamp,
    /// The step may pass from this time, even if there was no such check.
    pub expires: Timestamp,
}

impl Rollout {
    /// Whether severe errors or latency have persisted. `suspect` is the measurement that shows them in this check.
    fn has_persisted(&mut self, suspect: Option<&Measurement>, end: Timestamp, out: &mut PendingOutput) -> bool {
        if let Some(suspicion) = self.suspicion.take_if(|suspicion| end >= suspicion.decided_at)
            && end < suspicion.expires
        {
            return suspect.is_some();
        }
        let policy = &self.run.started.policy.analysis;
        if self.suspicion.is_none()
            && let Some(measurement) = suspect
        {
            let evaluator = measurement.evaluator.clone();
            let outage = blame::tolerated_outage(policy, &evaluator).unwrap_or_default();
            let decided_at = after(end, outage + measurement.lookback);
            out.warn(format!("{evaluator}: {}; measuring whether it goes on", failure_message(measurement)));
            self.suspicion = Some(Suspicion { evaluator, decided_at, expires: after(decided_at, policy.lookback) });
        }
        false
    }

    /// The step whose pods are waiting for their analysis, if any.
    pub(super) fn early_check_step(&self) -> Option<usize> {
        let (Stage::Stepping { step } | Stage::Pausing { step, .. } | Stage::Analyzing { step, .. }) = self.run.stage
        else {
            return None;
        };
        let is_analyzed =
            self.is_running() && self.run.started.policy.analysis.needs_prometheus() && !self.skips_analysis();
        (is_analyzed && step <= self.run.last_step()).then_some(step)
    }

    /// The canary pods that had their values during all of the short window that ends at `end`. Readiness does not
    /// matter, because severe harm can cost it. A container that started during the run may still be warming up, so
    /// its time counts from when it became ready.
    fn early_check_pods(&self, end: Timestamp, observation: &Observation<'_>) -> BTreeSet<&PodUid> {
        let settle_time = early::settle_time(&self.run.started.policy.analysis, &server_timing(&self.run));
        let targeted = target_containers(&self.run);
        let is_warm = |view: &PodView| {
            let mut containers = view.containers.iter().filter(|(name, _)| targeted.contains(&***name));
            containers.all(|(_, container)| {
                matches!(container.state, ContainerState::Running { since, .. } if since <= Some(self.run.at))
            })
        };
        let settled = selected_pods(self).filter(|(uid, pod)| {
            let since = at_target_since(self, uid, pod, observation);
            let since = observation
                .pods
                .get(*uid)
                .and_then(|view| if is_warm(view) { since } else { gate::settled_since(view, &targeted, since).ok() });
            since.is_some_and(|since| after(since, settle_time) <= end)
        });
        settled.map(|(uid, _)| uid).collect()
    }

    /// Notes that the early check has returned, even if its step is over.
    pub(super) fn receive_early_check(&mut self, observation: &Observation<'_>) {
        if observation.measured.iter().flatten().any(|completed| completed.query_set.window != WindowKind::Full) {
            self.is_checking_early = false;
        }
    }

    /// Sends the queries of an early check, if one is due and the step has a pod to judge. A run has one in flight at
    /// most, or a fleet's checks would fill the queue of a slow Prometheus faster than it drains.
    pub(super) fn start_early_check(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        if self.is_checking_early {
            return;
        }
        let Some(step) = self.early_check_step() else { return };
        let (policy, server) = (&self.run.started.policy.analysis, server_timing(&self.run));
        if self.early_checked_at.is_some_and(|at| observation.connected_now.since(at) < early::period(policy, &server))
        {
            return;
        }
        let end = server.data_time(observation.now);
        if self.can_check_early(step, end, observation) {
            self.early_checked_at = Some(observation.connected_now);
            self.query_short_window(WindowKind::Early, end, out);
        }
    }

    pub(super) fn can_check_early(&self, step: usize, end: Timestamp, observation: &Observation<'_>) -> bool {
        let mut pods = self.early_check_pods(end, observation).into_iter().filter_map(|uid| self.run.pods.get(uid));
        pods.any(|pod| pod.disposition == PodDisposition::Selected { step })
    }

    pub(super) fn query_short_window(&mut self, kind: WindowKind, end: Timestamp, out: &mut PendingOutput) {
        // A full measurement also finds severe harm.
        if out.queries.is_some() {
            return;
        }

        let policy = &self.run.started.policy.analysis;
        let scope = SelectorScope::Workload(&self.workload);
        let selector = SeriesSelector { scope, source: &policy.prometheus, lookback: policy.lookback };
        let window = early::ShortWindow { kind, end, lookback: early::length(kind, policy, &server_timing(&self.run)) };
        let mut evaluators = evaluators(policy);
        evaluators.retain(|evaluator| self.preview.is_wanted || evaluator.has_early_check());
        let queries = early::build_queries(&evaluators, &selector, window, baseline_at(&self.run));
        out.queries = Some(queries).filter(|queries| !queries.is_empty());
        self.is_checking_early = out.queries.is_some();
    }

    /// Records the measurement and returns the cause of the failure, if the results of an early check show enough harm.
    pub(super) fn early_failure(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Option<Cause> {
        let (step, measured) = (self.early_check_step()?, observation.measured.as_ref()?);
        let early = || measured.iter().filter(|completed| completed.query_set.window != WindowKind::Full);
        let end = early()
            .filter(|completed| !completed.query_set.is_baseline)
            .map(|completed| completed.query_set.at)
            .max()?;
        let round = early().filter(|completed| completed.query_set.is_baseline || completed.query_set.at == end);
        let is_preview = round.clone().any(|completed| completed.query_set.window != WindowKind::Early);
        let settled = self.early_check_pods(end, observation);
        let expected =
            expected_pods(self, observation).with_settled_canaries(|uid| is_preview || settled.contains(uid));
        let evaluators = evaluators(&self.run.started.policy.analysis);
        let measurements = measurements_from(&self.run, &round.collect::<Vec<_>>(), &evaluators, &expected);

        self.show_figures(step, &measurements, observation, out);
        if is_preview {
            return None;
        }

        let confirmed = self.clear_harm.observe(&self.run.started.policy.analysis, &measurements);
        self.severe_failure(step, measurements, end, out).or_else(|| Some(self.clear_failure(step, confirmed?, out)))
    }

    fn clear_failure(&mut self, step: usize, Confirmed { first, last }: Confirmed, out: &mut PendingOutput) -> Cause {
        let cause = Cause::Analysis {
            evaluator: last.evaluator.clone(),
            message: format!("{}; in windows of {}s", failure_message(&last), last.lookback.as_secs()),
            query: last.query.clone(),
            seen: vec![first.at, last.at],
            oom_containers: BTreeSet::new(),
        };

        self.record(out, Entry::Measured { step, measurements: vec![first.for_record()] });
        self.record_measurement(step, last, out);
        cause
    }

    fn severe_failure(
        &mut self,
        step: usize,
        measurements: Vec<Measurement>,
        end: Timestamp,
        out: &mut PendingOutput,
    ) -> Option<Cause> {
        let policy = self.run.started.policy.analysis.clone();
        let has_shortage = measurements.iter().any(|measurement| blame::shows_shortage(&policy, measurement));
        // A check without data neither confirms a suspicion nor clears it.
        let lacks_data = self.suspicion.as_ref().is_some_and(|suspicion| {
            measurements.iter().all(|one| one.evaluator != suspicion.evaluator || one.canary.mean.is_none())
        });
        let severe = measurements.into_iter().filter(|measurement| measurement.severe);
        let (suspects, certain) = severe
            .partition::<Vec<_>, _>(|measurement| blame::tolerated_outage(&policy, &measurement.evaluator).is_some());
        // A shortage in the same window is the cause, and does not end by itself.
        let is_certain = !certain.is_empty() || has_shortage;
        let is_undecided = lacks_data && suspects.is_empty();
        if !is_certain && (is_undecided || !self.has_persisted(suspects.first(), end, out)) {
            return None;
        }
        let measurement = certain.into_iter().chain(suspects).next()?;
        let Measurement { evaluator, query, .. } = measurement.clone();
        let message = failure_message(&measurement);
        let cause = if is_certain || measurement.control.mean.is_some() {
            Cause::Analysis { evaluator, message, query, seen: vec![end], oom_containers: measurement.oom_containers() }
        } else {
            let message = format!("{UNKNOWN_CAUSE}; {message}");
            Cause::Inconclusive { evaluator, message, cause_unknown: true }
        };
        self.record_measurement(step, measurement, out);
        Some(cause)
    }

    fn record_measurement(&mut self, step: usize, measurement: Measurement, out: &mut PendingOutput) {
        self.record(out, Entry::Measured { step, measurements: vec![measurement.for_record()] });
        out.events.push(Event::Measured { step, measurement: Box::new(measurement) });
    }
}
