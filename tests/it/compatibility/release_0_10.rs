//! Reads a record that version 0.10.0 has written on its sandbox: three runs, and then `rollback --to-run 2`.

use kapr::core::record::journal::RunTask;

use super::records::read;

#[test]
fn a_return_to_an_earlier_run_is_read_completely() {
    let record = read(include_str!("../../fixtures/0.10.0/record.json"));
    assert_eq!(record.compacted.runs.len(), 3);

    let run = record.run.unwrap();
    assert!(run.is_ended());
    assert!(matches!(run.started.task, RunTask::Undo { to_run: Some(2), .. }), "{:?}", run.started.task);
}
