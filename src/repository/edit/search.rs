//! Tries candidate locations in order and keeps the first edit that passes verification.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::generated::{ScriptOutputs, has_generated_header};
use super::locations::{EditLocation, at_values_path, in_manifests, in_values, path_below_layer};
use super::probe::{is_block, matching_block, probe};
use super::templates::{in_templates, is_hard_coded};
use super::verify::{Verdict, Verifier};
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::manifest::inject::{InjectedChange, request_above_limit_message};
use crate::manifest::path::{self, Shape, dotted, segments};
use crate::manifest::{chart_template, gotmpl};
use crate::repository::deploy::DeployMethod;
use crate::repository::discovery::pipeline::narrow;
use crate::repository::discovery::select::{CandidateSource, Lookup};
use crate::repository::error::PlacementError;
use crate::repository::files::{Edits, Snapshot, is_gotmpl, is_kustomization};
use crate::repository::json::{self, JsonPath, string};
use crate::repository::render::build::{Build, plugin_reason};
use crate::repository::render::helm::{effective_values, user_values};

/// The most locations that are tried for one container.
const MAX_LOCATIONS: usize = 24;

/// The new contents of files, and their effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    pub files: Edits,
    /// The contents that `files` replace. New files are absent.
    pub original_files: Edits,
    /// The files that the source was rendered from. The verification is valid only if they have no uncommitted changes.
    pub inputs: BTreeSet<String>,
    pub changes: Vec<InjectedChange>,
    /// Why the result is not verified by rendering.
    pub unverified: Option<String>,
    /// Other environments and fields that change too, which `--allow-shared` permits.
    pub shared_with: BTreeSet<String>,
    pub deploy: DeployMethod,
}

struct Search<'a> {
    verifier: Verifier<'a>,
    script_outputs: &'a ScriptOutputs,
    desired: &'a ContainerResources,
    /// The edits planned for earlier workloads, and those accepted so far for this one.
    edits: Edits,
    /// The resources with `edits` applied.
    current: ContainerResources,
    shared_with: BTreeSet<String>,
    unverified: Option<String>,
}

/// Finds the edit that gives a workload the `desired` resources. Writes nothing to the work tree.
pub(crate) fn place(
    lookup: Lookup<'_>,
    script_outputs: &ScriptOutputs,
    desired: &ContainerResources,
) -> Result<Placement, PlacementError> {
    let selected = lookup.select()?;
    let leaf = narrow(lookup.catalog, &selected.resolved.leaf, &lookup.definitions());
    let output = lookup.catalog.renderer.render(lookup.snapshot, &leaf, lookup.live.release.as_ref());
    let unverified = output.incomplete_reason.as_deref().or_else(|| selected.resolved.incomplete_reason());
    let unverified = unverified.or(selected.unverified_reason.as_deref()).map(str::to_owned);
    // The rendered workload, or the values of a chart that cannot be rendered.
    let object = match (&selected.rendered, &leaf) {
        (None, Build::Helm(helm)) => effective_values(lookup.snapshot, helm, lookup.live.release.as_ref()),
        (rendered, _) => rendered.clone().unwrap_or_default(),
    };
    let path_of = |name: &String| {
        Ok((name.clone(), block_path(&lookup, &selected, &object, name, desired, output.incomplete_reason.as_deref())?))
    };
    let block_paths = desired.keys().map(path_of).collect::<Result<BTreeMap<_, _>, PlacementError>>()?;
    let mut verifier = Verifier { lookup, selected: &selected, block_paths, goal: ContainerResources::new() };
    let (current, mut changes) = (verifier.resources(&object), Vec::new());
    reject_plugin_mismatch(&lookup, &leaf, &current, desired)?;
    for ((name, target), original) in desired.iter().zip(current.values()) {
        if let Some(reason) = request_above_limit_message(name, original, target) {
            return Err(PlacementError::AboveLimit { origin: selected.pipeline.label(), reason });
        }
        verifier.goal.insert(name.clone(), original.overlaid(target));
        let changed = target.changes_from(original);
        if !changed.is_empty() {
            let (workload, container) = (lookup.workload.to_string(), name.clone());
            changes.push(InjectedChange { workload, container, before: *original, changed });
        }
    }
    let edits = lookup.snapshot.edits.clone();
    let mut search =
        Search { verifier, script_outputs, desired, edits, current, shared_with: BTreeSet::new(), unverified };
    desired.keys().try_for_each(|container| search.place_container(container))?;
    let Search { edits: mut files, shared_with, unverified, .. } = search;
    files.retain(|file, text| lookup.snapshot.edits.get(file) != Some(text));
    let original_files =
        files.keys().filter_map(|file| Some((file.clone(), lookup.snapshot.text(file)?.into_owned()))).collect();
    let builds = selected.resolved.parents.iter().map(|stage| &stage.build).chain([&leaf]);
    let inputs = builds.flat_map(|build| lookup.catalog.inputs(build).ordered.clone());
    let inputs = inputs.chain(lookup.override_files(&selected.resolved)).collect();
    let deploy = DeployMethod::of(&lookup, &selected, &leaf);
    Ok(Placement { files, original_files, inputs, changes, unverified, shared_with, deploy })
}

