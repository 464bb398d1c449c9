//! Which flags or entries of `.kapr.yaml` name a workload's source, and which entry an edit saves.

use super::config::{CONFIG_FILE, ChartEntry, HelmfileEntry, OverlayEntry, ReleaseEntry, RepositoryConfig, error_at};
use super::discovery::declaration::{declared_build, is_rendered_by};
use super::discovery::pipeline::Pipeline;
use super::discovery::subject::Subject;
use super::error::PlacementError;
use super::files::Snapshot;
use super::identify::installed::is_only_values_file;
use super::identify::{Sought, identify};
use super::live::LiveSource;
use super::render::build::{Build, ChartSource, HelmBuild};
use super::{Declaration, DeclaredRelease, NamedBy, Naming, PlacementOptions, Repository};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;

/// How a workload relates to the flags that name a release's source.
pub(crate) struct Fit {
    /// Equal for the workloads of one release.
    pub release: String,
    pub is_source: bool,
}

impl Repository {
    pub(crate) fn fit_of(&self, workload: &WorkloadRef, live: &LiveSource, options: &PlacementOptions) -> Fit {
        let subject = self.subject(workload, live);
        let sought = Sought { subject, desired: &ContainerResources::new(), accepts_twins: options.allow_shared };
        let selected = identify(sought, self.snapshot(), &options.naming).ok();
        let source = selected.as_ref().map(|selected| &selected.pipeline);
        Fit { release: release_identity(subject, source).qualified_name(), is_source: selected.is_some() }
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

/// The flags come first, then the workload's own entry, its release's, that of the helmfiles, and its overlay.
pub(crate) fn named_source(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
) -> Result<Naming, PlacementError> {
    if naming.named_by.is_some() {
        return Ok(naming.clone());
    }

    let config = RepositoryConfig::of(snapshot)?;
    let own = config.find_entry(&ChartEntry::key(subject.workload, subject.live));
    if has_flags(subject, naming) {
        let mut named = naming.clone();
        if let Some(own) = own.filter(|own| named.values_file.as_ref() == Some(&own.values_file)) {
            named.values_paths = own.values_paths.clone().into_iter().chain(named.values_paths).collect();
        }
        return Ok(Naming { named_by: Some(NamedBy::Flags), ..named });
    }

    let mut named = naming.without_source();
    let release = release_entry(subject, &config);
    if let Some(release) = release {
        check_chart(snapshot, release)?;
        named = named.with_release(release.declared());
    } else if let Some(entry) = helmfile_entry(subject, snapshot, &config)? {
        named.declaration = Some(Declaration::Environment(entry.environment.clone()));
    }

    let Some(own) = own.filter(|own| own.cluster.is_some() || !named.names_source()) else {
        let named = with_overlays(subject, named, &config);
        let by = if named.names_source() { NamedBy::Entry } else { NamedBy::Nothing };
        return Ok(Naming { named_by: Some(by), ..named });
    };
    if release.is_some_and(|release| !release.values_files.contains(&own.values_file)) {
        named.declaration = None;
    }
    named.values_file = Some(own.values_file.clone());
    named.values_paths.clone_from(&own.values_paths);

    let by = if own.cluster.is_some() { NamedBy::Entry } else { NamedBy::EntryWithoutCluster };
    Ok(Naming { named_by: Some(by), ..named })
}

fn with_overlays(subject: Subject<'_>, mut named: Naming, config: &RepositoryConfig) -> Naming {
    let mut entries = config.overlays.iter().collect::<Vec<_>>();
    entries
        .retain(|entry| entry.namespace == subject.workload.namespace && is_cluster(subject, entry.cluster.as_ref()));
    entries.sort_by_key(|entry| entry.cluster.is_none());

    let own = entries.iter().find(|entry| entry.workload == subject.workload.to_string());
    // One environment of a helmfile may need a file too.
    if named.declared_release().is_none() && named.values_file.is_none() {
        named.file = own.map(|entry| entry.file());
    }
    named.saved_overlays = entries.iter().map(|entry| entry.file()).collect();
    named
}

/// What kapr says about the workload's own entry, if it cannot use the path.
pub(super) fn unusable_entry(path: &str, workload: &WorkloadRef) -> String {
    format!("the entry for {path} in {CONFIG_FILE} does not lead to {workload}")
}

/// Whether flags name a source, and are meant for this workload.
fn has_flags(subject: Subject<'_>, naming: &Naming) -> bool {
    let is_only_for_helmfiles = naming.declared_environment().is_some() && naming.named_file().is_none();
    let is_exempt = is_only_for_helmfiles && subject.helmfile_releases().is_empty()
        || naming.other_releases.as_ref().is_some_and(|others| others.contains(subject.workload));
    naming.names_source() && !is_exempt
}

fn check_chart(snapshot: Snapshot<'_>, entry: &ReleaseEntry) -> Result<(), PlacementError> {
    match entry.declared().chart_source() {
        Some(ChartSource::Local(chart)) if !snapshot.files.is_chart(&chart) => {
            Err(config_error(snapshot, &chart, "git tracks no Chart.yaml in this directory"))
        }
        _ => Ok(()),
    }
}

fn config_error(snapshot: Snapshot<'_>, value: &str, message: &str) -> PlacementError {
    PlacementError::uneditable(error_at(&snapshot.masked_text(CONFIG_FILE), value, message), CONFIG_FILE)
}

/// The most specific entry of the workload's release.
pub(super) fn release_entry<'c>(subject: Subject<'_>, config: &'c RepositoryConfig) -> Option<&'c ReleaseEntry> {
    let here = config.releases.iter().filter(|entry| is_cluster(subject, entry.cluster.as_ref()));
    here.filter(|entry| is_release(subject, entry))
        .max_by_key(|entry| [entry.cluster.is_some(), entry.namespace.is_some()])
}

/// Whether an entry has the name and namespace of the workload's release, in any cluster.
pub(crate) fn is_release(subject: Subject<'_>, entry: &ReleaseEntry) -> bool {
    if !is_namespace(subject, entry.namespace.as_ref()) {
        return false;
    }
    // Unlike the name of an Application, a label or a render identifies a release only within its namespace.
    let has_namespace = entry.namespace.is_some();
    match subject.live.release_key() {
        Some(name) if name == entry.name => true,
        Some(_) => {
            has_namespace && !subject.live.is_installed_by_helm() && subject.live.release_label() == Some(&entry.name)
        }
        None => has_namespace && is_rendered_by(subject, &declared_build(subject, &entry.declared())),
    }
}

/// The most specific entry whose environment has the workload's release.
fn helmfile_entry<'c>(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    config: &'c RepositoryConfig,
) -> Result<Option<&'c HelmfileEntry>, PlacementError> {
    let releases = subject.helmfile_releases();
    let mut entries = config.helmfiles.iter().filter(|_| !releases.is_empty()).collect::<Vec<_>>();
    entries
        .retain(|entry| is_cluster(subject, entry.cluster.as_ref()) && is_namespace(subject, entry.namespace.as_ref()));

