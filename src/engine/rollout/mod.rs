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
