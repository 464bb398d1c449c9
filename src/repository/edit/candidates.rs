//! All locations that are tried for a container, as far as the user's flags allow them.

use super::layers::{at_values_path, in_values};
use super::locations::{EditLocation, in_manifests};
use super::probe::Probe;
use super::templates::in_templates;
use super::verify::Verifier;
use super::{order, owner_patches};
use crate::core::model::resources::{ContainerResources, Resources};
use crate::manifest::path::{self, Segment, Shape, dotted};
use crate::repository::files::{Snapshot, is_kustomization};
use crate::repository::identify::{Scope, Source};
use crate::repository::json;
use crate::repository::render::build::Build;

/// The most locations that are tried for one container.
const MAX_LOCATIONS: usize = 24;

/// `snapshot` has the edits so far. `current`: what the container has with them. `remaining`: what it still needs.
pub(super) fn in_order(
    verifier: &Verifier<'_>,
    snapshot: Snapshot<'_>,
    desired: &ContainerResources,
    container: &str,
    current: &Resources,
    remaining: &Resources,
) -> Vec<EditLocation> {
    let Scope { subject, source: selected @ Source { naming, resolved, .. }, .. } = verifier.scope;
    let scope = Scope { subject, snapshot, source: selected };
    let path_and_file = naming.values_paths.get(container).zip(naming.named_file());
    let probe = || Probe::of(scope).keys(subject, &verifier.targets[container], remaining);
    let mut candidates = match (&resolved.leaf, &selected.rendered, path_and_file) {
        (_, None, _) => {
            let keys = verifier.targets[container].keys();
            keys.iter().flat_map(|(path, shape)| for_key(scope, path, *shape)).collect()
        }
        (Build::Helm(_), _, Some((path, file))) => {
            // The path may also lead to flat keys, to one of them, or to a state value of a helmfile.
            let keys = probe();
            let probed = keys.iter().flat_map(|(path, shape)| in_values(scope, path, *shape));
            let is_named = |location: &EditLocation| {
                let parent = path.rsplit_once('.').map_or("", |(parent, _)| parent);
                let holder = dotted(&location.path[..location.path.len().saturating_sub(1)]);
                matches!(location.shape, Shape::Quantity(_))
                    && (holder == *path
                        || holder == parent
                            && !json::get(&snapshot.documents(file).pop().unwrap_or_default(), &path::segments(path))
                                .is_null())
            };
            probed.filter(is_named).chain(at_values_path(scope, file, path)).collect()
        }
        (_, _, Some((path, file))) => at_values_path(scope, file, path),
        (Build::Helm(_), ..) => {
            let keys = probe();
            if keys.is_empty() {
                in_templates(scope, current)
            } else {
                keys.iter().flat_map(|(path, shape)| for_key(scope, path, *shape)).collect()
            }
        }
        (_, Some(workload), _) => {
            [in_manifests(scope, desired, workload, container), owner_patches::for_container(scope, desired, container)]
                .concat()
        }
    };
    // `--file` may also just select the environment, by naming a file that holds no resources.
    if let Some(file) = naming.named_file().filter(|file| !is_kustomization(file))
        && (naming.values_file.is_some() || candidates.iter().any(|location| location.file == file))
    {
        candidates.retain(|location| location.file == file);
    }
    let is_own = |file: &String| snapshot.files.submodule_of(file).is_none();
    candidates.retain(|location| is_own(&location.file));
    order::sort(verifier.scope, snapshot, remaining, &mut candidates);
    without_duplicates(candidates)
}

/// A new patch is exempt from `MAX_LOCATIONS`.
fn without_duplicates(candidates: Vec<EditLocation>) -> Vec<EditLocation> {
    let mut unique = Vec::<EditLocation>::new();
    for location in candidates {
        let is_same =
            |other: &EditLocation| EditLocation { preference: other.preference, ..location.clone() } == *other;
        if !unique.iter().any(is_same) && (unique.len() < MAX_LOCATIONS || !location.setup.is_empty()) {
            unique.push(location);
        }
    }
    unique
}

fn for_key(scope: Scope<'_>, path: &[Segment], shape: Shape) -> Vec<EditLocation> {
    [in_values(scope, path, shape), owner_patches::for_values(scope, path, shape)].concat()
}
