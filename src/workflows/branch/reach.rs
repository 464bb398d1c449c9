//! The workloads that a deploy can reach, each with its forecast. `plan`, `rollout` and `adopt` all ask [`DeployReach::forecast`].

use std::collections::BTreeSet;

use super::forecast::{Watched, unless_stopped};
use super::reader::releases::DeployedReleases;
use super::{BranchReader, Chosen};
use crate::cli::session::{Session, read_concurrently};
use crate::cluster::resources::{manifests, namespaces};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::branch::comparison::may_be_at_risk;
use crate::core::review::proposal::Proposal;
use crate::error::CommandResult;
use crate::store::Store as _;
use crate::workflows::live_source::workloads_in;
use crate::workflows::selection::list_in_scope;

/// What the selection says about one cluster.
#[derive(Clone, Default)]
pub(crate) struct DeployReach {
    pub selected: BTreeSet<WorkloadRef>,
    pub chosen: Chosen,
    /// Those that the selection covers.
    pub namespaces: BTreeSet<String>,
    /// The selection is from a list of the whole cluster.
    pub all_namespaces: bool,
    /// With `-f`, the recommendations. They stand in for commits that the history does not show.
    pub of_files: Vec<Proposal>,
    /// With `-f`, the workloads for which a commit has proposed values.
    pub proposed: BTreeSet<WorkloadRef>,
    /// A deploy command follows, which may also reach the workloads that nothing syncs.
    pub precedes_deploy: bool,
    /// Those that the gate has compared already.
    pub decided: BTreeSet<WorkloadRef>,
    /// The files of the selected workloads that are `decided`.
    pub decided_files: BTreeSet<String>,
    /// Those whose new values the gate has judged.
    pub judged: BTreeSet<WorkloadRef>,
    /// The namespaces whose `CronJob`s it has judged.
    pub judged_namespaces: BTreeSet<String>,
}

impl DeployReach {
    pub(super) fn selects(&self, workload: &WorkloadRef) -> bool {
        self.selected.contains(workload) || self.of_files.iter().any(|proposal| proposal.workload == *workload)
    }

    /// Without a `reader`, no workload has a forecast.
    pub(crate) async fn forecast(
        &self,
        session: &Session,
        reader: Option<&BranchReader>,
    ) -> CommandResult<Vec<Watched>> {
        let session = &session.read_only_snapshot();
        let near = Box::pin(self.workloads(session, reader)).await?;
        let mut all = Watched::read_all(session, &(&near - &self.decided)).await?;
        let Some(reader) = reader else { return Ok(all) };

        let releases = &self.releases(session, reader).await?;
        Box::pin(reader.forecast_all(session, &mut all, self, releases)).await?;
        self.spare_other_releases(&mut all);

        let far = match Box::pin(undeployed_elsewhere(session, reader, &near, releases, self.precedes_deploy)).await {
            // A role for one namespace need not list them.
            Err(error) if error.is_forbidden() => BTreeSet::new(),
            found => unless_stopped(session, "other namespaces", found)?.unwrap_or_default(),
        };
        let mut far = Watched::read_all(session, &far).await?;
        far.retain(|watched| watched.running.is_at_risk());
        Box::pin(reader.forecast_all(session, &mut far, self, releases)).await?;
        // Without a sync, only the command decides which namespaces it deploys to.
        for watched in far.iter_mut().filter(|watched| !watched.is_synced()) {
            watched.forecast = None;
            watched.arrival = None;
        }

        all.extend(outside_terminating_namespaces(session, far).await);
        Ok(all)
    }

    /// The `CronJob`s that the deploy can reach. They have no pods that could be checked afterwards.
    pub(crate) async fn forecast_cron_jobs(
        &self,
        session: &Session,
        reader: &BranchReader,
    ) -> CommandResult<Vec<Watched>> {
        let listed = unless_stopped(session, "CronJobs", Box::pin(reader.cron_jobs(&self.namespaces)).await)?;
        let Some(listed) = listed.filter(|listed| !listed.is_empty()) else { return Ok(Vec::new()) };

        let session = &session.read_only_snapshot();
        let mut all = Watched::read_all(session, &listed).await?;
        Box::pin(reader.forecast_all(session, &mut all, self, &self.releases(session, reader).await?)).await?;
        Ok(all)
    }

    /// Whether the gate has judged what the branch gives it.
    pub(crate) fn has_judged(&self, watched: &Watched) -> bool {
        let workload = &watched.live.reference;
        let is_changed = watched.forecast.as_ref().is_some_and(|forecast| forecast.changes_template);
        let is_of_gate = workload.kind == WorkloadKind::CronJob && self.judged_namespaces.contains(&workload.namespace);
        self.judged.contains(workload) || (is_of_gate && is_changed)
    }

