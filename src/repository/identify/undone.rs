//! The source of an undo, which needs no answer: the candidate whose resources the undone commits have changed.

use serde_json::Value;

use super::Sought;
use super::deployed::{comparable, files_of, rendered_by};
use super::facts::is_resource;
use super::unknown::{Candidate, Role, SourceQuestion};
use crate::core::model::resources::{ContainerResources, Setting};
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::json;
use crate::repository::prefer::prefer;

/// What an edit takes back.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Undone {
    pub(crate) values: ContainerResources,
    /// Set if the commits are known, and have changed this candidate.
    pub(crate) source: Option<Pipeline>,
}

/// If no commit has brought the values, this is a candidate that needs no edit. `None` if several environments have got
/// them, and the cluster does not tell those apart.
pub(crate) fn undone_source(
    sought: Sought<'_>,
    snapshot: Snapshot<'_>,
    question: &SourceQuestion,
    undone: &Undone,
) -> Option<Pipeline> {
    if undone.source.is_some() {
        return undone.source.clone();
    }

    // Another environment may have got the same values, while this one has them only from a run.
    let Sought { subject, desired, .. } = sought;
    let is_deployed = undone.values.settings().any(|setting| has(&subject.live.workload, &setting));
    let possible = question.candidates.iter().filter(|candidate| is_deployed || !candidate.is_refuted);

    let mut changed =
        possible.clone().filter(|one| has_got(subject, snapshot, one, &undone.values)).collect::<Vec<_>>();
    prefer(&mut changed, |candidate| !candidate.is_refuted);
    prefer(&mut changed, |candidate| candidate.role != Role::Base);
    if let [first, others @ ..] = &changed[..] {
        return (others.is_empty() && !question.has_better_than(first)).then(|| first.pipeline.clone());
    }

    let is_unchanged = |candidate: &&Candidate| {
        let rendered = rendered_by(subject, snapshot, &candidate.pipeline);
        rendered.is_some_and(|rendered| desired.settings().all(|setting| has(&rendered, &setting)))
    };
    let mut compared = possible.filter(|candidate| candidate.fit.is_some());
    compared.find(is_unchanged).map(|candidate| candidate.pipeline.clone())
}

fn has(workload: &Value, Setting { slot, amount }: &Setting) -> bool {
    json::container_resources(workload, &slot.container).is_some_and(|own| own.get(slot.key) == Some(*amount))
}

/// Whether the candidate has one of the values, and has not always had it.
fn has_got(subject: Subject<'_>, snapshot: Snapshot<'_>, candidate: &Candidate, values: &ContainerResources) -> bool {
    let pipeline = &candidate.pipeline;
    let now = comparable(subject, snapshot, pipeline).unwrap_or_default();
    let mut fields = json::leaves(&now);
    fields.retain(|path, value| {
        is_resource(path) && values.settings().any(|one| json::quantity(one.slot.key, value) == Some(one.amount))
    });
    let Some(resolved) = pipeline.resolve(subject.catalog, snapshot).ok().filter(|_| !fields.is_empty()) else {
        return false;
    };

    let history = DeployHistory::of(subject);
    let revisions = history.last_revisions(&files_of(subject, &resolved));
    let mut earlier =
        revisions.iter().filter_map(|edits| comparable(subject, Snapshot { edits, ..snapshot }, pipeline));
    history.is_shallow() || earlier.any(|then| fields.iter().any(|(path, value)| json::get(&then, path) != *value))
}
