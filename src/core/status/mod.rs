//! The read-only status of a workload: its lease holder, the state of its run, and each pod's template, spec, allocated
//! and actual resources.
//!
//! It decides what needs attention, and what to run next. Start with [`Status`]. [`followup`] judges whether a cut has
//! held up, and `report` sums up the runs.

pub(crate) mod followup;
pub mod history;
pub(crate) mod next_step;
pub(crate) mod overview;
pub(crate) mod remedy;
pub(crate) mod report;
pub(crate) mod reports;
pub(crate) mod throttling;
pub(crate) mod trouble;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

use crate::core::model::pod::current_usage::NoUsage;
use crate::core::model::pod::has_older_template;
use crate::core::preflight::error::PreflightError;
use crate::core::rollout::run_result::RunResult;
use crate::core::status::next_step::{Aftermath, CurrentState, Next, NextStep, Observed};

use super::model::pod::{ContainerView, PodUid, PodView};
use super::model::resources::{ContainerResources, ResourceKey, Resources};
use super::model::workload::managed_by::Deployer;
use super::model::workload::{WorkloadRef, WorkloadView};
use super::preflight::argo;
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::{Suggestion, add_helm_upgrade};
use crate::core::record::evidence::problem::Problem;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::evidence::{CheckResult, Checks};
use crate::core::record::journal::{Record, Run, Stage, outcome_name};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::outcome::{RunOutcome, StopReason};
use crate::core::record::run::pod_state::PodState;
use crate::core::record::standing::Standing;
use crate::core::rollout::event::PodEvent;
use crate::core::rollout::final_check::FinalCheck;
use crate::core::rollout::machine::inspection::{RunInspection, inspect_run};
use crate::core::rollout::observation::{Observation, ObservedWorkload};

/// A snapshot of a workload.
#[derive(Clone, PartialEq, Debug)]
pub struct Status {
    pub workload: WorkloadRef,
    /// Why the workload is gone, if it is.
    pub gone: Option<String>,
    /// The owner of a ReplicaSet or a Job.
    pub parent: Option<WorkloadRef>,
    /// The tool that manages its manifest, and that tool's object for it.
    pub deployer: Option<Deployer>,
    /// The custom resource that controls it, as `Kind name`.
    pub owner: Option<String>,
    /// Rules out that an adoption still pauses the workload: it is deleted, or is a Deployment or Rollout that is not
    /// paused. `false` for the other kinds, where only the record tells.
    pub is_unpaused: bool,
    pub holder: LeaseHolder,
    /// The stored record belongs to a deleted workload of the same name, and is ignored.
    pub foreign_record: bool,
    /// Shared, because a watch builds several snapshots per second from one record.
    pub record: Arc<Record>,
    pub inspection: Option<RunInspection>,
    /// That of the last run, once it has ended.
    pub result: Option<RunResult>,
    /// The (container, key) pairs to show, sorted: the recommendation's, and any that have drifted. The values
    /// themselves are in `PodStatus::drift`.
    pub values: Vec<(String, ResourceKey)>,
    /// The run's pods in step order, then the others. Ties are sorted by name.
    pub pods: Vec<PodStatus>,
    /// What a new pod gets in place of the values of the pods and of the last run.
    pub new_pod_values: ContainerResources,
    /// Pods that have crashed at the values that were validated or await approval, replacements included. Sorted by
    /// name.
    pub unhealthy: Vec<UnhealthyPod>,
    pub final_check: FinalCheck,
    /// The worst first.
    pub troubles: Vec<trouble::Trouble>,
    pub reports: reports::Reports,
    pub(crate) remedy: Option<remedy::Remedy>,
    /// For the suggested commands of a plain Helm release.
    pub helm_upgrade: Option<Suggestion>,
    pub no_usage: Option<NoUsage>,
    pub standing: Standing,
    pub(crate) next: Next,
    /// See [`WorkloadView::required_collision_count`](super::model::workload::WorkloadView::required_collision_count).
    pub required_collision_count: Option<i64>,
    /// Why `adopt` would be refused, if that is known.
    pub adoption_refusal: Option<PreflightError>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PodStatus {
    pub name: Box<str>,
    pub uid: PodUid,
    pub node: Option<Arc<str>>,
    pub created_at: Option<Timestamp>,
    /// The pod's state in the run; `None` if the run did not select it.
    pub in_run: Option<PodEvent>,
    /// One entry per key in `Status::values`, in the same order.
    pub drift: Vec<Drift>,
    /// Pod-level resources (`spec.resources`).
    pub pod_level: Resources,
    /// `None` if the pod was deleted.
    pub view: Option<PodView>,
}

/// One resource value of a pod from each source, in millicores or bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Drift {
    pub template: Option<u64>,
    /// The value that an admission policy sets on new pods instead.
    pub policy: Option<u64>,
    pub spec: Option<u64>,
    pub allocated: Option<u64>,
    pub actual: Option<u64>,
}

