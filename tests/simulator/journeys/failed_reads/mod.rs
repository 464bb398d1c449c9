//! Commands whose reads fail.

mod results;
mod roles;
mod scenes;
mod sweep;
