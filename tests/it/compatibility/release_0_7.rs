//! Reads records of formats 10 and 11 that version 0.7.0 has written on its sandbox.

use super::records::read;

#[test]
fn the_oom_kills_of_a_rescue_are_read_completely() {
    let record = read(include_str!("../../fixtures/0.7.0/rescue.json"));
    let rescue = record.run.unwrap().started.rescue.unwrap();
    let limits = rescue.kills.values().flatten().map(|kill| kill.limit).collect::<Vec<_>>();
    assert_eq!(limits, [200 << 20, 200 << 20]);
}

#[test]
fn a_reviewers_value_is_read_from_the_compacted_history() {
    let record = read(include_str!("../../fixtures/0.7.0/overruled.json"));
    assert!(serde_json::to_string(&record.compacted).unwrap().contains("OverruledProposal"));
    assert_eq!(record.run.unwrap().started.run, 13);
}