impl Drift {
    /// Whether a replacement pod would get a different value.
    pub(crate) fn is_lost_when_replaced(&self) -> bool {
        self.spec != self.policy.or(self.template)
    }

    /// Whether the spec differs from the status.
    fn is_unapplied(&self) -> bool {
        let differs_from_spec = |value: Option<u64>| value.zip(self.spec).is_some_and(|(value, spec)| value != spec);
        differs_from_spec(self.allocated) || differs_from_spec(self.actual)
    }
}

impl PodStatus {
    pub(crate) fn is_lost_when_replaced(&self) -> bool {
        self.drift.iter().any(Drift::is_lost_when_replaced)
    }

    pub fn state(&self) -> Option<PodState> {
        self.in_run.as_ref().map(|pod| pod.state)
    }
}

impl Status {
    pub fn checks(&self, run: &Run) -> Checks {
        let checks = Checks::of_current(run).rechecked(&self.unhealthy);
        let is_unready = self.final_check.unready().is_some() && self.outcome().is_some_and(RunOutcome::is_validated);
        if is_unready { Checks { readiness: CheckResult::Failed, ..checks } } else { checks }
    }

    pub(crate) fn pod_views(&self) -> Vec<&PodView> {
        self.pods.iter().filter_map(|pod| pod.view.as_ref()).collect()
    }

    /// It is asked again once `reports` has more.
    pub(crate) fn state<'a>(
        &'a self,
        workload: &'a WorkloadView,
        server_minor: u32,
        now: Timestamp,
    ) -> CurrentState<'a> {
        let Self { record, holder, reports, .. } = self;
        CurrentState::of(Observed { workload, record, holder, reports, server_minor, now }, self.pod_views())
    }

    pub(crate) fn fix(&self) -> Option<&remedy::Remedy> {
        if let NextStep::Fix(fix) = &self.next.step { Some(fix) } else { None }
    }

    /// Those of the next step, and then its alternative.
    pub(crate) fn next_commands(&self) -> Vec<Suggestion> {
        let mut commands = self.next.commands();
        if let Some(upgrade) = &self.helm_upgrade {
            add_helm_upgrade(&mut commands, upgrade);
        }
        commands
    }

    /// `OOMKilled` or `CrashLoopBackOff`, if the pod is listed in `unhealthy`.
    pub(crate) fn crash_reason(&self, pod: &PodStatus) -> Option<&'static str> {
        let index = self.unhealthy.binary_search_by(|unhealthy| unhealthy.pod.cmp(&pod.name)).ok()?;
        Some(self.unhealthy[index].reason)
    }

    /// The outcome of the last run, if it has ended.
    fn outcome(&self) -> Option<&RunOutcome> {
        let Stage::Ended { outcome, .. } = &self.record.run.as_ref()?.stage else { return None };
        Some(outcome)
    }

    /// Whether the last run was persisted, and a later manifest overwrote its values.
    pub(crate) fn is_overwritten(&self) -> bool {
        self.final_check.problems().contains(&Problem::TemplateLacksValues)
    }
}

