//! The order in which locations are tried: where a person would look for the value, and where a merge deploys it.
//!
//! An overlay's first resources go into a patch of their own. A promotion may copy its other patches from another
//! environment, which would overwrite them.
//!
//! If several files could take the values, kapr tries them in this order:
//!
//! 1. A file that sets the value today, and that no other environment reads.
//! 2. A file that has other resources of the container.
//! 3. The workload's manifest, or the last values file.
//! 4. A new patch, section or last values file, and then a new entry in the patches of the owner.
//! 5. A file that another environment reads, even if it overrides the value today. Once its override is reverted, it would
//!    get the value of this one.
//! 6. A lower layer of values, or a patch without resources.
//! 7. The owner's own file, if nothing in the repository syncs it.
//!
//! A lower layer of Helm values comes first only if the repository declares the owner. It does not if it looks like a
//! common one, such as `common.yaml`, or is a chart's `values.yaml` below another values file.

use std::collections::{BTreeMap, BTreeSet};

use super::locations::{EditLocation, Preference};
use crate::core::model::resources::Resources;
use crate::manifest::gotmpl;
use crate::manifest::path::{Shape, value_at};
use crate::repository::discovery::declaration::looks_shared;
use crate::repository::files::Snapshot;
use crate::repository::identify::Scope;
use crate::repository::json;
use crate::repository::live::{GitOpsOwner, OwnerKind};
use crate::repository::readers::Readers;
use crate::repository::render::build::Build;

/// The fields are in the order of their weight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_away_from_home: bool,
    is_unsynced: bool,
    preference: Preference,
    /// The number of other environments that take values from its files.
    sharers: usize,
    preference_if_unshared: Preference,
}

/// `snapshot` has the edits so far, and `remaining` the values that the container still needs.
pub(super) fn sort(scope: Scope<'_>, snapshot: Snapshot<'_>, remaining: &Resources, locations: &mut [EditLocation]) {
    let files = locations.iter().flat_map(EditLocation::files).cloned().collect::<BTreeSet<_>>();
    let sharers: BTreeMap<_, _> =
        files.iter().map(|file| (file, Readers::of(scope, file).sharers(scope, file))).collect();

    locations.sort_by_cached_key(|location| {
        let sharers = location.files().map(|file| sharers[file]).max().unwrap_or_default();
        let is_home = sharers == 0 && may_be_home(scope, location) && sets_any(snapshot, location, remaining);
        let own = if is_home { Preference::Existing } else { location.preference };
        Rank {
            is_away_from_home: !is_home,
            is_unsynced: !is_home && location.files().any(|file| is_unsynced(scope, file)),
            preference: if sharers > 0 { own.max(Preference::Shared) } else { own },
            sharers,
            preference_if_unshared: own,
        }
    });
}

/// A value's home is the file that sets it today for this environment alone.
///
/// Other repositories may read a lower layer of values. It counts as this environment's only if the repository declares
/// the environments, and the layer does not look like a common one.
fn may_be_home(scope: Scope<'_>, location: &EditLocation) -> bool {
    let file = &location.file;
    if location.preference != Preference::LastResort {
        return location.preference == Preference::Existing;
    }
    let Build::Helm(helm) = &scope.source.resolved.leaf else { return false };
    if scope.source.pipeline.hops.is_empty() {
        return false;
    }
    if scope.snapshot.files.is_default_values(file) {
        return helm.files.iter().all(|layer| layer == file);
    }
    helm.files.contains(file) && !looks_shared(file)
}

fn sets_any(snapshot: Snapshot<'_>, location: &EditLocation, values: &Resources) -> bool {
    let text = snapshot.masked_text(&location.file);
    let is_template = snapshot.files.is_chart_template(&location.file);
    let node = value_at(&if is_template { gotmpl::masked(&text) } else { text.into_owned() }, &location.path);
    values.present().any(|(key, _)| match location.shape {
        Shape::Container => json::resources(&node["resources"]).get(key).is_some(),
        Shape::Resources => json::resources(&node).get(key).is_some(),
        Shape::Quantity(own) => own == key && json::quantity(key, &node).is_some(),
    })
}

/// Whether a file declares the outermost owner of the workload's source, and nothing is known to sync it.
pub(crate) fn is_unsynced(scope: Scope<'_>, file: &str) -> bool {
    let Some((stage, hop)) = scope.source.resolved.parents.first().zip(scope.source.pipeline.hops.first()) else {
        return false;
    };
    let catalog = scope.subject.catalog;
    let live = scope.subject.live.object_in_chain(&hop.owner);
    // Flux nearly always syncs its own objects, so only the live one can show otherwise.
    let may_be_applied_by_hand = match hop.owner.kind {
        OwnerKind::Application => true,
        OwnerKind::FluxKustomization => live.is_some(),
        OwnerKind::HelmRelease => false,
    };

    may_be_applied_by_hand
        && matches!(stage.build, Build::Manifests(_))
        && catalog.inputs(&stage.build).files.contains(file)
        && !catalog.owners.iter().any(|owner| owner.leaf_reads(file))
        && live.and_then(GitOpsOwner::owner_of).is_none()
}
