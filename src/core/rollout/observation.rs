//! Inputs of the state machine: the time, cluster state, API responses and the request to stop.

use crate::core::model::pod::current_usage::CurrentUsage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

use super::wait_reason::{WaitReason, WaitingOn};
use crate::core::analysis::evaluator::QuerySet;
use crate::core::analysis::series::QueryResult;
use crate::core::base::time::ConnectedInstant;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::resources::Resources;
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::model::workload::managed_by::{Deployer, ManagedBy};
use crate::core::preflight::hazards::Readings;
use crate::core::record::persist::PersistOutcome;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::startup::trial;
use crate::core::rollout::adopt::AdoptionResponse;

/// All inputs of one reconcile.
#[derive(Debug)]
pub struct Observation<'a> {
    /// Wall-clock time, for the record and for display.
    pub now: Timestamp,
    /// The clock for all timeouts. It stops while the cluster is unreachable.
    pub connected_now: ConnectedInstant,
    /// The cached pods of the workload.
    pub pods: &'a BTreeMap<PodUid, PodView>,
    /// Pods added, changed or deleted since the last reconcile. `None` means that all must be reconciled.
    pub changed: Option<&'a BTreeSet<PodUid>>,
    pub workload: &'a ObservedWorkload,
    /// Responses to resize patches since the last reconcile. `pods` already includes the returned objects.
    pub responses: Vec<(PodUid, ResizePatchResult)>,
    /// Results of a batch of Prometheus queries, in request order.
    pub measured: Option<Vec<CompletedQuery>>,
    /// The result of a persistence request.
    pub persist_outcome: Option<PersistOutcome>,
    /// The result of an adoption request.
    pub adoption: Option<AdoptionResponse>,
    /// This process has not yet found it safe to apply the workload's manifest.
    pub is_deploy_blocked: bool,
    /// The response to the startup check's request.
    pub startup: Option<trial::Response>,
    /// The answer to a `HazardQuery`.
    pub readings: Option<Readings>,
    /// The answer to a `CpuQuery`.
    pub cpu: Option<CurrentUsage>,
    /// Set while the API server is unreachable: when the outage began, and the error. No timeout expires meanwhile.
    pub outage: Option<(Timestamp, String)>,
    pub budget: DisruptionBudget,
    /// Pods preempted for this run's resizes, as `namespace/name`.
    pub preempted: Vec<String>,
    /// Resizes in flight for other runs of this process, by node.
    pub other_runs_in_flight: BTreeMap<Arc<str>, usize>,
    /// Set from the moment that this process is asked to stop.
    pub stop: Option<StopReason>,
}

impl<'a> Observation<'a> {
    /// An observation with only the pods and the workload.
    pub fn new(now: Timestamp, pods: &'a BTreeMap<PodUid, PodView>, workload: &'a ObservedWorkload) -> Self {
        Self {
            now,
            connected_now: ConnectedInstant::default(),
            pods,
            changed: None,
            workload,
            responses: Vec::new(),
            measured: None,
            persist_outcome: None,
            adoption: None,
            is_deploy_blocked: false,
            startup: None,
            readings: None,
            cpu: None,
            outage: None,
            budget: DisruptionBudget::Unlimited,
            preempted: Vec::new(),
            other_runs_in_flight: BTreeMap::new(),
            stop: None,
        }
    }

    /// Converts a connected-time instant to wall-clock time.
    pub(crate) fn wall_time(&self, instant: ConnectedInstant) -> Timestamp {
        instant.to_wall_time(self.connected_now, self.now)
    }

    /// A wait whose start and deadline are given in connected time.
    pub(crate) fn waiting_on(
        &self,
        reason: WaitReason,
        since: ConnectedInstant,
        until: Option<ConnectedInstant>,
    ) -> WaitingOn {
        WaitingOn { reason, since: self.wall_time(since), until: until.map(|until| self.wall_time(until)) }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ObservedWorkload {
    Present(Box<WorkloadView>),
    /// Deleted, terminating or recreated. The message says which.
    Gone(String),
}

impl ObservedWorkload {
    pub(crate) fn view(&self) -> Option<&WorkloadView> {
        if let Self::Present(view) = self { Some(view) } else { None }
    }

    /// The custom resource that controls the workload, as `Kind name`.
    pub(crate) fn owner(&self) -> Option<String> {
        self.view()?.owner()
    }

    pub fn deployer(&self) -> Option<&Deployer> {
        self.view()?.deployer.as_deref()
    }

    /// The tool that manages the workload's manifest.
    pub fn managed_by(&self) -> Option<ManagedBy> {
        self.view()?.managed_by
    }

    /// The pod-level resources of the pod template.
    pub fn pod_level(&self) -> Resources {
        if let Self::Present(view) = self { view.pod_level } else { Resources::default() }
    }
}

/// A Prometheus query and its result.
#[derive(Clone, PartialEq, Debug)]
pub struct CompletedQuery {
    pub query_set: QuerySet,
    pub response: Result<QueryResult, QueryFailure>,
}

/// A query that failed or returned an unreadable response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueryFailure {
    pub message: String,
    /// The error is not retryable.
    pub is_permanent: bool,
}
