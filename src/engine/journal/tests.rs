//! Tests of concurrent writes to one record.

use std::sync::Mutex;

use super::*;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::journal::RunStarted;
use crate::core::record::lease::LeaseView;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::testing::run_started;
use crate::store::LeaseClaim;

/// One record in memory and its number of writes, which is the version for compare-and-swap.
#[derive(Default)]
struct FakeRecordStore(Mutex<(Record, u32)>);

impl FakeRecordStore {
    fn version(writes: u32) -> Version {
        if writes == 0 {
            return Version::Absent;
        }
        let keys = (1..=writes).map(|n| n.to_string()).collect();
        Version::Present { resource_version: writes.to_string(), keys }
    }
}

#[expect(clippy::unused_async_trait_impl, reason = "the fake acts when it is polled, like the real store")]
impl Store for FakeRecordStore {
    async fn read(&self, _: &RecordOwner) -> Result<StoredRecord, StoreError> {
        let (record, writes) = self.0.lock().unwrap().clone();
        Ok(StoredRecord { record, version: Self::version(writes) })
    }

    async fn append(
        &self,
        _: &RecordOwner,
        version: &Version,
        append: &Append,
        compacted: Option<&CompactedHistory>,
    ) -> Result<Version, StoreError> {
        let mut stored = self.0.lock().unwrap();
        let (record, writes) = stored.clone();
        if *version != Self::version(writes) {
            return Err(StoreError::Conflict { reason: "the record was modified concurrently".to_owned() });
        }
        let base = compacted.map_or(record, |history| Record::replay(history.clone(), []).unwrap());
        *stored = (base.append(append.clone()).unwrap(), writes + 1);
        Ok(Self::version(writes + 1))
    }

    async fn read_lease(&self, _: &RecordOwner) -> Result<Option<LeaseView>, StoreError> {
        Ok(None)
    }

    async fn acquire_lease(&self, _: &RecordOwner, _: LeaseClaim<'_>, _: &str) -> Result<String, StoreError> {
        Ok(String::new())
    }

    async fn release_lease(&self, _: &RecordOwner, _: &str) -> Result<(), StoreError> {
        Ok(())
    }

    async fn list(&self, _: Option<&str>) -> Result<Vec<(RecordOwner, Result<StoredRecord, StoreError>)>, StoreError> {
        Ok(Vec::new())
    }
}

fn subject() -> RecordOwner {
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    RecordOwner { workload, uid: "uid".into() }
}

fn revision(digit: char) -> Revision {
    Revision::try_from(digit.to_string().repeat(64)).unwrap()
}

fn started(run: u32, revision_digit: char) -> Entry {
    Entry::RunStarted(Box::new(RunStarted {
        run,
        revision: revision(revision_digit),
        workload_uid: "uid".into(),
        ..run_started()
    }))
}

fn denied_and_rolled_back(revision_digit: char) -> Vec<Entry> {
    let cause = Cause::Infeasible { pod: "web-0".into(), message: "too large".into() };
    vec![
        Entry::Denied { revision: revision(revision_digit), cause: cause.clone() },
        Entry::Ended { ending: RunOutcome::RolledBack { cause }, not_restored: Vec::new(), preempted: Vec::new() },
    ]
}

async fn write(journal: &mut Journal, store: &FakeRecordStore, entries: Vec<Entry>) -> AppendResult {
    journal.append(store, entries, Timestamp::UNIX_EPOCH, |_| {}).await.unwrap()
}

/// A record with revision `a` denied, opened by the lease holder and by another process.
async fn two_journals(store: &FakeRecordStore) -> (Journal, Journal) {
    let mut holder = Journal::open(store, subject(), "ana@laptop").await.unwrap();
    assert_eq!(write(&mut holder, store, vec![started(1, 'a')]).await, AppendResult::Done);
    assert_eq!(write(&mut holder, store, denied_and_rolled_back('a')).await, AppendResult::Done);
    let other = Journal::open(store, subject(), "bo@desk").await.unwrap();
    (holder, other)
}

#[tokio::test]
async fn a_concurrent_allow_does_not_stop_a_run() {
    let store = FakeRecordStore::default();
    let (mut holder, _) = two_journals(&store).await;
    assert_eq!(write(&mut holder, &store, vec![started(2, 'b')]).await, AppendResult::Done);
    let mut other = Journal::open(&store, subject(), "bo@desk").await.unwrap();
    assert_eq!(
        write(&mut other, &store, vec![Entry::Allowed { revision: revision('a'), amounts: None }]).await,
        AppendResult::Done
    );

    let stored = store.read(&subject()).await.unwrap();
    assert_eq!(holder.clone().merge_read(stored), AppendResult::Done);
    assert_eq!(write(&mut holder, &store, vec![Entry::Passed { step: 0, throttling: None }]).await, AppendResult::Done);
    assert!(holder.record.denial(&revision('a')).is_none());
    assert_eq!(holder.record, store.read(&subject()).await.unwrap().record);
}

#[tokio::test]
async fn compaction_does_not_restore_a_concurrently_removed_denial() {
    let store = FakeRecordStore::default();
    let (mut holder, mut other) = two_journals(&store).await;
    assert_eq!(
        write(&mut other, &store, vec![Entry::Allowed { revision: revision('a'), amounts: None }]).await,
        AppendResult::Done
    );
    assert_eq!(write(&mut holder, &store, vec![started(2, 'a')]).await, AppendResult::Done);
    assert!(store.read(&subject()).await.unwrap().record.denial(&revision('a')).is_none());
}

#[tokio::test]
async fn a_concurrent_run_is_a_takeover() {
    let store = FakeRecordStore::default();
    let (mut holder, mut other) = two_journals(&store).await;
    assert_eq!(write(&mut other, &store, vec![started(2, 'b')]).await, AppendResult::Done);
    assert_eq!(write(&mut holder, &store, vec![started(2, 'c')]).await, AppendResult::Lost);
    let stored = store.read(&subject()).await.unwrap();
    assert_eq!(holder.merge_read(stored), AppendResult::Lost);
}

#[tokio::test]
async fn the_lease_holder_removes_old_secrets_and_warns_once() {
    let store = FakeRecordStore::default();
    let mut first = Journal::open(&store, subject(), "ana@laptop").await.unwrap();
    assert_eq!(write(&mut first, &store, vec![started(1, 'a')]).await, AppendResult::Done);
    store.0.lock().unwrap().0.had_secrets = true;

    // An older version driving the run would mistake a rewrite for a takeover.
    let mut concurrent = Journal::open(&store, subject(), "bo@desk").await.unwrap();
    assert_eq!(
        write(&mut concurrent, &store, vec![Entry::Allowed { revision: revision('b'), amounts: None }]).await,
        AppendResult::Done
    );
    assert_eq!((concurrent.take_redaction_warning(), store.0.lock().unwrap().0.had_secrets), (None, true));

    let mut next = Journal::open(&store, subject(), "bo@desk").await.unwrap();
    assert_eq!(write(&mut next, &store, vec![Entry::Resumed]).await, AppendResult::Done);
    let warning = next.take_redaction_warning().unwrap();
    assert!(warning.starts_with("the record of deployment/web held a password or token for Prometheus"), "{warning}");
    assert_eq!((next.take_redaction_warning(), store.0.lock().unwrap().0.had_secrets), (None, false));
    assert_eq!(write(&mut next, &store, vec![Entry::Passed { step: 0, throttling: None }]).await, AppendResult::Done);
    assert_eq!(next.take_redaction_warning(), None);
    assert_eq!(next.record, store.read(&subject()).await.unwrap().record);
}
