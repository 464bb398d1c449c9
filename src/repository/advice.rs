//! The next step after a refusal: the question that names the source, or what `--allow-shared` would change.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::config::{CONFIG_FILE, OverlayEntry, ReleaseEntry, RepositoryConfig};
use super::discovery::subject::Subject;
use super::edit::owner_patches::missing_setup;
use super::error::{Absence, PlacementError};
use super::files::Snapshot;
use super::identify::question::Question;
use super::identify::{Scope, Sought, identify, question::helmfile_values_files, question::question_after};
use super::live::LiveSource;
use super::saved::{is_cluster, is_release, named_source, release_identity, unusable_entry};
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
    /// Set if the source is not known.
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
        let setup = match error {
            PlacementError::Shared { file, .. } if self.catalog.files.is_chart_template(file) => {
                Some(format!("make {file} take the resources from the chart's values"))
            }
            PlacementError::Shared { file, .. } if !live.other_releases.is_empty() && live.owner().is_none() => {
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
        let release_files = helmfile_values_files(sought, snapshot, naming, error);
        let unmatched_entries =
            question.as_ref().map_or_default(|question| unmatched_entries(subject, snapshot, question));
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
        PlacementError::SplitValues { .. } | PlacementError::Absent { cause: Absence::OtherValues { .. }, .. }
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

fn unmatched_entries(subject: Subject<'_>, snapshot: Snapshot<'_>, question: &Question) -> Vec<String> {
    let config = RepositoryConfig::of(snapshot).unwrap_or_default();
    let reasons: BTreeSet<String> = match question {
        Question::Release { charts, .. } => {
            config.releases.iter().filter_map(|entry| why_release_is_unmatched(subject, entry, charts)).collect()
        }
        Question::Environment { .. } => {
            let entries = config.helmfiles.iter().filter(|entry| !is_cluster(subject, entry.cluster.as_ref()));
            entries.map(|entry| of_other_cluster(subject, &format!("environment {}", entry.environment))).collect()
        }
        Question::File { .. } | Question::BehindPlugin { .. } => {
            config.overlays.iter().filter_map(|entry| why_overlay_is_unmatched(subject, entry)).collect()
        }
    };
    reasons.into_iter().take(MAX_ENTRIES).collect()
}

fn why_release_is_unmatched(subject: Subject<'_>, entry: &ReleaseEntry, charts: &[String]) -> Option<String> {
    let meaning = format!("release {}", entry.qualified_name());
    let is_here = is_cluster(subject, entry.cluster.as_ref());
    if is_release(subject, entry) {
        return (!is_here).then(|| of_other_cluster(subject, &meaning));
    }

    let own = release_identity(subject, None);
    let is_installed = entry.name != own.name && subject.live.release_names.contains(&entry.name);
    let may_be_meant = entry.name == own.name || entry.chart.as_ref().is_none_or(|chart| charts.contains(chart));
    (is_here && may_be_meant && !is_installed).then(|| {
        format!(
            "the entry for {meaning} in {CONFIG_FILE} does not apply, because this release is {}",
            own.qualified_name()
        )
    })
}

fn why_overlay_is_unmatched(subject: Subject<'_>, entry: &OverlayEntry) -> Option<String> {
    if entry.namespace != subject.workload.namespace {
        return None;
    }
    if !is_cluster(subject, entry.cluster.as_ref()) {
        return Some(of_other_cluster(subject, &entry.path));
    }

    let is_own = entry.workload == subject.workload.to_string();
    is_own.then(|| unusable_entry(&entry.path, subject.workload))
}

fn of_other_cluster(subject: Subject<'_>, meaning: &str) -> String {
    format!("the entry for {meaning} in {CONFIG_FILE} is for another cluster than this one ({})", subject.live.cluster)
}

fn shell_word(path: &str) -> Cow<'_, str> {
    shlex::try_quote(path).unwrap_or_default()
}
