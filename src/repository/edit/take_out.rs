//! Removes the keys and patches with which a branch has set rejected values. With the old amount in them, they would
//! hide later changes of a lower layer.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::sync::Arc;

use serde_json::Value;

use super::addressees::NeighborFiles;
use super::forecast::{self, EditForecast};
use super::removal::{Removal, Versions};
use super::search::Placement;
use super::spelling;
use super::target::Target;
use crate::core::model::resources::{ContainerResources, Setting, Slot, format_values};
use crate::manifest::inject::InjectedChange;
use crate::manifest::removal::candidates;
use crate::repository::discovery::pipeline::{ResolvedPipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::error::PlacementError;
use crate::repository::files::{Edits, Snapshot, base_name, is_kustomization};
use crate::repository::followers;
use crate::repository::identify::Scope;
use crate::repository::json::{self, JsonPath};
use crate::repository::render::Output;
use crate::repository::render::build::Build;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TakeOut {
    pub rejected: ContainerResources,
    /// The values of the merge base.
    pub base: ContainerResources,
    /// The source's changed files, as the merge base has them. A new one is empty.
    pub base_files: Arc<Edits>,
}

/// What the source renders with some edits.
#[derive(Clone)]
struct State {
    edits: Edits,
    values: ContainerResources,
    /// Without `values`.
    workload: Value,
    resolved: ResolvedPipeline,
    output: Arc<Output>,
    /// That of the workload in `output`; `None` if its chart is not rendered.
    position: Option<usize>,
}

struct Remover<'a> {
    scope: Scope<'a>,
    take_out: &'a TakeOut,
    forecast: Option<&'a EditForecast>,
    neighbor_files: NeighborFiles<'a>,
    /// The chart generates a password in each render, and may put its checksum into an annotation.
    is_random: OnceCell<bool>,
}

