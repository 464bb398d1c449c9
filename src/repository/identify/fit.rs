//! How well a source fits the cluster. That orders the candidates and objects to one, but never chooses among them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::deployed::{comparable, files_of};
use super::facts::{Mismatch, field_name, is_resource, is_unknown, is_volatile};
use crate::core::model::resources::ResourceKey;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::error::list;
use crate::repository::files::Snapshot;
use crate::repository::hand_edits::LastDeploy;
use crate::repository::json::{self, leaves};
use crate::repository::live::LiveSource;
use crate::repository::render::build::Build;

/// It has only the names of fields, because their values may be secret. Each set is part of the one before it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Fit {
    differences: BTreeSet<String>,
    /// The facts and amounts that no hand edit, run or commit awaiting its deploy explains.
    gaps: BTreeSet<String>,
    /// Those that a deploy of the source could not have left, even with flags that add settings.
    contradictions: BTreeSet<String>,
    pub(super) has_live_amounts: bool,
}

/// The requests and limits by field. One that is no quantity has no amount.
type Amounts = BTreeMap<String, (ResourceKey, Option<u64>)>;

/// The installed values, or else the live workload.
#[derive(Clone, Copy)]
struct Live<'a> {
    object: &'a Value,
    is_values: bool,
}

impl Fit {
    /// `None` if the source cannot be compared with the cluster.
    pub(super) fn of(subject: Subject<'_>, snapshot: Snapshot<'_>, pipeline: &Pipeline) -> Option<Self> {
        let resolved = pipeline.resolve(subject.catalog, snapshot).ok()?;
        let live = Live::of(subject.live, &resolved.leaf)?;
        let source = comparable(subject, snapshot, pipeline)?;

        let mut facts = live.mismatch(&source);
        let mut amounts = live.other_amounts(&source);
        let has_live_amounts = amounts.is_empty();
        let differences = facts.fields().into_iter().chain(&amounts).cloned().chain(live.other_versions(&source));
        let differences = differences.collect();

        if !live.is_values {
            facts = facts.without_hand_edits(live.object);
        }
        let deployed = live.as_deployed(subject.live, &source);
        let unexplained = |source: &Value| deployed.other_amounts(source);
        amounts = &amounts & &unexplained(&source);

        let files = files_of(subject, &resolved);
        let history = DeployHistory::of(subject);
        if !amounts.is_empty() && !history.has_all_deployable(&files) {
            amounts.clear();
        }
        let has_gap = |facts: &Mismatch, amounts: &BTreeSet<String>| !facts.fields().is_empty() || !amounts.is_empty();
        let mut revisions = if has_gap(&facts, &amounts) { history.deployable(&files) } else { Vec::new() };

        // The oldest revision is the likeliest to be deployed.
        while let Some(edits) = &revisions.pop().filter(|_| has_gap(&facts, &amounts)) {
            let revision = Snapshot { edits, ..snapshot };
            if may_differ(snapshot, revision, &files)
                && let Some(earlier) = comparable(subject, revision, pipeline)
            {
                facts.keep_fields_of(&live.mismatch(&earlier));
                amounts = &amounts & &unexplained(&earlier);
            }
        }

        let gaps = facts.fields().into_iter().chain(&amounts).cloned().collect();
        let contradictions = live.contradictions(&source, &facts, amounts);
        Some(Self { differences, gaps, contradictions, has_live_amounts })
    }

    pub(super) fn is_contradicted(&self) -> bool {
        !self.contradictions.is_empty()
    }

    pub(super) fn is_exact(&self) -> bool {
        self.differences.is_empty()
    }

    /// Whether this source fits the cluster where `other` does not.
    pub(super) fn refutes(&self, other: &Self) -> bool {
        let corrects = !other.contradictions.is_subset(&self.differences);
        let explains_more = self.gaps.len() < other.gaps.len() && self.gaps.is_subset(&other.gaps);
        // What contradicts both comes from outside git.
        self.contradictions.is_subset(&other.contradictions) && (corrects || explains_more)
    }

    /// A sort key, with the best fit first.
    pub(super) fn distance(&self) -> [usize; 3] {
        [self.contradictions.len(), self.gaps.len(), self.differences.len()]
    }

    /// The differing fields for a message, with the weightiest first. Empty if there are none.
    pub(super) fn fields(&self) -> String {
        let mut names = Vec::new();
        for name in self.contradictions.iter().chain(&self.gaps).chain(&self.differences).map(|one| short_name(one)) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        list(&names)
    }
}

/// The amounts that the last deploy may have set.
struct DeployedAmounts {
    amounts: Amounts,
    /// A hand edit or a run has replaced them, so that any amount may have been deployed.
    unknown: BTreeSet<String>,
}

impl DeployedAmounts {
    fn other_amounts(&self, source: &Value) -> BTreeSet<String> {
        &differing(&amounts_in(source), &self.amounts) - &self.unknown
    }
}

