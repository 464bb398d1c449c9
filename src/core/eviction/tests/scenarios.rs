//! Drive-mode scenarios. Responder states are abbreviated in activation order: `I` inactive, `A` active, `D` completed,
//! `X` interrupted, `C` canceled.

use super::harness::{A, B, EvictionHarness, pod, target};
use crate::core::eviction::cache::EvictionCache;
use crate::core::eviction::objects::{DriverWrite, Intent, PodTermination};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::outcome::PodEvictionOutcome;
use crate::core::eviction::pod_state::PodState;
use crate::core::eviction::requester::{CONTROLLER_MANAGER, DesiredEviction};
use crate::core::eviction::status::pod_event;

const TWO_RESPONDERS: &[(&str, i32)] = &[(B, 1000), (A, 1001)];

#[test]
fn a_plain_pod_is_evicted_at_once() {
    let mut harness = EvictionHarness::begin(&[]);
    assert_eq!(harness.summary(), "A AwaitingEviction");
    assert_eq!(harness.attempt_times.len(), 1);
    let eviction = harness.eviction().unwrap();
    assert_eq!(&*eviction.name, "pod-1-web");
    let labels = eviction.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect::<Vec<_>>();
    assert_eq!(labels, [(EVICTOR, "responder"), ("kapr.dev/cli", "requester")]);
    harness.wait(1);
    harness.terminate_pod();
    harness.settle();
    assert_eq!(harness.summary(), "D PodTerminal");
    let request = harness.cache.requests().next().unwrap();
    assert!(request.conditions.is_evicted() && request.observed_generation == Some(1));
    assert_eq!(harness.pod_eviction.desired, DesiredEviction::Evict, "the pod object still exists");
    harness.remove_pod();
    harness.settle();
    assert_eq!(harness.pod_eviction.desired, DesiredEviction::Finished(PodEvictionOutcome::Evicted));
    assert_eq!((harness.cache.requests().count(), harness.cache.evictions().count()), (0, 0));
}

#[test]
fn a_request_whose_deletion_failed_is_deleted_again() {
    let mut harness = EvictionHarness::begin(&[]);
    harness.wait(1);
    harness.terminate_pod();
    harness.settle();
    harness.remove_pod();
    let cache_before_deletion = harness.cache.clone();
    assert!(harness.step());
    assert_eq!(
        (&harness.pod_eviction.desired, harness.cache.requests().count()),
        (&DesiredEviction::Finished(PodEvictionOutcome::Evicted), 0)
    );
    // As if the deletion had failed.
    harness.cache = cache_before_deletion;
    harness.settle();
    assert_eq!(harness.cache.requests().count(), 0);
}

#[test]
fn responders_run_in_order_with_the_evictor_last() {
    let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
    assert_eq!(harness.summary(), "AII AwaitingEviction");
    harness.wait(10);
    harness.report_completion(A);
    harness.settle();
    assert_eq!(harness.summary(), "DAI AwaitingEviction");
    assert_eq!(harness.eviction().unwrap().responder(B).unwrap().started_at, Some(harness.now));
    assert_eq!(harness.attempt_times, [] as [jiff::Timestamp; 0]);
    harness.report_completion(B);
    harness.settle();
    assert_eq!((harness.summary().as_str(), harness.attempt_times.len()), ("DDA AwaitingEviction", 1));
}

#[test]
fn a_responder_is_interrupted_after_twenty_silent_minutes() {
    let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
    harness.jump(19 * 60 + 59);
    assert_eq!(harness.summary(), "AII AwaitingEviction");
    harness.report_heartbeat(A);
    harness.settle();
    harness.jump(19 * 60 + 59);
    assert_eq!(harness.summary(), "AII AwaitingEviction", "a heartbeat resets the deadline");
    harness.jump(1);
    assert_eq!(harness.summary(), "XAI AwaitingEviction");
}

