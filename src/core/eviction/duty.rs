//! The state machine of `kapr respond` for one `Eviction`: when to start the hook, report status and stop.

use std::time::Duration;

use jiff::Timestamp;

use super::objects::{EvictionView, ResponderView, Turn};
use super::write::Report;
use crate::core::backoff::Backoff;
use crate::core::time::{after, elapsed};

/// The heartbeat interval that the API recommends. A responder is interrupted after 20 minutes without one.
const HEARTBEAT: Duration = Duration::from_mins(3);

/// Reports allowed per window. The API recommends one every 20 seconds on average; a burst keeps short tasks visible.
const CLOSE_REPORTS: usize = 3;
const CLOSE: Duration = Duration::from_mins(1);

const HOOK_BACKOFF: Backoff = Backoff { initial: Duration::from_secs(5), max: Duration::from_mins(3) };
const REPORT_BACKOFF: Backoff = Backoff { initial: Duration::from_millis(500), max: Duration::from_secs(20) };

/// The API server only accepts a `completionTime` within 30 seconds of its clock.
const PRESENT: Duration = Duration::from_secs(20);

/// The outcome of one hook run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    Done,
    /// Temporary failure; retry.
    Later,
    /// Permanent failure; the next responder becomes active.
    Declined,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    /// Not started by this process.
    Ahead,
    Running,
    Resting {
        until: Timestamp,
    },
    Over {
        at: Timestamp,
    },
}

/// What to do next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Next {
    Report(Report),
    /// Start the hook. `attempt` counts from 1.
    Begin {
        attempt: u32,
    },
    /// Stop the hook.
    Stop {
        why: String,
    },
    /// Wait for an event, or until this time.
    Wait {
        until: Option<Timestamp>,
    },
    /// The responder is no longer active and its hook is not running.
    Leave {
        why: String,
    },
}

/// This responder's task in one Eviction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Duty {
    responder: Box<str>,
    /// `None` once it was deleted.
    eviction: Option<EvictionView>,
    work: Work,
    attempt: u32,
    message: String,
    expected_at: Option<Timestamp>,
    /// The last report that the API server accepted.
    said: Option<Report>,
    said_at: Vec<Timestamp>,
    failures: u32,
    silent_until: Option<Timestamp>,
}

/// Whether `responder` is active in this Eviction and has not reported completion.
pub fn is_our_turn(eviction: &EvictionView, responder: &str) -> bool {
    !eviction.is_final() && active(eviction, responder).is_some_and(|mine| mine.completed_at.is_none())
}

fn active<'a>(eviction: &'a EvictionView, responder: &str) -> Option<&'a ResponderView> {
    eviction.responder(responder).filter(|mine| mine.turn == Turn::Active)
}

impl Duty {
    /// Creates the task. Work that an earlier process started is restarted.
    pub fn new(responder: &str, eviction: EvictionView) -> Self {
        let mine = eviction.responder(responder);
        let resumed = mine.is_some_and(|mine| mine.heartbeat_at.is_some());
        let message = if resumed { "begun again after an interruption" } else { "begun" };
        Self {
            responder: responder.into(),
            expected_at: mine.and_then(|mine| mine.expected_at),
            eviction: Some(eviction),
            work: Work::Ahead,
            attempt: 0,
            message: message.to_owned(),
            said: None,
            said_at: Vec::new(),
            failures: 0,
            silent_until: None,
        }
    }

    pub fn next(&self, now: Timestamp) -> Next {
        let (mine, why) = self.standing();
        let Some(mine) = mine else {
            return if self.work == Work::Running { Next::Stop { why } } else { Next::Leave { why } };
        };
        if mine.completed_at.is_some() && self.work != Work::Running {
            return Next::Wait { until: None };
        }
        if let Some(until) = self.silent_until.filter(|until| now < *until) {
            return Next::Wait { until: Some(until) };
        }
        let report = self.report(mine, now);
        let Some(said) = &self.said else { return Next::Report(report) };
        match self.work {
            Work::Over { .. } => return Next::Report(report),
            Work::Ahead => return Next::Begin { attempt: self.attempt + 1 },
            Work::Resting { until } if until <= now => return Next::Begin { attempt: self.attempt + 1 },
            Work::Resting { .. } | Work::Running => {}
        }
        let beat = after(self.said_at.last().copied().unwrap_or(now), HEARTBEAT);
        let has_changed = said.message != report.message || said.expected_at != report.expected_at;
        let close = self.said_at.len().checked_sub(CLOSE_REPORTS).map(|first| after(self.said_at[first], CLOSE));
        let report_at = if has_changed { close.map_or(now, |at| at.min(beat)) } else { beat };
        if report_at <= now {
            return Next::Report(report);
        }
        let rest = if let Work::Resting { until } = self.work { Some(until) } else { None };
        Next::Wait { until: rest.into_iter().chain([report_at]).min() }
    }

