//! The integration test binary.

pub mod support;

// `cfg(test)` tells clippy that helper functions are tests too.
#[cfg(test)]
mod architecture;
#[cfg(test)]
mod auth_and_rbac;
#[cfg(test)]
mod binary;
#[cfg(test)]
mod compatibility;
#[cfg(test)]
mod contract;
#[cfg(test)]
mod e2e;
#[cfg(test)]
mod hook;
#[cfg(test)]
mod krew;
#[cfg(test)]
#[cfg(unix)]
mod kubeconfigs;
#[cfg(test)]
mod kubelet_statuses;
#[cfg(test)]
mod metrics;
#[cfg(test)]
mod middleware;
#[cfg(test)]
mod parsers;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod shared_reads;
