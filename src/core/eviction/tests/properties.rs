//! Property test: for any order of events and crashes, every write is valid and the eviction of a deleted pod finishes.

use proptest::prelude::*;

use super::harness::{A, B, EvictionHarness};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::requester::DesiredEviction;

#[derive(Clone, Copy, Debug)]
enum EvictionScenarioEvent {
    /// The responder at this index reports completion.
    Completes(usize),
    /// The responder at this index sends a heartbeat.
    Heartbeats(usize),
    PodTerminates,
    PodDeleted,
    /// Whether the eviction subresource rejects requests from now on.
    Blocked(bool),
    /// This many seconds pass.
    Wait(u64),
    Withdrawn,
    /// The process crashes after this many more writes.
    Crashes(usize),
    /// A second driver starts.
    SecondDriver,
}

fn any_event() -> impl Strategy<Value = EvictionScenarioEvent> {
    prop_oneof![
        4 => (0..3usize).prop_map(EvictionScenarioEvent::Completes),
        4 => (0..3usize).prop_map(EvictionScenarioEvent::Heartbeats),
        1 => Just(EvictionScenarioEvent::PodTerminates),
        1 => Just(EvictionScenarioEvent::PodDeleted),
        2 => any::<bool>().prop_map(EvictionScenarioEvent::Blocked),
        4 => prop_oneof![0..30u64, 100..2000u64].prop_map(EvictionScenarioEvent::Wait),
        1 => Just(EvictionScenarioEvent::Withdrawn),
        4 => (0..6usize).prop_map(EvictionScenarioEvent::Crashes),
        1 => Just(EvictionScenarioEvent::SecondDriver),
    ]
}

proptest! {
    #[test]
    fn every_write_is_valid_and_every_eviction_finishes(events in proptest::collection::vec(any_event(), 0..25)) {
        let mut harness = EvictionHarness::begin(&[(A, 5000), (B, 4000)]);
        let responder = |index: usize| [A, B, EVICTOR][index];
        for event in events {
            match event {
                EvictionScenarioEvent::Completes(index) => harness.report_completion(responder(index)),
                EvictionScenarioEvent::Heartbeats(index) => harness.report_heartbeat(responder(index)),
                EvictionScenarioEvent::PodTerminates => harness.terminate_pod(),
                EvictionScenarioEvent::PodDeleted => harness.remove_pod(),
                EvictionScenarioEvent::Blocked(blocked) => harness.blocked = blocked,
                EvictionScenarioEvent::Wait(seconds) => harness.jump(seconds),
                EvictionScenarioEvent::Withdrawn => harness.pod_eviction.withdraw("canceled", harness.now),
                EvictionScenarioEvent::SecondDriver => harness.add_other_driver(),
                EvictionScenarioEvent::Crashes(writes) => {
                    for _ in 0..writes {
                        harness.step();
                    }
                    harness.restart();
                }
            }
            if !matches!(event, EvictionScenarioEvent::Crashes(_)) {
                harness.settle();
            }
        }
        harness.remove_pod();
        harness.settle();
        // Longer than the requester's timeouts for a terminated pod.
        harness.wait(40);
        prop_assert!(matches!(harness.pod_eviction.desired, DesiredEviction::Finished(_)), "{:?}", harness.pod_eviction.desired);
        prop_assert_eq!((harness.cache.requests().count(), harness.cache.evictions().count()), (0, 0));
    }
}
