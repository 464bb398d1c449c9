//! Property test: for any order of events and crashes, every write is valid and the eviction of a deleted pod finishes.

use proptest::prelude::*;

use super::play::{A, B, Play};
use crate::core::eviction::case::Wish;
use crate::core::eviction::order::EVICTOR;

#[derive(Clone, Copy, Debug)]
enum Happens {
    Completes(usize),
    Beats(usize),
    PodEnds,
    PodVanishes,
    Blocked(bool),
    Wait(u64),
    Withdrawn,
    /// The process crashes after this many more writes.
    Dies(usize),
    /// A second driver starts.
    Rival,
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        4 => (0..3usize).prop_map(Happens::Completes),
        4 => (0..3usize).prop_map(Happens::Beats),
        1 => Just(Happens::PodEnds),
        1 => Just(Happens::PodVanishes),
        2 => any::<bool>().prop_map(Happens::Blocked),
        4 => prop_oneof![0..30u64, 100..2000u64].prop_map(Happens::Wait),
        1 => Just(Happens::Withdrawn),
        4 => (0..6usize).prop_map(Happens::Dies),
        1 => Just(Happens::Rival),
    ]
}

proptest! {
    #[test]
    fn every_write_is_valid_and_every_eviction_finishes(story in proptest::collection::vec(happens(), 0..25)) {
        let mut play = Play::begin(&[(A, 5000), (B, 4000)]);
        let who = |index: usize| [A, B, EVICTOR][index];
        for event in story {
            match event {
                Happens::Completes(index) => play.report(who(index), true),
                Happens::Beats(index) => play.report(who(index), false),
                Happens::PodEnds => play.end_pod(),
                Happens::PodVanishes => play.remove_pod(),
                Happens::Blocked(blocked) => play.blocked = blocked,
                Happens::Wait(seconds) => play.jump(seconds),
                Happens::Withdrawn => play.case = play.case.clone().withdraw("no", play.now),
                Happens::Rival => play.add_rival(),
                Happens::Dies(writes) => {
                    for _ in 0..writes {
                        play.step();
                    }
                    play.restart();
                }
            }
            if !matches!(event, Happens::Dies(_)) {
                play.settle();
            }
        }
        play.remove_pod();
        play.settle();
        play.wait(40);
        prop_assert!(matches!(play.case.wish, Wish::Over(_)), "{:?}", play.case.wish);
        prop_assert_eq!((play.world.requests().count(), play.world.evictions().count()), (0, 0));
    }
}
