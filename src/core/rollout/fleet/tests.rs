//! The scheduler of a fleet.

use proptest::prelude::*;
use rstest::rstest;

use super::*;

const DONE: Outcome = Outcome::Done(Goal::Validated);
const PAUSED: Outcome = Outcome::Unfinished(StopReason::AwaitingApproval { step: 0, throttling: None });

fn total_minutes(runs: &[u64], parallel: Parallel) -> u64 {
    let fleet = FleetScheduler::new(vec![ScheduleSlot::default(); runs.len()], parallel.resolve(runs.len()), 0);
    let durations = runs.iter().copied().map(Duration::from_mins).collect::<Vec<_>>();
    fleet.growing_as(parallel).total_duration(&durations).as_secs() / 60
}

#[rstest]
#[case::doubles_with_each_round(50, Parallel::Growing, 3)]
#[case::up_to_its_limit(32 + 64 + 128 + 128 + 1, Parallel::Growing, 5)]
#[case::unless_it_is_explicit(50, Parallel::Auto, 10)]
fn concurrency_grows_as_workloads_pass(#[case] workloads: usize, #[case] parallel: Parallel, #[case] rounds: u64) {
    assert_eq!(total_minutes(&vec![1; workloads], parallel), rounds);
}

/// Ten raises, twenty cuts, and a raise that needs their capacity.
fn raises_then_cuts() -> FleetScheduler {
    let slot = |member| ScheduleSlot { is_cut: (10..30).contains(&member), ..ScheduleSlot::default() };
    FleetScheduler::new((0..31).map(slot), 8, 0).growing_as(Parallel::Growing)
}

#[rstest]
#[case::passed(DONE, 2)]
#[case::unchanged(Outcome::Unchanged, 1)]
#[case::left_out(Outcome::NothingToDo, 1)]
#[case::refused(Outcome::Refused, 1)]
fn only_a_passed_cut_lets_more_cuts_run(#[case] outcome: Outcome, #[case] started: usize) {
    let mut fleet = raises_then_cuts();
    for raise in 0..10 {
        assert_eq!(fleet.start_next(), Some(raise));
        fleet.ended(raise, DONE);
    }
    assert_eq!(std::iter::from_fn(|| fleet.start_next()).collect::<Vec<_>>(), (10..18).collect::<Vec<_>>());
    fleet.ended(10, outcome);
    assert_eq!(std::iter::from_fn(|| fleet.start_next()).count(), started);
}

#[test]
fn the_estimate_does_not_widen_cuts_for_raises() {
    let mut durations = [Duration::ZERO; 31];
    durations[10..19].fill(Duration::from_mins(1));
    assert_eq!(raises_then_cuts().total_duration(&durations), Duration::from_mins(2));
}

#[rstest]
#[case("auto", 12, 4)]
#[case("auto", 200, 20)]
#[case("auto", 5_000, 32)]
#[case("7", 3, 7)]
fn parallel_resolves_to_a_count(#[case] text: &str, #[case] workloads: usize, #[case] want: usize) {
    assert_eq!(text.parse::<Parallel>().unwrap().resolve(workloads), want);
}

#[rstest]
#[case("5", 200, 5)]
#[case("0", 200, 0)]
#[case("5%", 200, 10)]
#[case("5%", 19, 0)]
fn max_failed_resolves_to_a_count(#[case] text: &str, #[case] workloads: usize, #[case] want: usize) {
    assert_eq!(text.parse::<MaxFailed>().unwrap().resolve(workloads), want);
}

#[rstest]
#[case(1, 10)]
#[case(2, 6)]
#[case(9, 4)]
fn runs_share_the_parallel_slots(#[case] parallel: usize, #[case] minutes: u64) {
    assert_eq!(total_minutes(&[1, 2, 3, 4], Parallel::Count(parallel)), minutes);
}

#[test]
fn invalid_numbers_are_rejected() {
    assert!(["", "0", "-1", "all"].iter().all(|text| text.parse::<Parallel>().is_err()));
    assert!(["", "-1", "101%", "%", "few"].iter().all(|text| text.parse::<MaxFailed>().is_err()));
}

#[test]
fn only_an_interrupted_rollback_starts_beyond_the_failure_budget() {
    let slot = |(wave, is_rolling_back)| ScheduleSlot { wave, is_rolling_back, ..ScheduleSlot::default() };
    let (parallel, max_failed) = (1, 0);
    let mut fleet = FleetScheduler::new([(0, false), (0, false), (0, true), (1, true)].map(slot), parallel, max_failed);
    assert_eq!(fleet.start_next(), Some(0));

    for (failed, next) in [(0, Some(2)), (2, Some(3)), (3, None)] {
        fleet.ended(failed, Outcome::Failed);
        assert_eq!((fleet.start_next(), fleet.start_next()), (next, None));
    }
    assert_eq!(fleet.exit(), Exit::RolledBack);
}

#[test]
fn a_wave_starts_after_the_previous_one_finishes() {
    let slots = [0, 0, 1].map(|wave| ScheduleSlot { wave, ..ScheduleSlot::default() });
    let (parallel, max_failed) = (2, 0);
    let mut fleet = FleetScheduler::new(slots, parallel, max_failed);
    assert_eq!([fleet.start_next(), fleet.start_next(), fleet.start_next()], [Some(0), Some(1), None]);
    fleet.ended(1, DONE);
    assert_eq!(fleet.start_next(), None);
    fleet.ended(0, Outcome::Refused);
    assert_eq!((fleet.start_next(), fleet.start_next()), (Some(2), None));
    fleet.ended(2, DONE);
    assert_eq!(fleet.exit(), Exit::PartiallyDone);
}

