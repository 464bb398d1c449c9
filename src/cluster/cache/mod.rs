//! Watches, informers and caches.

pub(crate) mod list_watch;
pub(crate) mod node_informer;
pub(crate) mod pod_informer;
pub(crate) mod pod_watch;
pub(crate) mod reflector;
pub(crate) mod ttl_cache;
pub(crate) mod workload_informer;
