//! Reads the facts from which `core::preflight::hazards` judges a decrease.
//!
//! A write that lowers nothing sends no request, unless an undo raises the template. The reads run side by side, and one
//! that takes too long is reported as not checked. Those that can show known harm get ten seconds, but only two for an
//! undo or between two steps.

pub(super) mod admission;
pub(super) mod heaps;
mod history;
mod merge;
mod recorded_run;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::OptionFuture;

pub(crate) use self::history::SharedHistory;
pub(crate) use self::recorded_run::Findings;
use crate::clock::Clock;
use crate::cluster::KubeCluster;
use crate::core::model::pod::PodView;
use crate::core::model::pod::current_usage::{CurrentUsage, NoUsage};
use crate::core::model::team_settings::TeamAnnotations;
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::hpa::Hpa;
use crate::core::preflight::hazards::{Facts, Hazard, Readings, Seen, Wanted, Write, hazards};
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::journal::{Record, RunSummary};

pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const HARM_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const NO_ANSWER: &str = "no answer within 2s";

#[derive(Clone, Copy)]
pub(crate) struct HazardReader<'a> {
    pub cluster: &'a KubeCluster,
    pub clock: &'a dyn Clock,
}

/// The workload of a write, as a command has read it.
pub(crate) struct Subject<'a> {
    pub workload: &'a WorkloadView,
    /// They may include pods of other workloads.
    pub pods: &'a [PodView],
    pub record: &'a Record,
    /// See [`Facts`].
    pub seen: Option<Seen>,
    pub rechecked: &'a [UnhealthyPod],
}

impl<'a> Subject<'a> {
    pub(crate) const fn new(workload: &'a WorkloadView, pods: &'a [PodView], record: &'a Record) -> Self {
        Self { workload, pods, record, seen: None, rechecked: &[] }
    }

    pub(crate) fn replicas(&self) -> Vec<&'a PodView> {
        self.pods.iter().filter(|pod| self.workload.has_replica(pod)).collect()
    }
}

impl HazardReader<'_> {
    pub(crate) async fn find(&self, subject: &Subject<'_>, write: &Write, wanted: Wanted) -> Vec<Hazard> {
        let runs = &subject.record.summaries(self.clock.now());
        let readings = Box::pin(self.read(subject.workload, &subject.replicas(), runs, write, wanted)).await;
        self.judge(subject, runs, write, &readings)
    }

    pub(super) fn judge(
        &self,
        subject: &Subject<'_>,
        runs: &[RunSummary],
        write: &Write,
        readings: &Readings,
    ) -> Vec<Hazard> {
        let Subject { workload, record, rechecked, .. } = *subject;
        let pods = &subject.replicas();
        let denied = &record.compacted.denied;
        let seen = subject.seen.as_ref();
        hazards(write, &Facts { workload, pods, runs, denied, seen, rechecked, readings, now: self.clock.now() })
    }

    pub(super) async fn read(
        &self,
        workload: &WorkloadView,
        replicas: &[&PodView],
        runs: &[RunSummary],
        write: &Write,
        wanted: Wanted,
    ) -> Readings {
        if write.is_harmless() {
            return Readings::default();
        }
        let wanted =
            if write.lowered.is_empty() { Wanted { admission: wanted.admission, ..Wanted::NOTHING } } else { wanted };

        let limit = if wanted.history { HARM_TIMEOUT } else { READ_TIMEOUT };
        let (heaps, usage, annotations, hpas, admission) = tokio::join!(
            OptionFuture::from(wanted.heaps.then(|| heaps::read(self.cluster, workload, replicas, runs, write))),
            OptionFuture::from(wanted.usage.then(|| self.usage(workload, replicas, limit))),
            OptionFuture::from(wanted.annotations.then(|| self.annotations(workload, limit))),
            OptionFuture::from(wanted.hpas.then(|| self.hpas(workload, limit))),
            OptionFuture::from(wanted.admission.then(|| admission::objections(self.cluster, workload, write)))
        );

        // A cluster without usage is no news, and the start of a run says so.
        let usage = usage
            .filter(|usage| !matches!(usage, Err(NoUsage::NotInstalled | NoUsage::Forbidden | NoUsage::NoSamples)));
        let mut not_checked = Vec::new();
        Readings {
            heaps: or_unchecked(heaps, &mut not_checked),
            usage: or_unchecked(usage.map(|usage| usage.map_err(|reason| reason.to_string())), &mut not_checked),
            annotations: or_unchecked(annotations.map(|read| read.map(Some)), &mut not_checked),
            history: BTreeMap::new(),
            hpas: or_unchecked(hpas, &mut not_checked),
            objections: or_unchecked(admission, &mut not_checked),
            not_checked,
        }
    }

    pub(super) async fn usage(
        &self,
        workload: &WorkloadView,
        replicas: &[&PodView],
        limit: Duration,
    ) -> Result<CurrentUsage, NoUsage> {
        let listing = tokio::time::timeout(limit, self.cluster.usage(workload, limit))
            .await
            .map_err(|_| NoUsage::Silent(limit))??;
        let namespace = workload.reference.namespace.as_str();
        let mut replicas = replicas.iter().copied().cloned().collect::<Vec<_>>();
        listing.apply_to(replicas.iter_mut().map(|pod| (namespace, pod)), self.clock.now())?;
        Ok(CurrentUsage::of(replicas.iter()))
    }

    /// The list of what was not read names a failure.
    async fn hpas(&self, workload: &WorkloadView, limit: Duration) -> Result<Vec<Hpa>, String> {
        let hpas = tokio::time::timeout(limit, self.cluster.autoscalers(&workload.reference)).await;
        Ok(hpas
            .map_err(|_| format!("HPAs are not checked: no answer within {}s", limit.as_secs()))?
            .unwrap_or_default())
    }

    /// As at the start of a run, a namespace that the user may not read has none.
    async fn annotations(&self, workload: &WorkloadView, limit: Duration) -> Result<TeamAnnotations, String> {
        let read = self.cluster.namespace_annotations(&workload.reference.namespace);
        let of_namespace = tokio::time::timeout(limit, read).await;
        let of_namespace =
            of_namespace.map_err(|_| format!("kapr.dev/min is not checked: no answer within {}s", limit.as_secs()))?;
        Ok(workload.annotations.clone().or(&of_namespace.unwrap_or_default()))
    }
}

fn or_unchecked<T: Default>(reading: Option<Result<T, String>>, not_checked: &mut Vec<String>) -> T {
    reading.and_then(|result| result.map_err(|reason| not_checked.push(reason)).ok()).unwrap_or_default()
}
