//! An index of the work tree: where objects are defined, what each kustomization reads, and which environments exist.
//!
//! A declaration is **parked** if it is a plain file that nothing deploys, in a directory that names no cluster, region
//! or stage. A parked copy with the same name, source and destination is no second source, and only makes the edit not
//! verified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::application_set::{is_application_set, is_partly_unknown};
use super::helmfile::Helmfiles;
use super::owner::SourceResolver;
use super::pipeline::{Pipeline, generated_owners};
use super::renames::{self, KindChange, Rename};
use crate::core::model::workload::WorkloadKind;
use crate::manifest::layout::Layout;
use crate::manifest::path::json_documents;
use crate::repository::edit::addressees::AddressedFiles;
use crate::repository::edit::changes::RandomFields;
use crate::repository::edit::documents::ParsedFiles;
use crate::repository::files::{
    Edits, Files, Snapshot, ancestors, base_name, child, folder, is_kustomization, is_manifest,
};
use crate::repository::json::{self, string};
use crate::repository::live::{GitOpsOwner, OwnerKind};
use crate::repository::memo::Memo;
use crate::repository::render::build::{Build, ChartSource, HelmBuild, Inputs, values_variants};
use crate::repository::render::{Renderer, objects};
use crate::repository::script_outputs::ScriptOutputs;
use crate::repository::stages::stages;

/// The longest chain of app-of-apps charts that is followed.
const MAX_HOPS: usize = 3;

/// An Application or Flux Kustomization that the repository declares.
#[derive(Clone, Debug)]
pub(crate) struct DeclaredOwner {
    /// The chain of builds that renders this owner.
    pub pipeline: Pipeline,
    /// The build that this owner deploys.
    pub leaf: Build,
    /// The inputs of each build in the pipeline, ending with those of `leaf`.
    pub inputs: Vec<Arc<Inputs>>,
    /// This owner below each of its parents, if those of several clusters deploy it. See `deployers.rs`.
    pub forks: Vec<Self>,
}

impl DeclaredOwner {
    pub(crate) fn is(&self, owner: &GitOpsOwner) -> bool {
        self.pipeline.hops.last().is_some_and(|hop| hop.owner.matches(owner))
    }

    /// Whether any build reads the file: one that renders this owner, or the one that it deploys.
    pub(crate) fn any_build_reads(&self, file: &str) -> bool {
        self.inputs.iter().any(|inputs| inputs.files.contains(file))
    }

    /// Whether `leaf`, the build that this owner deploys, reads the file.
    pub(crate) fn leaf_reads(&self, file: &str) -> bool {
        self.inputs.last().is_some_and(|inputs| inputs.files.contains(file))
    }
}

#[derive(Debug)]
pub(crate) struct Catalog {
    pub files: Files,
    pub renderer: Renderer,
    pub random_fields: RandomFields,
    pub parsed_files: ParsedFiles,
    pub addressed_files: AddressedFiles,
    script_outputs: OnceLock<ScriptOutputs>,
    layouts: Memo<String, Layout>,
    pub source_resolver: SourceResolver,
    /// The files with a manifest or patch of a workload or `HelmRelease`, by kind and name.
    definitions: BTreeMap<(String, String), BTreeSet<String>>,
    /// The keys of `definitions` that may become a kind and name.
    fitting_definitions: Memo<(String, String), Vec<(String, String)>>,
    renames: Vec<Rename>,
    kind_changes: Vec<KindChange>,
    /// The kustomization files that read a file, directly or through a base. Empty if only Components do.
    readers: BTreeMap<String, Vec<String>>,
    /// The kustomization files that another one includes.
    bases: BTreeSet<String>,
    pub owners: Vec<DeclaredOwner>,
    /// The `ApplicationSet`s whose Applications are missing from `owners`, each with its file.
    pub unexpanded_sets: Vec<(String, Value)>,
    pub helmfiles: Helmfiles,
    /// The builds of the app-of-apps charts that no declared owner deploys.
    pub app_of_apps_builds: Vec<Build>,
    /// The environments of app-of-apps charts that fail to render, each with its `Chart.yaml`.
    unrendered: Vec<(Pipeline, String)>,
}

