//! `--verify-startup=pod`: creates the trial pod, polls it until there is a verdict, and deletes it.

use std::time::Duration;

use super::{POLL_INTERVAL, notice, values_mismatch};
use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};
use crate::core::base::time::{ConnectedInstant, after, elapsed};
use crate::core::model::quota_message::exceeds_quota;
use crate::core::model::resources::ContainerResources;
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::journal::{Entry, Stage};
use crate::core::record::run::outcome::StopReason;
use crate::core::record::startup::monitor::{StartupVerdict, max_duration};
use crate::core::record::startup::trial::{Action, Response};
use crate::core::record::startup::{StartupCheck, StartupFailure};
use crate::core::rollout::machine::progress::Progress;
use crate::core::rollout::machine::reconciler::{PendingOutput, Rollout};
use crate::core::rollout::machine::result::current_template;
use crate::core::rollout::observation::Observation;

/// Added to `activeDeadlineSeconds`, so that the verdict comes before the kubelet stops the pod.
const DEADLINE_MARGIN: Duration = Duration::from_secs(30);
/// How long an interrupted process tries to delete the trial pod before it leaves that to `resume` or `abort`.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

const NEEDS_NO_EXTRA_POD: &str = "--verify-startup=replace, with --persist=adopt or `adopt`, needs no extra pod";

