//! Which flags or entries of `.kapr.yaml` name a workload's source, and which entry an edit saves.

use std::collections::BTreeMap;

use super::config::{CONFIG_FILE, ChartEntry, HelmfileEntry, OverlayEntry, ReleaseEntry, RepositoryConfig, error_at};
use super::discovery::lookup::Lookup;
use super::discovery::pipeline::Pipeline;
use super::error::PlacementError;
use super::live::LiveSource;
use super::render::build::{Build, ChartSource, HelmBuild};
use super::{Declaration, DeclaredRelease, PlacementOptions, Repository};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;

/// Where the options for a workload come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NamedBy {
    Nothing,
    Flags,
    Entry,
    /// An entry in the oldest format, which may be another cluster's.
    EntryWithoutCluster,
}

/// How a workload relates to the flags that name a release's source.
pub(crate) struct Fit {
    /// Equal for the workloads of one release.
    pub release: String,
    pub is_source: bool,
}

impl Repository {
    pub(crate) fn fit_of(&self, workload: &WorkloadRef, live: &LiveSource, options: &PlacementOptions) -> Fit {
        let desired = ContainerResources::new();
        let lookup = self.lookup(workload, live, &desired, options);
        let selected = lookup.identify().ok();
        let source = selected.as_ref().map(|selected| &selected.pipeline);
        Fit { release: lookup.release_identity(source).qualified_name(), is_source: selected.is_some() }
    }
}

impl PlacementOptions {
    pub(super) fn without_source(&self) -> Self {
        Self {
            file: None,
            values_file: None,
            values_paths: BTreeMap::new(),
            declaration: None,
            named_by: self.named_by.map(|_| NamedBy::Nothing),
            ..self.clone()
        }
    }

    /// Whether `.kapr.yaml` names one file, which may be out of date, and not a whole source.
    pub(super) const fn has_saved_file(&self) -> bool {
        match self.named_by {
            Some(NamedBy::Entry) => self.declaration.is_none(),
            Some(NamedBy::EntryWithoutCluster) => true,
            Some(NamedBy::Nothing | NamedBy::Flags) | None => false,
        }
    }

    /// One values file without a chart only names the file to edit. kapr then finds the rest of the source.
    pub(crate) fn with_release(self, release: DeclaredRelease) -> Self {
        match (&release.chart, &release.values_files[..]) {
            (None, []) => self,
            (None, [file]) => Self { values_file: Some(file.clone()), ..self },
            (_, files) => {
                let values_file = files.last().filter(|_| !self.values_paths.is_empty()).cloned();
                Self { values_file, declaration: Some(Declaration::Release(release)), ..self }
            }
        }
    }
}

impl ReleaseEntry {
    pub(super) fn declared(&self) -> DeclaredRelease {
        DeclaredRelease {
            name: Some(self.name.clone()),
            chart: self.chart.clone(),
            values_files: self.values_files.clone(),
        }
    }
}

