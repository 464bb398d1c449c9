//! Tests of the built binary against bad input, broken servers and the sandbox.

mod admission;
mod argo;
mod commits;
mod credential_trust;
mod deliveries;
mod evictions;
mod fleet;
mod habits;
mod hostile;
#[cfg(unix)]
mod login;
mod memory;
mod metrics;
mod neighbours;
mod persistence;
mod plans;
mod process;
mod refusals;
mod reports;
mod rights;
mod secrets;
mod servers;
mod signals;
mod sources;
mod startup;
mod whole_pod;
