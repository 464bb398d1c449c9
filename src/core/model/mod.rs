//! Domain types: pods, workloads, resources and recommendations. They import no feature.
//!
//! They decide what Kubernetes means, such as how far a resize has come. Start with [`resources`], [`pod`] and
//! [`workload`]. [`suggestion`] has the commands that kapr suggests.

pub mod add_on;
pub(crate) mod containers;
pub mod current_usage;
pub mod disruption_budget;
pub mod duration_text;
pub(crate) mod effective_resources;
pub(crate) mod hpa;
mod ignored_key;
mod implied_requests;
pub mod ineligible;
pub(crate) mod managed_by;
pub(crate) mod mesh;
pub(crate) mod new_pods;
pub(crate) mod operator_fields;
pub(crate) mod operator_owner;
pub mod percentiles;
pub mod pod;
pub(crate) mod pod_health;
pub(crate) mod pod_level;
pub mod progress;
pub(crate) mod qos;
pub mod quantity;
pub mod recommendation;
pub mod resize;
pub mod resize_errors;
pub mod resources;
pub mod revision;
pub(crate) mod shared_block;
pub(crate) mod sheet_columns;
pub mod stable_hash;
pub mod steps;
pub mod suggestion;
pub mod symptom;
pub mod team_settings;
pub mod template_revision;
pub mod workload;
mod workload_kind;
