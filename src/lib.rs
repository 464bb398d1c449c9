//! `kubectl kapr` resizes the running pods of a workload in place as a canary, then keeps the values or rolls back.
//!
//! Only [`main`] is a supported interface. Other items are public only for this project's tests and benchmarks,
//! and may change in any release. docs/architecture.md describes them.

#![warn(unreachable_pub)]
#![expect(rustdoc::private_intra_doc_links, reason = "contributors read this with --document-private-items")]

pub mod cli;
pub mod clock;
pub mod cluster;
pub mod commands;
pub mod core;
pub mod crypto;
mod engine;
mod error;
pub mod hook;
mod http_client;
pub mod manifest;
pub mod metrics;
mod program;
mod render;
pub mod repository;
pub mod sandbox;
pub mod source;
pub mod store;
mod workflows;
mod yaml;

use std::process::ExitCode;
use std::sync::Arc;

use crate::cli::environment::ProcessEnvironment;
use crate::core::base::exit::Exit;

/// The main thread has only 1 MiB on Windows, and a debug build needs three. Unused pages cost no memory.
pub const STACK_SIZE: usize = 16 << 20;

/// Runs the command line of this process, or answers a shell completion request.
pub fn main() -> ExitCode {
    match std::thread::Builder::new().name("command".to_owned()).stack_size(STACK_SIZE).spawn(run) {
        Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        Err(error) => cannot_start(&error),
    }
}

fn cannot_start(error: &std::io::Error) -> ExitCode {
    cli::ui::streams::write_stderr(&format!("error: cannot start: {error}\n"));
    ExitCode::from(Exit::Unexpected.code())
}

fn run() -> ExitCode {
    commands::completion::complete_if_requested(commands::command);
    crypto::install();
    #[cfg(unix)]
    raise_open_file_limit();
    let runtime = match tokio::runtime::Builder::new_multi_thread().thread_stack_size(STACK_SIZE).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return cannot_start(&error),
    };
    let code = runtime.block_on(commands::run(std::env::args_os().collect(), Arc::new(ProcessEnvironment)));
    cli::environment::shut_down(runtime);
    ExitCode::from(code)
}

/// Raises the soft limit, as kubectl does. It is 256 on macOS, and over HTTP/1.1 each run of a fleet has its own sockets.
#[cfg(unix)]
fn raise_open_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    /// The most that every version of macOS accepts, whatever the hard limit.
    const OPEN_MAX: u64 = 10_240;

    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(OPEN_MAX, |hard| hard.min(OPEN_MAX));
    if limit.current.is_some_and(|soft| soft < wanted) {
        // Most commands need only a few files.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit });
    }
}