/// The two sources of a new pod's resources.
#[derive(Clone, Copy)]
struct NewPodSources<'a> {
    template: &'a ContainerResources,
    /// The overrides of an admission policy.
    policy: &'a ContainerResources,
}

fn parent_of(workload: &WorkloadView) -> Option<WorkloadRef> {
    let owner = workload.related.first().filter(|_| workload.reference.kind.may_have_parent());
    Some(owner.or(workload.progress.cron_job.as_ref())?.reference.clone())
}

/// Builds the snapshot. `ready_since` comes from the previous snapshot.
pub fn status(
    workload: WorkloadRef,
    record: Arc<Record>,
    holder: LeaseHolder,
    server_minor: u32,
    observation: &Observation<'_>,
    ready_since: &BTreeMap<PodUid, Timestamp>,
) -> Status {
    let view = observation.workload.view();
    let now = observation.now;
    let record = view.and_then(|view| record.seen_persisted(view, now)).map_or(record, Arc::new);
    let run = record.run.as_ref();
    let reports = reports::Reports::default();
    let state = view.map(|workload| {
        let observed = Observed { workload, record: &record, holder: &holder, reports: &reports, server_minor, now };
        CurrentState::of(observed, observation.pods.values())
    });
    let next = state.as_ref().map_or_default(|state| state.next_step(&remedy::RemedyFacts::default()));
    let remedy = state.as_ref().and_then(|state| state.remedy(&remedy::RemedyFacts::default()));
    let final_check = state.as_ref().map_or(FinalCheck::WorkloadGone, |state| state.check.clone());

    let inspection = run.map(|run| inspect_run(workload.clone(), run, &record, server_minor, observation, ready_since));
    let end = inspection.as_ref().and_then(|inspection| inspection.end.clone());
    let result = end.zip(run).map(|(end, run)| {
        let aftermath =
            Aftermath { check: final_check.clone(), state: state.as_ref(), next: next.clone(), helm_upgrade: None };
        RunResult::of(end, run, aftermath, None)
    });

    let (standing, troubles) = state
        .map_or_else(|| (Standing::of_record_alone(&record), Vec::new()), |state| (state.standing, state.troubles));
    let (template, gone) = match observation.workload {
        ObservedWorkload::Present(view) => (view.template.clone(), None),
        ObservedWorkload::Gone(message) => (ContainerResources::new(), Some(message.clone())),
    };
    let overrides = record.new_pod_overrides().cloned().unwrap_or_default();
    let keys = displayed_keys(&record, &standing, &template, observation);
    let sources = NewPodSources { template: &template, policy: &overrides };
    let pods = pod_statuses(observation, inspection.as_ref(), &keys, sources);
    let expected = run.filter(|run| expects_values(&run.stage)).map(|run| run.started.target.clone());
    let new_pod_values = standing.pod_only.replacements(&expected.unwrap_or_default());

    Status {
        remedy,
        helm_upgrade: None,
        troubles,
        reports,
        adoption_refusal: None,
        standing,
        next,
        required_collision_count: argo::required_collision_count(observation.workload.view(), &record, observation.now),
        unhealthy: final_check.crashed().to_vec(),
        final_check,
        is_unpaused: view.is_none_or(|view| workload.kind.has_replica_sets() && !view.is_paused),
        workload,
        gone,
        parent: view.and_then(parent_of),
        deployer: observation.workload.deployer().cloned(),
        owner: observation.workload.owner(),
        holder,
        foreign_record: false,
        no_usage: None,
        record,
        inspection,
        result,
        values: keys,
        pods,
        new_pod_values,
    }
}

