//! The engine connects the core to the cluster, the store and Prometheus: it observes, reconciles, records and performs
//! effects.
//!
//! - Requests run concurrently with a run's loop and return as inputs. It awaits only writes to the record, and the
//!   reads of preemptions and of a workload whose record was deleted.
//! - One `Shutdown` (`shutdown.rs`) per command keeps the first reason to stop, and every wait selects on it. A run
//!   adds its `--timeout`.

pub(crate) mod adopt;
mod all_values;
mod analysis;
pub(crate) mod cpu_limit;
pub(crate) mod eviction;
pub(crate) mod final_check;
pub(crate) mod followup;
pub(crate) mod hazards;
mod journal;
mod lease;
pub(crate) mod next_step;
mod persist;
mod pod_cache;
pub(crate) mod preflight;
mod recommend;
pub(crate) mod respond;
pub(crate) mod rollout;
mod shutdown;
mod status;
mod usage;

pub(crate) use self::lease::LeaseError;
pub use self::lease::ProcessIdentity;
pub(crate) use self::persist::{pending_revision, remove_policies};
pub(crate) use self::rollout::in_flight::InFlightByNode;
pub(crate) use self::rollout::request::{RunRequest, Runner};
pub(crate) use self::rollout::runner::RunError;
pub(crate) use self::shutdown::Shutdown;
pub(crate) use self::status::StatusReader;
pub(crate) use self::status::lease_holder;
pub(crate) use self::usage::query_permits;
pub(crate) use adopt::DeployGate;
pub(crate) use journal::{AppendResult, Journal};

use jiff::Timestamp;
use tokio::time::Instant;

use crate::cluster::ClusterError;
use crate::core::rollout::event::Event;
use crate::store::StoreError;

/// Sleeps until the deadline, or forever if there is none.
async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// The event callback.
pub(crate) type RunEventSink<'a> = &'a mut dyn FnMut(Timestamp, &Event);

/// An error that prevents a run from concluding. A rejected or failed rollout is a result, not an error.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
