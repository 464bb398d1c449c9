//! A started cluster and a working directory, in which a user runs command lines. Every test has `start_paused = true`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kapr::sandbox::{ClusterSnapshot, Sandbox, SandboxConfig};
use serde_json::json;
use tempfile::TempDir;

use super::process::{Launch, Output, Process, WallClock};
use crate::environment::{NAMESPACE, START};

pub struct Shop {
    pub clock: WallClock,
    /// The cluster of the current context, `live`.
    pub sandbox: Sandbox,
    /// That of the context `staging`. It is the same cluster, unless the test replaces it.
    pub staging: Sandbox,
    /// The working directory.
    pub directory: PathBuf,
    pub variables: BTreeMap<String, String>,
    pub home: TempDir,
    processes: Cell<usize>,
}

/// A command that has ended.
#[must_use]
pub struct Ended {
    pub(super) line: String,
    pub code: u8,
    pub output: Output,
}

impl Shop {
    pub async fn empty(config: SandboxConfig) -> Self {
        let clock = WallClock::new();
        let sandbox = Sandbox::start(SandboxConfig { start_time: START.parse().ok(), ..config }).await;
        sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();

        let home = tempfile::tempdir().unwrap();
        let directory = home.path().canonicalize().unwrap().join("clone");
        std::fs::create_dir(&directory).unwrap();
        let staging = sandbox.clone();
        Self { clock, sandbox, staging, directory, variables: BTreeMap::new(), home, processes: Cell::new(0) }
    }

    /// Runs `kubectl kapr LINE` to its end. The line is split as a shell would split it.
    pub async fn kapr(&self, line: &str) -> Ended {
        self.spawn(line).end().await
    }

    /// The command only makes progress while it is awaited.
    pub fn spawn(&self, line: &str) -> Process {
        self.launch().spawn(line)
    }

    /// The settings of a new process, for a test that gives it an input, a terminal or a program.
    pub fn launch(&self) -> Launch {
        self.processes.set(self.processes.get() + 1);
        let mut launch = Launch::new(self.processes.get(), &self.clock, &[self.sandbox.clone(), self.staging.clone()]);
        launch.variables.clone_from(&self.variables);
        launch.working_directory = Some(self.directory.clone());
        launch
    }

    /// Lets the controllers finish. The clock is paused, so this only advances it.
    pub async fn settle(&self) {
        tokio::time::sleep(Duration::from_mins(2)).await;
    }

    /// Advances the clock until the cluster is in that state, for at most an hour.
    pub async fn until(&self, what: &str, condition: impl Fn(&ClusterSnapshot) -> bool) {
        let reached = self.sandbox.wait_until(Duration::from_hours(1), condition).await;
        assert!(reached.is_ok(), "timed out waiting until {what}");
    }
}

impl Process {
    pub async fn end(self) -> Ended {
        let line = self.line.clone();
        let (code, output) = self.finish().await;
        Ended { line, code, output }
    }

    /// Lets the command run until `other` is done, which must come first.
    pub async fn during<T>(&mut self, other: impl Future<Output = T>) -> T {
        let handle = self.handle.clone();
        tokio::select! {
            biased;
            done = other => done,
            code = self => panic!("the command has already exited with {code}: {:#?}", handle.output()),
        }
    }

    pub async fn run_for(&mut self, duration: Duration) {
        self.during(tokio::time::sleep(duration)).await;
    }

    /// Sends a signal, and lets the command end.
    pub async fn stop(self, signal: u8) -> Ended {
        self.handle.signal(signal);
        self.end().await
    }
}
