//! The watches that feed the eviction loop: pods, `EvictionRequest`s and `Eviction`s.

use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, pending};
use tokio::time::Instant;

use super::{EvictionSpec, FORBIDDEN_GRACE};
use crate::cluster::WatchEvent;
use crate::cluster::eviction::{Lifecycle, TargetPodFilter};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{EvictionView, RequestView, TargetPod};

/// After this long without a 403, a watch counts as recovered, and the next 403 starts a new grace period. Recovery
/// emits no event, but a watch that is still forbidden is retried at least every 2 s. This is shorter than
/// [`FORBIDDEN_GRACE`], so that two isolated rejections never outlast it.
const RECOVERY_PERIOD: Duration = Duration::from_millis(4500);

pub(super) struct Watches {
    /// All pods in the namespace, since replacements may have any labels. For a single target without
    /// `max_unavailable`, only that pod.
    pub pods: Watch<TargetPod>,
    pub requests: Watch<RequestView>,
    pub evictions: Watch<EvictionView>,
}

impl Watches {
    pub(super) fn open<L: Lifecycle>(lifecycle: &L, namespace: &str, spec: &EvictionSpec) -> Self {
        let pod_name = match &*spec.targets {
            [target] if spec.max_unavailable.is_none() => Some(target.name.to_string()),
            _ => None,
        };
        let filter = TargetPodFilter { labels: String::new(), name: pod_name };
        let pods = Watch::new(lifecycle.watch_targets(namespace, &filter));
        if spec.mode == Mode::Api {
            return Self { pods, requests: Watch::disabled(), evictions: Watch::disabled() };
        }
        let requests = Watch::new(lifecycle.watch_requests(namespace));
        Self { pods, requests, evictions: Watch::new(lifecycle.watch_evictions(namespace)) }
    }

    /// Whether all initial lists have arrived. Nothing is written until then.
    pub(super) const fn has_synced(&self) -> bool {
        self.pods.has_synced && self.requests.has_synced && self.evictions.has_synced
    }
}

/// The watch of one resource.
pub(super) struct Watch<T> {
    events: BoxStream<'static, WatchEvent<T>>,
    has_synced: bool,
    /// When the first and the last of the current consecutive 403 responses arrived.
    forbidden: Option<(Instant, Instant)>,
}

impl<T: Send + 'static> Watch<T> {
    fn new(events: BoxStream<'static, WatchEvent<T>>) -> Self {
        Self { events, has_synced: false, forbidden: None }
    }

    /// A watch that counts as synced and has no events.
    fn disabled() -> Self {
        Self { has_synced: true, ..Self::new(pending().boxed()) }
    }

    /// The next event. A 403 is reported as a disconnection until it outlasts [`FORBIDDEN_GRACE`]. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<WatchEvent<T>> {
        let event = self.events.next().await?;
        self.has_synced |= matches!(event, WatchEvent::Listed(_));
        let previous = self.forbidden.take().filter(|(_, last)| last.elapsed() < RECOVERY_PERIOD);
        let WatchEvent::Forbidden(reason) = event else { return Some(event) };
        let now = Instant::now();
        let first = previous.map_or(now, |(first, _)| first);
        self.forbidden = Some((first, now));
        let is_persistent = first.elapsed() >= FORBIDDEN_GRACE;
        Some(if is_persistent { WatchEvent::Forbidden(reason) } else { WatchEvent::Disconnected(reason) })
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_consecutive_rejections_outlast_the_grace_period() {
        let forbidden = || WatchEvent::Forbidden(String::new());
        // Seconds since the previous event, the event, and whether it is reported as forbidden.
        let steps = [
            (0, forbidden(), false),
            (4, forbidden(), false),
            (60, forbidden(), false),
            (4, WatchEvent::Applied(()), false),
            (4, forbidden(), false),
            (5, forbidden(), false),
            (3, forbidden(), false),
            (3, forbidden(), true),
        ];
        let mut watch = Watch::disabled();
        for (index, (seconds, event, expected)) in steps.into_iter().enumerate() {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            watch.events = stream::iter([event]).boxed();
            assert_eq!(matches!(watch.next().await, Some(WatchEvent::Forbidden(_))), expected, "step {index}");
        }
    }
}
