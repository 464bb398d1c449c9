//! A command and the processes that it starts, as a job object.
#![expect(clippy::unused_async, reason = "on Unix, the same methods wait")]

use std::io;
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::process::Child;
use win32job::{ExtendedLimitInfo, Job};

/// The exit code after Ctrl-Break, or when the console closes.
const STATUS_CONTROL_C_EXIT: i32 = 0xC000_013A_u32.cast_signed();

/// Killed on drop, or when kapr ends.
pub(super) struct ProcessGroup {
    /// `None` once it is stopped.
    job: Mutex<Option<Job>>,
}

impl ProcessGroup {
    pub(super) fn of(child: &Child) -> io::Result<Self> {
        let job = Job::create_with_limit_info(ExtendedLimitInfo::new().limit_kill_on_job_close())?;
        job.assign_process(child.raw_handle().ok_or(io::ErrorKind::NotFound)? as isize)?;
        Ok(Self { job: Mutex::new(Some(job)) })
    }

    /// Windows has no SIGTERM, so the processes end at once.
    pub(super) async fn stop(&self, _grace_period: Duration) {
        self.job().take();
    }

    pub(super) async fn wait_empty(&self) {}

    /// The processes of a closed job exit with 0, which must not count as success.
    pub(super) fn was_killed(&self, status: ExitStatus) -> bool {
        self.job().is_none() || status.code() == Some(STATUS_CONTROL_C_EXIT)
    }

    fn job(&self) -> MutexGuard<'_, Option<Job>> {
        self.job.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
