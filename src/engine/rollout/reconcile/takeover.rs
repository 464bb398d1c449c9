//! A final read of the record and the lease, to report what happened to a run after this process lost it.

use std::time::Duration;

use crate::core::record::lease::format_holder;
use crate::core::record::run::outcome::StopReason;
use crate::engine::journal::Journal;
use crate::store::Store;

/// Timeout for the final read.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the current lease holder and the state of the run to a lost-lease stop, as far as they can be read.
pub(super) async fn with_takeover_details(stop: StopReason, store: &impl Store, journal: &Journal) -> StopReason {
    let StopReason::LostLease { mut holder, .. } = stop else { return stop };
    let read = async { tokio::join!(store.read(&journal.owner), store.read_lease(&journal.owner)) };
    let Ok((stored, lease)) = tokio::time::timeout(FINAL_READ_TIMEOUT, read).await else {
        return StopReason::LostLease { holder, takeover: None };
    };
    if let Ok(Some(current)) = lease.map(|lease| lease.and_then(|lease| lease.holder)) {
        holder = format_holder(&current);
    }
    let takeover = stored
        .ok()
        .zip(journal.record.run.as_ref())
        .and_then(|(current, known)| current.record.describe_takeover(known));
    StopReason::LostLease { holder, takeover }
}