    /// Our status entry while we are active, otherwise the reason we are not.
    fn standing(&self) -> (Option<&ResponderView>, String) {
        let Some(eviction) = &self.eviction else { return (None, "the Eviction was deleted".to_owned()) };
        let turn = eviction.responder(&self.responder).map(|mine| mine.turn);
        let why = match turn {
            _ if eviction.conditions.evicted.as_ref().is_some_and(|evicted| evicted.holds) => "the pod was evicted",
            Some(Turn::Canceled) => "the eviction was withdrawn",
            Some(Turn::Interrupted) => "interrupted after missing the heartbeat deadline",
            Some(Turn::Completed) => "the responder has completed",
            Some(Turn::Active) if eviction.is_final() => "the eviction has finished",
            Some(Turn::Active) => return (active(eviction, &self.responder), String::new()),
            Some(Turn::Inactive) | None => "the responder is not active",
        };
        (None, why.to_owned())
    }

    /// Our complete status entry. Server-side apply removes omitted fields.
    fn report(&self, mine: &ResponderView, now: Timestamp) -> Report {
        // The heartbeat must not go backwards if our clock lags.
        let now = [mine.started_at, mine.heartbeat_at].into_iter().flatten().fold(now, Timestamp::max);
        let completed_at = match self.work {
            Work::Over { at } if elapsed(at, now) < PRESENT => Some(at.max(mine.started_at.unwrap_or(at))),
            Work::Over { .. } => Some(now),
            Work::Ahead | Work::Running | Work::Resting { .. } => None,
        };
        Report {
            name: self.responder.clone(),
            started_at: None,
            heartbeat_at: Some(now),
            // The API server rejects a time in the past.
            expected_at: self.expected_at.filter(|at| completed_at.is_none() && *at > now),
            completed_at,
            message: self.message.clone(),
        }
    }

    pub fn eviction(&self) -> Option<&EvictionView> {
        self.eviction.as_ref()
    }

    /// The current status message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Whether the hook has finished but its completion has not been stored.
    pub fn owes_its_end(&self) -> bool {
        let was_reported = self.said.as_ref().is_some_and(|said| said.completed_at.is_some());
        let mine = self.eviction.as_ref().and_then(|eviction| eviction.responder(&self.responder));
        let knows = was_reported || mine.is_some_and(|mine| mine.completed_at.is_some());
        matches!(self.work, Work::Over { .. }) && !knows
    }

    /// Updates the cached Eviction; `None` if it was deleted.
    pub fn seen(&mut self, eviction: Option<EvictionView>) {
        self.eviction = eviction;
    }

    pub fn begun(&mut self) {
        self.attempt += 1;
        self.work = Work::Running;
    }

    /// Handles a line of hook output. `expected: 10m` or `expected: TIME` sets the expected completion time; any other
    /// line becomes the status message.
    pub fn line(&mut self, line: &str, now: Timestamp) {
        let line = line.trim();
        match line.strip_prefix("expected:").map(str::trim).and_then(|text| expected(text, now)) {
            Some(at) => self.expected_at = Some(at),
            None if line.is_empty() => {}
            None => line.clone_into(&mut self.message),
        }
    }

    /// Handles the end of a hook run. `message` explains a failure.
    pub fn ended(&mut self, ending: Ending, message: &str, now: Timestamp) {
        self.work = match ending {
            Ending::Done | Ending::Declined => Work::Over { at: now },
            Ending::Later => {
                let rest = HOOK_BACKOFF.delay(self.attempt.saturating_sub(1));
                Work::Resting { until: after(now, rest) }
            }
        };
        if ending != Ending::Done {
            message.clone_into(&mut self.message);
        } else if self.message.starts_with("begun") {
            "done".clone_into(&mut self.message);
        }
    }

    /// Records that the hook was stopped because the responder is no longer active.
    pub fn stopped(&mut self) {
        self.work = Work::Ahead;
    }

    /// Records an accepted report.
    pub fn reported(&mut self, report: Report, now: Timestamp) {
        self.said = Some(report);
        self.said_at.push(now);
        (self.failures, self.silent_until) = (0, None);
    }

    /// Backs off after a failed report.
    pub fn unheard(&mut self, now: Timestamp) {
        let pause = REPORT_BACKOFF.delay(self.failures);
        self.failures += 1;
        self.silent_until = Some(after(now, pause));
    }
}

/// Parses a future timestamp, or a duration from now.
fn expected(text: &str, now: Timestamp) -> Option<Timestamp> {
    let span = || humantime::parse_duration(text).ok().map(|span| after(now, span));
    text.parse::<Timestamp>().ok().or_else(span).filter(|at| *at >= now)
}

#[cfg(test)]
#[path = "duty_tests.rs"]
mod tests;
