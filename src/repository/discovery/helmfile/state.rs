//! Reading a helmfile in one environment: its parts, bases, state values and nested helmfiles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use regex::Regex;
use serde_json::{Value, json};

use super::DEFAULT_ENVIRONMENT;
use super::release::{Entry, Layer, Release};
use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::gotmpl::resolve::{Resolved, Scope, resolve};
use crate::manifest::path::{Segment, json_documents};
use crate::repository::files::{Snapshot, folder, join};
use crate::repository::json::{self, items, key, merge_maps, string};
use crate::repository::render::build::{ChartSource, HelmfileEnvironment};

/// Bases and nested helmfiles deeper than this are assumed to be a cycle.
const MAX_DEPTH: usize = 6;

/// The release fields that change the chart's output after Helm.
const POST_PROCESSING: [&str; 4] = ["strategicMergePatches", "jsonPatches", "transformers", "postRenderer"];

/// The top-level keys that kapr reads, or that give no release any values.
const KNOWN_KEYS: &str = "apiVersions bases chart commonLabels defaultInherit environments helmBinary helmDefaults \
    helmfiles hooks kubeContext kubeVersion kustomizeBinary lockFilePath missingFileHandler missingFileHandlerConfig namespace \
    releases repositories templates values";

/// The values that the templates of one helmfile refer to as `.Values`.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// Lowest precedence first.
    pub layers: Vec<Layer>,
    pub values: Value,
    /// The helmfiles, bases and values files that were read.
    pub files: BTreeSet<String>,
    /// Some layer could not be read in full.
    pub has_unknowns: bool,
}

/// One YAML document of a helmfile or base.
struct Part {
    file: String,
    resolved: Arc<Resolved>,
    index: usize,
    document: Value,
}

impl Part {
    /// Names a top-level key of a newer Helmfile that may add values. A number or a boolean cannot.
    fn unknown_key(&self) -> Option<String> {
        let is_known = |name: &str| KNOWN_KEYS.split(' ').any(|known| known == name) || name.starts_with('.');
        let may_add = |value: &Value| value.is_string() || value.is_array() || value.is_object();
        let (name, _) = self.document.as_object()?.iter().find(|(name, value)| !is_known(name) && may_add(value))?;
        Some(format!("kapr does not know the key {name} in {}", self.file))
    }

    /// The items of the list at `path`.
    fn entries(&self, path: &[Segment]) -> Vec<Layer> {
        let entry = |(index, values): (usize, &Value)| Layer {
            file: self.file.clone(),
            path: [&[Segment::Document(self.index)], path, &[Segment::Index(index)]].concat(),
            values: values.clone(),
            resolved: Some(self.resolved.clone()),
        };
        items(json::get(&self.document, path)).iter().enumerate().map(entry).collect()
    }
}

/// A helmfile with its bases.
#[derive(Default)]
struct Helmfile {
    directory: String,
    /// The layers of the top-level `values`, of the environment, and of the parent helmfile.
    layers: [Vec<Layer>; 3],
    state: State,
    parts: Vec<Part>,
}