impl Catalog {
    pub(crate) fn new(files: Files, renderer: Renderer, remotes: &[String]) -> Self {
        let source_resolver = SourceResolver::new(&files, remotes);
        let (definitions, readers, bases, owners, unrendered) = Default::default();
        let helmfiles = Helmfiles::read(Snapshot { files: &files, edits: &Edits::new() });
        let mut catalog = Self {
            files,
            renderer,
            random_fields: RandomFields::default(),
            parsed_files: ParsedFiles::default(),
            addressed_files: AddressedFiles::default(),
            script_outputs: OnceLock::new(),
            layouts: Memo::default(),
            source_resolver,
            definitions,
            fitting_definitions: Memo::default(),
            renames: Vec::new(),
            kind_changes: Vec::new(),
            readers,
            bases,
            owners,
            unexpanded_sets: Vec::new(),
            helmfiles,
            unrendered,
            app_of_apps_builds: Vec::new(),
        };
        let (mut owner_manifests, mut app_of_apps_charts) = (Vec::new(), BTreeSet::new());
        for (file, text) in catalog.files.texts().chain(catalog.files.linked_kustomizations()) {
            let declares_owner = declares_owner(text);
            let chart = catalog.files.chart_of(file).filter(|chart| file.starts_with(&child(chart, "templates/")));
            if is_kustomization(file) {
                let inputs = catalog.inputs(&Build::of_file(file));
                catalog.bases.extend(inputs.kustomizations.iter().filter(|base| *base != file).cloned());
                catalog.renames.extend(renames::of_kustomization(&catalog.files, file, text));
                catalog.kind_changes.extend(renames::kind_changes(&catalog.files, file, text));
                let reader = (!text.contains("kind: Component")).then(|| file.to_owned());
                for input in inputs.files.iter().filter(|input| *input != file) {
                    catalog.readers.entry(input.clone()).or_default().extend(reader.clone());
                }
            } else if let Some(chart) = chart {
                app_of_apps_charts.extend(declares_owner.then(|| chart.to_owned()));
            } else {
                owner_manifests.extend(declares_owner.then(|| file.to_owned()));
                add_definitions(&mut catalog.definitions, file, text);
            }
        }
        // A manifest in a submodule counts only as the base of a kustomization of this repository.
        for file in catalog.readers.keys().filter(|file| catalog.files.submodule_of(file).is_some()) {
            add_definitions(&mut catalog.definitions, file, catalog.files.text(file).unwrap_or_default());
        }
        catalog.drop_rival_manifests();
        catalog.add_owners(&owner_manifests, &app_of_apps_charts);
        catalog.add_forks();
        catalog.add_unexpanded_sets(&owner_manifests);
        catalog
    }

    /// A changed file with another extension is a source only of workloads that have no other.
    fn drop_rival_manifests(&mut self) {
        let sole_sources =
            self.definitions.values().filter(|files| files.len() == 1).flatten().collect::<BTreeSet<_>>();
        self.files.retain_changed_manifests(|file| sole_sources.contains(&file.to_owned()));

        for files in self.definitions.values_mut() {
            files.retain(|file| self.files.is_manifest(file) || self.files.submodule_of(file).is_some());
        }
    }

