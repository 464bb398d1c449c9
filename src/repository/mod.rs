//! Resource changes in a git work tree. `discovery/` indexes it, `identify/` finds the source of a workload, `edit/` finds
//! and verifies the edit, and `readers/` says who else it reaches. `render/` runs kustomize and Helm on a scratch copy,
//! `script_outputs/` finds generated files, and `git_change.rs` commits. `committed/` reads the values that a commit renders.
//!
//! Only `git_change.rs` writes to the work tree. Nothing here talks to a cluster: the caller supplies a [`LiveSource`].
//!
//! Every chart goes through `render/unpack.rs`, whatever its source, and `render/stored.rs` completes that of a
//! release. `ahead.rs` fills the cache of renders on all cores, and its predictions are confirmed before anything is
//! committed. `Subject::resources_path` says where an object has a container's resources: in its pod template, or in the
//! block of a custom resource that `operated.rs` finds.

use std::collections::BTreeSet;
use std::sync::Arc;

mod advice;
mod ahead;
pub(crate) mod committed;
pub(crate) mod config;
pub(crate) mod deploy;
mod discovery;
mod doubt;
mod edit;
pub(crate) mod error;
pub mod files;
mod followers;
pub(crate) mod forge;
pub(crate) mod git;
pub(crate) mod git_aside;
pub(crate) mod git_change;
pub(crate) mod git_commits;
pub(crate) mod git_history;
pub(crate) mod git_marks;
pub(crate) mod git_remote;
pub(crate) mod git_revert;
mod git_tree;
mod hand_edits;
mod identify;
pub(crate) mod ignore_rule;
pub mod images;
pub(crate) mod json;
pub mod live;
mod memo;
mod naming;
pub(crate) mod operated;
pub(crate) mod other_manifests;
pub(crate) mod prefer;
mod readers;
pub(crate) mod remote_url;
mod render;
mod revisions;
mod saved;
mod saving;
mod script_outputs;
mod site;
mod stages;

pub use self::advice::Advice;
pub(crate) use self::ahead::{PredictedRender, Request};
pub(crate) use self::config::CONFIG_FILE;
use self::discovery::catalog::Catalog;
pub use self::discovery::declaration::{Declaration, DeclaredRelease};
pub(crate) use self::discovery::owner::application_sources;
pub(crate) use self::discovery::pipeline::Pipeline;
pub(crate) use self::doubt::{Doubt, Doubts, plugin_note};
pub(crate) use self::edit::search::Placement;
use self::edit::search::place;
pub use self::edit::take_out::TakeOut;
use self::error::{PlacementError, Sharer};
use self::files::{Edits, Files, Snapshot};
pub(crate) use self::identify::answer::{Answer, NAME};
pub(crate) use self::identify::offers::{Offer, offers, take_asked};
pub use self::identify::question::Question;
pub use self::identify::undone::Undone;
use self::identify::undone::undone_source;
pub use self::identify::unknown::SourceQuestion;
pub(crate) use self::identify::verdict::Verdict;
use self::identify::{Scope, Sought, identify, select_among, with_source};
use self::live::LiveSource;
use self::memo::Memo;
pub use self::naming::{NamedBy, Naming};
pub use self::render::Renderer;
use self::render::build::Build;
pub use self::render::capabilities::Capabilities;
pub(crate) use self::render::schema::SchemaCheck;
pub use self::render::tool::Tools;
use self::saved::named_source;
pub(crate) use self::saving::Judgement;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::repository::discovery::subject::Subject;

/// A work tree with the edits planned so far. Its methods block while renderers run.
#[derive(Debug)]
pub struct Repository {
    catalog: Catalog,
    /// The entries of `.kapr.yaml` that this command saves.
    declared: Edits,
    edits: Edits,
    /// The same, as they were applied.
    steps: Vec<Edits>,
    /// One copy of the inputs of each source, which the placements of its workloads share.
    inputs: Memo<Arc<BTreeSet<String>>, Arc<BTreeSet<String>>>,
    /// Each edit gets its own check of a remote schema.
    checks_each_edit: bool,
}

/// Where an edit goes, and what else it may do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "most are command-line flags")]
pub struct PlacementOptions {
    pub naming: Naming,
    /// Accept an edit that also changes other environments, or the resources of other containers.
    pub allow_shared: bool,
    /// Accept an edit that also changes what follows the values in their release, and so may replace pods.
    pub allow_followers: bool,
    /// The containers that are meant to get the same values from the same edit.
    pub sharers: BTreeSet<Sharer>,
    /// Refuse an edit that is not verified by rendering.
    pub strict: bool,
    /// Only find out what the source has.
    pub only_reads: bool,
    /// First remove what a branch has added for rejected values.
    pub take_out: Option<TakeOut>,
    /// Set if the edit only takes values back, so that it needs no answer.
    pub undone: Option<Undone>,
}

