//! Tests for the responder task.

use super::*;
use crate::core::eviction::conditions::{Condition, Conditions};
use crate::core::eviction::objects::Target;
use crate::core::eviction::order::Responder;
use crate::core::pod::PodUid;

const ME: &str = "acme.io/x";

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

/// An Eviction whose first responder is `ME`, started at second 0.
fn eviction(turn: Turn) -> EvictionView {
    let mut mine = ResponderView::new(Responder { name: ME.into(), priority: 10_000 });
    (mine.turn, mine.started_at) = (turn, Some(at(0)));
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
        responders: vec![mine],
        drivers: std::collections::BTreeSet::new(),
    }
}

/// Stores and returns the task's next report, if one is due.
fn hear(duty: &mut Duty, second: i64) -> Option<Report> {
    let Next::Report(report) = duty.next(at(second)) else { return None };
    let mut eviction = duty.eviction.clone()?;
    let mine = &mut eviction.responders[0];
    (mine.heartbeat_at, mine.completed_at) = (report.heartbeat_at, report.completed_at);
    duty.seen(Some(eviction));
    duty.reported(report.clone(), at(second));
    Some(report)
}

/// A task whose hook has been running since second 0.
fn working() -> Duty {
    let mut duty = Duty::new(ME, eviction(Turn::Active));
    assert_eq!(hear(&mut duty, 0).unwrap().message, "begun", "it reports before starting the hook");
    assert_eq!(duty.next(at(0)), Next::Begin { attempt: 1 });
    duty.begun();
    duty
}

#[test]
fn sends_a_heartbeat_every_three_minutes() {
    let mut duty = working();
    assert_eq!(duty.next(at(0)), Next::Wait { until: Some(at(180)) });
    assert_eq!(hear(&mut duty, 179), None);
    let beat = hear(&mut duty, 180).unwrap();
    assert_eq!((beat.heartbeat_at, beat.completed_at, beat.message.as_str()), (Some(at(180)), None, "begun"));
    assert_eq!(beat.started_at, None, "belongs to the controller");
}

#[test]
fn output_lines_are_reported_with_a_rate_limit() {
    let mut duty = working();
    for second in [1, 2] {
        duty.line(&format!("{second} of 9"), at(second));
        assert_eq!(hear(&mut duty, second).unwrap().message, format!("{second} of 9"));
    }
    duty.line("3 of 9", at(3));
    duty.line("4 of 9", at(4));
    assert_eq!(duty.next(at(4)), Next::Wait { until: Some(at(60)) }, "three within a minute");
    assert_eq!(hear(&mut duty, 60).unwrap().message, "4 of 9");
}

#[test]
fn an_expected_line_sets_the_expected_completion_time() {
    let mut duty = working();
    duty.line("expected: 10m", at(10));
    let report = hear(&mut duty, 10).unwrap();
    assert_eq!((report.expected_at, report.message.as_str()), (Some(at(610)), "begun"));
    duty.line(&format!("expected: {}", at(900)), at(11));
    assert_eq!(hear(&mut duty, 11).unwrap().expected_at, Some(at(900)));
    assert_eq!(hear(&mut duty, 901).unwrap().expected_at, None, "it has passed");
    duty.line("expected: a lot of work", at(902));
    assert_eq!(duty.message(), "expected: a lot of work");
}

#[test]
fn completion_is_retried_until_it_is_stored() {
    for (ending, message) in [(Ending::Done, "done"), (Ending::Declined, "declined: too big")] {
        let mut duty = working();
        duty.ended(ending, "declined: too big", at(30));
        assert!(duty.owes_its_end());
        duty.unheard(at(30));
        assert_eq!(duty.next(at(30)), Next::Wait { until: Some(at(30) + Duration::from_millis(500)) });
        let last = hear(&mut duty, 31).unwrap();
        assert_eq!((last.completed_at, last.message.as_str()), (Some(at(30)), message));
        assert!(!duty.owes_its_end());
        assert_eq!(duty.next(at(31)), Next::Wait { until: None });
    }
}

#[test]
fn a_delayed_completion_uses_the_current_time() {
    let mut duty = working();
    duty.ended(Ending::Done, "", at(30));
    assert_eq!(hear(&mut duty, 100).unwrap().completed_at, Some(at(100)));
}

#[test]
fn temporary_failures_back_off_exponentially() {
    let mut duty = working();
    let mut now = 0;
    for (attempt, rest) in [(2, 5), (3, 10), (4, 20)] {
        duty.ended(Ending::Later, "temporary failure", at(now));
        while hear(&mut duty, now).is_some() {}
        assert!(matches!(duty.next(at(now + rest - 1)), Next::Wait { .. }));
        now += rest;
        assert_eq!(duty.next(at(now)), Next::Begin { attempt });
        duty.begun();
    }
}

#[test]
fn the_hook_stops_when_the_responder_is_no_longer_active() {
    let evicted = || {
        let mut eviction = eviction(Turn::Active);
        let condition = Condition { holds: true, reason: "PodDeleted".into(), message: "".into(), since: at(1) };
        eviction.conditions.evicted = Some(condition);
        eviction
    };
    for (seen, words) in [
        (Some(eviction(Turn::Canceled)), "was withdrawn"),
        (Some(eviction(Turn::Interrupted)), "heartbeat deadline"),
        (Some(evicted()), "was evicted"),
        (None, "was deleted"),
    ] {
        let mut duty = working();
        duty.seen(seen);
        let Next::Stop { why } = duty.next(at(5)) else { panic!("the hook was not stopped: {words}") };
        assert!(why.contains(words), "{why}");
        duty.stopped();
        assert!(matches!(duty.next(at(5)), Next::Leave { .. }));
    }
}

#[test]
fn a_new_process_restarts_without_decreasing_the_heartbeat() {
    let mut seen = eviction(Turn::Active);
    seen.responders[0].heartbeat_at = Some(at(100));
    assert!(is_our_turn(&seen, ME));
    let mut duty = Duty::new(ME, seen.clone());
    let first = hear(&mut duty, 90).unwrap();
    assert_eq!((first.heartbeat_at, first.message.as_str()), (Some(at(100)), "begun again after an interruption"));
    assert_eq!(duty.next(at(90)), Next::Begin { attempt: 1 });
    seen.responders[0].completed_at = Some(at(101));
    assert!(!is_our_turn(&seen, ME), "the work was done");
    assert!(!is_our_turn(&eviction(Turn::Inactive), ME));
    assert!(!is_our_turn(&eviction(Turn::Active), "acme.io/y"));
}
