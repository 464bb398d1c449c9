//! One live workload beside the repository: its names, and the files and builds that may have it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::catalog::Catalog;
use super::chain::OwnerChain;
use super::helmfile::{Release, fits};
use super::owner::{application_sources, override_files};
use super::pipeline::ResolvedPipeline;
use crate::core::model::workload::WorkloadRef;
use crate::repository::error::PlacementError;
use crate::repository::files::{Snapshot, join};
use crate::repository::json::{self, JsonPath, string};
use crate::repository::live::{LiveSource, OwnerKind};
use crate::repository::prefer::prefer;
use crate::repository::render::Output;
use crate::repository::render::build::{Build, ChartSource, HelmBuild};
use crate::repository::render::helm::is_name_with_version;

/// The workload whose source is sought, edited or read. No edit and no flag changes what it answers.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub catalog: &'a Catalog,
    pub workload: &'a WorkloadRef,
    pub live: &'a LiveSource,
}

impl<'a> Subject<'a> {
    pub(crate) const fn chain(&self) -> OwnerChain<'a> {
        OwnerChain { catalog: self.catalog, live: self.live }
    }

    /// Renders a build that may have the workload. Its installed release supplies what git lacks.
    pub(crate) fn render(&self, snapshot: Snapshot<'_>, build: &Build) -> Arc<Output> {
        self.catalog.renderer.render(snapshot, build, self.live.release.as_ref())
    }

    /// Renders once more, so that a difference from the `first` output shows which fields are random.
    pub(crate) fn render_again(&self, snapshot: Snapshot<'_>, build: &Build, first: &Output) -> Vec<Value> {
        self.catalog.renderer.render_again(snapshot, build, self.live.release.as_ref(), first).objects
    }

    /// The values that a chart gets, including its defaults.
    pub(crate) fn effective_values(&self, snapshot: Snapshot<'_>, helm: &HelmBuild) -> Value {
        self.catalog.renderer.effective_values(snapshot, helm, self.live.release.as_ref())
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
        application.map_or_default(|application| override_files(&self.catalog.files, application, path))
    }

    /// The directory of the chart that the live Application passes to a plugin, which supplies the values files.
    pub(crate) fn chart_behind_plugin(&self) -> Option<String> {
        let [source] = application_sources(self.live.owners.first()?) else { return None };
        let path = join("", source["path"].as_str()?).filter(|path| self.catalog.files.is_chart(path))?;
        source.get("plugin").map(|_| if path.is_empty() { ".".to_owned() } else { path })
    }

    /// The chart or directory that an Argo CD plugin renders.
    pub(crate) fn path_behind_plugin(&self, leaf: &Build) -> Option<String> {
        match leaf {
            Build::Manifests(own) if own.has_plugin && own.path.is_empty() => Some(".".to_owned()),
            Build::Manifests(own) => own.has_plugin.then(|| own.path.clone()),
            Build::Helm(_) | Build::Unsupported(_) => self.chart_behind_plugin(),
        }
    }

    /// Whether an object has the workload's kind and name.
    pub(crate) fn is_named(&self, object: &Value) -> bool {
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

    pub(crate) fn release_name(&self) -> &'a str {
        self.live
            .release_name()
            .or_else(|| self.live.label("app.kubernetes.io/instance"))
            .unwrap_or(&self.workload.name)
    }

    pub(crate) fn release_namespace(&self) -> &'a str {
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
    pub(crate) fn chart_reading(&self, file: &str) -> ChartSource {
        let (enclosing, same_name) = (self.catalog.files.chart_of(file), self.local_charts());
        let chart = enclosing.filter(|chart| same_name.is_empty() || same_name.contains(chart));
        let chart = chart.or_else(|| same_name.first().copied().filter(|_| same_name.len() == 1));
        chart.map_or(ChartSource::Unknown, |chart| ChartSource::Local(chart.to_owned()))
    }

    /// The releases with the name and namespace of the workload's release, in all environments.
    pub(crate) fn helmfile_releases(&self) -> Vec<&'a Release> {
        let is_from_template = || self.live.label("helm.sh/chart").is_some() && self.definitions().is_empty();
        if self.live.release_name().is_none() && !is_from_template() {
            return Vec::new();
        }
        let mut releases = self.catalog.helmfiles.releases.iter().collect::<Vec<_>>();
        releases.retain(|release| fits(release.name(), self.release_name()) && self.is_in_own_namespace(release));
        prefer(&mut releases, |release| release.name() == self.release_name());
        releases
    }

    /// Whether `release` may be installed in the namespace of the workload's release.
    pub(crate) fn is_in_own_namespace(&self, release: &Release) -> bool {
        release.namespace().is_none_or(|own| fits(own, self.release_namespace()))
    }
}
