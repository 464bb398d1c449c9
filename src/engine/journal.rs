//! The record writer: appends with compare-and-swap, and distinguishes a lost response from a lost lease.

use std::time::Duration;

use jiff::Timestamp;

use crate::core::record::journal::{Append, CompactedHistory, Entry, Record, Stage};
use crate::core::record::run::outcome::RunOutcome;
use crate::store::{RecordOwner, Store, StoreError, StoredRecord, Version};

/// The delay before retrying a write with an unknown outcome.
pub(super) const WRITE_RETRY_DELAY: Duration = Duration::from_secs(2);

/// A workload's record and the version that this process last saw.
#[derive(Clone, Debug)]
pub struct Journal {
    pub owner: RecordOwner,
    pub record: Record,
    /// The precondition for the next write.
    pub version: Version,
    /// `user@host`, the name under which this process writes.
    operator: String,
    /// A pending warning that a write removed secrets from the record.
    redaction_warning: Option<String>,
}

/// The result of an append, or of merging a polled record.
#[derive(Debug, PartialEq, Eq)]
pub enum AppendResult {
    Done,
    /// Another process wrote to the record, so this one no longer owns the workload.
    Lost,
    /// The record was deleted, usually with its workload.
    RecordDeleted,
}

impl Journal {
    /// Reads the record.
    pub async fn open(store: &impl Store, owner: RecordOwner, operator: &str) -> Result<Self, StoreError> {
        let stored = store.read(&owner).await?;
        Ok(Self::from_stored(owner, stored, operator))
    }

    /// Uses an earlier read. If that is stale, the next write detects it.
    pub(crate) fn from_stored(owner: RecordOwner, stored: StoredRecord, operator: &str) -> Self {
        let StoredRecord { record, version } = stored;
        Self { owner, record, version, operator: operator.to_owned(), redaction_warning: None }
    }

