//! Reads a record that version 0.5.0 has written on its sandbox.

use std::collections::BTreeMap;

use kapr::core::record::journal::{Append, CompactedHistory, Record};
use kapr::core::record::lease::LeaseHolder;
use kapr::core::status::history::history_entries;
use serde_json::Value;

use super::records::round_trip;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/0.5.0");

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{FIXTURES}/{name}")).unwrap()
}

#[test]
fn a_record_with_runs_from_a_branch_a_rollback_and_an_allow_is_read_completely() {
    let mut data = serde_json::from_str::<BTreeMap<String, Value>>(&fixture("record.json")).unwrap();
    let compacted = round_trip::<CompactedHistory>(&data.remove("folded").unwrap());
    let record = Record::replay(compacted, data.values().map(round_trip::<Append>).collect::<Vec<_>>()).unwrap();
    let runs = history_entries(&record, &LeaseHolder::Vacant, jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(
        runs.iter().map(|run| run.state).collect::<Vec<_>>(),
        ["RolledBack", "RolledBack", "ValidatedWithoutPersistence", "RolledBack"]
    );
    assert_eq!(record.compacted.denied.len(), 1);
    assert_eq!(record.compacted.allowed_runs, [4].into());
}
