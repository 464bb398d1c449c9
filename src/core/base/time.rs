//! Saturating time arithmetic, the connected-time clock and deadline tracking.

use std::ops::Add;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

/// How long ago `since` was; zero when it lies in the future.
pub(crate) fn elapsed(since: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(since)).unwrap_or_default()
}

/// `at` plus a duration, saturating at the maximum timestamp.
pub(crate) fn after(at: Timestamp, wait: Duration) -> Timestamp {
    SignedDuration::try_from(wait).ok().and_then(|wait| at.checked_add(wait).ok()).unwrap_or(Timestamp::MAX)
}

/// An instant in connected time: a monotonic clock that stops while the API server is unreachable or the process is
/// suspended. All run timeouts use it, so that an outage, a sleeping laptop or a clock adjustment cannot fail a pod.
///
/// Stored as nanoseconds (enough for 292 years), to keep it small and cheap to compare: each of up to 10,000 pods has
/// several.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ConnectedInstant(i64);

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

impl ConnectedInstant {
    /// The instant after this much connected time.
    pub(crate) fn after_start(connected_time: Duration) -> Self {
        Self(nanoseconds(connected_time))
    }

    /// The time from `earlier` to this instant; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// The instant `duration` earlier, which may precede the start of this process.
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanoseconds(duration)))
    }

    /// Converts to wall-clock time, given that `now` corresponds to `wall`.
    pub(crate) fn to_wall_time(self, now: Self, wall: Timestamp) -> Timestamp {
        let from_now = SignedDuration::from_nanos(self.0.saturating_sub(now.0));
        wall.checked_add(from_now).unwrap_or(Timestamp::MAX)
    }
}

impl Add<Duration> for ConnectedInstant {
    type Output = Self;

    fn add(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(nanoseconds(wait)))
    }
}

/// Checks deadlines and remembers the earliest pending one, so that no separate timer list is needed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deadlines {
    now: ConnectedInstant,
    next: Option<ConnectedInstant>,
}

impl Deadlines {
    pub(crate) const fn at(now: ConnectedInstant) -> Self {
        Self { now, next: None }
    }

    /// Whether `timeout` has elapsed since `since`.
    pub(crate) fn has_elapsed(&mut self, since: ConnectedInstant, timeout: Duration) -> bool {
        self.reached(since + timeout)
    }

    /// Whether the deadline has been reached.
    pub(crate) fn reached(&mut self, at: ConnectedInstant) -> bool {
        let reached = at <= self.now;
        if !reached {
            self.next = Some(self.next.map_or(at, |next| next.min(at)));
        }
        reached
    }

    /// The earliest checked deadline that has not been reached.
    pub(crate) const fn next(&self) -> Option<ConnectedInstant> {
        self.next
    }
}
