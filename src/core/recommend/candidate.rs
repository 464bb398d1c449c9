//! What `recommend` examines: a workload, a `CronJob` or the pods of an operator, and the usage that it needs for each.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use super::{Margins, Options, SkipReason};
use crate::core::analysis::series::pod_names::PodNames;
use crate::core::analysis::usage::{Figure, MemoryThreshold, UsageTarget};
use crate::core::model::pod::qos::qos_class;
use crate::core::model::pod::{ContainerRole, ContainerView, PodView, QosClass};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::team_settings::{InvalidAnnotation, TeamAnnotations, TeamSettings};
use crate::core::model::workload::Namespaced;
use crate::core::model::workload::hpa::Hpa;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::missing_request::MissingRequest;
use crate::core::model::workload::operator_owner::{OperatorOwner, controlling_operator};
use crate::core::model::workload::{ConflictingController, WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::recommender::with_injected;

/// Like [`WorkloadRef`], for any kind.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Subject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Namespaced for Subject {
    fn namespace(&self) -> &str {
        &self.namespace
    }
}

impl From<&WorkloadRef> for Subject {
    fn from(workload: &WorkloadRef) -> Self {
        Self {
            kind: workload.kind.name().to_owned(),
            namespace: workload.namespace.clone(),
            name: workload.name.clone(),
        }
    }
}

impl Subject {
    /// Whether `word` is its `TYPE/NAME`. The type may be plural, and may have a group.
    pub(crate) fn is_named_by(&self, word: &str) -> bool {
        let Some((kind, name)) = word.split_once('/') else { return false };
        let kind = kind.split('.').next().unwrap_or_default().to_ascii_lowercase();
        name == self.name && matches!(kind.strip_prefix(&self.kind.to_ascii_lowercase()), Some("" | "s" | "es"))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.to_ascii_lowercase(), self.name)
    }
}

/// What creates the pods.
#[derive(Clone, Debug)]
pub(super) enum Controller {
    Workload(Box<WorkloadView>),
    /// With the operator that controls it, if any.
    CronJob(Option<OperatorOwner>),
    /// It owns the pods directly.
    Operator(OperatorOwner),
}

#[derive(Clone, Debug)]
pub struct Candidate {
    pub subject: Subject,
    pub(super) controller: Controller,
    /// The containers that are not injected.
    pub(super) template: ContainerResources,
    names: PodNames,
    /// The running pods. A `CronJob` has none, because they do not last.
    pub(super) pods: Vec<PodView>,
    /// The pod template, if it stands in for the pods: of a `CronJob`, or of a workload that is scaled to zero.
    pub(crate) pod_template: Option<Value>,
    /// Those that keep its HPAs from scaling.
    pub(crate) missing_requests: Vec<MissingRequest>,
    /// It was named on the command line.
    pub(crate) is_named: bool,
    /// The tool that deploys its manifest.
    pub(crate) managed_by: Option<ManagedBy>,
    /// Its own, and then those of its namespace.
    pub(crate) annotations: TeamAnnotations,
}

impl Candidate {
    pub fn new(workload: WorkloadView, mut pods: Vec<PodView>) -> Self {
        pods.retain(|pod| workload.owns(pod) && pod.is_running());
        let (reference, template) = (&workload.reference, workload.template.clone());
        let (subject, names) = (reference.into(), PodNames::of(reference));
        let managed_by = workload.managed_by;
        let annotations = workload.annotations.clone();
        let controller = Controller::Workload(Box::new(workload));
        Self {
            subject,
            controller,
            template,
            names,
            pods,
            pod_template: None,
            missing_requests: Vec::new(),
            is_named: false,
            managed_by,
            annotations,
        }
    }

    pub(crate) fn cron_job(
        namespace: String,
        name: String,
        template: ContainerResources,
        manifest: Value,
        owner: Option<OperatorOwner>,
    ) -> Self {
        let (names, subject) = (PodNames::of_cron_job(&name), Subject { kind: "CronJob".to_owned(), namespace, name });
        let (controller, pod_template) = (Controller::CronJob(owner), Some(manifest));
        Self {
            subject,
            controller,
            template,
            names,
            pods: Vec::new(),
            pod_template,
            missing_requests: Vec::new(),
            is_named: false,
            managed_by: None,
            annotations: TeamAnnotations::default(),
        }
    }

