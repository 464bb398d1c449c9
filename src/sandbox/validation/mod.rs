//! Defaulting and validation of objects.

pub mod defaults;
pub mod lifecycle;
pub mod pod_resources;
pub mod resize;
