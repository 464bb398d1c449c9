//! Reads a record that version 0.8.0 has written on its sandbox: an adoption, its rollback, and the undo of a deploy.

use kapr::core::record::journal::RunTask;

use super::records::read;

#[test]
fn the_undo_of_a_deploy_is_read_completely() {
    let run = read(include_str!("../../fixtures/0.8.0/record.json")).run.unwrap();
    assert!(matches!(run.started.task, RunTask::Undo { of_run: None, .. }));
    assert_eq!((run.started.run, run.is_ended()), (2, true));
}
