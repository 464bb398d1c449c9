//! Tests of the eviction state machines against an in-memory model of the API server.

mod laws;
pub(super) mod play;
mod rules;
mod stories;