#[test]
fn the_final_report_has_five_seconds_after_pod_deletion() {
    for (completes, expected) in [(true, "DII PodDeleted"), (false, "XII PodDeleted")] {
        let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
        // A second requester keeps the Eviction from being garbage collected.
        let mut other = harness.cache.requests().next().unwrap().clone();
        (other.name, other.uid, other.requester) = ("r2".into(), "r2".into(), "other.example.com/x".into());
        harness.cache.update_request(other);
        harness.wait(60);
        harness.remove_pod();
        harness.wait(4);
        let waiting = harness.eviction().unwrap().conditions.evicted.clone().unwrap();
        assert!(waiting.message.contains("waiting for the last active responder"), "{waiting:?}");
        if completes {
            harness.report_completion(A);
        } else {
            harness.wait(1);
        }
        harness.settle();
        assert_eq!(
            (harness.pod_eviction.desired.clone(), harness.summary().as_str()),
            (DesiredEviction::Finished(PodEvictionOutcome::Evicted), expected)
        );
    }
}

#[test]
fn a_terminated_pod_gets_no_request() {
    let mut harness = EvictionHarness::begin(&[]);
    let mut succeeded = pod(TWO_RESPONDERS);
    succeeded.terminated = Some(PodTermination { phase: "Succeeded", at: Some(harness.now) });
    harness.start_over_with(succeeded);
    assert_eq!(
        harness.pod_eviction.desired,
        DesiredEviction::Finished(PodEvictionOutcome::Terminated {
            message: "it had already terminated (Succeeded)".to_owned()
        })
    );
    assert_eq!(harness.cache.requests().count(), 0);
}

#[test]
fn a_withdrawal_cancels_the_active_responder() {
    let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
    harness.report_completion(A);
    harness.settle();
    harness.pod_eviction.withdraw("canceled", harness.now);
    // Three writes precede the request's deletion: intent, cancellation, request status.
    for _ in 0..3 {
        assert!(harness.step());
    }
    assert_eq!(harness.summary(), "DCI CanceledDueToNoRequesters");
    let request = harness.cache.requests().next().unwrap();
    assert_eq!((request.intent, request.observed_generation), (Intent::Withdrawn, Some(2)));
    assert!(request.conditions.has_failed());
    harness.settle();
    assert_eq!(
        harness.pod_eviction.desired,
        DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: "canceled".into() })
    );
    assert_eq!((harness.cache.requests().count(), harness.cache.evictions().count()), (0, 0));
}

#[test]
fn another_requester_keeps_the_eviction_going() {
    let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
    let mut other = harness.cache.requests().next().unwrap().clone();
    (other.name, other.uid, other.requester) = ("r2".into(), "r2".into(), "other.example.com/x".into());
    harness.cache.update_request(other);
    harness.settle();
    assert_eq!(harness.eviction().unwrap().owners.len(), 2);
    harness.pod_eviction.withdraw("canceled", harness.now);
    harness.settle();
    assert_eq!(harness.summary(), "AII AwaitingEviction");
    assert_eq!(
        harness.pod_eviction.desired,
        DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: "canceled".into() })
    );
}

#[test]
fn a_new_eviction_starts_after_all_responders_complete_without_evicting() {
    let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
    harness.blocked = true;
    for name in [A, B, EVICTOR] {
        harness.report_completion(name);
        harness.settle();
    }
    let names = harness.cache.evictions().map(|eviction| eviction.name.to_string()).collect::<Vec<_>>();
    assert_eq!(names, ["pod-1-web", "pod-2-web"]);
    assert_eq!(harness.summary(), "AII AwaitingEviction");
}

