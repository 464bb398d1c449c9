//! The engine connects the core to the cluster, the store and Prometheus: it observes, reconciles, records and performs
//! effects.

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

pub use adopt::DeployGate;
pub use before_adopt::Adoptable;
pub use drive::PodEvictor;
pub use hold::{AcquireWait, HeldLease, LeaseError, ProcessIdentity, acquire};
pub use journal::{AppendResult, Journal};
pub use keep::{install_policies, pending_revision, remove_pending_policy, remove_policies};
pub use operate::{FirstEntriesFn, RunError, RunRequest, Runner};
pub use past::query_usage_history;
pub use traffic::InFlightByNode;
pub use watch::{StatusCallback, StatusReader, lease_holder};

use jiff::Timestamp;
use tokio::time::Instant;

use crate::cluster::ClusterError;
use crate::core::rollout::event::Event;
use crate::store::StoreError;

/// Sleeps until the deadline, or forever if there is none.
async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// The event callback.
pub type RunEventSink<'a> = &'a mut dyn FnMut(Timestamp, &Event);

/// An error that prevents a run from concluding. A rejected or failed rollout is a result, not an error.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
