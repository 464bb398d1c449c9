//! Candidate locations for a container's resources, in order of preference. They are guesses: only a render confirms one.

use serde_json::{Value, json};

use super::documents::{Addressees, SourceDocument, collect_documents, input_documents};
use super::helmfile::in_release;
use super::owner_patches::mergeable_path;
use super::patches::{self, Addition};
use super::{custom, renamed};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::manifest::gotmpl;
use crate::manifest::path::{Segment, Shape, dotted, json_documents, segments};
use crate::repository::discovery::catalog::may_become;
use crate::repository::discovery::declaration::creates;
use crate::repository::discovery::pipeline::{ParentStage, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, default_values, is_kustomization};
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath, items, key, last_key, string};
use crate::repository::live::OwnerKind;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::set_flag;

/// The keys under which app-of-apps charts commonly take the values of one application.
const VALUES_KEYS: [&str; 3] = ["helmValues", "values", "valuesObject"];

/// The most levels between an application's entry in an app-of-apps chart and its values.
const MAX_VALUES_DEPTH: usize = 3;

/// The order in which locations are tried.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Preference {
    /// The location already sets the resources.
    Existing,
    /// The location has other settings of this workload.
    Nearby,
    /// A new section or patch.
    New,
    /// A new entry in the patches of a Flux Kustomization or an Application.
    Owner,
    /// A file that another environment reads.
    Shared,
    /// A lower layer of values, which other environments are likely to read, or a patch with another purpose.
    LastResort,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct EditLocation {
    pub file: String,
    pub path: JsonPath,
    pub shape: Shape,
    pub preference: Preference,
    /// The files to write first: a new patch, and the kustomization that lists it.
    pub setup: Edits,
    /// Set if `path` leads to a patch that does not have the container yet.
    pub addition: Option<Addition>,
}

impl EditLocation {
    /// All that an edit there writes.
    pub(super) fn files(&self) -> impl Iterator<Item = &String> {
        self.setup.keys().chain([&self.file])
    }

    pub(crate) fn new(file: &str, path: JsonPath, shape: Shape, preference: Preference) -> Self {
        Self { file: file.to_owned(), path, shape, preference, setup: Edits::new(), addition: None }
    }
}

/// The values of the JSON patch operations that set `target`, a part of it, or something that contains it.
pub(super) fn in_json_patch(document: &SourceDocument, target: &[Segment], shape: Shape) -> Vec<EditLocation> {
    let segment = |part: &str| part.parse().map_or_else(|_| key(part), Segment::Index);
    let mut locations = Vec::new();
    let operations = items(&document.value).iter().enumerate().rev();
    for (index, operation) in operations.filter(|(_, operation)| operation["op"] != "test") {
        let pointer = string(&operation["path"]).split('/').skip(1).map(segment).collect::<Vec<_>>();
        let mut add = |path: &[Segment], shape| {
            if let Some(rest) = path.strip_prefix(pointer.as_slice()).filter(|_| !operation["value"].is_null()) {
                let path = [&[Segment::Index(index), key("value")], rest].concat();
                locations.push(document.location(&path, shape, Preference::Existing));
            }
        };
        if pointer.len() <= target.len() {
            add(target, shape);
        } else if shape == Shape::Resources {
            for key in ResourceKey::ALL {
                add(&[target, &json::key_path(key)].concat(), Shape::Quantity(key));
            }
        }
    }
    locations
}

/// Locations for a container of a workload that comes from manifests.
pub(crate) fn in_manifests(
    scope: Scope<'_>,
    desired: &ContainerResources,
    workload: &Value,
    container: &str,
) -> Vec<EditLocation> {
    let Scope { subject, snapshot, source } = scope;
    let resolved = &source.resolved;
    let leaf = narrow(subject.catalog, &resolved.leaf, &subject.definitions());
    let builds = resolved.parents.iter().map(|stage| &stage.build).chain([&leaf]).collect::<Vec<_>>();
    if subject.live.operated.is_some() {
        let documents = input_documents(subject.catalog, snapshot, &builds, &[string(&workload["kind"]), "/spec"]);
        return custom::locations(scope, &leaf, &documents, workload, container);
    }
    // "ontainers" matches both `containers` and `initContainers`.
    let documents = input_documents(subject.catalog, snapshot, &builds, &["ontainers", "/metadata/name"]);
    let addressees = Addressees::of(subject.catalog, snapshot, &leaf, &documents, workload);
    let (others, own): (Vec<_>, Vec<_>) = documents.iter().partition(|one| addressees.is_for_another(one));
    let own = own.into_iter().cloned().collect::<Vec<_>>();

    let mut locations = renamed::locations(scope, &documents, workload, container);
    locations.extend(in_documents(&own, workload, container));
    if subject.workload.kind.merges_containers() {
        locations.extend(patches::for_container(
            scope,
            &leaf,
            &own,
            workload,
            container,
            patches::addition_for(desired, workload, container),
        ));
    }
    // A replacement or a transformer may have renamed the workload.
    let patches = others.into_iter().filter(|one| one.value.is_array() || one.may_define(workload));
    let unlikely = patches.flat_map(|one| in_documents(std::slice::from_ref(one), workload, container));
    locations.extend(unlikely.map(|location| EditLocation { preference: Preference::LastResort, ..location }));
    locations
}