#[test]
fn a_workload_that_awaits_approval_blocks_only_later_waves() {
    let slots = [0, 0, 1].map(|wave| ScheduleSlot { wave, ..ScheduleSlot::default() });
    let (parallel, max_failed) = (1, 0);
    let mut fleet = FleetScheduler::new(slots, parallel, max_failed);
    for (member, outcome) in [(0, PAUSED), (1, DONE)] {
        assert_eq!(fleet.start_next(), Some(member));
        fleet.ended(member, outcome);
    }
    assert_eq!((fleet.start_next(), fleet.exit()), (None, Exit::Paused));
}

#[rstest]
#[case::all_done([DONE, DONE], Exit::Done)]
#[case::within_the_budget([DONE, Outcome::Failed], Exit::PartiallyDone)]
#[case::budget_exceeded([Outcome::Failed, Outcome::Unknown], Exit::RolledBack)]
#[case::rollback_incomplete([Outcome::RollbackIncomplete, Outcome::Partial(Goal::Undone)], Exit::RollbackIncomplete)]
#[case::timed_out([PAUSED, Outcome::Unfinished(StopReason::TimedOut)], Exit::TimedOut)]
fn exit_codes_are_aggregated(#[case] outcomes: [Outcome; 2], #[case] want: Exit) {
    let (parallel, max_failed) = (9, 1);
    let mut fleet = FleetScheduler::new([ScheduleSlot::default(); 2], parallel, max_failed);
    for (member, outcome) in outcomes.into_iter().enumerate() {
        fleet.ended(member, outcome);
    }
    assert_eq!(fleet.exit(), want);
    fleet.stop(Exit::Interrupted);
    assert_eq!(fleet.exit(), Exit::Interrupted);
}

#[test]
fn an_unresponsive_cluster_does_not_block_others() {
    let slots = [0, 0, 0, 1, 1].map(|cluster| ScheduleSlot { cluster, ..ScheduleSlot::default() });
    let (parallel, max_failed) = (2, 0);
    let mut fleet = FleetScheduler::new(slots, parallel, max_failed);
    let started = std::iter::from_fn(|| fleet.start_next()).collect::<Vec<_>>();
    assert_eq!(started, [0, 1, 3, 4]);
}

#[rstest]
#[case::freed(DONE, Some(0))]
#[case::budget_exceeded(Outcome::Failed, None)]
fn a_workload_that_awaits_room_starts_last_in_its_cluster(#[case] outcome: Outcome, #[case] next: Option<usize>) {
    let slot = |(cluster, awaits_room)| ScheduleSlot { cluster, awaits_room, ..ScheduleSlot::default() };
    let (parallel, max_failed) = (2, 0);
    let mut fleet = FleetScheduler::new([(0, true), (0, false), (1, false)].map(slot), parallel, max_failed);
    assert_eq!([fleet.start_next(), fleet.start_next(), fleet.start_next()], [Some(1), Some(2), None]);
    fleet.ended(1, outcome);
    assert_eq!(fleet.start_next(), next);
}

proptest! {
    /// In any completion order: concurrency stays within the limit, nothing starts once the budget is exceeded,
    /// only one wave runs at a time, and all workloads start while the budget holds.
    #[test]
    fn scheduling_invariants_hold(
        waves in prop::collection::vec(0_usize..3, 1..30),
        parallel in 1_usize..6,
        max_failed in 0_usize..4,
        completions in prop::collection::vec((any::<prop::sample::Index>(), prop::bool::weighted(0.2)), 30),
    ) {
        let slots = waves.iter().map(|wave| ScheduleSlot { wave: *wave, ..ScheduleSlot::default() });
        let mut fleet = FleetScheduler::new(slots, parallel, max_failed);
        let (mut running, mut failed) = (Vec::new(), 0);
        let mut started = Vec::new();
        for (which, fails) in completions {
            while let Some(member) = fleet.start_next() {
                prop_assert!(failed <= max_failed);
                prop_assert!(!started.contains(&member));
                running.push(member);
                started.push(member);
            }
            prop_assert!(running.len() <= parallel);
            prop_assert!(running.iter().all(|member| waves[*member] == waves[running[0]]));
            if running.is_empty() {
                break;
            }
            let member = running.swap_remove(which.index(running.len()));
            fleet.ended(member, if fails { Outcome::Failed } else { DONE });
            failed += usize::from(fails);
        }
        prop_assert_eq!(fleet.is_budget_exceeded(), failed > max_failed);
        if !fleet.is_budget_exceeded() {
            prop_assert_eq!(started.len(), waves.len());
        }
    }
}

/// The largest workload has the highest risk, so it starts last.
#[test]
fn a_small_namespace_is_verified_in_half_an_hour() {
    let runs = [1, 1, 1, 2, 2, 2, 2, 2, 4].map(|steps| 6 * steps);
    assert_eq!(total_minutes(&runs, Parallel::Growing), 30);
}
