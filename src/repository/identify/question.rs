//! What kapr asks the user if it has found no candidate, or cannot verify an edit of the only one.

use super::answer::or_root;
use super::helmfile::{environments, select_in_helmfiles};
use super::search::select;
use super::{Basis, Sought};
use crate::repository::Naming;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::error::PlacementError;
use crate::repository::files::Snapshot;
use crate::repository::render::build::Build;
use crate::repository::saved::release_identity;

/// One answer serves all workloads with an equal question.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Question {
    /// Which helmfile environment is this cluster?
    Environment { choices: Vec<String> },
    /// Which chart and values files does this release have?
    Release {
        release: String,
        /// The charts in the repository that may be its own.
        charts: Vec<String>,
    },
    /// Is this overlay what the cluster deploys?
    File { path: String },
    /// May kapr edit this directory, although its plugin may set the resources?
    BehindPlugin { path: String },
}

/// `None` if the error is not about the choice of a source, or if no flag could name it.
pub(crate) fn question_after(sought: Sought<'_>, naming: &Naming, error: &PlacementError) -> Option<Question> {
    question(sought, DeployHistory::of(sought.subject).tip(), naming, error)
}

fn question(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming, error: &PlacementError) -> Option<Question> {
    let subject = sought.subject;
    if let Some(chart) = subject.chart_behind_plugin().filter(|_| !naming.names_source()) {
        let release = release_identity(subject, None).qualified_name();
        return Some(Question::Release { release, charts: vec![chart] });
    }

    if matches!(error, PlacementError::Unrenderable { .. })
        && !naming.names_source()
        && let Some(path) =
            select(sought, snapshot, naming).ok().and_then(|source| subject.path_behind_plugin(&source.resolved.leaf))
    {
        return Some(Question::BehindPlugin { path });
    }

    if matches!(error, PlacementError::Unverified { .. } | PlacementError::Unremovable { .. }) {
        let has_unusable_entry = naming.has_saved_file() && select(sought, snapshot, naming).is_err();
        let naming = if has_unusable_entry { &naming.without_source() } else { naming };
        return confirming_question(sought, snapshot, naming);
    }

    match error {
        _ if naming.names_source() || !subject.chain().pipelines(snapshot).is_empty() => None,
        PlacementError::Absent { .. } | PlacementError::Unrenderable { .. } | PlacementError::Unconfirmed { .. } => {
            if subject.helmfile_releases().is_empty() {
                release_question(sought)
            } else {
                Some(Question::Environment { choices: environments(subject) })
            }
        }
        _ => None,
    }
}

/// The values files of the workload's Helmfile release, if that is known.
pub(crate) fn helmfile_values_files(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Vec<String> {
    let selected = select_in_helmfiles(sought, snapshot, naming).and_then(Result::ok);
    let id = selected.as_ref().and_then(|selected| selected.resolved.leaf.helmfile());
    let own = sought.subject.helmfile_releases().into_iter().find(|release| id.is_some_and(|id| release.is(id)));

    own.map_or_default(|own| own.values_files().map(str::to_owned).chain([own.environment.root.clone()]).collect())
}

/// For the only candidate of a workload whose owner kapr cannot follow, if a declaration would remove every doubt.
fn confirming_question(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Option<Question> {
    let only = select(sought, snapshot, naming).ok();
    let only = only.filter(|source| source.basis == Basis::OnlyCandidate && !source.doubts.is_empty())?;

    let path = only.pipeline.root.label();
    let named = select(sought, snapshot, &Naming { file: Some(path.clone()), ..naming.clone() }).ok()?;
    let is_overlay = matches!(named.resolved.leaf, Build::Manifests(_));
    (is_overlay && named.doubts.is_empty()).then_some(Question::File { path })
}

fn release_question(Sought { subject, .. }: Sought<'_>) -> Option<Question> {
    let mut charts = subject.local_charts();
    // Argo CD leaves no trace of a chart that sets no label.
    if subject.live.release.is_none() && subject.live.chart_label().is_none() && subject.live.owner().is_some() {
        charts = subject.catalog.charts(|chart| chart["type"] != "library");
    }
    if charts.is_empty() && !subject.live.is_installed_by_helm() {
        return None;
    }

    let release = release_identity(subject, None).qualified_name();
    Some(Question::Release { release, charts: charts.into_iter().map(or_root).collect() })
}
