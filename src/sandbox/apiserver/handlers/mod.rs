//! Handlers for the API verbs and subresources.

pub(crate) mod deletes;
pub(crate) mod eviction;
pub(crate) mod managed_fields;
pub(crate) mod patch;
pub(crate) mod pod_metrics;
pub(crate) mod reads;
mod resize_fields;
pub(crate) mod scale;
pub(crate) mod watch;
pub(crate) mod writes;
