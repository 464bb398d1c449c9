//! Tests of the record list.

use super::*;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::journal::Entry;
use crate::core::rollout::control::tests::record;
use crate::render::record_fixtures::{self, RecordBuilder};

fn status_row(name: &str, record: Result<Record, String>, holder: LeaseHolder) -> StatusRow {
    StatusRow {
        context: None,
        workload: WorkloadRef { name: name.into(), ..record_fixtures::reference() },
        record,
        holder,
        uid: String::new(),
        next: None,
        final_check: None,
        follow_up: None,
    }
}

#[test]
fn every_record_has_a_row() {
    let (active, _) = record_fixtures::record_with_deferred_pod(500, record_fixtures::CPU_TARGET);
    let mut failed = RecordBuilder::new();
    record_fixtures::record_failed_run(&mut failed, &record_fixtures::pods(2));
    let now = record_fixtures::at(active.now);
    let rows = [
        status_row("payments", Ok(active.record), record_fixtures::held_lease()),
        status_row("front", Ok(failed.record), LeaseHolder::Vacant),
        status_row("cart", Err("invalid gzip header\x1b[2J".into()), LeaseHolder::Vacant),
        status_row("fresh", Ok(Record::default()), LeaseHolder::Vacant),
    ];
    let (one_namespace, all_namespaces) = (table(&rows, false, false, 80, now), table(&rows, true, false, 80, now));
    record_fixtures::assert_fits(&one_namespace, 80);
    record_fixtures::assert_fits(&all_namespaces, 80);
    insta::assert_snapshot!("status_list_80", one_namespace);
    insta::assert_snapshot!("status_list_all_80", all_namespaces);
    insta::assert_snapshot!("status_list_wide", table(&rows, true, true, 80, now));
    let json = json(&rows);
    assert_eq!(json["items"][0]["run"]["state"], "Stepping");
    assert_eq!(json["items"][2]["unreadable"], "invalid gzip header\u{1b}[2J");
}

#[rstest::rstest]
#[case::healthy(3, None, "Persisted 10% 3/3")]
#[case::overwritten(0, Some(Problem::TemplateLacksValues), "Overwritten 10% 0/3")]
#[case::partly_lost(2, Some(Problem::LacksValues { pods: Vec::new() }), "PartlyLost 10% 2/3")]
#[case::crashed(3, Some(Problem::Crashed { pods: vec![UnhealthyPod { pod: "web-0".into(), container: "app".into(), reason: "OOMKilled", needs_more_memory: false }] }), "OOMKilled 10% 3/3")]
fn a_row_shows_the_present(#[case] with_values: usize, #[case] problem: Option<Problem>, #[case] expected: &str) {
    let ended = Entry::Ended { ending: RunOutcome::Persisted, not_restored: Vec::new(), preempted: Vec::new() };
    let final_check = Some(FinalCheck::Read { pods: 3, with_values, problems: Vec::from_iter(problem) });
    let status = StatusRow { final_check, ..status_row("web", Ok(record(vec![ended])), LeaseHolder::Vacant) };
    assert_eq!(row(&status, false, false, Timestamp::UNIX_EPOCH)[3..6].join(" "), expected);
}
