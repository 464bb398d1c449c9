//! The tracked files of a work tree, and pending edits on top of them. Paths are relative to the root, with `/`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;

use super::discovery::helmfile::ReadHelmfiles;
use super::git::git_in;
use super::git_tree::{self, Blob, Tree};
use super::memo::Memo;
use super::revisions::Revisions;
use crate::manifest::gotmpl;
use crate::manifest::kustomization::NAMES;
use crate::manifest::path::json_documents;
use crate::repository::config::RepositoryConfig;
use crate::repository::error::PlacementError;
use crate::repository::other_manifests::OtherManifests;

/// New file contents, by path. A file that becomes empty is deleted.
pub type Edits = BTreeMap<String, String>;

/// The longest chain of symbolic links that is followed, as on Linux.
const MAX_LINKS: usize = 40;

/// The most linked directories in one path. Links can form a cycle.
const MAX_LINKED_DIRECTORIES: usize = 3;

#[derive(Debug, Default)]
pub struct Files {
    root: PathBuf,
    /// The paths of the tracked files and symbolic links.
    names: BTreeSet<String>,
    other_manifests: OtherManifests,
    /// The contents of the files that are parsed.
    texts: BTreeMap<String, String>,
    /// The final target of each path in `aliases`, and of each symbolic link that stays inside the work tree.
    links: BTreeMap<String, String>,
    /// The paths that reach a tracked file through a linked directory.
    aliases: BTreeSet<String>,
    /// The files that are read from git, because the work tree has other contents or none.
    blobs: BTreeMap<String, Blob>,
    /// The directories of the submodules. Their files are rendered, but neither searched nor edited.
    submodules: BTreeSet<String>,
    /// The documents of those `texts` that have been read.
    parsed: Memo<String, Arc<[Value]>>,
    /// Those of the latest edited texts, by text.
    parsed_edits: Memo<String, Arc<[Value]>>,
    pub(super) helmfiles: ReadHelmfiles,
    /// Each version of `.kapr.yaml`, by its text.
    pub(super) configs: Memo<String, Result<RepositoryConfig, PlacementError>>,
    creatable: Memo<String, bool>,
    pub(super) revisions: Revisions,
}

impl Files {
    /// Reads a directory without git, for tests and benchmarks.
    pub fn read(root: &Path, names: BTreeSet<String>) -> Self {
        let mut files = Self { root: root.to_owned(), ..Self::default() };
        for name in names {
            files.add_from_work_tree(name);
        }
        files.with_links_resolved()
    }

    /// Paths, modes and links are git's. The work tree at `root` supplies the contents that it has.
    pub(crate) fn of_tree(root: &Path, tree: Tree) -> std::io::Result<Self> {
        let revisions = Revisions::new(root, tree.commit, tree.default_branch);
        let mut files = Self {
            root: root.to_owned(),
            revisions,
            submodules: tree.submodules,
            other_manifests: tree.other_manifests,
            ..Self::default()
        };
        for (name, blob) in tree.blobs {
            // A sparse checkout lacks files, and `core.symlinks=false` makes a link a file.
            let has_mode = |found: std::fs::Metadata| if blob.is_link { found.is_symlink() } else { found.is_file() };
            if !tree.differing.contains(&name) && root.join(&name).symlink_metadata().is_ok_and(has_mode) {
                files.add_from_work_tree(name);
            } else if blob.is_link {
                let target = blob.read(root, &name)?;
                files.add_link(name, Path::new(&*String::from_utf8_lossy(&target)));
            } else {
                files.names.insert(name.clone());
                files.blobs.insert(name, blob);
            }
        }
        let yaml =
            files.blobs.iter().filter(|(name, _)| files.is_manifest(name)).map(|(name, blob)| (name.as_str(), blob));
        for (name, contents) in git_tree::read_all(git_in(root), root, &yaml.collect())? {
            files.texts.extend(String::from_utf8(contents).ok().map(|text| (name, text)));
        }
        Ok(files.with_links_resolved())
    }

