//! The other environments that read an edited file, and whether the edit changes them.

use std::collections::BTreeSet;

use serde_json::Value;

use super::changes::Changes;
use super::helmfile::{Effect, affected_releases};
use super::verify::Verifier;
use crate::repository::config::RepositoryConfig;
use crate::repository::consumers::stages::{is_sibling_stage, stages, words};
use crate::repository::discovery::application_set::OTHER_CLUSTER;
use crate::repository::discovery::catalog::DeclaredOwner;
use crate::repository::discovery::declaration::own_layer;
use crate::repository::discovery::lookup::Lookup;
use crate::repository::discovery::pipeline::{Pipeline, narrow};
use crate::repository::discovery::subject::Subject;
use crate::repository::files::{Edits, Snapshot, base_name, child, default_values, folder, is_kustomization, join};
use crate::repository::json;
use crate::repository::json::JsonPath;
use crate::repository::render::build::{Build, ChartSource, HelmBuild, values_variants};
use crate::repository::render::helm::user_values;

/// A path with one of these words is named like an environment's values.
const ENVIRONMENT_WORDS: [&str; 11] = [
    "values",
    "env",
    "envs",
    "environment",
    "environments",
    "cluster",
    "clusters",
    "region",
    "regions",
    "site",
    "sites",
];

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

impl Affected {
    pub(super) fn certainly(file: &str, label: String) -> Self {
        Self { file: file.to_owned(), label, unrendered_reason: None, usage: InUse::Yes, workloads: BTreeSet::new() }
    }
}

/// Whether an environment is deployed.
#[derive(PartialEq, Eq)]
pub(crate) enum InUse {
    Yes,
    /// The default environment of this helmfile, in which nothing is meant for it.
    IfDefaultIsDeployed(String),
    /// A parked copy of this workload's own declaration, or an entry that may be for an earlier cluster.
    Unlikely,
    /// A Helm release that may not read the file, or that may override the edit.
    IfInstalledWithFile,
}

