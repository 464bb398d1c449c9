//! Rendering with `kubectl kustomize` and `helm template` in a scratch directory, cached by the contents of the inputs.
//!
//! The scratch copy takes its paths, modes and links from git's index. A file that is not on disk is read from git.
//! Fields that differ between two renders of the same input are ignored.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

use serde_json::Value;
use tempfile::TempDir;

mod approximate;
pub(super) mod archive;
pub(crate) mod build;
pub(crate) mod capabilities;
mod chart;
mod confine;
mod download;
pub(crate) mod helm;
mod inflate;
mod owner_fields;
pub(crate) mod schema;
pub(crate) mod set_flag;
mod stored;
pub(crate) mod template_keys;
pub(crate) mod tool;
mod unpack;
pub(crate) mod variants;

use self::approximate::approximate;
use self::build::{Build, ChartSource, Inputs, Manifests, plugin_reason};
use self::confine::Obstacle;
use self::schema::CheckedValues;
use self::tool::{SCHEMA_MISMATCH, ToolError, Tools};
use self::unpack::Unpacked;
use self::variants::{Effect, Variant, Variants};
use super::files::{Files, Snapshot, folder, is_kustomization};
use super::json::{items, string};
use super::memo::Memo;
use crate::manifest::path::json_documents;

/// The result of a build.
#[derive(Clone, Debug, Default)]
pub struct Output {
    pub objects: Vec<Value>,
    /// Why `objects` is incomplete or only an approximation.
    pub incomplete_reason: Option<String>,
    /// Nothing is missing but the Argo CD plugin, which is never run.
    pub lacks_only_plugin: bool,
    /// The render has failed, because the chart's schema rejects the values.
    pub is_schema_mismatch: bool,
    /// A timeout, or a renderer failure that the input is not known to cause.
    transient_failure: Option<String>,
    /// Set if it is predicted.
    variant: Option<Variant>,
}

impl Output {
    pub fn complete(objects: Vec<Value>) -> Self {
        Self { objects, ..Self::default() }
    }

    fn unavailable(reason: String) -> Self {
        Self { incomplete_reason: Some(reason), ..Self::default() }
    }

    fn failed(error: &ToolError) -> Self {
        let is_schema_mismatch = matches!(error, ToolError::InvalidInput(_, SCHEMA_MISMATCH));
        Self { is_schema_mismatch, transient_failure: error.transient_reason(), ..Self::unavailable(error.to_string()) }
    }
}

/// A hash of a build, its release and the edits to its inputs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RenderKey(u64);

#[derive(Clone, Debug)]
enum Cached {
    Rendered(Arc<Output>),
    Predicted { variants: Arc<Variants>, effect: Arc<Effect> },
}

#[derive(Debug)]
pub struct Renderer {
    pub(super) tools: Tools,
    scratch: TempDir,
    /// The cached inputs of each build.
    inputs: Memo<u64, Arc<Inputs>>,
    outputs: Memo<RenderKey, Cached>,
    /// The number of outputs that were rendered ahead, and are yet to be used.
    reserved: AtomicUsize,
    /// The charts in the scratch directory, by a hash of their source and the edits to their files.
    charts: Memo<u64, Result<Arc<Unpacked>, Output>>,
    schema_checks: Memo<ChartSource, CheckedValues>,
    /// The output of each entry of `helmCharts`, by its build and its flags. A patch does not change it.
    inflated: Memo<(RenderKey, Vec<&'static str>), Result<String, Output>>,
    /// See `take_transient_failure`.
    transient_failures: Mutex<HashMap<ThreadId, String>>,
}

impl Renderer {
    pub fn new(tools: Tools) -> io::Result<Self> {
        Ok(Self {
            tools,
            scratch: private_directory()?,
            inputs: Memo::default(),
            outputs: Memo::default(),
            reserved: AtomicUsize::new(0),
            charts: Memo::default(),
            schema_checks: Memo::default(),
            inflated: Memo::default(),
            transient_failures: Mutex::default(),
        })
    }

    /// The number of times that kubectl or helm has rendered.
    pub fn runs(&self) -> usize {
        self.tools.runs.load(Ordering::Relaxed)
    }

    pub(crate) fn inputs(&self, files: &Files, build: &Build) -> Arc<Inputs> {
        let key = match build {
            Build::Helm(helm) => hash_of((&helm.chart, &helm.files, &helm.helmfile)),
            other => hash_of(other),
        };
        self.inputs.get_or_compute(key, || Arc::new(Inputs::of(files, build)))
    }

