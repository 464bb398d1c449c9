//! The checks of a source that no owner points to against the cluster.

use std::collections::BTreeSet;

use super::candidates::weigh_bases;
use super::declaration_check::check_declared_release;
use super::deployed::rendered_by;
use super::facts::{Mismatch, contradictions, is_closer_to_base};
use super::release::{InstalledValues, former_versions, installed_values, is_or_was_identical};
use super::similar::{Rival, alternatives, strongest_rival};
use super::unowned::bases_of;
use crate::repository::consumers::stages::is_sibling_stage;
use crate::repository::discovery::declaration::looks_shared;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::error::PlacementError;
use crate::repository::files::{Snapshot, folder, is_kustomization};
use crate::repository::identify::{Sought, Source};
use crate::repository::render::build::{Build, HelmBuild};
use crate::repository::{Naming, json};

/// Adds the doubts about a source that no owner points to, and refuses it if they weigh too much.
pub(super) fn confirm(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    naming: &Naming,
    selected: Source,
) -> Result<Source, PlacementError> {
    let subject = sought.subject;
    if let Build::Helm(helm @ HelmBuild { helmfile: None, .. }) = &selected.pipeline.root
        && selected.pipeline.hops.is_empty()
        && naming.file.is_none()
    {
        check_declared_release(subject, snapshot, naming, helm)?;
    }

    let mismatch = values_mismatch(subject, snapshot, naming, &selected.resolved.leaf);
    let mut selected = selected.doubted(mismatch);
    if naming.named_file().is_none() {
        selected = weigh_similar_files(subject, snapshot, selected)?;
        selected = weigh_bases(subject, snapshot, selected);

        let doubts = [
            without_installed_values(subject, &selected),
            possible_base(subject, snapshot, &selected),
            label_mismatch(subject, &selected),
            found_only_by_name(sought, snapshot, &selected.resolved.leaf),
        ];
        selected = selected.doubted(doubts.into_iter().flatten());
    }

    selected.doubts.check(selected.basis, subject.workload, &selected.pipeline.label())?;
    Ok(selected)
}

/// Without the installed values, only equal resources suggest that nothing overrides the chart's files.
fn without_installed_values(subject: Subject<'_>, selected: &Source) -> Option<Doubt> {
    let is_chart = matches!(selected.resolved.leaf, Build::Helm(_));
    let rendered = selected.rendered.as_ref().filter(|_| is_chart && subject.live.release.is_none())?;

    let [in_git, live] = [rendered, &subject.live.workload].map(|workload| {
        json::containers(workload).map(|(_, one)| json::resources(&one["resources"])).collect::<Vec<_>>()
    });
    Some(if in_git == live { Doubt::InstalledValuesUnreadable } else { Doubt::UnreadableValuesSetResources })
}

/// Why the build's values file may not be the only one that the release was installed with.
fn values_mismatch(subject: Subject<'_>, snapshot: Snapshot<'_>, naming: &Naming, leaf: &Build) -> Option<Doubt> {
    let (installed, Build::Helm(helm)) = (installed_values(subject, snapshot)?, leaf) else { return None };
    let explicit = naming.values_file.as_ref().filter(|_| helm.helmfile.is_none());
    let file = explicit.or(helm.files.last()).filter(|file| !snapshot.files.is_default_values(file))?;
    if is_or_was_identical(subject, snapshot, file) {
        return None;
    }

    let values = installed.values_of(file);
    if let Some(other) = installed.other_layer(&values).or_else(|| former_layer(subject, installed, helm, file)) {
        return Some(Doubt::OtherLayer { file: file.clone(), other: other.to_owned() });
    }
    let is_weak_guess = explicit.is_none() && installed.agrees_trivially(&values);
    (!installed.agrees(&values) || is_weak_guess).then(|| Doubt::ValuesDiffer { files: file.clone() })
}

/// A file near a common `file` that supplied an installed value on top of it, and that has changed since the deploy.
fn former_layer<'a>(
    subject: Subject<'a>,
    installed: InstalledValues<'_>,
    helm: &HelmBuild,
    file: &str,
) -> Option<&'a str> {
    if helm.helmfile.is_some() || !looks_shared(file) {
        return None;
    }

    let near = subject.catalog.files.under(folder(file)).collect::<BTreeSet<_>>();
    let mut versions = former_versions(subject, installed);
    versions.retain(|version| near.contains(version.file) && !looks_shared(version.file));

    let differing = installed.differing_paths(&installed.values_of(file));
    Some(versions.iter().find(|version| installed.is_supplier(&version.values, &differing))?.file)
}

