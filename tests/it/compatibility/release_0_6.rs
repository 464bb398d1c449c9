//! Reads records that version 0.6.0 has written on its sandbox.

use kapr::core::record::journal::Stage;
use kapr::core::record::run::outcome::RunOutcome;

use super::records::read;

#[test]
fn the_rollback_of_a_branch_with_two_runs_is_read_completely() {
    let record = read(include_str!("../../fixtures/0.6.0/undone-branch.json"));
    let run = record.run.unwrap();
    assert_eq!(run.started.run, 3);
    assert!(matches!(run.stage, Stage::Ended { outcome: RunOutcome::RolledBack { .. }, .. }));
}

#[test]
fn a_record_with_timelines_and_accepted_symptoms_is_read_completely() {
    let record = read(include_str!("../../fixtures/0.6.0/record.json"));
    assert_eq!(record.compacted.runs.len(), 10);
    assert_eq!(record.compacted.accepted.len(), 1);
    assert_eq!(record.run.unwrap().started.run, 12);
}