    /// Fills `owners` from the manifest files and the app-of-apps charts that declare an owner.
    fn add_owners(&mut self, manifests: &[String], charts: &BTreeSet<String>) {
        for root in manifests.iter().flat_map(|file| self.roots(file)).collect::<BTreeSet<_>>() {
            let build = Build::of_file(&root);
            self.expand(&Pipeline::of(build.clone()), &build, &[], charts);
        }
        for root in manifests.iter().flat_map(|file| self.inner_roots(file)).collect::<BTreeSet<_>>() {
            let build = Build::of_file(&root);
            self.expand(&Pipeline::of(build.clone()), &build, &[], charts);
        }
        // How these charts are installed is unknown: use a placeholder release name and Argo CD's default namespace.
        let (release, namespace) = ("release", "argocd");
        let builds = charts.iter().flat_map(|chart| self.chart_builds(chart, release, namespace)).collect::<Vec<_>>();
        for build in builds {
            // Skip the build if a top-level owner deploys the chart with this values file: it was expanded above.
            let label = build.label();
            if !self.owners.iter().any(|owner| owner.pipeline.hops.len() == 1 && owner.leaf_reads(&label)) {
                self.expand(&Pipeline::of(build.clone()), &build, &[], &BTreeSet::new());
                self.app_of_apps_builds.push(build);
            }
        }
    }

    fn add_unexpanded_sets(&mut self, manifests: &[String]) {
        for file in manifests {
            let mut sets = objects(Snapshot::unedited(&self.files).documents(file));
            sets.retain(|set| is_application_set(set) && is_partly_unknown(&self.files, set));
            self.unexpanded_sets.extend(sets.into_iter().map(|set| (file.clone(), set)));
        }
    }

    /// Adds the owners that `build` renders, and follows those that deploy one of the app-of-apps `charts`.
    /// `build` is the last build of `pipeline`, and `upstream` has the inputs of the builds before it.
    fn expand(&mut self, pipeline: &Pipeline, build: &Build, upstream: &[Arc<Inputs>], charts: &BTreeSet<String>) {
        let (snapshot, inputs) = (Snapshot { files: &self.files, edits: &Edits::new() }, self.inputs(build));
        let rendered = match build {
            // Without transformers, read the owners from the files, which saves a kubectl process per kustomization.
            Build::Manifests(_) if !inputs.has_transformers => {
                objects(inputs.ordered.iter().flat_map(|file| snapshot.documents(file)))
            }
            _ => {
                let output = self.renderer.render(snapshot, build, None);
                // A chart's defaults alone are not an environment, and often lack required values.
                if let Build::Helm(HelmBuild { chart: ChartSource::Local(chart), files, .. }) = build
                    && output.incomplete_reason.is_some()
                    && output.objects.is_empty()
                    && !(files.is_empty() && pipeline.hops.is_empty())
                {
                    self.unrendered.push((pipeline.clone(), child(chart, "Chart.yaml")));
                }
                output.objects.clone()
            }
        };
        // Several files without transformers are a chart, or manifests that were read without applying the `namespace`
        // of their kustomization.
        let is_namespace_uncertain = !inputs.has_transformers && inputs.files.len() > 1;
        let generated = generated_owners(&self.files, &rendered).collect::<Vec<_>>();
        for object in rendered.iter().chain(&generated) {
            let owner = GitOpsOwner::from_object(object).filter(|owner| owner.kind != OwnerKind::HelmRelease);
            let Some(mut owner) = owner else { continue };
            // Treat the namespace as unknown, so that it matches any, if a kustomization or Helm may override it. That
            // is always assumed for an Application.
            if is_namespace_uncertain || owner.kind == OwnerKind::Application {
                owner.namespace = None;
            }
            for (source_index, leaf) in
                self.source_resolver.builds(&self.files, object, &rendered).into_iter().enumerate()
            {
                let Some(leaf) = leaf else { continue };
                let pipeline = pipeline.then(owner.clone(), source_index);
                let parent_inputs = [upstream, std::slice::from_ref(&inputs)].concat();
                if let Build::Helm(HelmBuild { chart: ChartSource::Local(chart), .. }) = &leaf
                    && charts.contains(chart)
                    && pipeline.hops.len() < MAX_HOPS
                    && leaf != *build
                {
                    self.expand(&pipeline, &leaf, &parent_inputs, charts);
                }
                let inputs = [parent_inputs, vec![self.inputs(&leaf)]].concat();
                self.owners.push(DeclaredOwner { pipeline, leaf, inputs, forks: Vec::new() });
            }
        }
    }

