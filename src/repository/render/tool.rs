//! The external renderers, kubectl and helm, and git for their charts, run with a timeout.

use std::ffi::OsString;
use std::io::{self, Read as _, Seek as _};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::capabilities::Capabilities;
use super::download::Downloads;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(super) const TOO_OLD: &str = "the program is too old";

pub(super) const SCHEMA_MISMATCH: &str = "the values do not match the chart's schema";

type Causes = [(&'static str, &'static str)];

/// Phrases in a renderer's error, and the cause that is reported for each. The error itself is never shown: it can quote
/// secret literals, values and URLs with credentials.
const CAUSES: &Causes = &[
    ("unknown flag", TOO_OLD),
    ("loading KV pairs", "a ConfigMap or Secret generator has an invalid or missing source"),
    ("no such file or directory", "a file is missing or not tracked"),
    ("--enable-helm", "kapr inflates only the helmCharts of this repository's own kustomizations"),
    ("external plugins disabled", "plugins are not supported"),
    ("find unique target for patch", "a patch has no unique target"),
    ("failing loading", "a reference of the chart's schema is unavailable"),
    ("specifications of the schema", SCHEMA_MISMATCH),
    ("execution error at", "a template rejects the values"),
    ("yaml: ", "invalid YAML"),
];

const NEEDS_LOGIN: &str = "401 Unauthorized; log in with `helm repo add --force-update` or `helm registry login`";
const FORBIDDEN: &str = "403 Forbidden; check its address, and log in with `helm repo add` or `helm registry login`";
const NOT_FOUND: &str = "404 Not Found; check its repository, name and version";
const RATE_LIMITED: &str = "429 Too Many Requests; retry later, or log in for a higher rate limit";
const UNREACHABLE: &str = "the server is not reachable; check the network and the proxy";

/// The same for a download, with the next step.
const DOWNLOAD_CAUSES: &Causes = &[
    ("401 Unauthorized", NEEDS_LOGIN),
    ("status code 401", NEEDS_LOGIN),
    ("credential not found", NEEDS_LOGIN),
    ("403 Forbidden", FORBIDDEN),
    ("status code 403", FORBIDDEN),
    ("429 Too Many Requests", RATE_LIMITED),
    ("status code 429", RATE_LIMITED),
    (" : 404 ", NOT_FOUND),
    ("status code 404", NOT_FOUND),
    (": not found", NOT_FOUND),
    ("not found in", "its repository has no such chart or version; check both"),
    ("no chart version found", "its repository has no such version; check that"),
    ("x509: ", "the server's certificate is not trusted; set SSL_CERT_FILE, or pass --ca-file to `helm repo add`"),
    ("dial tcp", UNREACHABLE),
    ("proxyconnect", UNREACHABLE),
    ("Get \"http", UNREACHABLE),
    ("Head \"http", UNREACHABLE),
];

#[derive(Clone, Debug)]
pub struct Tools {
    pub kubectl: OsString,
    pub helm: OsString,
    /// The timeout of each invocation.
    pub timeout: Duration,
    /// Do not download charts, remote bases or git history.
    pub is_offline: bool,
    /// The files may be someone else's, so no other repository on this machine is read, and no plugin with unknown paths runs.
    pub is_untrusted: bool,
    /// Those of the cluster.
    pub capabilities: Arc<Capabilities>,
    /// Stops the running renderer and fails all later ones.
    pub cancelled: Arc<AtomicBool>,
    /// The number of renders so far.
    pub runs: Arc<AtomicUsize>,
    pub downloads: Arc<Downloads>,
}

impl Default for Tools {
    fn default() -> Self {
        let (kubectl, helm) = ("kubectl".into(), "helm".into());
        Self {
            kubectl,
            helm,
            timeout: Duration::from_mins(1),
            is_offline: false,
            is_untrusted: false,
            capabilities: Arc::default(),
            cancelled: Arc::default(),
            runs: Arc::default(),
            downloads: Arc::default(),
        }
    }
}