fn in_documents(documents: &[SourceDocument], workload: &Value, container: &str) -> Vec<EditLocation> {
    let is_container = |(_, entry): &(JsonPath, &Value)| entry["name"] == container;
    let target = json::resources_path(workload, container);
    let mut locations = Vec::new();
    for document in documents {
        locations.extend(in_json_patch(document, target.as_deref().unwrap_or_default(), Shape::Resources));
        let appended = items(&document.value)
            .iter()
            .enumerate()
            .filter(|(_, operation)| string(&operation["path"]).ends_with("ontainers/-"));
        let appended =
            appended.map(|(index, operation)| (vec![Segment::Index(index), key("value")], &operation["value"]));
        let listed = json::containers(&document.value).filter(|_| document.may_define(workload));
        for (path, node) in listed.chain(appended).filter(is_container) {
            let preference = if !node["resources"].is_null() {
                Preference::Existing
            } else if document.is_for_other_fields(workload) {
                Preference::LastResort
            } else {
                Preference::Nearby
            };
            locations.push(document.location(&path, Shape::Container, preference));
        }
    }
    locations
}

/// Locations for the key at `path` in the Helm values of a pipeline.
pub(crate) fn in_values(scope: Scope<'_>, path: &[Segment], shape: Shape) -> Vec<EditLocation> {
    let resolved = &scope.source.resolved;
    let Build::Helm(helm) = &resolved.leaf else { return Vec::new() };
    let mut layers = Layers { scope, path, shape, locations: Vec::new() };
    if let Some(id) = &helm.helmfile {
        layers.locations = in_release(scope.snapshot, id, path, shape);
    }
    if let Some((parent, upstream)) = resolved.parents.split_last() {
        match &parent.build {
            Build::Helm(root) => {
                layers.add_app_of_apps(root, &parent.owner, &helm.values);
                layers.add_owner_templates(parent);
            }
            _ => layers.add_owner_manifests(parent, upstream),
        }
    }
    // The files of a HelmRelease's chart are shared by all its releases, so only its inline values are candidates.
    if resolved.parents.last().is_none_or(|parent| OwnerKind::of(&parent.owner) != Some(OwnerKind::HelmRelease)) {
        for (index, file) in values_files(scope, helm).iter().enumerate() {
            let is_top_layer = index == 0;
            // Without an owner, there is no way to tell which other releases read the lower layers.
            let is_declared = scope.source.naming.declares(helm) && helm.files.contains(file);
            if is_top_layer
                || is_declared
                || !resolved.parents.is_empty()
                || scope.source.naming.named_file() == Some(file.as_str())
            {
                let has_only_defaults =
                    (file.ends_with("/values.yaml") || helm.helmfile.is_some()) && helm.files.is_empty();
                layers.add_file(file, !is_top_layer || has_only_defaults);
            }
        }
    }
    layers.locations
}

/// Locations for a `--values-path`: in each layer of values that it leads into, then in each document of `file`.
pub(crate) fn at_values_path(scope: Scope<'_>, file: &str, values_path: &str) -> Vec<EditLocation> {
    let in_layer = |layer: EditLocation| {
        let path = [layer.path.clone(), path_below_layer(&layer.path, values_path)?].concat();
        Some(EditLocation { path, ..layer })
    };
    let in_document = |index| {
        let path = [vec![Segment::Document(index)], segments(values_path)].concat();
        EditLocation::new(file, path, Shape::Resources, Preference::LastResort)
    };
    let layers = in_values(scope, &[], Shape::Resources).into_iter().filter_map(in_layer);
    layers.chain((0..scope.snapshot.documents(file).len().max(1)).map(in_document)).collect()
}

/// The rest of a `--values-path` after the path of a values layer.
pub(crate) fn path_below_layer(layer: &[Segment], values_path: &str) -> Option<JsonPath> {
    let (path, prefix) = (segments(values_path), segments(&dotted(layer)));
    path.strip_prefix(prefix.as_slice()).filter(|rest| !rest.is_empty()).map(<[_]>::to_vec)
}

