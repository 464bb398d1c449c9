//! Reads a record of format 12 that version 0.9.0 has written on its sandbox: the adoption of a DaemonSet.

use kapr::core::record::journal::adoption::AdoptionState;

use super::records::read;

#[test]
fn the_prepared_revision_of_a_daemon_set_is_read_completely() {
    let run = read(include_str!("../../fixtures/0.9.0/record.json")).run.unwrap();
    assert!(run.is_ended());

    let Some(AdoptionState::Finished(adoption)) = run.adoption else { panic!("the adoption has not finished") };
    let preparation = adoption.preparation.unwrap();
    assert_eq!(preparation.generation, 1);
    assert!(preparation.first_pod.is_some());
}