/// Each `String` is the program and its subcommand, such as `helm template`.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("{0} is not installed")]
    Missing(&'static str),
    #[error("{0} timed out or was interrupted")]
    Stopped(String),
    /// A failure with one of the known `CAUSES`.
    #[error("{0} failed: {1}; run it in the work tree to see the error")]
    InvalidInput(String, &'static str),
    #[error("{0} failed: {1}; run it in the work tree to see the error")]
    Failed(String, ExitStatus),
    #[error("cannot render: {0}")]
    Io(#[from] io::Error),
}

impl ToolError {
    /// The message, if the same render may succeed on a retry.
    pub(crate) fn transient_reason(&self) -> Option<String> {
        matches!(self, Self::Stopped(_) | Self::Failed(..) | Self::Io(_)).then(|| self.to_string())
    }
}

impl Tools {
    pub fn kubectl(&self, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        self.run("kubectl", crate::program::command(&self.kubectl), directory, args, CAUSES)
    }

    pub fn helm(&self, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        self.run("helm", self.helm_command(directory), directory, args, CAUSES)
    }

    pub(super) fn helm_download(&self, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        self.run("helm", self.helm_command(directory), directory, args, DOWNLOAD_CAUSES)
    }

    fn helm_command(&self, directory: &Path) -> Command {
        let mut command = crate::program::command(&self.helm);
        // Disable plugins, which Helm could otherwise run as downloaders.
        command.env("HELM_PLUGINS", directory.join("no-plugins"));
        command
    }

    /// Runs git in a scratch repository, with the user's configuration and credentials.
    pub(crate) fn git(&self, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        let mut command = crate::program::command("git");
        // In a hook, these name the user's repository.
        command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
        command.args(["-c", "core.hooksPath=/dev/null"]);
        self.run_git(command, directory, args)
    }

    pub(crate) fn run_git(&self, command: Command, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        self.run("git", command, directory, args, CAUSES)
    }

    fn run(
        &self,
        name: &'static str,
        mut command: Command,
        directory: &Path,
        args: &[&str],
        causes: &Causes,
    ) -> Result<String, ToolError> {
        let invocation = format!("{name} {}", args.first().copied().unwrap_or_default());
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(ToolError::Stopped(invocation));
        }
        // Unlike pipes, files need no reader thread and are not held open by an orphaned `git fetch`.
        let (stdout, stderr) = (tempfile::tempfile_in(directory)?, tempfile::tempfile_in(directory)?);
        command.args(args).current_dir(directory).stdin(Stdio::null()).env("GIT_TERMINAL_PROMPT", "0");
        // Rendering needs no cluster.
        command.env("KUBECONFIG", directory.join("no-kubeconfig"));
        // In a group of their own, their children end with them. At a terminal they stay in the foreground, where ssh can prompt.
        if !crate::program::has_terminal() {
            crate::program::shield_from_interrupt(&mut command);
        }
        let spawned = command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).spawn();
        let mut child = spawned.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => ToolError::Missing(name),
            _ => error.into(),
        })?;
        let tie = crate::program::Tie::to(Some(child.id()));
        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait()? {
                tie.release();
                break status;
            }
            if started.elapsed() >= self.timeout || self.cancelled.load(Ordering::Relaxed) {
                drop(tie);
                // The child may have exited in the meantime.
                let _ = child.kill();
                let _ = child.wait();
                return Err(ToolError::Stopped(invocation));
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        let output = read_from_start(stdout)?;
        if status.success() {
            return Ok(output);
        }

        // `helm repo update` prints the cause to its standard output.
        let text = output + &read_from_start(stderr)?;
        Err(match causes.iter().find(|(phrase, _)| text.contains(phrase)) {
            Some((_, cause)) => ToolError::InvalidInput(invocation, cause),
            None => ToolError::Failed(invocation, status),
        })
    }
}

fn read_from_start(mut file: std::fs::File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
