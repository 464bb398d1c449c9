//! The real binary on real clusters, one file for each subject. What is asserted is what kubectl sees, what the process
//! said, and what the record holds.
//!
//! `tests/e2e.sh` brings the clusters up and takes them down. A test runs on the cluster whose folder `KAPR_E2E_138`,
//! `KAPR_E2E_137` or `KAPR_E2E_134` names. Each test declares its versions with `#[values(V1_38, …)]`, which puts them into its name.
//! The newest version is enough, unless the API server, the kubelet or a controller may behave differently.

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

pub use cluster::{Place, Pod, Version, wait_for};
pub use process::Running;
