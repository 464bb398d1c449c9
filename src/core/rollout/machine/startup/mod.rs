//! Runs the startup check within a rollout. While a check is in progress, the run's stage does not advance.

mod replace;
mod trial;

use std::time::Duration;

use super::reconciler::{PendingOutput, Rollout};
use crate::core::base::level::Level;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, contains_values, format_values, restrict_to_keys};
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::journal::{Entry, Stage};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::startup::monitor::StartupMonitor;
use crate::core::record::startup::trial::{Action, Request, Response, pod_name};
use crate::core::record::startup::{StartupCheck, StartupMode};
use crate::core::rollout::event::Event;
use crate::core::rollout::machine::progress::Progress;
use crate::core::rollout::observation::{Observation, ObservedWorkload};
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The in-memory state of the check. A resumed run starts its current phase over.
#[derive(Clone, Debug, Default)]
pub(super) struct StartupState {
    /// At most one request is in flight.
    in_flight: bool,
    /// The last request, and when it was sent.
    last_request: Option<(Action, ConnectedInstant)>,
    response: Option<Response>,
    /// A create request that got no response may still take effect until this time.
    lost_create_until: Option<ConnectedInstant>,
    phase: PhaseState,
}

/// Reset whenever the check enters a new phase.
#[derive(Clone, Debug, Default)]
struct PhaseState {
    since: Option<ConnectedInstant>,
    monitor: Option<StartupMonitor>,
    /// This phase has issued its one create, eviction or deletion.
    has_acted: bool,
    /// Since when other trial pods hold the room for this one.
    awaits_room_since: Option<ConnectedInstant>,
    /// Other trial pods have held the room. Quota that they free takes time to show.
    has_awaited_room: bool,
    /// When a quota last rejected the pod.
    rejected_at: Option<ConnectedInstant>,
}

impl StartupState {
    pub(super) fn receive(&mut self, observation: &Observation<'_>) {
        let Some(response) = &observation.startup else { return };
        if let Response::Lost(_) = response {
            self.lost_create_until = Some(observation.connected_now + super::pods::state::SERVER_REQUEST_TIMEOUT);
        }
        (self.in_flight, self.response) = (false, Some(response.clone()));
    }

    pub(super) fn reset_phase(&mut self) {
        self.phase = PhaseState::default();
    }

    /// Whether the current phase has lasted for `timeout`. The first call in a phase starts its timer.
    fn timed_out(&mut self, timeout: Duration, observation: &Observation<'_>, out: &mut PendingOutput) -> bool {
        out.deadlines.has_elapsed(*self.phase.since.get_or_insert(observation.connected_now), timeout)
    }

    /// Restarts the phase's timers, because the wait for other trial pods counts against none of them.
    fn await_room(&mut self, pod: Option<&PodView>, now: ConnectedInstant) {
        self.phase.since = Some(now);
        self.phase.monitor = pod.map(|pod| StartupMonitor::new(pod, now));
        self.phase.awaits_room_since.get_or_insert(now);
        self.phase.has_awaited_room = true;
        if pod.is_none() {
            self.phase.rejected_at = Some(now);
        }
    }

    /// The pod's monitor. A different pod gets a new one.
    fn monitor(&mut self, pod: &PodView, now: ConnectedInstant) -> &mut StartupMonitor {
        self.phase.monitor.take_if(|monitor| monitor.uid != pod.uid);
        self.phase.monitor.get_or_insert_with(|| StartupMonitor::new(pod, now))
    }
}

