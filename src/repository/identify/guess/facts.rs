//! The facts that tell environments apart, and the sources that they rule out.
//!
//! A field is **volatile** if it changes with ordinary deploys: resources, replicas, images, versions and checksums. It
//! may be newer in git than in the cluster, or be promoted from another environment, so it identifies none.
//!
//! A **fact** is any other field of a live object or of the installed values. It rules a source out if that source
//! disagrees with it while another one agrees. A field with which no source agrees,
//! such as a secret from outside git, proves nothing. If each source is contradicted by some fact, one is chosen only if
//! more than twice as many contradict each of the others.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::past::Past;
use super::rival::Rivalry;
use crate::manifest::gotmpl::PLACEHOLDER;
use crate::manifest::path::{Segment, dotted};
use crate::repository::hand_edits::LastDeploy;
use crate::repository::json::{self, differences, leaves};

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
    pub past: Past,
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
        Self { live, source, past: Past::default() }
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
        let Self { mut live, mut source, past } = Self::between(rendered, workload);
        live.retain(|field, _| source.contains_key(field) || NEVER_DEFAULTED.iter().any(|part| field.contains(part)));
        // The tools that deploy it add these.
        live.retain(|field, _| source.contains_key(field) || !field.starts_with("metadata.") || !field.contains('/'));
        source.retain(|field, value| live.contains_key(field) || !["false", "0", ""].contains(&value.as_str()));
        Self { live, source, past }
    }

    /// Adds the mismatch of another object.
    pub(crate) fn add(&mut self, object: &str, other: Self) {
        self.live.extend(other.live.into_iter().map(|(field, value)| (format!("{object}.{field}"), value)));
        self.source.extend(other.source.into_iter().map(|(field, value)| (format!("{object}.{field}"), value)));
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

    /// Whether the facts speak against `other`.
    ///
    /// A field that only one side has may wait for a deploy, or come from outside git. One that contradicts this source in
    /// favor of `other` may have been changed by hand. This source may have a few of either, if far more speaks against
    /// `other`.
    pub(crate) fn rules_out(&self, other: &Self) -> bool {
        let only_own = &self.fields() - &other.fields();
        let only_others = &other.fields() - &self.fields();
        let is_outweighed = !other.corrects(self) || 2 * other.corrections(self) < self.corrections(other);
        is_outweighed && 2 * only_own.len() < only_others.len() && !self.is_tied_with(other)
    }

    /// Whether `other`, which the user has declared, fits the cluster worse. That takes less than to choose a source.
    pub(crate) fn refutes(&self, other: &Self) -> bool {
        let fits_better = self.rules_out(other) || self.corrects(other) && !other.corrects(self);
        fits_better && !self.allows_declaring(other)
    }

    fn is_tied_with(&self, other: &Self) -> bool {
        Rivalry::between(self, other) == Some(Rivalry::Undecided)
    }

    /// Whether the user may name `other`, even if the facts favor this source.
    pub(crate) fn allows_declaring(&self, other: &Self) -> bool {
        Rivalry::between(self, other).is_some_and(Rivalry::may_be_declared)
    }

    /// Whether this source has the live value of a field for which `other` has another.
    pub(crate) fn corrects(&self, other: &Self) -> bool {
        self.corrections(other) > 0
    }

    fn corrections(&self, other: &Self) -> usize {
        other.contradicted().filter(|field| !self.live.contains_key(*field)).count()
    }
}

fn is_unknown(value: &str) -> bool {
    value.contains(PLACEHOLDER) || value.contains("${")
}

