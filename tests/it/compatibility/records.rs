//! Reads records of formats 1 to 4, as the binary of commit `b6f6671` wrote them, and one of format 15. Each fixture
//! holds the decompressed values of one ConfigMap.

use std::collections::BTreeMap;

use kapr::core::record::journal::{Append, CompactedHistory, Record};
use kapr::core::record::lease::LeaseHolder;
use kapr::core::status::history::history_entries;
use rstest::rstest;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Parses a stored value, and checks that writing it back loses and adds nothing.
pub(super) fn round_trip<T: Serialize + DeserializeOwned>(stored: &Value) -> T {
    let parsed = T::deserialize(stored).unwrap();
    assert_eq!(&serde_json::to_value(&parsed).unwrap(), stored);
    parsed
}

/// Fails if a field is lost.
pub(super) fn read(text: &str) -> Record {
    let mut data = serde_json::from_str::<BTreeMap<String, Value>>(text).unwrap();
    let compacted = data.remove("folded").as_ref().map_or_default(round_trip::<CompactedHistory>);
    Record::replay(compacted, data.values().map(round_trip::<Append>).collect::<Vec<_>>()).unwrap()
}

#[rstest]
#[case(1, &["RolledBack", "ValidatedWithoutPersistence", "Superseded", "ValidatedWithoutPersistence"], 1)]
#[case(2, &["Aborted"], 0)]
#[case(3, &["RolledBack"], 0)]
#[case(4, &["ValidatedWithoutPersistence"], 0)]
#[case(15, &["ValidatedWithoutPersistence"], 0)]
fn a_stored_record_is_read_completely(#[case] format: u32, #[case] outcomes: &[&str], #[case] denied: usize) {
    let text = std::fs::read_to_string(format!("tests/fixtures/records/format-{format}.json")).unwrap();
    let mut data = serde_json::from_str::<BTreeMap<String, Value>>(&text).unwrap();
    let compacted = data.remove("folded").as_ref().map_or_default(round_trip::<CompactedHistory>);
    let appends = data.values().map(round_trip::<Append>).collect::<Vec<_>>();
    // Writing the same entries again must select the same format.
    let rewritten = appends.iter().map(|append| Append::new(append.at, append.by.clone(), append.entries.clone()));
    assert_eq!(rewritten.map(|append| append.schema).max(), Some(format));

    let record = Record::replay(compacted, appends).unwrap();
    let runs = history_entries(&record, &LeaseHolder::Vacant, jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(runs.iter().map(|run| run.state).collect::<Vec<_>>(), outcomes);
    assert_eq!(record.compacted.denied.len(), denied);
}