    /// Whether a file is parsed as YAML.
    pub(crate) fn is_manifest(&self, name: &str) -> bool {
        self.other_manifests.parses(name)
    }

    /// Stops parsing the files that are parsed only because they have changed, unless they are `wanted`.
    pub(super) fn retain_changed_manifests(&mut self, is_wanted: impl Fn(&str) -> bool) {
        let OtherManifests { named, changed } = &mut self.other_manifests;
        for file in changed.extract_if(.., |file| !named.contains(file) && !is_wanted(file)) {
            self.texts.remove(&file);
        }
    }

    /// The outermost submodule that contains a file, or the target of a link.
    pub(crate) fn submodule_of(&self, file: &str) -> Option<&str> {
        ancestors(self.resolve(file)).filter_map(|directory| self.submodules.get(directory)).last().map(String::as_str)
    }

    fn add_from_work_tree(&mut self, name: String) {
        let path = self.root.join(&name);
        let Ok(metadata) = path.symlink_metadata() else { return };
        if let Some(target) = metadata.is_symlink().then(|| path.read_link().ok()).flatten() {
            self.add_link(name, &target);
        } else if metadata.is_file() {
            // A submodule is listed as a directory.
            if self.is_manifest(&name) {
                self.texts.extend(std::fs::read_to_string(&path).ok().map(|text| (name.clone(), text)));
            }
            self.names.insert(name);
        }
    }

    /// Ignores a link that leaves the work tree.
    fn add_link(&mut self, name: String, target: &Path) {
        if target.is_relative()
            && let Some(target) = join(folder(&name), &target.to_string_lossy())
        {
            self.links.insert(name.clone(), target);
            self.names.insert(name);
        }
    }

    fn with_links_resolved(self) -> Self {
        let mut files = self;
        files.links = files.links.keys().map(|link| (link.clone(), files.canonical(link))).collect();
        let mut aliases = BTreeMap::new();
        for (link, target) in &files.links {
            files.collect_aliases(link, target, 1, &mut aliases);
        }
        files.aliases = aliases.keys().cloned().collect();
        files.links.extend(aliases);
        files
    }

    /// The contents of any tracked file, before any edit.
    pub fn contents(&self, name: &str) -> std::io::Result<Vec<u8>> {
        // A deploy command may have switched the work tree to another branch since.
        if let Some(text) = self.texts.get(name) {
            return Ok(text.clone().into());
        }
        self.blobs.get(name).map_or_else(|| std::fs::read(self.root.join(name)), |blob| blob.read(&self.root, name))
    }

    /// Adds the path through `link` of each file below the directory `target`, with the file that it resolves to.
    fn collect_aliases(&self, link: &str, target: &str, depth: usize, aliases: &mut BTreeMap<String, String>) {
        let prefix = child(target, "");
        for file in self.under(target) {
            let alias = child(link, &file[prefix.len()..]);
            // A link to one of its own ancestors is a cycle.
            let is_followed = |inner: &&str| depth < MAX_LINKED_DIRECTORIES && !file.starts_with(&child(inner, ""));
            if let Some(inner) = self.link_target(file).filter(is_followed) {
                self.collect_aliases(&alias, inner, depth + 1, aliases);
            }
            aliases.insert(alias, self.resolve(file).to_owned());
        }
    }

    /// The path of a file or directory with every symbolic link in it resolved.
    pub fn canonical(&self, path: &str) -> String {
        let mut path = path.to_owned();
        for _ in 0..MAX_LINKS {
            let mut ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
            let Some((end, target)) = ends.find_map(|end| Some((end, self.link_target(&path[..end])?))) else { break };
            path = join(target, &path[end..]).unwrap_or_default();
        }
        path
    }

    pub fn has(&self, name: &str) -> bool {
        self.names.contains(name) || self.aliases.contains(name)
    }

