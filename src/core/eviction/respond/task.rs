//! The state machine of `kapr respond` for one `Eviction`: when to start the hook, report status and stop.
//! A report is a write of this responder's entry in the status of the `Eviction`.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::backoff::Backoff;
use crate::core::base::time::{after, elapsed};
use crate::core::eviction::objects::{EvictionView, ResponderState, ResponderView};
use crate::core::eviction::write::ResponderReport;
use crate::core::record::stored_text::responders::FailureReport;

/// The heartbeat interval that the API recommends. A responder is interrupted after 20 minutes without one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_mins(3);

/// Reports allowed per window. The API recommends one every 20 seconds on average; a burst keeps short tasks visible.
const REPORT_BURST: usize = 3;
const REPORT_WINDOW: Duration = Duration::from_mins(1);

const HOOK_BACKOFF: Backoff = Backoff { initial: Duration::from_secs(5), max: Duration::from_mins(3) };
const REPORT_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(20) };

/// The API server only accepts a `completionTime` within 30 seconds of its clock.
const MAX_COMPLETION_AGE: Duration = Duration::from_secs(20);

/// The outcome of one hook run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HookOutcome {
    Done,
    /// The hook asks to be run again later.
    Retry,
    /// It is run again too, and the requester learns of the failure.
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HookState {
    /// Not started by this process.
    NotStarted,
    Running,
    BackingOff {
        until: Timestamp,
    },
    Finished {
        at: Timestamp,
    },
}

/// What to do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ResponderAction {
    Report(ResponderReport),
    /// Start the hook. `attempt` counts from 1.
    Start {
        attempt: u32,
    },
    /// Stop the hook.
    Stop {
        reason: String,
    },
    /// Wait for an event, or until this time.
    Wait {
        until: Option<Timestamp>,
    },
    /// The responder is no longer active and its hook is not running.
    Exit {
        reason: String,
    },
}

/// This responder's task in one Eviction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ResponderTask {
    responder: Box<str>,
    /// `None` after the Eviction was deleted.
    eviction: Option<EvictionView>,
    hook: HookState,
    attempt: u32,
    message: String,
    /// Whether `message` is a line that the hook printed.
    is_message_from_hook: bool,
    /// The report of the last run, if that has failed. It starts the status message until another run ends.
    failure: Option<String>,
    /// The expected completion time.
    expected_at: Option<Timestamp>,
    /// The last report that the API server accepted.
    last_report: Option<ResponderReport>,
    reported_at: Vec<Timestamp>,
    report_failures: u32,
    report_backoff_until: Option<Timestamp>,
}

/// Whether `responder` is active in this Eviction and has not reported completion.
pub(crate) fn is_active_responder(eviction: &EvictionView, responder: &str) -> bool {
    let is_working = |entry: &ResponderView| entry.state == ResponderState::Active && entry.completed_at.is_none();
    !eviction.is_final() && eviction.responder(responder).is_some_and(is_working)
}

impl ResponderTask {
    /// Creates the task. If an earlier process had started the hook, it is run again.
    pub(crate) fn new(responder: &str, eviction: EvictionView) -> Self {
        let entry = eviction.responder(responder);
        let resumed = entry.is_some_and(|entry| entry.heartbeat_at.is_some());
        let message = if resumed { "begun again after an interruption" } else { "begun" };
        Self {
            responder: responder.into(),
            expected_at: entry.and_then(|entry| entry.expected_at),
            eviction: Some(eviction),
            hook: HookState::NotStarted,
            attempt: 0,
            message: message.to_owned(),
            is_message_from_hook: false,
            failure: None,
            last_report: None,
            reported_at: Vec::new(),
            report_failures: 0,
            report_backoff_until: None,
        }
    }

    pub(crate) fn next(&self, now: Timestamp) -> ResponderAction {
        let entry = match self.active_entry() {
            Ok(entry) => entry,
            Err(reason) if self.hook == HookState::Running => {
                return ResponderAction::Stop { reason: reason.to_owned() };
            }
            Err(reason) => return ResponderAction::Exit { reason: reason.to_owned() },
        };
        if entry.completed_at.is_some() && self.hook != HookState::Running {
            return ResponderAction::Wait { until: None };
        }
        if let Some(until) = self.report_backoff_until.filter(|until| now < *until) {
            return ResponderAction::Wait { until: Some(until) };
        }
        let report = self.report(entry, now);
        // The hook starts only after the first report is stored.
        let Some(last_report) = &self.last_report else { return ResponderAction::Report(report) };
        match self.hook {
            HookState::Finished { .. } => return ResponderAction::Report(report),
            HookState::NotStarted => return ResponderAction::Start { attempt: self.attempt + 1 },
            HookState::BackingOff { until } if until <= now => {
                return ResponderAction::Start { attempt: self.attempt + 1 };
            }
            HookState::BackingOff { .. } | HookState::Running => {}
        }
        let heartbeat_at = after(self.reported_at.last().copied().unwrap_or(now), HEARTBEAT_INTERVAL);
        let has_changed = last_report.message != report.message || last_report.expected_at != report.expected_at;
        let first_of_burst = self.reported_at.len().checked_sub(REPORT_BURST);
        // The requester counts the failures, and the backoff keeps them rare.
        let has_new_failure = self.failure.as_ref().is_some_and(|failure| !last_report.message.starts_with(failure));
        let rate_limit_ends =
            first_of_burst.filter(|_| !has_new_failure).map(|index| after(self.reported_at[index], REPORT_WINDOW));
        let report_at = if has_changed { rate_limit_ends.map_or(now, |at| at.min(heartbeat_at)) } else { heartbeat_at };
        if report_at <= now {
            return ResponderAction::Report(report);
        }
        let retry_at = if let HookState::BackingOff { until } = self.hook { Some(until) } else { None };
        ResponderAction::Wait { until: retry_at.into_iter().chain([report_at]).min() }
    }

