//! Defaulting and validation of objects.

pub(crate) mod defaults;
pub(crate) mod lifecycle;
pub(crate) mod pod_resources;
pub(crate) mod resize;
pub(crate) mod types;
pub(crate) mod workloads;
