//! The interceptor of kapr's requests. It reports writes to the checker, injects API faults, and kills a process at one
//! of its writes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest, Phase, SeededRng, StatusError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::checker::Checker;
use crate::scenario::ApiFault;

/// kapr's default request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The write at which a process is killed.
struct KillPoint {
    process: String,
    /// Includes the write at which the process is killed.
    remaining_writes: usize,
    /// The API server applies that write before the kill.
    is_write_applied: bool,
    /// The request number of that write, once it has been sent.
    request_number: Option<u64>,
    is_dead: bool,
}

pub struct FaultInjector {
    seed: u64,
    checker: Arc<Mutex<Checker>>,
    /// Each injected fault and the time at which it ends.
    api_faults: Mutex<Vec<(ApiFault, Instant)>>,
    kill_point: Mutex<Option<KillPoint>>,
    on_kill: Notify,
    on_write: Notify,
}

impl FaultInjector {
    pub fn new(seed: u64, checker: Arc<Mutex<Checker>>) -> Self {
        Self {
            seed,
            checker,
            api_faults: Mutex::default(),
            kill_point: Mutex::default(),
            on_kill: Notify::new(),
            on_write: Notify::new(),
        }
    }

    pub fn inject(&self, api_fault: ApiFault, duration: Duration) {
        self.api_faults.lock().unwrap().push((api_fault, Instant::now() + duration));
    }

    pub fn kill_at(&self, process: &str, remaining_writes: usize, is_write_applied: bool) {
        let process = process.to_owned();
        *self.kill_point.lock().unwrap() =
            Some(KillPoint { process, remaining_writes, is_write_applied, request_number: None, is_dead: false });
    }

    /// Resolves when a kill point is reached.
    pub async fn killed(&self) {
        self.on_kill.notified().await;
    }

    /// Resolves when the API server has handled a write of kapr.
    pub async fn written(&self) {
        self.on_write.notified().await;
    }

    /// Whether an API fault is active, or was within the last request timeout.
    pub fn is_api_faulty(&self) -> bool {
        self.api_faults.lock().unwrap().iter().any(|(_, until)| Instant::now() < *until + REQUEST_TIMEOUT)
    }

    /// The name of the killed process.
    pub fn take_killed(&self) -> Option<String> {
        self.kill_point.lock().unwrap().take_if(|kill_point| kill_point.is_dead).map(|kill_point| kill_point.process)
    }

    /// Called before and after the API server handles a request. The simulator's own requests are left alone.
    pub fn intercept(&self, phase: Phase, request: &LoggedRequest) -> Fault {
        if request.user_agent.starts_with("sandbox/") {
            return Fault::None;
        }
        if request.is_write() {
            self.checker.lock().unwrap().on_write_request(phase, request);
            if phase != Phase::Before {
                self.on_write.notify_one();
            }
        }
        if self.is_kill_point(phase, request) {
            self.on_kill.notify_one();
            return Fault::Hang;
        }
        // A deletion that a kill has stopped never reaches the server, so the checker is told only now.
        let is_deletion = phase == Phase::Before && request.method == "DELETE";
        if is_deletion && let Some((_, pod)) = request.path.split_once("/pods/") {
            self.checker.lock().unwrap().on_deletion(pod);
        }
        self.newest_active_fault().map_or(Fault::None, |api_fault| self.fault(api_fault, phase, request))
    }

    fn newest_active_fault(&self) -> Option<ApiFault> {
        let now = Instant::now();
        self.api_faults.lock().unwrap().iter().rfind(|(_, until)| now < *until).map(|(api_fault, _)| *api_fault)
    }

    /// Counts down the process's writes, and returns whether it is killed at this phase of this request.
    fn is_kill_point(&self, phase: Phase, request: &LoggedRequest) -> bool {
        let mut kill_point = self.kill_point.lock().unwrap();
        let Some(kill_point) = kill_point.as_mut().filter(|kill_point| !kill_point.is_dead) else { return false };

        if phase == Phase::Before && request.is_write() && request.user_agent == kill_point.process {
            kill_point.remaining_writes = kill_point.remaining_writes.saturating_sub(1);
            if kill_point.remaining_writes == 0 {
                kill_point.request_number.get_or_insert(request.number);
            }
        }
        let is_kill_phase = kill_point.is_write_applied == (phase != Phase::Before);
        kill_point.is_dead = kill_point.request_number == Some(request.number) && is_kill_phase;
        kill_point.is_dead
    }

    /// Deterministic: the fault depends only on the seed and the request number.
    fn fault(&self, api_fault: ApiFault, phase: Phase, request: &LoggedRequest) -> Fault {
        let is_before = phase == Phase::Before;
        let mut rng = SeededRng(self.seed ^ (request.number << 8) ^ u64::from(is_before));
        // A discarded draw mixes the seed. Removing it would change the faults in the regression scenarios.
        rng.below(2);
        match api_fault {
            ApiFault::Hang => Fault::Hang,
            ApiFault::Latency if is_before => Fault::Delay(Duration::from_millis(rng.below(3000))),
            ApiFault::DroppedResponses if rng.below(3) == 0 => Fault::Drop,
            ApiFault::Errors if is_before => match rng.below(6) {
                0 => Fault::Error(StatusError::new(500, "InternalError", "etcdserver: request timed out")),
                1 => Fault::Error(StatusError::new(429, "TooManyRequests", "please try again later").retry_after(1)),
                2 => Fault::Error(StatusError::new(503, "ServiceUnavailable", "apiserver is shutting down")),
                _ => Fault::None,
            },
            ApiFault::Latency | ApiFault::DroppedResponses | ApiFault::Errors => Fault::None,
        }
    }
}