    /// The pods that `owner` controls directly, as one candidate for each pattern of names.
    pub(crate) fn of_operator(namespace: &str, owner: &OperatorOwner, pods: &[PodView]) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for pod in pods.iter().filter(|pod| pod.is_running()) {
            groups.entry(PodNames::like(&pod.name)).or_default().push(pod.clone());
        }
        let patterns = groups.len();
        let candidates = groups.into_iter().map(|(names, pods)| {
            let name = names.group_name(&owner.name, patterns);
            let subject = Subject { kind: owner.kind.clone(), namespace: namespace.to_owned(), name: name.to_owned() };
            Self {
                subject,
                controller: Controller::Operator(owner.clone()),
                template: highest_values(&pods),
                names,
                pods,
                pod_template: None,
                missing_requests: Vec::new(),
                managed_by: None,
                is_named: false,
                annotations: TeamAnnotations::default(),
            }
        });
        candidates.collect()
    }

    pub(crate) fn workload(&self) -> Option<&WorkloadView> {
        match &self.controller {
            Controller::Workload(workload) => Some(workload),
            Controller::CronJob(_) | Controller::Operator(_) => None,
        }
    }

    pub(crate) fn pods(&self) -> &[PodView] {
        &self.pods
    }

    pub(crate) fn is_scaled_to_zero(&self) -> bool {
        self.pods.is_empty() && self.workload().is_some_and(|workload| workload.replicas == 0)
    }

    /// Whether the pods of the two cannot be told apart by their names.
    pub(crate) fn shares_history_with(&self, other: &Self) -> bool {
        (&self.subject.namespace, &self.names) == (&other.subject.namespace, &other.names)
    }

    /// The operator that sets the resources of the pods.
    pub(super) fn operator(&self) -> Option<&OperatorOwner> {
        match &self.controller {
            Controller::Workload(workload) => controlling_operator(workload),
            Controller::Operator(owner) => Some(owner),
            Controller::CronJob(owner) => owner.as_ref(),
        }
    }

    /// The workload, if a rollout is to resize its pods. An operator's workload must have been named, and `rollout` must
    /// accept it.
    pub(super) fn resizable(&self) -> Option<&WorkloadView> {
        let accepts = |owner: &OperatorOwner| self.is_named && owner.resource_source.is_none();
        self.workload().filter(|_| self.pod_template.is_none() && self.operator().is_none_or(accepts))
    }

    /// A target that cannot scale the pods is replaced by the request that it lacks.
    pub(crate) fn add_hpas(&mut self, hpas: Vec<Hpa>) {
        let Controller::Workload(workload) = &mut self.controller else { return };
        for mut hpa in hpas {
            for target in std::mem::take(&mut hpa.targets) {
                match self.pods.iter().find_map(|pod| hpa.missing_in(&target, pod)) {
                    Some(missing) => self.missing_requests.push(missing),
                    None => hpa.targets.push(target),
                }
            }
            workload.conflicting_controllers.push(ConflictingController::Hpa(hpa));
        }
    }

    pub(super) fn hpas(&self) -> impl Iterator<Item = &Hpa> {
        self.workload().into_iter().flat_map(WorkloadView::hpas)
    }

    pub(super) fn settings(&self) -> Result<TeamSettings, InvalidAnnotation> {
        self.annotations.parse(&with_injected(&self.template, self.pods.iter()))
    }

    /// The options of the command line, with the margins and percentiles of its annotations.
    pub(super) fn options(&self, flags: Options) -> Options {
        let settings = self.settings().unwrap_or_default();
        let request = settings.request_margin.unwrap_or(flags.margins.request);
        let limit = settings.limit_margin.unwrap_or(flags.margins.limit);
        let percentiles = self.annotations.percentiles(flags.percentiles);
        let keeps_limit_margin = flags.keeps_limit_margin || settings.limit_margin.is_some();
        Options { margins: Margins { request, limit }, keeps_limit_margin, percentiles, ..flags }
    }

    /// The figures that the sizing rules need. `has_charts` adds those for the usage charts.
    pub(crate) fn usage_target(&self, options: Options, span: Duration, has_charts: bool) -> UsageTarget {
        let options = self.options(options);
        let (current, is_job) = (self.current(), matches!(self.controller, Controller::CronJob(_)));
        let is_set = |key| current.values().any(|resources| resources.get(key).is_some());
        let is_autoscaled = |key| self.hpas().flat_map(|hpa| &hpa.targets).any(|target| target.key == key);
        // For a Guaranteed pod, the output says what the flag would free.
        let may_lower_cpu_limit = self.is_guaranteed() || (options.lower_limits && is_set(ResourceKey::LimitsCpu));
        let may_overcommit = options.overcommit_memory && self.can_overcommit();
        let figures = [
            (Figure::MemoryPeak, true),
            (Figure::Levels, true),
            (Figure::ShortRuns, is_job),
            (Figure::RecentLevels, !is_job),
            (Figure::MemoryHistogram, may_overcommit),
            (Figure::MemoryTotalPeak, is_autoscaled(ResourceKey::RequestsMemory)),
            (Figure::PageCache, true),
            (Figure::CpuStartup, !is_job),
            // The pods that an HPA on memory leaves must carry the total.
            (Figure::CpuTotalPeak, ResourceKey::REQUESTS.into_iter().any(is_autoscaled)),
            (Figure::OomKills, true),
            (Figure::ChildOomKills, is_set(ResourceKey::LimitsMemory)),
            (Figure::Throttling, is_set(ResourceKey::LimitsCpu)),
            (Figure::ThrottlingNow, may_lower_cpu_limit && !is_job),
            // The few samples of a short Job say too little to lower its limit.
            (Figure::CpuPeak, may_lower_cpu_limit && !is_job),
            (Figure::CpuSamples, has_charts),
            (Figure::MemoryPeakTime, has_charts),
        ];
        let is_skipped = self.skip_reason().is_some();
        let figures = figures.into_iter().filter(|(_, is_needed)| *is_needed && !is_skipped).map(|(figure, _)| figure);

        let thresholds = current.iter().map(|(name, values)| {
            let [request, limit] = [ResourceKey::RequestsMemory, ResourceKey::LimitsMemory].map(|key| values.get(key));
            (name.clone(), cache_threshold(request, limit, options.margins))
        });
        let target = UsageTarget::new(&self.subject.namespace, self.names.clone(), span, figures.collect());
        UsageTarget {
            cache_thresholds: thresholds.collect(),
            percentiles: options.percentiles,
            ..target.with_pods(&self.pods)
        }
    }

    /// Why there is no recommendation, whatever the usage history.
    pub(super) fn skip_reason(&self) -> Option<SkipReason> {
        match self.settings() {
            Err(invalid) => return Some(SkipReason::InvalidAnnotation(invalid)),
            Ok(TeamSettings { ignored_by: Some(origin), .. }) => return Some(SkipReason::Ignored(origin)),
            Ok(_) => {}
        }
        // Which values are set, and whether each request equals its limit.
        let shape = |pod: &PodView| {
            let pairs = |view: &ContainerView| {
                ResourceKey::PAIRS.map(|(request, limit)| {
                    let [request, limit] = [request, limit].map(|key| view.desired.get(key).filter(|value| *value > 0));
                    (request.is_some(), limit.is_some(), request == limit)
                })
            };
            self.template.keys().map(|name| pod.containers.get(name).map(pairs)).collect::<Vec<_>>()
        };
        match &self.pods[..] {
            [] => self.pod_template.is_none().then_some(SkipReason::NoRunningPods),
            [first, others @ ..] => {
                let differs = |pod: &PodView| pod.qos != first.qos || shape(pod) != shape(first);
                (self.resizable().is_some() && others.iter().any(differs)).then_some(SkipReason::PodsDiffer)
            }
        }
    }

    pub(super) fn is_daemon_set(&self) -> bool {
        self.workload().is_some_and(|workload| workload.reference.kind == WorkloadKind::DaemonSet)
    }

    pub(super) fn is_guaranteed(&self) -> bool {
        self.pods.first().map_or_else(|| qos_class(self.current().values()), |pod| pod.qos) == QosClass::Guaranteed
    }

    /// Whether `--overcommit-memory` applies to a container.
    pub(super) fn can_overcommit(&self) -> bool {
        !self.is_guaranteed() && self.current().values().any(has_equal_memory)
    }

    /// The container `name` in each pod that has it.
    pub(super) fn instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a PodView, &'a ContainerView)> {
        self.pods.iter().filter_map(move |pod| Some((pod, pod.containers.get(name)?)))
    }

    /// The values of the pods' containers and sidecars, or those of the template that stands in for them.
    pub(super) fn current(&self) -> ContainerResources {
        if self.pod_template.is_none() {
            return highest_values(&self.pods);
        }
        let mut current = self.template.clone();
        for values in current.values_mut() {
            *values = values.with_implied_requests();
            for key in ResourceKey::ALL {
                values.set(key, values.get(key).filter(|value| *value > 0));
            }
        }
        current
    }
}

