//! A `Lifecycle` wrapper that records rejected writes and can simulate a crash at a chosen write, and functions that
//! run evictions through any `Lifecycle`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::pending;
use futures::stream::BoxStream;
use kapr::clock::Clock;
use kapr::cluster::WatchEvent;
use kapr::cluster::eviction::{Lifecycle, LifecycleWriteResult, TargetPodFilter};
use kapr::cluster::{ClusterError, KubeLifecycle};
use kapr::core::eviction::budget::BudgetView;
use kapr::core::eviction::event::Event;
use kapr::core::eviction::mode::Mode;
use kapr::core::eviction::objects::{EvictionView, OwnerRef, RequestView, TargetPod};
use kapr::core::eviction::outcome::{EvictResult, EvictStopReason};
use kapr::core::eviction::owner::OwnerView;
use kapr::core::eviction::write::Write;
use kapr::core::model::pod::Target;
use kapr::engine::eviction::{EvictionRunner, EvictionSpec};
use tokio::sync::{Notify, mpsc};

/// The write at which the process crashes, counted from 1.
#[derive(Clone, Copy, Debug)]
pub enum LifecycleCrashPoint {
    /// The write is not sent.
    Before(usize),
    /// The write is applied, but its response is lost.
    After(usize),
}

pub struct CrashingLifecycle {
    inner: KubeLifecycle,
    /// `None` if it never crashes.
    crash_point: Option<LifecycleCrashPoint>,
    writes: AtomicUsize,
    crashed: Notify,
    refused: Mutex<Vec<String>>,
}

impl CrashingLifecycle {
    pub fn new(inner: KubeLifecycle, crash_point: LifecycleCrashPoint) -> Self {
        Self { crash_point: Some(crash_point), ..Self::without_crash(inner) }
    }

    pub fn without_crash(inner: KubeLifecycle) -> Self {
        Self {
            inner,
            crash_point: None,
            writes: AtomicUsize::new(0),
            crashed: Notify::new(),
            refused: Mutex::default(),
        }
    }

    /// The writes that the API server rejected, with its messages.
    pub fn refused(&self) -> Vec<String> {
        self.refused.lock().unwrap().clone()
    }

    async fn crash(&self) {
        self.crashed.notify_one();
        pending::<()>().await;
    }
}

/// Drives the evictions of these pods. `None` if the process crashed.
pub async fn run_until_crash(
    lifecycle: &CrashingLifecycle,
    clock: &dyn Clock,
    namespace: &str,
    targets: &[Target],
) -> Option<EvictResult> {
    let mut ignore = |_: jiff::Timestamp, _: &Event| {};
    tokio::select! {
        result = run_evictions(lifecycle, clock, namespace, targets, Mode::Drive, &mut ignore) => Some(result),
        () = lifecycle.crashed.notified() => None,
    }
}

/// Runs the evictions to completion. `Mode::Request` falls back to drive mode if no controller responds.
pub async fn run_evictions<L: Lifecycle + Sync>(
    lifecycle: &L,
    clock: &dyn Clock,
    namespace: &str,
    targets: &[Target],
    mode: Mode,
    report: &mut (dyn FnMut(jiff::Timestamp, &Event) + Send),
) -> EvictResult {
    // Keep the sender alive, so that the stop channel stays open.
    let (_stop_sender, stops) = mpsc::unbounded_channel::<EvictStopReason>();
    run_evictions_until_stopped(lifecycle, clock, namespace, targets, (mode, stops), report).await
}

/// Runs the evictions until they complete or are stopped.
pub async fn run_evictions_until_stopped<L: Lifecycle + Sync>(
    lifecycle: &L,
    clock: &dyn Clock,
    namespace: &str,
    targets: &[Target],
    (mode, stops): (Mode, mpsc::UnboundedReceiver<EvictStopReason>),
    report: &mut (dyn FnMut(jiff::Timestamp, &Event) + Send),
) -> EvictResult {
    let operator = "ann@laptop".to_owned();
    let runner = EvictionRunner { lifecycle, clock, namespace: namespace.to_owned(), operator, context: None };
    let spec = EvictionSpec {
        on_responder_failure: kapr::engine::eviction::OnResponderFailure::Continue,
        targets: targets.to_vec(),
        mode,
        fallback: Ok(()),
        expected: Vec::new(),
        nodes: Vec::new(),
        surge: None,
        refused: [].into(),
        max_unavailable: Some(1),
        deadline: None,
        stops,
    };
    runner.evict(spec, report).await
}

impl Lifecycle for CrashingLifecycle {
    async fn is_served(&self) -> Result<bool, ClusterError> {
        self.inner.is_served().await
    }

    async fn write(&self, namespace: &str, write: &Write) -> LifecycleWriteResult {
        let number = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
        if matches!(self.crash_point, Some(LifecycleCrashPoint::Before(crash_at)) if crash_at == number) {
            self.crash().await;
        }
        let written = self.inner.write(namespace, write).await;
        if let LifecycleWriteResult::Refused { message, .. } = &written {
            self.refused.lock().unwrap().push(format!("{message}: {write:?}"));
        }
        if matches!(self.crash_point, Some(LifecycleCrashPoint::After(crash_at)) if crash_at == number) {
            self.crash().await;
        }
        written
    }

    async fn targets(&self, namespace: &str, selection: &TargetPodFilter) -> Result<Vec<TargetPod>, ClusterError> {
        self.inner.targets(namespace, selection).await
    }

    fn watch_targets(&self, namespace: &str, selection: &TargetPodFilter) -> BoxStream<'static, WatchEvent<TargetPod>> {
        self.inner.watch_targets(namespace, selection)
    }

    fn watch_requests(&self, namespace: &str) -> BoxStream<'static, WatchEvent<RequestView>> {
        self.inner.watch_requests(namespace)
    }

    fn watch_evictions(&self, namespace: &str) -> BoxStream<'static, WatchEvent<EvictionView>> {
        self.inner.watch_evictions(namespace)
    }

    async fn requests(&self, namespace: &str) -> Result<Vec<RequestView>, ClusterError> {
        self.inner.requests(namespace).await
    }

    async fn owner(&self, namespace: &str, owner: &OwnerRef) -> Result<Option<OwnerView>, ClusterError> {
        self.inner.owner(namespace, owner).await
    }

    async fn budgets(
        &self,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<Vec<BudgetView>, ClusterError> {
        self.inner.budgets(namespace, labels).await
    }
}
