//! Drive-mode scenarios. Responder states are abbreviated in activation order: `I` inactive, `A` active, `D` completed,
//! `X` interrupted, `C` canceled.

use super::harness::{A, B, EvictionHarness, pod, target};
use crate::core::eviction::cache::EvictionCache;
use crate::core::eviction::event::PodState;
use crate::core::eviction::objects::{Driver, Intent};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::outcome::PodEvictionOutcome;
use crate::core::eviction::requester::{CONTROLLER_MANAGER, DesiredEviction};
use crate::core::eviction::status::pod_event;

const BOTH: &[(&str, i32)] = &[(B, 1000), (A, 1001)];

#[test]
fn a_plain_pod_is_evicted_at_once() {
    let mut play = EvictionHarness::begin(&[]);
    assert_eq!(play.shape(), "A AwaitingEviction");
    assert_eq!(play.tries.len(), 1);
    let eviction = play.eviction().unwrap();
    assert_eq!(&*eviction.name, "pod-1-web");
    let labels = eviction.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect::<Vec<_>>();
    assert_eq!(labels, [(EVICTOR, "responder"), ("kapr.dev/cli", "requester")]);
    play.wait(1);
    play.end_pod();
    play.settle();
    assert_eq!(play.shape(), "D PodTerminal");
    let answered = play.cache.requests().next().unwrap();
    assert!(answered.conditions.is_evicted() && answered.observed_generation == Some(1));
    assert_eq!(play.pod_eviction.desired, DesiredEviction::Evict, "the pod object still exists");
    play.remove_pod();
    play.settle();
    assert_eq!(play.pod_eviction.desired, DesiredEviction::Finished(PodEvictionOutcome::Evicted));
    assert_eq!((play.cache.requests().count(), play.cache.evictions().count()), (0, 0));
}

#[test]
fn a_request_whose_deletion_failed_is_deleted_again() {
    let mut play = EvictionHarness::begin(&[]);
    play.wait(1);
    play.end_pod();
    play.settle();
    play.remove_pod();
    let before = play.cache.clone();
    assert!(play.step());
    assert_eq!(
        (&play.pod_eviction.desired, play.cache.requests().count()),
        (&DesiredEviction::Finished(PodEvictionOutcome::Evicted), 0)
    );
    play.cache = before;
    play.settle();
    assert_eq!(play.cache.requests().count(), 0);
}

#[test]
fn responders_run_in_order_with_the_evictor_last() {
    let mut play = EvictionHarness::begin(BOTH);
    assert_eq!(play.shape(), "AII AwaitingEviction");
    play.wait(10);
    play.report(A, true);
    play.settle();
    assert_eq!(play.shape(), "DAI AwaitingEviction");
    assert_eq!(play.eviction().unwrap().responder(B).unwrap().started_at, Some(play.now));
    assert!(play.tries.is_empty());
    play.report(B, true);
    play.settle();
    assert_eq!((play.shape().as_str(), play.tries.len()), ("DDA AwaitingEviction", 1));
}

#[test]
fn a_responder_is_interrupted_after_twenty_silent_minutes() {
    let mut play = EvictionHarness::begin(BOTH);
    play.jump(19 * 60 + 59);
    assert_eq!(play.shape(), "AII AwaitingEviction");
    play.report(A, false);
    play.settle();
    play.jump(19 * 60 + 59);
    assert_eq!(play.shape(), "AII AwaitingEviction", "a heartbeat resets the deadline");
    play.jump(1);
    assert_eq!(play.shape(), "XAI AwaitingEviction");
}

