//! Tests of the eviction state machines against an in-memory model of the API server.

pub(super) mod harness;
mod properties;
mod scenarios;
mod validation;
