//! Candidate locations for a container's resources, in order of preference. They are guesses: only a render confirms one.

use serde_json::Value;

use super::addressees::Addressees;
use super::documents::{SourceDocument, input_documents};
use super::patches::{self, Addition};
use super::{custom, renamed};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::manifest::path::{Segment, Shape};
use crate::repository::discovery::pipeline::narrow;
use crate::repository::files::Edits;
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath, items, key, string};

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
    /// A lower layer of values, which other environments are likely to read, or a patch without resources.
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
            } else if document.is_for_other_fields() {
                Preference::LastResort
            } else {
                Preference::Nearby
            };
            locations.push(document.location(&path, Shape::Container, preference));
        }
    }
    locations
}
