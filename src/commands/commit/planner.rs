//! The planning phase of `commit`: reads each workload's owner from the cluster, then searches for the edit on a
//! blocking thread. Also the helpers that let a signal interrupt `commit`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use futures::TryFutureExt as _;
use serde_json::Value;
use tokio::sync::Mutex as AsyncMutex;

use super::operated::CustomResource;
use super::proposal::Proposal;
use crate::cli::environment::signals::Signals;
use crate::cli::session::{Session, read_concurrently};
use crate::cluster::{discovery, gitops};
use crate::core::model::operator_owner::OperatorOwner;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::repository::error::{PlacementError, Sharer};
use crate::repository::files::{Edits, Files};
use crate::repository::git::Git;
use crate::repository::live::{GitOpsOwner, LiveSource, OwnerKind};
use crate::repository::{
    Advice, Capabilities, Placement, PlacementOptions, Promise, Renderer, Repository, Request, SchemaCheck, TakeOut,
    Tools,
};

/// By namespace.
type CustomResources = BTreeMap<String, Vec<CustomResource>>;

#[derive(Clone)]
pub(crate) struct Planner {
    repository: Arc<Mutex<Repository>>,
    options: PlacementOptions,
    tools: Tools,
    cluster_id: Option<String>,
    /// Set if the custom resource of an operator is edited in place of its workload.
    custom_resources: Option<Arc<AsyncMutex<CustomResources>>>,
    /// The files that are modified or untracked.
    pub dirty: Vec<String>,
}

/// Where the resources of a workload may come from.
struct Sources {
    own: LiveSource,
    of_operator: Option<LiveSource>,
}

/// Why a workload has no edit, and what the user can do about it.
pub(crate) struct Refusal {
    pub error: PlacementError,
    pub advice: Advice,
}

pub(crate) fn interrupted(signal: i32, message: impl Into<String>) -> CommandError {
    CommandError::from_message(ErrorKind::from_signal(signal), message)
}

/// The renderers, with what charts may ask about the session's cluster.
pub(crate) async fn tools_for(session: &Session) -> Tools {
    let api_versions = discovery::api_versions(&session.connection.read).await.unwrap_or_else(|error| {
        session.warn(&[format!("charts are rendered without the cluster's API versions: {error}")]);
        BTreeSet::new()
    });
    let capabilities = Capabilities { kube_version: Some(session.version.git_version.clone()), api_versions };
    Tools { capabilities: Arc::new(capabilities), ..Tools::default() }
}

/// Runs blocking work. A signal stops the renderer and waits for the work, so that the scratch directory is removed.
pub(crate) async fn blocking<T: Send + 'static>(
    tools: &Tools,
    signals: &Signals,
    work: impl FnOnce() -> T + Send + 'static,
) -> CommandResult<T> {
    let mut task = tokio::task::spawn_blocking(work);
    tokio::select! {
        // Ctrl-C also kills the renderer, which must not count as a failed render.
        biased;
        signal = signals.first() => {
            tools.cancelled.store(true, Ordering::Relaxed);
            drop(task.await);
            Err(interrupted(signal, "interrupted while rendering"))
        }
        result = &mut task => result.map_err(|error| CommandError::new(ErrorKind::Unexpected, error)),
    }
}

impl Planner {
    pub(crate) async fn open(
        session: &Session,
        git: &Git,
        options: PlacementOptions,
        tools: Tools,
        signals: &Signals,
    ) -> CommandResult<Self> {
        let tracked = signals.interruptible("interrupted", git.index()).await??;
        let (root, remotes) = (git.root.clone(), git.remotes().await);
        let renderer = Renderer::new(tools.clone())?;
        let build_index =
            move || Files::of_tree(&root, tracked).map(|files| Repository::new(files, renderer, &remotes));
        let repository =
            blocking(&tools, signals, build_index).await?.map_err(|error| CommandError::refused(error.to_string()))?;
        let cluster_id = gitops::cluster_id(&session.connection).await;
        let dirty = signals.interruptible("interrupted", git.dirty()).await??;
        Ok(Self {
            repository: Arc::new(Mutex::new(repository)),
            options,
            tools,
            cluster_id,
            custom_resources: None,
            dirty,
        })
    }