pub(super) struct Reader<'a> {
    pub snapshot: Snapshot<'a>,
    environment: HelmfileEnvironment,
    pub releases: Vec<Release>,
    pub environment_names: BTreeSet<String>,
    /// The values of an unknown part of a path for which a tracked file exists.
    pub variable_values: BTreeSet<String>,
    pub visited: BTreeSet<String>,
    pub unreadable: BTreeSet<String>,
    /// A template action gives the name of an environment.
    pub has_computed_environment: bool,
    /// A base or an included file was not read, and may declare environments.
    pub has_unread_part: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn read(snapshot: Snapshot<'a>, environment: HelmfileEnvironment) -> Self {
        let (releases, environment_names, variable_values, visited, unreadable) = Default::default();
        let root = environment.root.clone();
        let mut reader = Self {
            snapshot,
            environment,
            releases,
            environment_names,
            variable_values,
            visited,
            unreadable,
            has_computed_environment: false,
            has_unread_part: false,
        };
        reader.read_helmfile(&root, Helmfile::default(), &[]);
        reader
    }

    /// `parents`: the helmfiles that include this one.
    fn read_helmfile(&mut self, file: &str, mut helmfile: Helmfile, parents: &[&str]) {
        folder(file).clone_into(&mut helmfile.directory);
        self.read_parts(file, &mut helmfile, 0);
        let (state, name) = (Arc::new(helmfile.state.clone()), self.environment.name.clone());
        let declared = helmfile.parts.iter().filter_map(|part| part.document["environments"].as_object());
        let declared = declared.flat_map(serde_json::Map::keys).cloned().collect::<BTreeSet<_>>();
        let is_computed = declared.iter().any(|name| name.contains(PLACEHOLDER));
        self.has_computed_environment |= is_computed;
        let has_environment =
            declared.is_empty() || is_computed || declared.contains(&name) || name == DEFAULT_ENVIRONMENT;
        self.environment_names.extend(declared.into_iter().filter(|name| !name.contains(PLACEHOLDER)));
        let parents = [parents, &[file]].concat();
        for part in &helmfile.parts {
            for entry in part.entries(&[key("helmfiles")]).into_iter().filter(|_| parents.len() < MAX_DEPTH) {
                let mut overrides = Helmfile { directory: helmfile.directory.clone(), ..Helmfile::default() };
                overrides.layers[2].clone_from(&helmfile.layers[2]);
                overrides.state = helmfile.state.clone();
                self.add_state(&mut overrides, 2, part.entries(&[&entry.path[1..], &[key("values")]].concat()));
                let path = entry.values.as_str().unwrap_or_else(|| string(&entry.values["path"]));
                for nested in self.files(&helmfile.directory, path) {
                    let (layers, state) = (overrides.layers.clone(), overrides.state.clone());
                    if !parents.contains(&nested.as_str()) {
                        self.read_helmfile(&nested, Helmfile { layers, state, ..Helmfile::default() }, &parents);
                    }
                }
            }
            for entry in part.entries(&[key("releases")]).iter().filter(|_| has_environment) {
                let release = self.release(&helmfile, &state, part, entry);
                self.releases.extend(release);
            }
        }
    }

    /// Each part is a template of its own, and can refer to the values of the parts before it.
    fn read_parts(&mut self, file: &str, helmfile: &mut Helmfile, depth: usize) {
        let source = self.snapshot.text(file).unwrap_or_default();
        self.visited.insert(file.to_owned());
        helmfile.state.files.insert(file.to_owned());
        self.has_unread_part |= source.lines().any(|line| line.starts_with("{{") && line.contains("readFile"));
        for range in part_ranges(&source) {
            let Some(mut part) = self.part(file, &source, range.clone(), &helmfile.state) else { continue };
            let values_before = helmfile.state.values.clone();
            for base in items(&part.document["bases"]).iter().filter(|_| depth < MAX_DEPTH) {
                let bases = self.files(&helmfile.directory, string(base));
                self.has_unread_part |= bases.is_empty();
                for base in bases {
                    self.read_parts(&base, helmfile, depth + 1);
                }
            }
            self.add_state(helmfile, 0, part.entries(&[key("values")]));
            let environment = |field| [key("environments"), key(&self.environment.name), key(field)];
            let (mut values, secrets) = (part.entries(&environment("values")), part.entries(&environment("secrets")));
            // With this strategy, the first file wins.
            if json::get(&part.document, &environment("mergeStrategy")) == "fallback" {
                values.reverse();
            }
            helmfile.state.has_unknowns |= !secrets.is_empty();
            self.add_state(helmfile, 1, values);
            // Before version 1, a part can also refer to its own values.
            if helmfile.state.values != values_before {
                part = self.part(file, &source, range, &helmfile.state).unwrap_or(part);
            }
            helmfile.parts.push(part);
        }
    }

    fn part(&mut self, file: &str, source: &str, range: Range<usize>, state: &State) -> Option<Part> {
        let root = state.scope_root(&self.environment);
        // A release behind an unknown condition may exist.
        let scope = Scope { root: &root, has_all_values: !state.has_unknowns, keeps_unknown_blocks: true };
        let resolved = resolve(source, range, scope);
        let found = json_documents(&resolved.text).into_iter().enumerate().find(|(_, document)| document.is_object());
        if found.is_none() && resolved.text.lines().any(|line| line.contains(':') && !line.trim().starts_with('#')) {
            self.unreadable.insert(file.to_owned());
        }
        found.map(|(index, document)| Part { file: file.to_owned(), resolved: Arc::new(resolved), index, document })
    }

    /// Adds state values, inline or in files, to `helmfile.layers[level]`.
    fn add_state(&mut self, helmfile: &mut Helmfile, level: usize, entries: Vec<Layer>) {
        let state = &mut helmfile.state;
        for entry in entries {
            let mut layers = vec![entry.clone()];
            if let Some(path) = entry.values.as_str() {
                let root = state.scope_root(&self.environment);
                let scope = Scope { root: &root, has_all_values: !state.has_unknowns, keeps_unknown_blocks: false };
                let files = self.files(&helmfile.directory, path);
                layers = files.iter().map(|file| Layer::of_file(self.snapshot, file, scope)).collect();
                state.has_unknowns |= layers.is_empty() || layers.iter().any(Layer::has_unknowns);
                state.files.extend(files);
            }
            helmfile.layers[level].extend(layers);
            state.layers = helmfile.layers.concat();
            state.values = json!({});
            state.layers.iter().for_each(|layer| merge_maps(&mut state.values, std::slice::from_ref(&layer.values)));
        }
    }

    /// The tracked files that a path or glob stands for.
    fn files(&mut self, directory: &str, path: &str) -> Vec<String> {
        let files = self.snapshot.files;
        let path = self.environment.variable.as_ref().map_or(path.to_owned(), |value| path.replace(PLACEHOLDER, value));
        let Some(path) = join(directory, &path) else { return Vec::new() };
        if !path.contains('*') && !path.contains(PLACEHOLDER) {
            return self.snapshot.has(&path).then(|| files.resolve(&path).to_owned()).into_iter().collect();
        }
        let pattern = regex::escape(&path).replace(r"\*", "[^/]*").replace(PLACEHOLDER, "([^/]+)");
        let Ok(pattern) = Regex::new(&format!("^{pattern}$")) else { return Vec::new() };
        let fixed = path.split('*').next().and_then(|start| start.split(PLACEHOLDER).next()).unwrap_or_default();
        let matches = files.under(folder(fixed)).filter_map(|file| Some((file, pattern.captures(file)?)));
        if !path.contains(PLACEHOLDER) {
            return matches.map(|(file, _)| files.resolve(file).to_owned()).collect();
        }
        // A path that is unknown as a whole would match every file of the directory.
        if path != join(directory, PLACEHOLDER).unwrap_or_default() {
            self.variable_values.extend(matches.map(|(_, captures)| captures[1].to_owned()));
        }
        Vec::new()
    }

    /// `None` if the release is not installed in this environment.
    fn release(&mut self, helmfile: &Helmfile, state: &Arc<State>, part: &Part, entry: &Layer) -> Option<Release> {
        let mut sources = inherited(helmfile, &with_default_templates(helmfile, &entry.values), 0);
        sources.push(Source { part, path: entry.path[1..].to_vec(), except: Vec::new() });
        let with =
            |name: &'static str| sources.iter().filter(move |source| !source.except.iter().any(|field| field == name));
        let field = |name: &'static str| {
            let own = with(name).rev().map(|source| &json::get(&source.part.document, &source.path)[name]);
            let mut all = own.chain(helmfile.parts.iter().map(|part| &part.document[name]));
            all.find(|value| !value.is_null()).cloned().unwrap_or_default()
        };
        let mut root = state.scope_root(&self.environment);
        root["Release"] = json!({"Labels": field("labels")});
        for (name, field_name) in [("Name", "name"), ("Namespace", "namespace"), ("Chart", "chart")] {
            root["Release"][name] = resolve_strings(field(field_name), &root);
        }
        root["Namespace"] = root["Release"]["Namespace"].clone();
        let is_off = |name| json::scalar_text(&resolve_strings(field(name), &root)) == "false";
        let condition = json::get(&state.values, &crate::manifest::path::segments(string(&field("condition"))));
        if is_off("installed") || is_off("installedTemplate") || *condition == false {
            return None;
        }
        let list = |names: &[&'static str]| {
            let paths = names.iter().flat_map(|name| with(name).map(move |source| (source, name)));
            let entries =
                paths.flat_map(|(source, name)| source.part.entries(&[&source.path[..], &[key(name)]].concat()));
            entries.map(|entry| Layer { values: resolve_strings(entry.values, &root), ..entry }).collect::<Vec<_>>()
        };
        let mut unknown = POST_PROCESSING.iter().chain(&["secrets"]).filter(|name| !field(name).is_null());
        let unknown = unknown.next().map(|name| format!("the {name} in {} were not read", part.file));
        let Values { mut entries, lacks_file, has_unknown_file } =
            self.values(&helmfile.directory, list(&["valuesTemplate", "values"]), &field("missingFileHandler"));
        let untracked = has_unknown_file.then(|| format!("a values file in {} is not tracked", part.file));
        let unknown_reason = unknown.or_else(|| helmfile.parts.iter().find_map(Part::unknown_key)).or(untracked);
        entries.extend(list(&["setTemplate", "set", "setString"]).into_iter().map(Entry::Set));
        let chart_path = join(&helmfile.directory, string(&root["Release"]["Chart"]));
        Some(Release {
            environment: self.environment.clone(),
            index: self.releases.len(),
            chart: self.chart(helmfile, string(&root["Release"]["Chart"]), &field("version")),
            manifests: chart_path.filter(|path| !path.is_empty() && !self.snapshot.files.is_chart(path)),
            unknown_target: self.unknown_target(helmfile, &root, field("kubeContext")),
            identity: root["Release"].take(),
            may_be_unused: false,
            lacks_file,
            state: state.clone(),
            entries,
            unknown_reason,
        })
    }

    /// `handler`: the release's `missingFileHandler`.
    fn values(&mut self, directory: &str, layers: Vec<Layer>, handler: &Value) -> Values {
        let mut values = Values::default();
        for layer in layers {
            let Some(path) = layer.values.as_str() else {
                values.entries.push(Entry::Inline(layer));
                continue;
            };
            let files = self.files(directory, path);
            if files.is_empty() {
                values.entries.push(absent_file(directory, path, handler));
                values.lacks_file |= handler.is_null();
                values.has_unknown_file |= handler.is_null() || path.contains(PLACEHOLDER);
            }
            values.entries.extend(files.into_iter().map(Entry::File));
        }
        values
    }

    /// `context`: the release's own `kubeContext`.
    fn unknown_target(&self, helmfile: &Helmfile, root: &Value, context: Value) -> Option<&'static str> {
        let context = resolve_strings(context, root);
        let inherited = helmfile.parts.iter().rev().flat_map(|part| {
            let environment = &part.document["environments"][&self.environment.name];
            [&environment["kubeContext"], &part.document["helmDefaults"]["kubeContext"]]
        });
        let context = [&context].into_iter().chain(inherited).find(|value| !value.is_null()).unwrap_or(&Value::Null);
        let fields =
            [("name", &root["Release"]["Name"]), ("namespace", &root["Release"]["Namespace"]), ("context", context)];
        fields.into_iter().find(|(_, value)| string(value).contains(PLACEHOLDER)).map(|(name, _)| name)
    }

    fn chart(&self, helmfile: &Helmfile, chart: &str, version: &Value) -> ChartSource {
        if let Some(path) = join(&helmfile.directory, chart).filter(|path| self.snapshot.files.is_chart(path)) {
            return ChartSource::Local(path);
        }
        let repositories = helmfile.parts.iter().flat_map(|part| items(&part.document["repositories"]));
        let url = |entry: &Value| [if entry["oci"] == true { "oci://" } else { "" }, string(&entry["url"])].concat();
        let urls = repositories.map(|entry| (string(&entry["name"]), url(entry))).collect::<BTreeMap<_, _>>();
        let (alias, name) = chart.rsplit_once('/').unwrap_or_default();
        let repository = urls.get(alias).cloned().or_else(|| alias.starts_with("oci://").then(|| alias.to_owned()));
        let version = if version.is_null() { String::new() } else { json::scalar_text(version) };
        match repository.filter(|url| ![url, name, &version].concat().contains(PLACEHOLDER)) {
            Some(repository) => ChartSource::Remote { repository, name: name.to_owned(), version },
            None => ChartSource::Unknown,
        }
    }
}