/// Refuses a source behind an Argo CD plugin unless git has the live or the desired resources. Plugins are never run,
/// so that is the only evidence that the plugin leaves resources unchanged.
fn reject_plugin_mismatch(
    lookup: &Lookup<'_>,
    leaf: &Build,
    current: &ContainerResources,
    desired: &ContainerResources,
) -> Result<(), PlacementError> {
    let Build::Manifests(manifests) = leaf else { return Ok(()) };
    let agrees = |(name, current): (&String, &Resources)| {
        let live = json::container_resources(&lookup.live.workload, name).unwrap_or_default();
        let goal = live.overlaid(&desired[name]);
        ResourceKey::ALL.into_iter().all(|key| [live.get(key), goal.get(key)].contains(&current.get(key)))
    };
    if !manifests.has_plugin || lookup.options.file.is_some() || current.iter().all(agrees) {
        return Ok(());
    }
    let reason =
        format!("{}, and the resources in its files differ from those in the cluster", plugin_reason(&manifests.path));
    Err(PlacementError::Unrenderable { workload: lookup.workload.clone(), reason })
}

/// The path of a container's resources in `object`: the rendered workload, or the values of an unrenderable chart.
fn block_path(
    lookup: &Lookup<'_>,
    selected: &CandidateSource,
    object: &Value,
    container: &str,
    desired: &ContainerResources,
    incomplete_reason: Option<&str>,
) -> Result<JsonPath, PlacementError> {
    let (origin, name) = (selected.pipeline.label(), container.to_owned());
    if selected.rendered.is_some() {
        return json::resources_path(object, container).ok_or_else(|| {
            let present = json::containers(object).map(|(_, entry)| string(&entry["name"]).to_owned()).collect();
            PlacementError::ContainerNotInSource {
                workload: lookup.workload.to_string(),
                container: name,
                origin,
                present,
            }
        });
    }
    if let Some(values_path) = lookup.options.values_paths.get(container) {
        // A `--values-path` starts at the top of the file, which may be above the values.
        let layers = in_values(lookup, &selected.resolved, &[], Shape::Resources);
        let layers = layers.iter().filter(|layer| Some(layer.file.as_str()) == lookup.options.named_file());
        let path = layers.filter_map(|layer| path_below_layer(&layer.path, values_path)).min_by_key(Vec::len);
        let holds_block =
            |node: &Value| node.is_null() || is_block(node) || node.as_object().is_some_and(serde_json::Map::is_empty);
        let path = path.filter(|path| holds_block(json::get(object, path)));
        let origin = format!("{values_path} of {origin}");
        return path.ok_or(PlacementError::NoEffect { container: name, origin, is_hard_coded: false });
    }
    let conventional =
        segments(&if desired.len() == 1 { "resources".to_owned() } else { format!("{container}.resources") });
    let conventional =
        (lookup.options.values_file.is_some() && json::get(object, &conventional).is_object()).then_some(conventional);
    let release = if let Build::Helm(helm) = &selected.resolved.leaf { helm.release_name.as_str() } else { "" };
    let path = matching_block(lookup, release, object, container, &desired[container]).or(conventional);
    let reason = incomplete_reason.unwrap_or_default().to_owned();
    path.ok_or(PlacementError::UnknownKey { container: name, reason })
}

