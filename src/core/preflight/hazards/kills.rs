//! The OOM kills that speak against a lowered memory limit: those in pod status, in the record and in Prometheus.

use jiff::Timestamp;

use super::{Evidence, Facts};
use crate::core::analysis::usage::WEEK;
use crate::core::base::time::elapsed;
use crate::core::model::pod::PodView;
use crate::core::model::resources::Setting;
use crate::core::record::evidence::last_kill::LastKill;
use crate::core::record::journal::{Harm, RunSummary};
use crate::core::record::stored_text::causes::was_oom_killed;

struct Kill<'a> {
    pod: &'a PodView,
    limit: u64,
    is_new: bool,
    /// Its time, if that is within the last week.
    recent: Option<Timestamp>,
}

/// Whether the pod's status has an OOM kill after this time. Without a time, any kill counts.
pub(crate) fn was_killed_since(pod: &PodView, since: Option<Timestamp>) -> bool {
    pod.containers.iter().any(|(name, _)| killed_at(pod, name) > since)
}

/// When the container was last OOM-killed, if its status says so.
pub(super) fn killed_at(pod: &PodView, container: &str) -> Option<Timestamp> {
    pod.containers.get(container)?.last_termination().filter(|exit| exit.is_oom_kill())?.finished_at
}

/// The most telling kill at this limit or a higher one. One of the last week comes before any other.
pub(super) fn find(limit: &Setting, facts: &Facts<'_>) -> Option<Evidence> {
    let is_rechecked = facts.rechecked.iter().any(|known| known.container == limit.slot.container);
    // The health recheck names a kill at the value itself.
    let is_against = |killed: u64| killed > limit.amount || (killed == limit.amount && !is_rechecked);

    let sources = [in_status(limit, facts), in_record(limit, facts, is_against), in_history(limit, facts, is_against)];
    sources.into_iter().flatten().min_by_key(|kill| !is_recent(kill))
}

pub(super) const fn is_recent(kill: &Evidence) -> bool {
    !matches!(kill, Evidence::Killed { recent: None, .. })
}

fn within_last_week(at: Timestamp, now: Timestamp) -> Option<Timestamp> {
    (elapsed(at, now) <= WEEK).then_some(at)
}

/// The new kills if there are any, or else the recent ones, and of those the ones at the highest limit.
fn in_status(limit: &Setting, facts: &Facts<'_>) -> Option<Evidence> {
    let kills = facts.pods.iter().filter_map(|pod| kill_against(limit, pod, facts)).collect::<Vec<_>>();
    let rank = |kill: &Kill<'_>| (kill.is_new, kill.recent.is_some(), kill.limit);
    let worst = kills.iter().max_by_key(|kill| rank(kill))?;

    let alike = kills.iter().filter(|kill| rank(kill) == rank(worst));
    let mut pods = alike.map(|kill| kill.pod.name.clone()).collect::<Vec<_>>();
    pods.sort();
    let recent = kills.iter().filter_map(|kill| kill.recent).max();
    Some(Evidence::Killed { pods, limit: worst.limit, is_new: worst.is_new, recent })
}

fn kill_against<'a>(new_limit: &Setting, pod: &'a PodView, facts: &Facts<'_>) -> Option<Kill<'a>> {
    let container = &new_limit.slot.container;
    let kill = LastKill::of(facts.runs, pod, container, Some(facts.workload), facts.now)?;
    let limit = kill.highest_limit().filter(|limit| *limit >= new_limit.amount)?;

    let confirmed = facts.seen.filter(|seen| seen.is_confirmed).map(|seen| &seen.amounts);
    let is_unseen = confirmed.is_some_and(|confirmed| killed_at(pod, container) > confirmed.last_kill);
    let is_new = is_unseen && limit > new_limit.amount;
    let is_rechecked = facts.rechecked.iter().any(|known| known.pod == pod.name && known.container == *container);
    (is_new || !is_rechecked).then_some(Kill { pod, limit, is_new, recent: within_last_week(kill.at, facts.now) })
}

/// The killed pods may be gone.
fn in_record(limit: &Setting, facts: &Facts<'_>, is_against: impl Fn(u64) -> bool) -> Option<Evidence> {
    let container = &limit.slot.container;
    let denials = facts.denied.values().filter(|denial| was_oom_killed(&denial.cause, container));
    let of_denials = denials.filter_map(|denial| Some((denial.target.amount(&limit.slot)?, denial.run, denial.at)));
    let of_runs = facts.runs.iter().filter_map(|run| Some((killed_limit_in(run, limit)?, run.started.run, run.at)));

    let kills = of_denials.chain(of_runs).filter(|(killed, ..)| is_against(*killed));
    let (limit, run, at) = kills.filter(|(_, _, at)| within_last_week(*at, facts.now).is_some()).max()?;
    Some(Evidence::KilledInRun { run, limit, at })
}

/// The limit at which a kill has failed the run, or which the run has raised because of a kill.
fn killed_limit_in(run: &RunSummary, Setting { slot, .. }: &Setting) -> Option<u64> {
    let has_failed = run.outcome.cause().is_some_and(|cause| was_oom_killed(cause, &slot.container));
    let of_failure = run.started.target.amount(slot).filter(|_| has_failed);
    let of_rescue = run.started.oom_kills().filter(|kill| kill.container == slot.container).map(|kill| kill.limit);

    // A summary keeps no kill at the old limit, but such a kill has made the run urgent.
    let rescued = run.started.rescue.as_ref().filter(|_| run.started.is_urgent()).map(|rescue| &rescue.containers);
    let is_only_rescued = rescued.is_some_and(|containers| containers.iter().eq([&slot.container]));
    let old_limit = run.baselines.iter().filter_map(|(baseline, _)| baseline.amount(slot)).min();
    let before_rescue = old_limit.filter(|old| is_only_rescued && Some(*old) < run.started.target.amount(slot));
    of_rescue.chain(of_failure).chain(before_rescue).max()
}

fn in_history(limit: &Setting, facts: &Facts<'_>, is_against: impl Fn(u64) -> bool) -> Option<Evidence> {
    let Setting { slot, amount } = limit;
    let killed = facts.readings.history.get(&slot.container)?.killed_limit.filter(|killed| is_against(*killed))?;

    let (new, old) = slot.key.display_pair(*amount, killed);
    let text = format!(
        "container {} was OOM-killed at {} {old} within the last 7 days; {new} is likely to fail too",
        slot.container, slot.key
    );
    Some(Evidence::Known { harm: Harm::Kill { limit: killed, at: None }, text })
}
