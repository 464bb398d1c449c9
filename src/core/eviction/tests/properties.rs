//! Property test: for any order of events and crashes, every write is valid and the eviction of a deleted pod finishes.

use proptest::prelude::*;

use super::harness::{A, B, EvictionHarness};
use crate::core::eviction::order::EVICTOR;
use crate::core::eviction::requester::DesiredEviction;

#[derive(Clone, Copy, Debug)]
enum EvictionScenarioEvent {
    Completes(usize),
    Heartbeats(usize),
    PodEnds,
    PodVanishes,
    Blocked(bool),
    Wait(u64),
    Withdrawn,
    /// The process crashes after this many more writes.
    Crashes(usize),
    /// A second driver starts.
    SecondDriver,
}

fn happens() -> impl Strategy<Value = EvictionScenarioEvent> {
    prop_oneof![
        4 => (0..3usize).prop_map(EvictionScenarioEvent::Completes),
        4 => (0..3usize).prop_map(EvictionScenarioEvent::Heartbeats),
        1 => Just(EvictionScenarioEvent::PodEnds),
        1 => Just(EvictionScenarioEvent::PodVanishes),
        2 => any::<bool>().prop_map(EvictionScenarioEvent::Blocked),
        4 => prop_oneof![0..30u64, 100..2000u64].prop_map(EvictionScenarioEvent::Wait),
        1 => Just(EvictionScenarioEvent::Withdrawn),
        4 => (0..6usize).prop_map(EvictionScenarioEvent::Crashes),
        1 => Just(EvictionScenarioEvent::SecondDriver),
    ]
}

proptest! {
    #[test]
    fn every_write_is_valid_and_every_eviction_finishes(story in proptest::collection::vec(happens(), 0..25)) {
        let mut play = EvictionHarness::begin(&[(A, 5000), (B, 4000)]);
        let who = |index: usize| [A, B, EVICTOR][index];
        for event in story {
            match event {
                EvictionScenarioEvent::Completes(index) => play.report(who(index), true),
                EvictionScenarioEvent::Heartbeats(index) => play.report(who(index), false),
                EvictionScenarioEvent::PodEnds => play.end_pod(),
                EvictionScenarioEvent::PodVanishes => play.remove_pod(),
                EvictionScenarioEvent::Blocked(blocked) => play.blocked = blocked,
                EvictionScenarioEvent::Wait(seconds) => play.jump(seconds),
                EvictionScenarioEvent::Withdrawn => play.pod_eviction = play.pod_eviction.clone().withdraw("no", play.now),
                EvictionScenarioEvent::SecondDriver => play.add_other_driver(),
                EvictionScenarioEvent::Crashes(writes) => {
                    for _ in 0..writes {
                        play.step();
                    }
                    play.restart();
                }
            }
            if !matches!(event, EvictionScenarioEvent::Crashes(_)) {
                play.settle();
            }
        }
        play.remove_pod();
        play.settle();
        play.wait(40);
        prop_assert!(matches!(play.pod_eviction.desired, DesiredEviction::Finished(_)), "{:?}", play.pod_eviction.desired);
        prop_assert_eq!((play.cache.requests().count(), play.cache.evictions().count()), (0, 0));
    }
}
