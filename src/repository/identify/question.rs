//! What kapr asks the user if no fact identifies a workload's source. It offers no answer that a fact contradicts.

use std::collections::BTreeSet;

use super::guess::deployed::{lasting_mismatch, workload_mismatch};
use super::guess::helmfile::{possible_environments, select_in_helmfiles};
use super::guess::layers::only_layers;
use super::guess::search::select;
use super::{Basis, Sought};
use crate::repository::Naming;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::subject::Subject;
use crate::repository::saved::release_identity;

use super::guess::facts::{Remaining, rule_out};
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::error::{Absence, PlacementError};
use crate::repository::files::Snapshot;
use crate::repository::live::GitOpsOwner;
use crate::repository::prefer::prefer;
use crate::repository::render::build::Build;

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
        /// The files in Helm's order, if the installed values identify them.
        values_files: Vec<String>,
    },
    /// Which manifest, overlay or declaration of the owner is this cluster's? `choices` may lack it.
    File { owner: Option<GitOpsOwner>, choices: Vec<String> },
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
        return Some(Question::Release { release, charts: vec![chart], values_files: Vec::new() });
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

    let files = match error {
        PlacementError::Ambiguous { files, .. } => files.clone(),
        _ if naming.names_source() => return None,
        PlacementError::Absent { cause: Absence::NotRendered { .. }, .. } | PlacementError::Unrenderable { .. }
            if !subject.chain().pipelines(snapshot).is_empty() =>
        {
            return None;
        }
        PlacementError::Absent { .. }
        | PlacementError::Unrenderable { .. }
        | PlacementError::SplitValues { .. }
        | PlacementError::OtherEnvironment { .. }
        | PlacementError::Unconfirmed { .. } => Vec::new(),
        _ => return None,
    };

    let owner = subject.live.owner();
    let has_rivals = matches!(error, PlacementError::Ambiguous { .. } | PlacementError::Unconfirmed { .. });
    if !subject.chain().pipelines(snapshot).is_empty() {
        return has_rivals.then_some(Question::File { owner, choices: files });
    }
    if !subject.helmfile_releases().is_empty() {
        let choices = possible_environments(subject, snapshot, naming);
        // One environment may stand for several, through a variable in a path.
        let is_within_one = choices.len() == 1 && !files.is_empty();
        return Some(if is_within_one {
            Question::File { owner, choices: files }
        } else {
            Question::Environment { choices }
        });
    }
    if has_rivals && !subject.live.is_installed_by_helm() && !subject.definitions().is_empty() {
        return Some(Question::File { owner, choices: possible_manifests(subject, snapshot) });
    }
    release_question(sought, snapshot)
}

/// The values files of the workload's Helmfile release. Those of an environment that a fact contradicts would mislead.
pub(crate) fn helmfile_values_files(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    error: &PlacementError,
) -> Vec<String> {
    let selected = select_in_helmfiles(sought, snapshot, naming).and_then(Result::ok);
    let id = selected.as_ref().and_then(|selected| selected.resolved.leaf.helmfile());
    let possible = possible_environments(sought.subject, snapshot, naming);

    let mut own = sought.subject.helmfile_releases();
    own.retain(|release| id.map_or_else(|| possible.contains(&release.environment.name), |id| release.is(id)));
    prefer(
        &mut own,
        |release| matches!(error, PlacementError::Unconfirmed { origin, .. } if *origin == release.label()),
    );

    let mut all = Vec::new();
    for release in own {
        let files = release.values_files().map(str::to_owned).chain([release.environment.root.clone()]);
        all.extend(files.filter(|file| !all.contains(file)).collect::<Vec<_>>());
    }
    all
}

/// For a source that kapr has found without its owner, if a declaration would remove every doubt.
fn confirming_question(sought: Sought<'_>, snapshot: Snapshot<'_>, naming: &Naming) -> Option<Question> {
    let guessed = select(sought, snapshot, naming)
        .ok()
        .filter(|source| source.basis == Basis::Guess && !source.doubts.is_empty())?;

    if guessed.doubts.only(|doubt| !doubt.is_about_rival()).is_empty() {
        return match &guessed.resolved.leaf {
            Build::Helm(helm) if helm.helmfile.is_some() => Some(Question::Environment { choices: Vec::new() }),
            Build::Helm(_) => release_question(sought, snapshot),
            _ => Some(Question::File { owner: None, choices: Vec::new() }),
        };
    }

    let path = guessed.pipeline.root.label();
    let with_flag = Naming { file: Some(path.clone()), ..naming.clone() };
    let named = select(sought, snapshot, &with_flag).ok()?;
    let is_overlay = matches!(named.resolved.leaf, Build::Manifests(_));
    (is_overlay && named.doubts.is_empty())
        .then(|| Question::File { owner: sought.subject.live.owner(), choices: vec![path] })
}

fn release_question(sought: Sought<'_>, snapshot: Snapshot<'_>) -> Option<Question> {
    let subject = sought.subject;
    let mut charts = subject.local_charts();
    // Argo CD leaves no trace of a chart that sets no label.
    if subject.live.release.is_none() && subject.live.chart_label().is_none() && subject.live.owner().is_some() {
        charts = subject.catalog.charts(|chart| chart["type"] != "library");
    }
    if charts.is_empty() && !subject.live.is_installed_by_helm() {
        return None;
    }

    Some(Question::Release {
        release: release_identity(subject, None).qualified_name(),
        charts: charts.into_iter().map(|chart| if chart.is_empty() { "." } else { chart }.to_owned()).collect(),
        values_files: only_layers(sought, snapshot).unwrap_or_default(),
    })
}

/// The manifests and kustomizations that render the workload. A base counts too, because it may have been applied.
fn possible_manifests(subject: Subject<'_>, snapshot: Snapshot<'_>) -> Vec<String> {
    let catalog = subject.catalog;
    let definitions = subject.definitions().into_iter();
    let all = definitions.flat_map(|file| catalog.readers(file).map(str::to_owned).chain(catalog.roots(file)));

    let mut rendered = Vec::new();
    let mut unknown = Vec::new();
    for file in all.collect::<BTreeSet<_>>() {
        let output = catalog.renderer.render(snapshot, &Build::of_file(&file), None);
        let pipeline = Pipeline::of(Build::of_file(&file));
        let inputs = catalog.inputs(&pipeline.root).ordered.clone();
        if output.incomplete_reason.is_some() {
            unknown.push(file);
        } else if let Some(mismatch) =
            lasting_mismatch(subject, snapshot, &inputs, |then| workload_mismatch(subject, then, &pipeline))
        {
            rendered.push((file, mismatch));
        }
    }
    if rule_out(&mut rendered, |(_, mismatch)| mismatch.clone()) == Remaining::Contradicted {
        rendered.clear();
    }
    rendered.into_iter().map(|(file, _)| file).chain(unknown).collect()
}