    /// The owner's pipeline, plus one for each environment of its app-of-apps chart that failed to render, because
    /// those may declare the same owner.
    pub(crate) fn with_unrendered(&self, declared: &DeclaredOwner) -> Vec<Pipeline> {
        let unrendered = self.unrendered.iter().filter(|(_, chart)| declared.any_build_reads(chart));
        let alternatives = unrendered.filter_map(|(parent, _)| {
            declared.pipeline.hops.last().map(|hop| parent.then(hop.owner.clone(), hop.source_index))
        });
        alternatives.chain([declared.pipeline.clone()]).collect()
    }

    /// Whether an owner is declared in a plain file that nothing deploys, and whose directory names no cluster or stage.
    pub(crate) fn is_parked(&self, pipeline: &Pipeline) -> bool {
        let (file, [_]) = (pipeline.root.label(), &pipeline.hops[..]) else { return false };
        let is_place = |name: &str| {
            ["cluster", "env", "region", "site"].iter().any(|word| name.contains(word)) || stages(name).next().is_some()
        };
        matches!(pipeline.root, Build::Manifests(_))
            && !is_kustomization(&file)
            && !is_place(folder(&file))
            && !self.owners.iter().any(|owner| owner.leaf_reads(&file))
    }

    /// Whether `other` is parked, and declares the source and the destination of `ours` once more.
    pub(crate) fn is_parked_copy(&self, other: &Pipeline, ours: &Pipeline, snapshot: Snapshot<'_>) -> bool {
        let target = |pipeline: &Pipeline| {
            let resolved = pipeline.resolve(self, snapshot).ok()?;
            let owner = &resolved.parents.last()?.owner;
            let fields = ["destination", "targetNamespace", "kubeConfig"].map(|field| owner["spec"][field].clone());
            Some((json::name(owner).to_owned(), fields, resolved.leaf))
        };
        other.root != ours.root && self.is_parked(other) && target(other).is_some_and(|same| Some(same) == target(ours))
    }

    pub(crate) fn script_outputs(&self) -> &ScriptOutputs {
        self.script_outputs.get_or_init(|| ScriptOutputs::read(&self.files))
    }

    pub(crate) fn inputs(&self, build: &Build) -> Arc<Inputs> {
        self.renderer.inputs(&self.files, build)
    }

    /// The layout for new lines in a file: its own, or else that of the closest YAML files.
    pub(crate) fn layout_near(&self, file: &str) -> Layout {
        const MAX_FILES: usize = 64;
        self.layouts.get_or_compute(file.to_owned(), || {
            let nearby = ancestors(file).chain([""]).flat_map(|directory| self.files.under(directory));
            let nearby = nearby.filter(|other| self.files.submodule_of(other).is_none());
            Layout::of([file].into_iter().chain(nearby).filter_map(|file| self.files.text(file)).take(MAX_FILES))
        })
    }

    /// The kustomizations that read a file, except kustomize Components.
    pub(crate) fn readers(&self, file: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.readers.get(file).into_iter().flatten().map(String::as_str)
    }

    /// The outermost kustomizations that read a file, or else the file itself.
    pub(crate) fn roots(&self, file: &str) -> Vec<String> {
        if !self.readers.contains_key(file) {
            return vec![file.to_owned()];
        }
        self.readers(file).filter(|reader| !self.bases.contains(*reader)).map(str::to_owned).collect()
    }

