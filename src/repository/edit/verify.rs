//! Verification of an edit by rendering: the workload gets its values, and nothing else changes in any environment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::changes::Changes;
use super::copies;
use super::helmfile::{Effect, affected_releases};
use super::target::Target;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::manifest::path::Segment;
use crate::repository::discovery::application_set::OTHER_CLUSTER;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::discovery::pipeline::{ParentStage, Pipeline, narrow};
use crate::repository::discovery::select::{CandidateSource, Lookup};
use crate::repository::error::{SharedAmounts, Sharer};
use crate::repository::files::{Edits, Snapshot, base_name, child, default_values, folder, is_kustomization, join};
use crate::repository::json::JsonPath;
use crate::repository::operated::needs_item;
use crate::repository::render::Output;
use crate::repository::render::build::{Build, ChartSource, HelmBuild, values_variants};
use crate::repository::render::helm::user_values;
use crate::repository::{followers, json};

pub(crate) struct Verifier<'a> {
    pub lookup: Lookup<'a>,
    pub selected: &'a CandidateSource,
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
        side_effects: BTreeSet<String>,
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

/// Another environment that reads an edited file.
pub(crate) struct Affected {
    pub file: String,
    pub label: String,
    /// Set if it cannot be rendered, and so is only assumed to change.
    pub unrendered_reason: Option<String>,
    pub usage: InUse,
    /// Its workloads that change, as `KIND NAME`. Only known for `--allow-shared`, and if it can be rendered.
    pub workloads: BTreeSet<String>,
}

/// Whether an environment is deployed.
#[derive(PartialEq, Eq)]
pub(crate) enum InUse {
    Yes,
    /// The default environment of this helmfile, in which nothing is meant for it.
    IfDefaultIsDeployed(String),
    /// A parked copy of this workload's own declaration.
    Unlikely,
}