    pub(super) const fn options(&self) -> &PlacementOptions {
        &self.options
    }

    /// A planner for the same repository, as if `--file` had named this path.
    pub(super) fn with_file(&self, file: Option<String>) -> Self {
        let file = file.filter(|_| self.options.values_file.is_none());
        Self { options: PlacementOptions { file, ..self.options.clone() }, ..self.clone() }
    }

    /// For values that no pod has yet, so that no pod was to be kept.
    pub(super) fn allowing_followers(&self, allow_followers: bool) -> Self {
        Self { options: PlacementOptions { allow_followers, ..self.options.clone() }, ..self.clone() }
    }

    /// For the values of `-f`. Those of a run stay with the workload that was resized.
    pub(super) fn following_operators(self) -> Self {
        Self { custom_resources: Some(Arc::default()), ..self }
    }

    /// A planner whose edits may also change these containers, and with `allow_shared` any others.
    pub(super) fn sharing(&self, sharers: BTreeSet<Sharer>, allow_shared: bool) -> Self {
        Self { options: PlacementOptions { allow_shared, sharers, ..self.options.clone() }, ..self.clone() }
    }

    pub(super) fn with_take_out(&self, take_out: Option<TakeOut>) -> Self {
        Self { options: PlacementOptions { take_out, ..self.options.clone() }, ..self.clone() }
    }

    /// Those of a proposal's `values` that the workload's source in the last commit still has. `None` if the source cannot
    /// be read, or has uncommitted changes.
    pub(super) async fn still_in_git(
        &self,
        session: &Session,
        (proposal, live): (&Proposal, &WorkloadView),
        values: &ContainerResources,
        signals: &Signals,
    ) -> CommandResult<Option<ContainerResources>> {
        let proposed = Recommendation::new(proposal.workload.clone(), proposal.values.clone());
        let Some(proposed) = proposed.ok().filter(|_| !values.is_empty()) else { return Ok(Some([].into())) };
        let mut reader = self.with_file(self.options.file.clone().or_else(|| proposal.file_for(live)));
        (reader.options.only_reads, reader.options.allow_shared, reader.options.strict) = (true, true, false);
        Ok(match reader.place(session, &proposed, signals).await? {
            Ok(Placement { inputs, .. }) if self.dirty.iter().any(|file| inputs.contains(file)) => None,
            Ok(Placement { current, .. }) => Some(values.settings().filter(|setting| current.gives(setting)).collect()),
            // The proposal may be for another cluster's workload.
            Err(refusal) => matches!(refusal.error, PlacementError::Absent { .. } | PlacementError::NotRead { .. })
                .then(|| [].into()),
        })
    }