fn pod_statuses(
    observation: &Observation<'_>,
    inspection: Option<&RunInspection>,
    keys: &[(String, ResourceKey)],
    sources: NewPodSources<'_>,
) -> Vec<PodStatus> {
    let in_run = |uid: &PodUid| inspection.and_then(|inspection| inspection.pods.get(uid).cloned());
    let status_of = |pod: &PodView| pod_status(pod, in_run(&pod.uid), keys, sources);
    let mut pods = observation.pods.values().map(status_of).collect::<Vec<_>>();
    // Deleted pods are listed only while their run is unfinished.
    if let Some(inspection) = inspection.filter(|inspection| inspection.end.is_none()) {
        let deleted = inspection.pods.iter().filter(|(uid, _)| !observation.pods.contains_key(*uid));
        pods.extend(deleted.map(|(uid, event)| gone_pod(uid, event, keys.len())));
    }
    pods.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    pods
}

/// The exit code of `status --exit-code` for one workload.
pub(crate) fn scheduled_check_exit(record: &Record, check: &FinalCheck) -> Exit {
    match check {
        FinalCheck::Unknown { .. } => Exit::Unexpected,
        FinalCheck::Read { .. } if record.active().is_some() || check.alarm().is_some() => Exit::ChangesPending,
        FinalCheck::Read { .. } | FinalCheck::WorkloadGone => Exit::Done,
    }
}

/// Whether pods should have the run's values, which is not the case after a rollback.
const fn expects_values(stage: &Stage) -> bool {
    match stage {
        Stage::Stepping { .. } | Stage::Pausing { .. } | Stage::Analyzing { .. } | Stage::Persisting { .. } => true,
        Stage::RollingBack { .. } => false,
        Stage::Ended { outcome, .. } => match outcome {
            RunOutcome::ValidatedWithoutPersistence
            | RunOutcome::ValidatedAwaitingPersistence
            | RunOutcome::Persisted
            | RunOutcome::Aborted { .. } => true,
            RunOutcome::RolledBack { .. } | RunOutcome::RollbackIncomplete { .. } | RunOutcome::Superseded { .. } => {
                false
            }
        },
    }
}

fn sort_key(pod: &PodStatus) -> (usize, &str) {
    (pod.in_run.as_ref().map_or(usize::MAX, |event| event.step), &pod.name)
}

/// The recommendation's keys, plus any whose spec differs from the template or from the status.
fn displayed_keys(
    record: &Record,
    standing: &Standing,
    template: &ContainerResources,
    observation: &Observation<'_>,
) -> Vec<(String, ResourceKey)> {
    let target = record.run.as_ref().map_or_default(|run| run.started.target.clone());
    let recommended =
        target.iter().flat_map(|(name, resources)| resources.present().map(|(key, _)| (name.clone(), key)));
    let mut keys = recommended.collect::<BTreeSet<_>>();
    let template_only = NewPodSources { template, policy: &ContainerResources::new() };
    keys.extend(standing.pod_only.all.settings().map(|value| (value.slot.container, value.slot.key)));
    let current = observation.workload.view().map_or_default(WorkloadView::current_template);

    for pod in observation.pods.values() {
        for (name, container) in &pod.containers {
            let is_outdated = has_older_template(pod, current) && template.contains_key(&**name);
            for key in ResourceKey::ALL {
                let drift = drift(name, key, container, template_only);
                if (pod.generation > 1 && drift.is_unapplied()) || (is_outdated && drift.is_lost_when_replaced()) {
                    keys.insert((name.to_string(), key));
                }
            }
        }
    }
    keys.into_iter().collect()
}

fn drift(name: &str, key: ResourceKey, container: &ContainerView, sources: NewPodSources<'_>) -> Drift {
    let NewPodSources { template, policy } = sources;
    // The kubelet reports allocations only for requests.
    let allocated = container.allocated.and_then(|requests| Resources { requests, ..Resources::default() }.get(key));
    Drift {
        template: template.get(name).and_then(|resources| resources.with_implied_requests().get(key)),
        policy: policy.get(name).and_then(|resources| resources.get(key)),
        spec: container.desired.get(key),
        allocated,
        actual: container.actual.and_then(|resources| resources.get(key)),
    }
}

