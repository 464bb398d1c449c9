//! Edits of a Helmfile release: the layers that can hold a key, and the other releases that an edit changes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::locations::{EditLocation, Preference};
use crate::core::model::resources::ResourceKey;
use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::path::{Content, Segment, Shape, segments};
use crate::repository::discovery::helmfile::{self, Layer, Release};
use crate::repository::discovery::lookup::Lookup;
use crate::repository::files::{Snapshot, base_name, child};
use crate::repository::json::{self, JsonPath, key, string};
use crate::repository::render::build::{Build, ChartSource, HelmfileRelease};
use crate::source::diagnostic::InputError;

/// Locations for the key at `path` in the values of a release, highest precedence first.
pub(super) fn in_release(
    lookup: &Lookup<'_>,
    id: &HelmfileRelease,
    path: &[Segment],
    shape: Shape,
) -> Vec<EditLocation> {
    let Some(release) = helmfile::release(lookup.snapshot, id) else { return Vec::new() };
    let values = release.values(lookup.snapshot);
    let location = |layer: &Layer, path: &[Segment], shape| {
        let mut others =
            lookup.subject.catalog.helmfiles.releases.iter().filter(|other| other.environment != id.environment);
        let preference = match json::get(&layer.values, path) {
            _ if others.any(|other| !other.may_be_unused && other.reads(&layer.file)) => Preference::LastResort,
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

    if let Some(file) = release.missing_last_file().filter(|file| lookup.snapshot.files.may_create(file)) {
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

/// How an edit affects a release.
pub(super) enum Effect {
    /// Its values change.
    Changed,
    /// Its chart changes, so only a render of this build can tell.
    Render(Box<Build>),
    /// The reason why the effect is not known.
    Unknown(String),
}

/// Whether `file` belongs to a chart with the name of the release's, whose directory is unknown.
fn may_use_chart(Snapshot { files, .. }: Snapshot<'_>, release: &Release, file: &str) -> bool {
    let path = string(&release.identity["Chart"]);
    path.contains(PLACEHOLDER)
        && (files.is_default_values(file) || files.is_chart_template(file))
        && files.chart_of(file).is_some_and(|chart| base_name(chart) == base_name(path))
}

/// The releases that an edit of `file` may change, except the workload's own.
pub(super) fn affected_releases<'a>(
    lookup: &Lookup<'a>,
    leaf: &Build,
    new_tree: Snapshot<'_>,
    file: &str,
) -> Vec<(&'a Release, Effect)> {
    let (catalog, old_tree) = (lookup.subject.catalog, lookup.snapshot);
    let is_chart_file = !catalog.helmfiles.inputs.contains(file) || catalog.files.is_default_values(file);
    let reads_in_chart = |release: &Release| {
        let chart = Build::of_chart(release.chart.clone());
        is_chart_file && matches!(release.chart, ChartSource::Local(_)) && catalog.inputs(&chart).files.contains(file)
    };
    let reads_in_manifests = |release: &Release| {
        release.manifests.as_ref().is_some_and(|directory| match catalog.files.kustomization(directory) {
            Some(kustomization) => catalog.inputs(&Build::of_file(&kustomization)).files.contains(file),
            None => file.starts_with(&child(directory, "")),
        })
    };
    let mut readers = catalog.helmfiles.releases.iter().collect::<Vec<_>>();
    readers.retain(|release| {
        release.reads(file)
            || reads_in_chart(release)
            || reads_in_manifests(release)
            || may_use_chart(old_tree, release, file)
    });
    if let Some(id) = leaf.helmfile() {
        readers.retain(|release| !release.is(id));
    } else if let Some(own) = readers.iter().position(|release| {
        release.name() == lookup.subject.release_name() && lookup.subject.is_in_own_namespace(release)
    }) {
        // The source was found without the helmfile. If that has the release, one of its environments is this one.
        readers.remove(own);
    }
    let mut environments = BTreeMap::new();
    let mut effect = |release: &'a Release| {
        let read = || [old_tree, new_tree].map(|snapshot| helmfile::releases(snapshot, &release.environment));
        let [old, new] = &*environments.entry(&release.environment).or_insert_with(read);
        let (Some(old), Some(new)) = (old.get(release.index), new.get(release.index)) else {
            return Some(Effect::Changed);
        };
        let (old_values, new_values) = (old.values(old_tree), new.values(new_tree));
        if old_values.merged != new_values.merged || reads_in_manifests(release) {
            return Some(Effect::Changed);
        }
        if may_use_chart(old_tree, release, file) {
            return Some(Effect::Unknown("a template function gives the path of its chart".to_owned()));
        }
        // In a template, the edited lines may be behind a condition that is unknown in this environment.
        let omitted = |layers: &[Layer]| {
            let templates = layers.iter().filter_map(|layer| layer.resolved.as_ref());
            templates.map(|resolved| resolved.omitted.clone()).collect::<Vec<_>>()
        };
        if old.may_change_with(old_tree, new) || omitted(&old_values.layers) != omitted(&new_values.layers) {
            return old_values.unknown_reason.map(Effect::Unknown);
        }
        let build = || old.build(old_tree, lookup.subject.release_name(), &lookup.subject.workload.namespace);
        reads_in_chart(release).then(|| Effect::Render(Box::new(Build::Helm(build()))))
    };
    readers.into_iter().filter_map(|release| Some((release, effect(release)?))).collect()
}
