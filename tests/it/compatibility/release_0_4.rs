//! Reads what version 0.4.0 has written on its sandbox: a record.

use kapr::core::record::lease::LeaseHolder;
use kapr::core::status::history::history_entries;

use super::records::read;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/0.4.0");

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{FIXTURES}/{name}")).unwrap()
}

#[test]
fn a_record_with_a_failed_trial_and_an_adopted_analysis_is_read_completely() {
    let record = read(&fixture("record.json"));
    let runs = history_entries(&record, &LeaseHolder::Vacant, jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(runs.iter().map(|run| run.state).collect::<Vec<_>>(), ["RolledBack", "Persisted"]);
    assert_eq!(record.compacted.denied.len(), 1);
}
