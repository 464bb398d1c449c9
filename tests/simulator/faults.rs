//! Fault injection for kapr's requests: API faults, and killing a process at one of its writes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest, Phase, SeededRng, StatusError};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::checker::Checker;
use crate::scenario::ApiFault;

struct KillPoint {
    name: String,
    /// Writes remaining until the kill.
    writes: usize,
    after: bool,
    /// The number of the request at which the process is killed.
    at: Option<u64>,
    is_dead: bool,
}

pub struct FaultInjector {
    seed: u64,
    checker: Arc<Mutex<Checker>>,
    active: Mutex<Vec<(ApiFault, Instant)>>,
    kill_point: Mutex<Option<KillPoint>>,
    on_kill: Notify,
    on_write: Notify,
}

impl FaultInjector {
    pub fn new(seed: u64, checker: Arc<Mutex<Checker>>) -> Self {
        Self {
            seed,
            checker,
            active: Mutex::default(),
            kill_point: Mutex::default(),
            on_kill: Notify::new(),
            on_write: Notify::new(),
        }
    }

    pub fn inject(&self, api_fault: ApiFault, duration: Duration) {
        self.active.lock().unwrap().push((api_fault, Instant::now() + duration));
    }

    pub fn kill_at(&self, name: &str, writes: usize, after: bool) {
        *self.kill_point.lock().unwrap() =
            Some(KillPoint { name: name.to_owned(), writes, after, at: None, is_dead: false });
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
        self.active.lock().unwrap().iter().any(|(_, until)| Instant::now() < *until + Duration::from_secs(30))
    }

    /// The name of the killed process.
    pub fn take_killed(&self) -> Option<String> {
        self.kill_point.lock().unwrap().take_if(|kill_point| kill_point.is_dead).map(|kill_point| kill_point.name)
    }

    pub fn intercept(&self, phase: Phase, request: &LoggedRequest) -> Fault {
        if request.user_agent.starts_with("sandbox/") {
            return Fault::None;
        }
        if request.is_write() && request.path.ends_with("/eviction") {
            let pod = request.path.rsplit('/').nth(1).unwrap_or_default();
            match phase {
                Phase::Before => self.checker.lock().unwrap().check_eviction(pod),
                Phase::After(200..300) => self.checker.lock().unwrap().on_eviction(pod),
                Phase::After(_) => {}
            }
        }
        if phase == Phase::Before && request.is_write() && request.path.contains("/configmaps") {
            self.checker.lock().unwrap().pending_writes.entry(request.user_agent.clone()).or_insert_with(Instant::now);
        }
        if matches!(phase, Phase::After(_)) && request.is_write() {
            self.checker.lock().unwrap().writes += 1;
            self.on_write.notify_one();
        }
        if self.is_kill_point(phase, request) {
            self.on_kill.notify_one();
            return Fault::Hang;
        }
        let now = Instant::now();
        let active = self.active.lock().unwrap();
        let api_fault = active.iter().filter(|(_, until)| now < *until).map(|(api_fault, _)| *api_fault).next_back();
        let fault = api_fault.map_or(Fault::None, |api_fault| self.fault(api_fault, phase, request));
        let deleted_pod =
            request.path.split_once("/pods/").filter(|_| phase == Phase::Before && request.method == "DELETE");
        if let Some((_, name)) = deleted_pod {
            self.checker.lock().unwrap().on_deletion(name);
        }
        fault
    }

    fn is_kill_point(&self, phase: Phase, request: &LoggedRequest) -> bool {
        let mut kill_point = self.kill_point.lock().unwrap();
        let Some(kill_point) = kill_point.as_mut().filter(|kill_point| !kill_point.is_dead) else { return false };

        if phase == Phase::Before && request.is_write() && request.user_agent == kill_point.name {
            kill_point.writes = kill_point.writes.saturating_sub(1);
            if kill_point.writes == 0 {
                kill_point.at.get_or_insert(request.number);
            }
        }
        kill_point.is_dead = kill_point.at == Some(request.number) && kill_point.after == (phase != Phase::Before);
        kill_point.is_dead
    }

    /// Deterministic: the fault depends only on the seed and the request number.
    fn fault(&self, api_fault: ApiFault, phase: Phase, request: &LoggedRequest) -> Fault {
        let before = phase == Phase::Before;
        let mut rng = SeededRng(self.seed ^ (request.number << 8) ^ u64::from(before));
        rng.below(2);
        match api_fault {
            ApiFault::Hang => Fault::Hang,
            ApiFault::Latency if before => Fault::Delay(Duration::from_millis(rng.below(3000))),
            ApiFault::DroppedResponses if rng.below(3) == 0 => Fault::Drop,
            ApiFault::Errors if before => match rng.below(6) {
                0 => Fault::Error(StatusError::new(500, "InternalError", "etcdserver: request timed out")),
                1 => Fault::Error(StatusError::new(429, "TooManyRequests", "please try again later").retry_after(1)),
                2 => Fault::Error(StatusError::new(503, "ServiceUnavailable", "apiserver is shutting down")),
                _ => Fault::None,
            },
            ApiFault::Latency | ApiFault::DroppedResponses | ApiFault::Errors => Fault::None,
        }
    }
}
