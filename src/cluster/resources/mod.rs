//! Reads of individual Kubernetes resource kinds.

pub mod argo;
pub mod hpas;
pub mod jobs;
pub mod limit_ranges;
pub mod mutators;
pub mod names;
pub mod node_autoscalers;
pub mod nodes;
pub mod pdbs;
pub mod pod_config;
pub mod preemptions;
pub mod quotas;
pub mod workloads;