    /// Writes entries exactly once. After an unknown outcome, calls `on_retry` and retries until the outcome is known.
    pub async fn append(
        &mut self,
        store: &impl Store,
        entries: Vec<Entry>,
        at: Timestamp,
        mut on_retry: impl FnMut(&StoreError),
    ) -> Result<AppendResult, StoreError> {
        let append = Append::new(at, self.operator.clone(), entries).with_schema_for(&self.record);
        let new_run = match append.entries.first() {
            Some(Entry::RunStarted(started)) => Some((started.run, started.supersedes)),
            _ => None,
        };
        // Never write what a reader would reject.
        self.record.clone().append(append.clone()).map_err(|error| self.unreadable(error.to_string()))?;
        loop {
            // Recomputed on each attempt, so that a concurrently removed denial is not restored.
            let compacted = match new_run {
                Some((run, supersedes)) => self.compaction(run, supersedes, at),
                None => (self.needs_recreate() || self.should_redact(&append)).then(|| self.record.snapshot()),
            };
            let resolved = match store.append(&self.owner, &self.version, &append, compacted.as_ref()).await {
                Ok(version) => {
                    self.version = version;
                    if compacted.is_some() {
                        self.mark_redacted();
                    }
                    let next = std::mem::take(&mut self.record).append(append);
                    self.record = next.map_err(|e| self.unreadable(e.to_string()))?;
                    return Ok(AppendResult::Done);
                }
                Err(StoreError::Conflict { .. }) => self.resolve_conflict(store, &append).await,
                Err(error) => Err(error),
            };
            match resolved {
                Ok(Some(appended)) => return Ok(appended),
                Ok(None) => {}
                // Retrying is safe: if the write succeeded, the retry returns a conflict.
                Err(error @ StoreError::Unknown { .. }) => {
                    on_retry(&error);
                    tokio::time::sleep(WRITE_RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether this write should rewrite the record to remove secrets. Not for `Allowed` or `PersistenceCleared` during
    /// an active run, because an older version would mistake the rewrite for a takeover. Not for `SupersedeRequested`
    /// or `Persisted`, because their writers cannot show the warning.
    fn should_redact(&self, append: &Append) -> bool {
        let is_allow_or_clear =
            |entry: &Entry| matches!(entry, Entry::Allowed { .. } | Entry::Accepted { .. } | Entry::PersistenceCleared);
        let cannot_warn = |entry: &Entry| matches!(entry, Entry::SupersedeRequested { .. } | Entry::Persisted { .. });
        let entries = &append.entries;
        let may_rewrite = !entries.iter().any(cannot_warn)
            && (self.record.active().is_none() || !entries.iter().all(is_allow_or_clear));
        self.record.had_secrets && may_rewrite
    }

    fn mark_redacted(&mut self) {
        if std::mem::take(&mut self.record.had_secrets) {
            let workload = &self.owner.workload;
            self.redaction_warning = Some(format!(
                "the record of {workload} held a password or token for Prometheus, from an earlier version: it was removed; \
                 anyone who can read ConfigMaps in namespace {} could have read it, so rotate it",
                workload.namespace
            ));
        }
    }

    /// Takes the pending warning about removed secrets.
    pub(crate) fn take_redaction_warning(&mut self) -> Option<String> {
        self.redaction_warning.take()
    }

    /// The compacted history that replaces the entries when a run starts. A finished run is summarized. A superseded
    /// run is stored in full, because it has the baselines; a chain of superseded runs becomes one snapshot.
    fn compaction(&self, run: u32, supersedes: Option<u32>, at: Timestamp) -> Option<CompactedHistory> {
        if matches!(self.version, Version::Absent) {
            return None;
        }
        match self.record.active() {
            None => Some(self.record.compact(run, at)),
            Some(active) => (supersedes == Some(active.started.run)).then(|| self.record.snapshot()),
        }
    }

    /// Makes the next append recreate a deleted record from memory.
    pub(crate) fn recreate_on_next_append(&mut self) {
        self.version = Version::Absent;
    }

    /// Whether the record exists only in memory.
    fn needs_recreate(&self) -> bool {
        self.version == Version::Absent && self.record.run.is_some()
    }

    /// Merges a polled record. Changes that need no lease are accepted; any other change means a takeover.
    pub(crate) fn merge_read(&mut self, stored: StoredRecord) -> AppendResult {
        if stored.version == self.version {
            AppendResult::Done
        } else if self.was_deleted(&stored) {
            AppendResult::RecordDeleted
        } else if only_lease_free_changes(&self.record, &stored.record) {
            (self.record, self.version) = (stored.record, stored.version);
            AppendResult::Done
        } else {
            AppendResult::Lost
        }
    }

    /// Resolves a conflict. Returns `None` if there were only lease-free changes, so the write can be retried.
    async fn resolve_conflict(
        &mut self,
        store: &impl Store,
        append: &Append,
    ) -> Result<Option<AppendResult>, StoreError> {
        let stored = store.read(&self.owner).await?;
        // If the record equals the expected result, our write succeeded and its response was lost.
        let mut expected = self.record.clone().append(append.clone()).ok();
        if let Some(expected) = &mut expected {
            expected.had_secrets = stored.record.had_secrets;
        }
        if expected.as_ref() == Some(&stored.record) {
            if !stored.record.had_secrets {
                self.mark_redacted();
            }
            (self.record, self.version) = (stored.record, stored.version);
            return Ok(Some(AppendResult::Done));
        }
        // The write conflicted although the version is unchanged, so a retry would conflict again.
        if stored.version == self.version {
            return Ok(Some(AppendResult::Lost));
        }
        match self.merge_read(stored) {
            AppendResult::Done => Ok(None),
            failure => Ok(Some(failure)),
        }
    }

    /// Whether the record existed and no longer does.
    fn was_deleted(&self, stored: &StoredRecord) -> bool {
        matches!(self.version, Version::Present { .. }) && !matches!(stored.version, Version::Present { .. })
    }

    fn unreadable(&self, reason: String) -> StoreError {
        StoreError::Unreadable { what: format!("the record of {}", self.owner.workload), reason }
    }
}

/// Whether `after` differs from `before` only by writes that need no lease: a supersede request, an allowed revision or
/// a persistence update.
fn only_lease_free_changes(before: &Record, after: &Record) -> bool {
    let comparable_run = |record: &Record| {
        let mut run = record.run.clone();
        if let Some(run) = &mut run {
            run.last_entry_at = Timestamp::UNIX_EPOCH;
            if let Stage::Ended { outcome, .. } = &mut run.stage {
                *outcome = without_persistence(outcome);
            }
        }
        run
    };
    let comparable_history = |record: &Record| {
        let mut runs = record.compacted.runs.clone();
        for run in &mut runs {
            run.outcome = without_persistence(&run.outcome);
        }
        runs
    };
    let denied = &before.compacted.denied;
    let has_no_new_denials =
        after.compacted.denied.iter().all(|(revision, denial)| denied.get(revision) == Some(denial));
    has_no_new_denials
        && comparable_history(after) == comparable_history(before)
        && comparable_run(after) == comparable_run(before)
}

/// The outcome without its persistence state, which any process may update.
fn without_persistence(outcome: &RunOutcome) -> RunOutcome {
    match outcome {
        RunOutcome::ValidatedAwaitingPersistence | RunOutcome::Persisted => RunOutcome::ValidatedWithoutPersistence,
        outcome => outcome.clone(),
    }
}

#[cfg(test)]
mod tests;