    async fn releases(&self, session: &Session, reader: &BranchReader) -> CommandResult<DeployedReleases> {
        let of_files = self.of_files.iter().map(|proposal| &proposal.workload);
        let deployed = self.selected.iter().chain(&self.proposed).chain(&self.judged).chain(of_files);
        let releases = Box::pin(reader.deployed_releases(&deployed.cloned().collect())).await;
        Ok(unless_stopped(session, "other releases", releases)?.unwrap_or_default())
    }

    /// Those of the selected namespaces, and of the others that the checkout changes.
    async fn workloads(
        &self,
        session: &Session,
        reader: Option<&BranchReader>,
    ) -> CommandResult<BTreeSet<WorkloadRef>> {
        let mut namespaces = self.namespaces.clone();
        let mut workloads = self.selected.clone();
        workloads.retain(|workload| workload.kind.rolls_out_template());
        if let Some(reader) = reader {
            let changed = Box::pin(reader.changed_namespaces(&namespaces)).await;
            let changed = unless_stopped(session, "other namespaces", changed)?.unwrap_or_default();
            namespaces.extend(changed.names);
            workloads.extend(changed.namesakes);
        }
        if self.all_namespaces {
            workloads.extend(workloads_of_cluster(session).await?);
        }

        let lists = namespaces.iter().map(async |namespace| {
            unless_stopped(session, &format!("namespace {namespace}"), workloads_in(session, namespace).await)
        });
        workloads.extend(read_concurrently(lists).await?.into_iter().flatten().flatten());
        Ok(workloads)
    }

    /// One chart may have a release in each of several namespaces, and `helm upgrade` deploys one release. If the branch
    /// changes nothing that is the other release's own, the loss of that one's hotfix only gets a warning.
    fn spare_other_releases(&self, all: &mut [Watched]) {
        let selected = all.iter().filter(|watched| self.selects(&watched.live.reference));
        let forecasts = selected.filter_map(|watched| watched.forecast.as_ref());
        let mut own_files = self.decided_files.clone();
        own_files.extend(forecasts.flat_map(|forecast| forecast.changed_files.iter().cloned()));

        for watched in all.iter_mut().filter(|watched| !self.namespaces.contains(&watched.live.reference.namespace)) {
            if watched.live.managed_by == Some(ManagedBy::Helm)
                && let Some(forecast) = &mut watched.forecast
                && forecast.changed_files.is_subset(&own_files)
            {
                watched.exposed.append(&mut forecast.findings.lost);
            }
        }
    }
}

/// Names what cannot be listed.
async fn workloads_of_cluster(session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let list = async |namespace: Option<&str>| session.list_workloads(namespace, "").await;
    let listed = Box::pin(list_in_scope(session, true, list)).await;
    let Some(listed) = unless_stopped(session, "other namespaces", listed)? else { return Ok(Vec::new()) };
    Ok(listed.items)
}

/// The workloads besides the `known` ones whose records show a risk, and whose manifests may be pushed and not deployed.
async fn undeployed_elsewhere(
    session: &Session,
    reader: &BranchReader,
    known: &BTreeSet<WorkloadRef>,
    releases: &DeployedReleases,
    includes_unsynced: bool,
) -> CommandResult<BTreeSet<WorkloadRef>> {
    let mut records = session.store.list(None).await?;
    records.retain(|(_, stored)| stored.as_ref().ok().is_none_or(|stored| may_be_at_risk(&stored.record)));
    let recorded = records.into_iter().map(|(owner, _)| owner.workload);
    let at_risk = recorded.filter(|workload| workload.kind.rolls_out_template() && !known.contains(workload));

    let mut undeployed = BTreeSet::new();
    for (workload, object) in manifests::list(&session.connection.read, &at_risk.collect()).await? {
        let is_wanted = includes_unsynced || ManagedBy::of(&object["metadata"]).is_some_and(ManagedBy::syncs_git);
        if is_wanted && Box::pin(reader.may_await_deploy(&workload, object, releases)).await? {
            undeployed.insert(workload);
        }
    }
    Ok(undeployed)
}

/// A workload that is about to be deleted has no values to lose.
async fn outside_terminating_namespaces(session: &Session, mut workloads: Vec<Watched>) -> Vec<Watched> {
    let names: BTreeSet<_> = workloads.iter().map(|watched| watched.live.reference.namespace.clone()).collect();
    for name in names {
        if namespaces::is_terminating(&session.connection.read, &name).await {
            workloads.retain(|watched| watched.live.reference.namespace != name);
        }
    }
    workloads
}
