//! Runs a program of the user, and keeps the end of its output.
//!
//! `tee` passes the output on. With a pipe to kapr itself, SIGPIPE would kill a deploy that outlives kapr.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Seek as _, SeekFrom};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};

use super::{ProgramEnd, Stream};

const KEPT_BYTES: u64 = 4096;

/// How long `tee` may take to end. It does not end while a background process of the program has the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

struct Recorder {
    tee: Child,
    /// It has no name, so nothing is left behind.
    copy: File,
}

impl Recorder {
    /// Also returns the pipe to write to. `None` without `tee` or a temporary directory.
    fn start(destination: Stdio) -> Option<(Self, Stdio)> {
        let copy = tempfile::tempfile().ok()?;
        let mut command = Command::from(crate::program::command("tee"));
        command.args(["-a", "/dev/stderr"]).stdin(Stdio::piped()).stdout(destination).stderr(copy.try_clone().ok()?);
        // Ctrl-C must not end it before the program.
        let mut tee = command.process_group(0).spawn().ok()?;
        let pipe = tee.stdin.take()?.try_into().ok()?;
        Some((Self { tee, copy }, pipe))
    }

    async fn finish(mut self) -> io::Result<String> {
        drop(tokio::time::timeout(DRAIN_TIMEOUT, self.tee.wait()).await);
        let start = self.copy.metadata()?.len().saturating_sub(KEPT_BYTES);
        self.copy.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        self.copy.take(KEPT_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

pub(super) async fn run(mut command: Command, stdout: Stream) -> io::Result<ProgramEnd> {
    let (destination, is_terminal) = if stdout == Stream::Stderr {
        (Stdio::from(io::stderr()), io::stderr().is_terminal())
    } else {
        (Stdio::inherit(), io::stdout().is_terminal())
    };
    let mut recorders = Vec::new();
    // Some programs prompt only if their stdout is a terminal.
    if !is_terminal && let Some((recorder, pipe)) = Recorder::start(destination) {
        command.stdout(pipe);
        recorders.push(recorder);
    }
    if let Some((recorder, pipe)) = Recorder::start(io::stderr().into()) {
        command.stderr(pipe);
        recorders.push(recorder);
    }
    let status = command.status().await?;
    // This closes our ends of the pipes.
    drop(command);
    let tails = futures::future::join_all(recorders.into_iter().map(Recorder::finish)).await;
    Ok(ProgramEnd { status, tails: tails.into_iter().flatten().collect() })
}