impl Verifier<'_> {
    /// The output of the last build, and the index of the workload in it. If a chart cannot be rendered, its values
    /// stand in for the workload.
    fn render_leaf(&self, snapshot: Snapshot<'_>, build: &Build) -> (Arc<Output>, Option<usize>) {
        let release = self.lookup.live.release.as_ref();
        if let (Build::Helm(helm), None) = (build, &self.selected.rendered) {
            let values = self.lookup.catalog.renderer.effective_values(snapshot, helm, release);
            return (Arc::new(Output::complete(vec![values])), Some(0));
        }
        let output = self.lookup.render(snapshot, build);
        let position = self.lookup.workload_index(&output.objects);
        (output, position)
    }

    /// Compares the pipeline before any edit with the pipeline after `edits`, which change the `edited` files.
    pub(crate) fn check(&self, edits: &Edits, edited: &BTreeSet<&str>) -> EditVerdict {
        let Lookup { catalog, snapshot: old_tree, .. } = self.lookup;
        let (new_tree, old_pipeline) = (Snapshot { edits, ..old_tree }, &self.selected.resolved);
        let Ok(new_pipeline) = self.selected.pipeline.resolve(catalog, new_tree) else { return EditVerdict::Broken };
        let focus = self.lookup.definitions().union(edited).copied().collect();
        let [old_leaf, new_leaf] = [&old_pipeline.leaf, &new_pipeline.leaf].map(|build| narrow(catalog, build, &focus));
        let (old_output, _) = self.render_leaf(old_tree, &old_leaf);

        let stages = old_pipeline.parents.iter().zip(&new_pipeline.parents);
        // A stage whose inputs are unchanged gets the same cached output.
        for (old, new) in stages.filter(|(old, new)| !Arc::ptr_eq(&old.output, &new.output)) {
            if old.output.incomplete_reason != new.output.incomplete_reason {
                return EditVerdict::Broken;
            }
            let rerender = || {
                let output = Arc::new(catalog.renderer.render_again(old_tree, &old.build, None, &old.output));
                ParentStage { output, ..old.clone() }.siblings(old_tree.files, &old_output.objects)
            };
            let [old_siblings, new_siblings] =
                [old, new].map(|stage| stage.siblings(old_tree.files, &old_output.objects));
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
        let is_expected = |index, path: &[Segment]| index == position && self.is_at_goal(&new.objects[position], path);
        let rerender = || match self.selected.rendered {
            Some(_) => {
                catalog
                    .renderer
                    .render_again(old_tree, &old_leaf, self.lookup.live.release.as_ref(), &old_output)
                    .objects
            }
            None => old_output.objects.clone(),
        };
        let source = self.selected.pipeline.label();
        let changes =
            catalog.random_fields.changes(&source, [&old_output.objects, &new.objects], is_expected, rerender);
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
            self.lookup.options.accepts_followers() && matches!(self.selected.resolved.leaf, Build::Helm(_));
        let copies = if accepts_copies { copies::take(&mut changes, before, workload) } else { BTreeSet::new() };
        let sharers = changes.take_sharers(&self.lookup.options.sharers, &self.lookup.workload.namespace);

        let blocks = changes.paths_in(position).filter_map(|path| self.block_with(path)).cloned().collect();
        let drops_own_value = changes
            .paths_in(position)
            .any(|path| self.block_with(path).is_some() && json::get(workload, path).is_null());
        // `--allow-shared` permits changes to other requests and limits, but to no other field.
        let is_allowed = self.lookup.options.allow_shared && changes.are_only_resources() && !drops_own_value;
        match changes.first() {
            Some(field) if !is_allowed => EditVerdict::SideEffect { field, blocks, sharers },
            _ => EditVerdict::Clean {
                resources: self.resources(workload),
                side_effects: &changes.by_workload() | &copies,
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
        let (Some(workload), Target::Block(path)) = (&self.selected.rendered, &self.targets[container]) else {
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
        let is_missing = self.selected.rendered.as_ref().is_some_and(|rendered| needs_item(rendered, block));
        is_missing && path == [&block[..block.len() - 1], &[json::key("name")]].concat()
    }

    /// Whether the edit reaches every environment that the cluster may be.
    pub(crate) fn changes_twins(&self, edits: &Edits) -> bool {
        let Lookup { catalog, snapshot: old_tree, .. } = self.lookup;
        let new_tree = Snapshot { edits, ..old_tree };
        let resources = |twin: &Pipeline| {
            let (output, position) = self.render_leaf(new_tree, &twin.resolve(catalog, new_tree).ok()?.leaf);
            Some(self.resources(&output.objects[position?]))
        };
        self.selected.twins.iter().all(|twin| resources(twin) == resources(&self.selected.pipeline))
    }

    /// The other environments that `edits` change or may change. Stops at the first that is known to change, unless
    /// `--allow-shared` is set.
    pub(crate) fn affected_environments(&self, edits: &Edits, edited: &BTreeSet<&str>) -> Vec<Affected> {
        let (new_tree, mut affected) = (Snapshot { edits, ..self.lookup.snapshot }, Vec::new());
        let compare = |build: &Build| self.build_differs(build, build, new_tree, edited);
        for file in edited {
            let declared = self.declared_readers(file).into_iter().map(|owner| {
                let is_copy = self.lookup.catalog.is_parked_copy(&owner.pipeline, &self.selected.pipeline, new_tree);
                let usage = if is_copy { InUse::Unlikely } else { InUse::Yes };
                (owner.pipeline.label(), self.owner_differs(owner, new_tree, edited), usage, owner.pipeline.clone())
            });
            let releases = affected_releases(&self.lookup, &self.selected.resolved.leaf, new_tree, file).into_iter();
            let releases = releases.map(|(release, effect)| {
                let comparison = match effect {
                    Effect::Changed => Ok(true),
                    Effect::Render(build) => compare(&build),
                    Effect::Unknown(reason) => Err(reason),
                };
                let root = release.environment.root.clone();
                (
                    release.label(),
                    comparison,
                    if release.may_be_unused { InUse::IfDefaultIsDeployed(root) } else { InUse::Yes },
                    Pipeline::of(Build::Helm(release.build(
                        self.lookup.snapshot,
                        release.name(),
                        &self.lookup.workload.namespace,
                    ))),
                )
            });
            let undeclared = self
                .undeclared_readers(file)
                .into_iter()
                .map(|build| (build.label(), compare(&build), InUse::Yes, Pipeline::of(build)));
            for (label, comparison, usage, pipeline) in declared.chain(releases).chain(undeclared) {
                let is_certain = comparison == Ok(true) && usage == InUse::Yes;
                if comparison != Ok(false) {
                    let (file, unrendered_reason) = ((*file).to_owned(), comparison.err());
                    let is_listed = is_certain && self.lookup.options.allow_shared;
                    let workloads =
                        if is_listed { self.changed_workloads(&pipeline, new_tree, edited) } else { BTreeSet::new() };
                    affected.push(Affected { file, label, unrendered_reason, usage, workloads });
                }
                if is_certain && !self.lookup.options.allow_shared {
                    return affected;
                }
            }
        }
        affected
    }

    /// The workloads of another environment whose requests or limits change.
    fn changed_workloads(
        &self,
        pipeline: &Pipeline,
        new_tree: Snapshot<'_>,
        edited: &BTreeSet<&str>,
    ) -> BTreeSet<String> {
        let catalog = self.lookup.catalog;
        let render = |tree| {
            let leaf = pipeline.resolve(catalog, tree).ok()?.leaf;
            Some(catalog.renderer.render(tree, &narrow(catalog, &leaf, edited), None))
        };
        let Some((old, new)) = render(self.lookup.snapshot).zip(render(new_tree)) else { return BTreeSet::new() };
        Changes::between(&old.objects, &new.objects, |_, _| false, Vec::new).workloads()
    }

    /// Whether another environment reads a file, whether or not an edit would change it.
    pub(super) fn is_shared(&self, file: &str) -> bool {
        let is_other =
            |owner: &&DeclaredOwner| owner.leaf_reads(file) || owner.pipeline.root != self.selected.pipeline.root;
        self.declared_readers(file).iter().any(is_other) || !self.undeclared_readers(file).is_empty()
    }

    /// The declared owners of other environments that read `file`.
    pub(super) fn declared_readers(&self, file: &str) -> Vec<&DeclaredOwner> {
        let ours = &self.selected.pipeline;
        let others = self
            .lookup
            .catalog
            .owners
            .iter()
            .filter(|owner| owner.any_build_reads(file) && !ours.starts_with(&owner.pipeline));
        // If exactly one owner deploys our Application or Kustomization, that owner belongs to this environment.
        let root = ours.root.label();
        let (upstream, mut others) =
            others.partition::<Vec<_>, _>(|owner| !ours.hops.is_empty() && owner.leaf_reads(&root));
        if upstream.len() > 1 {
            others.extend(upstream);
        }
        // Several declarations may belong to several installations of Argo CD.
        let (placeholders, mut others) = others.into_iter().partition::<Vec<_>, _>(|owner| self.stands_for_live(owner));
        if placeholders.len() > 1 {
            others.extend(placeholders);
        }
        others
    }

    /// Whether a generated Application has the sources and destination of the live one, which supplies the fields that
    /// were not expanded. If none depends on the cluster,
    /// further clusters are no further environments.
    fn stands_for_live(&self, owner: &DeclaredOwner) -> bool {
        let Some(live) = self.lookup.live.owners.first() else { return false };
        let Some(hop) = owner.pipeline.hops.last() else { return false };
        let is_own = hop.owner.is(live) && self.selected.pipeline.hops.is_empty();
        if !is_own && !hop.owner.name.contains(OTHER_CLUSTER) {
            return false;
        }
        let Ok(resolved) = owner.pipeline.resolve(self.lookup.catalog, self.lookup.snapshot) else { return false };
        let is_same = |declared: &Value| {
            ["source", "sources", "destination"].iter().all(|field| {
                let [declared, live] = [declared, live].map(|owner| &owner["spec"][field]);
                let is_unexpanded = |path: &JsonPath| is_own && json::string(json::get(declared, path)).contains("{{");
                json::differences(declared, live).iter().all(is_unexpanded)
            })
        };
        resolved.parents.last().is_some_and(|stage| is_same(&stage.owner))
    }

    /// Whether an owner's output changes. The error is why it cannot be rendered.
    fn owner_differs(
        &self,
        owner: &DeclaredOwner,
        new_tree: Snapshot<'_>,
        edited: &BTreeSet<&str>,
    ) -> Result<bool, String> {
        let resolve = |snapshot| owner.pipeline.resolve(self.lookup.catalog, snapshot).map(|resolved| resolved.leaf);
        // `check` has already compared the owners that our own parent stages render.
        let (ours, theirs) = (&self.selected.pipeline, &owner.pipeline);
        let is_sibling = ours.root == theirs.root
            && ours.hops.starts_with(&theirs.hops[..theirs.hops.len() - 1])
            && ours.hops.len() >= theirs.hops.len();
        if is_sibling && !edited.iter().any(|file| owner.leaf_reads(file)) {
            return Ok(false);
        }
        match (resolve(self.lookup.snapshot), resolve(new_tree)) {
            (Ok(old), Ok(new)) => self.build_differs(&old, &new, new_tree, edited),
            // If a complete render has the owner on one side only, the edit adds or removes it.
            (Ok(_), Err(reason)) | (Err(reason), Ok(_)) => reason.map_or(Ok(true), Err),
            (Err(Some(reason)), Err(_)) if edited.iter().any(|file| owner.leaf_reads(file)) => Err(reason),
            (Err(_), Err(_)) => Ok(false),
        }
    }

    /// Whether the output of a build changes. The error is why it cannot be rendered, if it reads an edited file.
    pub(crate) fn build_differs(
        &self,
        old_build: &Build,
        new_build: &Build,
        new_tree: Snapshot<'_>,
        edited: &BTreeSet<&str>,
    ) -> Result<bool, String> {
        let Lookup { catalog, snapshot: old_tree, .. } = self.lookup;
        if old_build != new_build {
            return Ok(true);
        }
        let inputs = catalog.inputs(old_build);
        if !edited.iter().any(|file| inputs.files.contains(*file)) {
            return Ok(false);
        }
        if let Build::Helm(helm) = old_build {
            let chart = catalog.inputs(&Build::of_chart(helm.chart.clone()));
            let is_layer = |file: &&str| helm.files.iter().any(|layer| layer == file) && !chart.files.contains(*file);
            // A later layer overrides the edit.
            if edited.iter().filter(|file| inputs.files.contains(**file)).all(is_layer)
                && user_values(old_tree, helm) == user_values(new_tree, helm)
            {
                return Ok(false);
            }
        }
        let build = narrow(catalog, old_build, edited);
        let compare = |trees: [Snapshot<'_>; 2]| {
            let [old, new] = trees.map(|snapshot| catalog.renderer.render(snapshot, &build, None));
            let rerender = || catalog.renderer.render_again(trees[0], &build, None, &old).objects;
            match old.incomplete_reason.as_ref().or(new.incomplete_reason.as_ref()) {
                Some(reason) => Err(reason.clone()),
                None => Ok(Changes::between(&old.objects, &new.objects, |_, _| false, rerender).first().is_some()),
            }
        };
        compare([old_tree, new_tree]).or_else(|reason| {
            let [old, new] = [old_tree, new_tree].map(|tree| without_generators(tree, &inputs.kustomizations, edited));
            let Some((old, new)) = old.zip(new) else { return Err(reason) };
            compare([&old, &new].map(|edits| Snapshot { edits, ..old_tree })).map_err(|_| reason)
        })
    }

    /// The overlays and Helm releases that read `file` and have no owner here. Another repository may deploy them.
    pub(super) fn undeclared_readers(&self, file: &str) -> Vec<Build> {
        let (catalog, resolved) = (self.lookup.catalog, &self.selected.resolved);
        let builds_kustomization = |build: &Build, file: &str| catalog.inputs(build).kustomizations.contains(file);
        let is_declared = |file: &str| {
            let mut declared = catalog.owners.iter().flat_map(|owner| &owner.inputs);
            resolved.builds().any(|build| builds_kustomization(build, file))
                || declared.any(|inputs| inputs.kustomizations.contains(file))
        };
        // If the environments are known, an undeployed overlay of our kustomization is meant to inherit its changes.
        let are_environments_known = !self.selected.pipeline.hops.is_empty()
            || self.lookup.options.file.is_some() && self.lookup.live.owner().is_some();
        let is_downstream = |reader: &str| {
            let mut entries = resolved.builds().map(Build::label).filter(|label| is_kustomization(label));
            are_environments_known && entries.any(|entry| builds_kustomization(&Build::of_file(reader), &entry))
        };
        let overlays = catalog.readers(file).filter(|reader| !is_declared(reader) && !is_downstream(reader));
        let mut builds = overlays.map(Build::of_file).collect::<Vec<_>>();
        for build in resolved.builds() {
            if let Build::Helm(helm) = build {
                builds.extend(self.undeclared_releases(helm, file));
            }
        }
        builds
    }

    /// Other releases of a chart that would read `file`: as the chart's defaults or a template, as a lower layer, or
    /// through a symbolic link.
    fn undeclared_releases(&self, helm: &HelmBuild, file: &str) -> Vec<Build> {
        let (catalog, files) = (self.lookup.catalog, &self.lookup.catalog.files);
        let has_owner = !self.selected.pipeline.hops.is_empty();
        let mut other_values = BTreeSet::new();
        if helm.files.iter().any(|values| files.resolve(values) == file) {
            other_values.extend(files.links_to(file).into_iter().filter(|link| !files.is_chart_testing_link(link)));
        }
        if let ChartSource::Local(chart) = &helm.chart
            && (files.resolve(&default_values(chart)) == file || file.starts_with(&child(chart, "templates/")))
        {
            other_values.extend(values_variants(files, chart));
            other_values.extend(catalog.values_in_chart(chart));
            if !has_owner {
                other_values.extend(catalog.values_outside_chart(chart));
            }
        }
        other_values.retain(|values| !catalog.helmfiles.inputs.contains(*values));
        let declared = catalog.owners.iter().flat_map(|owner| [&owner.pipeline.root, &owner.leaf]);
        for build in self.selected.resolved.builds().chain(declared) {
            if let Build::Helm(declared) = build {
                other_values.retain(|values| !declared.files.iter().any(|layer| layer == values));
            }
        }
        let build = |layers: &[&str]| {
            let (chart, release, namespace) = (helm.chart.clone(), helm.release_name.clone(), helm.namespace.clone());
            let files = layers.iter().map(|layer| (*layer).to_owned()).collect();
            Build::Helm(HelmBuild { chart, release_name: release, namespace, files, ..HelmBuild::default() })
        };
        let mut builds = other_values.into_iter().map(|values| build(&[values])).collect::<Vec<_>>();
        if !has_owner && helm.uses_release_values && helm.files == [file] {
            let upper =
                catalog.values_on_top_of(file).into_iter().filter(|values| !catalog.helmfiles.inputs.contains(*values));
            builds.extend(upper.map(|values| build(&[file, values])));
        }
        builds
    }
}

/// The tree without the generators that kapr cannot run, such as a plugin that decrypts secrets. They only add objects, so
/// an edit reaches none that does not name an edited file. `None` if one does, or if there are none.
fn without_generators(tree: Snapshot<'_>, kustomizations: &BTreeSet<String>, edited: &BTreeSet<&str>) -> Option<Edits> {
    let (mut edits, mut removed) = (tree.edits.clone(), String::new());
    for file in kustomizations {
        let Value::Object(mut fields) = tree.documents(file).into_iter().next()? else { return None };
        let generators = ["generators", "secretGenerator", "helmCharts"].map(|field| fields.remove(field));
        for generator in generators.iter().flatten() {
            let configs =
                json::items(generator).iter().filter_map(|item| tree.text(&join(folder(file), item.as_str()?)?));
            removed.extend(configs.chain([generator.to_string().into()]));
            edits.insert(file.clone(), Value::Object(fields.clone()).to_string());
        }
    }
    (!removed.is_empty() && !edited.iter().any(|file| removed.contains(base_name(file)))).then_some(edits)
}
