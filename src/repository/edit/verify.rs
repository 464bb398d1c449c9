//! Verification of an edit by rendering: the workload gets its values, and nothing else changes in its environment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::changes::Changes;
use super::copies;
use super::forecast::{self, EditForecast};
use super::target::Target;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::suggestion::Hint;
use crate::manifest::path::Segment;
use crate::repository::discovery::pipeline::{ParentStage, Pipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::error::{SharedAmounts, Sharer};
use crate::repository::files::{Edits, Snapshot};
use crate::repository::identify::Scope;
use crate::repository::json::JsonPath;
use crate::repository::operated::needs_item;
use crate::repository::render::Output;
use crate::repository::render::build::Build;
use crate::repository::{PlacementOptions, followers, json};

pub(crate) struct Verifier<'a> {
    pub scope: Scope<'a>,
    pub options: &'a PlacementOptions,
    /// Only set while rendering ahead, whose placements are discarded.
    pub forecast: Option<&'a EditForecast>,
    /// Where each container's resources are in the rendered workload, or in an unrenderable chart's values.
    pub targets: BTreeMap<String, Target>,
    /// The resources that each container must end up with.
    pub goal: ContainerResources,
}

pub(crate) enum EditVerdict {
    Clean {
        /// Those of each container after the edit.
        resources: ContainerResources,
        /// The other changes that `--allow-shared` permits, and the copies of the values.
        side_effects: BTreeSet<Hint>,
        /// What follows the values in the workload itself. The caller decides whether that is acceptable.
        followers: BTreeSet<String>,
    },
    /// The edit breaks the render, or removes the workload from it.
    Broken,
    /// The chart's schema rejects the edit.
    Invalid,
    /// Another field changes.
    SideEffect {
        /// Usually `PATH of KIND NAME`.
        field: String,
        /// The desired containers whose own resources change in another way than intended.
        blocks: BTreeSet<String>,
        /// The other containers whose resources change, if nothing else does.
        sharers: BTreeMap<Sharer, SharedAmounts>,
    },
}

impl<'a> Verifier<'a> {
    /// One that expects no change at all.
    pub(super) fn new(scope: Scope<'a>, options: &'a PlacementOptions) -> Self {
        Self { scope, options, forecast: None, targets: BTreeMap::new(), goal: ContainerResources::new() }
    }

    pub(super) fn render(&self, snapshot: Snapshot<'_>, build: &Build) -> Arc<Output> {
        forecast::render(self.forecast, self.scope.subject, snapshot, build)
    }

    /// The output of the last build, and the index of the workload in it. If a chart cannot be rendered, its values
    /// stand in for the workload.
    fn render_leaf(&self, snapshot: Snapshot<'_>, build: &Build) -> (Arc<Output>, Option<usize>) {
        if let (Build::Helm(helm), None) = (build, &self.scope.source.rendered) {
            let values = self.scope.subject.effective_values(snapshot, helm);
            return (Arc::new(Output::complete(vec![values])), Some(0));
        }
        let output = self.render(snapshot, build);
        let position = self.scope.subject.workload_index(&output.objects);
        (output, position)
    }

    /// Compares the pipeline before any edit with the pipeline after `edits`, which change the `edited` files.
    pub(crate) fn check(&self, edits: &Edits, edited: &BTreeSet<&str>) -> EditVerdict {
        let Scope { subject: Subject { catalog, .. }, snapshot: old_tree, .. } = self.scope;
        let new_tree = Snapshot { edits, ..old_tree };
        let Ok(new_pipeline) = self.scope.source.pipeline.resolve(catalog, new_tree) else {
            return EditVerdict::Broken;
        };
        let old_pipeline = &self.scope.source.resolved.comparable_with(&new_pipeline, catalog, old_tree);
        let focus = self.scope.subject.definitions().union(edited).copied().collect();
        let [old_leaf, new_leaf] = [&old_pipeline.leaf, &new_pipeline.leaf].map(|build| narrow(catalog, build, &focus));
        let (old_output, _) = self.render_leaf(old_tree, &old_leaf);
        let has_lost_render = old_pipeline.incomplete_reason() != self.scope.source.resolved.incomplete_reason()
            || old_pipeline.leaf != self.scope.source.resolved.leaf && old_output.incomplete_reason.is_some();
        if has_lost_render {
            return EditVerdict::Broken;
        }

        let stages = old_pipeline.parents.iter().zip(&new_pipeline.parents);
        // A stage whose inputs are unchanged gets the same cached output.
        for (old, new) in stages.filter(|(old, new)| !Arc::ptr_eq(&old.output, &new.output)) {
            if old.output.incomplete_reason != new.output.incomplete_reason {
                return EditVerdict::Broken;
            }
            let rerender = || {
                let output = Arc::new(catalog.renderer.render_again(old_tree, &old.build, None, &old.output));
                ParentStage { output, ..old.clone() }.siblings(catalog, old_pipeline, &old_output.objects)
            };
            let [old_siblings, new_siblings] =
                [old, new].map(|stage| stage.siblings(catalog, old_pipeline, &old_output.objects));
            if let Some(field) = Changes::between(&old_siblings, &new_siblings, |_, _| false, rerender).first() {
                return EditVerdict::SideEffect { field, blocks: BTreeSet::new(), sharers: BTreeMap::new() };
            }
        }

        let (new, position) = self.render_leaf(new_tree, &new_leaf);
        if new.is_schema_mismatch {
            return EditVerdict::Invalid;
        }
        let Some(position) = position.filter(|_| old_output.incomplete_reason == new.incomplete_reason) else {
            return EditVerdict::Broken;
        };
        let is_expected = |index: usize, path: &[Segment]| {
            index == position && self.is_at_goal(&new.objects[position], path)
                || old_pipeline.has_owner(&new.objects[index])
        };
        let rerender = || match self.scope.source.rendered {
            Some(_) => self.scope.subject.render_again(old_tree, &old_leaf, &old_output),
            None => old_output.objects.clone(),
        };
        let source = self.scope.source.pipeline.label();
        let changes = catalog.random_fields.changes(&source, [&old_output, &new], is_expected, rerender);
        self.judge(changes, old_output.objects.get(position).unwrap_or(&Value::Null), &new.objects[position], position)
    }