/// Whether the owner exists only for this pod, as a CI runner's does: the pod ends, or both have the same generated name.
pub(crate) fn is_short_lived(owner: &OperatorOwner, pod: &Value) -> bool {
    let restarts = pod["spec"]["restartPolicy"].as_str().is_none_or(|policy| policy == "Always");
    owner.resource_source.is_none()
        && (!restarts || (PodNames::is_generated(&owner.name) && pod["metadata"]["name"] == *owner.name))
}

pub(super) fn has_equal_memory(values: &Resources) -> bool {
    let limit = values.get(ResourceKey::LimitsMemory);
    limit.is_some() && values.get(ResourceKey::RequestsMemory) == limit
}

/// The highest values of the pods' containers and sidecars. A value of zero is treated as unset.
fn highest_values(pods: &[PodView]) -> ContainerResources {
    let mut current = ContainerResources::new();
    for (name, view) in
        pods.iter().flat_map(|pod| pod.containers.iter()).filter(|(_, view)| view.role != ContainerRole::Init)
    {
        let highest = current.entry(name.to_string()).or_default();
        for (key, value) in view.desired.present().filter(|(_, value)| *value > 0) {
            highest.set(key, highest.get(key).max(Some(value)));
        }
    }
    current
}

/// Below these working sets no value is raised. A request stays until usage exceeds it, and the threshold of the limit
/// has a fifth to spare for rounding.
fn cache_threshold(request: Option<u64>, limit: Option<u64>, margins: Margins) -> MemoryThreshold {
    MemoryThreshold {
        steady: request.unwrap_or(0),
        peak: limit.unwrap_or(u64::MAX) / (100 + u64::from(margins.limit)) * 80,
    }
}