impl<'a> Live<'a> {
    fn of(live: &'a LiveSource, leaf: &Build) -> Option<Self> {
        match (&live.release, leaf) {
            (Some(release), Build::Helm(_)) => Some(Self { object: &release["config"], is_values: true }),
            _ => live.workload["spec"].is_object().then_some(Self { object: &live.workload, is_values: false }),
        }
    }

    fn mismatch(self, source: &Value) -> Mismatch {
        if self.is_values { Mismatch::between(source, self.object) } else { Mismatch::of_workload(source, self.object) }
    }

    fn other_amounts(self, source: &Value) -> BTreeSet<String> {
        differing(&amounts_in(source), &amounts_in(self.object))
    }

    /// The images, replicas and the like that both sides have, with different values.
    fn other_versions(self, source: &Value) -> Vec<String> {
        let versions = leaves(source).into_iter().filter(|(path, _)| is_volatile(path) && !is_resource(path));
        let differing = versions.filter(|(path, value)| {
            let live = json::get(self.object, path);
            !live.is_null() && !may_become(&json::scalar_text(value), &json::scalar_text(live))
        });
        differing.filter_map(|(path, _)| field_name(source, &path)).collect()
    }

    fn as_deployed(self, live: &LiveSource, source: &Value) -> DeployedAmounts {
        let mut deployed = DeployedAmounts { amounts: amounts_in(self.object), unknown: BTreeSet::new() };
        match LastDeploy::of(&live.workload) {
            _ if self.is_values => {}
            LastDeploy::Manifest(manifest) => deployed.amounts = amounts_in(&manifest),
            LastDeploy::Managers(managers) => {
                deployed.unknown.extend(managers.edited_paths().filter_map(|path| field_name(self.object, &path)));
            }
        }

        // Such an amount may also have got to the source first.
        for (field, (key, amount)) in deployed.amounts.iter().chain(&amounts_in(source)) {
            if amount.is_some_and(|amount| live.amounts_of_runs.contains(&(*key, amount))) {
                deployed.unknown.insert(field.clone());
            }
        }
        deployed
    }

    /// `--set` or a webhook may add any amount. Helm keeps every key that it is given.
    fn contradictions(self, source: &Value, facts: &Mismatch, mut amounts: BTreeSet<String>) -> BTreeSet<String> {
        let own = amounts_in(source);
        let lacks_all = own.is_empty() && !self.is_values;
        amounts.retain(|field| lacks_all || own.contains_key(field));

        if self.is_values {
            return facts.source.keys().cloned().chain(amounts).collect();
        }
        facts.contradicted().cloned().chain(amounts).collect()
    }
}

fn amounts_in(root: &Value) -> Amounts {
    let amounts = leaves(root).into_iter().filter_map(|(path, value)| {
        let key = json::resource_key(&path)?;
        Some((field_name(root, &path)?, (key, json::quantity(key, value))))
    });
    amounts.collect()
}

/// A variable in the source may stand for any amount.
fn differing(source: &Amounts, live: &Amounts) -> BTreeSet<String> {
    let is_variable = |field: &String| source.get(field).is_some_and(|(_, amount)| amount.is_none());
    let fields = source.keys().chain(live.keys());
    fields.filter(|field| source.get(*field) != live.get(*field) && !is_variable(field)).cloned().collect()
}

/// Whether variables can turn an image such as `$REGISTRY/web:$VERSION` into the live one.
fn may_become(source: &str, live: &str) -> bool {
    let mut literal_parts = source.split(['/', ':']).filter(|part| !is_unknown(part));
    source == live || is_unknown(source) && literal_parts.all(|part| live.contains(part))
}

/// Most commits only release an image, and need no render.
fn may_differ(snapshot: Snapshot<'_>, revision: Snapshot<'_>, files: &[String]) -> bool {
    let mut edited = files.iter().filter(|file| [revision, snapshot].iter().any(|one| one.edits.contains_key(*file)));
    edited.any(|file| {
        let [one, other] = [revision, snapshot].map(|snapshot| Value::from(snapshot.documents(file)));
        json::differences(&one, &other).iter().any(|path| !is_volatile(path) || is_resource(path))
    })
}

/// Such as `env[SITE]` for `spec.template.spec.containers[app].env[SITE].value`.
fn short_name(field: &str) -> String {
    let in_container = field.split_once("ontainers[").and_then(|(_, rest)| Some(rest.split_once("].")?.1));
    let name = in_container.unwrap_or_else(|| field.trim_start_matches("spec.").trim_start_matches("template.spec."));
    let end = name.find("resources.").map(|at| at + "resources".len()).or_else(|| name.rfind("].").map(|at| at + 1));
    name[..end.unwrap_or(name.len())].to_owned()
}
