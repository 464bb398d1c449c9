//! Plans an edit: reads the workload's owner from the cluster, then searches the repository on a blocking thread.

mod answers;
mod readers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::Mutex as AsyncMutex;

use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::operator_owner::OperatorOwner;
use crate::core::model::workload::{WorkloadRef, WorkloadView};
use crate::core::review::proposal::Proposal;
use crate::error::{CommandError, CommandResult};
use crate::repository::error::{PlacementError, Sharer};
use crate::repository::files::{Edits, Files};
use crate::repository::git::Git;
use crate::repository::git_marks::MarkedFile;
use crate::repository::live::LiveSource;
use crate::repository::{
    Advice, Naming, Placement, PlacementOptions, PredictedRender, Renderer, Repository, Request, SchemaCheck, TakeOut,
    Tools, Undone,
};
use crate::workflows::live_source::{add_amounts_of_runs, live_source};
use crate::workflows::local_clone::LocalClone;
use crate::workflows::operated::CustomResource;
use crate::workflows::renderers::blocking;

/// By namespace.
type CustomResources = BTreeMap<String, Vec<CustomResource>>;

#[derive(Clone)]
pub(crate) struct Planner {
    repository: Arc<Mutex<Repository>>,
    options: PlacementOptions,
    tools: Tools,
    clone: LocalClone,
    /// Set if the custom resource of an operator is edited in place of its workload.
    custom_resources: Option<Arc<AsyncMutex<CustomResources>>>,
    listed: Arc<AsyncMutex<readers::Listed>>,
    /// The files that are modified or untracked.
    pub dirty: Vec<String>,
    /// The files whose changes a mark would hide from git.
    pub marked: Vec<MarkedFile>,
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

/// How [`Planner::place`] will probably be called.
pub(crate) struct ExpectedEdit {
    pub workload: WorkloadRef,
    pub desired: ContainerResources,
    pub take_out: Option<TakeOut>,
}

/// The check of all edits together.
pub(crate) struct Confirmation {
    pub predictions: Vec<PredictedRender>,
    /// The workloads whose source has failed it.
    pub failed: BTreeSet<WorkloadRef>,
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
        let clone = LocalClone::read(session, git).await;
        let (root, remotes) = (git.root.clone(), clone.remotes.clone());
        let renderer = Renderer::new(tools.clone())?;
        let build_index =
            move || Files::of_tree(&root, tracked).map(|files| Repository::new(files, renderer, &remotes));
        let repository =
            blocking(&tools, signals, build_index).await?.map_err(|error| CommandError::refused(error.to_string()))?;
        let dirty = signals.interruptible("interrupted", git.dirty()).await??;
        let marked = git.marked_files().await?;
        Ok(Self {
            repository: Arc::new(Mutex::new(repository)),
            options,
            tools,
            clone,
            custom_resources: None,
            listed: Arc::default(),
            dirty,
            marked,
        })
    }

    pub(crate) const fn options(&self) -> &PlacementOptions {
        &self.options
    }

    /// A planner for the same repository, as if `--file` had named this path.
    pub(crate) fn with_file(&self, file: Option<String>) -> Self {
        let file = file.filter(|_| !self.options.naming.names_chart());
        let naming = Naming { file, ..self.options.naming.clone() };
        Self { options: PlacementOptions { naming, ..self.options.clone() }, ..self.clone() }
    }

    /// A planner whose edits only take these values back.
    pub(crate) fn undoing(&self, undone: Undone) -> Self {
        Self { options: PlacementOptions { undone: Some(undone), ..self.options.clone() }, ..self.clone() }
    }

    /// For values that no pod has yet, so that no pod was to be kept.
    pub(crate) fn allowing_followers(&self, allow_followers: bool) -> Self {
        Self { options: PlacementOptions { allow_followers, ..self.options.clone() }, ..self.clone() }
    }

    /// For the values of `-f`. Those of a run stay with the workload that was resized.
    pub(crate) fn following_operators(self) -> Self {
        Self { custom_resources: Some(Arc::default()), ..self }
    }

    /// A planner whose edits may also change these containers, and with `allow_shared` any others.
    pub(crate) fn sharing(&self, sharers: BTreeSet<Sharer>, allow_shared: bool) -> Self {
        Self { options: PlacementOptions { allow_shared, sharers, ..self.options.clone() }, ..self.clone() }
    }

    pub(crate) fn with_take_out(&self, take_out: Option<TakeOut>) -> Self {
        Self { options: PlacementOptions { take_out, ..self.options.clone() }, ..self.clone() }
    }

    /// Those of a proposal's `values` that the workload's source in the last commit still has. `None` if the source cannot
    /// be read, or has uncommitted changes.
    pub(crate) async fn still_in_git(
        &self,
        session: &Session,
        (proposal, live): (&Proposal, &WorkloadView),
        values: &ContainerResources,
        signals: &Signals,
    ) -> CommandResult<Option<ContainerResources>> {
        let proposed = Recommendation::new(proposal.workload.clone(), proposal.values.clone());
        let Some(proposed) = proposed.ok().filter(|_| !values.is_empty()) else { return Ok(Some([].into())) };
        let mut reader = self.with_file(self.options.naming.file.clone().or_else(|| proposal.file_for(live)));
        (reader.options.only_reads, reader.options.allow_shared, reader.options.strict) = (true, true, false);
        Ok(match reader.place(session, &proposed, signals).await? {
            Ok(Placement { inputs, .. }) if self.dirty.iter().any(|file| inputs.contains(file)) => None,
            Ok(Placement { current, .. }) => Some(values.settings().filter(|setting| current.gives(setting)).collect()),
            // The proposal may be for another cluster's workload.
            Err(refusal) => matches!(refusal.error, PlacementError::Absent { .. } | PlacementError::NotRead { .. })
                .then(|| [].into()),
        })
    }

