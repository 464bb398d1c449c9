//! The description of one render, and the files that it reads.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::capabilities::Capabilities;
use super::inflate::local_charts;
use super::set_flag;
use crate::manifest::path::json_documents;
use crate::manifest::references::{self, Reference, Role};
use crate::repository::files::{Edits, Files, Snapshot, base_name, child, folder, is_kustomization, is_yaml, join};
use crate::repository::json::{self, items, string};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::large_enum_variant, reason = "a repository has few builds, and many are of Helm")]
pub enum Build {
    Manifests(Manifests),
    Helm(HelmBuild),
    /// A source that kapr does not render, with the reason.
    Unsupported(String),
}

/// Plain manifests and kustomizations.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Manifests {
    /// The file or directory that is deployed.
    pub path: String,
    /// The manifest files and kustomization files that are deployed from `path`.
    pub entries: Vec<String>,
    /// Kustomization fields that the Argo CD Application or Flux Kustomization adds, such as `patches`.
    pub overlay: Map<String, Value>,
    /// Components that the Argo CD Application or Flux Kustomization adds, as kustomization files.
    pub components: Vec<String>,
    /// Components that the owner requires, and that are not in the work tree.
    pub missing_components: Vec<String>,
    /// Jsonnet files that the owner deploys beside the `entries`.
    pub jsonnet: Vec<String>,
    /// Overrides the namespace of every object.
    pub namespace: Option<String>,
    /// Flux's post-build substitutions.
    pub variables: BTreeMap<String, String>,
    /// Nothing else can define a variable, so its default applies.
    pub uses_defaults: bool,
    /// An Argo CD plugin renders the directory. It is never run, so the output is an approximation.
    pub has_plugin: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct HelmBuild {
    pub chart: ChartSource,
    /// What the owner calls a chart whose source is unknown: its name and version, or a reference.
    pub unknown_chart: Option<String>,
    pub release_name: String,
    pub namespace: String,
    /// Some values come from outside the repository. The values of the installed release stand in for them.
    pub uses_release_values: bool,
    /// Values files, lowest precedence first. They need not exist, and some may be external: see `is_external`.
    pub files: Vec<String>,
    /// The values files that come with a chart from outside the work tree, lowest precedence first.
    pub chart_files: Vec<ChartValuesFile>,
    /// Inline values, which override the files.
    pub values: Value,
    /// `--set` values, which override everything.
    pub parameters: BTreeMap<String, Value>,
    /// The names of the `--set-file` values whose files are not in the work tree.
    pub unread_parameters: Vec<String>,
    /// Those that the owner passes in place of the cluster's.
    pub capabilities: Capabilities,
    /// The values are not validated against the chart's schema.
    pub skips_schema: bool,
    /// Set for a Helmfile release, whose layers are merged into `values`.
    pub helmfile: Option<HelmfileRelease>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HelmfileEnvironment {
    /// The outermost helmfile.
    pub root: String,
    pub name: String,
    /// What an unknown part of a path stands for, as in `values/{{ env "STAGE" }}.yaml`.
    pub variable: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct HelmfileRelease {
    pub environment: HelmfileEnvironment,
    /// The position among the releases of the environment.
    pub index: usize,
    /// The files that its values come from.
    pub inputs: BTreeSet<String>,
    /// Why some of its values are not known.
    pub unknown_reason: Option<String>,
    /// None of those is about resources, so the installed release can stand in for them.
    pub knows_resources: bool,
}

impl HelmfileEnvironment {
    pub(crate) fn label(&self, release: &str) -> String {
        let variable = self.variable.as_ref().map_or_else(String::new, |value| format!(" for {value}"));
        format!("release {release} in environment {}{variable} ({})", self.name, self.root)
    }
}

/// The characters that make the path of a values file a pattern.
pub(crate) const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Why the render of a directory with a plugin is missing or incomplete.
pub(crate) fn plugin_reason(path: &str) -> String {
    format!("{} is rendered by an Argo CD plugin", if path.is_empty() { "." } else { path })
}

/// Whether a values file is a URL, or depends on another repository or an unknown variable.
fn is_external(file: &str) -> bool {
    file.contains("://") || file.contains('$')
}

fn outside_repository(kind: &str, name: &str) -> String {
    match name.split_once("://") {
        Some((scheme, _)) => format!("a {kind} comes from {scheme}://, which kapr does not read"),
        None if name.contains(['?', '@']) => format!("a {kind} comes from a URL, which kapr does not read"),
        None => format!("the {kind} {name} is not in this repository"),
    }
}

impl Manifests {
    fn unread_reason(&self) -> Option<String> {
        if let Some(component) = self.missing_components.first() {
            return Some(outside_repository("component", component));
        }
        Some(format!("kapr does not run the Jsonnet of {}", self.jsonnet.first()?))
    }
}

impl HelmBuild {
    fn unread_reason(&self) -> Option<String> {
        if let Some(file) = self.files.iter().rfind(|file| is_external(file)) {
            return Some(outside_repository("values file", file));
        }
        if let Some(pattern) = self.chart_files.iter().find(|file| file.path.contains(WILDCARDS)) {
            return Some(format!("kapr does not expand {} inside a downloaded chart", pattern.path));
        }
        Some(outside_repository("file of the parameter", self.unread_parameters.first()?))
    }

    /// Whether both have the same chart, and take the same values files from it.
    pub(crate) fn has_chart_of(&self, other: &Self) -> bool {
        self.chart == other.chart && self.unknown_chart == other.unknown_chart && self.chart_files == other.chart_files
    }

    /// The inline values with the parameters set.
    pub(crate) fn inline_values(&self) -> Value {
        let mut values = Value::Object(self.values.as_object().cloned().unwrap_or_default());
        self.parameters.iter().for_each(|(path, value)| json::set(&mut values, &set_flag::path(path), value.clone()));
        values
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum ChartSource {
    /// A directory in the work tree.
    Local(String),
    Remote {
        repository: String,
        name: String,
        version: String,
    },
    Git(GitChart),
    #[default]
    Unknown,
}

/// A chart in another git repository.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct GitChart {
    /// It may contain credentials.
    pub url: String,
    pub revision: String,
    pub path: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ChartValuesFile {
    /// Relative to the chart's directory or, for a [`GitChart`], to the root of its repository.
    pub path: String,
    /// The number of the build's own `files` that it overrides.
    pub position: usize,
}

impl Manifests {
    pub(crate) fn needs_kustomize(&self) -> bool {
        !self.overlay.is_empty() || self.entries.iter().chain(&self.components).any(|file| is_kustomization(file))
    }
}

impl Build {
    /// A single manifest file or kustomization file.
    pub(crate) fn of_file(file: &str) -> Self {
        let path = if is_kustomization(file) { folder(file) } else { file }.to_owned();
        Self::Manifests(Manifests { path, entries: vec![file.to_owned()], ..Manifests::default() })
    }

    /// A chart without any values, whose inputs are the chart's own files.
    pub(crate) fn of_chart(chart: ChartSource) -> Self {
        Self::Helm(HelmBuild { chart, ..HelmBuild::default() })
    }

    pub(crate) fn helmfile(&self) -> Option<&HelmfileRelease> {
        if let Self::Helm(helm) = self { helm.helmfile.as_ref() } else { None }
    }

    /// Names an input that the owner reads and a render leaves out. A URL is not shown, as it may contain credentials.
    pub(crate) fn unread_reason(&self) -> Option<String> {
        match self {
            Self::Manifests(manifests) => manifests.unread_reason(),
            Self::Helm(helm) => helm.unread_reason(),
            Self::Unsupported(_) => None,
        }
    }

    /// A short name for messages.
    pub fn label(&self) -> String {
        match self {
            Self::Manifests(Manifests { entries, .. }) if entries.len() == 1 => entries[0].clone(),
            Self::Manifests(Manifests { path, .. }) => format!("{}/", if path.is_empty() { "." } else { path }),
            Self::Helm(HelmBuild { helmfile: Some(id), release_name, .. }) => id.environment.label(release_name),
            Self::Helm(helm) => match (helm.files.iter().rfind(|file| !is_external(file)), &helm.chart) {
                (Some(file), _) => file.clone(),
                (None, ChartSource::Local(directory)) => child(directory, "Chart.yaml"),
                (None, _) => format!("Helm release {}", helm.release_name),
            },
            Self::Unsupported(reason) => reason.clone(),
        }
    }
}

/// The files that a build reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inputs {
    /// Bases come before the kustomizations that include them.
    pub ordered: Vec<String>,
    /// The same files, for lookups.
    pub files: BTreeSet<String>,
    /// The kustomization files that are built, as opposed to only being the target of a link.
    pub kustomizations: BTreeSet<String>,
    /// A kustomization has a remote base or file, or a chart, so no manifest shows all of its objects.
    pub has_unlisted_objects: bool,
    /// A kustomization does more than list resources and set a namespace.
    pub has_transformers: bool,
}

impl Inputs {
    pub(crate) fn of(files: &Files, build: &Build) -> Self {
        let mut inputs = Self::default();
        match build {
            Build::Manifests(manifests) => {
                inputs.has_transformers = !manifests.overlay.is_empty();
                manifests.entries.iter().chain(&manifests.components).for_each(|file| inputs.add_entry(files, file));
                for patch in references::of_kustomization(&Value::Object(manifests.overlay.clone())) {
                    inputs.add_reference(files, &manifests.path, &patch);
                }
            }
            Build::Helm(helm) => {
                if let ChartSource::Local(directory) = &helm.chart {
                    inputs.add_chart(files, directory);
                }
                let layers = helm.helmfile.iter().flat_map(|id| &id.inputs);
                helm.files.iter().chain(layers).for_each(|file| inputs.add(files, file));
            }
            Build::Unsupported(_) => {}
        }
        inputs
    }

    /// Adds a file and, for a symbolic link, its target.
    fn add(&mut self, files: &Files, file: &str) {
        if files.has(file) && self.files.insert(file.to_owned()) {
            self.ordered.push(file.to_owned());
            if let Some(target) = files.link_target(file) {
                self.add(files, target);
                files.under(target).for_each(|file| self.add(files, file));
            }
        }
    }

    /// Adds a manifest, or a kustomization with everything that it reads.
    fn add_entry(&mut self, files: &Files, file: &str) {
        if !is_kustomization(file) {
            return self.add(files, file);
        }
        if !self.kustomizations.insert(file.to_owned()) {
            return;
        }
        let is_new = self.files.insert(file.to_owned());
        if let Some(target) = files.link_target(file) {
            self.add(files, target);
        }
        let text = files.text(file).unwrap_or_default();
        self.has_transformers |= ["patches", "replacements", "transformers", "namePrefix", "nameSuffix"]
            .iter()
            .any(|field| text.contains(field));
        for document in &json_documents(text) {
            for reference in references::of_kustomization(document) {
                self.add_reference(files, folder(file), &reference);
            }
            self.has_unlisted_objects |= !items(&document["helmCharts"]).is_empty();
            for chart in local_charts(files, file, document) {
                self.add_chart(files, &chart);
            }
        }
        self.ordered.extend(is_new.then(|| file.to_owned()));
    }

    /// Adds what a kustomization in `directory` refers to.
    fn add_reference(&mut self, files: &Files, directory: &str, reference: &Reference) {
        self.has_unlisted_objects |= reference.is_url();
        let Some(path) = &join(directory, &reference.target) else { return };
        if let Some(base) = files.kustomization(path)
            && reference.may_be_directory()
        {
            self.add_entry(files, &base);
            // `add` includes the whole directory if `path` is a link. Do the same if a parent directory is one.
            let is_below_link = files.link_target(path).is_none() && files.canonical(path) != *path;
            if is_below_link {
                files.under(path).for_each(|file| self.add(files, file));
            }
        }
        self.add(files, path);
        if reference.role == Role::Plugin {
            for inner in plugin_references(files, path, &mut BTreeSet::new()) {
                self.add_reference(files, directory, &inner);
            }
        }
    }

    fn add_chart(&mut self, files: &Files, directory: &str) {
        if self.files.contains(&child(directory, "Chart.yaml")) {
            return;
        }
        // Values files for environments are read only if a build names them.
        let variants = values_variants(files, directory);
        for file in files.under(directory).filter(|file| !variants.contains(file) && !files.is_chart_testing_link(file))
        {
            self.add(files, file);
        }
        for dependency in dependencies(files, directory) {
            if let ChartSource::Local(path) = dependency.source {
                self.add_chart(files, &path);
            }
        }
    }
}

/// What the plugins refer to that a file or base configures.
fn plugin_references(files: &Files, path: &str, visited: &mut BTreeSet<String>) -> Vec<Reference> {
    let snapshot = Snapshot { files, edits: &Edits::new() };
    let Some(base) = files.kustomization(path) else {
        return snapshot.documents(path).iter().flat_map(references::of_plugin).collect();
    };
    if !visited.insert(base.clone()) {
        return Vec::new();
    }
    let documents = snapshot.documents(&base);
    let resources = documents.iter().flat_map(references::of_kustomization).filter(|one| one.role == Role::Resource);
    resources
        .filter_map(|one| join(folder(&base), &one.target))
        .flat_map(|path| plugin_references(files, &path, visited))
        .collect()
}

/// The values files beside a chart's `values.yaml`, such as `values-prod.yaml`.
pub(crate) fn values_variants<'a>(files: &'a Files, chart: &str) -> Vec<&'a str> {
    let is_variant = |file: &&str| {
        let name = base_name(file);
        let is_default = ["values.yaml", "values.schema.json"].contains(&name);
        folder(file) == chart && name.contains("values") && is_yaml(name) && !is_default
    };
    files.under(chart).filter(is_variant).collect()
}

pub(crate) struct Dependency {
    pub name: String,
    pub source: ChartSource,
    /// One version, or a range.
    version: String,
}

impl Dependency {
    /// For its stub. Helm drops an aliased dependency outside its range.
    pub(crate) fn lowest_version(&self) -> String {
        let first =
            self.version.trim_start_matches(['^', '~', '>', '=', ' ']).split([' ', ',']).next().unwrap_or_default();
        if first.is_empty() { "0.0.0".to_owned() } else { first.replace(".x", ".0").replace('*', "0") }
    }

    /// Whether the file is an archive of this local subchart in an older version than the `chart` asks for. `helm dependency
    /// update` replaces it.
    pub(crate) fn outdates(&self, chart: &str, file: &str) -> bool {
        let numbers = |version: &str| {
            let release = version.trim_start_matches('v').split(['-', '+']).next()?;
            release.split('.').map(|number| number.parse::<u64>().ok()).collect::<Option<Vec<_>>>()
        };
        let packaged = file.strip_prefix(&child(chart, &format!("charts/{}-", self.name)));
        let packaged = packaged.and_then(|rest| numbers(rest.strip_suffix(".tgz")?));

        let versions = packaged.zip(numbers(&self.lowest_version()));
        matches!(self.source, ChartSource::Local(_)) && versions.is_some_and(|(packaged, lowest)| packaged < lowest)
    }
}

pub(crate) fn dependencies(files: &Files, chart: &str) -> Vec<Dependency> {
    let texts = ["Chart.yaml", "requirements.yaml"].into_iter().filter_map(|name| files.text(&child(chart, name)));
    let documents = texts.flat_map(json_documents).collect::<Vec<_>>();
    let dependency = |entry: &Value| {
        let (name, repository) = (string(&entry["name"]).to_owned(), string(&entry["repository"]));
        let local = match repository.strip_prefix("file://") {
            Some(path) => join(chart, path),
            None => Some(child(chart, &format!("charts/{name}"))),
        };
        let version = string(&entry["version"]).to_owned();
        let remote =
            || ChartSource::Remote { repository: repository.to_owned(), name: name.clone(), version: version.clone() };
        let source = local.filter(|path| files.is_chart(files.resolve(path))).map_or_else(remote, ChartSource::Local);
        Dependency { name, source, version }
    };
    documents.iter().flat_map(|document| items(&document["dependencies"])).map(dependency).collect()
}
