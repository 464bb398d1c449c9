//! Tests for the responder task.

use super::*;
use crate::core::eviction::conditions::{Condition, Conditions};
use crate::core::eviction::order::Responder;
use crate::core::model::pod::{PodUid, Target};

const ME: &str = "acme.io/x";

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

/// An Eviction whose first responder is `ME`, started at second 0.
fn eviction(state: ResponderState) -> EvictionView {
    let mut responder_status = ResponderView::new(Responder { name: ME.into(), priority: 10_000 });
    (responder_status.state, responder_status.started_at) = (state, Some(at(0)));
    EvictionView {
        name: "pod-1-web".into(),
        uid: "e".into(),
        version: "1".into(),
        created_at: at(0),
        target: Target { name: "web".into(), uid: PodUid::new("u") },
        labels: std::collections::BTreeMap::new(),
        owners: Vec::new(),
        observed_generation: Some(1),
        conditions: Conditions::default(),
        requesters: Vec::new(),
        responders: vec![responder_status],
        driver_writes: std::collections::BTreeSet::new(),
    }
}

/// Stores and returns the task's next report, if one is due.
fn store_report(task: &mut ResponderTask, second: i64) -> Option<ResponderReport> {
    let ResponderAction::Report(report) = task.next(at(second)) else { return None };
    let mut eviction = task.eviction.clone()?;
    let responder_status = &mut eviction.responders[0];
    (responder_status.heartbeat_at, responder_status.completed_at) = (report.heartbeat_at, report.completed_at);
    task.set_eviction(Some(eviction));
    task.on_report_stored(report.clone(), at(second));
    Some(report)
}

/// A task whose hook has been running since second 0.
fn running_task() -> ResponderTask {
    let mut task = ResponderTask::new(ME, eviction(ResponderState::Active));
    assert_eq!(store_report(&mut task, 0).unwrap().message, "begun", "it reports before starting the hook");
    assert_eq!(task.next(at(0)), ResponderAction::Start { attempt: 1 });
    task.on_hook_started();
    task
}

#[test]
fn sends_a_heartbeat_every_three_minutes() {
    let mut task = running_task();
    assert_eq!(task.next(at(0)), ResponderAction::Wait { until: Some(at(180)) });
    assert_eq!(store_report(&mut task, 179), None);
    let heartbeat = store_report(&mut task, 180).unwrap();
    assert_eq!(
        (heartbeat.heartbeat_at, heartbeat.completed_at, heartbeat.message.as_str()),
        (Some(at(180)), None, "begun")
    );
    assert_eq!(heartbeat.started_at, None, "only the controller sets the start time");
}

#[test]
fn output_lines_are_reported_with_a_rate_limit() {
    let mut task = running_task();
    for second in [1, 2] {
        task.on_output(&format!("{second} of 9"), at(second));
        assert_eq!(store_report(&mut task, second).unwrap().message, format!("{second} of 9"));
    }
    task.on_output("3 of 9", at(3));
    task.on_output("4 of 9", at(4));
    assert_eq!(task.next(at(4)), ResponderAction::Wait { until: Some(at(60)) }, "at most three reports per minute");
    assert_eq!(store_report(&mut task, 60).unwrap().message, "4 of 9");
}

#[test]
fn an_expected_line_sets_the_expected_completion_time() {
    let mut task = running_task();
    task.on_output("expected: 10m", at(10));
    let report = store_report(&mut task, 10).unwrap();
    assert_eq!((report.expected_at, report.message.as_str()), (Some(at(610)), "begun"));
    task.on_output(&format!("expected: {}", at(900)), at(11));
    assert_eq!(store_report(&mut task, 11).unwrap().expected_at, Some(at(900)));
    assert_eq!(store_report(&mut task, 901).unwrap().expected_at, None, "a past time is not reported");
    task.on_output("expected: a lot of work", at(902));
    assert_eq!(task.message(), "expected: a lot of work");
}

#[test]
fn completion_is_retried_until_it_is_stored() {
    let mut task = running_task();
    task.on_hook_finished(HookOutcome::Done, "", at(30));
    assert!(task.has_unreported_completion());
    task.on_report_failed(at(30));
    assert_eq!(task.next(at(30)), ResponderAction::Wait { until: Some(at(30) + Duration::from_millis(500)) });

    let completion = store_report(&mut task, 31).unwrap();
    assert_eq!((completion.completed_at, completion.message.as_str()), (Some(at(30)), "done"));
    assert!(!task.has_unreported_completion());
    assert_eq!(task.next(at(31)), ResponderAction::Wait { until: None });
}

