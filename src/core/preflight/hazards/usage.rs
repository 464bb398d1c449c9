//! The usage that speaks against a lowered value: what the pods use now, and their peak of the last week.

use std::collections::BTreeMap;

use super::{Evidence, Facts, Readings};
use crate::core::analysis::usage::Extremes;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::resources::{ResourceKey, Setting};
use crate::core::record::journal::Harm;

const MIB: u64 = 1 << 20;

impl Readings {
    /// The usage without the page cache that the history shows.
    fn needed_now(&self) -> CurrentUsage {
        self.usage.without_memory(|container, pod| self.history.get(container).map_or(0, |one| one.page_cache(pod)))
    }

    /// Whether a working set exceeds this memory limit, now or in the history. Only then does page cache matter.
    pub(crate) fn exceed(&self, limit: &Setting) -> bool {
        let peak = self.history.get(&limit.slot.container).and_then(|one| one.working_sets.values().max().copied());
        self.usage.peak(&limit.slot).max(peak) > Some(limit.amount)
    }

    /// Whether the pods exceed this memory limit only by page cache.
    pub(crate) fn exceed_by_page_cache(&self, limit: &Setting) -> bool {
        self.exceed(limit) && against_limit(limit, self).is_empty()
    }
}

pub(super) fn find(value: &Setting, facts: &Facts<'_>) -> Vec<Evidence> {
    let harms = if value.slot.key.is_limit() { against_limit(value, facts.readings) } else { Vec::new() };
    if harms.is_empty() { Vec::from_iter(facts.readings.usage.excess(value).map(Evidence::Usage)) } else { harms }
}

/// A peak is named beside the current usage if `--force` for that usage would not cover it.
fn against_limit(limit: &Setting, readings: &Readings) -> Vec<Evidence> {
    let needed = readings.needed_now();
    let usage = needed.peak(&limit.slot).filter(|amount| *amount > limit.amount).map(|amount| Harm::Usage { amount });
    let is_covered = |peak: &Evidence| matches!(peak, Evidence::Known { harm, .. } if usage.is_some_and(|usage| usage.includes(*harm)));
    let peak = peak_above(limit, &readings.history).filter(|peak| !is_covered(peak));

    let of_usage = usage.zip(needed.excess(limit)).map(|(harm, text)| Evidence::Known { harm, text });
    of_usage.into_iter().chain(peak).collect()
}

fn peak_above(Setting { slot, amount }: &Setting, history: &BTreeMap<String, Extremes>) -> Option<Evidence> {
    let (pod, bytes) = history.get(&slot.container).filter(|_| slot.key == ResourceKey::LimitsMemory)?.peak()?;
    if bytes <= *amount {
        return None;
    }

    let rounded = if bytes - amount < MIB { bytes } else { bytes - bytes % MIB };
    let (peak, limit) = slot.key.display_pair(rounded, *amount);
    let text = format!(
        "container {} of pod {pod} has used {peak} within the last 7 days, above its new memory limit of {limit}: \
         the next such peak is an OOM kill",
        slot.container
    );
    Some(Evidence::Known { harm: Harm::Peak { bytes }, text })
}
