//! Tests of the persistence state in the record.

use super::*;
use crate::core::record::journal::{Append, CompactedHistory, SCHEMA};
use crate::core::record::run::policy::Policy;
use crate::core::testing::{self, containers, run_started};

fn revision(digit: char) -> Revision {
    Revision::try_from(digit.to_string().repeat(64)).unwrap()
}

fn started(run: u32, revision_digit: char, persist: Persist) -> Entry {
    Entry::RunStarted(Box::new(RunStarted {
        run,
        revision: revision(revision_digit),
        target: containers(&[("app", "requests.cpu=250m")]),
        policy: Policy { persist, ..Policy::default() },
        ..run_started()
    }))
}

fn ended(ending: RunOutcome) -> Entry {
    Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() }
}

fn record(entries: Vec<Entry>) -> Record {
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ana@laptop".into(), entries };
    Record::replay(CompactedHistory::default(), [append]).unwrap()
}

/// Run 1 of revision `a`, which ended with its persistence pending.
fn awaiting() -> Vec<Entry> {
    let mode = Persist::AdmissionOnNextPodTemplateChange;
    vec![started(1, 'a', mode), Entry::Persisting, ended(RunOutcome::ValidatedAwaitingPersistence)]
}

fn workload(revision_annotation: Option<char>, cpu: &str) -> WorkloadView {
    let revision_annotation = revision_annotation.map(|digit| revision(digit).short().to_owned());
    WorkloadView { revision_annotation, ..testing::workload(&format!("requests.cpu={cpu}")) }
}

fn last_outcome(record: &Record) -> RunOutcome {
    record.finished().next().unwrap().1.clone()
}

#[test]
fn a_template_with_the_values_is_recorded_once() {
    let pending = record(awaiting());
    assert!(pending.compacted.persistence.as_ref().unwrap().is_pending());
    assert_eq!(pending.persisted_entry(&workload(None, "100m")), None);
    // Both the annotation and the values are required.
    assert_eq!(pending.persisted_entry(&workload(Some('a'), "100m")), None);
    assert_eq!(pending.persisted_entry(&workload(None, "250m")), None);
    let entry = pending.persisted_entry(&workload(Some('a'), "0.25")).unwrap();
    assert_eq!(entry, Entry::Persisted { revision: revision('a') });
    let persisted = record([awaiting(), vec![entry]].concat());
    assert_eq!(last_outcome(&persisted), RunOutcome::Persisted);
    assert!(!persisted.compacted.persistence.as_ref().unwrap().is_pending());
    assert_eq!(persisted.persisted_entry(&workload(Some('a'), "250m")), None);
}

#[test]
fn a_run_without_persist_is_persisted_once_the_template_has_its_values() {
    let entries = vec![started(1, 'a', Persist::None), ended(RunOutcome::ValidatedWithoutPersistence)];
    let entry = record(entries.clone()).persisted_entry(&workload(Some('a'), "250m")).unwrap();
    assert_eq!(last_outcome(&record([entries, vec![entry]].concat())), RunOutcome::Persisted);
}

#[test]
fn a_cleared_run_is_no_longer_pending() {
    let cleared = record([awaiting(), vec![Entry::PersistenceCleared]].concat());
    assert_eq!(last_outcome(&cleared), RunOutcome::ValidatedWithoutPersistence);
    assert_eq!(cleared.compacted.persistence, None);
}

#[test]
fn clearing_for_a_later_run_updates_the_earlier_outcome() {
    let later = vec![Entry::PersistenceCleared, started(2, 'b', Persist::None)];
    let later_record = record([awaiting(), later].concat());
    assert_eq!(later_record.compacted.runs[0].outcome, RunOutcome::ValidatedWithoutPersistence);
    // Nothing is recorded while a run is active.
    assert_eq!(later_record.persisted_entry(&workload(Some('a'), "250m")), None);
}

#[test]
fn only_persist_pods_overrides_new_pods() {
    assert_eq!(record(awaiting()).new_pod_overrides(), None);
    let pods = vec![started(1, 'a', Persist::Pods), Entry::Persisting, ended(RunOutcome::ValidatedAwaitingPersistence)];
    assert_eq!(record(pods).new_pod_overrides(), Some(&containers(&[("app", "requests.cpu=250m")])));
}