#[test]
fn neither_the_rate_limit_nor_later_progress_hides_a_failure() {
    let mut task = running_task();
    for line in ["1 of 9", "2 of 9", "3 of 9"] {
        task.on_output(line, at(1));
        store_report(&mut task, 1);
    }

    task.on_hook_finished(HookOutcome::Failed, "exit code 1", at(2));
    let report = store_report(&mut task, 2).unwrap();
    assert_eq!((report.completed_at, report.message.as_str()), (None, "failed with exit code 1 (attempt 1)"));

    task.on_hook_started();
    task.on_output("1 of 9", at(8));
    assert_eq!(store_report(&mut task, 70).unwrap().message, "failed with exit code 1 (attempt 1); now: 1 of 9");
    task.on_hook_finished(HookOutcome::Done, "", at(71));
    assert_eq!(store_report(&mut task, 71).unwrap().message, "1 of 9");
}

#[test]
fn a_delayed_completion_uses_the_current_time() {
    let mut task = running_task();
    task.on_hook_finished(HookOutcome::Done, "", at(30));
    assert_eq!(store_report(&mut task, 100).unwrap().completed_at, Some(at(100)));
}

#[rstest::rstest]
fn retries_back_off_exponentially(#[values(HookOutcome::Retry, HookOutcome::Failed)] outcome: HookOutcome) {
    let mut task = running_task();
    let mut now = 0;
    for (attempt, delay) in [(2, 5), (3, 10), (4, 20)] {
        task.on_hook_finished(outcome, "exit code 75", at(now));
        while store_report(&mut task, now).is_some() {}
        assert!(matches!(task.next(at(now + delay - 1)), ResponderAction::Wait { .. }));
        now += delay;
        assert_eq!(task.next(at(now)), ResponderAction::Start { attempt });
        task.on_hook_started();
    }
}

#[test]
fn the_hook_stops_when_the_responder_is_no_longer_active() {
    let evicted = || {
        let mut eviction = eviction(ResponderState::Active);
        let condition = Condition { is_true: true, reason: "PodDeleted".into(), message: "".into(), since: at(1) };
        eviction.conditions.evicted = Some(condition);
        eviction
    };
    for (observed, expected) in [
        (Some(eviction(ResponderState::Canceled)), "was withdrawn"),
        (Some(eviction(ResponderState::Interrupted)), "heartbeat deadline"),
        (Some(evicted()), "was evicted"),
        (None, "was deleted"),
    ] {
        let mut task = running_task();
        task.set_eviction(observed);
        let ResponderAction::Stop { reason } = task.next(at(5)) else { panic!("the hook was not stopped: {expected}") };
        assert!(reason.contains(expected), "{reason}");
        task.on_hook_stopped();
        assert!(matches!(task.next(at(5)), ResponderAction::Exit { .. }));
    }
}

#[test]
fn a_new_process_reruns_an_active_hook_without_decreasing_the_heartbeat() {
    let mut observed = eviction(ResponderState::Active);
    observed.responders[0].heartbeat_at = Some(at(100));
    assert!(is_active_responder(&observed, ME));
    let mut task = ResponderTask::new(ME, observed.clone());
    let first = store_report(&mut task, 90).unwrap();
    assert_eq!((first.heartbeat_at, first.message.as_str()), (Some(at(100)), "begun again after an interruption"));
    assert_eq!(task.next(at(90)), ResponderAction::Start { attempt: 1 });
    observed.responders[0].completed_at = Some(at(101));
    assert!(!is_active_responder(&observed, ME), "a completed responder is not active");
    assert!(!is_active_responder(&eviction(ResponderState::Inactive), ME));
    assert!(!is_active_responder(&eviction(ResponderState::Active), "acme.io/y"));
}

#[test]
fn a_successful_hook_keeps_its_last_line() {
    let mut task = running_task();
    task.on_output("begun and finished the handover", at(1));
    task.on_hook_finished(HookOutcome::Done, "", at(2));
    assert_eq!(task.message(), "begun and finished the handover");
}

#[test]
fn a_successful_retry_replaces_the_failure_message() {
    let mut task = running_task();
    task.on_output("connecting", at(1));
    task.on_hook_finished(HookOutcome::Retry, "temporary failure", at(2));
    task.on_hook_started();
    task.on_hook_finished(HookOutcome::Done, "", at(10));
    assert_eq!(task.message(), "done");
}
