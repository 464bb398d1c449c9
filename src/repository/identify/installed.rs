//! What the installed values and resources say about a source, and about an edit of it.

use serde_json::Value;

use super::deployed::{files_of, rendered_by};
use super::release::installed_values;
use super::{Scope, Source};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::json::{self, JsonPath};
use crate::repository::render::build::Build;
use crate::repository::render::helm::user_values;

/// Compares the values that `edits` replace in `file` with the installed ones. The release's other files and `--set`
/// flags are unknown, so if no deployed revision had the installed values, a later layer may override the edit.
pub(crate) fn doubt_about_replaced_values(
    Scope { subject, snapshot, source }: Scope<'_>,
    edits: &Edits,
    file: &String,
    merge_base: Option<&Edits>,
) -> Option<Doubt> {
    let (installed, Build::Helm(helm)) = (installed_values(subject, snapshot)?, &source.resolved.leaf) else {
        return None;
    };
    let has_layers = !helm.files.is_empty() || helm.helmfile.is_some();
    if !helm.uses_release_values || !source.resolved.parents.is_empty() || !has_layers {
        return None;
    }

    let in_git = values_in(subject, snapshot, source, snapshot.edits)?;
    let mut paths = Vec::from_iter(json::differences(&in_git, &values_in(subject, snapshot, source, edits)?));
    paths.retain(|path| differs_at(path, &in_git, installed.config));
    if paths.is_empty() {
        return None;
    }

    let mut revisions = DeployHistory::of(subject).deployable(std::slice::from_ref(file));
    revisions.extend(merge_base.cloned());
    let mut deployable = revisions.iter().filter_map(|revision| values_in(subject, snapshot, source, revision));
    if deployable.any(|values| !paths.iter().any(|path| differs_at(path, &values, installed.config))) {
        return None;
    }

    paths.retain(|path| !json::get(&in_git, path).is_null());
    let supplier = installed.suppliers(&paths).first().copied();
    Some(match supplier.filter(|_| helm.helmfile.is_none() && !source.naming.declares(helm)) {
        Some(other) => Doubt::ResourcesFromOtherFile { other: other.to_owned() },
        None => Doubt::ResourcesDiffer { file: file.clone() },
    })
}

fn values_in(subject: Subject<'_>, snapshot: Snapshot<'_>, source: &Source, edits: &Edits) -> Option<Value> {
    let snapshot = Snapshot { edits, ..snapshot };
    let Build::Helm(helm) = source.pipeline.resolve(subject.catalog, snapshot).ok()?.leaf else { return None };
    Some(user_values(snapshot, &helm))
}

/// Whether a revision of the source that may have been deployed renders the live resources of the desired containers.
pub(crate) fn had_live_resources(subject: Subject<'_>, source: &Source, desired: &ContainerResources) -> bool {
    let has_live_resources = |edits: &Edits| {
        let rendered = rendered_by(subject, Snapshot { files: &subject.catalog.files, edits }, &source.pipeline);
        rendered.is_some_and(|rendered| {
            let mut names = desired.keys();
            names.all(|name| {
                json::container_resources(&rendered, name) == json::container_resources(&subject.live.workload, name)
            })
        })
    };
    subject.live.operated.is_none()
        && DeployHistory::of(subject).deployable(&files_of(subject, &source.resolved)).iter().any(has_live_resources)
}

/// Whether no other file supplies an installed value that this one lacks.
pub(crate) fn is_only_values_file(subject: Subject<'_>, snapshot: Snapshot<'_>, file: &str) -> bool {
    installed_values(subject, snapshot)
        .is_some_and(|installed| installed.other_layer(&installed.values_of(file)).is_none())
}

/// Whether Helm values have another quantity at a path than the installed ones.
fn differs_at(path: &JsonPath, values: &Value, installed: &Value) -> bool {
    let quantities = |values: &Value| ResourceKey::ALL.map(|key| json::quantity(key, json::get(values, path)));
    let (left, right) = (quantities(values), quantities(installed));
    // The path need not tell whether it holds CPU or memory, so compare every reading that both have.
    let mut readings = left.iter().zip(right).filter_map(|(left, right)| left.zip(right)).peekable();
    if readings.peek().is_none() { left != right } else { readings.any(|(left, right)| left != right) }
}
