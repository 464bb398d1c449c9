//! Domain types: pods, workloads, resources, recommendations and run settings.

pub mod containers;
pub mod effective_resources;
pub mod pod;
pub mod pod_level;
pub mod policy;
pub mod qos;
pub mod quantity;
pub mod recommendation;
pub mod resize;
pub mod resize_errors;
pub mod resources;
pub mod revision;
pub mod stable_hash;
pub mod steps;
pub mod workload;
mod workload_kind;
