//! Which flags or entries of `.kapr.yaml` name a workload's source.

use std::collections::BTreeSet;

use super::config::{CONFIG_FILE, HelmfileEntry, OverlayEntry, ReleaseEntry, RepositoryConfig, error_at};
use super::discovery::declaration::{declared_build, is_rendered_by, may_name};
use super::discovery::pipeline::Pipeline;
use super::discovery::subject::Subject;
use super::error::PlacementError;
use super::files::{Files, Snapshot};
use super::identify::answer::{NAME, name_in, names};
use super::render::build::{Build, ChartSource, HelmBuild};
use super::site::{Site, Sited};
use super::{Declaration, DeclaredRelease, NamedBy, Naming};
use crate::core::model::workload::WorkloadRef;

impl ReleaseEntry {
    pub(super) fn declared(&self) -> DeclaredRelease {
        DeclaredRelease {
            name: Some(self.name.clone()),
            chart: self.chart.clone(),
            values_files: self.values_files.clone(),
        }
    }

    /// The entry as it applies to a release. `None` if it is a pattern, and git has no files for that release.
    pub(crate) fn expanded(&self, files: &Files, release: &str, names: &[String]) -> Option<Self> {
        if !self.is_pattern() {
            return Some(self.clone());
        }

        let pattern = self.chart.iter().chain(&self.values_files).rfind(|path| path.contains(NAME))?;
        let name = name_in(files, pattern, names)?;
        let expand = |path: &String| path.replace(NAME, name);
        Some(Self {
            name: release.to_owned(),
            chart: self.chart.as_ref().map(expand),
            values_files: self.values_files.iter().map(expand).collect(),
            ..self.clone()
        })
    }

    pub(crate) fn expanded_for(&self, subject: Subject<'_>) -> Option<Self> {
        let release = subject.live.release_key();
        let entry = self.expanded(&subject.catalog.files, release.as_deref().unwrap_or_default(), &names(subject));
        entry.filter(|entry| !entry.name.is_empty())
    }
}

