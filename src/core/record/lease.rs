//! Lease liveness, decided without comparing the clocks of two machines.
//!
//! As in client-go's leader election, a holder is alive if its lease changes while it is observed, and dead if the
//! lease is unchanged for its whole duration on the local monotonic clock. It is also dead if the API server's own clock
//! shows no write for two durations. The lease only tracks liveness: the record's compare-and-swap fences a stale holder.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::elapsed;

/// How long a lease may go unrenewed before another process may acquire it.
pub(crate) const LEASE_DURATION: Duration = Duration::from_mins(1);

/// Cap on the duration that a lease may claim. kapr itself never writes more than a minute.
pub(crate) const MAX_LEASE_DURATION: Duration = Duration::from_mins(5);

pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(15);

/// A holder starts no new work after this long without a renewal: two thirds of the duration.
pub(crate) const RENEW_DEADLINE: Duration = Duration::from_secs(40);

/// A lease as it was last read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseView {
    /// `user@host:pid:uuid`; `None` when it was released.
    pub holder: Option<String>,
    /// The resourceVersion: changes with every renewal.
    pub version: String,
    pub duration: Duration,
    /// `acquireTime`, by the holder's clock. For display only.
    pub acquired_at: Option<Timestamp>,
    /// `renewTime`, by the holder's clock. For display only.
    pub renewed_at: Option<Timestamp>,
    /// From the API server's stamp of the last write to its answer. `None` if either time is missing.
    pub idle_time: Option<Duration>,
}

impl LeaseView {
    /// The acquire time, formatted for display.
    pub fn since(&self) -> Option<String> {
        self.acquired_at.map(|at| at.strftime("%Y-%m-%d %H:%M:%SZ").to_string())
    }

    /// The time since the last renewal, if it exceeds the lease duration. It compares clocks, so it is for display
    /// only.
    pub(crate) fn expired_age(&self, now: Timestamp) -> Option<Duration> {
        self.renewed_at.map(|at| elapsed(at, now)).filter(|age| *age > self.duration)
    }

    /// `last seen 3h 5m ago`, for a holder that may have died.
    pub(crate) fn last_seen(&self, now: Timestamp) -> Option<String> {
        let round_up_to_minute = |age: Duration| Duration::from_secs(age.as_secs().next_multiple_of(60));
        self.expired_age(now)
            .map(|age| format!("last seen {} ago", humantime::format_duration(round_up_to_minute(age))))
    }
}

/// The observed liveness of a lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LeaseLiveness {
    /// Not held: acquire it.
    Free,
    /// Held, with no renewal observed yet. It becomes stale unless it is renewed within `left`.
    Watching { left: Duration },
    /// Renewed while observed: the holder is alive.
    Alive,
    /// Unchanged for its whole duration: acquire it.
    Stale,
}

/// Determines liveness by comparing each read of a lease with the first one.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseWatch {
    /// The lease's resourceVersion at the first read, and the time of that read.
    first_read: Option<(String, Duration)>,
}

impl LeaseWatch {
    /// `at` is the time of the read on a local monotonic clock.
    pub(crate) fn observe(&mut self, lease: Option<&LeaseView>, at: Duration) -> LeaseLiveness {
        let Some(lease) = lease.filter(|lease| lease.holder.is_some()) else { return LeaseLiveness::Free };
        let duration = lease.duration.min(MAX_LEASE_DURATION);
        match &self.first_read {
            // The second duration covers the skew between API servers.
            None if lease.idle_time > Some(duration.max(LEASE_DURATION) * 2) => LeaseLiveness::Stale,
            None => {
                self.first_read = Some((lease.version.clone(), at));
                LeaseLiveness::Watching { left: duration }
            }
            Some((version, _)) if *version != lease.version => LeaseLiveness::Alive,
            Some((_, since)) => {
                let unchanged_for = at.saturating_sub(*since);
                if unchanged_for >= duration {
                    LeaseLiveness::Stale
                } else {
                    LeaseLiveness::Watching { left: duration.saturating_sub(unchanged_for) }
                }
            }
        }
    }
}

/// Formats `user@host:pid:uuid` as `user@host (pid 4711)`.
pub(crate) fn format_holder(holder: &str) -> String {
    split_identity(holder).map_or_else(|| holder.to_owned(), |(operator, pid)| format!("{operator} (pid {pid})"))
}