    /// Sorts the unexpected changes of the last build, which has the workload at `position`.
    fn judge(&self, mut changes: Changes<'_>, before: &Value, workload: &Value, position: usize) -> EditVerdict {
        // A desired container may get its limit from a later edit.
        let is_desired = |object, name: &str| object == position && self.targets.contains_key(name);
        if let Some(field) = changes.new_request_above_limit(is_desired) {
            return EditVerdict::SideEffect { field, blocks: BTreeSet::new(), sharers: BTreeMap::new() };
        }

        let follower = |path: &[Segment]| match self.block_with(path) {
            Some(_) => None,
            None => followers::name(before, workload, path),
        };
        let followers = changes.take_named(position, follower);
        let accepts_copies =
            self.options.accepts_followers() && matches!(self.scope.source.resolved.leaf, Build::Helm(_));
        let copies = if accepts_copies { copies::take(&mut changes, before, workload) } else { BTreeSet::new() };
        let accepts_quotas = self.options.allow_shared || self.options.take_out.is_some();
        let quotas = if accepts_quotas && accepts_copies { copies::take_quotas(&mut changes) } else { BTreeSet::new() };
        let sharers = changes.take_sharers(&self.options.sharers, &self.scope.subject.workload.namespace);

        let blocks = changes.paths_in(position).filter_map(|path| self.block_with(path)).cloned().collect();
        let drops_own_value = changes
            .paths_in(position)
            .any(|path| self.block_with(path).is_some() && json::get(workload, path).is_null());
        // `--allow-shared` permits changes to other requests and limits, but to no other field.
        let is_allowed = self.options.allow_shared && changes.are_only_resources() && !drops_own_value;
        match changes.first() {
            Some(field) if !is_allowed => EditVerdict::SideEffect { field, blocks, sharers },
            _ => EditVerdict::Clean {
                resources: self.resources(workload),
                side_effects: changes.by_workload().into_iter().chain(quotas).map(Hint::from).chain(copies).collect(),
                followers,
            },
        }
    }

    pub(crate) fn resources(&self, object: &Value) -> ContainerResources {
        self.targets.iter().map(|(name, target)| (name.clone(), target.read(object))).collect()
    }

    /// The desired container in whose resources a path is.
    fn block_with(&self, path: &[Segment]) -> Option<&String> {
        let contains = |target: &Target| matches!(target, Target::Block(block) if path.starts_with(block));
        self.targets.iter().find(|(_, target)| contains(target)).map(|(name, _)| name)
    }

    /// The values that a container is to get, and all other entries of its resources as they are rendered today.
    pub(super) fn whole_block(&self, container: &str) -> (Resources, BTreeMap<JsonPath, Value>) {
        let goal = self.goal[container];
        let (Some(workload), Target::Block(path)) = (&self.scope.source.rendered, &self.targets[container]) else {
            return (goal, BTreeMap::new());
        };
        let block = json::get(workload, path);
        let values = goal.changes_from(&json::resources(block));

        let mut kept = json::leaves(block);
        kept.retain(|path, _| json::resource_key(path).is_none_or(|key| values.get(key).is_none()));
        // A list, such as `claims`, cannot be written. The render shows whether it is lost.
        kept.retain(|path, _| path.iter().all(|segment| matches!(segment, Segment::Key(_))));
        (values, kept.into_iter().map(|(path, value)| (path, value.clone())).collect())
    }

    /// Whether `path` is a request or limit that has its final value.
    fn is_at_goal(&self, object: &Value, path: &[Segment]) -> bool {
        let has_goal_value = |goal: &Resources, key: ResourceKey| {
            goal.get(key).is_some() && json::quantity(key, json::get(object, path)) == goal.get(key)
        };
        self.targets.iter().any(|(name, target)| {
            let is_new_item = matches!(target, Target::Block(block) if self.names_new_item(block, path))
                && json::get(object, path) == name;
            is_new_item
                || target.key_at(path).zip(self.goal.get(name)).is_some_and(|(key, goal)| has_goal_value(goal, key))
        })
    }

    /// Whether `path` is the name of the item that a custom resource needs to have this block.
    fn names_new_item(&self, block: &[Segment], path: &[Segment]) -> bool {
        let is_missing = self.scope.source.rendered.as_ref().is_some_and(|rendered| needs_item(rendered, block));
        is_missing && path == [&block[..block.len() - 1], &[json::key("name")]].concat()
    }

    /// The first of the `others` that does not give the workload the same resources as its source after an edit.
    pub(crate) fn left_behind<'p>(&self, others: &'p [Pipeline], edits: &Edits) -> Option<&'p Pipeline> {
        let snapshot = Snapshot { edits, ..self.scope.snapshot };
        others.iter().find(|other| {
            self.resources_from(other, snapshot) != self.resources_from(&self.scope.source.pipeline, snapshot)
        })
    }

    fn resources_from(&self, pipeline: &Pipeline, snapshot: Snapshot<'_>) -> Option<ContainerResources> {
        let subject = self.scope.subject;
        let leaf = pipeline.resolve(subject.catalog, snapshot).ok()?.leaf;
        let (output, position) = self.render_leaf(snapshot, &narrow(subject.catalog, &leaf, &subject.definitions()));
        Some(self.resources(&output.objects[position?]))
    }
}