    let all = &subject.catalog.helmfiles.releases;
    if let Some(entry) = entries.iter().find(|entry| all.iter().all(|one| one.environment.name != entry.environment)) {
        return Err(config_error(snapshot, &entry.environment, "no helmfile has a release in this environment"));
    }

    entries.retain(|entry| releases.iter().any(|release| release.environment.name == entry.environment));
    entries.sort_by_key(|entry| [entry.cluster.is_none(), entry.namespace.is_none()]);
    match entries[..] {
        [first, second, ..] if first.cluster == second.cluster && first.namespace == second.namespace => {
            Err(config_error(snapshot, &second.environment, "two environments fit; give each its cluster or namespace"))
        }
        _ => Ok(entries.first().copied()),
    }
}

pub(crate) fn is_cluster(subject: Subject<'_>, cluster: Option<&String>) -> bool {
    cluster
        .is_none_or(|cluster| *cluster == subject.live.cluster || subject.live.workload["metadata"]["uid"] == *cluster)
}

fn is_namespace(subject: Subject<'_>, namespace: Option<&String>) -> bool {
    namespace.is_none_or(|namespace| namespace == subject.release_namespace())
}

/// The text of `.kapr.yaml` with the flags that have led to this source. `None` if it has them already.
pub(super) fn config_with_flags(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    source: &Pipeline,
) -> Result<Option<String>, PlacementError> {
    let subject = sought.subject;
    let earlier = RepositoryConfig::of(snapshot)?;
    let mut config = earlier.clone();
    let key = ChartEntry::key(subject.workload, subject.live);

    let release = entry_for(subject, snapshot, naming, source, &earlier);
    if let Some(release) = &release {
        let own = earlier.find_entry(&key).filter(|own| own.cluster.is_some());
        config.charts.retain(|entry| Some(entry) != own || release.values_files.contains(&entry.values_file));
        let known = release_entry(subject, &earlier);
        if !known.is_some_and(|known| known.chart == release.chart && known.values_files == release.values_files) {
            config.releases.retain(|entry| Some(entry) != known || entry.cluster.is_none());
            config.releases.retain(|entry| !entry.is_for_same_release(release));
            config.releases.push(release.clone());
        }
    }

    let needs_own_entry = release.is_none() || !naming.values_paths.is_empty();
    if let Some(values_file) = naming.values_file.clone().filter(|_| needs_own_entry) {
        let entry = ChartEntry { values_file, values_paths: naming.values_paths.clone(), ..key };
        if earlier.find_entry(&entry) != Some(&entry) {
            config.set_entry(entry);
        }
    }
    if let Some(environment) = naming.declared_environment().filter(|_| source.root.helmfile().is_some()) {
        set_environment(subject, snapshot, &mut config, environment)?;
    }

    if let Some(entry) = overlay_entry(sought, snapshot, naming, source) {
        config.overlays.retain(|known| !known.is_for_same_workload(&entry));
        config.overlays.push(entry);
    }

    let layout = subject.catalog.layout_near(naming.values_file.as_deref().unwrap_or(CONFIG_FILE));
    if config == earlier {
        return Ok(None);
    }
    let text = config.to_text(&earlier, &snapshot.masked_text(CONFIG_FILE), layout);
    text.map(Some).map_err(|error| PlacementError::uneditable(error, CONFIG_FILE))
}