/// Removes what it can, and then has `place` write the remaining values.
pub(crate) fn then_place(
    scope: Scope<'_>,
    desired: &ContainerResources,
    take_out: &TakeOut,
    forecast: Option<&EditForecast>,
    place: impl Fn(Snapshot<'_>, &ContainerResources) -> Result<Placement, PlacementError>,
) -> Result<Placement, PlacementError> {
    let Scope { subject, snapshot, source } = scope;
    let leaf = &narrow(subject.catalog, &source.resolved.leaf, &subject.definitions());
    let neighbor_files = NeighborFiles::of(subject, Snapshot::unedited(snapshot.files), leaf);
    let remover = Remover { scope, take_out, forecast, neighbor_files, is_random: OnceCell::new() };
    let first = remover.render(snapshot.edits.clone());
    let last = std::iter::successors(first.clone(), |state| remover.next(state)).last();
    let has_no_replacement = |one: &Setting| desired.amount(&one.slot).is_none();
    let stays = |one: &Setting| has_no_replacement(one) && last.as_ref().is_none_or(|last| last.values.has(one));
    let stuck: ContainerResources = take_out.rejected.settings().filter(stays).collect();
    if !stuck.is_empty() {
        return Err(PlacementError::Unremovable { workload: subject.workload.clone(), values: format_values(&stuck) });
    }
    let Some((first, last)) = first.zip(last) else { return place(snapshot, desired) };
    // The default of a chart that is not rendered must not be written out again.
    let is_restored =
        |one: &Setting| first.values.amount(&one.slot) != last.values.amount(&one.slot) && take_out.base.has(one);
    let remaining = &desired.settings().filter(|one| !is_restored(one)).collect();
    let mut placement = place(Snapshot { edits: &last.edits, ..scope.snapshot }, remaining)?;
    for (file, edited) in &mut placement.files {
        if let Some((base, current)) = take_out.base_files.get(file).zip(snapshot.text(file)) {
            *edited = spelling::as_in_base(base, &current, edited);
        }
    }
    for (file, text) in last.edits.iter().filter(|(file, text)| snapshot.edits.get(*file) != Some(text)) {
        placement.files.entry(file.clone()).or_insert_with(|| text.clone());
        placement.original_files.extend(snapshot.text(file).map(|text| (file.clone(), text.into_owned())));
    }
    for (container, before) in first.values.iter().filter(|(name, before)| last.values.get(*name) != Some(before)) {
        let changed = desired.get(container).map_or_default(|values| values.changes_from(before));
        placement.changes.retain(|change| change.container != *container);
        placement.changes.push(InjectedChange {
            workload: subject.workload.to_string(),
            container: container.clone(),
            before: *before,
            changed,
        });
    }
    Ok(placement)
}

impl Remover<'_> {
    /// The largest removal that brings back a value of the merge base, and changes nothing else.
    fn next(&self, state: &State) -> Option<State> {
        let left = self.take_out.rejected.settings().filter(|one| state.values.has(one)).collect::<Vec<_>>();
        let mut files = self.take_out.base_files.iter().filter(|(file, _)| !self.neighbor_files.contains(file));
        files.find_map(|(file, base)| self.remove_from(state, file, base, &left))
    }

    fn remove_from(&self, state: &State, file: &str, base: &str, rejected: &[Setting]) -> Option<State> {
        let is_rejected =
            |text: &str| rejected.iter().any(|one| json::quantity(one.slot.key, &text.into()) == Some(one.amount));
        let snapshot = Snapshot { edits: &state.edits, ..self.scope.snapshot };
        let current = snapshot.text(file).unwrap_or_default();

        // A removal that appears to lose an amount of the merge base is tried last, because it takes a render of its own.
        let mut unlikely = Vec::new();
        for text in candidates(&current, base, &is_rejected) {
            let versions = Versions { file, at_merge_base: base, before: &current, after: &text };
            let removal = Removal::of(&versions, rejected, &self.take_out.base);
            if removal.loses_original {
                unlikely.push(text);
            } else if let Some(after) = self.attempt(state, file, text, Some(&removal)) {
                return Some(after);
            }
        }
        unlikely.into_iter().find_map(|text| self.attempt(state, file, text, None))
    }

    /// The state in which the file has this text, if that is progress.
    fn attempt(&self, state: &State, file: &str, text: String, expected: Option<&Removal>) -> Option<State> {
        let snapshot = Snapshot { edits: &state.edits, ..self.scope.snapshot };
        self.with_text(snapshot, file, text).into_iter().find_map(|edits| {
            if let Some((forecast, removal)) = self.forecast.zip(expected) {
                forecast.expect_removal(self.scope.subject, snapshot, removal, &edits, &self.take_out.base);
            }
            self.render(edits).filter(|after| self.is_progress(state, after))
        })
    }

    /// An empty file is deleted, so it also leaves its kustomization.
    fn with_text(&self, snapshot: Snapshot<'_>, file: &str, text: String) -> Vec<Edits> {
        let with = |edits: &Edits, file: &str, text: String| {
            edits.clone().into_iter().chain([(file.to_owned(), text)]).collect()
        };
        if !text.trim().is_empty() {
            return vec![with(snapshot.edits, file, text)];
        }
        let deleted: Edits = with(snapshot.edits, file, String::new());
        let mut all = Vec::new();
        for (reader, base) in self.take_out.base_files.iter().filter(|(reader, _)| is_kustomization(reader)) {
            let is_file = |path: &str| base_name(path) == base_name(file);
            let texts = candidates(&snapshot.text(reader).unwrap_or_default(), base, &is_file);
            all.extend(texts.into_iter().map(|text| with(&deleted, reader, text)));
        }
        // An owner or a script may name a values file.
        all.push(with(snapshot.edits, file, "{}\n".to_owned()));
        all
    }

    fn is_progress(&self, before: &State, after: &State) -> bool {
        let TakeOut { rejected, base, .. } = self.take_out;
        let is_allowed = |slot: Slot| {
            let amount = after.values.amount(&slot);
            let is_chart_default = amount.is_none() && self.scope.source.rendered.is_none();
            let is_restored = rejected.amount(&slot).is_some() && (amount == base.amount(&slot) || is_chart_default);
            is_restored || amount == before.values.amount(&slot)
        };
        let mut slots = before.values.settings().chain(after.values.settings()).map(|one| one.slot);
        let may_differ = |path: &JsonPath| {
            self.is_random_field(path) || followers::name(&before.workload, &after.workload, path).is_some()
        };
        before.values != after.values
            && slots.all(is_allowed)
            && json::differences(&before.workload, &after.workload).iter().all(may_differ)
            && self.has_same_rest(before, after)
    }

    fn has_same_rest(&self, before: &State, after: &State) -> bool {
        let old = self.other_objects(before);
        let new = self.other_objects(after);
        let differences = |(old, new): (&Cow<'_, Value>, &Cow<'_, Value>)| json::differences(old, new);

        before.output.incomplete_reason == after.output.incomplete_reason
            && before.resolved.incomplete_reason() == after.resolved.incomplete_reason()
            && old.len() == new.len()
            && old.iter().zip(&new).flat_map(differences).all(|path| self.is_random_field(&path))
    }

    /// All that is rendered besides the workload and its owners.
    fn other_objects<'s>(&self, State { resolved, output, position, .. }: &'s State) -> Vec<Cow<'s, Value>> {
        let catalog = self.scope.subject.catalog;
        let others = output.objects.iter().enumerate().filter(|(index, _)| Some(*index) != *position);
        let others = others.map(|(_, object)| object).filter(|object| !resolved.has_owner(object));
        let siblings = resolved.parents.iter().flat_map(|stage| stage.siblings(catalog, resolved, &output.objects));

        let all = others.map(Cow::Borrowed).chain(siblings.map(Cow::Owned));
        all.filter(|object| object["kind"] != "Secret" || !self.is_random()).collect()
    }

    fn is_random_field(&self, path: &JsonPath) -> bool {
        json::last_key(path).contains("checksum") && self.is_random()
    }

    fn is_random(&self) -> bool {
        let Scope { subject, snapshot, source } = self.scope;
        let leaf = &source.resolved.leaf;
        matches!(leaf, Build::Helm(_))
            && *self.is_random.get_or_init(|| {
                let output = subject.render(snapshot, leaf);
                subject.render_again(snapshot, leaf, &output) != output.objects
            })
    }

    fn render(&self, edits: Edits) -> Option<State> {
        let Scope { subject: subject @ Subject { catalog, .. }, source, .. } = self.scope;
        let snapshot = Snapshot { edits: &edits, ..self.scope.snapshot };
        let resolved = source.pipeline.resolve(catalog, snapshot).ok()?;
        let resolved = resolved.comparable_with(&source.resolved, catalog, snapshot);
        let leaf = narrow(catalog, &resolved.leaf, &subject.definitions());
        let output = forecast::render(self.forecast, subject, snapshot, &leaf);
        let mut position = None;
        let (mut own, pattern) = match (&source.rendered, &leaf, &source.resolved.leaf) {
            (None, Build::Helm(now), Build::Helm(first)) => {
                (subject.effective_values(snapshot, now), Some(subject.effective_values(self.scope.snapshot, first)))
            }
            _ => (output.objects[*position.insert(subject.workload_index(&output.objects)?)].clone(), None),
        };
        // A patch moves its containers to the front.
        let list = [json::template_path(&own), vec![json::key("spec"), json::key("containers")]].concat();
        if let Value::Array(mut containers) = json::get(&own, &list).clone() {
            containers.sort_by_key(|container| container["name"].to_string());
            json::set(&mut own, &list, containers.into());
        }
        let rejected = &self.take_out.rejected;
        let mut values = ContainerResources::new();
        for name in rejected.keys() {
            let target = Target::find(self.scope, rejected, pattern.as_ref().unwrap_or(&own), name, None).ok()?;
            values.insert(name.clone(), target.read(&own));
            for path in json::leaves(&own).into_keys().filter(|path| target.key_at(path).is_some()).collect::<Vec<_>>()
            {
                json::set(&mut own, &path, Value::Null);
            }
        }
        Some(State { edits, values, workload: own, resolved, output, position })
    }
}