    /// Our status entry while we are active, otherwise the reason we are not.
    fn active_entry(&self) -> Result<&ResponderView, &'static str> {
        let eviction = self.eviction.as_ref().ok_or("the Eviction was deleted")?;
        match eviction.responder(&self.responder).map(|entry| (entry.state, entry)) {
            _ if eviction.conditions.is_evicted() => Err("the pod was evicted"),
            Some((ResponderState::Canceled, _)) => Err("the eviction was withdrawn"),
            Some((ResponderState::Interrupted, _)) => Err("interrupted after missing the heartbeat deadline"),
            Some((ResponderState::Completed, _)) => Err("the responder has completed"),
            Some((ResponderState::Active, _)) if eviction.is_final() => Err("the eviction has finished"),
            Some((ResponderState::Active, entry)) => Ok(entry),
            Some((ResponderState::Inactive, _)) | None => Err("the responder is not active"),
        }
    }

    /// Our status entry. It is always sent in full, because server-side apply removes omitted fields.
    fn report(&self, entry: &ResponderView, now: Timestamp) -> ResponderReport {
        // The heartbeat must not go backwards if our clock lags.
        let now = [entry.started_at, entry.heartbeat_at].into_iter().flatten().fold(now, Timestamp::max);
        let completed_at = match self.hook {
            HookState::Finished { at } if elapsed(at, now) < MAX_COMPLETION_AGE => {
                Some(at.max(entry.started_at.unwrap_or(at)))
            }
            HookState::Finished { .. } => Some(now),
            HookState::NotStarted | HookState::Running | HookState::BackingOff { .. } => None,
        };
        ResponderReport {
            name: self.responder.clone(),
            started_at: None,
            heartbeat_at: Some(now),
            // The API server rejects a time in the past.
            expected_at: self.expected_at.filter(|at| completed_at.is_none() && *at > now),
            completed_at,
            message: match &self.failure {
                Some(failure) if self.is_message_from_hook => format!("{failure}; now: {}", self.message),
                Some(_) | None => self.message.clone(),
            },
        }
    }

    pub(crate) fn eviction(&self) -> Option<&EvictionView> {
        self.eviction.as_ref()
    }

    /// The current status message.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Whether the hook has finished but its completion has not been stored.
    pub(crate) fn has_unreported_completion(&self) -> bool {
        let was_reported = self.last_report.as_ref().is_some_and(|last_report| last_report.completed_at.is_some());
        let entry = self.eviction.as_ref().and_then(|eviction| eviction.responder(&self.responder));
        let is_stored = was_reported || entry.is_some_and(|entry| entry.completed_at.is_some());
        matches!(self.hook, HookState::Finished { .. }) && !is_stored
    }

    /// Updates the cached Eviction; `None` if it was deleted.
    pub(crate) fn set_eviction(&mut self, eviction: Option<EvictionView>) {
        self.eviction = eviction;
    }

    pub(crate) fn on_hook_started(&mut self) {
        self.attempt += 1;
        self.hook = HookState::Running;
    }

    /// Handles a line of hook output. `expected: 10m` or `expected: TIME` sets the expected completion time; any other
    /// line becomes the status message.
    pub(crate) fn on_output(&mut self, line: &str, now: Timestamp) {
        let line = line.trim();
        match line.strip_prefix("expected:").map(str::trim).and_then(|text| parse_expected_time(text, now)) {
            Some(at) => self.expected_at = Some(at),
            None if line.is_empty() => {}
            None => {
                line.clone_into(&mut self.message);
                self.is_message_from_hook = true;
            }
        }
    }

    /// Handles the end of a hook run. `status` is how a run that is not done has ended.
    pub(crate) fn on_hook_finished(&mut self, outcome: HookOutcome, status: &str, now: Timestamp) {
        let attempt = self.attempt;
        self.failure = (outcome == HookOutcome::Failed).then(|| FailureReport { status, attempt }.message());

        if outcome == HookOutcome::Done {
            self.hook = HookState::Finished { at: now };
            if !self.is_message_from_hook {
                "done".clone_into(&mut self.message);
            }
            return;
        }

        self.hook = HookState::BackingOff { until: after(now, HOOK_BACKOFF.delay(attempt.saturating_sub(1))) };
        self.message = self.failure.clone().unwrap_or_else(|| format!("not done yet: {status} (attempt {attempt})"));
        self.is_message_from_hook = false;
    }

    /// Records that the hook was stopped because the responder is no longer active.
    pub(crate) fn on_hook_stopped(&mut self) {
        self.hook = HookState::NotStarted;
    }

    /// Records an accepted report.
    pub(crate) fn on_report_stored(&mut self, report: ResponderReport, now: Timestamp) {
        self.last_report = Some(report);
        self.reported_at.push(now);
        (self.report_failures, self.report_backoff_until) = (0, None);
    }

    /// Backs off after a failed report.
    pub(crate) fn on_report_failed(&mut self, now: Timestamp) {
        let delay = REPORT_BACKOFF.delay(self.report_failures);
        self.report_failures += 1;
        self.report_backoff_until = Some(after(now, delay));
    }
}

/// Parses a future timestamp, or a duration from now.
fn parse_expected_time(text: &str, now: Timestamp) -> Option<Timestamp> {
    let span = || humantime::parse_duration(text).ok().map(|span| after(now, span));
    text.parse::<Timestamp>().ok().or_else(span).filter(|at| *at >= now)
}

#[cfg(test)]
mod tests;