impl Search<'_> {
    /// The desired values that the container does not have yet.
    fn remaining(&self, container: &str) -> Resources {
        self.desired[container].changes_from(&self.current[container])
    }

    fn place_container(&mut self, container: &str) -> Result<(), PlacementError> {
        if self.remaining(container).is_empty() {
            return Ok(());
        }
        let (renderer, mut refusal) = (&self.verifier.lookup.catalog.renderer, self.no_effect(container));
        // Discard failures from before this search.
        renderer.take_transient_failure();
        for location in self.locations(container) {
            match self.attempt(&location, container) {
                // A patch on top of generated output would hide later changes to its source.
                Err(error @ PlacementError::Generated { generator: Some(_), .. }) => return Err(error),
                // A hard-coded block with a side effect belongs to another container that has the same resources.
                Err(PlacementError::SideEffect { file, .. }) if self.is_chart_template(&file) => {}
                Err(error) if error.rank() > refusal.rank() => refusal = error,
                Ok(()) if self.remaining(container).is_empty() => return Ok(()),
                _ => {}
            }
        }
        // After a transient failure, "no effect" is unproven: the failed render may have been for the right location.
        Err(match (refusal, renderer.take_transient_failure()) {
            (PlacementError::NoEffect { container, origin, .. }, Some(reason)) => {
                PlacementError::IncompleteSearch { container, origin, reason }
            }
            (refusal, _) => refusal,
        })
    }

    /// The refusal if no location changes the container.
    fn no_effect(&self, name: &str) -> PlacementError {
        let (Verifier { lookup, selected, .. }, container) = (&self.verifier, name.to_owned());
        let sets_resources = |file: &String| {
            let text = lookup.snapshot.masked_text(file).to_lowercase();
            ["cpu", "memory", "resources"].iter().any(|keyword| text.contains(keyword))
        };
        if let Some(file) = lookup.override_files(&selected.resolved).into_iter().rfind(sets_resources) {
            return PlacementError::Overridden { container, file };
        }
        let origin = match (lookup.options.values_paths.get(name), lookup.options.values_file.as_ref()) {
            (Some(path), Some(file)) => format!("{path} of {file}"),
            _ => selected.pipeline.label(),
        };
        let is_hard_coded = !lookup.options.values_paths.contains_key(name)
            && is_hard_coded(lookup, &selected.resolved.leaf, &self.current[name]);
        PlacementError::NoEffect { container, origin, is_hard_coded }
    }

    fn locations(&self, container: &str) -> Vec<EditLocation> {
        let (selected, options) = (self.verifier.selected, self.verifier.lookup.options);
        let snapshot = Snapshot { edits: &self.edits, ..self.verifier.lookup.snapshot };
        let (lookup, resolved) = (&Lookup { snapshot, ..self.verifier.lookup }, &selected.resolved);
        let path_and_file = options.values_paths.get(container).zip(options.named_file());
        let mut candidates = match (&resolved.leaf, &selected.rendered, path_and_file) {
            (_, None, _) => in_values(lookup, resolved, &self.verifier.block_paths[container], Shape::Resources),
            (_, _, Some((path, file))) => at_values_path(lookup, resolved, file, path),
            (Build::Helm(helm), ..) => {
                let keys = probe(&self.verifier.lookup, helm, container, &self.remaining(container));
                if keys.is_empty() {
                    in_templates(lookup, resolved, &self.current[container])
                } else {
                    keys.iter().flat_map(|(path, shape)| in_values(lookup, resolved, path, *shape)).collect()
                }
            }
            (_, Some(workload), _) => in_manifests(lookup, resolved, workload, container, self.desired),
        };
        // `--file` may also just select the environment, by naming a file that holds no resources.
        if let Some(file) = options.named_file().filter(|file| !is_kustomization(file))
            && (options.values_file.is_some() || candidates.iter().any(|location| location.file == file))
        {
            candidates.retain(|location| location.file == file);
        }
        candidates.sort_by_key(|location| location.preference);
        // Drop duplicates. A new patch is exempt from `MAX_LOCATIONS`.
        let mut unique = Vec::<EditLocation>::new();
        for location in candidates {
            let is_same =
                |other: &EditLocation| EditLocation { preference: other.preference, ..location.clone() } == *other;
            if !unique.iter().any(is_same) && (unique.len() < MAX_LOCATIONS || !location.setup.is_empty()) {
                unique.push(location);
            }
        }
        unique
    }

    /// Sets the remaining values at a location, and keeps those that take effect. `Ok` even if none does.
    fn attempt(&mut self, location: &EditLocation, container: &str) -> Result<(), PlacementError> {
        let remaining = self.remaining(container);
        let mut values = remaining;
        if let Shape::Quantity(key) = location.shape {
            values = Resources::default();
            values.set(key, remaining.get(key));
        }
        let mut can_write_whole_block = location.shape == Shape::Resources;
        while !values.is_empty() {
            let edits = self.edits_with(location, &values)?;
            let base = self.verifier.lookup.snapshot.edits;
            let edited = edits.keys().filter(|file| base.get(*file) != edits.get(*file)).map(String::as_str).collect();
            let (rendered, allowed_side_effect) = match self.verifier.check(&edits, &edited) {
                Verdict::Clean { resources, allowed_side_effect } => (resources, allowed_side_effect),
                Verdict::Broken => return Ok(()),
                // Some charts replace their default block instead of merging with it, so retry with the whole block.
                Verdict::SideEffect(field) if can_write_whole_block && self.is_in_block(&field, container) => {
                    (values, can_write_whole_block) = (self.verifier.goal[container], false);
                    continue;
                }
                Verdict::SideEffect(field) => {
                    return Err(PlacementError::SideEffect { file: location.file.clone(), field });
                }
            };
            // Retry without the values that had no effect here.
            let overridden = values.changes_from(&rendered[container]);
            if !overridden.is_empty() {
                overridden.present().for_each(|(key, _)| values.set(key, None));
                continue;
            }
            if rendered[container] != self.current[container] {
                self.reject_generated(location)?;
                let unverified = self.check_against_release(location, &values)?;
                self.check_other_environments(&edits, &edited)?;
                self.unverified = self.unverified.take().or(unverified);
                self.shared_with.extend(allowed_side_effect);
                (self.edits, self.current) = (edits, rendered);
            }
            break;
        }
        Ok(())
    }

    /// Whether the field of a `Verdict::SideEffect` is in the container's own resources.
    fn is_in_block(&self, field: &str, container: &str) -> bool {
        let workload = self.verifier.lookup.workload;
        field.starts_with(&dotted(&self.verifier.block_paths[container]))
            && field.ends_with(&format!("{} {}", workload.kind.name(), workload.name))
    }

    fn is_chart_template(&self, file: &str) -> bool {
        let Verifier { lookup, selected, .. } = &self.verifier;
        matches!(selected.resolved.leaf, Build::Helm(_)) && lookup.snapshot.files.is_chart_template(file)
    }

    /// The edits so far, plus `values` at `location`.
    fn edits_with(&self, location: &EditLocation, values: &Resources) -> Result<Edits, PlacementError> {
        let (mut edits, file) = (self.edits.clone(), &location.file);
        edits.extend(location.setup.clone());
        let text =
            Snapshot { edits: &edits, ..self.verifier.lookup.snapshot }.text(file).unwrap_or_default().into_owned();
        let set = if self.is_chart_template(file) {
            chart_template::set
        } else if is_gotmpl(file) {
            gotmpl::set
        } else {
            path::set
        };
        let new = set(&text, &location.path, location.shape, values)
            .map_err(|error| PlacementError::uneditable(error, file))?;
        edits.insert(file.clone(), new);
        Ok(edits)
    }

    fn reject_generated(&self, location: &EditLocation) -> Result<(), PlacementError> {
        let snapshot = self.verifier.lookup.snapshot;
        for file in location.setup.keys().chain([&location.file]) {
            let generator = self.script_outputs.generator_of(snapshot, file);
            if generator.is_some() || snapshot.text(file).is_some_and(|text| has_generated_header(&text)) {
                return Err(PlacementError::Generated { file: file.clone(), generator });
            }
        }
        Ok(())
    }

    /// Compares the values to be replaced with those of the installed release, whose other files and `--set` flags are
    /// unknown. If they differ, a later layer may override the edit. That is an error, unless the user named the file
    /// and no other file has the installed values. In that case, returns why the edit is unverified.
    fn check_against_release(
        &self,
        location: &EditLocation,
        values: &Resources,
    ) -> Result<Option<String>, PlacementError> {
        let Verifier { lookup, selected, .. } = &self.verifier;
        let (Some(installed), Build::Helm(helm)) = (lookup.installed_values(), &selected.resolved.leaf) else {
            return Ok(None);
        };
        if !helm.uses_release_values || !selected.resolved.parents.is_empty() || helm.files.is_empty() {
            return Ok(None);
        }
        let (in_git, file) = (user_values(lookup.snapshot, helm), &location.file);
        let differing = values.present().filter_map(|(key, _)| {
            let rest = if location.shape == Shape::Resources { json::key_path(key) } else { Vec::new() };
            let path = [location.path.clone(), rest].concat();
            let quantity_in = |helm_values: &Value| json::quantity(key, json::get(helm_values, &path));
            let differs = quantity_in(&in_git) != quantity_in(installed.config);
            differs.then_some(path)
        });
        let (unset, replaced) = differing.partition::<Vec<_>, _>(|path| json::get(&in_git, path).is_null());
        let reason = match installed.suppliers(&replaced).first() {
            _ if unset.is_empty() && replaced.is_empty() => return Ok(None),
            Some(other) => format!("the installed release has the resources from {other}"),
            None if lookup.options.values_file.is_some() => {
                return Ok(Some(format!("the resources of the installed release differ from {file}")));
            }
            None => "the installed release has different requests or limits".to_owned(),
        };
        Err(PlacementError::Unconfirmed { workload: lookup.workload.clone(), origin: file.clone(), reason })
    }

    /// Refuses an edit that changes another environment or, with `--allow-shared`, records that environment.
    fn check_other_environments(&mut self, edits: &Edits, edited: &BTreeSet<&str>) -> Result<(), PlacementError> {
        let Some((file, other)) = self.verifier.affected_environment(edits, edited) else { return Ok(()) };
        if !self.verifier.lookup.options.allow_shared {
            return Err(PlacementError::Shared { file, other });
        }
        self.shared_with.insert(other);
        Ok(())
    }
}
