//! What is asked of runtimes that have a memory limit of their own, where the limit of their container changes.

use std::collections::BTreeSet;
use std::future::ready;

use futures::stream::{StreamExt as _, TryStreamExt as _, iter};

use super::before::Before;
use crate::cluster::{ClusterError, started};
use crate::core::journal::Record;
use crate::core::plan::Plan;
use crate::core::pod::PodView;
use crate::core::runtime::{ConfigMaps, Found, OversizedVolumes, config_maps, kinds, look, oversized_volumes};
use crate::core::workload::WorkloadView;

/// Questions that are on their way together.
const AT_ONCE: usize = 8;

/// Pods of one template are started alike: more kinds than this say nothing new.
const MOST_KINDS: usize = 32;

impl Before<'_> {
    /// What is not known for want of an answer is a warning.
    pub(super) async fn runtimes(
        &self,
        workload: &WorkloadView,
        plan: &Plan,
        pods: &[PodView],
        record: &Record,
        warnings: &mut Vec<String>,
    ) -> (Vec<Found>, BTreeSet<OversizedVolumes>) {
        let found = self.look_at_runtimes(workload, plan, pods, record).await;
        found.unwrap_or_else(|error| {
            warnings.push(format!("it is not known whether a runtime has a memory limit of its own: {error}"));
            Default::default()
        })
    }

    /// One pod of each kind is read, with the `ConfigMap`s that may have a say.
    async fn look_at_runtimes(
        &self,
        workload: &WorkloadView,
        plan: &Plan,
        pods: &[PodView],
        record: &Record,
    ) -> Result<(Vec<Found>, BTreeSet<OversizedVolumes>), ClusterError> {
        let (read, namespace) = (&self.connection.read, &workload.reference.namespace);
        let kinds = kinds(plan, pods);
        let names = kinds.iter().take(MOST_KINDS).map(|kind| kind.pod.name.clone()).collect::<Vec<_>>();
        let asked = iter(names).map(|name| async move { started::pod(read, namespace, &name).await });
        let manifests = asked.buffered(AT_ONCE).try_collect::<Vec<_>>().await?;
        let manifests = kinds.iter().zip(&manifests).filter_map(|(kind, manifest)| Some((kind, manifest.as_ref()?)));
        let manifests = manifests.collect::<Vec<_>>();
        let names = manifests.iter().flat_map(|(kind, manifest)| kind.containers(manifest));
        let names = names.flat_map(|(container, _)| config_maps(container)).collect::<BTreeSet<_>>();
        let asked = iter(names).map(|name| async move {
            let map = started::config_map(read, namespace, &name).await;
            map.map(|map| (name, map))
        });
        let maps = asked.buffered(AT_ONCE).filter_map(ready).collect::<ConfigMaps>().await;
        let runs = record.summaries(self.clock.now());
        let found =
            manifests.iter().flat_map(|(kind, manifest)| look(kind, manifest, &maps, workload, &runs)).collect();
        Ok((found, manifests.iter().flat_map(|(kind, manifest)| oversized_volumes(kind, manifest)).collect()))
    }
}
