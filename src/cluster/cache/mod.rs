//! Watches, informers and caches.

pub mod list_watch;
pub mod node_informer;
pub mod pod_informer;
pub mod pod_watch;
pub mod reflector;
pub mod ttl_cache;
pub mod workload_informer;
