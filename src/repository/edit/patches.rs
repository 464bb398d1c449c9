//! Locations in the patches of the deployed kustomization: the patch that it has for an object, or else a new one.
//!
//! If a strategic merge would reorder the containers, kapr writes a new JSON patch, even beside another patch.
//!
//! New lines follow the indentation and line endings of their file. A new patch follows its kustomization. Where that
//! has no example, the closest YAML files decide.

use serde_json::{Value, json};

use super::documents::SourceDocument;
use super::locations::{EditLocation, Preference};
use super::owner_entries::Added;
use crate::core::model::resources::{ContainerResources, Resources};
use crate::manifest::kustomization::{self, Kustomization, PatchEntry, PatchSource};
use crate::manifest::layout::Layout;
use crate::manifest::path::{self, Segment, Shape, dotted, json_documents};
use crate::repository::discovery::catalog::may_become;
use crate::repository::files::{child, folder, is_kustomization, join};
use crate::repository::identify::Scope;
use crate::repository::json::{self, key, string};
use crate::repository::render::build::Build;
use crate::source::diagnostic::InputError;

/// How a patch, or a custom resource, gets a container's values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Addition {
    /// An item in the containers of a strategic merge patch.
    Container,
    /// An item in the list of containers that the location leads to.
    Item,
    /// The operations of a JSON patch.
    Operations,
}

/// The container that an addition is for.
#[derive(Clone, Copy)]
pub(super) struct AddedContainer<'a> {
    pub workload: &'a Value,
    pub container: &'a str,
    /// The path of its resources in `workload`.
    pub block: &'a [Segment],
}

impl Addition {
    /// The text with `values` added to the patch at `at`. `current`: what the container has with the edits so far.
    pub(super) fn write(
        self,
        text: &str,
        at: &[Segment],
        AddedContainer { workload, container, block }: AddedContainer<'_>,
        current: &Resources,
        values: &Resources,
        layout: Layout,
    ) -> Result<String, InputError> {
        let list = &block[..block.len().saturating_sub(2)];
        if self != Self::Operations {
            let mut item = json!({"name": container});
            for (name, value) in values.present() {
                json::set(
                    &mut item,
                    &[vec![key("resources")], json::key_path(name)].concat(),
                    name.exact(value).into(),
                );
            }
            let list = if self == Self::Item { at.to_vec() } else { [at, list].concat() };
            return path::append(text, &list, &[item], layout);
        }
        let known = path::value_at(text, at);
        let mut operations = Vec::from_iter(guard(workload, block).filter(|test| !json::items(&known).contains(test)));
        let mut patched = workload.clone();
        for (name, _) in current.present() {
            json::set(&mut patched, &[block, &json::key_path(name)].concat(), true.into());
        }
        for (name, value) in values.present() {
            let leaf = [block, &json::key_path(name)].concat();
            for parent in [&leaf[..block.len()], &leaf[..=block.len()]] {
                if json::get(&patched, parent).is_null() {
                    json::set(&mut patched, parent, json!({}));
                    operations.push(operation("add", parent, &json!({})));
                }
            }
            operations.push(operation("add", &leaf, &name.exact(value).into()));
        }
        path::append(text, at, &operations, layout)
    }
}

pub(super) fn pointer(path: &[Segment]) -> String {
    format!("/{}", dotted(path).replace(['.', '['], "/").replace(']', ""))
}

fn operation(op: &str, path: &[Segment], value: &Value) -> Value {
    json!({"op": op, "path": pointer(path), "value": value})
}

/// The operation that makes kustomize fail if the base moves the container with this `block` of resources.
pub(super) fn guard(workload: &Value, block: &[Segment]) -> Option<Value> {
    let path = [&block[..block.len().saturating_sub(1)], &[key("name")]].concat();
    let name = json::get(workload, &path);
    name.is_string().then(|| operation("test", &path, name))
}

/// A deployed kustomization that includes an object.
struct Overlay<'a> {
    scope: Scope<'a>,
    file: &'a str,
    parsed: Kustomization,
    layout: Layout,
    object: &'a Value,
    /// Each name and namespace that the object may have there.
    identities: Vec<(&'a str, Option<&'a str>)>,
    /// It inflates a chart, itself or in a base.
    has_charts: bool,
}

