//! Domain types: pods, workloads, resources and recommendations. They import no feature.

pub(crate) mod containers;
pub mod duration_text;
pub(crate) mod effective_resources;
pub(crate) mod hpa;
mod ignored_key;
mod implied_requests;
pub mod ineligible;
pub(crate) mod managed_by;
pub(crate) mod new_pods;
pub(crate) mod operator_fields;
pub(crate) mod operator_owner;
pub mod pod;
pub(crate) mod pod_health;
pub(crate) mod pod_level;
pub(crate) mod qos;
pub mod quantity;
pub mod recommendation;
pub mod resize;
pub(crate) mod resize_errors;
pub mod resources;
pub mod revision;
pub mod stable_hash;
pub mod steps;
pub mod team_settings;
pub mod template_revision;
pub mod workload;
mod workload_kind;
