//! Domain types: pods, workloads, resources, recommendations and run settings.

pub(crate) mod containers;
pub mod duration_text;
pub(crate) mod effective_resources;
pub mod pod;
pub(crate) mod pod_level;
pub mod policy;
pub(crate) mod qos;
pub mod quantity;
pub mod recommendation;
pub mod resize;
pub(crate) mod resize_errors;
pub mod resources;
pub mod revision;
pub mod stable_hash;
pub mod steps;
pub mod workload;
mod workload_kind;
