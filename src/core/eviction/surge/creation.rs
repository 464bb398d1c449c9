//! Whether to go on waiting for a replacement that the ReplicaSet has not created.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::base::time::{after, elapsed};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// For a quota to notice that a pod is gone.
const QUOTA_GRACE: Duration = Duration::from_secs(15);

/// Parts of the API server's messages that tell of an outage, and not of a refusal.
const PASSING_FAILURES: [&str; 5] =
    ["Internal error", "Timeout", "timed out", "status unknown for quota", "Operation cannot be fulfilled"];
const OUTAGE_GRACE: Duration = Duration::from_secs(30);

/// The extra pods of the command's other moves in the namespace. They use the same quota.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ExtraPods {
    Never,
    Earlier,
    Now,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CreationWatch {
    pub next_check: Option<Timestamp>,
    awaits_quota_until: Option<Timestamp>,
}

impl CreationWatch {
    /// Whether to ask the ReplicaSet now why the replacement is missing.
    pub(super) fn is_due(&mut self, now: Timestamp) -> bool {
        let is_due = self.next_check.is_some_and(|at| at <= now);
        if is_due || self.next_check.is_none() {
            self.next_check = Some(after(now, CHECK_INTERVAL));
        }
        is_due
    }

    /// `since` is the start of the move. The ReplicaSet's backoff is about as long as it has been failing.
    pub(super) fn is_final(&mut self, failure: &str, others: ExtraPods, since: Timestamp, now: Timestamp) -> bool {
        if !failure.contains("exceeded quota") {
            let may_pass = PASSING_FAILURES.iter().any(|text| failure.contains(text));
            return !may_pass || elapsed(since, now) >= OUTAGE_GRACE;
        }
        if others == ExtraPods::Now || (others == ExtraPods::Earlier && self.awaits_quota_until.is_none()) {
            self.awaits_quota_until = Some(after(now, elapsed(since, now) + QUOTA_GRACE));
        }
        self.awaits_quota_until.is_none_or(|until| until <= now)
    }
}