impl Placement {
    /// Why the result is not verified by rendering.
    pub fn unverified(&self) -> Option<String> {
        self.doubts.text()
    }

    pub(crate) fn has_harmful_doubt(&self, has_decrease: bool) -> bool {
        !self.doubts.harmful(has_decrease).is_empty()
    }

    /// All that changes besides the desired values.
    pub(crate) fn also_changes(&self) -> BTreeSet<String> {
        self.shared_with.iter().map(Hint::to_data).chain(self.followers.iter().cloned()).collect()
    }
}

impl PlacementOptions {
    const fn is_undo(&self) -> bool {
        self.undone.is_some() || self.take_out.is_some()
    }

    /// An undo only brings back what the others had too.
    const fn may_lower_others(&self) -> bool {
        self.allow_shared || self.is_undo()
    }

    /// Taking values out only brings back what the merge base has.
    const fn accepts_followers(&self) -> bool {
        self.allow_followers || self.allow_shared || self.take_out.is_some()
    }
}

impl Repository {
    /// `remotes`: the URLs of the git remotes.
    pub fn new(files: Files, renderer: Renderer, remotes: &[String]) -> Self {
        Self {
            catalog: Catalog::new(files, renderer, remotes),
            declared: Edits::new(),
            edits: Edits::new(),
            steps: Vec::new(),
            inputs: Memo::default(),
            checks_each_edit: false,
        }
    }

