//! Workloads whose usage says nothing about what they are kept for: a standby, a placeholder, or Flagger's target.

use super::Candidate;
use super::draft::Summaries;
use super::totals::requests_of;
use crate::core::model::resources::ResourceKey;

/// Probes, metrics and a runtime's timers stay below this many millicores.
const IDLE_CPU: u64 = 10;

impl Candidate {
    /// Why its values are cut only on demand.
    pub(super) fn unused_reason(&self, summaries: &Summaries) -> Option<&'static str> {
        if self.is_scaled_to_zero() {
            return Some("it is scaled to zero");
        }
        let is_idle = |name| summaries.get(name).and_then(|usage| usage.cpu_busiest).is_some_and(|cpu| cpu < IDLE_CPU);
        // The few samples of a short Job can miss its work.
        (self.pod_template.is_none() && self.template.keys().all(is_idle)).then_some("it did no work in the history")
    }

    pub(super) fn unused_note(&self, reason: &str) -> String {
        if self.is_named {
            return format!("{reason}, so it may be a standby; it is sized because you named it");
        }
        let requests = requests_of(&self.pods);
        let amounts = ResourceKey::REQUESTS.into_iter().filter_map(|key| {
            let amount = requests.get(key).filter(|amount| *amount > 0)?;
            Some(key.display(amount) + if key.is_cpu() { " CPU" } else { "" })
        });
        let amounts = amounts.collect::<Vec<_>>();
        if amounts.is_empty() && !self.pods.is_empty() {
            return format!("{reason}, so its usage may say little about what it needs");
        }

        let reserves =
            if amounts.is_empty() { String::new() } else { format!(", and reserves {}", amounts.join(" and ")) };
        let has_own_minimum = self.settings().unwrap_or_default().min.is_some_and(|min| min.is_own());
        let advice = if has_own_minimum { "" } else { ": to cut it, name it or list the values in its kapr.dev/min" };
        format!("{reason}{reserves}{advice}")
    }
}
