//! Tests of the status view with 11 and 500 pods.

use rstest::rstest;

use serde_json::json;

use super::*;
use crate::core::record::journal::{Entry, Record};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::render::record_fixtures::{self, RecordBuilder};
use crate::render::status::json as status_json;

fn show(status: &Status, now: Timestamp, wide: bool, columns: usize) -> String {
    table(
        &StatusView { follow_up: None, context: Some("kind-shop"), status, now, flags: &ConnectionFlags::default() },
        wide,
        columns,
    )
}

#[rstest]
#[case("one_11x80", 11, record_fixtures::CPU_TARGET, false, 80)]
#[case("one_500x80", 500, record_fixtures::CPU_TARGET, false, 80)]
#[case("two_11x80", 11, record_fixtures::CPU_AND_MEMORY_TARGET, false, 80)]
#[case("two_11x140", 11, record_fixtures::CPU_AND_MEMORY_TARGET, false, 140)]
#[case("two_11_wide", 11, record_fixtures::CPU_AND_MEMORY_TARGET, true, 80)]
fn an_active_run(
    #[case] name: &str,
    #[case] pods: usize,
    #[case] target: &[(&str, &str)],
    #[case] wide: bool,
    #[case] columns: usize,
) {
    let (builder, pods) = record_fixtures::record_with_deferred_pod(pods, target);
    let now = record_fixtures::at(builder.now);
    let status = record_fixtures::build_status(builder.record, pods, record_fixtures::held_lease(), now);
    let text = show(&status, now, wide, columns);
    if !wide {
        record_fixtures::assert_fits(&text, columns);
    }
    insta::assert_snapshot!(format!("status_{name}"), text);
}

#[test]
fn an_interrupted_run_suggests_next_commands() {
    let (mut builder, pods) = record_fixtures::record_with_deferred_pod(11, record_fixtures::CPU_TARGET);
    builder.write(vec![Entry::Stopped(StopReason::Interrupted { signal: 2 })]);
    let now = record_fixtures::at(builder.now + 300);
    let status = record_fixtures::build_status(builder.record, pods, LeaseHolder::Vacant, now);
    insta::assert_snapshot!("status_interrupted", show(&status, now, false, 80));
}

#[test]
fn a_validated_run_is_shown_as_not_persisted() {
    let (mut builder, mut pods) = (RecordBuilder::new(), record_fixtures::pods(3));
    builder.start('3', record_fixtures::CPU_AND_MEMORY_TARGET, 3, None);
    builder.step(0, &pods, 3);
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    for pod in &mut pods[..2] {
        record_fixtures::bring_to_target(pod, record_fixtures::CPU_AND_MEMORY_TARGET);
    }
    // One pod has since been replaced from the template.
    pods[2].uid = crate::core::model::pod::PodUid::new("another");
    let now = record_fixtures::at(builder.now + 3600);
    let status = record_fixtures::build_status(builder.record, pods, LeaseHolder::Vacant, now);
    insta::assert_snapshot!("status_validated", show(&status, now, false, 80));
}

