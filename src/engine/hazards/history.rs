//! Reads what Prometheus knows against a lower limit, for all workloads of a command together.
//!
//! The first workload that needs a figure reads it for the others too, so the number of queries hardly depends on theirs.
//! A command that lowers nothing sends none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::HARM_TIMEOUT;
use crate::core::analysis::series::pod_names::PodNames;
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::coverage::Coverage;
use crate::core::analysis::usage::{Extremes, Figure, MAX_INGESTION_DELAY, UsageTarget, WEEK, WorkloadUsage};
use crate::core::base::time::elapsed;
use crate::core::model::pod::PodView;
use crate::core::model::resources::quantity::Millicores;
use crate::core::model::resources::{Amounts, ResourceKey};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::hazards::{Readings, Write};
use crate::core::preflight::runtime::memory_volume_sizes;
use crate::engine::preflight::PreflightRunner;

/// A workload of a long fleet gets newer figures than these.
const MAX_AGE: Duration = Duration::from_mins(5);

const MEMORY: &[Figure] = &[Figure::HighestMemory, Figure::HighestKilledLimit];
const PAGE_CACHE: &[Figure] = &[Figure::HighestMemory, Figure::HighestUncached];
const CPU: &[Figure] = &[Figure::CpuNow];

/// The extremes of each container, or why they are not checked.
type Answer = Result<BTreeMap<String, Extremes>, String>;

/// The state that the workloads of one cluster share.
#[derive(Default)]
pub(crate) struct SharedHistory {
    /// With the keys of the values that each may lower.
    expected: std::sync::Mutex<BTreeMap<WorkloadRef, BTreeSet<ResourceKey>>>,
    /// Locked during a read, so that the other workloads wait for its answer.
    batches: tokio::sync::Mutex<Vec<Batch>>,
}

struct Batch {
    source: PrometheusSource,
    figures: &'static [Figure],
    read_at: Instant,
    answers: BTreeMap<WorkloadRef, Answer>,
}

impl SharedHistory {
    /// Announces a workload whose history the command may need.
    pub(crate) fn expect(&self, workload: &WorkloadRef, keys: BTreeSet<ResourceKey>) {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner).insert(workload.clone(), keys);
    }

    fn expecting(&self, figures: &[Figure]) -> Vec<WorkloadRef> {
        let needs = |key: &ResourceKey| if figures == CPU { key.is_cpu() } else { *key == ResourceKey::LimitsMemory };
        let expected = self.expected.lock().unwrap_or_else(PoisonError::into_inner);
        expected.iter().filter(|(_, keys)| keys.iter().any(needs)).map(|(workload, _)| workload.clone()).collect()
    }
}

