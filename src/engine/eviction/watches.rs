//! The watches that feed the eviction loop: pods, `EvictionRequest`s and `Eviction`s.

use futures::stream::{BoxStream, StreamExt, pending};

use super::EvictionSpec;
use crate::cluster::WatchEvent;
use crate::cluster::eviction::{Lifecycle, TargetPodFilter};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{EvictionView, RequestView, TargetPod};

pub(super) struct Watches {
    /// All pods in the namespace, since replacements may have any labels. Only the target if availability is not
    /// tracked.
    pub pods: BoxStream<'static, WatchEvent<TargetPod>>,
    pub requests: BoxStream<'static, WatchEvent<RequestView>>,
    pub evictions: BoxStream<'static, WatchEvent<EvictionView>>,
    pub pods_synced: bool,
    pub requests_synced: bool,
    pub evictions_synced: bool,
}

impl Watches {
    pub(super) fn open<L: Lifecycle>(lifecycle: &L, namespace: &str, spec: &EvictionSpec) -> Self {
        let pod_name = match &*spec.targets {
            [target] if spec.max_unavailable.is_none() => Some(target.name.to_string()),
            _ => None,
        };
        let uses_lifecycle_api = spec.mode != Mode::Api;
        Self {
            pods: lifecycle.watch_targets(namespace, &TargetPodFilter { labels: String::new(), name: pod_name }),
            requests: if uses_lifecycle_api { lifecycle.watch_requests(namespace) } else { pending().boxed() },
            evictions: if uses_lifecycle_api { lifecycle.watch_evictions(namespace) } else { pending().boxed() },
            pods_synced: false,
            requests_synced: !uses_lifecycle_api,
            evictions_synced: !uses_lifecycle_api,
        }
    }

    /// Whether all initial lists have arrived. Nothing is written until then.
    pub(super) const fn has_synced(&self) -> bool {
        self.pods_synced && self.requests_synced && self.evictions_synced
    }
}