/// An earlier run's values can be persisted only once the last run is fully rolled back.
#[test]
fn an_incomplete_rollback_suggests_rollback_instead_of_adopt() {
    let cause = || Cause::Requested { by: "ana@laptop".into() };
    let next_subcommands_after = |outcome: RunOutcome| {
        let (mut builder, mut pods) = (RecordBuilder::new(), record_fixtures::pods(3));
        builder.start('3', record_fixtures::CPU_AND_MEMORY_TARGET, 3, None);
        builder.step(0, &pods, 3);
        builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
        for pod in &mut pods {
            record_fixtures::bring_to_target(pod, record_fixtures::CPU_AND_MEMORY_TARGET);
        }
        let higher = &[("app", "requests.cpu=30m")];
        builder.start('4', higher, 3, None);
        builder.select(0, &pods);
        if matches!(outcome, RunOutcome::RollbackIncomplete { .. }) {
            record_fixtures::bring_to_target(&mut pods[0], higher);
        }
        builder.write(vec![Entry::RollbackStarted { cause: cause(), is_abort: false }]);
        builder.end(outcome, &[]);
        let status =
            record_fixtures::build_status(builder.record, pods, LeaseHolder::Vacant, record_fixtures::at(builder.now));
        status.next_commands().into_iter().map(|command| command.verb.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(next_subcommands_after(RunOutcome::RolledBack { cause: cause() }), ["adopt"]);
    assert_eq!(next_subcommands_after(RunOutcome::RollbackIncomplete { cause: cause() }), ["rollback"]);
}

#[test]
fn drift_is_shown_without_a_record() {
    let mut pods = record_fixtures::pods(3);
    crate::core::testing::mark_resized_by_hand(&mut pods[1], crate::core::model::resources::ResourceKey::RequestsCpu);
    record_fixtures::bring_to_target(&mut pods[1], record_fixtures::CPU_TARGET);
    let now = record_fixtures::at(100);
    let status = record_fixtures::build_status(Record::default(), pods, LeaseHolder::Vacant, now);
    insta::assert_snapshot!("status_no_record", show(&status, now, false, 80));
}

#[test]
fn json_names_every_pod_with_its_values() {
    let (builder, pods) = record_fixtures::record_with_deferred_pod(500, record_fixtures::CPU_TARGET);
    let now = record_fixtures::at(builder.now);
    let status = record_fixtures::build_status(builder.record, pods, record_fixtures::held_lease(), now);
    let json = status_json::json(&StatusView {
        follow_up: None,
        context: None,
        status: &status,
        now,
        flags: &ConnectionFlags::default(),
    })
    .to_value();
    assert_eq!(json["pods"].as_array().unwrap().len(), 500);
    assert_eq!(json["run"]["waiting"]["reason"], "Deferred");
    assert_eq!(json["holder"]["atWork"], true);
    let first = &json["pods"][0];
    assert_eq!((&first["state"], &first["lostWhenReplaced"]), (&"Ready".into(), &true.into()));
    let want = json!({
        "container": "app", "value": "requests.cpu", "template": "20m", "policy": null, "spec": "25m",
        "allocated": "25m", "actual": "25m",
    });
    assert_eq!(first["values"][0], want);
}

#[test]
fn an_overwritten_template_is_reported() {
    let (mut builder, mut pods) = (RecordBuilder::new(), record_fixtures::pods(3));
    record_fixtures::record_failed_run(&mut builder, &pods[..1]);
    builder.start('3', record_fixtures::CPU_TARGET, 3, None);
    builder.step(0, &pods, 3);
    builder.end(RunOutcome::Persisted, &[]);
    for pod in &mut pods {
        record_fixtures::bring_to_target(pod, record_fixtures::CPU_TARGET);
    }
    let now = record_fixtures::at(builder.now + 3600);
    let status = record_fixtures::build_status(builder.record, pods, LeaseHolder::Vacant, now);
    insta::assert_snapshot!("status_overwritten", show(&status, now, false, 80));
}

#[test]
fn adopt_is_not_suggested_while_older_pods_lack_the_values() {
    let (mut builder, mut pods) = (RecordBuilder::new(), record_fixtures::pods(3));
    builder.advance(60);
    builder.start('3', record_fixtures::CPU_TARGET, 3, None);
    builder.step(0, &pods[..1], 1);
    builder.end(RunOutcome::ValidatedWithoutPersistence, &[]);
    record_fixtures::bring_to_target(&mut pods[0], record_fixtures::CPU_TARGET);
    let status =
        record_fixtures::build_status(builder.record, pods, LeaseHolder::Vacant, record_fixtures::at(builder.now));
    let expected = ["rollout --set app=requests.cpu=25m --persist=adopt", "rollback"];
    assert_eq!(
        status.next_commands().into_iter().map(|command| command.verb.to_string() + &command.flags).collect::<Vec<_>>(),
        expected
    );
}
