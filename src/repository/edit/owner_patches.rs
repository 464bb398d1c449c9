//! Locations in the patches of a Flux Kustomization or an Application, for a path that other environments read too.

use serde_json::{Value, json};

use super::documents::input_documents;
use super::generated::is_marked;
use super::layers::values_prefixes;
use super::locations::{EditLocation, Preference};
use super::owner_entries::{Added, PatchingOwner};
use super::patches::{Addition, addition_for, guard};
use crate::core::model::resources::ContainerResources;
use crate::manifest::path::{Segment, Shape};
use crate::repository::discovery::application_set::{expand, is_application_set};
use crate::repository::discovery::owner::application_sources;
use crate::repository::files::{child, folder};
use crate::repository::identify::Scope;
use crate::repository::json;
use crate::repository::render::build::Build;

impl Added {
    fn location(self, shape: Shape, addition: Option<Addition>) -> EditLocation {
        EditLocation {
            setup: self.setup,
            addition,
            ..EditLocation::new(&self.file, self.path, shape, Preference::Owner)
        }
    }
}

/// The innermost owner that can patch what holds the resources.
fn patching_owner(scope: Scope<'_>) -> Option<PatchingOwner<'_>> {
    let resolved = &scope.source.resolved;
    let last = resolved.parents.len().checked_sub(1)?;

    // Patches do not reach into a chart. The chart's owner has its values, and the owner before that one patches them.
    let stage = if matches!(resolved.leaf, Build::Helm(_)) { last.checked_sub(1)? } else { last };
    Some(PatchingOwner { scope, pipeline: &scope.source.pipeline, resolved, stage })
}

fn merge_patch(object: &Value) -> Value {
    json!({"apiVersion": object["apiVersion"], "kind": object["kind"]})
}

/// In the entry that has resources of the workload, or else in a new one.
pub(super) fn for_container(scope: Scope<'_>, desired: &ContainerResources, container: &str) -> Vec<EditLocation> {
    let Scope { subject, snapshot, source } = scope;
    let Some((owner, workload)) = patching_owner(scope).zip(source.rendered.as_ref()) else {
        return Vec::new();
    };
    let Ok(Some(block)) = subject.resources_path(workload, container) else { return Vec::new() };
    let merges_containers = subject.live.operated.is_none() && subject.workload.kind.merges_containers();

    let mut locations = Vec::new();
    let builds = source.resolved.parents.iter().map(|stage| &stage.build).collect::<Vec<_>>();
    for entry in input_documents(subject.catalog, snapshot, &builds, &["patch"]) {
        let is_own = entry.names(workload) && entry.value.to_string().contains("resources");
        let lacks_container = json::containers(&entry.value).all(|(_, one)| one["name"] != container);
        let addition = if entry.value.is_array() { Addition::Operations } else { Addition::Container };
        if is_own && lacks_container && (merges_containers || entry.value.is_array()) {
            locations.push(EditLocation {
                addition: Some(addition),
                ..entry.location(&[], Shape::Container, Preference::Nearby)
            });
        }
    }

    let addition = if merges_containers { addition_for(desired, workload, container) } else { Addition::Operations };
    let patch = match guard(workload, &block) {
        _ if addition == Addition::Container => merge_patch(workload),
        Some(test) => json!([test]),
        None => json!([{"op": "test", "path": "/kind", "value": workload["kind"]}]),
    };
    locations.extend(
        owner.with_patch(workload, &patch).into_iter().map(|added| added.location(Shape::Container, Some(addition))),
    );
    locations
}

/// In a new entry that patches the inline values of a `HelmRelease` or an Application.
pub(super) fn for_values(scope: Scope<'_>, path: &[Segment], shape: Shape) -> Vec<EditLocation> {
    let Some((owner, last)) = patching_owner(scope).zip(scope.source.resolved.parents.last()) else {
        return Vec::new();
    };
    let Some(path) = mergeable_path(&last.owner, path) else { return Vec::new() };
    let entries = owner.with_patch(&last.owner, &merge_patch(&last.owner));
    entries.into_iter().map(|added| added.below(&path).location(shape, None)).collect()
}

/// The path of a Helm value in its owner. `None` in a list or a string, which a merge patch would replace.
pub(super) fn mergeable_path(owner: &Value, value: &[Segment]) -> Option<Vec<Segment>> {
    let prefix = values_prefixes(owner).into_iter().next().filter(|prefix| !json::get(owner, prefix).is_string())?;
    Some([&prefix, value].concat()).filter(|path| path.iter().all(|segment| matches!(segment, Segment::Key(_))))
}

/// The one change of the repository that would give this environment a place of its own.
pub(crate) fn missing_setup(scope: Scope<'_>) -> Option<String> {
    let Scope { snapshot, source, .. } = scope;
    if let Some(id) = source.resolved.leaf.helmfile() {
        return Some(format!(
            "in {}, end each release's values with a file of its own, such as `RELEASE-{{{{ .Environment.Name }}}}.yaml`, and \
             set `missingFileHandler: Warn`; kapr then creates the file",
            id.environment.root
        ));
    }
    if matches!(&source.resolved.leaf, Build::Helm(helm) if source.naming.declares(helm)) {
        return Some(
            "the last declared file must be this environment's own; check their order, or add a file to both the deploy \
            and the declaration, which kapr then creates"
                .to_owned(),
        );
    }

    if let Some(setup) = values_file_for_each_application(scope) {
        return Some(setup);
    }

    let owner = patching_owner(scope)?;
    let name = &source.pipeline.hops[owner.stage].owner;
    if owner.lacks_kustomization() {
        let path = &owner.manifests()?.path;
        let path = if path.is_empty() { "the root directory" } else { path };
        return Some(format!(
            "list the manifests of {path} in a kustomization.yaml there, so that {name} can take patches"
        ));
    }

    let file = source.resolved.parents[owner.stage].build.label();
    is_marked(snapshot, &file).then(|| {
        format!("list the generated {file} in a kustomization.yaml beside it, so that kapr can patch {name} there")
    })
}

/// For an `ApplicationSet` whose environments share their last values file. Only the name is sure to differ between them.
fn values_file_for_each_application(scope: Scope<'_>) -> Option<String> {
    let owner = scope.subject.live.owner().filter(|_| matches!(scope.source.resolved.leaf, Build::Helm(_)))?;
    let files = scope.snapshot.files;

    for (file, _) in files.texts().filter(|(_, text)| text.contains("ApplicationSet")) {
        for set in scope.snapshot.cached_documents(file).iter().filter(|object| is_application_set(object)) {
            if !expand(files, set).iter().any(|application| json::name(application) == owner.name) {
                continue;
            }

            let template = &set["spec"]["template"];
            let mut lists =
                application_sources(template).iter().map(|source| json::items(&source["helm"]["valueFiles"]));
            let last = lists.rfind(|list| !list.is_empty()).and_then(<[Value]>::last).map(json::string);
            let entry = child(folder(last.unwrap_or_default()), &format!("values-{}.yaml", json::name(template)));
            return Some(format!(
                "in {file}, end the valueFiles of ApplicationSet {} with the line `- '{entry}'`, and set \
                 `ignoreMissingValueFiles: true` beside them; merge and sync that first, and kapr then creates the file",
                json::name(set)
            ));
        }
    }
    None
}
