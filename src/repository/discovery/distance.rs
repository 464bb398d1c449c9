//! Comparison of candidate sources with the cluster, to tell environments apart.

use serde_json::{Value, json};

use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::path::{Segment, dotted};
use crate::repository::json::{self, differences, leaves};
use crate::repository::render::build::Build;

/// Whether a field cannot identify an environment, because it is promoted between environments or may be newer in git
/// than in the cluster.
pub(crate) fn is_volatile(path: &[Segment]) -> bool {
    is_resource(path) || mentions(path, &["image", "version", "replica", "checksum", "helm.sh/chart"])
}

/// Whether a field is named after a resource. An edit that replaces a preset spells out its ephemeral storage.
pub(crate) fn is_resource(path: &[Segment]) -> bool {
    mentions(path, &["cpu", "memory", "ephemeral-storage"])
}

fn mentions(path: &[Segment], keywords: &[&str]) -> bool {
    let path = dotted(path).to_lowercase();
    keywords.iter().any(|keyword| path.contains(keyword))
}

/// Whether the live workload agrees with a base more often than with its overlay, in the fields that the overlay changes.
pub(crate) fn is_closer_to_base(live: &Value, base: &Value, overlay: &Value) -> bool {
    let mut changed = differences(base, overlay);
    // `kubectl apply -n` also sets the namespace.
    changed.retain(|path| !is_resource(path) && dotted(path) != "metadata.namespace");
    let agreements =
        |rendered: &Value| changed.iter().filter(|path| json::get(rendered, path) == json::get(live, path)).count();
    agreements(base) > agreements(overlay)
}

/// The number of fields that differ or exist on one side only.
pub(crate) fn distance(left: &Value, right: &Value) -> usize {
    differences(left, right).iter().filter(|path| !is_volatile(path)).count()
}

/// The distance of a declared build from that of a live owner.
pub(crate) fn build_distance(left: &Build, right: &Build) -> usize {
    let settings = |build: &Build| match build {
        Build::Manifests(build) => {
            json!([build.path, build.overlay, build.components, build.namespace, build.variables])
        }
        Build::Helm(helm) => json!([helm.release_name, helm.namespace, helm.files, helm.values, helm.parameters]),
        Build::Unsupported(reason) => json!([reason]),
    };
    distance(&settings(left), &settings(right))
}

/// The number of fields of `part` that `whole` lacks or contradicts.
pub(crate) fn contradictions(part: &Value, whole: &Value) -> usize {
    // A masked template action has no known value, so it contradicts nothing.
    let is_masked = |value: &Value| json::string(value).contains(PLACEHOLDER);
    let differs =
        |(path, value): &(&Vec<Segment>, &&Value)| !json::is_same(json::get(whole, path), value) && !is_masked(value);
    leaves(part).iter().filter(differs).filter(|(path, _)| !is_volatile(path)).count()
}

/// The distance of a rendered workload from the live one. A field that only the live workload has counts only where
/// the API server adds no defaults. In `env`, it does default `fieldRef.apiVersion`, so that key is ignored.
pub(crate) fn workload_distance(rendered: &Value, live: &Value) -> usize {
    let is_never_defaulted = |path: &&Vec<Segment>| {
        let path = dotted(path);
        [".env[", ".envFrom[", ".args[", ".nodeSelector.", "template.metadata.labels."]
            .iter()
            .any(|part| path.contains(part))
    };
    let live_leaves = leaves(live);
    let missing = live_leaves.keys().filter(is_never_defaulted).filter(|path| json::get(rendered, path).is_null());
    contradictions(rendered, live)
        + missing.filter(|path| !is_volatile(path) && json::last_key(path) != "apiVersion").count()
}

/// Keeps the candidates that are at most twice as far from the cluster as the closest one.
pub(crate) fn keep_closest<T>(candidates: &mut Vec<T>, distance: impl Fn(&T) -> usize) {
    if candidates.len() < 2 {
        return;
    }
    let distances = candidates.iter().map(distance).collect::<Vec<_>>();
    let best = distances.iter().copied().min().unwrap_or_default();
    let mut distances = distances.into_iter();
    candidates.retain(|_| distances.next().is_some_and(|distance| distance <= 2 * best));
}

/// Keeps only the candidates that satisfy `is_better`, unless none does. Returns whether any does.
pub(crate) fn prefer<T>(candidates: &mut Vec<T>, is_better: impl Fn(&T) -> bool) -> bool {
    let has_better = candidates.iter().any(&is_better);
    if has_better {
        candidates.retain(is_better);
    }
    has_better
}
