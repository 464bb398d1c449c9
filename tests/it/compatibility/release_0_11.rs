//! Reads a record that version 0.11.0 has written on its sandbox. Its last run has passed with a corrected query.

use super::records::read;

#[test]
fn a_run_with_a_corrected_query_is_read_completely() {
    let record = read(include_str!("../../fixtures/0.11.0/record.json"));
    assert_eq!(record.compacted.runs.len(), 1);

    let run = record.run.unwrap();
    assert!(run.is_ended());

    let policy = serde_json::to_string(&run.started.policy).unwrap();
    assert!(policy.contains("container_memory_working_set_bytes") && !policy.contains("absent_bytes"), "{policy}");
}
