//! Drives the core against the ports: observe, step, record the intent, perform, observe. Knows no rule of the domain.

mod adopt;
mod allowance;
mod asking;
pub mod before;
mod before_adopt;
mod before_runtimes;
mod chore;
mod displaced;
mod drive;
pub mod evict;
mod hold;
mod journal;
mod keep;
mod operate;
mod past;
mod pulse;
pub mod respond;
mod rest;
mod seen_time;
mod sighting;
mod startup;
mod traffic;
mod watch;

pub use adopt::Door;
pub use drive::Evicts;
pub use hold::{Hold, HoldError, Holder, Waits, acquire};
pub use journal::{Appended, Journal};
pub use keep::{clear, clear_waiting, keep, next_change};
pub use operate::{Decide, Failed, Intention, Operator};
pub use past::look_back;
pub use traffic::Traffic;
pub use watch::{Reader, Show, at_work};

use jiff::Timestamp;
use tokio::time::Instant;

use crate::cluster::ClusterError;
use crate::core::rollout::event::Event;
use crate::store::StoreError;

/// Never comes back without a deadline.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Where the events go.
pub type Report<'a> = &'a mut dyn FnMut(Timestamp, &Event);

/// Why a run could not be driven to a conclusion. Refusals and failures of the rollout are results, not errors.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
