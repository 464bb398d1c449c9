//! Domain types: pods, workloads, resources and recommendations. They import no feature.
//!
//! They decide what Kubernetes means, such as how far a resize has come. Start with [`resources`], [`pod`] and
//! [`workload`]. [`suggestion`] has the commands that kapr suggests.

pub(crate) mod failed_requests;
pub mod pod;
pub(crate) mod quota_message;
pub mod recommendation;
pub mod resources;
pub(crate) mod suggestion;
pub(crate) mod symptom;
pub mod team_settings;
pub mod workload;
