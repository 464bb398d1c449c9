//! A command and the processes that it starts, as a process group.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::process::Child;

/// Killed on drop.
pub(super) struct ProcessGroup {
    leader: Pid,
}

impl ProcessGroup {
    pub(super) fn of(child: &Child) -> io::Result<Self> {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Ok(Self { leader: id.and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)? })
    }

    /// Sends SIGTERM, and SIGKILL after the grace period.
    pub(super) async fn stop(&self, grace_period: Duration) {
        self.signal(Signal::TERM);
        tokio::time::sleep(grace_period).await;
        self.signal(Signal::KILL);
    }

    pub(super) async fn wait_empty(&self) {
        while test_kill_process_group(self.leader).is_ok() {
            // There is no notification for an empty process group, so poll.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    #[expect(clippy::unused_self, reason = "on Windows, only the group knows")]
    pub(super) fn was_killed(&self, status: ExitStatus) -> bool {
        status.code().is_none()
    }

    fn signal(&self, signal: Signal) {
        // An error means that the group is empty.
        let _ = kill_process_group(self.leader, signal);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
