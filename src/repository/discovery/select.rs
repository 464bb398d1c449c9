//! The search for a live workload's candidate pipelines, and the checks of the selected one against the cluster.
//! `candidates.rs` renders the candidates and chooses among them.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

use super::catalog::Catalog;
use super::chain::HELM_RELEASE_SOURCE;
use super::facts::{Mismatch, contradictions, is_closer_to_base};
use super::owner::{application_sources, override_files, repository_name};
use super::pipeline::{Pipeline, ResolvedPipeline, narrow};
use super::release::{InstalledValues, drop_files_of_other_releases};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::repository::PlacementOptions;
use crate::repository::consumers::stages::is_sibling_stage;
use crate::repository::doubt::{Doubt, Doubts};
use crate::repository::edit::forecast::Forecast;
use crate::repository::error::PlacementError;
use crate::repository::files::{Edits, Snapshot, default_values, is_kustomization};
use crate::repository::json::{self, JsonPath, string};
use crate::repository::live::{GitOpsOwner, LiveSource, OwnerKind};
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::helm::is_name_with_version;
use crate::repository::render::{Output, objects};

/// One workload to find in the repository.
#[derive(Clone, Copy)]
pub(crate) struct Lookup<'a> {
    pub catalog: &'a Catalog,
    pub snapshot: Snapshot<'a>,
    pub workload: &'a WorkloadRef,
    pub live: &'a LiveSource,
    pub desired: &'a ContainerResources,
    pub options: &'a PlacementOptions,
    /// Only set while rendering ahead, whose placements are discarded.
    pub forecast: Option<&'a Forecast>,
}

pub(crate) struct CandidateSource {
    pub pipeline: Pipeline,
    pub resolved: ResolvedPipeline,
    /// The rendered workload; `None` if its chart cannot be rendered.
    pub rendered: Option<Value>,
    /// Why the pipeline may not be the one that deploys the workload.
    pub doubts: Doubts,
    /// Argo CD or Flux names this source, so scripts are not needed to tell what deploys the workload.
    pub is_named_by_owner: bool,
    /// The other Helmfile environments or declarations that the cluster may have. An edit must change all of them.
    pub twins: Vec<Pipeline>,
}

impl CandidateSource {
    pub(super) fn doubted(self, doubts: impl IntoIterator<Item = Doubt>) -> Self {
        Self { doubts: self.doubts.with(doubts), ..self }
    }
}

impl<'a> Lookup<'a> {
    /// An owner that leads to a source comes before a declaration, which must then agree with it.
    pub(crate) fn select(&self) -> Result<CandidateSource, PlacementError> {
        let Some(declared) = self.options.declared_release() else { return self.discover() };
        let undeclared = PlacementOptions { declaration: None, ..self.options.clone() };
        let last_file = declared.values_files.iter().rfind(|file| self.snapshot.files.has(file));
        let naming = PlacementOptions { file: last_file.cloned(), ..undeclared.clone() };

        let by_file = Lookup { options: &naming, ..*self };
        let is_owned = !matches!(
            by_file.select_among(self.owned_pipelines()),
            Err(PlacementError::Absent { .. } | PlacementError::Unrenderable { .. })
        );
        let is_saved = declared.name.is_some();
        let selected = if is_owned { by_file.discover() } else { self.select_declared(declared) };
        match selected {
            // An Application may have further sources, and an entry may be out of date.
            Err(error @ (PlacementError::Absent { .. } | PlacementError::NotRead { .. })) if is_saved => {
                Lookup { options: &undeclared, ..*self }.discover().map_err(|_| error)
            }
            selected => selected,
        }
    }

    /// Selects among the pipelines of the live owner or, failing that, among those that need no owner.
    fn discover(&self) -> Result<CandidateSource, PlacementError> {
        let owner = self.live.owner();
        let owned = owner.as_ref().map(|owner| self.owned_by(owner)).unwrap_or_default();
        let is_owner_known = !owned.is_empty() || owner.as_ref().is_some_and(|owner| self.live.object(owner).is_some());
        let has_explicit_path = self.options.names_source();
        let about_owner = match self.select_among(owned) {
            Ok(selected) => {
                let doubts = self.other_repository().into_iter().chain(self.missing_parent());
                return Ok(CandidateSource { is_named_by_owner: true, ..selected }.doubted(doubts));
            }
            // With --file or --values-file, continue even if the source cannot be traced from the owner.
            Err(PlacementError::Unrenderable { reason, .. }) if has_explicit_path => {
                Some(Doubt::NotRendered { reason })
            }
            Err(PlacementError::Absent { .. }) if has_explicit_path || !is_owner_known => {
                owner.map(|owner| Doubt::OwnerSourceNotFound { owner: owner.to_string() })
            }
            Err(error) => return Err(error),
        };
        let unowned = || {
            let selected = self.select_among(self.unowned_pipelines()).map_err(|error| match error {
                PlacementError::Absent { .. } => self.split_values_error().unwrap_or(error),
                error => error,
            });
            self.confirm(selected?.doubted(about_owner.clone()))
        };
        match self.select_in_helmfiles() {
            Some(declared) if self.options.declared_environment().is_some() => declared,
            Some(Ok(selected)) => self.confirm(selected.doubted(about_owner.clone())),
            Some(Err(error @ (PlacementError::Ambiguous { .. } | PlacementError::NotRead { .. }))) => Err(error),
            // The release may also have been installed without the helmfile.
            Some(Err(error)) => unowned().map(|selected| self.with_helmfile_doubt(selected)).map_err(|_| error),
            None => unowned(),
        }
    }