impl State {
    pub(super) fn scope_root(&self, environment: &HelmfileEnvironment) -> Value {
        json!({"Environment": {"Name": environment.name}, "Values": self.values})
    }
}

/// The `values` of a release.
#[derive(Default)]
struct Values {
    entries: Vec<Entry>,
    /// A required file is not tracked.
    lacks_file: bool,
    has_unknown_file: bool,
}

fn absent_file(directory: &str, path: &str, handler: &Value) -> Entry {
    let is_optional = !handler.is_null() && handler != "Error";
    let is_plain = !path.starts_with(['/', '~']) && !path.contains(['*', ':', '\\']) && !path.contains(PLACEHOLDER);
    join(directory, path).filter(|_| is_optional && is_plain).map_or(Entry::Outside, Entry::Missing)
}

/// A release, or a template that it inherits from.
struct Source<'a> {
    part: &'a Part,
    path: Vec<Segment>,
    /// The fields that are not inherited.
    except: Vec<Value>,
}

/// The `inherit` list of a release, after the templates of `defaultInherit` that it does not name itself.
fn with_default_templates(helmfile: &Helmfile, release: &Value) -> Vec<Value> {
    let (own, defaults) =
        (items(&release["inherit"]), helmfile.parts.iter().map(|part| &part.document["defaultInherit"]));
    let names = defaults.flat_map(|names| if names.is_string() { std::slice::from_ref(names) } else { items(names) });
    let names = names.filter(|name| own.iter().all(|entry| entry["template"] != **name));
    names.map(|name| json!({"template": name})).chain(own.iter().cloned()).collect()
}