    /// The inputs in order, followed by the patches and values files that the snapshot's edits create for the build.
    pub(crate) fn input_files(&self, snapshot: Snapshot<'_>, build: &Build) -> Vec<String> {
        let inputs = self.inputs(snapshot.files, build);
        let new_inputs = snapshot.edits.keys().filter(|file| is_new_input(snapshot.files, build, &inputs, file));
        inputs.ordered.iter().chain(new_inputs).cloned().collect()
    }

    /// Renders a build. `release`: the installed Helm release, if it is readable.
    pub fn render(&self, snapshot: Snapshot<'_>, build: &Build, release: Option<&Value>) -> Arc<Output> {
        let render = || Cached::Rendered(Arc::new(self.render_uncached(snapshot, build, release)));
        let output = match self.outputs.get_or_compute(self.key(snapshot, build, release), render) {
            Cached::Rendered(output) => output,
            Cached::Predicted { variants, effect } => variants.with(&effect),
        };
        if let Some(reason) = &output.transient_failure {
            self.transient_failures().insert(thread::current().id(), reason.clone());
        }
        output
    }

    pub(crate) fn key(&self, snapshot: Snapshot<'_>, build: &Build, release: Option<&Value>) -> RenderKey {
        let mut hasher = DefaultHasher::new();
        (build, release).hash(&mut hasher);
        let inputs = self.inputs(snapshot.files, build);
        for (file, text) in snapshot.edits {
            if inputs.files.contains(file) || is_new_input(snapshot.files, build, &inputs, file) {
                (file, text).hash(&mut hasher);
            }
        }
        RenderKey(hasher.finish())
    }

    /// Caches an output that another render has proved.
    pub(crate) fn remember(&self, key: RenderKey, variants: Arc<Variants>, effect: Arc<Effect>) {
        self.outputs.get_or_compute(key, || Cached::Predicted { variants, effect });
    }

    pub(crate) fn forget(&self, key: RenderKey) {
        self.outputs.remove(&key);
    }

    /// The last transient failure among the outputs that `render` has returned to this thread since the previous call.
    pub(crate) fn take_transient_failure(&self) -> Option<String> {
        self.transient_failures().remove(&thread::current().id())
    }

    fn transient_failures(&self) -> MutexGuard<'_, HashMap<ThreadId, String>> {
        self.transient_failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Clears the output cache if it is too large. Outputs of trial edits accumulate over many workloads.
    pub(crate) fn trim_cache(&self) {
        const MAX_CACHED: usize = 128;
        if self.outputs.len() > MAX_CACHED + self.reserved.load(Ordering::Relaxed) {
            self.clear_cache();
        }
    }

    fn clear_cache(&self) {
        self.outputs.clear();
        self.charts.clear();
        self.reserved.store(0, Ordering::Relaxed);
    }

    /// Keeps what `render_ahead` caches, in place of what an earlier call has kept.
    pub(crate) fn reserving(&self, render_ahead: impl FnOnce()) {
        self.reserved.store(0, Ordering::Relaxed);
        self.outputs.retain(|cached| matches!(cached, Cached::Rendered(_)));
        self.trim_cache();
        render_ahead();
        self.reserved.store(self.outputs.len(), Ordering::Relaxed);
    }

    /// Repeats the render that gave `first`, to reveal random fields. Returns `first` if only one of the two fails.
    pub(crate) fn render_again(
        &self,
        snapshot: Snapshot<'_>,
        build: &Build,
        release: Option<&Value>,
        first: &Output,
    ) -> Output {
        self.inflated.clear();
        let second = self.render_uncached(snapshot, build, release);
        if second.incomplete_reason == first.incomplete_reason { second } else { first.clone() }
    }

    pub(crate) fn render_uncached(&self, snapshot: Snapshot<'_>, build: &Build, release: Option<&Value>) -> Output {
        match build {
            Build::Manifests(manifests) => {
                let mut output = self.render_manifests(snapshot, build, manifests);
                output.objects.iter_mut().for_each(|object| owner_fields::post_build(object, manifests));
                if manifests.has_plugin {
                    output.lacks_only_plugin = output.incomplete_reason.is_none();
                    output.incomplete_reason.get_or_insert_with(|| plugin_reason(&manifests.path));
                }
                output
            }
            Build::Helm(helm) => self.helm_template(snapshot, helm, release),
            Build::Unsupported(reason) => Output::unavailable(reason.clone()),
        }
    }