/// Compares a plain Helm release with the files that it may have in place of the selected one. Leaves a release with a
/// further layer to [`values_mismatch`].
fn weigh_similar_files(
    subject: Subject<'_>,
    snapshot: Snapshot<'_>,
    selected: Source,
) -> Result<Source, PlacementError> {
    let Build::Helm(HelmBuild { files, helmfile: None, uses_release_values: true, .. }) = &selected.resolved.leaf
    else {
        return Ok(selected);
    };
    let Some(installed) = installed_values(subject, snapshot) else { return Ok(selected) };

    let is_identical = files.last().is_some_and(|file| is_or_was_identical(subject, snapshot, file));
    let has_further_layer = !is_identical && installed.other_layer(&installed.merged(files)).is_some();
    let others = if has_further_layer { Vec::new() } else { alternatives(subject, installed, files) };

    let rival = strongest_rival(subject, installed, files, &others);
    // The history matters only if another file has an installed value. Otherwise, a missing commit would have to supply all.
    let needs_history = others.iter().any(|file| installed.shares_a_value_with(file));

    // The chart's defaults and `--set` can always give the same values as a file.
    let guess = Source { is_best_of_several: !files.is_empty(), ..selected.clone() };
    let Some(Rival { rivalry, file }) = rival else {
        return Ok(if needs_history { guess.check_history(subject) } else { guess });
    };
    let Some(doubt) = rivalry.doubt(file.to_owned()) else {
        let origins = vec![guess.pipeline.label(), file.to_owned()];
        return Err(PlacementError::Ambiguous { workload: subject.workload.clone(), origins, files: Vec::new() });
    };
    Ok(guess.doubted([doubt]))
}

/// Reports a file with values for a release that has none. They may wait for a deploy, or be another environment's.
fn found_only_by_name(sought: Sought<'_>, snapshot: Snapshot<'_>, leaf: &Build) -> Option<Doubt> {
    let installed = installed_values(sought.subject, snapshot).filter(InstalledValues::is_empty)?;
    let Build::Helm(HelmBuild { files, helmfile: None, .. }) = leaf else { return None };
    let file =
        files.last().filter(|file| !installed.is_identical_but_for(&installed.values_of(file), sought.desired))?;
    Some(Doubt::FoundOnlyByName { file: file.clone() })
}

/// Names a base that may have been applied directly, in which case its overlays are other environments.
fn possible_base(subject: Subject<'_>, snapshot: Snapshot<'_>, selected: &Source) -> Option<Doubt> {
    selected.rendered.as_ref().filter(|_| subject.live.workload["spec"].is_object())?;
    let label = selected.resolved.leaf.label();
    let live = &subject.live.workload;
    bases_of(subject, selected).into_iter().find_map(|file| {
        let base = rendered_by(subject, snapshot, &Pipeline::of(Build::of_file(file)))?;
        let overlay = selected.rendered.clone()?;
        if is_closer_to_base(live, &base, &overlay) {
            return Some(Doubt::CloserToBase { base: file.to_owned() });
        }

        // As where staging builds on production.
        let is_another_stage = is_sibling_stage(file, &label);
        let is_ruled_out = json::namespace(&base) != json::namespace(&overlay)
            || Mismatch::of_workload(&overlay, live).rules_out(&Mismatch::of_workload(&base, live));
        (is_another_stage && !is_ruled_out).then(|| Doubt::BaseFitsToo { base: file.to_owned() })
    })
}

/// Reports a kustomization whose pod labels differ from the live ones, since it may belong to another environment.
fn label_mismatch(subject: Subject<'_>, selected: &Source) -> Option<Doubt> {
    let origin = Some(selected.resolved.leaf.label()).filter(|origin| is_kustomization(origin))?;
    let [rendered, live] = [selected.rendered.as_ref()?, &subject.live.workload]
        .map(|workload| &json::template(workload)["metadata"]["labels"]);
    (live.is_object() && contradictions(rendered, live) > 0).then_some(Doubt::PodLabelsDiffer { origin })
}