    const fn subject<'a>(&'a self, workload: &'a WorkloadRef, live: &'a LiveSource) -> Subject<'a> {
        Subject { catalog: &self.catalog, workload, live }
    }

    fn snapshot(&self) -> Snapshot<'_> {
        Snapshot { files: &self.catalog.files, edits: &self.edits }
    }

    /// The edit that gives the workload the `desired` resources.
    pub fn place(
        &self,
        workload: &WorkloadRef,
        live: &LiveSource,
        desired: &ContainerResources,
        options: &PlacementOptions,
    ) -> Result<Placement, PlacementError> {
        check_values_paths(workload, live, desired, options)?;
        self.catalog.renderer.trim_cache();

        let subject = self.subject(workload, live);
        let snapshot = self.snapshot();
        let sought = Sought { subject, desired, accepts_twins: options.allow_shared };
        let mut naming = named_source(subject, snapshot, &options.naming)?;
        if let Some(undone) = &options.undone
            && let Err(PlacementError::UnknownSource(question)) = identify(sought, snapshot, &naming)
            && let Some(candidate) = undone_source(sought, snapshot, &question, undone)
        {
            naming = naming.assuming(candidate);
        }
        let naming = &naming;

        // An edit that changes nothing else is preferred, even with `--allow-shared`.
        let unshared =
            self.search(sought.without_twins(), naming, &PlacementOptions { allow_shared: false, ..options.clone() });
        let result = unshared
            .or_else(|error| if options.allow_shared { self.search(sought, naming, options) } else { Err(error) });
        let mut placement = result.map_err(|error| advice::unless_hard_coded(sought, snapshot, error))?;
        placement.undone = options.is_undo().then(|| Undone { source: naming.assumed.clone(), ..Undone::default() });
        let needs_answer = placement.is_decrease && !options.may_lower_others();
        if let Some(question) = placement.question.take_if(|_| !needs_answer) {
            placement.shared_with.insert(question.other_environments().into());
        }
        placement.inputs = self.inputs.get_or_compute(placement.inputs.clone(), || placement.inputs.clone());
        if let Some(reason) = placement.unverified().filter(|_| options.strict) {
            return Err(PlacementError::Unverified { workload: workload.clone(), reason });
        }
        self.with_schema_check(placement, live)
    }

    /// The renders of the search leave out a values schema with remote references.
    fn with_schema_check(&self, placement: Placement, live: &LiveSource) -> Result<Placement, PlacementError> {
        let mut edits = self.edits.clone();
        edits.extend(placement.files.clone());
        let snapshot = Snapshot { edits: &edits, ..self.snapshot() };
        let Some(source) = placement.source.as_ref().filter(|_| !placement.files.is_empty()) else {
            return Ok(placement);
        };
        let leaf = source.resolve(&self.catalog, snapshot).map(|resolved| resolved.leaf);
        let Ok(Build::Helm(helm)) = leaf else { return Ok(placement) };

        let renderer = &self.catalog.renderer;
        let release = live.release.as_ref();
        if !renderer.leaves_out_schema(snapshot, &helm, release) {
            return Ok(placement);
        }
        let check = if self.checks_each_edit {
            renderer.check_schema(snapshot, &helm, release)
        } else {
            SchemaCheck::NotChecked
        };
        match check {
            SchemaCheck::Passed => Ok(placement),
            SchemaCheck::NotChecked => Ok(Placement { is_schema_unchecked: true, ..placement }),
            SchemaCheck::Failed => Err(PlacementError::SchemaMismatch { origin: source.label() }),
        }
    }

    /// Checks the release of a placement with all edits that have been applied, unless its chart has had its one check.
    pub(crate) fn check_schema_once(&self, placement: &Placement, live: &LiveSource) -> SchemaCheck {
        let resolved = placement.source.as_ref().and_then(|source| source.resolve(&self.catalog, self.snapshot()).ok());
        let Some(Build::Helm(helm)) = resolved.map(|resolved| resolved.leaf) else { return SchemaCheck::NotChecked };
        self.catalog.renderer.check_schema_once(self.snapshot(), &helm, live.release.as_ref())
    }

    fn search(
        &self,
        sought: Sought<'_>,
        naming: &Naming,
        options: &PlacementOptions,
    ) -> Result<Placement, PlacementError> {
        let Sought { subject, desired, .. } = sought;
        let snapshot = self.snapshot();
        let place_after = |snapshot: Snapshot<'_>, desired: &ContainerResources| {
            with_source(Sought { desired, ..sought }, snapshot, naming, |source| {
                place(Scope { subject, snapshot, source }, desired, options, None)
            })
        };
        let Some(take_out) = &options.take_out else { return place_after(snapshot, desired) };

        let source = &identify(sought, snapshot, naming)?;
        edit::take_out::then_place(Scope { subject, snapshot, source }, desired, take_out, None, place_after)
    }

    /// Checks the `actual` contents of files after a git hook against the `planned` ones, which must include the same
    /// files. The error says what the hook changes.
    pub(crate) fn verify_hook(
        &self,
        workload: &WorkloadRef,
        live: &LiveSource,
        placement: &Placement,
        planned: Edits,
        actual: &Edits,
    ) -> Result<(), String> {
        let Some(source) = &placement.source else { return Ok(()) };
        let mut edits = self.edits.clone();
        edits.extend(planned);
        let snapshot = Snapshot { files: &self.catalog.files, edits: &edits };
        let changed = edit::hooks::changed_files(snapshot, actual);
        if changed.is_empty() {
            return Ok(());
        }

        let subject = self.subject(workload, live);
        let sought = Sought { subject, desired: &placement.current, accepts_twins: false };
        let source = select_among(sought, snapshot, &Naming::default(), vec![source.clone()]);
        edit::hooks::verify(Scope { subject, snapshot, source: &source.map_err(|error| error.to_string())? }, &changed)
    }

    /// Makes later placements build on these file contents.
    pub fn apply(&mut self, edits: Edits) {
        self.edits.extend(edits.clone());
        self.steps.push(edits);
    }

    pub(crate) fn edited_files(&self) -> impl Iterator<Item = &String> {
        self.edits.keys()
    }

    /// Discards everything that was applied, except for the declarations.
    pub fn reset(&mut self) {
        self.edits.clear();
        self.steps.clear();
        if !self.declared.is_empty() {
            self.apply(self.declared.clone());
        }
    }

    /// The number of times that kubectl or helm has rendered.
    pub fn renders(&self) -> usize {
        self.catalog.renderer.runs()
    }
}

/// Rejects a `--values-path` for a container that the workload does not have.
fn check_values_paths(
    workload: &WorkloadRef,
    live: &LiveSource,
    desired: &ContainerResources,
    options: &PlacementOptions,
) -> Result<(), PlacementError> {
    let names = json::containers(live.with_pods()).map(|(_, container)| json::string(&container["name"]).to_owned());
    let present = names.chain(desired.keys().cloned()).collect::<BTreeSet<_>>();
    let Some(container) = options.naming.values_paths.keys().find(|name| !present.contains(*name)) else {
        return Ok(());
    };
    let (workload, container) = (workload.clone(), container.clone());
    Err(PlacementError::UnknownValuesPathContainer { workload, container, present: present.into_iter().collect() })
}

#[cfg(test)]
mod tests;
