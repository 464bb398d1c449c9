//! End-to-end tests of the binary on real clusters. They assert on kubectl's view, the process output and the record.
//!
//! `tests/e2e-context.sh` sets `KAPR_E2E_138`, `KAPR_E2E_137` and `KAPR_E2E_134` to the directory of the cluster.
//! Each test declares its versions with `#[values(V1_38, …)]`, which adds them to its name. The newest is enough unless
//! the API server, kubelet or a controller differs between versions; then add the oldest. 1.37 runs the contract suite,
//! one rollout of each kind, and the tests that need its add-ons or its lack of eviction controllers.
//!
//! `expect(N)` asserts an exit code from docs/reference/exit-codes.md. A pod's `metadata.generation` is 1 until its
//! first resize, and grows by one with each.

mod adopt;
mod analysis;
mod argo;
mod capacity;
mod cluster;
mod crash_proxy;
pub mod evict;
mod job;
mod kills;
mod manifests;
mod operator_owned;
mod outage;
mod permissions;
mod persist;
mod pod_level;
mod preflight;
mod process;
mod recommenders;
mod record;
mod rejections;
mod respond;
pub mod rollout;
mod runtime_heaps;
mod startup;
mod usage;
mod usage_rules;
mod workloads;

pub use cluster::{Pod, TestNamespace, Version, wait_for};
pub use process::Running;
