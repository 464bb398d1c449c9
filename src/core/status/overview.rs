//! One row for each workload: what its busiest pod uses, and what is wrong.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::reports::Reports;
use super::trouble::{Subject, Trouble};
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::pod::{ContainerRole, ContainerState, PodView};
use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::progress::JobState;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::record::journal::Record;
use crate::core::record::standing::WorkloadFacts;

/// To rank unused requests, a core counts as 4Gi, as on a general-purpose machine.
const BYTES_PER_MILLICORE: u64 = (4 << 30) / 1000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WorkloadOverview {
    pub context: Option<String>,
    pub workload: WorkloadRef,
    pub ready: usize,
    pub replicas: u64,
    pub cpu: ResourceOverview,
    pub memory: ResourceOverview,
    /// The worst first.
    pub troubles: Vec<Trouble>,
    /// `Regressed` or `Suspect`, from the follow-up check.
    pub symptom: Option<&'static str>,
    /// What the pods have from another client, and a new pod would lack.
    pub resized_by_hand: ContainerResources,
    /// The last restart of a container, if it was within the last hour.
    pub restarted_ago: Option<SignedDuration>,
    /// Only for `-o csv`.
    pub containers: BTreeMap<String, ContainerOverview>,
    /// The name of the `CronJob` that owns this Job.
    pub cron_job: Option<String>,
    /// The Jobs of this `CronJob`. Its own figures include their pods, so only JSON lists them.
    pub jobs: Vec<Self>,
}

/// The highest amounts of a container in any pod.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ContainerOverview {
    pub values: Resources,
    pub used: Amounts,
}

impl ContainerOverview {
    /// Without pods, those of the template.
    pub(crate) fn all(workload: &WorkloadView, pods: &[PodView]) -> BTreeMap<String, Self> {
        let mut containers = BTreeMap::<String, Self>::new();
        let all = pods.iter().filter(|pod| pod.is_live()).flat_map(|pod| &pod.containers);
        for (name, view) in all.filter(|(_, view)| view.role != ContainerRole::Init) {
            let highest = containers.entry(name.to_string()).or_default();
            for (key, amount) in applied_resources(view).without_zero_limits().present() {
                highest.values.set(key, highest.values.get(key).max(Some(amount)));
            }
            highest.used = Amounts {
                cpu: highest.used.cpu.max(view.usage.cpu),
                memory: highest.used.memory.max(view.usage.memory),
            };
        }

        for (name, values) in &workload.template {
            containers
                .entry(name.clone())
                .or_insert(Self { values: values.with_implied_requests(), used: Amounts::default() });
        }
        containers
    }
}

/// The order of the list, as in `kubectl top`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SortBy {
    Cpu,
    Memory,
}

/// CPU in millicores, or memory in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ResourceOverview {
    pub busiest: PodAmounts,
    pub total: UsageTotal,
}

/// The sums of a pod's containers and sidecars. The busier pod is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct PodAmounts {
    /// `None` unless each running container has a sample.
    pub used: Option<u64>,
    pub request: Option<u64>,
    /// `None` unless each container has one.
    pub limit: Option<u64>,
}

/// The sums of the pods that have a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct UsageTotal {
    pub requested: u64,
    /// `None` if no pod has a sample.
    pub used: Option<u64>,
    pub unsampled_pods: usize,
    /// Only of the pods that have a sample.
    unused: u64,
}

impl PodAmounts {
    fn of_values(containers: &[Resources], pod_level: &Resources, request: ResourceKey, limit: ResourceKey) -> Self {
        let requests = containers.iter().filter_map(|values| values.with_implied_requests().get(request));
        let mut limits = containers.iter().map(|values| values.without_zero_limits().get(limit));
        Self {
            used: None,
            request: pod_level.get(request).or(requests.reduce(u64::saturating_add)),
            limit: pod_level
                .get(limit)
                .or(limits.try_fold(0, |sum, limit| Some(limit?.saturating_add(sum))))
                .filter(|limit| *limit > 0),
        }
    }

    fn of_pod(pod: &PodView, request: ResourceKey, limit: ResourceKey) -> Self {
        let containers = pod.containers.values().filter(|view| view.role != ContainerRole::Init).collect::<Vec<_>>();
        let values = containers.iter().map(|view| applied_resources(view)).collect::<Vec<_>>();
        let lacks_sample = containers
            .iter()
            .any(|view| matches!(view.state, ContainerState::Running { .. }) && view.usage.get(request).is_none());
        let used = containers.iter().filter_map(|view| view.usage.get(request)).reduce(u64::saturating_add);
        Self { used: used.filter(|_| !lacks_sample), ..Self::of_values(&values, &pod.pod_level, request, limit) }
    }
}

