//! The next step after a refusal: the question that names the source, or what `--allow-shared` would change.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::config::{CONFIG_FILE, RepositoryConfig};
use super::discovery::subject::Subject;
use super::edit::owner_patches::missing_setup;
use super::error::{Absence, PlacementError};
use super::files::Snapshot;
use super::identify::question::Question;
use super::identify::{Scope, Sought, identify, question::helmfile_values_files, question::question_after};
use super::live::LiveSource;
use super::saved::{is_release, named_source, overlay_entry, release_identity, unusable_entry};
use super::site::{Site, Sited};
use super::{Naming, Placement, PlacementOptions, Repository, json};

use super::edit::templates::ignores_values;
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::standing::lowered;

/// The most entries that are pointed out.
const MAX_ENTRIES: usize = 2;

/// The same for all charts, so that a command says it once.
const TEMPLATE_SETUP: &str = "in the chart's template, replace the block with `resources: {{ toJson .Values.NAME.resources }}`, \
    and move its amounts to the chart's values.yaml; give each workload a NAME of its own";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Advice {
    /// Set if there is no candidate, or its edit needs a declaration.
    pub question: Option<Question>,
    /// The change of the repository that would give this environment a place for its values.
    pub setup: Option<String>,
    /// What else the narrowest edit changes, if `--allow-shared` permits one.
    pub shared_with: Option<BTreeSet<String>>,
    /// That edit lowers a value of another workload or environment.
    pub lowers_others: bool,
    /// The values files of the workload's Helmfile release.
    pub release_files: Vec<String>,
    /// Why each entry of `.kapr.yaml` that may be meant to answer the question does not apply.
    pub unmatched_entries: Vec<String>,
}

impl Repository {
    /// What the user can do about an `error` that `place` returned for the same arguments.
    pub(crate) fn advise(
        &self,
        workload: &WorkloadRef,
        live: &LiveSource,
        desired: &ContainerResources,
        options: &PlacementOptions,
        error: &PlacementError,
    ) -> Advice {
        let subject = self.subject(workload, live);
        let snapshot = self.snapshot();
        let naming = &named_source(subject, snapshot, &options.naming).unwrap_or_else(|_| options.naming.clone());
        let sought = Sought { subject, desired, accepts_twins: options.allow_shared };

        let question = question_after(sought, naming, error);
        let is_plain_release = live.owner().is_none() && subject.helmfile_releases().is_empty();
        let setup = match error {
            PlacementError::Shared { file, .. } if self.catalog.files.is_chart_template(file) => {
                Some(format!("make {file} take the resources from the chart's values"))
            }
            PlacementError::Shared { file, .. } if is_plain_release && !live.other_releases.is_empty() => {
                Some(own_values_file_setup(subject, naming, file))
            }
            PlacementError::Shared { .. } | PlacementError::Generated { .. } => {
                let source = identify(sought, snapshot, naming).ok();
                source.and_then(|source| missing_setup(Scope { subject, snapshot, source: &source }))
            }
            PlacementError::NoEffect { is_hard_coded: true, .. } if !subject.local_charts().is_empty() => {
                Some(TEMPLATE_SETUP.to_owned())
            }
            _ => None,
        };
        let shared = PlacementOptions { allow_shared: true, ..options.clone() };
        let shared_edit = (error.is_about_the_edit() && !options.allow_shared)
            .then(|| self.place(workload, live, desired, &shared).ok())
            .flatten();
        let shared_with = shared_edit.as_ref().map(Placement::also_changes);
        let lowers_others = shared_edit
            .is_some_and(|edit| !edit.shared_with.is_empty() && !lowered(desired, [&edit.current]).is_empty());
        let release_files = helmfile_values_files(sought, snapshot, naming);
        let unmatched_entries = if question.is_some() || matches!(error, PlacementError::UnknownSource(_)) {
            unmatched_entries(subject, snapshot)
        } else {
            Vec::new()
        };
        Advice { question, setup, shared_with, lowers_others, release_files, unmatched_entries }
    }
}

/// For a release that shares its last values file with other releases.
fn own_values_file_setup(subject: Subject<'_>, naming: &Naming, shared: &str) -> String {
    let release = subject.release_name();
    let stem = shared.rsplit_once('.').map_or(shared, |(stem, _)| stem);
    let own = format!("{stem}-{release}.yaml");

    let declared = naming.declared_release().map(|declared| declared.values_files.clone());
    let files = declared.filter(|files| !files.is_empty()).unwrap_or_else(|| vec![shared.to_owned()]);
    let flags = files.iter().chain([&own]).map(|file| format!("--values-file {}", shell_word(file)));
    format!(
        "give release {release} a last values file of its own: add `-f {}` to its Helm command, and repeat this \
         command with `{}`; kapr then creates the file",
        shell_word(&own),
        flags.collect::<Vec<_>>().join(" ")
    )
}

/// The error to report in place of one whose declaration could not help, because no value reaches the resources.
pub(super) fn unless_hard_coded(sought: Sought<'_>, snapshot: Snapshot<'_>, error: PlacementError) -> PlacementError {
    let Sought { subject, desired, .. } = sought;
    let is_about_values = matches!(
        error,
        PlacementError::UnknownSource(_) | PlacementError::Absent { cause: Absence::OtherValues { .. }, .. }
    );
    let (Some(release), Some(container), true) = (&subject.live.release, desired.keys().next(), is_about_values) else {
        return error;
    };
    let [chart] = subject.local_charts()[..] else { return error };

    if !ignores_values(subject, snapshot, desired, chart, &release["config"]) {
        return error;
    }
    let origin = format!("chart {}", json::string(&release["chart"]["metadata"]["name"]));
    PlacementError::NoEffect { container: container.clone(), origin, is_hard_coded: true }
}

fn unmatched_entries(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Vec<String> {
    let config = RepositoryConfig::of(snapshot).unwrap_or_default();
    let own_release = release_identity(subject, None);
    let mut reasons = BTreeSet::new();

    for entry in config.releases.iter().filter_map(|entry| entry.expanded_for(subject)) {
        let meaning = format!("release {}", entry.qualified_name());
        if is_release(subject, &entry) {
            reasons.extend(why_not_here(subject, &entry.site(), &meaning));
        } else if entry.name == own_release.name && entry.site().is_here(subject.live) {
            let own = own_release.qualified_name();
            reasons.insert(format!(
                "the entry for {meaning} in {CONFIG_FILE} does not apply, because this release is {own}"
            ));
        }
    }
    for entry in config.helmfiles.iter().filter(|_| !subject.helmfile_releases().is_empty()) {
        reasons.extend(why_not_here(subject, &entry.site(), &format!("environment {}", entry.environment)));
    }
    for entry in config.overlays.iter().filter(|entry| entry.namespace == subject.workload.namespace) {
        reasons.extend(why_not_here(subject, &entry.site(), &entry.path));
    }

    reasons.extend(overlay_entry(subject, &config).map(|entry| unusable_entry(&entry.path, subject.workload)));
    reasons.into_iter().take(MAX_ENTRIES).collect()
}

fn why_not_here(subject: Subject<'_>, site: &Site, meaning: &str) -> Option<String> {
    let reason = if site.is_elsewhere(subject.live) {
        "is for another cluster than this one"
    } else {
        "names its cluster by a UID that you may not read"
    };
    (!site.is_here(subject.live)).then(|| format!("the entry for {meaning} in {CONFIG_FILE} {reason}"))
}

fn shell_word(path: &str) -> Cow<'_, str> {
    shlex::try_quote(path).unwrap_or_default()
}
