//! Decoding of API objects from JSON and protobuf, and their conversion to core types.

pub mod annotations;
pub mod convert;
pub mod partial_pod;
pub mod partial_workload;
pub mod pod_schema;
pub mod pods_api;
pub mod protobuf;
pub mod watch_events;