impl Lookup<'_> {
    pub(super) fn config(&self) -> Result<RepositoryConfig, PlacementError> {
        RepositoryConfig::read(&self.snapshot.masked_text(CONFIG_FILE))
            .map_err(|error| PlacementError::uneditable(error, CONFIG_FILE))
    }

    /// The flags come first, then the workload's own entry, its release's, that of the helmfiles, and its overlay.
    pub(super) fn named_source(&self) -> Result<PlacementOptions, PlacementError> {
        if self.options.named_by.is_some() {
            return Ok(self.options.clone());
        }

        let config = self.config()?;
        let own = config.find_entry(&ChartEntry::key(self.subject.workload, self.subject.live));
        if self.has_flags() {
            let mut options = self.options.clone();
            if let Some(own) = own.filter(|own| options.values_file.as_ref() == Some(&own.values_file)) {
                options.values_paths = own.values_paths.clone().into_iter().chain(options.values_paths).collect();
            }
            return Ok(PlacementOptions { named_by: Some(NamedBy::Flags), ..options });
        }

        let mut options = self.options.without_source();
        let release = self.release_entry(&config);
        if let Some(release) = release {
            self.check_chart(release)?;
            options = options.with_release(release.declared());
        } else if let Some(entry) = self.helmfile_entry(&config)? {
            options.declaration = Some(Declaration::Environment(entry.environment.clone()));
        }

        let Some(own) = own.filter(|own| own.cluster.is_some() || !options.names_source()) else {
            let options = self.with_overlays(options, &config);
            let by = if options.names_source() { NamedBy::Entry } else { NamedBy::Nothing };
            return Ok(PlacementOptions { named_by: Some(by), ..options });
        };
        if release.is_some_and(|release| !release.values_files.contains(&own.values_file)) {
            options.declaration = None;
        }
        options.values_file = Some(own.values_file.clone());
        options.values_paths.clone_from(&own.values_paths);

        let by = if own.cluster.is_some() { NamedBy::Entry } else { NamedBy::EntryWithoutCluster };
        Ok(PlacementOptions { named_by: Some(by), ..options })
    }

    fn with_overlays(&self, mut options: PlacementOptions, config: &RepositoryConfig) -> PlacementOptions {
        let mut entries = config.overlays.iter().collect::<Vec<_>>();
        entries.retain(|entry| {
            entry.namespace == self.subject.workload.namespace && self.is_cluster(entry.cluster.as_ref())
        });
        entries.sort_by_key(|entry| entry.cluster.is_none());

        let own = entries.iter().find(|entry| entry.workload == self.subject.workload.to_string());
        // One environment of a helmfile may need a file too.
        if options.declared_release().is_none() && options.values_file.is_none() {
            options.file = own.map(|entry| entry.file());
        }
        options.saved_overlays = entries.iter().map(|entry| entry.file()).collect();
        options
    }

    /// Whether flags name a source, and are meant for this workload.
    fn has_flags(&self) -> bool {
        let is_only_for_helmfiles =
            self.options.declared_environment().is_some() && self.options.named_file().is_none();
        let is_exempt = is_only_for_helmfiles && self.subject.helmfile_releases().is_empty()
            || self.options.other_releases.as_ref().is_some_and(|others| others.contains(self.subject.workload));
        self.options.names_source() && !is_exempt
    }

    fn check_chart(&self, entry: &ReleaseEntry) -> Result<(), PlacementError> {
        match entry.declared().chart_source() {
            Some(ChartSource::Local(chart)) if !self.snapshot.files.is_chart(&chart) => {
                Err(self.config_error(&chart, "git tracks no Chart.yaml in this directory"))
            }
            _ => Ok(()),
        }
    }

    fn config_error(&self, value: &str, message: &str) -> PlacementError {
        PlacementError::uneditable(error_at(&self.snapshot.masked_text(CONFIG_FILE), value, message), CONFIG_FILE)
    }

    /// The most specific entry of the workload's release.
    pub(super) fn release_entry<'c>(&self, config: &'c RepositoryConfig) -> Option<&'c ReleaseEntry> {
        let here = config.releases.iter().filter(|entry| self.is_cluster(entry.cluster.as_ref()));
        here.filter(|entry| self.is_release(entry))
            .max_by_key(|entry| [entry.cluster.is_some(), entry.namespace.is_some()])
    }

    /// Whether an entry has the name and namespace of the workload's release, in any cluster.
    pub(super) fn is_release(&self, entry: &ReleaseEntry) -> bool {
        if !self.is_namespace(entry.namespace.as_ref()) {
            return false;
        }
        // Unlike the name of an Application, a label or a render identifies a release only within its namespace.
        let has_namespace = entry.namespace.is_some();
        match self.subject.live.release_key() {
            Some(name) if name == entry.name => true,
            Some(_) => {
                has_namespace
                    && !self.subject.live.is_installed_by_helm()
                    && self.subject.live.release_label() == Some(&entry.name)
            }
            None => has_namespace && self.is_rendered_by(&self.declared_build(&entry.declared())),
        }
    }

    /// The most specific entry whose environment has the workload's release.
    fn helmfile_entry<'c>(&self, config: &'c RepositoryConfig) -> Result<Option<&'c HelmfileEntry>, PlacementError> {
        let releases = self.subject.helmfile_releases();
        let mut entries = config.helmfiles.iter().filter(|_| !releases.is_empty()).collect::<Vec<_>>();
        entries.retain(|entry| self.is_cluster(entry.cluster.as_ref()) && self.is_namespace(entry.namespace.as_ref()));

        let all = &self.subject.catalog.helmfiles.releases;
        if let Some(entry) =
            entries.iter().find(|entry| all.iter().all(|one| one.environment.name != entry.environment))
        {
            return Err(self.config_error(&entry.environment, "no helmfile has a release in this environment"));
        }

        entries.retain(|entry| releases.iter().any(|release| release.environment.name == entry.environment));
        entries.sort_by_key(|entry| [entry.cluster.is_none(), entry.namespace.is_none()]);
        match entries[..] {
            [first, second, ..] if first.cluster == second.cluster && first.namespace == second.namespace => {
                Err(self.config_error(&second.environment, "two environments fit; give each its cluster or namespace"))
            }
            _ => Ok(entries.first().copied()),
        }
    }

    pub(super) fn is_cluster(&self, cluster: Option<&String>) -> bool {
        cluster.is_none_or(|cluster| {
            *cluster == self.subject.live.cluster || self.subject.live.workload["metadata"]["uid"] == *cluster
        })
    }

    fn is_namespace(&self, namespace: Option<&String>) -> bool {
        namespace.is_none_or(|namespace| namespace == self.subject.release_namespace())
    }

    /// The text of `.kapr.yaml` with the flags that have led to this source. `None` if it has them already.
    pub(super) fn config_with_flags(&self, source: &Pipeline) -> Result<Option<String>, PlacementError> {
        let earlier = self.config()?;
        let mut config = earlier.clone();
        let key = ChartEntry::key(self.subject.workload, self.subject.live);

        let release = self.entry_for(source, &earlier);
        if let Some(release) = &release {
            let own = earlier.find_entry(&key).filter(|own| own.cluster.is_some());
            config.charts.retain(|entry| Some(entry) != own || release.values_files.contains(&entry.values_file));
            let known = self.release_entry(&earlier);
            if !known.is_some_and(|known| known.chart == release.chart && known.values_files == release.values_files) {
                config.releases.retain(|entry| Some(entry) != known || entry.cluster.is_none());
                config.releases.retain(|entry| !entry.is_for_same_release(release));
                config.releases.push(release.clone());
            }
        }

        let needs_own_entry = release.is_none() || !self.options.values_paths.is_empty();
        if let Some(values_file) = self.options.values_file.clone().filter(|_| needs_own_entry) {
            let entry = ChartEntry { values_file, values_paths: self.options.values_paths.clone(), ..key };
            if earlier.find_entry(&entry) != Some(&entry) {
                config.set_entry(entry);
            }
        }
        if let Some(environment) = self.options.declared_environment().filter(|_| source.root.helmfile().is_some()) {
            self.set_environment(&mut config, environment)?;
        }

        if let Some(entry) = self.overlay_entry(source) {
            config.overlays.retain(|known| !known.is_for_same_workload(&entry));
            config.overlays.push(entry);
        }

        let layout = self.subject.catalog.layout_near(self.options.values_file.as_deref().unwrap_or(CONFIG_FILE));
        if config == earlier {
            return Ok(None);
        }
        let text = config.to_text(&earlier, &self.snapshot.masked_text(CONFIG_FILE), layout);
        text.map(Some).map_err(|error| PlacementError::uneditable(error, CONFIG_FILE))
    }

    /// `None` unless `--file` has chosen this source, and kapr would not have, or only with doubts.
    fn overlay_entry(&self, source: &Pipeline) -> Option<OverlayEntry> {
        let path = self.options.file.as_ref()?;
        let with_flag = PlacementOptions { allow_shared: false, ..self.options.clone() };
        let without_flag = PlacementOptions { named_by: None, ..with_flag.without_source() };

        let [named, found] = [&with_flag, &without_flag].map(|options| {
            Lookup { options, ..*self }.identify().ok().filter(|found| found.pipeline.label() == source.label())
        });

        let named = named?;
        let needs_flag = found.is_none_or(|found| named.doubts.is_empty() && !found.doubts.is_empty());
        needs_flag.then(|| OverlayEntry {
            namespace: self.subject.workload.namespace.clone(),
            workload: self.subject.workload.to_string(),
            cluster: Some(self.subject.live.cluster.clone()),
            path: if path.is_empty() { ".".to_owned() } else { path.clone() },
        })
    }

    /// `None` if the flags only say where the values of this one workload are.
    fn entry_for(&self, source: &Pipeline, config: &RepositoryConfig) -> Option<ReleaseEntry> {
        let mut entry = self.release_identity(Some(source));
        if let Some(declared) = self.options.declared_release() {
            return Some(ReleaseEntry {
                chart: declared.chart.clone(),
                values_files: declared.values_files.clone(),
                ..entry
            });
        }

        entry.values_files.push(self.options.values_file.clone()?);
        // A release may have one values file for each workload.
        if !self.is_only_values_file(&entry.values_files[0]) && self.options.other_releases.is_none() {
            return None;
        }
        let is_whole_source =
            matches!(source.root, Build::Helm(HelmBuild { uses_release_values: true, helmfile: None, .. }))
                && self.release_entry(config).is_none_or(|known| *known == entry);
        (is_whole_source && self.options.values_paths.is_empty() && self.subject.live.release_key().is_some())
            .then_some(entry)
    }

    /// An entry that only identifies the release. An Application may deploy to several namespaces.
    pub(super) fn release_identity(&self, source: Option<&Pipeline>) -> ReleaseEntry {
        let rendered_name = if let Some(Build::Helm(helm)) = source.map(|source| &source.root) {
            &helm.release_name
        } else {
            &self.subject.workload.name
        };
        let is_application = self.subject.live.owner().is_some() && !self.subject.live.is_installed_by_helm();
        ReleaseEntry {
            name: self.subject.live.release_key().unwrap_or_else(|| rendered_name.clone()),
            namespace: (!is_application).then(|| self.subject.release_namespace().to_owned()),
            cluster: Some(self.subject.live.cluster.clone()),
            chart: None,
            values_files: Vec::new(),
        }
    }

    fn set_environment(&self, config: &mut RepositoryConfig, environment: &str) -> Result<(), PlacementError> {
        let known = self.helmfile_entry(config)?.cloned();
        if known.as_ref().is_some_and(|known| known.environment == environment) {
            return Ok(());
        }

        // If `helmfile --namespace` chooses the namespace, one cluster may have several environments.
        let is_fixed = self
            .subject
            .helmfile_releases()
            .iter()
            .all(|release| release.namespace() == Some(self.subject.release_namespace()));
        config.helmfiles.retain(|entry| Some(entry) != known.as_ref() || entry.cluster.is_none());
        config.helmfiles.push(HelmfileEntry {
            environment: environment.to_owned(),
            namespace: (!is_fixed).then(|| self.subject.release_namespace().to_owned()),
            cluster: Some(self.subject.live.cluster.clone()),
        });
        Ok(())
    }
}