impl Rollout {
    /// Runs the trial pod. If `failure` is set, the trial pod has failed, and a control pod with the old values runs
    /// instead.
    pub(super) fn run_trial(
        &mut self,
        failure: Option<StartupFailure>,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Progress {
        if !self.run.has_trial_pod {
            self.record(out, Entry::TrialPodRequested);
        }
        let Some(verdict) = self.poll_trial(failure.is_some(), observation, out) else {
            return if self.run.startup.is_none() { Progress::Changed } else { Progress::Waiting };
        };
        let check = match (failure, verdict) {
            (None, StartupVerdict::Started) => {
                out.events.push(notice("passed: the trial pod started and stayed ready"));
                StartupCheck::Passed
            }
            (None, StartupVerdict::Failed(failure)) => {
                out.events.push(notice(&failure.to_string()));
                StartupCheck::Control(failure)
            }
            (None, StartupVerdict::Blocked(message)) => StartupCheck::Inconclusive { message },
            (Some(failure), StartupVerdict::Started) => StartupCheck::Failed(failure),
            (Some(failure), StartupVerdict::Failed(control)) => {
                StartupCheck::control_failed(&failure, &format!("it {}", control.message))
            }
            (Some(failure), StartupVerdict::Blocked(message)) => StartupCheck::control_failed(&failure, &message),
        };
        self.enter_phase(check, out);
        Progress::Changed
    }

    /// Handles the last response and sends the next request; `None` until there is a verdict. Each phase first deletes
    /// any earlier trial pod, so that the verdict is about a start that this process has watched.
    fn poll_trial(
        &mut self,
        is_control: bool,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> Option<StartupVerdict> {
        let (policy, name) = (self.run.started.policy.clone(), self.trial_pod_name());
        let timed_out = self.startup.timed_out(policy.resize_timeout, observation, out);
        // The monitor exists once a response has shown the pod.
        let is_created = self.startup.phase.monitor.is_some();
        let blocked = |message| Some(StartupVerdict::Blocked(message));
        // Once a trial pod has failed, only its control pod can clear the values. `adopt` has its own flag.
        let is_optional =
            policy.is_trial_optional && !is_control && !matches!(self.run.stage, Stage::Persisting { .. });
        let expects_free_quota = policy.verify || self.startup.phase.has_awaited_room;
        match self.startup.response.take() {
            Some(Response::RoomHeld { pod }) => self.startup.await_room(pod.as_deref(), observation.connected_now),
            Some(Response::Found { pod, unschedulable, awaits_node }) => {
                self.startup.phase.awaits_room_since = None;
                if let Some(message) = values_mismatch(&pod, &self.template_target(observation)).filter(|_| !is_control)
                {
                    return blocked(message);
                }
                let monitor = self.startup.monitor(&pod, observation.connected_now);
                let verdict = if unschedulable.is_some()
                    && !awaits_node
                    && monitor.has_waited_for_scheduler(&mut out.deadlines)
                {
                    blocked(format!("pod {name} was not scheduled"))
                } else {
                    monitor.observe(&pod, &policy, observation.connected_now, &mut out.deadlines)
                };
                match (verdict, unschedulable) {
                    (Some(StartupVerdict::Blocked(_)), Some(_)) if is_optional => {
                        return self.skip_trial(GapReason::NoNodeForTrial, out);
                    }
                    (Some(StartupVerdict::Blocked(message)), Some(reason)) => {
                        return blocked(format!("{message}: {}; {NEEDS_NO_EXTRA_POD}", reason.trim_end_matches('.')));
                    }
                    (Some(verdict), _) => return Some(verdict),
                    (None, _) => {}
                }
            }
            // The quota may still count a trial pod that is gone.
            Some(Response::Rejected(message)) if expects_free_quota && !timed_out && exceeds_quota(&message) => {
                self.startup.phase.awaits_room_since = None;
                self.startup.phase.rejected_at = Some(observation.connected_now);
            }
            Some(Response::Rejected(message)) if is_optional && !is_created => {
                return self.skip_trial(GapReason::Other(message), out);
            }
            Some(Response::Rejected(message)) => return blocked(message),
            Some(Response::Disrupted(reason)) => return blocked(format!("pod {name} was stopped: {reason}")),
            Some(Response::NotFound | Response::Terminating) if is_created => {
                return blocked(format!("pod {name} was deleted"));
            }
            Some(Response::NotFound) => self.create_trial(is_control, observation, out),
            Some(Response::Terminating) if timed_out => return blocked(format!("pod {name} is still terminating")),
            Some(Response::Retry(message) | Response::Lost(message)) => {
                if (timed_out && !is_created) || self.startup.timed_out(max_duration(&policy), observation, out) {
                    return blocked(message);
                }
            }
            Some(Response::Terminating) | None => {}
        }
        self.request_next_poll(observation, out);
        None
    }

    /// There is then no verdict.
    fn skip_trial(&mut self, reason: GapReason, out: &mut PendingOutput) -> Option<StartupVerdict> {
        out.events.push(notice(&format!("skipped: {reason}")));
        self.startup.reset_phase();
        self.record(out, Entry::StartupSkipped { gap: Gap::whole(OptionalCheck::Startup, reason) });
        None
    }

    /// Sends nothing if `create_trial` has just sent its request: at most one is in flight.
    fn request_next_poll(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        if self.startup.phase.rejected_at.is_some_and(|at| !out.deadlines.has_elapsed(at, POLL_INTERVAL)) {
            return;
        }
        let action = if self.startup.phase.monitor.is_some() { Action::GetTrial } else { Action::DeleteTrial };
        self.request(action, observation, out);
    }

    fn create_trial(&mut self, is_control: bool, observation: &Observation<'_>, out: &mut PendingOutput) {
        let (values, label) = if is_control {
            (self.control_values(observation), "old values, for comparison")
        } else {
            (self.values_for_template(observation), "new values")
        };
        if !std::mem::replace(&mut self.startup.phase.has_acted, true) {
            out.events.push(notice(&format!("starting trial pod {} with the {label}", self.trial_pod_name())));
        }
        let deadline = max_duration(&self.run.started.policy).saturating_add(DEADLINE_MARGIN);
        self.request(Action::CreateTrial { values, deadline }, observation, out);
    }

    /// The control pod's overrides: none, or the pods' baseline if the template already has the new values.
    fn control_values(&self, observation: &Observation<'_>) -> ContainerResources {
        let is_in_template = current_template(self, observation).gives_all(&self.template_target(observation));
        self.run.distinct_baselines().into_iter().next().filter(|_| is_in_template).unwrap_or_default()
    }

    /// Waits until the pod is gone, because it holds quota and node capacity that the resize may need.
    pub(super) fn delete_trial(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let timed_out = self.startup.timed_out(self.run.started.policy.resize_timeout, observation, out);
        let may_appear = self.startup.lost_create_until.is_some_and(|until| !out.deadlines.reached(until));
        // A response to an earlier create or get says nothing about the deletion.
        match self.startup.response.take().filter(|_| self.is_deleting_trial()) {
            Some(Response::NotFound) if !may_appear => {}
            Some(Response::Terminating) if timed_out => {
                out.warn(format!("trial pod {} is still terminating", self.trial_pod_name()));
            }
            Some(Response::Rejected(message)) => return self.stop_on_failed_deletion(&message, observation),
            Some(Response::Retry(message)) if timed_out => return self.stop_on_failed_deletion(&message, observation),
            Some(_) | None => {
                self.request(Action::DeleteTrial, observation, out);
                return Progress::Waiting;
            }
        }
        self.startup.reset_phase();
        self.record(out, Entry::TrialPodDeleted);
        self.restart_hold_timeout(observation, out);
        Progress::Changed
    }

    fn stop_on_failed_deletion(&mut self, error: &str, observation: &Observation<'_>) -> Progress {
        self.stop(
            StopReason::Refused { message: format!("cannot delete trial pod {}: {error}", self.trial_pod_name()) },
            observation,
        );
        Progress::Waiting
    }

    /// Restarts `adopt --hold-timeout`, so that the time spent before the hold does not count against it.
    pub(in crate::core::rollout::machine) fn restart_hold_timeout(
        &mut self,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) {
        if let (Stage::Persisting { since }, Some(AdoptionState::Requested { until: Some(until) })) =
            (&self.run.stage, &self.run.adoption)
        {
            let until = Some(after(observation.now, elapsed(*since, *until)));
            self.record(out, Entry::Adopt { until, allow_unhealthy: self.run.started.policy.allow_unhealthy });
        }
    }

    const fn is_deleting_trial(&self) -> bool {
        matches!(self.startup.last_request, Some((Action::DeleteTrial, _)))
    }

    /// Best-effort deletion of the trial pod by a process that began stopping at `since`. Returns whether the process
    /// may exit.
    pub(in crate::core::rollout::machine) fn delete_trial_on_stop(
        &mut self,
        since: ConnectedInstant,
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) -> bool {
        if !self.run.has_trial_pod || observation.outage.is_some() || out.deadlines.has_elapsed(since, STOP_TIMEOUT) {
            return true;
        }
        if !self.is_deleting_trial() {
            self.request(Action::DeleteTrial, observation, out);
        }
        !self.startup.in_flight
    }
}
