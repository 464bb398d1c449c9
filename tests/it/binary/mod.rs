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
#[cfg_attr(not(unix), expect(dead_code, reason = "most tests that use it need sh"))]
mod repository;
#[cfg(unix)]
mod review;
mod secrets;
mod signals;
mod status;
mod stores;
