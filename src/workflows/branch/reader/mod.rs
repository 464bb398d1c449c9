//! Reads what HEAD, its merge base and the deployed branch give a workload. It reads commits, not the work tree.
//!
//! [`BranchReader::read`] asks the cluster what deploys the workload, finds the files of its source, and renders them if
//! the branch touches one. Workloads share most of that work, so the reader keeps these caches:
//!
//! | module | keeps | for each |
//! |---|---|---|
//! | `commits` | the index of the files | commit |
//! | `deployed_branches` | the deployed branch and its merge base | set of synced revisions |
//! | `changed_objects` | the objects that the branch changes | merge base |
//! | `file_sets` | its files, and what the branch changes in them | source |
//! | `readable` | the workloads that an edit must leave readable | namespace |
//! | `namesakes` | the workloads that may share a name | kind |
//!
//! In a nested `Result`, the outer error is a failure of git or the cluster, or an interrupt. The inner one says why one
//! workload's source cannot be read.

mod cache;
mod changed_objects;
mod commits;
pub(crate) mod deploy;
mod deployed_branches;
pub(crate) mod file_sets;
pub(super) mod namesakes;
pub(super) mod others;
pub(super) mod owners;
mod past;
mod proposals;
mod readable;
pub(super) mod releases;
pub(crate) mod reverted;
mod unknown;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use self::cache::Cache;
use self::file_sets::{FileSet, FileSets, SourceFiles};
use super::deployed::{Deployed, Problem};
use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::cli::ui::signals;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::values::BranchValues;
use crate::error::{CommandError, CommandResult};
use crate::repository::committed::environments::ChangedInputs;
use crate::repository::committed::objects::{BuildChanges, ComparedBuilds, ObjectChange};
use crate::repository::committed::{Delivery, Rendition, SourceQuery, settings};
use crate::repository::error::PlacementError;
use crate::repository::git::Git;
use crate::repository::ignore_rule::IgnoreRule;
use crate::repository::images::OtherImage;
use crate::repository::live::LiveSource;
use crate::repository::{Doubts, Naming, Pipeline, PlacementOptions, Tools};
use crate::workflows::live_source::live_source;
use crate::workflows::local_clone::LocalClone;

pub(crate) struct BranchReader {
    pub(super) session: Session,
    pub(super) git: Git,
    tools: Tools,
    signals: Signals,
    clone: LocalClone,
    /// The commits that remote branches are at now, by name, in place of those that the clone has fetched.
    remote_tips: BTreeMap<String, String>,
    /// Where the user has said that the sources are.
    options: PlacementOptions,
    /// The command only takes values back, so it asks for no source.
    is_undoing: bool,
    /// The candidates that such a command has taken for sources.
    assumed: Cache<WorkloadRef, Pipeline>,
    /// The commit under review.
    pub head: String,
    commits: commits::Indexes,
    deployed: deployed_branches::DeployedBranches,
    pairs: changed_objects::ObjectPairs,
    compared_builds: ComparedBuilds,
    file_sets: FileSets,
    neighbors: readable::Neighbors,
    namesakes: tokio::sync::Mutex<namesakes::Namesakes>,
}

pub(crate) enum Reading {
    /// The repository has no source of the workload.
    Absent,
    /// The branch changes none of its files.
    Untouched(Arc<Deployed>),
    Unreadable(Problem),
    /// Its source renders without it at HEAD.
    Removed(Arc<Deployed>),
    Read(Box<BranchSource>),
}

/// A source that the branch touches.
pub(crate) struct BranchSource {
    pub values: BranchValues,
    pub deployed: Arc<Deployed>,
    /// Why its values are not verified.
    pub doubts: Doubts,
    /// They name no workload, because several may share them.
    pub warnings: Vec<String>,
    /// The other environments that one of its changed files may change.
    pub shared_with: BTreeSet<String>,
    /// The files that it reads, at HEAD or at the merge base.
    pub files: FileSet,
    /// The files of the build that renders it at HEAD. Unlike `files`, they are not those of other candidates.
    pub inputs: FileSet,
    /// The changed files whose effect its renders have shown.
    pub rendered_files: FileSet,
    pub build_changes: Arc<BuildChanges>,
    pub delivery: Delivery,
    /// Set if the source is not known, and an undo changes this candidate.
    pub assumed: Option<Pipeline>,
    /// Each commit that changes its files is an undo.
    pub is_undo: bool,
    /// The object at the merge base, and at HEAD. `null` where it is not rendered.
    before: Value,
    pub after: Value,
}