/// `None` unless `--file` has chosen this source, and kapr would not have, or only with doubts.
fn overlay_entry(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    source: &Pipeline,
) -> Option<OverlayEntry> {
    let path = naming.file.as_ref()?;
    let without_flag = Naming { named_by: None, ..naming.without_source() };

    let [named, found] = [naming, &without_flag].map(|one| {
        identify(sought.without_twins(), snapshot, one).ok().filter(|found| found.pipeline.label() == source.label())
    });

    let named = named?;
    let needs_flag = found.is_none_or(|found| named.doubts.is_empty() && !found.doubts.is_empty());
    needs_flag.then(|| OverlayEntry {
        namespace: sought.subject.workload.namespace.clone(),
        workload: sought.subject.workload.to_string(),
        cluster: Some(sought.subject.live.cluster.clone()),
        path: if path.is_empty() { ".".to_owned() } else { path.clone() },
    })
}

/// `None` if the flags only say where the values of this one workload are.
fn entry_for(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    source: &Pipeline,
    config: &RepositoryConfig,
) -> Option<ReleaseEntry> {
    let mut entry = release_identity(subject, Some(source));
    if let Some(declared) = naming.declared_release() {
        return Some(ReleaseEntry {
            chart: declared.chart.clone(),
            values_files: declared.values_files.clone(),
            ..entry
        });
    }

    entry.values_files.push(naming.values_file.clone()?);
    // A release may have one values file for each workload.
    if !is_only_values_file(subject, snapshot, &entry.values_files[0]) && naming.other_releases.is_none() {
        return None;
    }
    let is_whole_source =
        matches!(source.root, Build::Helm(HelmBuild { uses_release_values: true, helmfile: None, .. }))
            && release_entry(subject, config).is_none_or(|known| *known == entry);
    (is_whole_source && naming.values_paths.is_empty() && subject.live.release_key().is_some()).then_some(entry)
}

/// An entry that only identifies the release. An Application may deploy to several namespaces.
pub(crate) fn release_identity(subject: Subject<'_>, source: Option<&Pipeline>) -> ReleaseEntry {
    let rendered_name = if let Some(Build::Helm(helm)) = source.map(|source| &source.root) {
        &helm.release_name
    } else {
        &subject.workload.name
    };
    let is_application = subject.live.owner().is_some() && !subject.live.is_installed_by_helm();
    ReleaseEntry {
        name: subject.live.release_key().unwrap_or_else(|| rendered_name.clone()),
        namespace: (!is_application).then(|| subject.release_namespace().to_owned()),
        cluster: Some(subject.live.cluster.clone()),
        chart: None,
        values_files: Vec::new(),
    }
}

fn set_environment(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    config: &mut RepositoryConfig,
    environment: &str,
) -> Result<(), PlacementError> {
    let known = helmfile_entry(subject, snapshot, config)?.cloned();
    if known.as_ref().is_some_and(|known| known.environment == environment) {
        return Ok(());
    }

    // If `helmfile --namespace` chooses the namespace, one cluster may have several environments.
    let is_fixed =
        subject.helmfile_releases().iter().all(|release| release.namespace() == Some(subject.release_namespace()));
    config.helmfiles.retain(|entry| Some(entry) != known.as_ref() || entry.cluster.is_none());
    config.helmfiles.push(HelmfileEntry {
        environment: environment.to_owned(),
        namespace: (!is_fixed).then(|| subject.release_namespace().to_owned()),
        cluster: Some(subject.live.cluster.clone()),
    });
    Ok(())
}
