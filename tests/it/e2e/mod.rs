//! End-to-end tests of the binary on real clusters. They assert on kubectl's view, the process output and the record.
//!
//! `tests/e2e.sh` starts the clusters and sets `KAPR_E2E_138`, `KAPR_E2E_137` or `KAPR_E2E_134` to their directories.
//! Each test declares its versions with `#[values(V1_38, …)]`, which adds them to its name. The newest is enough unless
//! the API server, kubelet or a controller differs between versions.

mod adopt;
mod advice;
mod analysis;
mod argo;
mod before;
mod changed;
mod cluster;
mod delivered;
mod died;
pub mod evict;
mod faults;
mod gate;
mod job;
mod kills;
mod kinds;
mod manifest;
mod manifests;
mod neighbours;
mod operators;
mod outage;
mod past;
mod persist;
mod persist_edges;
mod process;
mod record;
mod refused;
mod respond;
mod restarts;
mod rights;
mod room;
mod startup;
mod steps;
mod stopped;
mod whole_pod;

pub use cluster::{Pod, TestNamespace, Version, wait_for};
pub use process::Running;
