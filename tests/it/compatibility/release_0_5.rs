//! Reads a record that version 0.5.0 has written on its sandbox.

use kapr::core::record::lease::LeaseHolder;
use kapr::core::status::history::history_entries;

use super::records::read;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/0.5.0");

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{FIXTURES}/{name}")).unwrap()
}

#[test]
fn a_record_with_runs_from_a_branch_a_rollback_and_an_allow_is_read_completely() {
    let record = read(&fixture("record.json"));
    let runs = history_entries(&record, &LeaseHolder::Vacant, jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(
        runs.iter().map(|run| run.state).collect::<Vec<_>>(),
        ["RolledBack", "RolledBack", "ValidatedWithoutPersistence", "RolledBack"]
    );
    assert_eq!(record.compacted.denied.len(), 1);
    assert_eq!(record.compacted.allowed_runs, [4].into());
}