impl BranchReader {
    pub(crate) async fn open(session: &Session, git: &Git, tools: Tools) -> CommandResult<Self> {
        let head = git.commit_of("HEAD").await?;
        let head = head.ok_or_else(|| CommandError::refused("the repository has no commits"))?;
        Self::open_at(session, git, tools, head).await
    }

    /// Reviews another commit than HEAD.
    pub(crate) async fn open_at(session: &Session, git: &Git, tools: Tools, head: String) -> CommandResult<Self> {
        Ok(Self::new(session, git.clone(), tools, signals::current()?, LocalClone::read(session, git).await, head))
    }

    /// A reader for a commit that only the remote has on a branch.
    pub(super) async fn for_commit(&self, head: String, remote_tips: BTreeMap<String, String>) -> Self {
        let git = self.git.clone().with_manifests_changed_in(&self.head, &head).await;
        let reader = Self::new(&self.session, git, self.tools.clone(), self.signals.clone(), self.clone.clone(), head);
        Self { remote_tips, is_undoing: self.is_undoing, ..reader }
    }

    fn new(session: &Session, git: Git, tools: Tools, signals: Signals, clone: LocalClone, head: String) -> Self {
        Self {
            session: session.clone(),
            git,
            tools,
            signals,
            clone,
            remote_tips: BTreeMap::new(),
            options: PlacementOptions::default(),
            is_undoing: false,
            assumed: Cache::default(),
            head,
            commits: Cache::default(),
            deployed: Cache::default(),
            pairs: Cache::default(),
            compared_builds: ComparedBuilds::default(),
            file_sets: FileSets::default(),
            neighbors: tokio::sync::Mutex::default(),
            namesakes: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the source that `--file` or `--values-file` names, if any.
    pub(crate) fn with_options(self, options: PlacementOptions) -> Self {
        Self { options, assumed: Cache::default(), ..self }
    }

    pub(crate) fn undoing(self) -> Self {
        Self { is_undoing: true, ..self }
    }

    /// Makes [`Self::values_at`] read this candidate.
    pub(crate) fn assume(&self, workload: &WorkloadRef, candidate: Pipeline) {
        self.assumed.insert(workload.clone(), candidate);
    }

    /// What the workload's source renders at a commit; `None` if it cannot be read. Each commit is indexed once.
    pub(crate) async fn values_at(
        &self,
        workload: &WorkloadRef,
        commit: &str,
    ) -> CommandResult<Option<ContainerResources>> {
        Ok(self.rendition_at(workload, commit).await?.map(|rendition| rendition.values))
    }

    async fn rendition_at(&self, workload: &WorkloadRef, commit: &str) -> CommandResult<Option<Rendition>> {
        let Ok(mut query) = self.query(workload).await? else { return Ok(None) };
        if let Some(candidate) = self.assumed.get(workload) {
            query = Arc::new(query.assuming(candidate));
        }
        let at_head = self.identify_at(&self.head, &mut query).await?.ok();
        Ok(self.render(commit, &query, at_head.as_ref()).await?.ok())
    }

    /// `always` renders the source even if the branch does not touch it.
    pub(crate) async fn read(&self, workload: &WorkloadRef, always: bool) -> CommandResult<Reading> {
        match self.query(workload).await? {
            Ok(query) => self.read_source(query, always).await,
            Err(error) => Ok(Reading::Unreadable(Problem::of_source(&error))),
        }
    }

    async fn read_source(&self, query: Arc<SourceQuery>, always: bool) -> CommandResult<Reading> {
        let at_head = self.footprint(&self.head, &query).await?;
        if at_head.is_empty() && query.live.other_repository.is_some() {
            Box::pin(self.name_if_mirror_would_count(&query)).await?;
            return Ok(Reading::Absent);
        }

        let deployed = match self.deployed(&query).await? {
            Ok(deployed) => deployed,
            // Its owner may sync a branch of another repository.
            Err(_) if at_head.is_empty() => return Ok(Reading::Absent),
            Err(problem) => return Ok(Reading::Unreadable(problem)),
        };
        let at_base = self.footprint(&deployed.base, &query).await?;
        let is_in = |submodule: &&String| {
            query.live.owner_paths().iter().any(|path| std::path::Path::new(path).starts_with(submodule))
        };
        if let Some(submodule) = deployed.submodules.iter().find(is_in) {
            return Ok(Reading::Unreadable(Problem::in_submodule(submodule)));
        }
        let is_changed_by_merge = self.is_changed_by_merge(&query, &deployed).await?;
        if at_head.is_empty() && at_base.is_empty() {
            return Ok(if is_changed_by_merge {
                Reading::Unreadable(Problem::moved(&deployed.branch))
            } else {
                Reading::Absent
            });
        }
        // The changed files do not include those of a submodule, so only a render shows what its update does.
        let is_touched = at_head.differs_from(&at_base, &deployed.changed) || !deployed.submodules.is_empty();
        if !is_touched && !is_changed_by_merge && !always {
            return Ok(Reading::Untouched(deployed));
        }
        let mut files = at_head.files;
        files.extend(at_head.owner_files.into_iter().chain(at_base.files));
        self.read_touched(query, deployed, files).await
    }

    /// The deployed branch may have begun to read a file that the branch changes.
    async fn is_changed_by_merge(&self, query: &Arc<SourceQuery>, deployed: &Deployed) -> CommandResult<bool> {
        let Some(merge) = &deployed.merge else { return Ok(false) };
        let at_tip = self.footprint(&deployed.branch.commit, query).await?;
        Ok(self.footprint(&merge.tree, query).await?.differs_from(&at_tip, &merge.changed))
    }

    async fn read_touched(
        &self,
        mut query: Arc<SourceQuery>,
        deployed: Arc<Deployed>,
        files: BTreeSet<String>,
    ) -> CommandResult<Reading> {
        let proposals = proposals::Proposals::of(&query, &deployed, &files);
        let base = match self.render_base(&mut query, &deployed, &proposals).await? {
            Ok(base) => base,
            Err(reading) => return Ok(reading),
        };
        let base = match base {
            Ok(base) => Some(base),
            // The branch may be adding the manifest of a running workload.
            Err(PlacementError::Absent { .. }) => None,
            Err(PlacementError::Unrenderable { .. }) if self.plainly_sets_no_resources(&deployed, &files).await? => {
                return Ok(Reading::Untouched(deployed));
            }
            Err(error) => return Ok(Reading::Unreadable(Problem::of_source(&error))),
        };
        let head = match self.render(&self.head, &query, base.as_ref()).await? {
            Ok(head) => head,
            Err(error @ PlacementError::Absent { .. }) => return self.read_absent(query, deployed, base, &error).await,
            Err(PlacementError::UnknownSource(question)) => return Ok(Reading::Unreadable(self.asking(question))),
            Err(error) => return Ok(Reading::Unreadable(Problem::at("HEAD", &error))),
        };
        if let Some(submodule) = deployed.submodules.first()
            && head.is_approximate()
        {
            return Ok(Reading::Unreadable(Problem::in_submodule(submodule)));
        }
        let values = match self.branch_values(&query, &deployed, base.as_ref(), &head).await? {
            Ok(values) => BranchValues {
                replaced: proposals.replaced(&head.values),
                has_revert: proposals.has_revert,
                proposed: proposals.latest_values,
                ..values
            },
            Err(problem) => return Ok(Reading::Unreadable(problem)),
        };
        let mut source = self.branch_source(&query, values, deployed, base.as_ref(), head).await?;
        source.files = self.shared(&files);
        source.is_undo = proposals.only_undo;
        Ok(Reading::Read(source))
    }

    /// Completes the `query` if the branch shows which candidate it is about. Otherwise, an unknown source ends the reading.
    async fn render_base(
        &self,
        query: &mut Arc<SourceQuery>,
        deployed: &Arc<Deployed>,
        proposals: &proposals::Proposals,
    ) -> CommandResult<Result<Result<Rendition, PlacementError>, Reading>> {
        let mut base = self.identify_at(&deployed.base, query).await?;
        // `commit -f --file` has told these sources apart.
        if let (Err(_), Some(file)) = (&base, proposals.leading.iter().find_map(|proposal| proposal.file.clone())) {
            let naming = Naming { file: Some(file), ..Naming::default() };
            Arc::make_mut(query).options = PlacementOptions { naming, ..PlacementOptions::default() };
            base = self.render(&deployed.base, query, None).await?;
        }

        let Err(PlacementError::UnknownSource(question)) = base else { return Ok(Ok(base)) };
        match Box::pin(self.resolve(query, question, deployed, proposals.only_undo)).await? {
            Ok(assuming) => *query = assuming,
            Err(reading) => return Ok(Err(reading)),
        }
        Ok(Ok(self.render(&deployed.base, query, None).await?))
    }

    async fn branch_source(
        &self,
        query: &Arc<SourceQuery>,
        values: BranchValues,
        deployed: Arc<Deployed>,
        base: Option<&Rendition>,
        head: Rendition,
    ) -> CommandResult<Box<BranchSource>> {
        let build_changes = base.map_or_default(|base| self.compared_builds.changes(base, &head));
        let files = self.source_files(&deployed, base, &head).await?;
        let shared_with = self.changed_environments(query, &deployed, &head, &files).await?;
        let changed_values = values.head.settings().filter(|one| !values.base.has(one)).collect();
        let ignore_rule = IgnoreRule::of_live(&query.live, &changed_values).map(|rule| rule.to_string());
        let before = base.map(Rendition::manifest).cloned().unwrap_or_default();

        let query = query.clone();
        self.with_commit(&self.head, move |committed| {
            let delivery = committed.delivery(&query, &head, &deployed.changed);
            let other_image =
                delivery.other_image.as_ref().filter(|_| !values.changes_template()).map(OtherImage::warning);
            let unchecked_parts = committed.unchecked_parts(&query, &head);
            Box::new(BranchSource {
                shared_with,
                delivery,
                assumed: query.options.naming.assumed.clone(),
                is_undo: false,
                files: files.inputs.clone(),
                inputs: files.inputs.clone(),
                rendered_files: files.rendered.clone(),
                before,
                after: head.manifest().clone(),
                warnings: unchecked_parts.into_iter().chain(ignore_rule).chain(other_image).collect(),
                doubts: committed.doubts(&query, &head, &values.base, &files.before),
                values,
                deployed,
                build_changes,
            })
        })
        .await
    }

    async fn changed_environments(
        &self,
        query: &Arc<SourceQuery>,
        deployed: &Deployed,
        source: &Rendition,
        files: &Arc<SourceFiles>,
    ) -> CommandResult<BTreeSet<String>> {
        let at = async |commit: &str, changed: fn(&SourceFiles) -> &ChangedInputs| {
            let query = query.clone();
            let source = source.clone();
            let files = files.clone();
            self.with_commit(commit, move |committed| committed.other_environments(&query, &source, changed(&files)))
                .await
        };
        let at_head = at(&self.head, |files| &files.changed_at_head).await?;
        Ok(at_head.changed_since(&at(&deployed.base, |files| &files.changed_at_base).await?))
    }

    async fn plainly_sets_no_resources(&self, deployed: &Deployed, files: &BTreeSet<String>) -> CommandResult<bool> {
        let versions = self.documents([&deployed.base, &self.head], &(files & &deployed.changed)).await?;
        let are_plain = versions.iter().all(|[before, after]| settings::are_plainly_unrelated(before, after));
        Ok(are_plain && !versions.is_empty() && deployed.submodules.is_empty() && deployed.with_resources.is_empty())
    }

    /// For a workload that HEAD does not render.
    async fn read_absent(
        &self,
        query: Arc<SourceQuery>,
        deployed: Arc<Deployed>,
        base: Option<Rendition>,
        error: &PlacementError,
    ) -> CommandResult<Reading> {
        let Some(base) = base else { return Ok(Reading::Absent) };
        let elsewhere = self.changed_objects(&deployed).await?;
        let has_moved =
            elsewhere.iter().any(|(object, change)| object.may_be(&query.workload) && *change != ObjectChange::Removed);
        let changed = deployed.changed.clone();
        let before = self.with_commit(&deployed.base, move |base| base.documents(&changed)).await?;
        let is_proven = self.with_commit(&self.head, move |head| head.proves_removal(&query, &base, &before)).await?;
        let is_removed = is_proven && !has_moved && deployed.submodules.is_empty();
        Ok(if is_removed { Reading::Removed(deployed) } else { Reading::Unreadable(Problem::at("HEAD", error)) })
    }

    async fn query(&self, workload: &WorkloadRef) -> CommandResult<Result<Arc<SourceQuery>, PlacementError>> {
        let reading = live_source(&self.session, Some(&self.clone), workload);
        let live = self.signals.interruptible("interrupted", reading).await??;
        self.query_of(workload, live).await
    }

    async fn query_of(
        &self,
        workload: &WorkloadRef,
        live: LiveSource,
    ) -> CommandResult<Result<Arc<SourceQuery>, PlacementError>> {
        let query = SourceQuery { workload: workload.clone(), live, options: self.options.clone() };
        self.with_commit(&self.head, move |head| {
            Ok(Arc::new(SourceQuery { options: head.named_options(&query)?, ..query }))
        })
        .await
    }
}
