//! Kills a command at one of its writes.

use std::sync::{Arc, Mutex};

use kapr::sandbox::{Fault, LoggedRequest, Phase};
use tokio::sync::Notify;

use super::process::Process;
use super::{Ended, Shop};
use crate::effort::write_stride;

/// The write at which the process dies, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashPoint {
    /// The write never reaches the server.
    Before(usize),
    /// The server applies the write, and the response is never read.
    After(usize),
}

/// Calls `scenario` for one point after another, until it returns that its command has ended before the point. Returns
/// the number of points, with those that a sample passes over.
pub async fn at_every_write(scenario: impl AsyncFn(CrashPoint) -> bool) -> usize {
    let mut points = 0;
    for point in [CrashPoint::Before, CrashPoint::After] {
        for write in (1..).step_by(write_stride()) {
            // A failing test shows its output, which then ends with the point.
            println!("{:?}", point(write));
            let has_crashed = scenario(point(write)).await;
            if !has_crashed {
                break;
            }
            points += write_stride();
        }
    }
    points
}

#[derive(Default)]
struct Writes {
    /// Their numbers in the log of requests.
    sent: Vec<u64>,
    is_dead: bool,
}

impl Writes {
    fn reaches(&mut self, point: CrashPoint, phase: Phase, request: &LoggedRequest) -> bool {
        if phase == Phase::Before && changes_state(request) {
            self.sent.push(request.number);
        }
        let (CrashPoint::Before(write) | CrashPoint::After(write)) = point;
        let is_phase = (phase == Phase::Before) == matches!(point, CrashPoint::Before(_));
        is_phase && self.sent.get(write - 1) == Some(&request.number)
    }
}

/// No later command reads an access review, a dry run or an Event.
fn changes_state(request: &LoggedRequest) -> bool {
    let is_transient = ["reviews", "/events"].iter().any(|resource| request.path.ends_with(resource));
    request.is_write() && !is_transient && !request.query.contains("dryRun")
}

impl Shop {
    /// Runs the process until it dies. Returns how it has ended if that came first. Replaces the sandbox's interceptor.
    pub async fn crash_at(&self, point: CrashPoint, process: Process) -> Option<Ended> {
        let crashed = Arc::new(Notify::new());
        let notify = crashed.clone();
        let name = process.name.clone();
        let writes = Mutex::new(Writes::default());
        self.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
            let mut writes = writes.lock().unwrap();
            if request.user_agent != name {
                return Fault::None;
            }
            if !writes.is_dead && writes.reaches(point, phase, request) {
                writes.is_dead = true;
                notify.notify_one();
            }
            // The tasks that it has spawned outlive it here.
            if writes.is_dead { Fault::Hang } else { Fault::None }
        })));

        tokio::select! {
            biased;
            () = crashed.notified() => None,
            ended = process.end() => Some(ended),
        }
    }
}