    /// Whether a missing values file may be created. One that git ignores may exist on the deploy host, with its secrets.
    pub(crate) fn may_create(&self, name: &str) -> bool {
        let is_for_secrets = ["secret", "private", "credential"]
            .iter()
            .any(|word| base_name(name).contains(word) || base_name(folder(name)).starts_with(word));
        let is_own =
            self.submodule_of(name).is_none() && ancestors(name).all(|path| !self.root.join(path).is_symlink());
        let is_missing = !self.has(name) && self.root.join(name).symlink_metadata().is_err();

        is_missing
            && is_own
            && !is_for_secrets
            && is_yaml(name)
            && self.creatable.get_or_compute(name.to_owned(), || git_tree::would_track(&self.root, name))
    }

    /// The other paths that resolve to a file.
    pub(crate) fn links_to(&self, file: &str) -> Vec<&str> {
        self.links.iter().filter(|(_, target)| *target == file).map(|(link, _)| link.as_str()).collect()
    }

    /// The kustomization files that are symbolic links, with their contents. Paths in the contents are relative to the
    /// link, not to its target.
    pub(crate) fn linked_kustomizations(&self) -> impl Iterator<Item = (&str, &str)> {
        let links = self.links.keys().filter(|link| is_kustomization(link) && self.names.contains(*link));
        links.filter_map(|link| Some((link.as_str(), self.text(link)?)))
    }

    /// The final target, if `name` is a symbolic link or a path through one.
    pub(crate) fn link_target(&self, name: &str) -> Option<&str> {
        self.links.get(name).map(String::as_str)
    }

    /// The file that `name` is or links to.
    pub(crate) fn resolve<'a>(&'a self, name: &'a str) -> &'a str {
        self.link_target(name).unwrap_or(name)
    }

    /// The files below a directory, at any depth. Links to directories below it are not followed.
    pub fn under(&self, directory: &str) -> impl Iterator<Item = &str> + use<'_> {
        let prefix = child(directory, "");
        let is_real_directory = self.names.range(prefix.clone()..).next().is_some_and(|name| name.starts_with(&prefix));
        let names = if is_real_directory { &self.names } else { &self.aliases };
        names.range(prefix.clone()..).map(String::as_str).take_while(move |name| name.starts_with(&prefix))
    }

    /// The YAML and JSON files with their contents before any edit, except those of submodules.
    pub fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = self.texts.iter().filter(|(name, _)| self.submodules.is_empty() || self.submodule_of(name).is_none());
        own.map(|(name, text)| (name.as_str(), text.as_str()))
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(self.resolve(name)).map(String::as_str)
    }

    /// The kustomization file of a directory. Like kustomize, this resolves links in the directory's path.
    pub fn kustomization(&self, directory: &str) -> Option<String> {
        let directory = self.canonical(directory);
        NAMES.iter().map(|name| child(&directory, name)).find(|file| self.has(file))
    }

    pub fn is_chart(&self, directory: &str) -> bool {
        self.has(&child(directory, "Chart.yaml"))
    }

    /// Whether a file is the `values.yaml` of a chart.
    pub(crate) fn is_default_values(&self, file: &str) -> bool {
        self.is_chart(folder(file)) && file == default_values(folder(file))
    }

    /// Whether a file is in the `templates/` directory of a chart.
    pub(crate) fn is_chart_template(&self, file: &str) -> bool {
        file.contains("templates/")
            && self.chart_of(file).is_some_and(|chart| file.starts_with(&child(chart, "templates/")))
    }

    /// Whether a file is a link in a chart's `ci/` directory: an input of chart-testing, and not of any environment.
    pub(crate) fn is_chart_testing_link(&self, file: &str) -> bool {
        self.link_target(file).is_some() && self.chart_of(file).is_some_and(|chart| folder(file) == child(chart, "ci"))
    }

    /// The directory of the innermost chart that contains a file.
    pub(crate) fn chart_of<'a>(&self, file: &'a str) -> Option<&'a str> {
        ancestors(file).chain([""]).find(|directory| self.is_chart(directory))
    }
}

