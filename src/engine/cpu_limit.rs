//! Waits for the samples of the metrics API by which a run guards its CPU limit.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::KubeCluster;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::workload::WorkloadView;
use crate::core::rollout::effect::CpuQuery;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The samples whose window began after the resize. Waits for at most two windows, and not at all without a metrics API.
pub(super) async fn samples(cluster: &KubeCluster, workload: &WorkloadView, query: &CpuQuery) -> CurrentUsage {
    let began = Instant::now();
    let mut usage = CurrentUsage::default();
    let mut awaited = query.pods.iter().collect::<Vec<_>>();
    let mut window = Duration::ZERO;

    loop {
        if let Ok(listing) = cluster.usage(workload, READ_TIMEOUT).await {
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
