//! Decoding of API objects from JSON and protobuf, and their conversion to core types.

pub(crate) mod annotations;
pub mod convert;
mod field_set;
pub mod partial_pod;
pub(crate) mod partial_workload;
pub(crate) mod pod_schema;
pub(crate) mod pods_api;
pub(crate) mod protobuf;
pub(crate) mod watch_events;