fn is_within(field: &str, parent: &str) -> bool {
    field.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// The scalars that can identify an environment.
pub(crate) fn facts(root: &Value) -> BTreeMap<String, String> {
    let stable = leaves(root).into_iter().filter(|(path, _)| !is_volatile(path));
    stable.filter_map(|(path, value)| Some((field_name(root, &path)?, normalized(value)))).collect()
}

/// Helm stores `1.0` as `1`.
fn normalized(scalar: &Value) -> String {
    scalar.as_f64().map_or_else(|| json::scalar_text(scalar), |number| number.to_string())
}

/// A path with the names of list items in place of their positions, such as `env[SITE].value`. `None` for a variable
/// that is volatile.
fn field_name(root: &Value, path: &[Segment]) -> Option<String> {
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

/// What the facts say about the candidates that remain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remaining {
    /// No fact speaks against any of them.
    Possible,
    /// Each disagrees with a fact with which another one agrees.
    Contradicted,
}

/// Drops the candidates that another one rules out. Compares nothing if there is only one.
pub(crate) fn rule_out<T>(candidates: &mut Vec<T>, mismatch: impl Fn(&T) -> Mismatch) -> Remaining {
    if candidates.len() < 2 {
        return Remaining::Possible;
    }
    let all = candidates.iter().map(mismatch).collect::<Vec<_>>();
    let stays = all.iter().map(|one| !all.iter().any(|other| other.rules_out(one))).collect::<Vec<_>>();

    let mut verdicts = stays.iter();
    candidates.retain(|_| verdicts.next() == Some(&true));

    let remaining = all.iter().zip(stays).filter(|(_, stays)| *stays).map(|(one, _)| one.fields());
    if remaining.collect::<BTreeSet<_>>().len() == 1 { Remaining::Possible } else { Remaining::Contradicted }
}

pub(crate) fn is_volatile(path: &[Segment]) -> bool {
    is_size(path) || mentions(path, &["image", "version", "checksum", "helm.sh/chart"])
}

pub(crate) fn is_size(path: &[Segment]) -> bool {
    is_resource(path) || mentions(path, &["replica"])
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

/// The number of fields of `part` that `whole` lacks or contradicts.
pub(crate) fn contradictions(part: &Value, whole: &Value) -> usize {
    // A masked template action has no known value, so it contradicts nothing.
    let is_masked = |value: &Value| json::string(value).contains(PLACEHOLDER);
    let differs =
        |(path, value): &(&Vec<Segment>, &&Value)| !json::is_same(json::get(whole, path), value) && !is_masked(value);
    leaves(part).iter().filter(differs).filter(|(path, _)| !is_volatile(path)).count()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::manifest::path::json_documents;

    #[rstest]
    #[case::another_value("{site: a}", ["{site: a}", "{site: b}"], &[0])]
    #[case::a_secret("{site: a, key: x}", ["{site: a}", "{site: b}"], &[0])]
    #[case::not_yet_deployed("{a: 1, b: 1, c: 1}", ["{a: 1, b: 1, c: 1, new: 1}", "{a: 2, b: 2}"], &[0])]
    #[case::set_by_hand("{log: all}", ["{}", "{log: all, a: 1, b: 1, c: 1}"], &[0])]
    #[case::a_further_setting("{site: a}", ["{site: a}", "{site: a, debug: true}"], &[0])]
    #[case::a_hotfix("{replicas: 2, cpu: 1}", ["{replicas: 9, cpu: 4}", "{replicas: 2, cpu: 1}"], &[0, 1])]
    #[case::a_release("[{name: A_TAG, value: 2}]", ["[{name: A_TAG, value: 1}]", "[{name: A_TAG, value: 2}]"], &[0, 1])]
    #[case::an_inserted_item("[{name: a, v: 1}]", ["[{name: b}, {name: a, v: 1}]", "[{name: a, v: 2}, {name: b}]"], &[0])]
    #[case::changed_by_hand("{a: 1, b: 1, c: 1, log: 2}", ["{a: 1, b: 1, c: 1, log: 1}", "{a: 2, b: 2, c: 2, log: 2}"], &[0])]
    #[case::a_narrow_majority("{a: 1, b: 1, log: 2}", ["{a: 1, b: 1, log: 1}", "{a: 2, b: 2, log: 2}"], &[0, 1])]
    #[case::no_majority("{a: 1, b: 1, c: 1, d: 1}", ["{a: 2, b: 1, c: 1, d: 1}", "{a: 1}"], &[0, 1])]
    fn only_a_fact_rules_a_source_out(#[case] live: &str, #[case] sources: [&str; 2], #[case] want: &[usize]) {
        let mut remaining = vec![0, 1];
        rule_out(&mut remaining, |index| {
            Mismatch::between(&json_documents(sources[*index])[0], &json_documents(live)[0])
        });
        assert_eq!(remaining, want);
    }
}
