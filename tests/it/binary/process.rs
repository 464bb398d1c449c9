//! The harness that runs the binary in an isolated environment, serves a sandbox cluster to it, and checks its output.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use kapr::sandbox::{Sandbox, SandboxConfig};
use tempfile::TempDir;

use crate::support::eventually::eventually_blocking;

/// The default manifest of a [`Cluster`].
pub const WEB: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: app
        image: kapr.test/busybox:1
        resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 128Mi}}
";

/// A temporary working and home directory, with a kubeconfig if there is a cluster.
pub struct TestDir {
    pub dir: TempDir,
    /// The built binary, unless a test runs that of a release.
    pub program: PathBuf,
}

/// The output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl TestDir {
    pub fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), program: env!("CARGO_BIN_EXE_kubectl-kapr").into() }
    }

    pub fn put(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(name), content).unwrap();
    }

    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.dir.path())
            .env("KUBECONFIG", self.dir.path().join("config"))
            .env("TERM", "dumb")
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs a command to completion. A command that hangs is killed and fails the test.
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_in(self.dir.path(), args)
    }

    /// Like [`Self::run`], in another working directory.
    pub fn run_in(&self, directory: &Path, args: &[&str]) -> CommandOutput {
        let mut child = self.command(args).current_dir(directory).spawn().unwrap();
        // Drain the pipes concurrently, because a full pipe would block the child.
        let (out, err) =
            (read_in_background(child.stdout.take().unwrap()), read_in_background(child.stderr.take().unwrap()));
        let wait = || eventually_blocking("the command to exit", || child.try_wait().unwrap());
        let Ok(status) = catch_unwind(AssertUnwindSafe(wait)) else {
            child.kill().unwrap();
            child.wait().unwrap();
            panic!("{args:?} timed out: {}", err.join().unwrap());
        };
        CommandOutput { code: status.code(), stdout: out.join().unwrap(), stderr: err.join().unwrap() }
    }
}

fn read_in_background(mut stream: impl std::io::Read + Send + 'static) -> std::thread::JoinHandle<String> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        String::from_utf8(bytes).unwrap()
    })
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }
}

impl CommandOutput {
    /// Asserts the exit code and a single `error:` with these fragments, without a panic or control characters.
    #[track_caller]
    pub fn assert_error(&self, code: i32, expected: &[&str]) {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert!(self.stderr.starts_with("error: "), "{}", self.stderr);
        let errors = self.stderr.lines().filter(|line| line.starts_with("error: ")).count();
        assert_eq!(errors, 1, "{}", self.stderr);
        assert!(!self.stderr.contains("panicked"), "{}", self.stderr);
        for phrase in expected {
            assert!(self.stderr.contains(phrase), "no {phrase:?} in {}", self.stderr);
        }
        assert_printable(&self.stderr);
        assert_printable(&self.stdout);
    }
}

/// Asserts that the text has no control or invisible characters other than newlines.
#[track_caller]
pub fn assert_printable(text: &str) {
    // The ranges are zero-width characters, line separators and bidirectional controls.
    let control_char = text.chars().find(|c| {
        c.is_control() && *c != '\n'
            || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
    });
    assert!(control_char.is_none(), "{control_char:?} in {text:?}");
}

/// The sandbox served over HTTP in real time, with a three-pod Deployment `web`.
pub struct Cluster {
    pub sandbox: Sandbox,
    pub served: kapr::sandbox::SandboxServer,
}

impl Cluster {
    pub async fn start(workdir: &TestDir) -> Self {
        Self::with_manifest(workdir, str::to_owned).await
    }

    /// Starts with the manifest that `change` returns for the default one. It must still give `web` three pods.
    pub async fn with_manifest(workdir: &TestDir, change: impl Fn(&str) -> String) -> Self {
        Self::with_config(workdir, SandboxConfig::default(), change).await
    }

    /// Starts with a custom sandbox configuration and a modified manifest.
    pub async fn with_config(workdir: &TestDir, config: SandboxConfig, change: impl Fn(&str) -> String) -> Self {
        let sandbox = Sandbox::start(config).await;
        let manifest = change(WEB);
        sandbox.apply_yaml(&manifest).await.unwrap();
        sandbox
            .wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "web") == 3)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting for 3 ready pods"));
        let served = sandbox.serve("127.0.0.1:0".parse().unwrap()).await.unwrap();
        workdir.put("config", served.kubeconfig());
        Self { sandbox, served }
    }

    /// Asserts that every pod still requests the manifest's 100m of CPU, and that no record or lease exists.
    #[track_caller]
    pub fn assert_untouched(&self) {
        let view = self.sandbox.view();
        for pod in view.list("pods", "shop") {
            assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"], "100m");
        }
        assert_eq!(view.list("configmaps", "shop"), [] as [&serde_json::Value; 0]);
        assert_eq!(view.list("leases", "shop"), [] as [&serde_json::Value; 0]);
    }
}