    /// Renders a build that may have the workload.
    pub(crate) fn render(&self, snapshot: Snapshot<'_>, build: &Build) -> Arc<Output> {
        let release = self.live.release.as_ref();
        let predicted = self.forecast.and_then(|forecast| forecast.predict(self, snapshot, build));
        predicted.unwrap_or_else(|| self.catalog.renderer.render(snapshot, build, release))
    }

    /// Checks a source that no owner points to against the cluster.
    fn confirm(&self, selected: CandidateSource) -> Result<CandidateSource, PlacementError> {
        let has_explicit_path = self.options.named_file().is_some();

        if let Build::Helm(helm @ HelmBuild { helmfile: None, .. }) = &selected.pipeline.root
            && selected.pipeline.hops.is_empty()
            && self.options.file.is_none()
        {
            self.check_declared_release(helm)?;
        }
        if matches!(selected.resolved.leaf, Build::Helm(_))
            && self.live.release.is_none()
            && !has_explicit_path
            && let Some(rendered) = &selected.rendered
        {
            // Without the installed values, only equal resources suggest that nothing overrides the chart's files.
            let doubt = Doubt::InstalledValuesUnreadable;
            let resources = |workload| {
                json::containers(workload)
                    .map(|(_, container)| json::resources(&container["resources"]))
                    .collect::<Vec<_>>()
            };
            if resources(rendered) != resources(&self.live.workload) {
                return Err(PlacementError::Unrenderable {
                    workload: self.workload.clone(),
                    reason: doubt.to_string(),
                });
            }
            return Ok(selected.doubted([doubt]));
        }
        let mismatch = self.values_mismatch(&selected.resolved.leaf);
        if has_explicit_path {
            return Ok(selected.doubted(mismatch));
        }
        if let Some(rival) = self.former_rival(&selected.resolved.leaf) {
            let origins = vec![selected.pipeline.label(), rival];
            return Err(PlacementError::Ambiguous { workload: self.workload.clone(), origins, files: Vec::new() });
        }
        if let Some(reason) = mismatch.map(|doubt| doubt.to_string()).or_else(|| self.possible_base(&selected)) {
            let (workload, origin) = (self.workload.clone(), selected.pipeline.label());
            return Err(PlacementError::Unconfirmed { workload, origin, reason });
        }
        let doubts = self.label_mismatch(&selected).into_iter().chain(self.found_only_by_name(&selected.resolved.leaf));
        Ok(selected.doubted(doubts))
    }