/// The files as they would be after some edits.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot<'a> {
    pub files: &'a Files,
    pub edits: &'a Edits,
}

impl<'a> Snapshot<'a> {
    /// The checked-out files.
    pub(crate) fn unedited(files: &'a Files) -> Self {
        static NO_EDITS: Edits = Edits::new();
        Self { files, edits: &NO_EDITS }
    }

    pub fn has(&self, name: &str) -> bool {
        self.files.has(name) || self.edits.contains_key(name)
    }

    pub fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        let name = self.files.resolve(name);
        let known = self.edits.get(name).map(String::as_str).or_else(|| self.files.text(name));
        let on_disk = || String::from_utf8(self.files.contents(name).ok()?).ok().map(Cow::Owned);
        known.map(Cow::Borrowed).or_else(|| self.files.has(name).then(on_disk).flatten())
    }

    /// The text of a file; empty if it is missing. The actions of a `.gotmpl` file are masked, so that it parses.
    pub(crate) fn masked_text(&self, name: &str) -> Cow<'a, str> {
        let text = self.text(name).unwrap_or_default();
        if is_gotmpl(name) { Cow::Owned(gotmpl::masked(&text)) } else { text }
    }

    pub fn documents(&self, name: &str) -> Vec<Value> {
        self.cached_documents(name).to_vec()
    }

    /// The same without a copy.
    pub(crate) fn cached_documents(&self, name: &str) -> Arc<[Value]> {
        const MAX_EDITED: usize = 16;
        let Files { parsed, parsed_edits, .. } = self.files;
        if !self.edits.contains_key(self.files.resolve(name)) {
            return parsed.get_or_compute(name.to_owned(), || json_documents(&self.masked_text(name)).into());
        }

        let text = self.masked_text(name);
        parsed_edits.limit_to(MAX_EDITED);
        parsed_edits.get_or_compute(text.to_string(), || json_documents(&text).into())
    }

    /// The file as Helm reads a values file.
    pub(crate) fn values(&self, name: &str) -> Value {
        let mut values = Value::Object(serde_json::Map::new());
        super::json::merge_maps(&mut values, &self.cached_documents(name));
        values
    }
}

fn extension(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or_default()
}

/// Whether a file is parsed as YAML, which includes JSON and `.gotmpl` templates.
pub(crate) fn is_yaml(name: &str) -> bool {
    ["yaml", "yml", "json"].contains(&extension(name)) || is_gotmpl(name) || is_kustomization(name)
}

/// Whether a YAML text holds Kubernetes objects, as opposed to Helm values.
pub(crate) fn is_manifest(text: &str) -> bool {
    ["apiVersion:", "kind:", "metadata:"].iter().all(|key| text.lines().any(|line| line.starts_with(key)))
}

pub(crate) fn is_documentation(name: &str) -> bool {
    ["md", "txt"].contains(&extension(name))
}

pub(crate) fn is_gotmpl(name: &str) -> bool {
    extension(name) == "gotmpl"
}

pub(crate) fn is_kustomization(name: &str) -> bool {
    NAMES.contains(&base_name(name))
}

/// The file with a chart's default values.
pub(crate) fn default_values(chart: &str) -> String {
    child(chart, "values.yaml")
}

pub(crate) fn base_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

/// The directory of a file; empty for the root.
pub fn folder(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// The directories that contain a path, innermost first, without the root.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices('/').map(|(end, _)| &path[..end])
}

pub fn child(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

/// Resolves a path relative to `folder`; `None` if it leaves the repository.
pub fn join(folder: &str, path: &str) -> Option<String> {
    let mut components = folder.split('/').filter(|component| !component.is_empty()).collect::<Vec<_>>();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => {
                components.pop()?;
            }
            component => components.push(component),
        }
    }
    Some(components.join("/"))
}
