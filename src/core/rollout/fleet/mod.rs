//! Fleet scheduling: start order, concurrency, the failure budget and the exit code.
//!
//! A fleet has no record of its own; its state is in the records of its workloads. Rerunning the command skips finished
//! workloads and resumes interrupted ones.

pub(crate) mod approval;
pub(crate) mod common_cause;
mod event;
mod member;
pub(crate) mod mode;
pub(crate) mod overlaps;
pub(crate) mod promotion;
mod requests_delta;
pub(crate) mod starts;
mod waves;

pub(crate) use event::{FleetEvent, FleetItem, FleetStarted, FleetTotals, Reselection, WorkloadOutcome};
pub(crate) use member::FleetMember;
pub(crate) use requests_delta::RequestsDelta;
pub(crate) use waves::Waves;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use self::common_cause::Trials;
use super::outcome::{Goal, Outcome};
use crate::core::base::exit::Exit;
use crate::core::record::run::outcome::StopReason;

/// The limit of `Parallel::Growing`.
const MAX_GROWN: usize = 128;

/// The number of concurrent workloads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Parallel {
    Auto,
    /// The default under `--verify`, where each step waits for minutes and each workload is checked on its own. It
    /// grows by one for each workload that passes. For cuts, only a passed cut counts.
    Growing,
    Count(usize),
}

impl Parallel {
    /// The initial concurrency for a fleet of this size. `Auto` is only a tenth of it (4 to 32), so that a mistake common to
    /// all workloads is caught before most of them start.
    pub(crate) fn resolve(self, workloads: usize) -> usize {
        match self {
            Self::Auto => workloads.div_ceil(10).clamp(4, 32),
            Self::Growing => Self::Auto.resolve(workloads).max(8),
            Self::Count(count) => count,
        }
    }
}

impl FromStr for Parallel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            _ if text == "auto" => Ok(Self::Auto),
            Ok(count @ 1..) => Ok(Self::Count(count)),
            _ => Err("expected a positive number of workloads, or auto".to_owned()),
        }
    }
}

/// The failure budget. Once it is exceeded, no further workload starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MaxFailed {
    Count(usize),
    Percent(u8),
    /// `--keep-going`, whose budget grows with the workloads that have started.
    UntilCommonCause,
}

impl Default for MaxFailed {
    fn default() -> Self {
        Self::Count(0)
    }
}

impl MaxFailed {
    /// The number of failures that a fleet of this size tolerates. A percentage is rounded down.
    pub(crate) fn resolve(self, workloads: usize) -> usize {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => workloads * usize::from(percent) / 100,
            Self::UntilCommonCause => workloads,
        }
    }
}

impl FromStr for MaxFailed {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|percent| *percent <= 100).map(Self::Percent),
            None => text.parse().ok().map(Self::Count),
        };
        parsed.ok_or_else(|| "expected a number such as 5, or a percentage up to 100% such as 5%".to_owned())
    }
}

impl fmt::Display for MaxFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
            Self::UntilCommonCause => f.write_str("--keep-going"),
        }
    }
}

/// When a fleet stops starting workloads, and what it exits with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StopRule {
    /// Once the failure budget is exceeded. A tolerated failure makes the fleet partly done.
    Budget,
    /// Like `Budget`, once the failures probably have a common cause.
    CommonCause,
    /// At the first workload that does not succeed, whose exit code is that of the command. A paused workload stops the
    /// others only if the user has declined to approve it, so that one `resume` approves a step of each.
    FirstFailure { prompts_for_approval: bool },
}

impl StopRule {
    const fn stops_after(self, outcome: &Outcome) -> bool {
        let Self::FirstFailure { prompts_for_approval } = self else { return false };
        let keeps_values = outcome.is_success()
            || matches!(outcome, Outcome::Partial(_) | Outcome::Unchecked(_) | Outcome::Unhealthy | Outcome::Outgrown);
        !keeps_values && (prompts_for_approval || !outcome.awaits_approval())
    }
}

/// The scheduling state of a workload.
#[derive(Clone, PartialEq, Eq, Debug)]
enum MemberState {
    Pending,
    Running,
    Finished(Outcome),
}

/// The wave and cluster that a workload is scheduled in.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ScheduleSlot {
    pub wave: usize,
    /// Concurrency is limited per cluster, so an unresponsive cluster does not block the others.
    pub cluster: usize,
    /// It lacks quota or capacity that others may free, so it starts after the rest of its wave in its cluster.
    pub awaits_room: bool,
    /// Its run lowers a value.
    pub is_cut: bool,
    /// Its rollback was interrupted, so pods may still have values that have failed.
    pub is_rolling_back: bool,
}

