//! The fields in which a source differs from the cluster.
//!
//! A field is **volatile** if it changes with ordinary deploys: resources, replicas, images, versions and checksums. It
//! may be newer in git than in the cluster, or be promoted from another environment. A **fact** is any other field of a
//! live object or of the installed values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::path::{Segment, dotted};
use crate::repository::hand_edits::LastDeploy;
use crate::repository::json::{self, leaves};

/// The parts of a workload to which the API server adds no defaults.
const NEVER_DEFAULTED: [&str; 7] =
    [".env[", ".envFrom[", ".args[", ".command[", ".nodeSelector.", "metadata.labels.", "metadata.annotations."];

/// The last words in the names of variables that follow a release or a resize.
const VOLATILE_VARIABLES: [&str; 8] =
    ["VERSION", "TAG", "SHA", "COMMIT", "REVISION", "IMAGE", "GOMEMLIMIT", "GOMAXPROCS"];

/// The facts with which a source disagrees, by field. Not `Debug`, because the values may be secret.
#[derive(Clone, Default)]
pub(crate) struct Mismatch {
    /// The live values that the source does not have.
    pub live: BTreeMap<String, String>,
    /// The source's values that the cluster does not have.
    pub source: BTreeMap<String, String>,
}

impl Mismatch {
    pub(crate) fn between(source: &Value, live: &Value) -> Self {
        let mut source = facts(source);
        let mut live = facts(live);

        // A template action or a variable may stand for anything, even for a whole map.
        for (unknown, _) in source.iter().filter(|(_, value)| is_unknown(value)) {
            live.retain(|field, _| !is_within(field, unknown));
        }
        source.retain(|field, value| !is_unknown(value) && !field.contains(PLACEHOLDER));

        let agreed = source.keys().filter(|field| source.get(*field) == live.get(*field)).cloned().collect::<Vec<_>>();
        for field in &agreed {
            source.remove(field);
            live.remove(field);
        }
        Self { live, source }
    }

    /// Leaves out a field that was changed by hand, unless the source is known to differ from its deployed value too.
    pub(crate) fn without_hand_edits(&self, workload: &Value) -> Self {
        let mut mismatch = self.clone();
        for field in self.explained_by_hand_edits(workload) {
            mismatch.live.remove(&field);
            mismatch.source.remove(&field);
        }
        mismatch
    }

    fn explained_by_hand_edits(&self, workload: &Value) -> Vec<String> {
        match LastDeploy::of(workload) {
            LastDeploy::Manifest(manifest) => {
                let edits = Self::of_workload(&manifest, workload);
                let explained =
                    edits.fields().into_iter().filter(|field| edits.source.get(*field) == self.source.get(*field));
                explained.cloned().collect()
            }
            LastDeploy::Managers(managers) => {
                managers.edited_paths().filter_map(|path| field_name(workload, &path)).collect()
            }
        }
    }

    /// Allows for the defaults that the API server adds, and for the zero values that it drops.
    pub(crate) fn of_workload(rendered: &Value, workload: &Value) -> Self {
        let Self { mut live, mut source } = Self::between(rendered, workload);
        live.retain(|field, _| source.contains_key(field) || NEVER_DEFAULTED.iter().any(|part| field.contains(part)));
        // The tools that deploy it add these.
        live.retain(|field, _| source.contains_key(field) || !field.starts_with("metadata.") || !field.contains('/'));
        source.retain(|field, value| live.contains_key(field) || !["false", "0", ""].contains(&value.as_str()));
        Self { live, source }
    }

    /// Each side counts by itself. A value is not contradicted if the `other` revision of the source merely lacks it.
    pub(crate) fn keep_fields_of(&mut self, other: &Self) {
        self.live.retain(|field, _| other.live.contains_key(field));
        self.source.retain(|field, _| other.source.contains_key(field));
    }

    pub(crate) fn fields(&self) -> BTreeSet<&String> {
        self.live.keys().chain(self.source.keys()).collect()
    }

    /// The fields that both sides have, with different values.
    pub(crate) fn contradicted(&self) -> impl Iterator<Item = &String> {
        self.source.keys().filter(|field| self.live.contains_key(*field))
    }
}

/// Whether a template action or a variable is part of the value. `$(NAME)` is for the kubelet, and stays as it is.
pub(super) fn is_unknown(value: &str) -> bool {
    let starts_variable = |rest: &str| rest.starts_with(|next: char| next == '{' || next.is_ascii_alphabetic());
    value.contains(PLACEHOLDER) || value.contains("{{") || value.split('$').skip(1).any(starts_variable)
}

fn is_within(field: &str, parent: &str) -> bool {
    field.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// The scalars that can identify an environment.
fn facts(root: &Value) -> BTreeMap<String, String> {
    let stable = leaves(root).into_iter().filter(|(path, _)| !is_volatile(path));
    stable.filter_map(|(path, value)| Some((field_name(root, &path)?, normalized(value)))).collect()
}

/// Helm stores `1.0` as `1`.
fn normalized(scalar: &Value) -> String {
    scalar.as_f64().map_or_else(|| json::scalar_text(scalar), |number| number.to_string())
}

/// A path with the names of list items in place of their positions, such as `env[SITE].value`. `None` for a variable
/// that is volatile.
pub(super) fn field_name(root: &Value, path: &[Segment]) -> Option<String> {
    let mut field = String::new();
    for (depth, segment) in path.iter().enumerate() {
        match segment {
            Segment::Key(key) => field.extend([if depth == 0 { "" } else { "." }, key]),
            Segment::Index(index) => {
                let name = json::get(root, &path[..=depth])["name"].as_str().filter(|name| !is_unknown(name));
                if is_volatile_variable(json::get(root, &path[..=depth])) {
                    return None;
                }
                field.extend(["[", name.unwrap_or(&index.to_string()), "]"]);
            }
            Segment::Document(_) => {}
        }
    }
    Some(field)
}

/// Whether an environment variable changes with each deploy, like `APP_TAG=v2` and unlike `ENV_TAG=prod`.
fn is_volatile_variable(item: &Value) -> bool {
    let last_word = json::string(&item["name"]).rsplit('_').next().unwrap_or_default();
    VOLATILE_VARIABLES.contains(&last_word)
        && json::scalar_text(&item["value"]).contains(|next: char| next.is_ascii_digit())
}

pub(crate) fn is_volatile(path: &[Segment]) -> bool {
    is_resource(path) || mentions(path, &["replica", "image", "version", "checksum", "helm.sh/chart"])
}

/// Whether a field is named after a resource. An edit that replaces a preset spells out its ephemeral storage.
pub(crate) fn is_resource(path: &[Segment]) -> bool {
    mentions(path, &["cpu", "memory", "ephemeral-storage"])
}

fn mentions(path: &[Segment], keywords: &[&str]) -> bool {
    let path = dotted(path).to_lowercase();
    keywords.iter().any(|keyword| path.contains(keyword))
}

/// The number of fields of `part` that `whole` lacks or contradicts.
pub(crate) fn contradictions(part: &Value, whole: &Value) -> usize {
    // A masked template action has no known value, so it contradicts nothing.
    let is_masked = |value: &Value| json::string(value).contains(PLACEHOLDER);
    let differs =
        |(path, value): &(&Vec<Segment>, &&Value)| !json::is_same(json::get(whole, path), value) && !is_masked(value);
    leaves(part).iter().filter(differs).filter(|(path, _)| !is_volatile(path)).count()
}
