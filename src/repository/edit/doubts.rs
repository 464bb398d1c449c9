//! The doubts about an edit, whether `commit` plans it or a branch already has it.

use std::collections::BTreeSet;

use super::addressees::NeighborFiles;
use super::risks::Risks;
use super::unread;
use super::verify::Verifier;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::repository::doubt::{Doubt, Doubts};
use crate::repository::error::PlacementError;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::identify::installed::{doubt_about_replaced_values, had_live_resources};
use crate::repository::identify::{Scope, Source};
use crate::repository::readers::trial::TrialEdit;
use crate::repository::render::Output;
use crate::repository::render::build::Build;
use crate::repository::{PlacementOptions, json};

/// A change of resources that is committed.
pub(crate) struct Change<'a> {
    /// The values of all containers after it.
    pub values: &'a ContainerResources,
    pub output: &'a Output,
    /// The files in which it sets resources.
    pub files: &'a BTreeSet<String>,
    /// The values of the changed containers before it.
    pub replaced: &'a ContainerResources,
}

/// Those that hold wherever the edit goes. `current`: what the source gives the desired containers without it.
pub(super) fn about_source(
    scope: Scope<'_>,
    desired: &ContainerResources,
    options: &PlacementOptions,
    output: &Output,
    current: &ContainerResources,
) -> Doubts {
    let source = scope.source;
    let mut doubts = about_rendering(source, output).with(source.doubts.clone());
    if !doubts.is_empty() && source.rendered.is_none() {
        let is_chart = matches!(source.resolved.leaf, Build::Helm(_));
        let is_named = !source.naming.values_paths.is_empty() || !options.naming.values_paths.is_empty();
        if may_drop_preset(scope, current, desired) {
            doubts.add(Doubt::MayDropPreset);
        } else if is_chart && !is_named && !is_key_proven(scope, current, desired) {
            doubts.add(Doubt::UnprovenKey);
        }
    }

    // Plugins are never run, so only equal resources show that one leaves them alone. The source of a take-out has the
    // values of its branch.
    let is_reproduced = options.take_out.is_some() || has_live_resources(scope, current, desired);
    let path = scope.subject.path_behind_plugin(&source.resolved.leaf);
    let path = path.filter(|_| !is_reproduced && !had_live_resources(scope.subject, source, desired));
    doubts.with(path.map(|path| Doubt::PluginChangesResources { path }))
}

pub(crate) fn about_rendering(source: &Source, output: &Output) -> Doubts {
    let own = output.incomplete_reason.as_deref().filter(|_| !output.lacks_only_plugin);
    let reasons = own.into_iter().chain(source.resolved.incomplete_reason());
    Doubts::default().with(reasons.map(|reason| Doubt::NotRendered { reason: reason.to_owned() }))
}

/// The `changed` files that may set the workload's resources, before the change or after it. `scope` has them as they were.
pub(crate) fn without_neighbors(
    Scope { subject, snapshot, .. }: Scope<'_>,
    leaf: &Build,
    changed: &BTreeSet<String>,
) -> BTreeSet<String> {
    let before = NeighborFiles::of(subject, snapshot, leaf);
    let after = NeighborFiles::of(subject, Snapshot::unedited(snapshot.files), leaf);
    changed.iter().filter(|file| !before.contains(file) || !after.contains(file)).cloned().collect()
}

/// What `commit` would say about the change. `before` has its files as they were.
pub(crate) fn about_change(scope: Scope<'_>, change: &Change<'_>) -> Doubts {
    let Change { values, output, files, replaced } = *change;
    // With this, the checks record what they would otherwise refuse.
    let options = PlacementOptions { allow_shared: true, ..PlacementOptions::default() };
    let verifier = Verifier::new(scope, &options);
    let after = Edits::new();

    let mut risks = Risks { doubts: about_source(scope, values, &options, output, replaced), ..Risks::default() };
    for file in files {
        if let Err(PlacementError::Generated { file, generator }) = risks.check_generated(&verifier, file) {
            let script = generator.unwrap_or_else(|| "its generator".to_owned());
            risks.doubts.add(Doubt::MayBeOverwritten { file, script });
        }
    }

    let edited = files.iter().map(String::as_str).collect();
    let trial = TrialEdit::new(verifier.scope, &after, &edited);
    let _ = risks.check_other_environments(&verifier, &trial, false);

    let about_release = files.last().and_then(|file| doubt_about_replaced_values(scope, &after, file, None));
    let unread = unread::inputs(scope, &after);
    risks.doubts.with(about_release).with(unread::doubt(scope, values, &unread, replaced))
}

/// Whether a container has no resources in the source, and the cluster has a value that the edit does not set.
fn may_drop_preset(scope: Scope<'_>, current: &ContainerResources, desired: &ContainerResources) -> bool {
    current.iter().filter(|(_, values)| values.is_empty()).any(|(name, _)| {
        let live = json::container_resources(&scope.subject.live.workload, name).unwrap_or_default();
        let written = desired.get(name).copied().unwrap_or_default();
        live.present().any(|(key, _)| written.get(key).is_none())
    })
}

/// Whether each block has a live amount, or the live container already has what replaces it.
fn is_key_proven(scope: Scope<'_>, current: &ContainerResources, desired: &ContainerResources) -> bool {
    current.iter().all(|(name, values)| {
        let live = json::container_resources(&scope.subject.live.workload, name).unwrap_or_default();
        let is_known =
            |key, amount| [Some(amount), desired.get(name).and_then(|one| one.get(key))].contains(&live.get(key));
        values.present().any(|(key, amount)| live.get(key).is_some() && is_known(key, amount))
    })
}

/// Whether each amount of the source is the live or the desired one.
fn has_live_resources(scope: Scope<'_>, current: &ContainerResources, desired: &ContainerResources) -> bool {
    current.iter().all(|(name, current)| {
        let live = json::container_resources(scope.subject.live.with_pods(), name).unwrap_or_default();
        let goal = live.overlaid(&desired[name]);
        ResourceKey::ALL.into_iter().all(|key| [live.get(key), goal.get(key)].contains(&current.get(key)))
    })
}
