//! Compares one symptom since a cut with the time before it.
//!
//! A comparison of levels misses two kinds of regression, so kapr checks for them separately. Both need the same rise
//! as a level does.
//!
//! - A short weekly peak, which the level leaves out: the value has regressed if the symptom was that far above the
//!   highest earlier hour, at the same time in two weeks.
//! - A long incident before the cut has raised that week's level: the value has regressed if the symptom was that far
//!   above a usual day's peak for more than three times as many hours as before, plus three.
//!
//! Throttling and CPU pressure in a container's first five minutes do not count.
//!
//! The throttling of an added limit is always new, so it is `Regressed` even without a baseline.

use std::time::Duration;

use jiff::Timestamp;

use super::baseline::Baseline;
use super::windows::{Sample, Sides, daily_level, length, recurring_level, repeats_weekly, samples, worst};
use super::{Cut, Finding, Symptom};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::usage::{CPU_MARGIN, MEMORY_MARGIN};
use crate::core::analysis::usage::{MIN_HISTORY, Timeline, WHOLE};
use crate::core::base::time::{after, elapsed};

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
    /// It came once.
    Doubtful(Finding),
    /// Too serious for a confirmation, although the value may not be its cause.
    Unexplained(Finding),
    /// It is new and recurs, although the value may not be its cause.
    Suspect(Finding),
    /// It would be harm, but no baseline shows whether it is new.
    Unattributed(Finding),
    Harm(Finding),
}

impl Evidence {
    pub(super) const fn needs_attention(&self) -> bool {
        matches!(self, Self::Suspect(_) | Self::Unattributed(_) | Self::Harm(_))
    }

    /// The strongest has the lowest.
    pub(super) const fn rank(&self) -> u8 {
        match self {
            Self::Harm(_) => 0,
            Self::Unattributed(_) => 1,
            Self::Suspect(_) => 2,
            Self::Unexplained(_) => 3,
            Self::Doubtful(_) => 4,
            Self::Absent => 5,
        }
    }

    /// Evidence needs attention only if it still does `among` the occasions that the value can have caused.
    pub(super) fn if_caused(self, among: impl FnOnce(&Self) -> Self) -> Self {
        if !self.needs_attention() {
            return self;
        }
        let explained = among(&self);
        if explained.needs_attention() {
            explained
        } else {
            self.into_finding().map_or(Self::Absent, Self::Unexplained)
        }
    }

    pub(super) fn into_finding(self) -> Option<Finding> {
        match self {
            Self::Absent => None,
            Self::Doubtful(finding)
            | Self::Unexplained(finding)
            | Self::Suspect(finding)
            | Self::Unattributed(finding)
            | Self::Harm(finding) => Some(finding),
        }
    }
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
    /// A rise is harm only in the hours that the baseline covers.
    pub(super) fn evidence(&self, cut: &Cut, baseline: &Baseline, now: Timestamp) -> Evidence {
        let evidence = self.compare(cut, now);
        let (Evidence::Harm(finding), Baseline::Partial { .. }) = (&evidence, baseline) else { return evidence };
        if self.had_none(cut) {
            return evidence;
        }
        let [hourly, recent] = [self.hourly, self.recent].map(|timeline| {
            let mut covered = timeline.clone();
            covered.retain(|at, _| baseline.covers(*at));
            covered
        });
        let covered = Share { hourly: &hourly, recent: &recent, ..*self };
        if matches!(covered.compare(cut, now), Evidence::Harm(_)) {
            evidence
        } else {
            Evidence::Unattributed(Finding { before: None, ..finding.clone() })
        }
    }

    /// Without a limit, there was no throttling and no series.
    fn had_none(&self, cut: &Cut) -> bool {
        self.symptom == Symptom::Throttling && cut.old.is_none()
    }

    /// Harm if it recurs or is still going on, above what there was before.
    fn compare(&self, cut: &Cut, now: Timestamp) -> Evidence {
        let hours = Sides::of(self.hourly, cut);
        let has_history = self.had_none(cut) || length(&hours.before) >= MIN_HISTORY;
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
        let recurs = is_weekly || recurring_level(&hours.after) > cutoff;
        // A few hours before the cut say something about the hours after it, but not about other days.
        let is_comparable = has_history || (before.is_some() && elapsed(cut.started, now) < MIN_HISTORY);
        if (recurs && has_history) || (ongoing.is_some() && is_comparable) {
            Evidence::Harm(finding)
        } else if recurs {
            Evidence::Unattributed(Finding { before: None, ..finding })
        } else {
            Evidence::Doubtful(finding)
        }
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
