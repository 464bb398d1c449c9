//! Tests of the built binary against bad input, broken servers and the sandbox.

mod adopt;
mod bad_input;
mod bad_servers;
#[cfg(unix)]
mod ci_example;
#[cfg(unix)]
mod commit;
#[cfg(unix)]
mod commit_habits;
mod commit_shared;
mod credential_trust;
mod credentials;
mod embedded;
mod environments;
#[cfg(unix)]
mod exec_plugin;
mod fleet;
#[cfg(unix)]
mod growth;
#[cfg(unix)]
mod manual;
mod process;
mod prometheus;
mod recommend;
#[cfg(unix)]
mod released_json;
mod repository;
#[cfg(unix)]
mod review;
mod secrets;
mod signals;
mod status;
mod stores;