impl PreflightRunner<'_> {
    /// Adds the history of the lowered memory limits, and the CPU usage if the metrics API has not given it.
    pub(in crate::engine) async fn add_history(
        &self,
        source: &PrometheusSource,
        workload: &WorkloadRef,
        replicas: &[&PodView],
        write: &Write,
        readings: &mut Readings,
    ) {
        let mut cpu_limits = write.lowered.settings().filter(|value| value.slot.key == ResourceKey::LimitsCpu);
        if cpu_limits.any(|limit| readings.usage.peak(&limit.slot).is_none())
            && let Err(reason) = self.add_cpu_usage(source, workload, replicas, readings).await
        {
            readings.not_checked.push(format!("the CPU usage is not checked: {reason}"));
        }

        let limits = write.lowered_memory_limits();
        if limits.is_empty() {
            return;
        }
        let history = self.extremes(source, workload, MEMORY).await;
        match history.and_then(|history| self.require_own(history, replicas)) {
            Ok(history) => readings.history = history,
            Err(reason) => return readings.not_checked.push(format!("the memory peak is not checked: {reason}")),
        }
        if !readings.history.is_empty() && limits.settings().any(|limit| readings.exceed(&limit)) {
            self.add_page_cache(source, workload, &mut readings.history).await;
        }
    }

    pub(in crate::engine) async fn add_cpu_usage(
        &self,
        source: &PrometheusSource,
        workload: &WorkloadRef,
        replicas: &[&PodView],
        readings: &mut Readings,
    ) -> Result<(), String> {
        for (name, extremes) in self.extremes(source, workload, CPU).await? {
            for pod in replicas {
                let cpu = extremes.cpu.get(&pod.name).copied().map(Millicores::new);
                readings.usage.add(&name, &pod.name, Amounts { cpu, memory: None });
            }
        }
        Ok(())
    }

    /// Without an answer, the whole working set counts.
    async fn add_page_cache(
        &self,
        source: &PrometheusSource,
        workload: &WorkloadRef,
        history: &mut BTreeMap<String, Extremes>,
    ) {
        let Ok(mut with_cache) = self.extremes(source, workload, PAGE_CACHE).await else { return };
        let Ok(template) = self.cluster.template_manifest(workload).await else { return };
        let volumes = memory_volume_sizes(&template).collect::<BTreeMap<_, _>>();

        for (name, known) in history {
            let Some(mut extremes) = with_cache.remove(name) else { continue };
            extremes.add_memory_volumes(volumes.get(name).copied().unwrap_or(0));
            *known = Extremes { killed_limit: known.killed_limit, ..extremes };
        }
    }

    /// Pods are matched by name, so a store may answer with the same workload of another cluster.
    fn require_own(&self, history: BTreeMap<String, Extremes>, replicas: &[&PodView]) -> Answer {
        let is_measured = |pod: &&PodView| history.values().any(|one| one.working_sets.contains_key(&pod.name));
        let must_have_data =
            |pod: &&PodView| pod.created_at.is_some_and(|at| elapsed(at, self.clock.now()) > MAX_INGESTION_DELAY);
        if !history.is_empty() && !replicas.iter().any(is_measured) && replicas.iter().any(must_have_data) {
            return Err("the history has none of the running pods, so it may be that of another cluster".to_owned());
        }
        Ok(history)
    }

    async fn extremes(&self, source: &PrometheusSource, workload: &WorkloadRef, figures: &'static [Figure]) -> Answer {
        let mut batches = self.history.batches.lock().await;
        batches.retain(|batch| batch.read_at.elapsed() < MAX_AGE);
        let alike = batches.iter().filter(|batch| batch.figures == figures && batch.source == *source);
        if let Some(answer) = alike.clone().find_map(|batch| batch.answers.get(workload)) {
            return answer.clone();
        }

        // Discovery looks for the series of the first one.
        let mut workloads = vec![workload.clone()];
        let is_open =
            |other: &WorkloadRef| other != workload && alike.clone().all(|batch| !batch.answers.contains_key(other));
        workloads.extend(self.history.expecting(figures).into_iter().filter(is_open));

        let answers = Box::pin(self.read_batch(source, workloads, figures)).await;
        let answer = answers.get(workload).cloned().unwrap_or_else(|| Ok(BTreeMap::new()));
        batches.push(Batch { source: source.clone(), figures, read_at: Instant::now(), answers });
        answer
    }

    /// Leaves out the other namespaces for which discovery may find another server.
    async fn read_batch(
        &self,
        source: &PrometheusSource,
        workloads: Vec<WorkloadRef>,
        figures: &[Figure],
    ) -> BTreeMap<WorkloadRef, Answer> {
        let target = |workload: &WorkloadRef| {
            UsageTarget::new(&workload.namespace, PodNames::of(workload), WEEK, figures.iter().copied().collect())
        };
        let targets = workloads.iter().map(target).collect::<Vec<_>>();
        let only = if let [only] = &workloads[..] { Some(only) } else { None };

        let mut answers = BTreeMap::new();
        let mut served = BTreeSet::from([workloads[0].namespace.clone()]);
        let mut consume = |index: usize, usage: WorkloadUsage| {
            if usage.coverage == Coverage::ThesePods {
                served.insert(workloads[index].namespace.clone());
            }
            answers.insert(index, answer_of(usage));
        };
        let read =
            timeout(HARM_TIMEOUT, self.usage(source, &targets, only, &mut Vec::new(), &|_, _| {}, &mut consume)).await;

        let (fallback, is_for_all) = match read {
            Ok(Ok(())) => (Ok(BTreeMap::new()), source.is_configured()),
            Ok(Err(PreflightError::PrometheusNotConfigured { lacks_series, .. })) => {
                (Ok(BTreeMap::new()), !lacks_series)
            }
            Ok(Err(error)) => (Err(error.to_string()), true),
            Err(_) => (Err("Prometheus has not answered within 10s".to_owned()), true),
        };
        let settled =
            workloads.into_iter().enumerate().filter(|(_, one)| is_for_all || served.contains(&one.namespace));
        settled
            .map(|(index, workload)| (workload, answers.remove(&index).unwrap_or_else(|| fallback.clone())))
            .collect()
    }
}

/// What a partial result shows has still happened, unless it may be that of another cluster.
fn answer_of(usage: WorkloadUsage) -> Answer {
    match usage.incomplete.clone() {
        Some(reason) if usage.may_be_foreign || usage.coverage != Coverage::ThesePods => Err(reason),
        Some(_) | None => Ok(usage.into_extremes()),
    }
}