#[test]
fn the_final_report_has_five_seconds_after_pod_deletion() {
    for (completes, shape) in [(true, "DII PodDeleted"), (false, "XII PodDeleted")] {
        let mut play = EvictionHarness::begin(BOTH);
        // A second requester keeps the Eviction from being garbage collected.
        let mut other = play.cache.requests().next().unwrap().clone();
        (other.name, other.uid, other.requester) = ("r2".into(), "r2".into(), "other.example.com/x".into());
        play.cache.update_request(other);
        play.wait(60);
        play.remove_pod();
        play.wait(4);
        let waiting = play.eviction().unwrap().conditions.evicted.clone().unwrap();
        assert!(waiting.message.contains("waiting for the last active responder"), "{waiting:?}");
        if completes {
            play.report(A, true);
        } else {
            play.wait(1);
        }
        play.settle();
        assert_eq!(
            (play.pod_eviction.desired.clone(), play.shape().as_str()),
            (DesiredEviction::Finished(PodEvictionOutcome::Evicted), shape)
        );
    }
}

#[test]
fn a_terminated_pod_gets_no_request() {
    let mut play = EvictionHarness::begin(&[]);
    play.cache = EvictionCache::default();
    let mut ended = pod(BOTH);
    ended.terminated = Some(crate::core::eviction::objects::PodTermination { phase: "Succeeded", at: Some(play.now) });
    play.cache.update_pod(ended, play.now);
    play.restart();
    play.settle();
    assert_eq!(
        play.pod_eviction.desired,
        DesiredEviction::Finished(PodEvictionOutcome::Terminated {
            message: "it had already terminated (Succeeded)".to_owned()
        })
    );
    assert_eq!(play.cache.requests().count(), 0);
}

#[test]
fn a_withdrawal_cancels_the_active_responder() {
    let mut play = EvictionHarness::begin(BOTH);
    play.report(A, true);
    play.settle();
    play.pod_eviction = play.pod_eviction.clone().withdraw("no", play.now);
    // Three writes precede the request's deletion: intent, cancellation, request status.
    for _ in 0..3 {
        assert!(play.step());
    }
    assert_eq!(play.shape(), "DCI CanceledDueToNoRequesters");
    let request = play.cache.requests().next().unwrap();
    assert_eq!((request.intent, request.observed_generation), (Intent::Withdrawn, Some(2)));
    assert!(request.conditions.has_failed());
    play.settle();
    assert_eq!(
        play.pod_eviction.desired,
        DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: "no".to_owned() })
    );
    assert_eq!((play.cache.requests().count(), play.cache.evictions().count()), (0, 0));
}

#[test]
fn another_requester_keeps_the_eviction_going() {
    let mut play = EvictionHarness::begin(BOTH);
    let mut other = play.cache.requests().next().unwrap().clone();
    (other.name, other.uid, other.requester) = ("r2".into(), "r2".into(), "other.example.com/x".into());
    play.cache.update_request(other);
    play.settle();
    assert_eq!(play.eviction().unwrap().owners.len(), 2);
    play.pod_eviction = play.pod_eviction.clone().withdraw("no", play.now);
    play.settle();
    assert_eq!(play.shape(), "AII AwaitingEviction");
    assert_eq!(
        play.pod_eviction.desired,
        DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: "no".to_owned() })
    );
}

#[test]
fn a_new_eviction_starts_after_all_responders_decline() {
    let mut play = EvictionHarness::begin(BOTH);
    play.blocked = true;
    for name in [A, B, EVICTOR] {
        play.report(name, true);
        play.settle();
    }
    let names = play.cache.evictions().map(|eviction| eviction.name.to_string()).collect::<Vec<_>>();
    assert_eq!(names, ["pod-1-web", "pod-2-web"]);
    assert_eq!(play.shape(), "AII AwaitingEviction");
}

