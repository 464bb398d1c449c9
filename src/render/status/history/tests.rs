//! Tests of the history table, the run details and the deny-list, as text and as JSON.

use rstest::rstest;

use super::*;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::status::history::history_entries;
use crate::render::record_fixtures::{self, RecordBuilder};

/// Four runs on 11 pods: failed, validated, incompletely rolled back, and active. The digit that is passed to `start`
/// becomes the first character of the run's revision.
fn record_with_every_outcome() -> RecordBuilder {
    let (mut builder, pods) = (RecordBuilder::new(), record_fixtures::pods(11));
    record_fixtures::record_failed_run(&mut builder, &pods[..2]);
    builder.advance(7200);
    builder.start(
        '3',
        record_fixtures::CPU_AND_MEMORY_TARGET,
        11,
        Some("the nightly numbers, as agreed with the shop team in the meeting"),
    );
    for (step, (from, to)) in [(0, 2), (2, 3), (3, 6), (6, 11)].into_iter().enumerate() {
        builder.step(step, &pods[from..to], to);
    }
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    builder.advance(86_400);
    builder.start('7', record_fixtures::CPU_TARGET, 11, None);
    builder.select(0, &pods[..2]);
    let cause = Cause::NotReady { pod: pods[0].name.clone(), waited: std::time::Duration::from_mins(5) };
    builder.advance(400);
    builder.write(vec![crate::core::record::journal::Entry::RollbackStarted { cause: cause.clone(), is_abort: false }]);
    builder.end(RunOutcome::RollbackIncomplete { cause }, &["payments-7d4b9c6f5-zbqdb"]);
    builder.advance(100);
    builder.start('9', record_fixtures::CPU_TARGET, 11, None);
    builder.step(0, &pods[..2], 2);
    builder
}

#[rstest]
#[case("80", false, 80)]
#[case("140", false, 140)]
#[case("wide", true, 80)]
fn tables(#[case] name: &str, #[case] wide: bool, #[case] columns: usize) {
    let builder = record_with_every_outcome();
    let now = record_fixtures::at(builder.now);
    let text = table(&history_entries(&builder.record, &record_fixtures::held_lease(), now), wide, columns, now);
    if !wide {
        record_fixtures::assert_fits(&text, columns);
    }
    insta::assert_snapshot!(format!("history_{name}"), text);
}

#[test]
fn the_runs_of_a_namespace_name_their_workload() {
    let builder = record_with_every_outcome();
    let now = record_fixtures::at(builder.now);
    let entries = history_entries(&builder.record, &record_fixtures::held_lease(), now);
    let runs = entries.into_iter().rev().map(|entry| (record_fixtures::reference(), entry)).collect::<Vec<_>>();
    let text = table_of_all(&runs, false, false, 80, now);
    record_fixtures::assert_fits(&text, 80);
    insta::assert_snapshot!("history_all_80", text);
}

#[rstest]
#[case("failed", 0)]
#[case("validated", 1)]
#[case("incomplete", 2)]
#[case("going_on", 3)]
fn details(#[case] name: &str, #[case] run_index: usize) {
    let builder = record_with_every_outcome();
    let now = record_fixtures::at(builder.now);
    let entries = history_entries(&builder.record, &record_fixtures::held_lease(), now);
    let text = detail(&record_fixtures::reference(), &entries[run_index], &builder.record, false, 80, now);
    record_fixtures::assert_fits(&text, 80);
    insta::assert_snapshot!(format!("history_run_{name}"), text);
}

#[test]
fn every_takeover_is_listed() {
    let mut builder = record_with_every_outcome();
    // Ana started the run. A resume counts as a takeover only if the user changes.
    for by in ["ana@laptop", "bob@desk", "bob@desk", "ana@laptop"] {
        builder.advance(60);
        builder.write_as(by, vec![crate::core::record::journal::Entry::Resumed]);
    }
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    builder.advance(60);
    let cause = Cause::Requested { by: "root@vm".into() };
    builder.write_as("root@vm", vec![crate::core::record::journal::Entry::RollbackStarted { cause, is_abort: false }]);
    let now = record_fixtures::at(builder.now);
    let entries = history_entries(&builder.record, &record_fixtures::held_lease(), now);
    let text = detail(&record_fixtures::reference(), &entries[3], &builder.record, false, 80, now);
    let at = |seconds_ago: u64| text::time(record_fixtures::at(builder.now - seconds_ago));
    let takeovers = [("bob@desk", 180), ("ana@laptop", 60), ("root@vm", 0)]
        .map(|(by, seconds_ago)| format!("{by}, {}", at(seconds_ago)));
    let lines = text.lines().skip_while(|line| !line.starts_with("taken over")).take(4).collect::<Vec<_>>();
    for (line, takeover) in lines.iter().zip(&takeovers) {
        assert!(line.ends_with(takeover), "{line:?} should end with {takeover:?}\n{text}");
    }
    assert!(lines[3].starts_with("origin"), "{text}");
}

#[test]
fn the_deny_list() {
    let builder = record_with_every_outcome();
    let text = denied_table(&builder.record, false, 80, record_fixtures::at(builder.now));
    record_fixtures::assert_fits(&text, 80);
    insta::assert_snapshot!("denied_80", text);
    let json = denied_json(&record_fixtures::reference(), &builder.record, &Liftable::default());
    assert_eq!(json["items"][0]["cause"]["reason"], "Infeasible");
}

#[test]
fn an_active_run_has_no_ending_in_json() {
    let builder = record_with_every_outcome();
    let now = record_fixtures::at(builder.now);
    let json = json(
        None,
        &record_fixtures::reference(),
        &history_entries(&builder.record, &record_fixtures::held_lease(), now),
        &builder.record,
    );
    let runs = json["runs"].as_array().unwrap();
    assert_eq!(runs.len(), 4);
    assert_eq!(runs[0]["denied"], true);
    assert_eq!((&runs[3]["ending"], &runs[3]["state"]), (&Value::Null, &"Stepping".into()));
}
