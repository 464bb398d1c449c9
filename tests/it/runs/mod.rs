//! In-process runs against the sandbox. Most pause tokio's clock, so that hours pass in milliseconds.

mod adopt;
mod adopt_failures;
mod analysis;
mod api_load;
mod boost_and_preemption;
mod credentials;
pub mod eviction;
pub mod harness;
mod permissions;
mod persist;
mod respond;
pub mod rollout;
mod startup;