    /// The files that may define an object, allowing for name prefixes, suffixes and patches of the name or kind.
    pub(crate) fn definitions(&self, kind: &str, name: &str) -> BTreeSet<&str> {
        let is_indexed = WorkloadKind::from_kind(kind).is_some() || ["CronJob", "HelmRelease"].contains(&kind);
        if !is_indexed {
            return self.custom_definitions(kind, name);
        }
        let changes = self.kind_changes.iter().filter(|change| change.new == kind);
        let may_get_kind =
            |old: &String| old == kind || changes.clone().any(|one| one.old.as_ref().is_none_or(|own| own == old));
        let fits = |(defined_kind, defined): &(String, String)| may_get_kind(defined_kind) && may_become(defined, name);
        let keys = self.fitting_definitions.get_or_compute((kind.to_owned(), name.to_owned()), || {
            self.definitions.keys().filter(|key| fits(key)).cloned().collect()
        });
        let manifests = keys.iter().flat_map(|key| &self.definitions[key]);
        let renaming = self.renames_to(kind, name).into_iter().map(|rename| &rename.kustomization);
        manifests.chain(renaming).map(String::as_str).collect()
    }

    /// The patches that may have given an object its name. The longest name fits best: `web-api`, and not `web`.
    pub(crate) fn renames_to(&self, kind: &str, name: &str) -> Vec<&Rename> {
        let of_kind = self.renames.iter().filter(|rename| rename.kind.as_ref().is_none_or(|own| own == kind));
        let mut fitting = of_kind.filter(|rename| may_become(&rename.new_name, name)).collect::<Vec<_>>();
        fitting.sort_by_key(|rename| std::cmp::Reverse(rename.new_name.len()));
        fitting
    }

    /// Few commands ask for a custom resource, so these are not indexed.
    fn custom_definitions(&self, kind: &str, name: &str) -> BTreeSet<&str> {
        let snapshot = Snapshot { files: &self.files, edits: &Edits::new() };
        let defines = |file: &str| {
            let documents = objects(snapshot.cached_documents(file).to_vec());
            documents.iter().any(|object| object["kind"] == kind && may_become(json::name(object), name))
        };
        let mentions = self.files.texts().filter(|(_, text)| text.contains(kind)).map(|(file, _)| file);
        mentions.filter(|file| !self.files.is_chart_template(file) && defines(file)).collect()
    }

    /// The builds of a chart: one with only its defaults, and one for each values file beside `values.yaml`.
    pub(crate) fn chart_builds(&self, chart: &str, release: &str, namespace: &str) -> Vec<Build> {
        let variants = values_variants(&self.files, chart).into_iter().map(|file| vec![file.to_owned()]);
        let build = |files| {
            let (chart, release, namespace) =
                (ChartSource::Local(chart.to_owned()), release.to_owned(), namespace.to_owned());
            Build::Helm(HelmBuild { chart, release_name: release, namespace, files, ..HelmBuild::default() })
        };
        [Vec::new()].into_iter().chain(variants).map(build).collect()
    }

    /// The files in a chart's directory that may be an environment's values, such as `env/prod.yaml`.
    pub(crate) fn values_in_chart(&self, chart: &str) -> Vec<&str> {
        const RESERVED: [&str; 8] =
            ["Chart.yaml", "values.yaml", "requirements.yaml", "templates", "charts", "crds", "ci", "tests"];
        let (prefix, edits) = (child(chart, ""), Edits::new());
        let templates = self.files.under(&child(chart, "templates"));
        let templates = templates.filter_map(|file| Snapshot { files: &self.files, edits: &edits }.text(file));
        // A file or directory that a template reads through `.Files` is chart data, not values.
        let templates = templates.filter(|text| text.contains(".Files")).collect::<Vec<_>>();
        let is_candidate = |file: &&str| {
            let top = file[prefix.len()..].split('/').next().unwrap_or_default();
            let is_chart_data = templates.iter().any(|text| text.contains(&format!("\"{top}")));
            !RESERVED.contains(&top) && !is_chart_data && self.files.chart_of(file) == Some(chart)
        };
        self.files.under(chart).filter(is_candidate).filter(|file| self.may_be_values(file)).collect()
    }

