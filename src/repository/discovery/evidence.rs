//! Comparison of candidate sources with the cluster, to tell environments apart.

use serde_json::{Value, json};

use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::path::{Segment, dotted};
use crate::repository::json::{self, differences, leaves};
use crate::repository::render::build::Build;

/// Fields that move from one environment to the next, or that git may have ahead of the cluster. They identify nothing.
fn is_volatile(path: &[Segment]) -> bool {
    let path = dotted(path).to_lowercase();
    ["cpu", "memory", "image", "version", "replica", "checksum", "helm.sh/chart"].iter().any(|word| path.contains(word))
}

/// The number of fields that differ or exist on one side only.
pub fn distance(one: &Value, other: &Value) -> usize {
    differences(one, other).iter().filter(|path| !is_volatile(path)).count()
}

/// The distance of a declared build from that of a live owner.
pub fn build_distance(one: &Build, other: &Build) -> usize {
    let settings = |build: &Build| match build {
        Build::Manifests(one) => json!([one.path, one.overlay, one.components, one.namespace, one.variables]),
        Build::Helm(one) => json!([one.release, one.namespace, one.files, one.values, one.parameters]),
        Build::Unsupported(reason) => json!([reason]),
    };
    distance(&settings(one), &settings(other))
}

/// The number of fields of `part` that `whole` lacks or contradicts.
pub fn contradictions(part: &Value, whole: &Value) -> usize {
    let is_masked = |value: &Value| json::string(value).contains(PLACEHOLDER);
    let differs = |(path, value): &(&Vec<Segment>, &&Value)| json::get(whole, path) != **value && !is_masked(value);
    leaves(part).iter().filter(differs).filter(|(path, _)| !is_volatile(path)).count()
}

/// The distance of a rendered workload from the live one, whose defaulted fields do not count.
pub fn workload_distance(rendered: &Value, live: &Value) -> usize {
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

/// Keeps the candidates that are not clearly farther from the cluster than the closest one.
pub fn keep_closest<T>(candidates: &mut Vec<T>, distance: impl Fn(&T) -> usize) {
    if candidates.len() < 2 {
        return;
    }
    let distances = candidates.iter().map(distance).collect::<Vec<_>>();
    let best = distances.iter().copied().min().unwrap_or_default();
    let mut distances = distances.into_iter();
    candidates.retain(|_| distances.next().is_some_and(|distance| distance <= 2 * best));
}