impl OverlayEntry {
    /// The path as `--file` gives it. `None` if the entry is for another namespace, or git lacks its expansion.
    pub(super) fn file_for(&self, subject: Subject<'_>) -> Option<String> {
        if self.namespace != subject.workload.namespace || !self.site().is_here(subject.live) {
            return None;
        }
        if self.path.contains(NAME) {
            return name_in(&subject.catalog.files, &self.path, &names(subject))
                .map(|name| self.path.replace(NAME, name));
        }
        Some(if self.path == "." { String::new() } else { self.path.clone() })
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

    let config = naming.config(snapshot)?;
    let own = config.chart_entry(subject.workload, subject.live);
    if has_flags(subject, naming) {
        let mut named = naming.expanded(subject);
        if let Some(own) = own.filter(|own| named.values_file.as_ref() == Some(&own.values_file)) {
            named.values_paths = own.values_paths.clone().into_iter().chain(named.values_paths).collect();
        }
        // The named file may be one that several environments read.
        if named.declaration.is_none()
            && let Ok(Some(entry)) = helmfile_entry(subject, snapshot, &config)
            && reads_in(subject, &entry.environment, &named)
        {
            named.declaration = Some(Declaration::Environment(entry.environment.clone()));
        }
        return Ok(Naming { named_by: Some(NamedBy::Flags), ..named });
    }

    let mut named = naming.without_source();
    let release = release_entry(subject, &config).and_then(|entry| entry.expanded_for(subject));
    if let Some(release) = &release {
        check_chart(snapshot, release)?;
        named = named.with_release(release.declared());
    } else if let Some(entry) = helmfile_entry(subject, snapshot, &config)? {
        named.declaration = Some(Declaration::Environment(entry.environment.clone()));
    }

    let Some(own) = own.filter(|own| own.site().is_scoped() || !named.names_source()) else {
        let named = with_overlays(subject, named, &config);
        let by = if named.names_source() { NamedBy::Entry } else { NamedBy::Nothing };
        return Ok(Naming { named_by: Some(by), ..named });
    };
    if release.is_some_and(|release| !release.values_files.contains(&own.values_file)) {
        named.declaration = None;
    }
    named.values_file = Some(own.values_file.clone());
    named.values_paths.clone_from(&own.values_paths);

    let by = if own.site().is_scoped() { NamedBy::Entry } else { NamedBy::EntryWithoutCluster };
    Ok(Naming { named_by: Some(by), ..named })
}

/// Whether the workload's release reads the named file in this helmfile environment.
fn reads_in(subject: Subject<'_>, environment: &str, naming: &Naming) -> bool {
    let Some(file) = naming.named_file() else { return false };
    let mut own = subject.helmfile_releases().into_iter().filter(|release| release.environment.name == environment);
    own.any(|release| release.reads(file) || subject.catalog.files.is_default_values(file))
}

fn with_overlays(subject: Subject<'_>, mut named: Naming, config: &RepositoryConfig) -> Naming {
    // One environment of a helmfile may need a file too.
    if named.declared_release().is_none() && named.values_file.is_none() {
        named.file = overlay_entry(subject, config).and_then(|entry| entry.file_for(subject));
    }

    let files = config.overlays.iter().filter_map(|entry| entry.file_for(subject));
    named.saved_overlays = files.collect();
    named
}

/// The workload's own entry, or else the last pattern that applies to it.
pub(super) fn overlay_entry<'c>(subject: Subject<'_>, config: &'c RepositoryConfig) -> Option<&'c OverlayEntry> {
    let workload = subject.workload.to_string();
    let own = config.overlays.iter().filter(|entry| entry.workload.as_ref().is_none_or(|own| *own == workload));
    let here = own.filter(|entry| entry.file_for(subject).is_some());
    here.max_by_key(|entry| [entry.workload.is_some(), entry.site().is_scoped()])
}

/// What kapr says about the workload's own entry, if it cannot use the path.
pub(super) fn unusable_entry(path: &str, workload: &WorkloadRef) -> String {
    format!("the entry for {path} in {CONFIG_FILE} does not lead to {workload}")
}

/// Whether flags name a source, and are meant for this workload.
fn has_flags(subject: Subject<'_>, naming: &Naming) -> bool {
    let is_only_for_helmfiles = naming.declared_environment().is_some() && naming.named_file().is_none();
    let is_exempt =
        is_only_for_helmfiles && subject.helmfile_releases().is_empty() || naming.exempt.contains(subject.workload);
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
    let here = config.releases.iter().filter(|entry| entry.site().is_here(subject.live));
    let own = here.filter(|entry| entry.expanded_for(subject).is_some_and(|entry| is_release(subject, &entry)));
    own.max_by_key(|entry| [!entry.is_pattern(), entry.site().is_scoped(), entry.namespace.is_some()])
}

/// The last values file of each other release that is declared for this cluster, and the inputs of helmfiles.
pub(super) fn files_of_other_releases(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
) -> BTreeSet<String> {
    let releases = naming.config(snapshot).unwrap_or_default().releases.into_iter();
    let others = releases.filter(|entry| entry.site().is_here(subject.live) && entry.name != subject.release_name());

    let mut files = others.filter_map(|mut entry| entry.values_files.pop()).collect::<BTreeSet<_>>();
    if subject.helmfile_releases().is_empty() {
        files.extend(subject.catalog.helmfiles.inputs.iter().cloned());
    }
    files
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
        None if !has_namespace => false,
        None => {
            let files = entry.values_files.clone();
            let local =
                HelmBuild { chart: entry.declared().chart_source().unwrap_or_default(), files, ..HelmBuild::default() };
            may_name(subject, &entry.name, &local)
                && is_rendered_by(subject, &declared_build(subject, &entry.declared()))
        }
    }
}

/// The most specific entry whose environment has the workload's release.
pub(super) fn helmfile_entry<'c>(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    config: &'c RepositoryConfig,
) -> Result<Option<&'c HelmfileEntry>, PlacementError> {
    let releases = subject.helmfile_releases();
    let mut entries = config.helmfiles.iter().filter(|_| !releases.is_empty()).collect::<Vec<_>>();
    entries.retain(|entry| entry.site().is_here(subject.live) && is_namespace(subject, entry.namespace.as_ref()));

    let all = &subject.catalog.helmfiles.releases;
    if let Some(entry) = entries.iter().find(|entry| all.iter().all(|one| one.environment.name != entry.environment)) {
        return Err(config_error(snapshot, &entry.environment, "no helmfile has a release in this environment"));
    }

    entries.retain(|entry| releases.iter().any(|release| release.environment.name == entry.environment));
    entries.sort_by_key(|entry| [!entry.site().is_scoped(), entry.namespace.is_none()]);
    match entries[..] {
        [first, second, ..] if first.site() == second.site() && first.namespace == second.namespace => {
            Err(config_error(snapshot, &second.environment, "two environments fit; give each its cluster or namespace"))
        }
        _ => Ok(entries.first().copied()),
    }
}

fn is_namespace(subject: Subject<'_>, namespace: Option<&String>) -> bool {
    namespace.is_none_or(|namespace| namespace == subject.release_namespace())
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
        ..ReleaseEntry::default()
    }
    .at(Site::of(subject.live))
}
