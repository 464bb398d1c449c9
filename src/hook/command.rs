//! The `--exec` hook: a shell command in its own process group, so that its children stop with it.

use std::process::{ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use tempfile::TempPath;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Child;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::lines::Lines;
use super::{Hook, HookInput, HookLine, HookResult, KubeconfigSource};
use crate::core::respond::task::HookOutcome;

/// `EX_TEMPFAIL` from sysexits.h.
const EX_TEMPFAIL: i32 = 75;

/// Grace period between SIGTERM and SIGKILL.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// How long to keep reading output that child processes hold open after the command exits.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A shell command line.
#[derive(Clone)]
pub struct Command {
    pub line: String,
    /// `None` leaves the inherited variables as they are.
    pub kubeconfig: Option<KubeconfigSource>,
}

impl Hook for Command {
    async fn run(
        &self,
        input: &HookInput,
        output: mpsc::UnboundedSender<HookLine>,
        stop: oneshot::Receiver<()>,
    ) -> HookResult {
        let (mut child, _kubeconfig_file) = match self.start(input) {
            Ok(started) => started,
            Err(error) => {
                let message = format!("the command could not be started: {error}");
                return HookResult { outcome: HookOutcome::Retry, message };
            }
        };
        let group = ProcessGroup::of(&child);
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        // Only stdout is reported to the cluster; stderr is `local_only`.
        let mut reading = Box::pin(async {
            tokio::join!(forward_lines(stdout, false, &output), forward_lines(stderr, true, &output))
        });
        let stopped_at = OnceLock::new();
        let mut stopping = Box::pin(async {
            let _ = stop.await;
            let _ = stopped_at.set(Instant::now());
            group.signal(StopSignal::Term);
            tokio::time::sleep(GRACE_PERIOD).await;
            group.signal(StopSignal::Kill);
            std::future::pending::<()>().await;
        });
        // `Some` once both streams have ended, with the last line on stderr if there was one.
        let mut read_result = None;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status,
                (_, last_stderr) = &mut reading, if read_result.is_none() => read_result = Some(last_stderr),
                () = &mut stopping => {}
            }
        };
        // A stopped shell may exit before its children, so they get the rest of the grace period to clean up.
        let remaining_grace = stopped_at.get().map_or(Duration::ZERO, |at| GRACE_PERIOD.saturating_sub(at.elapsed()));
        let group_exited = tokio::time::timeout(remaining_grace, group.wait_empty());
        let read_output = async {
            if let Some(last_stderr) = read_result {
                return last_stderr;
            }
            let (_, last_stderr) =
                tokio::time::timeout(remaining_grace.max(OUTPUT_DRAIN_TIMEOUT), reading).await.ok()?;
            last_stderr
        };
        let (_, last_stderr) = tokio::join!(group_exited, read_output);
        hook_result(status, last_stderr)
    }
}

impl Command {
    fn start(&self, input: &HookInput) -> std::io::Result<(Child, Option<TempPath>)> {
        let (shell, flag) = if cfg!(windows) { ("cmd", "/C") } else { ("sh", "-c") };
        let mut command = tokio::process::Command::new(shell);
        command.arg(flag).arg(&self.line).envs(input.variables());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        // Keep the terminal's Ctrl-C from reaching the command; kapr decides when to stop it.
        #[cfg(unix)]
        command.process_group(0);
        let file = self.kubeconfig.as_ref().map(|source| source().apply(&mut command));
        let file = file.transpose()?.flatten();
        Ok((command.spawn()?, file))
    }
}

/// Maps the exit status to a result. `last_stderr` is the last line on stderr.
fn hook_result(status: std::io::Result<ExitStatus>, last_stderr: Option<String>) -> HookResult {
    let (outcome, summary) = match status {
        Ok(status) if status.success() => return HookResult { outcome: HookOutcome::Done, message: String::new() },
        Ok(status) if status.code() == Some(EX_TEMPFAIL) => (HookOutcome::Retry, "temporary failure".to_owned()),
        Ok(status) if status.code().is_none() => (HookOutcome::Retry, format!("the command was killed: {status}")),
        Ok(status) => (HookOutcome::Declined, format!("declined with {status}")),
        Err(error) => (HookOutcome::Retry, format!("cannot get the command's exit status: {error}")),
    };
    let message = last_stderr.map_or(summary.clone(), |last_stderr| format!("{summary}: {last_stderr}"));
    HookResult { outcome, message }
}

/// Forwards a stream's lines and returns the last one.
async fn forward_lines(
    stream: Option<impl AsyncRead + Unpin>,
    local_only: bool,
    output: &mpsc::UnboundedSender<HookLine>,
) -> Option<String> {
    let mut stream = stream?;
    let (mut lines, mut buffer, mut last) = (Lines::default(), [0; 4096], None);
    loop {
        let count = stream.read(&mut buffer).await.unwrap_or(0);
        let complete_lines =
            if count == 0 { lines.flush().into_iter().collect() } else { lines.push(&buffer[..count]) };
        for text in complete_lines {
            last = Some(text.clone());
            let _ = output.send(HookLine { text, local_only });
        }
        if count == 0 {
            return last;
        }
    }
}

#[derive(Clone, Copy)]
enum StopSignal {
    Term,
    Kill,
}

/// The command's process group, killed on drop.
struct ProcessGroup {
    #[cfg(unix)]
    leader: Option<rustix::process::Pid>,
}

impl ProcessGroup {
    #[cfg(unix)]
    fn of(child: &Child) -> Self {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Self { leader: id.and_then(rustix::process::Pid::from_raw) }
    }

    #[cfg(not(unix))]
    fn of(_: &Child) -> Self {
        Self {}
    }

    /// Waits until the group is empty.
    #[cfg_attr(not(unix), expect(clippy::unused_async, reason = "only Unix has process groups"))]
    async fn wait_empty(&self) {
        #[cfg(unix)]
        while self.leader.is_some_and(|leader| rustix::process::test_kill_process_group(leader).is_ok()) {
            // There is no notification for an empty process group, so poll.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    #[cfg_attr(not(unix), expect(clippy::unused_self, reason = "only Unix has process groups"))]
    fn signal(&self, signal: StopSignal) {
        #[cfg(unix)]
        if let Some(leader) = self.leader {
            use rustix::process::{Signal, kill_process_group};
            let signal = if matches!(signal, StopSignal::Kill) { Signal::KILL } else { Signal::TERM };
            // An error means that the group is empty.
            let _ = kill_process_group(leader, signal);
        }
        #[cfg(not(unix))]
        let _ = signal;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(StopSignal::Kill);
    }
}