impl<'a> Overlay<'a> {
    fn all(scope: Scope<'a>, build: &'a Build, documents: &'a [SourceDocument], object: &'a Value) -> Vec<Self> {
        let Build::Manifests(manifests) = build else { return Vec::new() };
        let (rendered_name, kind) = (json::name(object), &object["kind"]);
        let definitions = scope.subject.catalog.definitions(string(kind), rendered_name);
        let overlay = |file: &'a String| {
            let inputs = scope.subject.catalog.inputs(&Build::of_file(file));
            let parsed = kustomization::read(&scope.snapshot.masked_text(file)).ok()?;
            let name = rendered_name.strip_prefix(&parsed.prefix).and_then(|name| name.strip_suffix(&parsed.suffix));
            let name = name.unwrap_or(rendered_name);
            let mut manifests = documents.iter().rev().map(|document| &document.value);
            let original =
                manifests.find(|manifest| manifest["kind"] == *kind && may_become(json::name(manifest), name));
            let original = original.map(|manifest| (json::name(manifest), json::written_namespace(manifest)));
            let identities =
                original.into_iter().chain([(name, None), (name, json::written_namespace(object))]).collect();
            let includes_it = inputs.has_unlisted_objects || definitions.iter().any(|one| inputs.files.contains(*one));
            includes_it.then_some(Self {
                scope,
                file,
                parsed,
                layout: scope.subject.catalog.layout_near(file),
                object,
                identities,
                has_charts: inputs
                    .kustomizations
                    .iter()
                    .any(|one| scope.snapshot.masked_text(one).contains("helmCharts")),
            })
        };
        manifests.entries.iter().filter(|entry| is_kustomization(entry)).filter_map(overlay).collect()
    }

    /// The documents of a patch entry that are for this object alone.
    fn own_documents(&self, entry: &PatchEntry) -> Vec<SourceDocument> {
        let Scope { subject, snapshot, .. } = self.scope;
        let is_object =
            |kind: &str, name: &str| self.object["kind"] == kind && self.identities.iter().any(|(own, _)| *own == name);
        let (file, inline) = match &entry.source {
            PatchSource::File(path) => (join(folder(self.file), path).unwrap_or_default(), None),
            PatchSource::Inline(text) => (self.file.to_owned(), Some(json_documents(text))),
        };
        let mut documents = subject.catalog.parsed_files.documents(&file, &snapshot.masked_text(&file));
        documents.retain(|SourceDocument { value, .. }| {
            let is_for_it = match &entry.target {
                Some(target) => target.name.as_ref().is_some_and(|name| {
                    is_object(target.kind.as_deref().unwrap_or_else(|| string(&self.object["kind"])), name)
                }),
                None => is_object(string(&value["kind"]), json::name(value)),
            };
            is_for_it
                && (value.is_array() || value.is_object())
                && inline.as_ref().is_none_or(|inline| inline.contains(value))
                && snapshot.files.link_target(&file).is_none()
        });
        documents
    }

    /// The location at `path` in a new patch file with this `skeleton`. `target`: the kind that it names as its target.
    fn new_patch(
        &self,
        name: &str,
        skeleton: Option<&Value>,
        target: Option<&str>,
        path: &[Segment],
    ) -> Option<EditLocation> {
        let (snapshot, directory) = (self.scope.snapshot, folder(self.file));
        let mut names = (1..=100)
            .map(|n| if n == 1 { format!("{name}-resources.yaml") } else { format!("{name}-resources-{n}.yaml") });
        let file_name = names.find(|candidate| !snapshot.has(&child(directory, candidate)))?;
        let target = target.map(|kind| (kind, name));
        let listed =
            kustomization::with_patch(&snapshot.masked_text(self.file), &file_name, target, self.layout).ok()?;
        let has_start_marker = listed.lines().find(|line| !line.is_empty() && !line.starts_with('#')) == Some("---");
        let marker = has_start_marker.then(|| "---".to_owned());
        let lines = marker.into_iter().chain(skeleton.map(|skeleton| self.layout.block(skeleton, 0)));
        let text = lines.map(|line| line + self.layout.newline).collect::<String>();
        let patch = child(directory, &file_name);
        let path = [&[Segment::Document(json_documents(&text).len().saturating_sub(1))], path].concat();
        let location = EditLocation::new(&patch, path, Shape::Container, Preference::New);
        Some(EditLocation { setup: [(self.file.to_owned(), listed), (patch, text)].into(), ..location })
    }

    /// A new JSON patch for each identity.
    fn new_json_patches(&self) -> Vec<EditLocation> {
        let kind = self.object["kind"].as_str();
        self.identities.iter().filter_map(|(name, _)| self.new_patch(name, None, kind, &[])).collect()
    }

    /// A new strategic merge patch for each identity. The namespace that Helm gets depends on the owner and on the version
    /// of kustomize, so a patch of a chart's output finds its object by kind and name.
    fn new_merge_patches(&self, path: &[Segment]) -> Vec<EditLocation> {
        let patch = |&(name, namespace): &(&str, Option<&str>)| {
            let mut skeleton = json!({"apiVersion": self.object["apiVersion"], "kind": self.object["kind"], "metadata": {"name": name}});
            if let Some(namespace) = namespace {
                skeleton["metadata"]["namespace"] = json!(namespace);
            }
            let target = self.object["kind"].as_str().filter(|_| self.has_charts && namespace.is_none());
            self.new_patch(name, Some(&skeleton), target, path)
        };
        let mut identities = self.identities.clone();
        identities.sort_by_key(|(_, namespace)| self.has_charts && namespace.is_some());
        identities.iter().filter_map(patch).collect()
    }
}

