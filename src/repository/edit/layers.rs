//! The locations of a key in each layer of Helm values.

use serde_json::{Value, json};

use super::documents::{SourceDocument, collect_documents, input_documents};
use super::helmfile::in_release;
use super::locations::{EditLocation, Preference, in_json_patch};
use super::owner_patches::mergeable_path;
use super::patches::{self};
use crate::core::model::resources::ResourceKey;
use crate::manifest::gotmpl;
use crate::manifest::path::{Segment, Shape, dotted, json_documents, segments};
use crate::repository::discovery::catalog::may_become;
use crate::repository::discovery::declaration::creates;
use crate::repository::discovery::pipeline::ParentStage;
use crate::repository::discovery::subject::Subject;
use crate::repository::discovery::values_from::ValuesReference;
use crate::repository::files::{base_name, default_values, folder, is_kustomization, join};
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath, items, key, last_key, string};
use crate::repository::live::OwnerKind;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::set_flag;

/// The keys under which app-of-apps charts commonly take the values of one application.
const VALUES_KEYS: [&str; 3] = ["helmValues", "values", "valuesObject"];

/// The most levels between an application's entry in an app-of-apps chart and its values.
const MAX_VALUES_DEPTH: usize = 3;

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
        let builds = upstream.iter().chain([parent]).map(|stage| &stage.build).collect::<Vec<_>>();
        // A JSON patch names no kind, but its paths start with `/spec/`.
        let documents = input_documents(
            scope.subject.catalog,
            scope.snapshot,
            &builds,
            &[string(&owner["kind"]), "/spec/", "ConfigMap", "configMapGenerator"],
        );
        let prefixes = values_prefixes(owner);
        for document in documents.iter().filter(|one| one.may_target(owner)) {
            for prefix in &prefixes {
                self.locations.extend(in_json_patch(document, &[prefix, self.path].concat(), self.shape));
                if document.may_define(owner) {
                    self.add_parameters(document, &prefix[..prefix.len() - 1]);
                    self.add_in(document, prefix);
                    if document.is_for_other_fields() {
                        self.demote_last_unless_set();
                    }
                }
            }
        }
        for reference in ValuesReference::all(owner).rev() {
            self.add_referenced(owner, &reference, &documents);
        }
        if let Some(path) = mergeable_path(owner, self.path) {
            self.locations.extend(patches::for_values(scope, &parent.build, &documents, owner, &path, self.shape));
        }
    }

    /// The key of a `ConfigMap` that an entry of `valuesFrom` reads, in its manifest or in the file of its generator.
    fn add_referenced(&mut self, release: &Value, reference: &ValuesReference<'_>, documents: &[SourceDocument]) {
        let Some(name) = reference.config_map() else { return };
        let data = [key("data"), key(reference.key())];
        let manifests =
            documents.iter().filter(|one| one.value["kind"] == "ConfigMap" && may_become(json::name(&one.value), name));

        let Some(target) = reference.target_path() else {
            manifests.for_each(|manifest| self.add_in(manifest, &data));
            for kustomization in documents.iter().filter(|one| is_kustomization(&one.file)) {
                let file = generator_file(&kustomization.value, name, reference.key());
                if let Some(file) = file.and_then(|file| join(folder(&kustomization.file), file)) {
                    self.add_file(self.scope.snapshot.files.resolve(&file), false);
                }
            }
            return;
        };

        // If the inline values set it too, the version of Flux decides which one wins.
        let is_inline_too = !json::get(&release["spec"]["values"], &target).is_null();
        if let Some(resource) = self.resource_at(&target).filter(|_| !is_inline_too) {
            let shape = Shape::Quantity(resource);
            self.locations.extend(manifests.map(|manifest| manifest.location(&data, shape, Preference::Existing)));
        }
    }

    /// The request or limit of the key that is at this path of the values.
    fn resource_at(&self, path: &[Segment]) -> Option<ResourceKey> {
        let below = path.strip_prefix(self.path)?;
        match self.shape {
            Shape::Resources => ResourceKey::ALL.into_iter().find(|key| json::key_path(*key) == below),
            Shape::Quantity(key) => below.is_empty().then_some(key),
            Shape::Container => None,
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
        for (index, parameter) in items(&json::get(&document.value, helm_path)["parameters"]).iter().enumerate() {
            let target = set_flag::path(json::string(&parameter["name"]));
            let Some(resource) = self.resource_at(&target) else { continue };
            let path = [helm_path, &[key("parameters"), Segment::Index(index), key("value")]].concat();
            self.locations.push(document.location(&path, Shape::Quantity(resource), Preference::Existing));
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

/// The file from which a kustomization generates a key of a `ConfigMap`.
fn generator_file<'a>(kustomization: &'a Value, config_map: &str, key: &str) -> Option<&'a str> {
    let generators = items(&kustomization["configMapGenerator"]).iter();
    let fitting = generators.filter(|generator| may_become(string(&generator["name"]), config_map));
    let longest = fitting.max_by_key(|generator| string(&generator["name"]).len())?;

    items(&longest["files"]).iter().map(string).find_map(|entry| {
        let (own_key, file) = entry.split_once('=').unwrap_or((base_name(entry), entry));
        (own_key == key).then_some(file)
    })
}
