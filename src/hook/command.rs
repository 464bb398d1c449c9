//! The `--exec` hook: a shell command in its own process group, so that its children stop with it.

use std::process::{ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use tempfile::TempPath;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Child;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::group::ProcessGroup;
use super::lines::Lines;
use super::{Hook, HookInput, HookLine, HookResult, KubeconfigSource};
use crate::core::eviction::respond::task::HookOutcome;
use crate::program;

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
        let Started { mut child, group, _kubeconfig_file } = match self.start(input) {
            Ok(started) => started,
            Err(error) => return HookResult::of_error("a command that cannot be started", error, &output),
        };
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        // Only stdout is reported to the cluster; stderr is `local_only`.
        let mut reading = Box::pin(async {
            tokio::join!(forward_lines(stdout, false, &output), forward_lines(stderr, true, &output))
        });
        let stopped_at = OnceLock::new();
        let mut stopping = Box::pin(async {
            let _ = stop.await;
            let _ = stopped_at.set(Instant::now());
            group.stop(GRACE_PERIOD).await;
            std::future::pending::<()>().await;
        });
        let mut is_read = false;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status,
                _ = &mut reading, if !is_read => is_read = true,
                () = &mut stopping => {}
            }
        };
        // A stopped shell may exit before its children, so they get the rest of the grace period to clean up.
        let remaining_grace = stopped_at.get().map_or(Duration::ZERO, |at| GRACE_PERIOD.saturating_sub(at.elapsed()));
        let group_exited = tokio::time::timeout(remaining_grace, group.wait_empty());
        let read_output = async {
            if !is_read {
                let _ = tokio::time::timeout(remaining_grace.max(OUTPUT_DRAIN_TIMEOUT), reading).await;
            }
        };
        let _ = tokio::join!(group_exited, read_output);
        status.map_or_else(
            |error| HookResult::of_error("an unknown exit code", error, &output),
            |exit| hook_result(exit, &group),
        )
    }
}

struct Started {
    child: Child,
    group: ProcessGroup,
    /// Deleted on drop.
    _kubeconfig_file: Option<TempPath>,
}

impl Command {
    fn start(&self, input: &HookInput) -> std::io::Result<Started> {
        let mut command = tokio::process::Command::from(program::shell(&self.line));
        command.envs(input.variables());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        // kapr decides when to stop it.
        program::shield_from_interrupt(command.as_std_mut());
        let file = self.kubeconfig.as_ref().map(|source| source().apply(&mut command));
        let file = file.transpose()?.flatten();
        let child = command.spawn()?;
        Ok(Started { group: ProcessGroup::of(&child)?, child, _kubeconfig_file: file })
    }
}

fn hook_result(exit: ExitStatus, group: &ProcessGroup) -> HookResult {
    if group.was_killed(exit) {
        return HookResult { outcome: HookOutcome::Failed, status: exit.to_string() };
    }

    let outcome = match exit.code() {
        Some(0) => return HookResult::DONE,
        Some(EX_TEMPFAIL) => HookOutcome::Retry,
        Some(_) | None => HookOutcome::Failed,
    };
    HookResult { outcome, status: format!("exit code {}", exit.code().unwrap_or_default()) }
}

async fn forward_lines(
    stream: Option<impl AsyncRead + Unpin>,
    local_only: bool,
    output: &mpsc::UnboundedSender<HookLine>,
) {
    let Some(mut stream) = stream else { return };
    let (mut lines, mut buffer) = (Lines::default(), [0; 4096]);
    loop {
        let count = stream.read(&mut buffer).await.unwrap_or(0);
        let complete_lines =
            if count == 0 { lines.flush().into_iter().collect() } else { lines.push(&buffer[..count]) };
        for text in complete_lines {
            let _ = output.send(HookLine { text, local_only });
        }
        if count == 0 {
            return;
        }
    }
}