    /// Whether an earlier edit of this command changes one of the files.
    pub(crate) fn has_edited(&self, files: &BTreeSet<String>) -> bool {
        self.repository.lock().unwrap_or_else(PoisonError::into_inner).edited_files().any(|file| files.contains(file))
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
        let Some(live) = of_operator else { return self.place_in(session, own, recommendation, signals).await };
        let refusal = match self.place_in(session, live, recommendation, signals).await? {
            Err(refusal) if !recommendation.workload.kind.is_custom() => refusal,
            result => return Ok(result),
        };

        // Some controllers only take over a workload whose manifest is in git.
        match refusal.error {
            PlacementError::Absent { .. } | PlacementError::NotRead { .. } => {
                self.place_in(session, own, recommendation, signals).await
            }
            PlacementError::NoBlock { .. } => {
                Ok(self.place_in(session, own, recommendation, signals).await?.map_err(|_| refusal))
            }
            _ => Ok(Err(refusal)),
        }
    }

    async fn live_source(&self, session: &Session, workload: &WorkloadRef) -> CommandResult<LiveSource> {
        live_source(session, Some(&self.clone), workload).await
    }

    async fn sources(&self, session: &Session, workload: &WorkloadRef) -> CommandResult<Sources> {
        let own = self.live_source(session, workload).await?;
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
        let of_operator = Some(LiveSource { operated, ..resource.source(session, Some(&self.clone)).await });
        Ok(Sources { own, of_operator })
    }

    /// Places again if the cluster shows another reader of an edited file. Most edits need no search for those.
    async fn place_in(
        &self,
        session: &Session,
        mut live: LiveSource,
        recommendation: &Recommendation,
        signals: &Signals,
    ) -> CommandResult<Result<Placement, Box<Refusal>>> {
        let mut result = self.search(live.clone(), recommendation, signals).await?;
        if result.as_ref().is_err_and(|refusal| matches!(refusal.error, PlacementError::UnknownSource(_))) {
            Box::pin(add_amounts_of_runs(session, &recommendation.workload, &mut live)).await;
            if !live.amounts_of_runs.is_empty() {
                result = self.search(live.clone(), recommendation, signals).await?;
            }
        }

        // The next place may have readers of its own.
        while let Ok(placement) = &result {
            let adding = self.add_readers(session, &recommendation.workload, &mut live, placement, signals);
            if !signals.interruptible("interrupted", Box::pin(adding)).await?? {
                break;
            }
            result = self.search(live.clone(), recommendation, signals).await?;
        }

        Ok(result.and_then(|mut placement| match placement.question.take() {
            Some(question) => Err(Box::new(Refusal { error: question.into(), advice: Advice::default() })),
            None => Ok(placement),
        }))
    }

    async fn search(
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
    pub(crate) async fn verify_hook(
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
    pub(crate) async fn render_ahead(
        &self,
        session: &Session,
        expected: Vec<ExpectedEdit>,
        on_done: impl Fn() + Send + Sync + 'static,
        signals: &Signals,
    ) -> CommandResult<Vec<PredictedRender>> {
        let mut requests = Vec::new();
        for ExpectedEdit { workload, desired, take_out } in expected {
            let reading = self.live_source(session, &workload);
            // The placement reports a workload that cannot be read.
            let Ok(live) = signals.interruptible("interrupted", reading).await? else { continue };
            requests.push(Request { workload, live, desired, take_out });
        }

        let repository = self.repository.clone();
        let options = PlacementOptions { allow_shared: false, ..self.options.clone() };
        let work = move || {
            let repository = repository.lock().unwrap_or_else(PoisonError::into_inner);
            repository.render_ahead(&requests, &options, on_done)
        };
        blocking(&self.tools, signals, work).await
    }

    /// Checks the result of all edits where the single ones took a shortcut.
    pub(crate) async fn confirm(
        &self,
        session: &Session,
        predictions: Vec<PredictedRender>,
        placed: impl Iterator<Item = (&WorkloadRef, &mut Placement)>,
        signals: &Signals,
    ) -> CommandResult<Confirmation> {
        let repository = self.repository.clone();
        let check_predictions = move || {
            let repository = repository.lock().unwrap_or_else(PoisonError::into_inner);
            let wrong = predictions.iter().filter(|prediction| !repository.keeps(prediction));
            let failed = wrong.flat_map(|prediction| prediction.workloads.clone()).collect();
            Confirmation { predictions, failed }
        };
        let mut confirmation = blocking(&self.tools, signals, check_predictions).await?;

        for (workload, placed) in placed.filter(|(_, placed)| placed.is_schema_unchecked) {
            let reading = self.live_source(session, workload);
            let live = signals.interruptible("interrupted", reading).await??;
            let (repository, placement) = (self.repository.clone(), placed.clone());
            let check =
                move || repository.lock().unwrap_or_else(PoisonError::into_inner).check_schema_once(&placement, &live);
            match blocking(&self.tools, signals, check).await? {
                SchemaCheck::Passed => placed.is_schema_unchecked = false,
                SchemaCheck::NotChecked => {}
                SchemaCheck::Failed => drop(confirmation.failed.insert(workload.clone())),
            }
        }
        Ok(confirmation)
    }
}