    fn render_manifests(&self, snapshot: Snapshot<'_>, build: &Build, manifests: &Manifests) -> Output {
        if !manifests.needs_kustomize() {
            let documents = manifests.entries.iter().flat_map(|file| snapshot.documents(file));
            return Output::complete(objects(documents));
        }
        let files = self.input_files(snapshot, build);
        let merged = owner_fields::merge(snapshot, manifests);
        let snapshot = merged.as_ref().map_or(snapshot, |merged| Snapshot { edits: &merged.edits, ..snapshot });
        let manifests = merged.as_ref().map_or(manifests, |merged| &merged.manifests);

        let incomplete = match confine::obstacle(snapshot, manifests, &self.tools) {
            Some(Obstacle::Unreadable(reason)) => return Output::unavailable(reason),
            Some(Obstacle::Incomplete(reason)) => Output::unavailable(reason),
            None => match self.inflate_and_build(snapshot, build, manifests, files) {
                Ok(objects) => return Output::complete(objects),
                Err(output) => output,
            },
        };
        Output { objects: approximate(snapshot, manifests), ..incomplete }
    }

    fn inflate_and_build(
        &self,
        snapshot: Snapshot<'_>,
        build: &Build,
        manifests: &Manifests,
        mut files: Vec<String>,
    ) -> Result<Vec<Value>, Output> {
        let inflated = self.inflate(snapshot, manifests, &self.inputs(snapshot.files, build).kustomizations)?;
        files.extend(inflated.keys().cloned());
        let edits =
            if inflated.is_empty() { None } else { Some(snapshot.edits.clone().into_iter().chain(inflated).collect()) };

        let snapshot = Snapshot { edits: edits.as_ref().unwrap_or(snapshot.edits), ..snapshot };
        let text = self.kustomize(snapshot, manifests, &files).map_err(|error| Output::failed(&error))?;
        let mut objects = objects(json_documents(&text));
        objects.iter_mut().for_each(inflate::remove_annotation);
        Ok(objects)
    }

    fn kustomize(&self, snapshot: Snapshot<'_>, manifests: &Manifests, files: &[String]) -> Result<String, ToolError> {
        let directory = self.prepare_scratch(snapshot, files)?;
        let path = |file: &String| format!("../repo/{}", if is_kustomization(file) { folder(file) } else { file });
        // For a directory without a kustomization, Flux generates one like this.
        let mut wrapper = Value::Object(manifests.overlay.clone());
        wrapper["resources"] = manifests.entries.iter().map(path).collect();
        wrapper["components"] = manifests.components.iter().map(path).collect();
        write(&directory.path().join("owner/kustomization.yaml"), wrapper.to_string().as_bytes())?;
        // As in Flux, files outside a kustomization's directory may be loaded. Plugins, exec functions and
        // --enable-helm stay off.
        self.tools.kubectl(directory.path(), &["kustomize", "owner", "--load-restrictor=LoadRestrictionsNone"])
    }

    /// Counts a render and creates its scratch directory, with a copy of `files` in `repo/`.
    fn prepare_scratch(&self, snapshot: Snapshot<'_>, files: &[String]) -> io::Result<TempDir> {
        self.tools.runs.fetch_add(1, Ordering::Relaxed);
        let directory = tempfile::tempdir_in(self.scratch.path())?;
        for file in files {
            copy(snapshot, file, &directory.path().join("repo").join(file))?;
        }
        Ok(directory)
    }
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Whether an edit creates this file as a patch or as values of the build.
fn is_new_input(files: &Files, build: &Build, inputs: &Inputs, file: &String) -> bool {
    !files.has(file)
        && match build {
            Build::Helm(helm) => helm.files.contains(file),
            _ => files.kustomization(folder(file)).is_some_and(|beside| inputs.files.contains(&beside)),
        }
}

/// A scratch directory. It may hold the values of a Helm release or a private chart, which can be secret.
pub(super) fn private_directory() -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder.prefix("kapr-render-").tempdir()
}

/// Copies a file or directory, replacing a symbolic link with the contents of its target.
fn copy(snapshot: Snapshot<'_>, file: &str, to: &Path) -> io::Result<()> {
    let files = snapshot.files;
    let file = files.resolve(file);
    if let Some(text) = snapshot.edits.get(file) {
        return write(to, text.as_bytes());
    }
    if files.has(file) {
        // A resolved path that is still a link is part of a cycle.
        return if files.link_target(file).is_some() { Ok(()) } else { write(to, &files.contents(file)?) };
    }
    // Links in a linked directory are skipped: they could form a cycle.
    let mut below = files.under(file).filter(|inner| files.link_target(inner).is_none());
    below.try_for_each(|inner| copy(snapshot, inner, &to.join(inner[file.len()..].trim_start_matches('/'))))
}

fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::write(path, contents)
}

/// The Kubernetes objects among some documents, with lists flattened.
pub(crate) fn objects(documents: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let flatten = |document: Value| match string(&document["kind"]) {
        "" => Vec::new(),
        kind if kind.ends_with("List") && document["items"].is_array() => items(&document["items"]).to_vec(),
        _ => vec![document],
    };
    documents.into_iter().flat_map(flatten).filter(|object| object["metadata"].is_object()).collect()
}