    pub(crate) fn installed_values(&self) -> Option<InstalledValues<'a>> {
        let release = self.live.release.as_ref()?;
        Some(InstalledValues {
            snapshot: self.snapshot,
            config: &release["config"],
            earlier: json::items(&release["earlier"]),
            deployed_at: string(&release["deployedAt"]).parse().unwrap_or(Timestamp::MIN),
        })
    }

    /// The refusal for a release whose values are spread over several files.
    fn split_values_error(&self) -> Option<PlacementError> {
        let installed = self.installed_values().filter(|installed| installed.matching_files().is_empty())?;
        let mut files = installed.suppliers(&installed.stable_paths());
        // These belong to other releases.
        files.retain(|file| !self.catalog.helmfiles.inputs.contains(*file));
        let files = installed.without_redundant(files).into_iter().map(str::to_owned).collect::<Vec<_>>();
        let release = self.release_name().to_owned();
        (!files.is_empty()).then_some(PlacementError::SplitValues { release, files })
    }

    /// The `.argocd-source*.yaml` files that apply to a pipeline.
    pub(crate) fn override_files(&self, resolved: &ResolvedPipeline) -> Vec<String> {
        let owner = resolved.parents.last().map(|stage| &stage.owner).or_else(|| self.live.owners.first());
        let path = match &resolved.leaf {
            Build::Manifests(manifests) => &manifests.path,
            Build::Helm(HelmBuild { chart: ChartSource::Local(path), .. }) => path,
            _ => return Vec::new(),
        };
        let application = owner.filter(|owner| OwnerKind::of(owner) == Some(OwnerKind::Application));
        application.map(|application| override_files(self.snapshot.files, application, path)).unwrap_or_default()
    }

    /// Whether an object has the workload's kind and name.
    pub(super) fn is_named(&self, object: &Value) -> bool {
        let kind = self.workload.kind;
        let is_in_group = !kind.is_custom() || string(&object["apiVersion"]).split('/').next() == Some(kind.group());
        is_in_group && object["kind"] == kind.name() && json::name(object) == self.workload.name
    }

    /// The index of the workload among rendered objects.
    pub(crate) fn workload_index(&self, objects: &[Value]) -> Option<usize> {
        let find =
            |namespace| objects.iter().position(|object| self.is_named(object) && json::namespace(object) == namespace);
        find(Some(&self.workload.namespace)).or_else(|| find(None))
    }

    /// Where the `rendered` workload or custom resource has the resources of a container.
    pub(crate) fn resources_path(&self, rendered: &Value, container: &str) -> Result<Option<JsonPath>, PlacementError> {
        match &self.live.operated {
            Some(operated) => operated.block(&self.live.workload, rendered, container).map(Some),
            None => Ok(json::resources_path(rendered, container)),
        }
    }

    /// The files that may define the workload.
    pub(crate) fn definitions(&self) -> BTreeSet<&'a str> {
        self.catalog.definitions(self.workload.kind.name(), &self.workload.name)
    }

    /// Why the result is unverified if Argo CD syncs from another repository.
    fn other_repository(&self) -> Option<Doubt> {
        let sources = application_sources(self.live.owners.first()?).iter();
        let of_git = sources.filter(|source| self.catalog.source_resolver.pulled_chart(source).is_none());
        let mut urls = of_git.map(|source| string(&source["repoURL"]));
        let url = urls.clone().next()?;
        urls.all(|url| self.catalog.source_resolver.is_other_repository(url))
            .then(|| Doubt::OtherRepository { repository: repository_name(url) })
    }

    /// Why the result is unverified if the owner of the live `HelmRelease` has no source here: a `HelmRelease` of the
    /// same name in this repository may belong to another cluster.
    fn missing_parent(&self) -> Option<Doubt> {
        let parent = GitOpsOwner::from_object(self.live.owners.get(1)?)?;
        self.owned_by(&parent).is_empty().then(|| Doubt::OwnerSourceNotFound { owner: parent.to_string() })
    }

    /// Why the build's values file may not be the only one that the release was installed with.
    fn values_mismatch(&self, leaf: &Build) -> Option<Doubt> {
        let (installed, Build::Helm(helm)) = (self.installed_values()?, leaf) else { return None };
        let explicit = self.options.values_file.as_ref().filter(|_| helm.helmfile.is_none());
        let file = explicit.or(helm.files.last()).filter(|file| !self.snapshot.files.is_default_values(file))?;
        if installed.has_equalled(file) {
            return None;
        }

        let values = installed.values_of(file);
        if let Some(other) = installed.other_layer(&values) {
            return Some(Doubt::OtherLayer { file: file.clone(), other: other.to_owned() });
        }
        let is_weak_guess = explicit.is_none() && installed.is_weak_match(&values);
        (!installed.matches(&values) || is_weak_guess).then(|| Doubt::ValuesDiffer { files: file.clone() })
    }

    /// Another values file that had the installed values when they were deployed. The facts speak against it only because
    /// of a change that may still wait for its deploy.
    fn former_rival(&self, leaf: &Build) -> Option<String> {
        let installed = self.installed_values().filter(|installed| !installed.is_empty())?;
        let Build::Helm(HelmBuild { files, helmfile: None, uses_release_values: true, .. }) = leaf else { return None };
        let chosen = files.last()?;

        let former = installed.formerly_equal_files();
        let mut rivals = former.iter().chain([chosen]).map(String::as_str).collect::<Vec<_>>();
        drop_files_of_other_releases(&mut rivals, self.release_name(), &self.live.release_names);
        let is_rival = |file: &&str| {
            file != chosen && self.catalog.may_be_values(file) && !self.snapshot.files.is_default_values(file)
        };
        rivals.into_iter().find(is_rival).map(str::to_owned)
    }

    /// Reports a file with values for a release that has none. They may wait for a deploy, or be another environment's.
    fn found_only_by_name(&self, leaf: &Build) -> Option<Doubt> {
        let installed = self.installed_values().filter(InstalledValues::is_empty)?;
        let Build::Helm(HelmBuild { files, helmfile: None, .. }) = leaf else { return None };
        let file = files.last().filter(|file| !installed.is_equal_file(file, self.desired))?;
        Some(Doubt::FoundOnlyByName { file: file.clone() })
    }

    /// Names a base that may have been applied directly, in which case its overlays are other environments.
    fn possible_base(&self, selected: &CandidateSource) -> Option<String> {
        selected.rendered.as_ref().filter(|_| self.live.workload["spec"].is_object())?;
        let (inputs, label) = (self.catalog.inputs(&selected.resolved.leaf), selected.resolved.leaf.label());
        let readers = self.definitions().into_iter().flat_map(|file| self.catalog.readers(file));
        let mut bases = readers.filter(|file| *file != label && inputs.kustomizations.contains(*file));
        let live = &self.live.workload;
        bases.find_map(|file| {
            let base = self.before_edits(&Build::of_file(file))?;
            let overlay = self.before_edits(&selected.resolved.leaf)?;
            if is_closer_to_base(live, &base, &overlay) {
                return Some(format!("the live workload is closer to {file}"));
            }

            // As where staging builds on production.
            let is_another_stage = is_sibling_stage(file, &label);
            let is_ruled_out = json::namespace(&base) != json::namespace(&overlay)
                || Mismatch::of_workload(&overlay, live).rules_out(&Mismatch::of_workload(&base, live));
            (is_another_stage && !is_ruled_out)
                .then(|| format!("{file}, on which it builds, fits the live workload too"))
        })
    }

    /// The workload as a build renders it without the planned edits, which the cluster cannot have yet.
    fn before_edits(&self, build: &Build) -> Option<Value> {
        let unedited = Snapshot { edits: &Edits::new(), ..self.snapshot };
        let output = self.catalog.renderer.render(unedited, &narrow(self.catalog, build, &self.definitions()), None);
        Some(output.objects[self.workload_index(&output.objects)?].clone())
    }

    /// Reports a kustomization whose pod labels differ from the live ones, since it may belong to another environment.
    fn label_mismatch(&self, selected: &CandidateSource) -> Option<Doubt> {
        let origin = Some(selected.resolved.leaf.label()).filter(|origin| is_kustomization(origin))?;
        let [rendered, live] = [selected.rendered.as_ref()?, &self.live.workload]
            .map(|workload| &json::template(workload)["metadata"]["labels"]);
        (live.is_object() && contradictions(rendered, live) > 0).then_some(Doubt::PodLabelsDiffer { origin })
    }

    /// The declared owners that deploy one of the files, and the outermost kustomizations that none deploys.
    pub(super) fn pipelines_deploying(&self, files: &BTreeSet<&str>) -> Vec<Pipeline> {
        let owners = self
            .catalog
            .owners
            .iter()
            .filter(|owner| files.iter().any(|file| owner.leaf_reads(file)))
            .collect::<Vec<_>>();
        let roots = files.iter().flat_map(|file| self.catalog.roots(file)).collect::<BTreeSet<_>>();
        let roots = roots.iter().filter(|root| !owners.iter().any(|owner| owner.leaf_reads(root)));
        let bare = roots.map(|root| Pipeline::of(Build::of_file(root)));
        owners.iter().map(|owner| owner.pipeline.clone()).chain(bare).collect()
    }

    /// The candidates for a workload without a known Argo CD or Flux owner.
    pub(super) fn unowned_pipelines(&self) -> Vec<Pipeline> {
        if let Some(file) = &self.options.values_file {
            return self.pipelines_reading_values(file);
        }
        let mut pipelines = Vec::new();
        // A manifest with the name of a workload that Helm installed is a sample or a leftover.
        if self.live.release_name().is_none() || self.options.file.is_some() {
            pipelines = self.pipelines_deploying(&self.definitions());
        }
        // If --file names a kustomization that no candidate starts from, it becomes the only candidate, provided that
        // another kustomization includes it or nothing else was found.
        let named =
            self.options.file.as_ref().filter(|path| !pipelines.iter().any(|pipeline| pipeline.root.label() == **path));
        let named = named.and_then(|path| {
            self.snapshot.files.kustomization(path).or_else(|| is_kustomization(path).then(|| path.clone()))
        });
        if let Some(file) = named.filter(|file| self.catalog.readers(file).next().is_some() || pipelines.is_empty()) {
            return vec![Pipeline::of(Build::of_file(&file))];
        }
        pipelines.extend(self.installed_chart_builds().into_iter().map(Pipeline::of));
        pipelines
    }

    /// The pipelines that read a values file, or else a Helm build of it.
    fn pipelines_reading_values(&self, file: &str) -> Vec<Pipeline> {
        let releases = objects(self.snapshot.documents(file));
        let releases =
            releases.iter().filter_map(GitOpsOwner::from_object).filter(|owner| owner.kind == OwnerKind::HelmRelease);
        let parents = self.pipelines_deploying(&[file].into());
        let mut pipelines = releases
            .flat_map(|release| parents.iter().map(move |parent| parent.then(release.clone(), HELM_RELEASE_SOURCE)))
            .collect::<Vec<_>>();
        let is_chart = |build: &Build| matches!(build, Build::Helm(_));
        let declared = self.catalog.owners.iter().filter(|owner| owner.any_build_reads(file) && is_chart(&owner.leaf));
        pipelines.extend(declared.filter(|_| self.live.release_name().is_none()).map(|owner| owner.pipeline.clone()));
        if pipelines.is_empty() {
            pipelines.push(Pipeline::of(self.helm_build(file)));
        }
        pipelines
    }

    pub(crate) fn release_name(&self) -> &str {
        self.live
            .release_name()
            .or_else(|| self.live.label("app.kubernetes.io/instance"))
            .unwrap_or(&self.workload.name)
    }

    pub(crate) fn release_namespace(&self) -> &str {
        self.live.release_namespace().unwrap_or(&self.workload.namespace)
    }

    /// The charts in the work tree with the name of the workload's chart.
    pub(crate) fn local_charts(&self) -> Vec<&'a str> {
        match (&self.live.release, self.live.chart_label()) {
            (Some(release), _) => self.catalog.charts(|chart| chart["name"] == release["chart"]["metadata"]["name"]),
            (None, Some(label)) => self.catalog.charts(|chart| is_name_with_version(label, string(&chart["name"]))),
            (None, None) => Vec::new(),
        }
    }

    /// The chart that contains a values file if it has the name of the workload's chart, or if no chart has; otherwise the
    /// only chart with that name.
    pub(super) fn chart_reading(&self, file: &str) -> ChartSource {
        let (enclosing, same_name) = (self.snapshot.files.chart_of(file), self.local_charts());
        let chart = enclosing.filter(|chart| same_name.is_empty() || same_name.contains(chart));
        let chart = chart.or_else(|| same_name.first().copied().filter(|_| same_name.len() == 1));
        chart.map_or(ChartSource::Unknown, |chart| ChartSource::Local(chart.to_owned()))
    }

    /// The build of the workload's release with one values file.
    fn helm_build(&self, file: &str) -> Build {
        let chart = self.chart_reading(file);
        let is_default = matches!(&chart, ChartSource::Local(directory) if default_values(directory) == file);
        Build::Helm(HelmBuild {
            chart,
            release_name: self.release_name().to_owned(),
            namespace: self.workload.namespace.clone(),
            uses_release_values: true,
            files: if is_default { Vec::new() } else { vec![file.to_owned()] },
            ..HelmBuild::default()
        })
    }

    /// The builds that may have installed the workload's chart.
    fn installed_chart_builds(&self) -> Vec<Build> {
        let charts = self.local_charts();
        let Some(installed) = self.installed_values() else {
            let builds = charts
                .iter()
                .flat_map(|chart| self.catalog.chart_builds(chart, self.release_name(), &self.workload.namespace));
            return builds.collect();
        };
        if installed.is_empty() && !charts.is_empty() {
            return charts.iter().map(|chart| self.helm_build(&default_values(chart))).collect();
        }

        let mut files = self.possible_values_files(installed);
        if self.options.file.is_none() {
            installed.prefer_equal(
                &mut files,
                self.desired,
                |file| vec![(*file).to_owned()],
                |file, snapshot| InstalledValues { snapshot, ..installed }.values_of(file),
            );
        }
        files.into_iter().map(|file| self.helm_build(file)).collect()
    }

    /// The files that no stable value of a plain Helm release contradicts.
    pub(crate) fn possible_values_files(&self, installed: InstalledValues<'a>) -> Vec<&'a str> {
        let mut files =
            if installed.is_empty() { installed.empty_files(self.release_name()) } else { installed.matching_files() };
        if self.options.file.is_none() {
            drop_files_of_other_releases(&mut files, self.release_name(), &self.live.release_names);
        }
        files
    }
}
