//! A final read of the record and the lease, to report what happened to a run after this process lost it.

use std::time::Duration;

use super::super::journal::Journal;
use crate::core::lock::readable;
use crate::core::rollout::outcome::Stop;
use crate::store::Store;

/// Timeout for the final read.
const PATIENCE: Duration = Duration::from_secs(5);

/// Adds the current lease holder and the run's fate to a lost-lease stop, as far as they can be read.
pub(super) async fn told_anew(stop: Stop, store: &impl Store, journal: &Journal) -> Stop {
    let Stop::LostLock { mut holder, .. } = stop else { return stop };
    let read = async { tokio::join!(store.read(&journal.subject), store.read_lease(&journal.subject)) };
    let Ok((stored, lease)) = tokio::time::timeout(PATIENCE, read).await else {
        return Stop::LostLock { holder, became: None };
    };
    if let Ok(Some(now)) = lease.map(|lease| lease.and_then(|lease| lease.holder)) {
        holder = readable(&now);
    }
    let became = stored.ok().zip(journal.record.run.as_ref()).and_then(|(now, known)| now.record.became_of(known));
    Stop::LostLock { holder, became }
}