#[test]
fn a_blocked_evictor_backs_off_exponentially() {
    let mut harness = EvictionHarness::begin(&[]);
    let start = harness.now;
    harness.blocked = true;
    harness.start_over_with(pod(&[]));
    harness.wait(2000);
    let offsets = harness.attempt_times.iter().map(|at| at.duration_since(start).as_secs()).collect::<Vec<_>>();
    assert_eq!(offsets, [0, 5, 15, 35, 75, 155, 315, 635, 1235, 1835]);
    let entry = harness.eviction().unwrap().responder(EVICTOR).unwrap().clone();
    assert!(entry.message.contains("(attempts=10): Cannot evict pod"), "{}", entry.message);
    // The evictor sends a heartbeat at least every three minutes, even while it backs off.
    assert!(harness.now.duration_since(entry.heartbeat_at.unwrap()).as_secs() <= 180);
    let event = pod_event(&harness.pod_eviction, &harness.cache.observe(&target(), harness.now), &[], None);
    let blocked = event.blocked.unwrap();
    assert_eq!((event.state, blocked.attempts), (PodState::Blocked, 10));
    assert_eq!(blocked.next_try.duration_since(start).as_secs(), 2435);
    assert_eq!(blocked.message, "Cannot evict pod as it would violate the pod's disruption budget.");
    // A new process retries at once and continues the count.
    harness.restart();
    harness.settle();
    assert!(harness.eviction().unwrap().responder(EVICTOR).unwrap().message.contains("(attempts=11)"));
}

#[test]
fn a_driver_yields_to_another_driver() {
    let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
    let mut eviction = harness.eviction().unwrap().clone();
    let driver = |manager: &str| DriverWrite {
        eviction: eviction.uid.clone(),
        manager: manager.into(),
        wrote_at: Some(harness.now),
    };
    let own_drivers = [driver(CONTROLLER_MANAGER)].into();
    let with_foreign = [driver(CONTROLLER_MANAGER), driver("evictionrequest-controller")].into();
    eviction.driver_writes = own_drivers;
    harness.cache.update_eviction(eviction.clone());
    harness.settle();
    eviction.driver_writes = with_foreign;
    harness.cache.update_eviction(eviction);
    let step = harness.pod_eviction.clone().reconcile(&harness.cache.observe(&target(), harness.now));
    assert_eq!(step.yielded_to.as_deref(), Some("evictionrequest-controller"));
    assert_eq!(step.next.write, None);
    // A new process does not yield to writes from before it started; `settle` panics if it does.
    harness.restart();
    harness.settle();
}

#[test]
fn a_pod_in_a_scheduling_group_is_refused() {
    let mut harness = EvictionHarness::begin(&[]);
    let mut grouped = pod(&[]);
    grouped.has_scheduling_group = true;
    harness.start_over_with(grouped);
    assert!(
        matches!(&harness.pod_eviction.desired, DesiredEviction::Finished(PodEvictionOutcome::Refused { message }) if message.to_data().contains("SchedulingGroup"))
    );
    assert_eq!(harness.cache.requests().count(), 0);
}

#[test]
fn an_externally_withdrawn_request_is_not_recreated() {
    for is_deleted in [true, false] {
        let mut harness = EvictionHarness::begin(TWO_RESPONDERS);
        let mut request = harness.cache.requests().next().unwrap().clone();
        if is_deleted {
            harness.cache.mark_deleted(&request.uid);
        } else {
            (request.intent, request.generation, request.version) = (Intent::Withdrawn, 2, "999".into());
            harness.cache.update_request(request);
        }
        assert!(harness.step());
        assert_eq!(harness.summary(), "CII CanceledDueToNoRequesters", "deleted: {is_deleted}");
        harness.settle();
        let message = "its eviction request was withdrawn externally".to_owned();
        assert_eq!(
            harness.pod_eviction.desired,
            DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: message.into() })
        );
        assert_eq!(harness.cache.requests().count(), 0);
    }
}

#[test]
fn a_list_that_is_older_than_a_request_does_not_hide_it() {
    let request = EvictionHarness::begin(TWO_RESPONDERS).cache.requests().next().unwrap().clone();
    let mut cache = EvictionCache::default();
    cache.store_written_request(request.clone());
    cache.replace_requests(Vec::new());
    cache.update_request(request.clone());
    assert_eq!(cache.requests().count(), 1, "the request is newer than the list");
    // The next list without the request means that it was deleted.
    cache.replace_requests(Vec::new());
    cache.update_request(request);
    assert_eq!(cache.requests().count(), 0, "a late response does not restore a deleted object");
}