fn pod_status(
    pod: &PodView,
    in_run: Option<PodEvent>,
    keys: &[(String, ResourceKey)],
    sources: NewPodSources<'_>,
) -> PodStatus {
    let drift_of = |(name, key): &(String, ResourceKey)| {
        pod.containers.get(name.as_str()).map_or_else(Drift::default, |container| drift(name, *key, container, sources))
    };
    PodStatus {
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        node: pod.node.clone(),
        created_at: pod.created_at,
        in_run,
        drift: keys.iter().map(drift_of).collect(),
        pod_level: pod.pod_level,
        view: Some(pod.clone()),
    }
}

fn gone_pod(uid: &PodUid, event: &PodEvent, key_count: usize) -> PodStatus {
    PodStatus {
        name: event.name.clone(),
        uid: uid.clone(),
        node: None,
        created_at: None,
        in_run: Some(event.clone()),
        drift: vec![Drift::default(); key_count],
        pod_level: Resources::default(),
        view: None,
    }
}

/// Why the run stopped. `None` if it has ended, is rolling back, or has a live lease holder.
pub(crate) fn stop_reason<'a>(run: &'a Run, holder: &LeaseHolder) -> Option<&'a StopReason> {
    run.stopped.as_ref().filter(|_| !holder.is_alive() && !run.is_ended() && !run.is_rolling_back())
}

/// The run's state as one word: its stage, stop reason or outcome.
pub fn state_name(run: &Run, holder: &LeaseHolder) -> &'static str {
    if let Some(stop) = stop_reason(run, holder) {
        return stop_reason_name(stop);
    }
    match &run.stage {
        Stage::Ended { outcome, .. } => outcome_name(outcome),
        Stage::RollingBack { .. } => "RollingBack",
        Stage::Pausing { .. } => "Pausing",
        Stage::Analyzing { .. } => "Analyzing",
        Stage::Persisting { .. } => "Persisting",
        Stage::Stepping { .. } => "Stepping",
    }
}

const fn stop_reason_name(stop: &StopReason) -> &'static str {
    match stop {
        StopReason::Interrupted { .. } => "Interrupted",
        StopReason::TimedOut => "TimedOut",
        StopReason::Inconclusive { .. } => "Inconclusive",
        StopReason::AwaitingApproval { .. } => "AwaitingApproval",
        StopReason::SupersedeRequested { .. } => "SupersedeWished",
        StopReason::LostLease { .. } => "LostLock",
        StopReason::Refused { .. } => "Refused",
    }
}

/// The run's current or last step, zero-based.
pub(crate) fn step_of(run: &Run) -> Option<usize> {
    match run.stage {
        Stage::Stepping { step } | Stage::Pausing { step, .. } | Stage::Analyzing { step, .. } => Some(step),
        Stage::Persisting { .. } | Stage::RollingBack { .. } | Stage::Ended { .. } => {
            run.steps.last().map(|record| record.step)
        }
    }
}

/// When the run entered the state that `state_name` reports.
pub(crate) fn state_since(run: &Run, holder: &LeaseHolder) -> Timestamp {
    if stop_reason(run, holder).is_some() {
        // A stopped process writes nothing further, so the last entry has the time of the stop.
        return run.last_entry_at;
    }
    match &run.stage {
        Stage::Pausing { since, .. }
        | Stage::Analyzing { since, .. }
        | Stage::Persisting { since }
        | Stage::RollingBack { since, .. } => *since,
        Stage::Ended { at, .. } => *at,
        Stage::Stepping { step } => {
            let record_of = |step: usize| run.steps.iter().find(|record| record.step == step);
            let previous_passed = step.checked_sub(1).and_then(record_of).and_then(|record| record.passed);
            record_of(*step).map(|record| record.started).or(previous_passed).unwrap_or(run.at)
        }
    }
}

#[cfg(test)]
mod tests;
