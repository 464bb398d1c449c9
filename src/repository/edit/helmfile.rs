//! Edits of a Helmfile release: the layers that can hold a key.

use std::collections::BTreeSet;

use serde_json::Value;

use super::locations::{EditLocation, Preference};
use crate::core::model::resources::ResourceKey;
use crate::manifest::path::{Content, Segment, Shape, segments};
use crate::repository::discovery::helmfile::{self, Layer};
use crate::repository::files::Snapshot;
use crate::repository::json::{self, JsonPath, key, string};
use crate::repository::render::build::HelmfileRelease;
use crate::source::diagnostic::InputError;

/// Locations for the key at `path` in the values of a release, highest precedence first.
pub(super) fn in_release(
    snapshot: Snapshot<'_>,
    id: &HelmfileRelease,
    path: &[Segment],
    shape: Shape,
) -> Vec<EditLocation> {
    let Some(release) = helmfile::release(snapshot, id) else { return Vec::new() };
    let values = release.values(snapshot);
    let location = |layer: &Layer, path: &[Segment], shape| {
        let preference = match json::get(&layer.values, path) {
            Value::Null => Preference::Nearby,
            _ => Preference::Existing,
        };
        EditLocation::new(&layer.file, [&layer.path[..], path].concat(), shape, preference)
    };
    // The key itself and, for a block, each of its quantities.
    let mut targets = vec![(path.to_vec(), shape)];
    if shape == Shape::Resources && !path.is_empty() {
        targets.extend(ResourceKey::ALL.map(|key| ([path, &json::key_path(key)].concat(), Shape::Quantity(key))));
    }
    let mut locations = Vec::new();
    for setting in release.settings().rev() {
        let named = targets.iter().filter(|(path, _)| *path == segments(string(&setting.values["name"])));
        locations.extend(named.map(|(_, shape)| location(setting, &[key("value")], *shape)));
    }
    let templates = values.layers.iter().chain(release.settings()).filter_map(|layer| layer.resolved.as_ref());
    let references = templates.flat_map(|resolved| &resolved.references).collect::<BTreeSet<_>>();
    for (target, shape) in targets.iter().filter(|(target, _)| !target.is_empty()) {
        let current = json::get(&values.merged, target);
        for source in state_sources(release.state_values(), &references, target, current) {
            locations.extend(release.state_layers().iter().rev().map(|layer| location(layer, &source, *shape)));
        }
    }
    locations.extend(values.layers.iter().rev().map(|layer| location(layer, path, shape)));

    if let Some(file) = release.missing_last_file().filter(|file| snapshot.files.may_create(file)) {
        locations.push(EditLocation::new(file, [&[Segment::Document(0)], path].concat(), shape, Preference::New));
    }
    locations
}

/// The state values that a template may copy to `target`, because they have its `current` value.
fn state_sources(
    state: &Value,
    references: &BTreeSet<&JsonPath>,
    target: &[Segment],
    current: &Value,
) -> Vec<JsonPath> {
    let below = |reference: &&JsonPath| {
        (0..=target.len()).rev().map(|at| [reference, &target[at..]].concat()).collect::<Vec<_>>()
    };
    let mut sources = references.iter().flat_map(below).collect::<Vec<_>>();
    sources.retain(|source| {
        !current.is_null() && json::scalar_text(json::get(state, source)) == json::scalar_text(current)
    });
    sources
}

/// The text of the location's file with `content` set, if the file is a template that the release reads.
pub(super) fn set_in_template(
    snapshot: Snapshot<'_>,
    id: &HelmfileRelease,
    location: &EditLocation,
    content: Content<'_>,
) -> Option<Result<String, InputError>> {
    let release = helmfile::release(snapshot, id)?;
    let layers = release.values(snapshot).layers;
    let mut layers = layers.iter().chain(release.settings()).chain(release.state_layers());
    let layer = layers.find(|layer| layer.file == location.file && location.path.starts_with(&layer.path))?;
    Some(layer.resolved.as_ref()?.set(&snapshot.text(&layer.file)?, &location.path, content))
}
