//! Whether a cut can be the cause of a symptom. A higher request does not help a container that stays far below it.
//!
//! A CPU request is 400m:
//!
//! | usage in that hour | pressure | it counts |
//! |---|---|---|
//! | 200m | any | no |
//! | 300m | 20%, and a baseline shows that it is new | yes |
//! | 300m | 20%, without a baseline | no: a full node causes that at any request |
//! | 300m | 60%, without a baseline | yes |
//! | 400m | 14%, without a baseline | no: that is less than 10 points above a quiet node |
//! | 400m | 20%, without a baseline | yes |

use super::case::Case;
use super::confirmation::percent;
use super::symptoms::{Evidence, Share, decimal};
use super::windows::length;
use super::{BASELINE, Finding, Symptom};
use crate::core::analysis::usage::CPU_MARGIN;
use crate::core::analysis::usage::{MIN_HISTORY, Signal, Timeline, WHOLE};
use crate::core::base::time::elapsed;
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::percentiles::DEFAULT_PERCENTILE;

/// Usage is near a request from this percentage of it.
const NEAR_REQUEST: u64 = 75;

/// The same for severe memory pressure. The working set of a container that thrashes lacks its inactive file pages.
pub(super) const NEAR_WHILE_THRASHING: u64 = 50;

/// Usage has reached a request from this percentage of it. A starved container gets about its request.
pub(super) const AT_REQUEST: u64 = 95;

/// On a full node, a container that stays within its request waits for up to about this share of the time.
const PRESSURE_AT_ANY_REQUEST: u64 = WHOLE / 4;

/// Where no baseline shows the CPU pressure before the cut, the most that a quiet node has stands in for it.
const QUIET_PRESSURE: u64 = WHOLE / 100 * 6;

/// A CPU limit that keeps this percentage of its old amount throttles about as that did.
const SIMILAR_LIMIT: u64 = 95;

/// Without PSI, a request is suspect if usage reaches it in this share of the hours, which rounds to three quarters.
const MOST_HOURS: u64 = WHOLE / 1000 * 745;

impl Case<'_> {
    /// The evidence of the times at which the cut can have caused the share. `all` is that of all times.
    pub(super) fn caused_part(&self, share: &Share<'_>, all: &Evidence) -> Evidence {
        let is_new = matches!(all, Evidence::Harm(_));
        let is_small_cut = self.cut.old.is_some_and(|old| percent(self.cut.new, old) >= SIMILAR_LIMIT);
        let usage = match self.cut.slot.key {
            ResourceKey::RequestsCpu => Signal::SteadyCpuPeak,
            ResourceKey::RequestsMemory => Signal::MemoryPeak,
            ResourceKey::LimitsCpu if is_small_cut && !is_new => return Evidence::Absent,
            ResourceKey::LimitsCpu | ResourceKey::LimitsMemory => return all.clone(),
        };

        let hourly = self.near_request(share.hourly, self.timelines.hourly(usage), is_new);
        let recent = self.near_request(share.recent, self.timelines.recent(usage), is_new);
        Share { hourly: &hourly, recent: &recent, ..*share }.evidence(self.cut, &self.baseline, self.now())
    }

    /// Sets the pressure to zero wherever usage since the cut is known to have been too far below the request.
    fn near_request(&self, pressure: &Timeline, usage: &Timeline, is_new: bool) -> Timeline {
        let mut caused = pressure.clone();
        for (at, share) in caused.iter_mut().filter(|(at, _)| **at > self.cut.started) {
            let is_severe = *share > PRESSURE_AT_ANY_REQUEST;
            let needed = if is_severe && !self.cut.slot.key.is_cpu() {
                NEAR_WHILE_THRASHING
            } else if is_severe || is_new {
                NEAR_REQUEST
            } else {
                AT_REQUEST
            };
            let may_be_usual = !is_new && self.cut.slot.key.is_cpu() && *share <= QUIET_PRESSURE + CPU_MARGIN;
            if may_be_usual || usage.get(at).is_some_and(|used| percent(*used, self.cut.new) < needed) {
                *share = 0;
            }
        }
        caused
    }

    /// Without PSI, the usage of the last week stands in for pressure.
    pub(super) fn usage_at_request(&self) -> Option<Evidence> {
        // With a lower percentile, the team has chosen a request that usage often reaches.
        let is_chosen = self.workload.percentiles.of(self.cut.slot.key) < DEFAULT_PERCENTILE;
        if self.cut.slot.key.is_limit() || self.measures_symptom() || is_chosen {
            return None;
        }
        let mut hours = self.usage_peaks();
        hours.retain(|hour| elapsed(hour.at, self.now()) < BASELINE);
        if length(&hours) < MIN_HISTORY {
            return None;
        }

        let reached = hours.iter().filter(|hour| self.is_reached_by(hour));
        let times = reached.map(|hour| hour.at).collect::<Vec<_>>();
        let share = WHOLE * times.len() as u64 / hours.len() as u64;
        let finding = Finding {
            symptom: Symptom::UsageAtRequest,
            at: *times.last()?,
            before: None,
            after: decimal(share),
            times,
        };
        (share >= MOST_HOURS).then_some(Evidence::Suspect(finding))
    }
}