impl Verifier<'_> {
    /// The other environments that `edits` change or may change. Stops at the first that is known to change, unless
    /// `--allow-shared` is set.
    pub(crate) fn affected_environments(&self, edits: &Edits, edited: &BTreeSet<&str>) -> Vec<Affected> {
        let (new_tree, mut affected) = (Snapshot { edits, ..self.lookup.snapshot }, Vec::new());
        let compare = |build: &Build| self.build_differs(build, build, new_tree, edited);
        for file in edited {
            affected.extend(self.affected_declarations(file, new_tree));
            affected.extend(self.affected_installed(file, new_tree));
            affected.extend(self.plugin_readers(file).into_iter().map(|owner| Affected {
                unrendered_reason: Some(owner.leaf.label()),
                ..Affected::certainly(file, owner.pipeline.label())
            }));
            let parents = self.lookup.subject.chain().foreign_parents(&self.selected.pipeline);
            affected.extend(parents.iter().map(|parent| Affected::certainly(file, parent.pipeline.label())));
            let declared = self.declared_readers(file).into_iter().map(|owner| {
                let is_copy =
                    self.lookup.subject.catalog.is_parked_copy(&owner.pipeline, &self.selected.pipeline, new_tree);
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
                        &self.lookup.subject.workload.namespace,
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
        let catalog = self.lookup.subject.catalog;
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
            .subject
            .catalog
            .environments()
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
        let Some(live) = self.lookup.subject.live.owners.first() else { return false };
        let Some(hop) = owner.pipeline.hops.last() else { return false };
        let is_own = hop.owner.is(live)
            && self.selected.pipeline.hops.is_empty()
            && !self.lookup.subject.chain().has_another_parent(&owner.pipeline);
        if !is_own && !hop.owner.name.contains(OTHER_CLUSTER) {
            return false;
        }
        let Ok(resolved) = owner.pipeline.resolve(self.lookup.subject.catalog, self.lookup.snapshot) else {
            return false;
        };
        let is_same = |declared: &Value| {
            ["source", "sources", "sourceHydrator", "destination"].iter().all(|field| {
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
        let resolve =
            |snapshot| owner.pipeline.resolve(self.lookup.subject.catalog, snapshot).map(|resolved| resolved.leaf);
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
        let Lookup { subject: Subject { catalog, .. }, snapshot: old_tree, .. } = self.lookup;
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
        let (catalog, resolved) = (self.lookup.subject.catalog, &self.selected.resolved);
        let builds_kustomization = |build: &Build, file: &str| catalog.inputs(build).kustomizations.contains(file);
        let is_declared = |file: &str| {
            let mut declared = catalog.owners.iter().flat_map(|owner| &owner.inputs);
            // Staging may build on a production that another repository deploys.
            resolved.builds().any(|build| builds_kustomization(build, file) && !is_sibling_stage(file, &build.label()))
                || declared.any(|inputs| inputs.kustomizations.contains(file))
        };
        // If the environments are known, an undeployed overlay of our kustomization is meant to inherit its changes.
        let are_environments_known = !self.selected.pipeline.hops.is_empty();
        let is_downstream = |reader: &str| {
            let mut entries = resolved.builds().map(Build::label).filter(|label| is_kustomization(label));
            are_environments_known && entries.any(|entry| builds_kustomization(&Build::of_file(reader), &entry))
        };
        let readers = catalog
            .readers(file)
            .chain(Some(file).filter(|file| is_sibling_stage(file, &resolved.leaf.label()) && is_kustomization(file)));
        let overlays = readers.filter(|reader| !is_declared(reader) && !is_downstream(reader));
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
        let (catalog, files) = (self.lookup.subject.catalog, &self.lookup.subject.catalog.files);
        let has_owner = !self.selected.pipeline.hops.is_empty();
        let mut other_values = BTreeSet::new();
        if helm.files.iter().any(|values| files.resolve(values) == file) {
            other_values.extend(files.links_to(file).into_iter().filter(|link| !files.is_chart_testing_link(link)));
        }
        if let ChartSource::Local(chart) = &helm.chart
            && (files.resolve(&default_values(chart)) == file || file.starts_with(&child(chart, "templates/")))
        {
            other_values.extend(values_variants(files, chart));
            let in_chart = catalog.values_in_chart(chart).into_iter();
            other_values.extend(in_chart.filter(|values| self.may_be_environment(helm, values)));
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
        if !has_owner
            && helm.uses_release_values
            && own_layer(self.lookup.subject, self.lookup.snapshot, self.lookup.naming, helm) == Some(file)
        {
            let upper =
                catalog.values_on_top_of(file).into_iter().filter(|values| !catalog.helmfiles.inputs.contains(*values));
            let upper = upper.filter(|values| self.may_be_environment(helm, values));
            let own = helm.files.iter().map(String::as_str).collect::<Vec<_>>();
            builds.extend(
                upper.filter(|values| !own.contains(values)).map(|values| build(&[&own[..], &[values]].concat())),
            );
        }
        builds
    }

    /// A file that sets no key of the chart, such as an example of the application's configuration, is no environment
    /// unless its name or another file says so.
    fn may_be_environment(&self, helm: &HelmBuild, file: &str) -> bool {
        let Lookup { subject: Subject { catalog, live, .. }, snapshot, .. } = self.lookup;
        let is_named_so =
            stages(file).next().is_some() || words(file).iter().any(|word| ENVIRONMENT_WORDS.contains(&word.as_str()));
        let declared = RepositoryConfig::of(self.lookup.snapshot).unwrap_or_default().releases;
        let is_declared = declared.iter().flat_map(|entry| &entry.values_files).any(|layer| layer == file);
        if is_named_so || is_declared {
            return true;
        }

        let documents = snapshot.cached_documents(file);
        let keys = documents.iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).collect::<Vec<_>>();
        let Ok(unpacked) = catalog.renderer.chart(snapshot, &helm.chart, live.release.as_ref()) else { return true };
        keys.is_empty() || keys.iter().any(|key| unpacked.chart.has_key(key)) || catalog.is_named_by_script(file)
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
