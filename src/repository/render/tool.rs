//! The external renderers, kubectl and helm, run with a timeout.

use std::ffi::OsString;
use std::io::{self, Read as _, Seek as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(2);

/// The longest error text that is kept.
const MAX_REASON: usize = 200;

#[derive(Clone, Debug)]
pub struct Tools {
    pub kubectl: OsString,
    pub helm: OsString,
    /// For each invocation.
    pub timeout: Duration,
    /// Do not download charts or remote bases.
    pub is_offline: bool,
    /// Stops the running renderer and fails all later ones.
    pub cancelled: Arc<AtomicBool>,
}

impl Default for Tools {
    fn default() -> Self {
        let (kubectl, helm) = ("kubectl".into(), "helm".into());
        Self { kubectl, helm, timeout: Duration::from_mins(1), is_offline: false, cancelled: Arc::default() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("{0} is not installed")]
    Missing(&'static str),
    #[error("{0} timed out or was interrupted")]
    Stopped(String),
    #[error("{0} failed: {1}")]
    Failed(String, String),
    #[error("cannot render: {0}")]
    Io(#[from] io::Error),
}

impl Tools {
    pub fn kubectl(&self, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        self.run("kubectl", Command::new(&self.kubectl), directory, args)
    }

    pub fn helm(&self, directory: &Path, args: &[&str]) -> Result<String, ToolError> {
        let mut command = Command::new(&self.helm);
        // Plugins can act as downloaders.
        command.env("HELM_PLUGINS", directory.join("no-plugins"));
        self.run("helm", command, directory, args)
    }

    fn run(
        &self,
        name: &'static str,
        mut command: Command,
        directory: &Path,
        args: &[&str],
    ) -> Result<String, ToolError> {
        let what = format!("{name} {}", args.first().copied().unwrap_or_default());
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(ToolError::Stopped(what));
        }
        // Unlike pipes, files need no reader thread and are not held open by an orphaned `git fetch`.
        let mut streams = [tempfile::tempfile_in(directory)?, tempfile::tempfile_in(directory)?];
        command.args(args).current_dir(directory).stdin(Stdio::null()).env("GIT_TERMINAL_PROMPT", "0");
        // Rendering needs no cluster.
        command.env("KUBECONFIG", directory.join("no-kubeconfig"));
        let spawned = command.stdout(streams[0].try_clone()?).stderr(streams[1].try_clone()?).spawn();
        let mut child = spawned.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => ToolError::Missing(name),
            _ => error.into(),
        })?;
        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if started.elapsed() >= self.timeout || self.cancelled.load(Ordering::Relaxed) {
                let _ = child.kill();
                let _ = child.wait();
                return Err(ToolError::Stopped(what));
            }
            std::thread::sleep(POLL);
        };
        let (stream, mut bytes) = (&mut streams[usize::from(!status.success())], Vec::new());
        stream.rewind()?;
        stream.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if status.success() {
            return Ok(text);
        }
        let line = text.lines().find_map(|line| line.strip_prefix("Error: ").or_else(|| line.strip_prefix("error: ")));
        let line = line.map_or_else(|| status.to_string(), |line| line.replace(&*directory.to_string_lossy(), "."));
        Err(ToolError::Failed(what, summary(&line)))
    }
}

/// The end of an error, where the cause is, without URLs: they may contain credentials.
fn summary(line: &str) -> String {
    let words =
        line.split(' ').map(|word| if word.contains("://") { "URL" } else { word }).collect::<Vec<_>>().join(" ");
    match words.char_indices().nth_back(MAX_REASON) {
        Some((at, _)) => format!("…{}", &words[at..]),
        None => words,
    }
}