impl UsageTotal {
    fn of(PodAmounts { used, request, .. }: PodAmounts) -> Self {
        let requested = request.unwrap_or_default();
        Self {
            requested,
            used,
            unsampled_pods: usize::from(used.is_none()),
            unused: used.map_or(0, |used| requested.saturating_sub(used)),
        }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            requested: self.requested.saturating_add(other.requested),
            used: self.used.into_iter().chain(other.used).reduce(u64::saturating_add),
            unsampled_pods: self.unsampled_pods + other.unsampled_pods,
            unused: self.unused.saturating_add(other.unused),
        }
    }
}

impl ResourceOverview {
    fn of(workload: &WorkloadView, pods: &[PodView], request: ResourceKey, limit: ResourceKey) -> Self {
        let mut busiest = None;
        let mut total = UsageTotal::default();
        for pod in pods.iter().filter(|pod| pod.is_live()) {
            let amounts = PodAmounts::of_pod(pod, request, limit);
            busiest = busiest.max(Some(amounts));
            if pod.node.is_some() {
                total = total.plus(UsageTotal::of(amounts));
            }
        }

        let template = workload.template.values().copied().collect::<Vec<_>>();
        Self {
            busiest: busiest.unwrap_or_else(|| PodAmounts::of_values(&template, &workload.pod_level, request, limit)),
            total,
        }
    }
}

impl WorkloadOverview {
    /// `pods` are the workload's own.
    pub(crate) fn of(
        workload: &WorkloadView,
        pods: &[PodView],
        record: &Record,
        reports: &Reports,
        now: Timestamp,
    ) -> Self {
        let subject = Subject { workload: Some(workload), pods: &pods.iter().collect::<Vec<_>>(), reports, now };
        Self {
            context: None,
            workload: workload.reference.clone(),
            ready: pods.iter().filter(|pod| pod.is_live() && pod.is_ready()).count(),
            replicas: workload.replicas,
            cpu: ResourceOverview::of(workload, pods, ResourceKey::RequestsCpu, ResourceKey::LimitsCpu),
            memory: ResourceOverview::of(workload, pods, ResourceKey::RequestsMemory, ResourceKey::LimitsMemory),
            troubles: subject.troubles(record, &[]),
            symptom: None,
            resized_by_hand: resized_by_hand(workload, pods, record),
            restarted_ago: restarted_ago(pods, now),
            containers: BTreeMap::new(),
            cron_job: workload.progress.cron_job.as_ref().map(|owner| owner.reference.name.clone()),
            jobs: Vec::new(),
        }
    }

    pub(crate) fn set_context(&mut self, context: &str) {
        self.context = Some(context.to_owned());
        for job in &mut self.jobs {
            job.set_context(context);
        }
    }

    /// A Job that has ended well is no longer a workload.
    pub(crate) fn has_finished(&self, workload: &WorkloadView) -> bool {
        let is_active = workload.progress.job == Some(JobState::Active);
        self.workload.kind.runs_to_completion() && !is_active && self.ready == 0 && self.troubles.is_empty()
    }

    pub(crate) fn is_in_trouble(&self) -> bool {
        self.symptom.is_some() || self.troubles.iter().any(|trouble| trouble.kind.is_trouble())
    }

    /// Trouble first, then the largest unused requests, and without usage the largest requests.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }

    /// The highest usage first, and without usage the largest request.
    pub(crate) fn compare_by(&self, other: &Self, order: SortBy) -> Ordering {
        match order {
            SortBy::Cpu => other.cpu.busiest.cmp(&self.cpu.busiest),
            SortBy::Memory => other.memory.busiest.cmp(&self.memory.busiest),
        }
    }

    fn rank(&self) -> impl Ord + '_ {
        let unused = weight(self.cpu.total.unused, self.memory.total.unused);
        let requested = weight(self.cpu.total.requested, self.memory.total.requested);
        (
            !self.is_in_trouble(),
            self.troubles.is_empty(),
            self.troubles.first().map(Trouble::rank),
            Reverse((unused, requested)),
            &self.workload,
        )
    }
}

const fn weight(millicores: u64, bytes: u64) -> u64 {
    millicores.saturating_mul(BYTES_PER_MILLICORE).saturating_add(bytes)
}

fn resized_by_hand(workload: &WorkloadView, pods: &[PodView], record: &Record) -> ContainerResources {
    if !pods.iter().any(|pod| pod.is_resized_by_hand) {
        return ContainerResources::new();
    }
    let standing = WorkloadFacts::of(workload, pods, record).into_standing();
    standing.unvalidated(&standing.pod_only.by_hand)
}

fn restarted_ago(pods: &[PodView], now: Timestamp) -> Option<SignedDuration> {
    let containers = pods.iter().filter(|pod| pod.is_live()).flat_map(|pod| pod.containers.values());
    let restarted = containers.filter(|view| view.restart_count > 0);
    let last = restarted.filter_map(|view| view.previous_termination.as_ref()?.finished_at).max()?;
    Some(now.duration_since(last)).filter(|ago| *ago <= SignedDuration::from_hours(1))
}