/// The release templates of an `inherit` list, lowest precedence first.
fn inherited<'a>(helmfile: &'a Helmfile, inherit: &[Value], depth: usize) -> Vec<Source<'a>> {
    let mut templates = Vec::new();
    for entry in inherit.iter().filter(|_| depth < MAX_DEPTH) {
        let path = vec![key("templates"), key(string(&entry["template"]))];
        if let Some(part) = helmfile.parts.iter().rfind(|part| json::get(&part.document, &path).is_object()) {
            let mut sources = inherited(helmfile, items(&json::get(&part.document, &path)["inherit"]), depth + 1);
            sources.push(Source { part, path, except: Vec::new() });
            for source in &mut sources {
                source.except.extend_from_slice(items(&entry["except"]));
            }
            templates.extend(sources);
        }
    }
    templates
}

/// Resolves the actions that a release's fields hold, such as `{{ .Release.Name }}`.
fn resolve_strings(value: Value, root: &Value) -> Value {
    let scope = Scope { root, has_all_values: false, keeps_unknown_blocks: false };
    match value {
        Value::String(text) if text.contains("{{") => {
            let resolved = resolve(&text, 0..text.len(), scope);
            if resolved.has_unknowns && resolved.text.is_empty() { PLACEHOLDER.into() } else { resolved.text.into() }
        }
        Value::Array(items) => items.into_iter().map(|item| resolve_strings(item, root)).collect(),
        Value::Object(fields) => fields.into_iter().map(|(name, field)| (name, resolve_strings(field, root))).collect(),
        other => other,
    }
}

/// The ranges between `---` lines.
fn part_ranges(source: &str) -> Vec<Range<usize>> {
    let (mut ranges, mut start, mut at) = (Vec::new(), 0, 0);
    for line in source.split_inclusive('\n') {
        if line.trim_end() == "---" {
            ranges.push(start..at);
            start = at + line.len();
        }
        at += line.len();
    }
    ranges.push(start..at);
    ranges
}
