//! Execution of a run: the runner, its reconcile loop, and the loop's caches and timers.

pub(crate) mod connected_clock;
pub(crate) mod debounce;
pub(crate) mod health_probe;
pub(crate) mod in_flight;
pub(crate) mod pdb_cache;
pub(crate) mod periodic_task;
pub(crate) mod preemptions;
pub(crate) mod reconcile;
pub(crate) mod request;
pub(crate) mod runner;

use std::time::Duration;

/// How long a stopping process waits for a write to the record.
const WRITE_GRACE: Duration = Duration::from_secs(3);

/// How long a stopping process waits for reads and for the responses to its patches.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// Replaces both while the workload may be held. Longer than an adoption retries its own writes after a stop.
const ADOPTION_STOP_GRACE: Duration = Duration::from_secs(40);
