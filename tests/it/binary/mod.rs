//! Tests of the built binary against bad input, broken servers and the sandbox.

mod admission;
mod adopt;
mod analysis;
mod argo;
mod autoscalers;
mod bad_input;
mod bad_servers;
#[cfg(unix)]
mod checkouts;
#[cfg(unix)]
mod ci_example;
mod commit;
#[cfg(unix)]
mod commit_habits;
mod commit_shared;
mod connection_flags;
mod credential_trust;
mod environments;
mod eviction;
#[cfg(unix)]
mod exec_plugin;
mod fleet;
#[cfg(unix)]
mod from_git;
#[cfg(unix)]
mod gate;
pub(crate) mod gitops;
#[cfg(unix)]
#[cfg(unix)]
mod growth;
mod manual;
mod next_pod;
mod permissions;
mod persist;
mod plans;
mod pod_arguments;
mod preflight;
mod process;
mod prometheus;
#[cfg(unix)]
mod pull_request;
mod recommend;
#[cfg(unix)]
mod released_json;
mod report;
#[cfg(unix)]
mod review;
mod runtime_heaps;
#[cfg(unix)]
mod scale;
mod secrets;
mod signals;
mod sources;
mod startup;
mod status;
mod stores;
mod usability;