/// The holder's `user@host`, which is the operator name in the record.
pub(crate) fn operator_of(holder: &str) -> &str {
    split_identity(holder).map_or(holder, |(operator, _)| operator)
}

/// Splits off `user@host` and the pid. The user name may contain colons.
fn split_identity(holder: &str) -> Option<(&str, &str)> {
    let (process, _uuid) = holder.rsplit_once(':')?;
    process.rsplit_once(':')
}

/// The holder of a workload's lease.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaseHolder {
    Vacant,
    /// `expired_age` is set if the last renewal is older than the lease duration by the local clock. The holder may have
    /// died.
    Held {
        identity: String,
        since: Option<Timestamp>,
        renewed: Option<Timestamp>,
        expired_age: Option<Duration>,
    },
    /// The lease could not be read.
    Unknown(String),
}

impl LeaseHolder {
    pub fn of(lease: Option<LeaseView>, now: Timestamp) -> Self {
        let expired_age = lease.as_ref().and_then(|lease| lease.expired_age(now));
        let Some(LeaseView { holder: Some(identity), acquired_at, renewed_at, .. }) = lease else {
            return Self::Vacant;
        };
        Self::Held { identity, since: acquired_at, renewed: renewed_at, expired_age }
    }

    /// Whether the holder appears to be alive.
    pub(crate) const fn is_alive(&self) -> bool {
        matches!(self, Self::Held { expired_age: None, .. })
    }

    /// Whether the holder appears to be alive, or the lease is unreadable.
    pub(crate) const fn may_be_alive(&self) -> bool {
        matches!(self, Self::Held { expired_age: None, .. } | Self::Unknown(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(holder: Option<&str>, version: &str) -> LeaseView {
        LeaseView {
            holder: holder.map(str::to_owned),
            version: version.to_owned(),
            duration: LEASE_DURATION,
            acquired_at: None,
            renewed_at: None,
            idle_time: None,
        }
    }

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn no_lease_and_a_released_one_are_free() {
        assert_eq!(LeaseWatch::default().observe(None, SECOND), LeaseLiveness::Free);
        assert_eq!(LeaseWatch::default().observe(Some(&lease(None, "1")), SECOND), LeaseLiveness::Free);
    }

    #[test]
    fn a_renewal_shows_that_the_holder_is_alive() {
        let mut watch = LeaseWatch::default();
        assert_eq!(
            watch.observe(Some(&lease(Some("a"), "1")), SECOND),
            LeaseLiveness::Watching { left: LEASE_DURATION }
        );
        assert_eq!(watch.observe(Some(&lease(Some("a"), "2")), 16 * SECOND), LeaseLiveness::Alive);
    }

    #[test]
    fn a_lease_is_stale_after_exactly_its_duration() {
        let mut watch = LeaseWatch::default();
        let held = lease(Some("a"), "1");
        assert_eq!(watch.observe(Some(&held), SECOND), LeaseLiveness::Watching { left: LEASE_DURATION });
        assert_eq!(watch.observe(Some(&held), 60 * SECOND), LeaseLiveness::Watching { left: SECOND });
        assert_eq!(watch.observe(Some(&held), 61 * SECOND), LeaseLiveness::Stale);
    }

    #[test]
    fn only_the_clock_of_the_server_shows_a_long_dead_holder() {
        let observe = |lease| LeaseWatch::default().observe(Some(&lease), SECOND);
        let with_slow_clock = LeaseView { renewed_at: Some(Timestamp::UNIX_EPOCH), ..lease(Some("a"), "1") };
        let idle_for = |seconds| LeaseView { idle_time: Some(seconds * SECOND), ..with_slow_clock.clone() };

        assert_eq!(observe(idle_for(121)), LeaseLiveness::Stale);
        assert_eq!(observe(idle_for(120)), LeaseLiveness::Watching { left: LEASE_DURATION });
        assert_eq!(observe(with_slow_clock), LeaseLiveness::Watching { left: LEASE_DURATION });
    }

    #[test]
    fn holder_identities_are_formatted() {
        assert_eq!(format_holder("ann@laptop:4711:0f1e"), "ann@laptop (pid 4711)");
        assert_eq!(operator_of("ann@laptop:4711:0f1e"), "ann@laptop");
        assert_eq!((format_holder("odd").as_str(), operator_of("odd")), ("odd", "odd"));
    }
}
