//! A source whose target is a variable. A pipeline fills that in, perhaps once for each environment, and the others may
//! be in other clusters. Only the user knows.

use std::path::Path;

use crate::core::model::resources::ContainerResources;
use crate::repository::error::PlacementError;
use crate::repository::identify::{Scope, Sought, identify};
use crate::repository::render::build::{Build, HelmfileRelease};
use crate::repository::saved::helmfile_entry;
use crate::repository::{Answer, NamedBy, Naming, SourceQuestion, json};

/// Whether the source serves only this environment. `None` if its files or a saved answer say so.
pub(crate) fn question(scope @ Scope { subject, snapshot, source }: Scope<'_>) -> Option<SourceQuestion> {
    if subject.live.owner().is_some() {
        return None;
    }

    let (field, answer) = match &source.resolved.leaf {
        Build::Helm(helm) => of_helmfile(scope, helm.helmfile.as_ref()?)?,
        leaf if is_open_manifest(scope) => ("namespace", Answer::of_path(snapshot.files, &leaf.label())),
        _ => return None,
    };
    Some(SourceQuestion::of_exclusive_use(subject, source.pipeline.clone(), answer, field))
}

fn of_helmfile(Scope { subject, snapshot, source }: Scope<'_>, id: &HelmfileRelease) -> Option<(&'static str, Answer)> {
    let releases = subject.helmfile_releases();
    let field = releases.iter().find(|release| release.is(id))?.unknown_target?;
    let has_other_environments = releases.iter().any(|other| !other.is(id) && !other.may_be_unused);

    let config = source.naming.config(snapshot).ok()?;
    let is_answered = helmfile_entry(subject, snapshot, &config).ok()?.is_some_and(|entry| entry.exclusive);
    (!has_other_environments && !is_answered).then(|| (field, Answer::Environment(id.environment.name.clone())))
}

fn is_open_manifest(scope @ Scope { subject, snapshot, source }: Scope<'_>) -> bool {
    let namespace = source.rendered.as_ref().and_then(json::written_namespace);
    if !namespace.is_some_and(|namespace| namespace.contains('$')) {
        return false;
    }

    let config = source.naming.config(snapshot).unwrap_or_default();
    let mut exclusive = config.overlays.iter().filter(|one| one.exclusive).filter_map(|one| one.file_for(subject));
    let is_answered = exclusive.any(|path| Path::new(&source.resolved.leaf.label()).starts_with(path));
    !is_answered && is_only_source(scope)
}

/// With one overlay for each environment, the variable only repeats which of them is deployed.
fn is_only_source(Scope { subject, snapshot, .. }: Scope<'_>) -> bool {
    let sought = Sought { subject, desired: &ContainerResources::new(), accepts_twins: false };
    let unnamed = Naming { named_by: Some(NamedBy::Nothing), ..Naming::default() };
    match identify(sought, snapshot, &unnamed) {
        Err(PlacementError::UnknownSource(question)) => question.environments().count() <= 1,
        Ok(_) | Err(_) => true,
    }
}