/// The workloads whose failures are counted together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Peers {
    cluster: usize,
    are_cuts: bool,
}

impl ScheduleSlot {
    const fn peers(self) -> Peers {
        Peers { cluster: self.cluster, are_cuts: self.is_cut }
    }
}

/// A number of workloads, and how many of them are cuts.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    all: usize,
    cuts: usize,
}

impl Tally {
    fn count(&mut self, slot: ScheduleSlot) {
        self.all += 1;
        self.cuts += usize::from(slot.is_cut);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct FleetScheduler {
    /// In start order.
    members: Vec<(ScheduleSlot, MemberState)>,
    /// The initial concurrency of each cluster.
    parallel: usize,
    /// The workloads that have passed in each cluster, if they raise its concurrency.
    passed: Option<BTreeMap<usize, Tally>>,
    max_failed: usize,
    /// Whether a workload that is held for lack of load counts as a failure.
    counts_idle: bool,
    rule: StopRule,
    trials: BTreeMap<Peers, Trials>,
    /// The exit code set by a signal or by the rule.
    stopped: Option<Exit>,
}

impl FleetScheduler {
    pub(crate) fn new(slots: impl IntoIterator<Item = ScheduleSlot>, parallel: usize, max_failed: usize) -> Self {
        let members = slots.into_iter().map(|slot| (slot, MemberState::Pending)).collect();
        Self {
            members,
            parallel,
            passed: None,
            max_failed,
            counts_idle: true,
            rule: StopRule::Budget,
            trials: BTreeMap::new(),
            stopped: None,
        }
    }

    /// Lets the concurrency grow, if `parallel` does.
    #[must_use]
    pub(crate) fn growing_as(self, parallel: Parallel) -> Self {
        Self { passed: (parallel == Parallel::Growing).then(BTreeMap::new), ..self }
    }

    #[must_use]
    pub(crate) fn counting_idle(self, counts_idle: bool) -> Self {
        Self { counts_idle, ..self }
    }

    #[must_use]
    pub(crate) fn stopping_by(self, rule: StopRule) -> Self {
        Self { rule, ..self }
    }

    /// How many workloads may run in the cluster. A raise passes without an analysis, so it is no evidence for cuts.
    fn concurrency(&self, cluster: usize) -> Tally {
        let Some(passed) = self.passed.as_ref().and_then(|passed| passed.get(&cluster)) else {
            return Tally { all: self.parallel, cuts: self.parallel };
        };
        let grown = |passed: usize| (self.parallel + passed).min(MAX_GROWN);
        Tally { all: grown(passed.all), cuts: grown(passed.cuts) }
    }

    /// How long the fleet takes if each workload passes after its duration.
    pub(crate) fn total_duration(mut self, durations: &[Duration]) -> Duration {
        let (mut now, mut running) = (Duration::ZERO, BinaryHeap::new());
        loop {
            while let Some(member) = self.start_next() {
                running.push(Reverse((now.saturating_add(durations[member]), member)));
            }
            let Some(Reverse((end, member))) = running.pop() else { return now };
            now = end;
            self.ended(member, Outcome::Done(Goal::Validated));
        }
    }

    /// Starts the next workload, if one may start, and returns its index. A wave starts once the previous one has
    /// finished. A workload that awaits approval counts as unfinished.
    pub(crate) fn start_next(&mut self) -> Option<usize> {
        if self.stopped.is_some() {
            return None;
        }

        let next = if self.is_budget_exceeded() { self.next_interrupted_rollback() } else { self.next_in_wave() }?;
        self.members[next].1 = MemberState::Running;
        self.trials.entry(self.members[next].0.peers()).or_default().start();
        Some(next)
    }

    /// The failure budget keeps values from spreading, so it does not apply to a rollback that has begun.
    fn next_interrupted_rollback(&self) -> Option<usize> {
        self.members.iter().position(|(slot, state)| {
            slot.is_rolling_back && *state == MemberState::Pending && self.running_in(slot.cluster).all < self.parallel
        })
    }

    fn running_in(&self, cluster: usize) -> Tally {
        let mut running = Tally::default();
        for (slot, _) in self.members.iter().filter(|(_, state)| *state == MemberState::Running) {
            if slot.cluster == cluster {
                running.count(*slot);
            }
        }
        running
    }

    fn next_in_wave(&self) -> Option<usize> {
        let is_finished =
            |state: &MemberState| matches!(state, MemberState::Finished(outcome) if !outcome.awaits_approval());
        let wave = self.members.iter().filter(|(_, state)| !is_finished(state)).map(|(slot, _)| slot.wave).min()?;
        let may_free_room = |(slot, state): &&(ScheduleSlot, MemberState)| {
            slot.wave == wave && !slot.awaits_room && !matches!(state, MemberState::Finished(_))
        };
        let freeing = self.members.iter().filter(may_free_room).map(|(slot, _)| slot.cluster).collect::<BTreeSet<_>>();
        // Nothing overtakes a waiting cut: a later raise may need the capacity that it frees.
        let mut seen_clusters = BTreeSet::new();
        let may_start = |(slot, state): &(ScheduleSlot, MemberState)| {
            let awaits_room = slot.awaits_room && freeing.contains(&slot.cluster);
            let is_due = slot.wave == wave && *state == MemberState::Pending && !awaits_room;
            if !is_due || !seen_clusters.insert(slot.cluster) {
                return false;
            }
            let running = self.running_in(slot.cluster);
            let limit = self.concurrency(slot.cluster);
            let trials = self.trials.get(&slot.peers()).filter(|_| self.rule == StopRule::CommonCause);
            let is_admitted = trials.is_none_or(|trials| trials.admit_another(self.parallel));
            is_admitted && running.all < limit.all && (!slot.is_cut || running.cuts < limit.cuts)
        };
        self.members.iter().position(may_start)
    }

    pub(crate) fn ended(&mut self, member: usize, outcome: Outcome) {
        let (slot, state) = &mut self.members[member];
        if let (Some(passed), Outcome::Done(Goal::Validated | Goal::Persisted)) = (&mut self.passed, &outcome) {
            passed.entry(slot.cluster).or_default().count(*slot);
        }
        if *state == MemberState::Running {
            self.trials.entry(slot.peers()).or_default().end(&outcome);
        }
        if *state == MemberState::Running && self.rule.stops_after(&outcome) {
            self.stopped.get_or_insert(outcome.exit());
        }
        *state = MemberState::Finished(outcome);
    }

    /// Stops starting workloads and sets the exit code.
    pub(crate) fn stop(&mut self, exit: Exit) {
        self.stopped.get_or_insert(exit);
    }

    /// Whether the failure budget is exceeded.
    pub(crate) fn is_budget_exceeded(&self) -> bool {
        let counts = |outcome: &&Outcome| outcome.counts_as_failure() && (self.counts_idle || !outcome.lacks_load());
        match self.rule {
            StopRule::Budget => self.outcomes().flatten().filter(counts).count() > self.max_failed,
            StopRule::CommonCause => self.trials.values().any(|trials| trials.have_common_cause()),
            StopRule::FirstFailure { .. } => false,
        }
    }

    /// The exit code once no workload is running.
    pub(crate) fn exit(&self) -> Exit {
        // Most failures are tolerated or reported by the budget, and only make the fleet partly done.
        let exits = self.outcomes().map(|outcome| match outcome {
            Some(outcome) if outcome.is_success() => Exit::Done,
            Some(
                outcome @ (Outcome::RollbackIncomplete
                | Outcome::Unfinished(StopReason::TimedOut | StopReason::AwaitingApproval { .. })
                | Outcome::StoppedWhilePersisting(StopReason::TimedOut)),
            ) => outcome.exit(),
            Some(_) | None if matches!(self.rule, StopRule::Budget | StopRule::CommonCause) => Exit::PartiallyDone,
            // It was left out before the prompt.
            Some(Outcome::Refused) => Exit::PartiallyDone,
            Some(outcome) => outcome.exit(),
            None => Exit::Done,
        });
        let budget = self.is_budget_exceeded().then_some(Exit::RolledBack);
        exits.chain(budget).chain(self.stopped).max().unwrap_or(Exit::Done)
    }

    /// The outcome of each workload, if it has one.
    fn outcomes(&self) -> impl Iterator<Item = Option<&Outcome>> {
        self.members.iter().map(|(_, state)| match state {
            MemberState::Finished(outcome) => Some(outcome),
            MemberState::Pending | MemberState::Running => None,
        })
    }
}

#[cfg(test)]
mod tests;