/// Locations for a container that the workload's patches do not have yet.
pub(super) fn for_container(
    scope: Scope<'_>,
    build: &Build,
    documents: &[SourceDocument],
    workload: &Value,
    container: &str,
    addition: Addition,
) -> Vec<EditLocation> {
    let mut locations = Vec::new();
    for overlay in Overlay::all(scope, build, documents, workload) {
        for document in overlay.parsed.patches.iter().rev().flat_map(|entry| overlay.own_documents(entry)) {
            if json::containers(&document.value).all(|(_, entry)| entry["name"] != container) {
                let addition = Some(if document.value.is_array() { Addition::Operations } else { Addition::Container });
                let preference =
                    if document.is_for_other_fields() { Preference::LastResort } else { Preference::Nearby };
                locations.push(EditLocation { addition, ..document.location(&[], Shape::Container, preference) });
            }
        }
        let new =
            if addition == Addition::Container { overlay.new_merge_patches(&[]) } else { overlay.new_json_patches() };
        locations.extend(new.into_iter().map(|location| EditLocation { addition: Some(addition), ..location }));
    }
    locations
}

/// How a new patch gets a container. Kustomize moves the containers of a strategic merge patch to the front, which
/// would change the template.
pub(super) fn addition_for(desired: &ContainerResources, workload: &Value, container: &str) -> Addition {
    let is_first = json::resources_path(workload, container).is_some_and(|path| path.contains(&Segment::Index(0)));
    let would_reorder = desired.len() > 1 && !is_prefix(workload, desired);
    if is_first && !would_reorder { Addition::Container } else { Addition::Operations }
}

/// A new file with these `operations` on an owner, in each overlay that includes it.
pub(super) fn new_json_patch(scope: Scope<'_>, build: &Build, owner: &Value, operations: &Value) -> Vec<Added> {
    let overlays = Overlay::all(scope, build, &[], owner);
    let patches = overlays.iter().filter_map(|overlay| {
        let (name, _) = overlay.identities.first()?;
        overlay.new_patch(name, Some(operations), owner["kind"].as_str(), &[])
    });
    patches.map(|EditLocation { setup, file, path, .. }| Added { setup, file, path }).collect()
}

/// Whether the desired containers are the first of their lists, in the order in which they are edited.
fn is_prefix(workload: &Value, desired: &ContainerResources) -> bool {
    let spec = &json::template(workload)["spec"];
    ["containers", "initContainers"].iter().all(|list| {
        let names = json::items(&spec[list]).iter().map(|entry| string(&entry["name"])).collect::<Vec<_>>();
        let desired = desired.keys().map(String::as_str).filter(|name| names.contains(name));
        names.starts_with(&desired.collect::<Vec<_>>())
    })
}

/// Locations in a new JSON patch of an object.
pub(super) fn new_operations(
    scope: Scope<'_>,
    build: &Build,
    documents: &[SourceDocument],
    object: &Value,
) -> Vec<EditLocation> {
    let overlays = Overlay::all(scope, build, documents, object);
    let patches = overlays.iter().flat_map(Overlay::new_json_patches);
    patches.map(|location| EditLocation { addition: Some(Addition::Operations), ..location }).collect()
}

/// Locations at `path` in a new patch of a `HelmRelease` or another custom resource.
pub(super) fn for_values(
    scope: Scope<'_>,
    build: &Build,
    documents: &[SourceDocument],
    release: &Value,
    path: &[Segment],
    shape: Shape,
) -> Vec<EditLocation> {
    let overlays = Overlay::all(scope, build, documents, release);
    let patches = overlays.iter().flat_map(|overlay| overlay.new_merge_patches(path));
    patches.map(|location| EditLocation { shape, ..location }).collect()
}
