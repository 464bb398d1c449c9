//! The rule of `--keep-going`: when so many workloads have failed that they probably have a common cause.
//!
//! A failure ends earlier than a pass, so failures are counted against the workloads that have started. Each cluster
//! counts its decreases apart from its other changes, because a passed increase says nothing about a decrease.

use crate::core::rollout::outcome::{Goal, Outcome};

/// Fewer failures may be chance, however few workloads have started.
const MIN_FAILURES: usize = 5;

/// One in this many started workloads may fail.
const TOLERATED_ONE_IN: usize = 4;

/// The rule, worded to follow "once".
pub(crate) const RULE: &str = "at least 5, and more than a quarter of those started, have failed";

/// The nearest fixed budget, for an Indexed Job. It tolerates a quarter of all workloads, not of those started.
pub(crate) fn fixed_budget(workloads: usize) -> usize {
    (workloads / TOLERATED_ONE_IN).max(MIN_FAILURES - 1)
}

/// The runs that say something about each other.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trials {
    running: usize,
    passed: usize,
    failed: usize,
}

impl Trials {
    pub(super) const fn start(&mut self) {
        self.running += 1;
    }

    /// A workload that was refused, or is idle, has tried nothing.
    pub(super) fn end(&mut self, outcome: &Outcome) {
        let has_passed = matches!(outcome, Outcome::Done(goal) | Outcome::Partial(goal) | Outcome::Unchecked(goal) if *goal != Goal::Undone);

        self.running -= 1;
        self.passed += usize::from(has_passed || outcome.awaits_approval());
        self.failed += usize::from(outcome.counts_as_failure() && !outcome.lacks_load());
    }

    pub(super) const fn have_common_cause(self) -> bool {
        self.failed >= MIN_FAILURES && self.failed * TOLERATED_ONE_IN > self.running + self.passed + self.failed
    }

    /// Until a run has passed, no workload takes the place of a failed one in the first group.
    pub(super) fn admit_another(self, first_group: usize) -> bool {
        self.passed > 0 || self.running + self.failed < first_group.max(MIN_FAILURES)
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use rstest::rstest;

    use super::super::{FleetScheduler, Parallel, ScheduleSlot, StopRule};
    use super::*;
    use crate::core::base::digest::hex_digest;
    use crate::core::base::exit::Exit;

    /// How long one, two and three pods take with the default windows.
    const SECONDS_TO_PASS: [u64; 3] = [340, 680, 750];

    #[derive(Clone, Copy)]
    struct Member {
        is_cut: bool,
        fails: bool,
        seconds: u64,
    }

    struct Simulated {
        started: usize,
        seconds: u64,
        exit: Exit,
    }

    /// 500 decreases in the order of a fleet, which starts with the fewest pods. A failure comes at any time of its run.
    fn draw(seed: usize, percent_failing: u64) -> Vec<Member> {
        let members = (0..500).map(|index| {
            let random = u64::from_str_radix(&hex_digest(format!("{seed} {index}"), 12), 16).unwrap();
            let fails = random % 100 < percent_failing;
            let to_pass = SECONDS_TO_PASS[index * 3 / 500];
            Member { is_cut: true, fails, seconds: if fails { random / 100 % to_pass } else { to_pass } }
        });
        members.collect()
    }

    fn simulate(members: &[Member], parallel: Parallel) -> Simulated {
        let slots = members.iter().map(|member| ScheduleSlot { is_cut: member.is_cut, ..ScheduleSlot::default() });
        let mut fleet = FleetScheduler::new(slots, parallel.resolve(members.len()), 0)
            .growing_as(parallel)
            .stopping_by(StopRule::CommonCause);

        let mut started = 0;
        let mut now = 0;
        let mut running = BinaryHeap::new();
        loop {
            while let Some(index) = fleet.start_next() {
                started += 1;
                running.push(Reverse((now + members[index].seconds, index)));
            }
            let Some(Reverse((end, index))) = running.pop() else {
                return Simulated { started, seconds: now, exit: fleet.exit() };
            };
            now = end;
            fleet.ended(index, if members[index].fails { Outcome::Failed } else { Outcome::Done(Goal::Validated) });
        }
    }

    #[test]
    fn random_failures_stop_at_most_one_fleet_in_100() {
        let fleets = proptest::test_runner::Config::default().cases.min(100) as usize;
        let stopped = (0..fleets).filter(|seed| simulate(&draw(*seed, 5), Parallel::Growing).started < 500).count();
        assert!(stopped <= fleets / 100, "{stopped}");
    }

    #[rstest]
    #[case::at_once(0, Parallel::Growing, 32)]
    #[case::after_many_increases(400, Parallel::Growing, 32)]
    #[case::one_at_a_time(400, Parallel::Count(1), MIN_FAILURES)]
    fn only_the_first_group_of_failing_decreases_starts(
        #[case] increases: usize,
        #[case] parallel: Parallel,
        #[case] most: usize,
    ) {
        let mut members = draw(0, 100);
        members[..increases].fill(Member { is_cut: false, fails: false, seconds: 30 });

        let result = simulate(&members, parallel);
        assert!((MIN_FAILURES..=most).contains(&(result.started - increases)), "{}", result.started);
        assert_eq!(result.exit, Exit::RolledBack);
    }

    #[test]
    fn a_week_with_a_few_failures_takes_less_than_an_hour() {
        for seed in 0..5 {
            let result = simulate(&draw(seed, 2), Parallel::Growing);
            assert_eq!((result.started, result.exit), (500, Exit::PartiallyDone));
            assert!(result.seconds <= 3600, "{}", result.seconds);
        }
    }
}
