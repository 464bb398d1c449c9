//! Changes of who drives the evictions: kapr, or the cluster's controllers.

use jiff::Timestamp;

use super::EvictionLoop;
use crate::cluster::eviction::Lifecycle;
use crate::core::base::time::elapsed;
use crate::core::eviction::event::Event;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::outcome::EvictStopReason;
use crate::engine::eviction::CONTROLLER_TIMEOUT;

impl<L: Lifecycle + Sync> EvictionLoop<'_, L> {
    /// Switches to request mode because the cluster's controllers or another driver took over.
    pub(super) fn yield_to(&mut self, other: &str) {
        self.spec.mode = Mode::Request;
        for slot in self.pods.values_mut() {
            slot.eviction.stop_driving();
            slot.dirty = true;
        }
        let message = format!("{other} is now driving the evictions");
        self.emit(&Event::Mode { mode: Mode::Request, message });
    }

    /// Falls back to drive mode, or stops, if no controller responds.
    pub(super) fn check_controllers(&mut self, now: Timestamp) {
        let stalled_since = self.pods.values().filter_map(|slot| slot.stalled_since).min();
        if self.spec.mode != Mode::Request || stalled_since.is_none_or(|since| elapsed(since, now) < CONTROLLER_TIMEOUT)
        {
            return;
        }
        let problem = "no eviction controller responds";
        match self.spec.fallback.clone() {
            Ok(()) => {
                self.spec.mode = Mode::Drive;
                for slot in self.pods.values_mut() {
                    let observation = self.cache.observe(&slot.eviction.target, now);
                    // No controller started these evictions, so requeue them under `--max-unavailable`.
                    slot.eviction.requeue(&observation);
                    slot.eviction.drive(&observation);
                    (slot.dirty, slot.stalled_since) = (true, None);
                }
                let message = format!("{problem}: switching to drive mode");
                self.emit(&Event::Mode { mode: Mode::Drive, message });
            }
            Err(why_no_fallback) if self.stopped.is_none() => {
                self.stop(EvictStopReason::Refused { message: format!("{problem}, and {why_no_fallback}") });
            }
            Err(_) => {}
        }
    }
}
