//! Background evictions for a rollout: one task per pod, withdrawn when the run ends.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::task::JoinHandle;

use super::{EvictionRunner, EvictionSpec};
use crate::clock::Clock;
use crate::cluster::eviction::Lifecycle;
use crate::core::base::exit::SIGTERM;
use crate::core::eviction::event::Event;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::outcome::EvictStopReason;
use crate::core::eviction::requester::REQUESTER;
use crate::core::eviction::responder_failure::OnResponderFailure;
use crate::core::eviction::write::Write;
use crate::core::model::pod::{PodUid, Target};
use crate::engine::rollout::request::PodEvictor;

/// Retry interval for discovering the lifecycle API.
const DISCOVERY_RETRY: Duration = Duration::from_secs(2);

/// Receives the events of all tasks.
pub(crate) type EvictionEventCallback = Arc<dyn Fn(Timestamp, &Event) + Send + Sync>;

/// The eviction tasks of a run.
pub(crate) struct EvictionTasks<L> {
    pub lifecycle: L,
    pub clock: Arc<dyn Clock>,
    pub namespace: String,
    pub operator: String,
    pub on_event: EvictionEventCallback,
    /// Each task, with the sender that stops it.
    pub tasks: Mutex<Vec<(UnboundedSender<EvictStopReason>, JoinHandle<()>)>>,
}

impl<L: Lifecycle + Clone + Send + Sync + 'static> PodEvictor for EvictionTasks<L> {
    fn begin(&self, target: Target) {
        let (stop_sender, mut stops) = mpsc::unbounded_channel();
        let (lifecycle, clock, on_event) =
            (self.lifecycle.clone(), Arc::clone(&self.clock), Arc::clone(&self.on_event));
        let (namespace, operator) = (self.namespace.clone(), self.operator.clone());
        let task = tokio::spawn(async move {
            // Retry a failed discovery: assuming that the lifecycle API is absent would skip the pod's responders.
            let is_served = loop {
                if let Ok(is_served) = lifecycle.is_served().await {
                    break is_served;
                }
                tokio::select! { () = tokio::time::sleep(DISCOVERY_RETRY) => {}, _ = stops.recv() => return }
            };
            let spec = EvictionSpec {
                on_responder_failure: OnResponderFailure::Continue,
                targets: vec![target],
                // Do not start in drive mode: its permissions are needed only if no controller responds.
                mode: Mode::detect(is_served),
                fallback: Ok(()),
                expected: Vec::new(),
                nodes: Vec::new(),
                surge: None,
                refused: [].into(),
                verdicts: [].into(),
                max_unavailable: None,
                deadline: None,
                stops,
            };
            let runner = EvictionRunner { lifecycle: &lifecycle, clock: &*clock, namespace, operator, context: None };
            runner.evict(spec, &mut |at, event| on_event(at, event)).await;
        });
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).push((stop_sender, task));
    }

    fn delete_orphaned_requests(&self, pods: Vec<PodUid>) {
        let (lifecycle, namespace) = (self.lifecycle.clone(), self.namespace.clone());
        let task = tokio::spawn(async move {
            // Best effort: errors are ignored.
            for request in lifecycle.requests(&namespace).await.unwrap_or_default() {
                if &*request.requester == REQUESTER && pods.contains(&request.target.uid) {
                    let _ = lifecycle.write(&namespace, &Write::delete_request(&request)).await;
                }
            }
        });
        // This task is short and cannot be cancelled, so its stop sender has no receiver.
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).push((mpsc::unbounded_channel().0, task));
    }

    fn cancel_all(&self) {
        for (stop, _) in &*self.tasks.lock().unwrap_or_else(PoisonError::into_inner) {
            // Fails if the task has finished.
            let _ = stop.send(EvictStopReason::Interrupted { signal: SIGTERM });
        }
    }
}

/// The tasks end with their run, also if it is dropped.
impl<L> Drop for EvictionTasks<L> {
    fn drop(&mut self) {
        self.tasks.get_mut().unwrap_or_else(PoisonError::into_inner).drain(..).for_each(|(_, task)| task.abort());
    }
}

impl<L> EvictionTasks<L>
where
    Self: PodEvictor,
{
    /// Withdraws pending evictions and waits for their tasks.
    pub(crate) async fn finish(&self) {
        self.cancel_all();
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for (_, task) in tasks {
            let _ = task.await;
        }
    }
}