#[test]
fn a_blocked_evictor_backs_off_exponentially() {
    let mut play = EvictionHarness::begin(&[]);
    let began = play.now;
    play.cache = EvictionCache::default();
    play.cache.update_pod(pod(&[]), play.now);
    (play.blocked, play.tries) = (true, Vec::new());
    play.restart();
    play.settle();
    play.wait(2000);
    let after = play.tries.iter().map(|at| at.duration_since(began).as_secs()).collect::<Vec<_>>();
    assert_eq!(after, [0, 5, 15, 35, 75, 155, 315, 635, 1235, 1835]);
    let entry = play.eviction().unwrap().responder(EVICTOR).unwrap().clone();
    assert!(entry.message.contains("(attempts=10): Cannot evict pod"), "{}", entry.message);
    assert!(play.now.duration_since(entry.heartbeat_at.unwrap()).as_secs() <= 180);
    let shown = pod_event(&play.pod_eviction, &play.cache.observe(&target(), play.now), &[], None);
    let blocked = shown.blocked.unwrap();
    assert_eq!((shown.state, blocked.attempts), (PodState::Blocked, 10));
    assert_eq!(blocked.next_try.duration_since(began).as_secs(), 2435);
    assert_eq!(blocked.message, "Cannot evict pod as it would violate the pod's disruption budget.");
    // A new process retries at once and continues the count.
    play.restart();
    play.settle();
    assert!(play.eviction().unwrap().responder(EVICTOR).unwrap().message.contains("(attempts=11)"));
}

#[test]
fn a_driver_yields_to_another_driver() {
    let mut play = EvictionHarness::begin(BOTH);
    let mut eviction = play.eviction().unwrap().clone();
    let driver =
        |manager: &str| Driver { eviction: eviction.uid.clone(), manager: manager.into(), wrote_at: Some(play.now) };
    let ours = [driver(CONTROLLER_MANAGER)].into();
    let theirs = [driver(CONTROLLER_MANAGER), driver("evictionrequest-controller")].into();
    eviction.drivers = ours;
    play.cache.update_eviction(eviction.clone());
    play.settle();
    eviction.drivers = theirs;
    play.cache.update_eviction(eviction);
    let step = play.pod_eviction.clone().reconcile(&play.cache.observe(&target(), play.now));
    assert_eq!(step.yielded_to.as_deref(), Some("evictionrequest-controller"));
    assert_eq!(step.next.write, None);
    // Writes from before we started are no reason to yield.
    play.restart();
    play.settle();
}

#[test]
fn a_pod_in_a_scheduling_group_is_refused() {
    let mut play = EvictionHarness::begin(&[]);
    play.cache = EvictionCache::default();
    let mut grouped = pod(&[]);
    grouped.has_scheduling_group = true;
    play.cache.update_pod(grouped, play.now);
    play.restart();
    play.settle();
    assert!(
        matches!(&play.pod_eviction.desired, DesiredEviction::Finished(PodEvictionOutcome::Refused { message }) if message.contains("SchedulingGroup"))
    );
    assert_eq!(play.cache.requests().count(), 0);
}

#[test]
fn an_externally_withdrawn_request_is_not_recreated() {
    for is_deleted in [true, false] {
        let mut play = EvictionHarness::begin(BOTH);
        let mut own = play.cache.requests().next().unwrap().clone();
        if is_deleted {
            play.cache.mark_deleted(&own.uid);
        } else {
            (own.intent, own.generation, own.version) = (Intent::Withdrawn, 2, "999".into());
            play.cache.update_request(own);
        }
        assert!(play.step());
        assert_eq!(play.shape(), "CII CanceledDueToNoRequesters", "deleted: {is_deleted}");
        play.settle();
        let message = "its eviction request was withdrawn externally".to_owned();
        assert_eq!(play.pod_eviction.desired, DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message }));
        assert_eq!(play.cache.requests().count(), 0);
    }
}

#[test]
fn a_list_that_is_older_than_a_request_does_not_hide_it() {
    let own = EvictionHarness::begin(BOTH).cache.requests().next().unwrap().clone();
    let mut world = EvictionCache::default();
    world.store_written_request(own.clone());
    world.replace_requests(Vec::new());
    world.update_request(own.clone());
    assert_eq!(world.requests().count(), 1, "the request is newer than the list");
    world.replace_requests(Vec::new());
    world.update_request(own);
    assert_eq!(world.requests().count(), 0, "a late response does not restore a deleted object");
}
