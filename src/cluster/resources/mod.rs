//! Reads of individual Kubernetes resource kinds.

pub(crate) mod argo;
pub(crate) mod hpas;
pub(crate) mod inventory;
pub(crate) mod jobs;
pub(crate) mod keda;
pub(crate) mod limit_ranges;
pub(crate) mod manifests;
pub(crate) mod mutators;
pub(crate) mod names;
pub(crate) mod namespaces;
pub(crate) mod node_autoscalers;
pub(crate) mod nodes;
pub(crate) mod operators;
pub(crate) mod other_pods;
pub(crate) mod owners;
pub(crate) mod pdbs;
pub(crate) mod placements;
pub(crate) mod pod_config;
pub(crate) mod pod_metrics;
pub(crate) mod preemptions;
mod progress;
pub(crate) mod provider;
pub(crate) mod quotas;
pub(crate) mod releases;
pub(crate) mod reports;
mod revisions;
pub(crate) mod workloads;