impl Rollout {
    /// Advances the check, if one is in progress.
    pub(super) fn advance_startup(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) -> Progress {
        let is_present = matches!(observation.workload, ObservedWorkload::Present(_));
        let check = self.run.startup.clone().filter(|_| is_present && !self.run.is_rolling_back());
        // True when `adopt --verify-startup` checks values that are in the template already.
        let is_adopted = matches!(self.run.adoption, Some(AdoptionState::Finished(_)));
        match check {
            Some(StartupCheck::Pending { mode: StartupMode::Pod }) => {
                return self.run_trial(None, observation, out);
            }
            Some(StartupCheck::Control(failure)) => return self.run_trial(Some(failure), observation, out),
            _ if self.run.has_trial_pod => return self.delete_trial(observation, out),
            Some(StartupCheck::Replacing(replacement)) => {
                return self.watch_replacement(&replacement, observation, out);
            }
            Some(StartupCheck::Failed(failure)) => self.roll_back(Cause::StartupFailed(failure), observation, out),
            // The `adopt` command has changed nothing yet, so no rollback is needed: the pods keep their values.
            Some(StartupCheck::Inconclusive { message }) if matches!(self.run.stage, Stage::Persisting { .. }) => {
                out.warn(Cause::StartupInconclusive { message }.to_string());
                self.end(if is_adopted { RunOutcome::Persisted } else { self.outcome_without_adoption() }, out);
            }
            Some(StartupCheck::Inconclusive { message }) => {
                self.roll_back(Cause::StartupInconclusive { message }, observation, out);
            }
            Some(StartupCheck::Pending { .. } | StartupCheck::Passed) if is_adopted => {
                self.finish_adoption(observation, out);
            }
            Some(StartupCheck::Pending { .. } | StartupCheck::Passed) | None => return Progress::Continue,
        }
        Progress::Changed
    }

    fn enter_phase(&mut self, check: StartupCheck, out: &mut PendingOutput) {
        self.startup.reset_phase();
        self.record(out, Entry::Startup { check, gap: None });
    }

    /// Sends a request, unless one is in flight or an identical one was sent within `POLL_INTERVAL`.
    fn request(&mut self, action: Action, observation: &Observation<'_>, out: &mut PendingOutput) {
        let last = self.startup.last_request.as_ref();
        if self.startup.in_flight
            || last.is_some_and(|(last, at)| *last == action && !out.deadlines.has_elapsed(*at, POLL_INTERVAL))
        {
            return;
        }
        let follows_trial = action == Action::DeleteTrial
            && last.is_none_or(|(last, _)| *last != action)
            && !self.startup.phase.has_acted;
        let failed_container = if let Some(StartupCheck::Control(failure)) = &self.run.startup
            && follows_trial
        {
            Some(failure.container.clone())
        } else {
            None
        };

        self.startup.in_flight = true;
        self.startup.last_request = Some((action.clone(), observation.connected_now));
        out.startup = Some(Request {
            workload: self.workload.clone(),
            workload_uid: self.run.started.workload_uid.clone(),
            action,
            failed_container,
        });
    }

    fn trial_pod_name(&self) -> String {
        pod_name(&self.workload, &self.run.started.workload_uid)
    }

    pub(super) fn startup_wait(&self, observation: &Observation<'_>) -> Option<WaitingOn> {
        let pod = || self.trial_pod_name().into();
        let is_rolling_back = self.run.is_rolling_back();
        let reason = match &self.run.startup {
            Some(StartupCheck::Pending { mode: StartupMode::Pod } | StartupCheck::Control(_)) if !is_rolling_back => {
                if let Some(since) = self.startup.phase.awaits_room_since {
                    return Some(observation.waiting_on(WaitReason::TrialRoom { pod: pod() }, since, None));
                }
                WaitReason::Startup { pod: pod() }
            }
            _ if self.run.has_trial_pod => WaitReason::TrialDeletion { pod: pod() },
            Some(StartupCheck::Replacing(replacement)) if self.counts.restoring == 0 => {
                match replace::new_pods(replacement, observation).first() {
                    Some(pod) => WaitReason::Startup { pod: pod.name.clone() },
                    None => WaitReason::StartupReplacement { pod: replacement.pod.clone() },
                }
            }
            Some(_) | None => return None,
        };
        let since = self.startup.phase.since.map_or(self.run.last_entry_at, |since| observation.wall_time(since));
        let monitor = self.startup.phase.monitor.as_ref().filter(|_| matches!(reason, WaitReason::Startup { .. }));
        let until = monitor.map(|monitor| observation.wall_time(monitor.deadline(&self.run.started.policy)));
        Some(WaitingOn { reason, since, until })
    }
}

/// A message if the pod was not created with `values`, for example because of a mutating webhook. Such a pod cannot
/// test them.
fn values_mismatch(pod: &PodView, values: &ContainerResources) -> Option<String> {
    let in_spec = pod.desired_of(values.keys());
    (!contains_values(&in_spec, values)).then(|| {
        format!(
            "pod {} was created with other values ({})",
            pod.name,
            format_values(&restrict_to_keys(&in_spec, values))
        )
    })
}

fn notice(message: &str) -> Event {
    Event::Notice { level: Level::Info, message: format!("startup check: {message}").into() }
}
