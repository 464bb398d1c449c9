//! Compares one symptom since a cut with the time before it.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::windows::{Sample, Sides, daily_level, length, recurring_level, repeats_weekly, samples, worst};
use super::{BASELINE, Cut, Finding, Symptom};
use crate::core::analysis::decimal::Decimal;
use crate::core::time::{after, elapsed};
use crate::core::usage::{MIN_HISTORY, Timeline, WHOLE};

/// The smallest rise of CPU pressure or throttling that counts. A quiet node has up to 6% of pressure.
pub(crate) const CPU_MARGIN: u64 = WHOLE / 10;

/// A pod with enough memory does not stall at all.
const MEMORY_MARGIN: u64 = WHOLE / 100;

/// A symptom is still going on if this many of the last minutes have it.
const ONGOING_MINUTES: usize = 5;

/// A symptom lasts longer than before if it has this many times the hours.
const LASTING_FACTOR: usize = 3;

/// An older minute is not the present.
const MAX_AGE: Duration = Duration::from_mins(5);

/// How much a symptom says against a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Evidence {
    Absent,
    /// It came once, or the time before the cut is too short to compare with.
    Doubtful(Finding),
    /// Too serious for a confirmation, although the value may not be its cause.
    Unexplained(Finding),
    Harm(Finding),
}

pub(super) fn decimal(millionths: u64) -> Decimal {
    Decimal::millionths(i64::try_from(millionths).unwrap_or(i64::MAX))
}

fn above(hours: &[Sample], cutoff: u64) -> Vec<Sample> {
    hours.iter().copied().filter(|sample| sample.value > cutoff).collect()
}

/// Pressure or throttling.
pub(super) struct Share<'a> {
    pub symptom: Symptom,
    pub hourly: &'a Timeline,
    pub recent: &'a Timeline,
    /// A container has just started, so the last minutes show its start.
    pub is_starting: bool,
}

impl Share<'_> {
    /// Harm if it recurs or is still going on, above what there was before.
    pub(super) fn evidence(&self, cut: &Cut, now: Timestamp) -> Evidence {
        let hours = Sides::of(self.hourly, cut);
        // Without a limit, there was no throttling and no series.
        let had_none = self.symptom == Symptom::Throttling && cut.old.is_none();
        let has_history = had_none || length(&hours.before) >= MIN_HISTORY;
        if has_history && let Some(finding) = self.lasting(&hours) {
            return Evidence::Harm(finding);
        }
        let last_minutes = worst(&samples(self.recent.range(..=cut.started))).map(|sample| sample.value);
        let before = if has_history {
            Some(recurring_level(&hours.before))
        } else {
            worst(&hours.before).map(|sample| sample.value).max(last_minutes)
        };
        let cutoff = self.cutoff(before.unwrap_or(0));
        let mut troubled = above(&hours.after, cutoff);
        let ongoing = self.ongoing(cut, self.cutoff(before.max(last_minutes).unwrap_or(0)), now);
        troubled.extend(ongoing);
        let Some(finding) = self.finding(before, &troubled) else { return Evidence::Absent };
        let highest_before = worst(&hours.before).map_or(0, |sample| sample.value);
        let is_weekly = repeats_weekly(&above(&hours.after, self.cutoff(highest_before)));
        let recurs = has_history && (is_weekly || recurring_level(&hours.after) > cutoff);
        let has_begun = ongoing.is_some() && before.is_some();
        if recurs || has_begun { Evidence::Harm(finding) } else { Evidence::Doubtful(finding) }
    }

    /// A long incident before the cut raises that week's level, so the time above a usual day is compared too.
    fn lasting(&self, hours: &Sides) -> Option<Finding> {
        let usual = daily_level(&hours.before);
        let before = above(&hours.before, self.cutoff(usual)).len();
        let since = above(&hours.after, self.cutoff(usual));
        let expected = (before * hours.after.len()).div_ceil(hours.before.len().max(1)).max(before);
        if before == 0 || since.len() <= LASTING_FACTOR * (expected + 1) {
            return None;
        }
        self.finding(Some(usual), &since)
    }

    fn finding(&self, before: Option<u64>, above: &[Sample]) -> Option<Finding> {
        let highest = worst(above)?;
        Some(Finding {
            symptom: self.symptom,
            at: highest.at,
            before: before.map(decimal),
            after: decimal(highest.value),
            times: above.iter().map(|sample| sample.at).collect(),
        })
    }

    /// Growing traffic raises a symptom that was there before, so the margin grows with it. It shrinks again near 1, which
    /// no share can exceed.
    fn cutoff(&self, before: u64) -> u64 {
        let margin = if self.symptom == Symptom::MemoryPressure { MEMORY_MARGIN } else { CPU_MARGIN };
        let half_of_the_rest = WHOLE.saturating_sub(before) / 2;
        before + margin.max(before / 2).min(half_of_the_rest.max(MEMORY_MARGIN))
    }

    /// The worst of the last minutes, if all are above the cutoff.
    fn ongoing(&self, cut: &Cut, cutoff: u64, now: Timestamp) -> Option<Sample> {
        if self.is_starting {
            return None;
        }
        let since_cut = self.recent.range(after(cut.started, Duration::from_secs(1))..);
        let last = samples(since_cut.rev().take(ONGOING_MINUTES));
        let is_present = elapsed(last.first()?.at, now) <= MAX_AGE;
        if is_present && last.len() == ONGOING_MINUTES && last.iter().all(|sample| sample.value > cutoff) {
            return worst(&last);
        }
        None
    }
}

/// Harm if incidents are new, or more than twice as frequent as before. `history` is how much of the time before the cut
/// has data.
pub(super) fn of_incidents(
    symptom: Symptom,
    times: &BTreeSet<(&str, Timestamp)>,
    cut: &Cut,
    history: Duration,
    now: Timestamp,
) -> Evidence {
    let times = times.iter().map(|(_, at)| *at);
    let since = times.clone().filter(|at| *at > cut.started).collect::<Vec<_>>();
    let Some(last) = since.iter().max().copied() else { return Evidence::Absent };
    let before = times.filter(|at| *at <= cut.started && elapsed(*at, cut.started) <= BASELINE).count() as u64;
    let count = since.len() as u64;
    let age = elapsed(cut.started, now);
    // Retention has removed part of the baseline, which may have had a weekly incident.
    let has_lost_history = age > BASELINE && history + MIN_HISTORY < BASELINE;
    let expected = if before == 0 && has_lost_history {
        age.as_secs().div_ceil(BASELINE.as_secs())
    } else {
        (before * age.as_secs()).div_ceil(history.max(MIN_HISTORY).as_secs()).max(before)
    };
    let is_known = before > 0 || !(history.is_zero() || has_lost_history);
    let shown_before = is_known.then(|| Decimal::from_integer(before));
    let finding =
        Finding { symptom, at: last, before: shown_before, after: Decimal::from_integer(count), times: since };
    if expected == 0 || count > 2 * expected + 2 {
        Evidence::Harm(finding)
    } else if count > 2 * expected || before == 0 {
        Evidence::Unexplained(finding)
    } else {
        Evidence::Absent
    }
}
