//! The harness that runs the binary against a test namespace, in the foreground or background.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::cluster::{TIMEOUT, TestNamespace, wait_for};

/// The output of a finished process.
#[derive(Debug)]
pub struct ProcessOutput {
    pub stdout: String,
    pub stderr: String,
    /// `None` if it was killed by a signal.
    pub code: Option<i32>,
    pub elapsed: Duration,
}

/// A running process, killed on drop.
pub struct Running {
    child: Child,
    files: TempDir,
    started: std::time::Instant,
}

impl TestNamespace {
    /// Runs a command to completion.
    pub fn kapr(&self, args: &[&str]) -> ProcessOutput {
        self.spawn(args).wait()
    }

    /// Runs `rollout deployment/NAME --set SET` to completion, with short pauses and JSON output. For another kind,
    /// `name` is `KIND/NAME`.
    pub fn rollout(&self, name: &str, set: &str, extra_args: &[&str]) -> ProcessOutput {
        self.spawn_rollout(name, set, extra_args).wait()
    }

    pub fn spawn_rollout(&self, name: &str, set: &str, extra_args: &[&str]) -> Running {
        let workload = if name.contains('/') { name.to_owned() } else { format!("deployment/{name}") };
        self.spawn(&[&["rollout", &workload, "--set", set, "--yes", "-o", "json"], &QUICK[..], extra_args].concat())
    }

    /// Starts a command with an empty home directory, so that all state comes from the cluster.
    pub fn spawn(&self, args: &[&str]) -> Running {
        let files = tempfile::tempdir().unwrap();
        let home = files.path().join("home");
        std::fs::create_dir(&home).unwrap();
        let output = |name: &str| Stdio::from(File::create(files.path().join(name)).unwrap());
        let child = Command::new(env!("CARGO_BIN_EXE_kubectl-kapr"))
            .args(["-n", &self.namespace])
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", &home)
            .env("KUBECONFIG", &self.kubeconfig)
            .env("TERM", "dumb")
            .current_dir(&home)
            .stdin(Stdio::null())
            .stdout(output("stdout"))
            .stderr(output("stderr"))
            .spawn()
            .unwrap();
        Running { child, files, started: std::time::Instant::now() }
    }
}

/// Flags that shorten the default waits.
pub const QUICK: [&str; 4] = ["--pause=1s", "--min-ready=1s", "--resize-timeout=3m", "--deferred-timeout=3m"];

impl Running {
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    fn read_output(&self, name: &str) -> String {
        let path: PathBuf = self.files.path().join(name);
        String::from_utf8(std::fs::read(path).unwrap()).unwrap()
    }

    /// The JSON lines so far.
    pub fn events(&self) -> Vec<Value> {
        let text = self.read_output("stdout");
        let complete = text.rfind('\n').map_or("", |end| &text[..end]);
        complete.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Waits for the first matching event. Fails if the process exits first.
    #[track_caller]
    pub fn wait_event(&mut self, description: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        wait_for(description, || {
            let ended = self.child.try_wait().unwrap();
            let event = self.events().into_iter().find(&predicate);
            assert!(
                event.is_some() || ended.is_none(),
                "exited ({ended:?}) while waiting for {description}:\n{}{}",
                self.read_output("stdout"),
                self.read_output("stderr")
            );
            event
        })
    }

    /// Waits for a matching event. Returns `false` if the process exits first.
    pub fn try_wait_event(&mut self, predicate: impl Fn(&Value) -> bool) -> bool {
        wait_for("an event or the process to exit", || {
            let ended = self.child.try_wait().unwrap().is_some();
            let has_event = self.events().iter().any(&predicate);
            (has_event || ended).then_some(has_event)
        })
    }

    /// Waits until this step, counted from 0, is at target.
    #[track_caller]
    pub fn wait_at_target(&mut self, step: usize) {
        self.wait_event(&format!("step {step} at target"), |event| {
            event["kind"] == "StepAtTarget" && event["step"] == step
        });
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill").args([&format!("-{name}"), &self.child.id().to_string()]).status().unwrap();
        assert!(sent.success());
    }

    /// `kill -9`.
    pub fn kill(mut self) -> ProcessOutput {
        self.child.kill().unwrap();
        self.wait()
    }

    /// Waits for the process to exit.
    pub fn wait(mut self) -> ProcessOutput {
        let status: ExitStatus = {
            let deadline = std::time::Instant::now() + TIMEOUT;
            loop {
                if let Some(status) = self.child.try_wait().unwrap() {
                    break status;
                }
                assert!(
                    std::time::Instant::now() < deadline,
                    "still running after {TIMEOUT:?}:\n{}{}",
                    self.read_output("stdout"),
                    self.read_output("stderr")
                );
                std::thread::sleep(Duration::from_millis(20));
            }
        };
        ProcessOutput {
            stdout: self.read_output("stdout"),
            stderr: self.read_output("stderr"),
            code: status.code(),
            elapsed: self.started.elapsed(),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ProcessOutput {
    /// Asserts the exit code.
    #[track_caller]
    pub fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "\n{}{}", self.stdout, self.stderr);
        self
    }

    pub fn events(&self) -> Vec<Value> {
        self.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Events of one kind.
    pub fn of_kind(&self, kind: &str) -> Vec<Value> {
        self.events().into_iter().filter(|event| event["kind"] == kind).collect()
    }

    /// The final `Result` event. Also checks its exit code.
    #[track_caller]
    pub fn result(&self) -> Value {
        let last = self.events().pop().unwrap_or_default();
        assert_eq!(last["kind"], "Result", "\n{}{}", self.stdout, self.stderr);
        assert_eq!(last["exitCode"].as_i64(), self.code.map(i64::from));
        last
    }

    /// The pods that each step selected.
    pub fn selected_pods(&self) -> Vec<Vec<String>> {
        let names = |event: &Value| {
            let pods = event["pods"].as_array().unwrap();
            pods.iter().map(|pod| pod.as_str().unwrap().to_owned()).collect()
        };
        self.of_kind("StepStarted").iter().map(names).collect()
    }

    /// The messages of pod events with this state.
    pub fn pod_messages(&self, state: &str) -> Vec<String> {
        let pods = self.of_kind("Pod").into_iter().filter(|event| event["state"] == state);
        pods.map(|event| event["message"].as_str().unwrap_or_default().to_owned()).collect()
    }
}
