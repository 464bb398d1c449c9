//! In-process runs against the sandbox with tokio's clock paused, so that hours pass in milliseconds.

mod adopt;
mod analysis;
mod busy;
mod changing_world;
mod crashes;
mod credentials;
mod eviction_timeouts;
mod evictions;
mod faults;
mod main_job;
mod neighbours;
mod persist;
mod requests;
mod respond;
mod rights;
pub mod stage;
mod startup;
mod supersede;

mod two_operators;
