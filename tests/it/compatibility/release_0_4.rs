//! Reads what version 0.4.0 has written on its sandbox: a record, a recommendation file and commit messages.

use kapr::core::record::lease::LeaseHolder;
use kapr::core::status::history::history_entries;

use super::records::read;
use crate::binary::repository::Shop;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/0.4.0");

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{FIXTURES}/{name}")).unwrap()
}

#[test]
fn a_record_with_a_failed_trial_and_an_adopted_analysis_is_read_completely() {
    let record = read(&fixture("record.json"));
    let runs = history_entries(&record, &LeaseHolder::Vacant, jiff::Timestamp::UNIX_EPOCH);
    assert_eq!(runs.iter().map(|run| run.state).collect::<Vec<_>>(), ["RolledBack", "Persisted"]);
    assert_eq!(record.compacted.denied.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn its_recommendations_have_the_same_revisions() {
    let revisions = Shop::start().await.kapr(&format!("revision -f {FIXTURES}/recommendations.yaml"), 0);
    let short = revisions.split(' ').step_by(3).collect::<Vec<_>>();
    assert_eq!(short, ["305d2c3ff7", "b574a55cbe", "8171452e1e"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_markers_of_its_commits_are_read() {
    let shop = Shop::start().await;
    shop.roll_out("50m");
    shop.comment(&fixture("validated.txt"));
    assert!(shop.kapr("commit --yes", 0).contains("the values of run 1 were committed"));
    shop.edit("50m", "By hand");
    shop.kapr("rollback deployment/web --yes", 0);
    shop.comment(&fixture("undone.txt"));
    assert!(shop.kapr("commit --yes", 0).contains("the values from before run 1 were committed"));
}