    /// Changes the in-memory copy of the repository that later edits are planned against.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Repository)) {
        change(&mut self.repository.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Finds the edit for a workload. The outer error ends the command; the inner one concerns only this workload.
    pub(crate) async fn place(
        &self,
        session: &Session,
        recommendation: &Recommendation,
        signals: &Signals,
    ) -> CommandResult<Result<Placement, Box<Refusal>>> {
        let reading = self.sources(session, &recommendation.workload);
        let Sources { own, of_operator } = signals.interruptible("interrupted", Box::pin(reading)).await??;
        let Some(live) = of_operator else { return self.place_in(own, recommendation, signals).await };
        let refusal = match self.place_in(live, recommendation, signals).await? {
            Err(refusal) if !recommendation.workload.kind.is_custom() => refusal,
            result => return Ok(result),
        };

        // Some controllers only take over a workload whose manifest is in git.
        match refusal.error {
            PlacementError::Absent { .. } | PlacementError::NotRead { .. } => {
                self.place_in(own, recommendation, signals).await
            }
            PlacementError::NoBlock { .. } => {
                Ok(self.place_in(own, recommendation, signals).await?.map_err(|_| refusal))
            }
            _ => Ok(Err(refusal)),
        }
    }

    async fn sources(&self, session: &Session, workload: &WorkloadRef) -> CommandResult<Sources> {
        let cluster_id = self.cluster_id.as_deref();
        let own = live_source(session, cluster_id, workload).await?;
        let has_operator = OperatorOwner::of(&own.workload["metadata"]).is_some_and(|owner| owner.decides_template());
        let (Some(known), true) = (&self.custom_resources, has_operator) else {
            return Ok(Sources { own, of_operator: None });
        };

        let mut known = known.lock().await;
        let namespace = &workload.namespace;
        if !known.contains_key(namespace) {
            known.insert(namespace.clone(), CustomResource::all(session, namespace).await?);
        }
        let Some(resource) = known[namespace].iter().find(|resource| resource.has(&own.workload)) else {
            return Ok(Sources { own, of_operator: None });
        };
        let operated = Some(resource.operating(own.workload.clone()));
        let of_operator = Some(LiveSource { operated, ..resource.source(session, cluster_id).await });
        Ok(Sources { own, of_operator })
    }

    async fn place_in(
        &self,
        live: LiveSource,
        recommendation: &Recommendation,
        signals: &Signals,
    ) -> CommandResult<Result<Placement, Box<Refusal>>> {
        let (repository, desired, options) = (self.repository.clone(), recommendation.clone(), self.options.clone());
        let work = move || {
            let repository = repository.lock().unwrap_or_else(PoisonError::into_inner);
            let workload = live.operated.as_ref().map_or(&desired.workload, |operated| &operated.owner);
            let values = desired.containers();
            repository.place(workload, &live, values, &options).map_err(|error| {
                Box::new(Refusal { advice: repository.advise(workload, &live, values, &options, &error), error })
            })
        };
        blocking(&self.tools, signals, work).await
    }

    /// See [`Repository::verify_hook`]. The outer error ends the command.
    pub(super) async fn verify_hook(
        &self,
        session: &Session,
        workload: &WorkloadRef,
        placement: Placement,
        planned: Edits,
        actual: Edits,
        signals: &Signals,
    ) -> CommandResult<Result<(), String>> {
        let reading = self.sources(session, workload);
        let Sources { own, of_operator } = signals.interruptible("interrupted", Box::pin(reading)).await??;
        let (workload, live) = match placement.custom_resource.clone().zip(of_operator) {
            Some(custom) => custom,
            None => (workload.clone(), own),
        };
        let repository = self.repository.clone();
        let work = move || {
            let repository = repository.lock().unwrap_or_else(PoisonError::into_inner);
            repository.verify_hook(&workload, &live, &placement, planned, &actual)
        };
        blocking(&self.tools, signals, work).await
    }

    /// See [`Repository::render_ahead`].
    pub(super) async fn render_ahead(
        &self,
        session: &Session,
        expected: Vec<Recommendation>,
        on_done: impl Fn() + Send + Sync + 'static,
        signals: &Signals,
    ) -> CommandResult<Vec<Promise>> {
        let mut requests = Vec::new();
        for recommendation in expected {
            let reading = live_source(session, self.cluster_id.as_deref(), &recommendation.workload);
            // The placement reports a workload that cannot be read.
            let Ok(live) = signals.interruptible("interrupted", reading).await? else { continue };
            requests.push(Request {
                desired: recommendation.containers().clone(),
                workload: recommendation.workload,
                live,
            });
        }

        let repository = self.repository.clone();
        let options = PlacementOptions { allow_shared: false, ..self.options.clone() };
        let work = move || {
            let repository = repository.lock().unwrap_or_else(PoisonError::into_inner);
            repository.render_ahead(&requests, &options, on_done)
        };
        blocking(&self.tools, signals, work).await
    }

    /// Checks the result of all edits where the single ones took a shortcut, and returns whether it passes.
    pub(super) async fn confirm(
        &self,
        session: &Session,
        promises: Vec<Promise>,
        placed: impl Iterator<Item = (&WorkloadRef, &mut Placement)>,
        signals: &Signals,
    ) -> CommandResult<bool> {
        let (repository, options) = (self.repository.clone(), self.options.clone());
        let keeps_all = move || {
            let repository = repository.lock().unwrap_or_else(PoisonError::into_inner);
            promises.iter().all(|promise| repository.keeps(promise, &options))
        };
        if !blocking(&self.tools, signals, keeps_all).await? {
            return Ok(false);
        }

        for (workload, placed) in placed.filter(|(_, placed)| placed.is_schema_unchecked) {
            let reading = live_source(session, self.cluster_id.as_deref(), workload);
            let live = signals.interruptible("interrupted", reading).await??;
            let (repository, placement) = (self.repository.clone(), placed.clone());
            let check =
                move || repository.lock().unwrap_or_else(PoisonError::into_inner).check_schema_once(&placement, &live);
            match blocking(&self.tools, signals, check).await? {
                SchemaCheck::Passed => placed.is_schema_unchecked = false,
                SchemaCheck::NotChecked => {}
                SchemaCheck::Failed => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// Reads the workload, its GitOps owner, and the installed Helm release. For a Flux `HelmRelease`, also reads the
/// owner that deploys it.
pub(crate) async fn live_source(
    session: &Session,
    cluster_id: Option<&str>,
    workload: &WorkloadRef,
) -> CommandResult<LiveSource> {
    let text = session.cluster.manifest(workload).await?.unwrap_or_default();
    Ok(with_owners(session, cluster_id, serde_json::from_str(&text).unwrap_or_default()).await)
}

/// Fills a snapshot with what [`live_source`] reads. That reports a failure later.
pub(crate) async fn read_sources_ahead(session: &Session, workloads: impl IntoIterator<Item = &WorkloadRef>) {
    let reads = workloads.into_iter().map(|workload| live_source(session, None, workload).map_ok(drop));
    let _ = read_concurrently(reads).await;
}

pub(super) async fn with_owners(session: &Session, cluster_id: Option<&str>, object: Value) -> LiveSource {
    let workload_uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    // If the cluster ID is not readable, the workload's UID also tells clusters apart.
    let cluster = cluster_id.map_or(workload_uid, str::to_owned);
    let context = session.connection.context.clone();
    let mut live = LiveSource { workload: object, cluster, context, ..LiveSource::default() };
    let owner = live.owner();
    if let Some(owner) = &owner {
        live.owners.extend(owner_object(session, owner).await);
        let parent =
            live.owners.first().filter(|_| owner.kind == OwnerKind::HelmRelease).and_then(GitOpsOwner::owner_of);
        if let Some(parent) = parent {
            live.owners.extend(owner_object(session, &parent).await);
        }
    }
    // By default, Flux stores a release in the HelmRelease's namespace, and Helm in the release's namespace.
    let storage_namespace = live.owners.first().and_then(|owner| owner["spec"]["storageNamespace"].as_str());
    let flux_helm_release = owner.as_ref().filter(|owner| owner.kind == OwnerKind::HelmRelease);
    let owner_namespace = flux_helm_release.and_then(|owner| owner.namespace.as_deref());
    let namespace = storage_namespace.or(owner_namespace).or(live.release_namespace());
    // A workload that moved to Argo CD or a Flux Kustomization may keep the annotations of a stale release.
    let may_be_helm = owner.is_none() || flux_helm_release.is_some();
    if let Some((name, namespace)) = live.release_name().zip(namespace).filter(|_| may_be_helm) {
        live.release = gitops::helm_release(&session.connection, namespace, name).await;
    }
    if live.release.is_some() && owner.is_none() {
        live.release_names = session.cluster.release_names(&session.connection).await;
    }
    live
}

async fn owner_object(session: &Session, owner: &GitOpsOwner) -> Option<Value> {
    for version in owner.kind.versions() {
        let gvk = [owner.kind.group(), version, owner.kind.kind()];
        match gitops::get_custom_resource(&session.connection, gvk, owner.namespace.as_deref(), &owner.name).await {
            Ok(None) => {}
            Ok(found) => return found,
            Err(error) => {
                session.warn_once(format!("only the repository shows what {owner} deploys: {error}"));
                break;
            }
        }
    }
    None
}