    /// The files outside any chart with `values` in their path. If there are several charts, the path must also contain
    /// the name of `chart`.
    pub(crate) fn values_outside_chart(&self, chart: &str) -> Vec<&str> {
        let is_only_chart = self.charts(|_| true).iter().all(|other| other.starts_with(chart));
        let named = self.files.texts().map(|(file, _)| file).filter(|file| file.contains("values"));
        let named = named.filter(|file| is_only_chart || file.contains(base_name(chart)));
        named.filter(|file| self.files.chart_of(file).is_none() && self.may_be_values(file)).collect()
    }

    /// The values files beside `file` that probably override it. Empty unless its name suggests that it is shared, such
    /// as `values.yaml` or `common.yaml`.
    pub(crate) fn values_on_top_of(&self, file: &str) -> Vec<&str> {
        let name = base_name(file);
        if name == "values.yaml" {
            return values_variants(&self.files, folder(file));
        }
        let is_common = name.split(['-', '_', '.']).any(|part| ["base", "common", "global", "shared"].contains(&part));
        let siblings = self.files.under(folder(file)).filter(|other| folder(other) == folder(file) && *other != file);
        siblings.filter(|other| is_common && self.may_be_values(other)).collect()
    }

    pub(crate) fn may_be_values(&self, file: &str) -> bool {
        let is_hidden = file.split('/').any(|name| name.starts_with('.'));
        let is_json = file.rsplit('.').next() == Some("json");
        let snapshot = Snapshot { files: &self.files, edits: &Edits::new() };
        let is_values = |text: &str| !is_manifest(text) && snapshot.cached_documents(file).iter().all(Value::is_object);
        !is_hidden
            && !self.files.is_chart_template(file)
            && !is_json
            && !is_kustomization(file)
            && !self.readers.contains_key(file)
            && self.files.text(file).is_some_and(is_values)
    }

    /// The directories of the charts whose `Chart.yaml` satisfies `is_match`.
    pub(crate) fn charts(&self, is_match: impl Fn(&Value) -> bool) -> Vec<&str> {
        let charts = self.files.texts().filter(|(file, _)| base_name(file) == "Chart.yaml");
        let snapshot = Snapshot { files: &self.files, edits: &Edits::new() };
        let matching = charts.filter(|(file, _)| snapshot.cached_documents(file).iter().any(&is_match));
        matching.map(|(file, _)| folder(file)).collect()
    }
}

fn declares_owner(text: &str) -> bool {
    text.contains("kustomize.toolkit.fluxcd.io/v")
        || text.contains("argoproj.io/v") && (text.contains("kind: Application") || text.contains("\"Application"))
}

/// Whether a prefix, a suffix or a Flux variable can turn the name in a manifest into the rendered name.
pub(crate) fn may_become(defined: &str, rendered: &str) -> bool {
    if defined.len() >= rendered.len() && !defined.contains('$') {
        return defined == rendered && !defined.is_empty();
    }
    // `web-1` does not become `web-10`.
    let continues_number = |at: usize| rendered[at + defined.len()..].starts_with(|next: char| next.is_ascii_digit());
    defined.contains("${")
        || !defined.is_empty() && rendered.match_indices(defined).any(|(at, _)| !continues_number(at))
}

fn add_definitions(definitions: &mut BTreeMap<(String, String), BTreeSet<String>>, file: &str, text: &str) {
    // "ontainers" matches both `containers` and `initContainers`.
    if !text.contains("ontainers") && !text.contains("HelmRelease") {
        return;
    }
    for object in objects(json_documents(text)) {
        let key = (string(&object["kind"]).to_owned(), json::name(&object).to_owned());
        definitions.entry(key).or_default().insert(file.to_owned());
    }
}
