//! Handlers for the API verbs and subresources.

pub mod deletes;
pub mod eviction;
pub mod managed_fields;
pub mod patch;
pub mod reads;
pub mod scale;
pub mod watch;
pub mod writes;