/// The values files of a build that exist or may be created, highest precedence first.
fn values_files(scope: Scope<'_>, helm: &HelmBuild) -> Vec<String> {
    let defaults = match &helm.chart {
        ChartSource::Local(chart) => Some(default_values(chart)),
        _ => None,
    };
    let files = helm
        .files
        .iter()
        .rev()
        .cloned()
        .chain(defaults)
        .filter(|file| scope.snapshot.has(file) || creates(scope.subject, &scope.source.naming, helm, file));
    files.map(|file| scope.snapshot.files.resolve(&file).to_owned()).collect()
}

/// Collects the locations of one values key in each layer of values.
struct Layers<'a> {
    scope: Scope<'a>,
    path: &'a [Segment],
    shape: Shape,
    locations: Vec<EditLocation>,
}

impl Layers<'_> {
    /// Adds the layer at `prefix`, which holds `values`: a map, YAML in a string, or nothing yet.
    fn add(&mut self, file: &str, prefix: &[Segment], values: &Value) {
        if let Some(text) = values.as_str() {
            let inner = json_documents(text).into_iter().next().unwrap_or_default();
            let inner = if inner.is_string() { Value::Null } else { inner };
            return self.add(file, &[prefix, &[Segment::Document(0)]].concat(), &inner);
        }
        // The first segment is the document, so a longer prefix is a section within it.
        let is_new_section = values.is_null() && prefix.len() > 1;
        let preference = match (is_new_section, json::get(values, self.path).is_null()) {
            (true, _) => Preference::New,
            (false, true) => Preference::Nearby,
            (false, false) => Preference::Existing,
        };
        self.locations.push(EditLocation::new(file, [prefix, self.path].concat(), self.shape, preference));
    }

    /// Adds the layer at `prefix` in a document.
    fn add_in(&mut self, document: &SourceDocument, prefix: &[Segment]) {
        self.add(&document.file, &[&document.path[..], prefix].concat(), json::get(&document.value, prefix));
    }

    fn add_file(&mut self, file: &str, is_lower_layer: bool) {
        let documents = self.scope.snapshot.documents(file);
        let index = documents.iter().rposition(|values| !json::get(values, self.path).is_null());
        let index = index.or_else(|| documents.iter().rposition(Value::is_object)).unwrap_or_default();
        self.add(file, &[Segment::Document(index)], documents.get(index).unwrap_or(&Value::Null));
        if let Some(last) = self.locations.last_mut().filter(|_| is_lower_layer) {
            last.preference = Preference::LastResort;
        }
    }

    /// The inline values in the manifests and patches of an Application or `HelmRelease`.
    fn add_owner_manifests(&mut self, parent: &ParentStage, upstream: &[ParentStage]) {
        let (owner, scope) = (&parent.owner, self.scope);
        let has_values_from = owner["spec"]["valuesFrom"].is_array();
        let builds = upstream.iter().chain([parent]).map(|stage| &stage.build).collect::<Vec<_>>();
        // With `valuesFrom`, any file may hold values. The empty keyword matches all files.
        let keyword = if has_values_from { "" } else { string(&owner["kind"]) };
        // A JSON patch names no kind, but its paths start with `/spec/`.
        let documents = input_documents(scope.subject.catalog, scope.snapshot, &builds, &[keyword, "/spec/"]);
        let prefixes = values_prefixes(owner);
        for document in documents.iter().filter(|one| one.may_target(owner) || one.value["kind"] == "ConfigMap") {
            for prefix in &prefixes {
                self.locations.extend(in_json_patch(document, &[prefix, self.path].concat(), self.shape));
                if document.may_define(owner) {
                    self.add_parameters(document, &prefix[..prefix.len() - 1]);
                    self.add_in(document, prefix);
                    if document.is_for_other_fields(owner) {
                        self.demote_last_unless_set();
                    }
                }
            }
            // The sources of a ConfigMap in `valuesFrom`: a generator's file, or a literal.
            let is_plain_map = document.value.is_object() && document.value["kind"].is_null();
            if has_values_from && is_plain_map && !is_kustomization(&document.file) {
                self.add_in(document, &[]);
            }
            let references = items(&owner["spec"]["valuesFrom"])
                .iter()
                .filter(|reference| reference["name"] == json::name(&document.value));
            for reference in references.filter(|_| document.value["kind"] == "ConfigMap") {
                self.add_in(document, &[key("data"), key(reference["valuesKey"].as_str().unwrap_or("values.yaml"))]);
            }
        }
        if let Some(path) = mergeable_path(owner, self.path) {
            self.locations.extend(patches::for_values(scope, &parent.build, &documents, owner, &path, self.shape));
        }
    }

    fn demote_last_unless_set(&mut self) {
        if let Some(last) = self.locations.last_mut().filter(|last| last.preference != Preference::Existing) {
            last.preference = Preference::LastResort;
        }
    }

    /// The literal values of an Application or `HelmRelease` in the templates of the chart that renders it.
    fn add_owner_templates(&mut self, parent: &ParentStage) {
        let Scope { subject: Subject { catalog, .. }, snapshot, .. } = self.scope;
        let owner = &parent.owner;
        let mut documents = Vec::new();
        for file in catalog.inputs(&parent.build).ordered.iter().filter(|file| snapshot.files.is_chart_template(file)) {
            let text = snapshot.text(file).unwrap_or_default();
            if text.contains(string(&owner["kind"])) && snapshot.files.link_target(file).is_none() {
                collect_documents(file, &[], &gotmpl::masked(&text), &mut documents);
            }
        }
        let may_render_owner = |document: &&SourceDocument| {
            let mut literals =
                json::name(&document.value).split(gotmpl::PLACEHOLDER).map(|part| part.trim_matches('z'));
            document.value["kind"] == owner["kind"] && literals.all(|part| json::name(owner).contains(part))
        };
        for document in documents.iter().filter(may_render_owner) {
            for prefix in values_prefixes(owner) {
                self.add_parameters(document, &prefix[..prefix.len() - 1]);
                if !json::get(&document.value, &prefix).is_null() {
                    self.add_in(document, &prefix);
                    self.demote_last_unless_set();
                }
            }
        }
    }

    /// The entries of an Application's `helm.parameters` that set the key.
    fn add_parameters(&mut self, document: &SourceDocument, helm_path: &[Segment]) {
        let path_of = |key| {
            if self.shape == Shape::Resources { [self.path, &json::key_path(key)].concat() } else { self.path.to_vec() }
        };
        for (index, parameter) in items(&json::get(&document.value, helm_path)["parameters"]).iter().enumerate() {
            let keys = ResourceKey::ALL
                .into_iter()
                .filter(|key| [Shape::Resources, Shape::Quantity(*key)].contains(&self.shape));
            for resource in keys.filter(|key| set_flag::path(json::string(&parameter["name"])) == path_of(*key)) {
                let path = [helm_path, &[key("parameters"), Segment::Index(index), key("value")]].concat();
                self.locations.push(document.location(&path, Shape::Quantity(resource), Preference::Existing));
            }
        }
    }

    /// The entry for an Application in the values of the chart that renders it. `inline`: the Application's own values.
    fn add_app_of_apps(&mut self, root: &HelmBuild, application: &Value, inline: &Value) {
        let fits = |name: &str| may_become(name, json::name(application));
        for file in values_files(self.scope, root) {
            let mut entries = Vec::new();
            let values = self.scope.snapshot.documents(&file).into_iter().next().unwrap_or_default();
            json::walk(&values, &mut vec![Segment::Document(0)], &mut |path, node| {
                let name = node["name"].as_str().unwrap_or_else(|| last_key(path));
                entries.extend((node.is_object() && fits(name)).then(|| (name.len(), path.len(), path.to_vec(), node)));
            });
            // The longest name fits best; deeper matches are references to the application.
            entries.sort_by_key(|(length, depth, ..)| (std::cmp::Reverse(*length), *depth));
            let Some((.., entry_path, entry)) = entries.first() else { continue };
            json::walk(entry, &mut entry_path.clone(), &mut |path, node| {
                // The chart probably passes this map on, because the Application's inline values have all its keys.
                let is_passed_on =
                    node.as_object().is_some_and(|fields| fields.keys().all(|key| inline.get(key).is_some()));
                let may_hold_values = is_passed_on && node != &json!({}) || VALUES_KEYS.contains(&last_key(path));
                if may_hold_values && path.len() <= entry_path.len() + MAX_VALUES_DEPTH {
                    self.add(&file, path, node);
                } else if last_key(path) == "helm" && node["values"].is_null() && node["valuesObject"].is_null() {
                    self.add(&file, &[path, &[key("valuesObject")]].concat(), &Value::Null);
                }
            });
            for name in VALUES_KEYS.into_iter().filter(|name| entry[name].is_null()) {
                self.add(&file, &[entry_path.as_slice(), &[key(name)]].concat(), &Value::Null);
            }
        }
    }
}

/// The paths of the inline values in an owner.
pub(super) fn values_prefixes(owner: &Value) -> Vec<JsonPath> {
    if OwnerKind::of(owner) == Some(OwnerKind::HelmRelease) {
        return vec![segments("spec.values")];
    }
    let multi_source =
        (0..items(&owner["spec"]["sources"]).len()).map(|index| segments(&format!("spec.sources[{index}]")));
    let sources = multi_source.chain([segments("spec.source")]).filter(|path| json::get(owner, path).is_object());
    let prefix = |source: JsonPath| {
        let helm = &json::get(owner, &source)["helm"];
        // `valuesObject` replaces `values` entirely.
        let field =
            if helm["values"].is_string() && helm["valuesObject"].is_null() { "values" } else { "valuesObject" };
        [source, vec![key("helm"), key(field)]].concat()
    };
    sources.map(prefix).collect()
}
