//! Execution of a run: the runner, its reconcile loop, and the loop's caches and timers.

pub mod connected_clock;
pub mod debounce;
pub mod health_probe;
pub mod in_flight;
pub mod pdb_cache;
pub mod periodic_task;
pub mod preemptions;
pub mod reconcile;
pub mod runner;
