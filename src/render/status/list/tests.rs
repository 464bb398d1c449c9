//! Tests of the record list.

use super::*;
use crate::render::record_fixtures::{self, RecordBuilder};

fn status_row(name: &str, record: Result<Record, String>, holder: LeaseHolder) -> StatusRow {
    StatusRow {
        context: None,
        workload: WorkloadRef { name: name.into(), ..record_fixtures::reference() },
        record,
        holder,
        managed_by: None,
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
