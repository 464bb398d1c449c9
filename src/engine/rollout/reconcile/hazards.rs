//! Answers the state machine's queries for the facts of a decrease, without blocking the reconcile loop.

use futures::FutureExt as _;
use futures::future::OptionFuture;
use tokio::time::timeout;

use super::{Input, ReconcileLoop};
use crate::cluster::KubeCluster;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::preflight::hazards::Readings;
use crate::core::rollout::effect::HazardQuery;
use crate::engine::hazards::{HazardReader, NO_ANSWER, READ_TIMEOUT};
use crate::engine::journal::Journal;
use crate::store::Store;

pub(super) struct HazardAnswer {
    readings: Readings,
    /// The next poll finds out if it is gone.
    workload: Option<WorkloadView>,
}

impl<S: Store + Sync> ReconcileLoop<'_, S> {
    pub(super) fn read_hazard_facts(&mut self, query: HazardQuery, journal: &Journal) {
        let Some(workload) = self.cache.known_workload() else {
            self.readings = Some(Readings::default());
            return;
        };
        let reader = HazardReader { cluster: self.runner.cluster, clock: self.runner.clock };
        let pods = self.cache.pods.values().filter(|pod| workload.has_replica(pod)).cloned().collect::<Vec<_>>();
        let runs = journal.record.summaries(reader.clock.now());
        // As for the poll, the shared cache may lag behind what this run has already observed.
        let bypass_cache = self.cache.has_new_unowned;
        let (preflight, history_source) = (self.runner.preflight, self.runner.history_source.as_ref());

        let read = async move {
            let replicas = pods.iter().collect::<Vec<_>>();
            let reread = query.rereads_workload.then(|| reread(reader.cluster, &workload.reference, bypass_cache));
            let (mut readings, current) = tokio::join!(
                reader.read(&workload, &replicas, &runs, &query.write, query.wanted),
                OptionFuture::from(reread)
            );
            if let Some(source) = history_source.filter(|_| query.wanted.history) {
                Box::pin(preflight.add_history(source, &workload.reference, &replicas, &query.write, &mut readings))
                    .await;
            }

            let current = current.transpose().unwrap_or_else(|reason| {
                readings.not_checked.push(format!("the template is not checked again: {reason}"));
                None
            });
            Input::Hazards(Box::new(HazardAnswer { readings, workload: current.flatten() }))
        };
        self.requests.push(read.boxed());
    }

    pub(super) fn receive_hazard_facts(&mut self, HazardAnswer { readings, workload }: HazardAnswer) {
        self.readings = Some(readings);
        if workload.is_some() {
            self.cache.update_workload(workload);
        }
    }
}

async fn reread(
    cluster: &KubeCluster,
    reference: &WorkloadRef,
    bypass_cache: bool,
) -> Result<Option<WorkloadView>, String> {
    let read =
        async { if bypass_cache { cluster.workload(reference).await } else { cluster.get_cached(reference).await } };
    timeout(READ_TIMEOUT, read).await.map_err(|_| NO_ANSWER.to_owned())?.map_err(|error| error.to_string())
}
