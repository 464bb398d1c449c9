//! A source that the user has declared, with flags or in `.kapr.yaml`, because no owner can be read.

use super::owner::application_sources;
use super::subject::Subject;
use crate::repository::Naming;
use crate::repository::files::{Snapshot, base_name, join};
use crate::repository::render::build::{Build, ChartSource, HelmBuild, dependencies};
use crate::repository::stages::stages;

/// The words in a path that mark a layer of values as meant for several environments.
const SHARED_WORDS: [&str; 5] = ["common", "base", "default", "shared", "global"];

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Declaration {
    Release(DeclaredRelease),
    /// The environment of a helmfile.
    Environment(String),
}

/// Paths are relative to the root of the work tree.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeclaredRelease {
    /// Only an entry of `.kapr.yaml` has it.
    pub name: Option<String>,
    pub chart: Option<String>,
    /// Lowest precedence first. They need not be tracked.
    pub values_files: Vec<String>,
}

impl DeclaredRelease {
    pub(crate) fn chart_source(&self) -> Option<ChartSource> {
        Some(ChartSource::Local(join("", self.chart.as_ref()?)?))
    }
}

/// The values file that a release is taken to have for itself: the last one, unless that is outside git.
pub(crate) fn own_layer<'a>(
    subject: Subject<'a>,
    snapshot: Snapshot<'a>,
    naming: &Naming,
    helm: &'a HelmBuild,
) -> Option<&'a str> {
    let last = helm.files.last()?;
    let tracked = helm.files.iter().rfind(|file| snapshot.has(file) || creates(subject, naming, helm, file));
    Some(snapshot.files.resolve(tracked.filter(|file| !looks_shared(file)).unwrap_or(last)))
}

/// Whether a file is the last one of the declaration, or an Application's optional last one, and is yet to be created.
pub(crate) fn creates(subject: Subject<'_>, naming: &Naming, helm: &HelmBuild, file: &String) -> bool {
    let mut sources = subject.live.owners.iter().flat_map(application_sources);
    let is_optional = sources.any(|source| source["helm"]["ignoreMissingValueFiles"] == true);
    (naming.declares(helm) || is_optional) && helm.files.last() == Some(file) && subject.catalog.files.may_create(file)
}

/// The build under the first name of a release for which it renders the workload.
pub(crate) fn declared_build(subject: Subject<'_>, declared: &DeclaredRelease) -> HelmBuild {
    let mut builds = possible_builds(subject, declared);
    let index = if builds.len() > 1 { builds.iter().position(|helm| is_rendered_by(subject, helm)) } else { None };
    builds.swap_remove(index.unwrap_or_default())
}

/// Never empty. They all read the same files.
pub(crate) fn possible_builds(subject: Subject<'_>, declared: &DeclaredRelease) -> Vec<HelmBuild> {
    let last_file = declared.values_files.last().map_or("", String::as_str);
    let helm = HelmBuild {
        chart: declared.chart_source().unwrap_or_else(|| subject.chart_reading(last_file)),
        namespace: subject.release_namespace().to_owned(),
        uses_release_values: true,
        files: declared.values_files.clone(),
        ..HelmBuild::default()
    };
    let names = possible_release_names(subject, declared);
    names.into_iter().map(|release_name| HelmBuild { release_name, ..helm.clone() }).collect()
}

/// Only Helm itself records the name. Argo CD uses that of the Application, unless `releaseName` is set.
fn possible_release_names(subject: Subject<'_>, declared: &DeclaredRelease) -> Vec<String> {
    let recorded = subject.live.release_name().filter(|_| subject.live.is_installed_by_helm());
    let known = subject.live.release_key();
    if let Some(name) = recorded.or(declared.name.as_deref().filter(|_| known.is_none())) {
        return vec![name.to_owned()];
    }

    let workload = subject.workload.name.as_str();
    let chart = declared.chart.as_deref().map(base_name).filter(|name| *name != ".");
    let prefixes = workload.match_indices('-').map(|(end, _)| &workload[..end]).chain([workload]);
    let guessed = subject.live.release_label().into_iter().chain(chart).chain(prefixes);
    known.into_iter().chain(guessed.map(str::to_owned)).collect()
}

/// Whether the path of a values file suggests that several environments read it.
pub(crate) fn looks_shared(file: &str) -> bool {
    let is_common = base_name(file) == "values.yaml" || SHARED_WORDS.iter().any(|word| file.contains(word));
    is_common && stages(file).next().is_none()
}

/// Saves the render of a release whose name, local chart and values all lack the first word of the workload's name.
pub(crate) fn may_name(subject: Subject<'_>, release: &str, helm: &HelmBuild) -> bool {
    let Subject { catalog, workload, .. } = subject;
    let ChartSource::Local(chart) = &helm.chart else { return true };
    if !dependencies(&catalog.files, chart).is_empty() {
        return true;
    }

    let first = workload.name.split(['-', '.']).next().unwrap_or_default();
    let has_word = |text: &str| {
        text.split(|next: char| !next.is_ascii_alphanumeric()).any(|word| word.eq_ignore_ascii_case(first))
    };
    let inputs = catalog.inputs(&Build::Helm(helm.clone()));
    let mut texts = inputs.files.iter().map(|file| catalog.files.text(file));
    [release, &workload.namespace].into_iter().any(has_word) || texts.any(|text| text.is_none_or(has_word))
}

pub(crate) fn is_rendered_by(subject: Subject<'_>, helm: &HelmBuild) -> bool {
    let output = subject.render(Snapshot::unedited(&subject.catalog.files), &Build::Helm(helm.clone()));
    subject.workload_index(&output.objects).is_some()
}
