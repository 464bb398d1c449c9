//! Waits for the samples of the metrics API by which a run guards its CPU limit.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::KubeCluster;
use crate::core::model::pod::current_usage::{CurrentUsage, NoUsage};
use crate::core::model::workload::WorkloadView;
use crate::core::rollout::effect::CpuQuery;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Assumed until a sample has shown the window, so that one failed read does not end the wait.
const SHORTEST_WINDOW: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The samples whose window began after the resize. Waits for at most two windows, and not at all without a metrics API.
pub(super) async fn samples(cluster: &KubeCluster, workload: &WorkloadView, query: &CpuQuery) -> CurrentUsage {
    let began = Instant::now();
    let mut usage = CurrentUsage::default();
    let mut awaited = query.pods.iter().collect::<Vec<_>>();
    let mut window = SHORTEST_WINDOW;

    loop {
        let listing = cluster.usage(workload, READ_TIMEOUT).await;
        if matches!(listing, Err(NoUsage::NotInstalled | NoUsage::Forbidden)) {
            return usage;
        }
        if let Ok(listing) = listing {
            awaited.retain(|(pod, resized_at)| {
                let Some(metrics) = listing.of_pod(&workload.reference.namespace, pod) else { return true };
                window = window.max(metrics.window);

                let is_new = metrics.begins_after(*resized_at);
                for container in metrics.containers.iter().filter(|_| is_new) {
                    usage.add(&container.name, pod, container.usage);
                }
                !is_new
            });
        }

        if awaited.is_empty() || began.elapsed() >= window.saturating_mul(2) {
            return usage;
        }
        sleep(POLL_INTERVAL).await;
    }
}
