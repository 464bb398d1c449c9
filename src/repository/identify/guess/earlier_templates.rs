//! Which source has rendered the oldest pod templates of a workload.
//!
//! A deploy of a commit that the clone lacks, or of uncommitted files, can make production equal to staging's files. Git
//! then has no trace of that deploy, but the workload still has revisions that only production's files explain.
//!
//! A later revision proves less, because it may be a hotfix that the next deploy has undone.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::deployed::{files_of, output_of};
use super::facts::Mismatch;
use crate::core::model::workload::template_revision::KeptTemplate;
use crate::repository::discovery::history::DeployHistory;
use crate::repository::discovery::pipeline::Pipeline;
use crate::repository::discovery::subject::Subject;
use crate::repository::doubt::Doubt;
use crate::repository::files::{Edits, Snapshot};
use crate::repository::json;

/// The endings of the labels and annotations that a controller or `kubectl rollout restart` adds to a template.
const ADDED_KEYS: [&str; 2] = ["pod-template-hash", "kubectl.kubernetes.io/restartedAt"];

/// A cluster that has changed more has probably moved to another overlay, as from a quickstart manifest. A new environment
/// variable counts as two fields: its name and its value.
const MAX_CHANGED_FIELDS: usize = 2;

/// Whether a source has had a template, in the versions that may have been deployed then.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Matches,
    Differs,
    /// kapr has not read every version since the template, the source is newer, or a version cannot be rendered.
    Unknown,
}

pub(super) struct EarlierTemplates<'a> {
    pub subject: Subject<'a>,
    pub snapshot: Snapshot<'a>,
    pub chosen: &'a Pipeline,
    /// The fields in which the live workload differs from the chosen source. A deploy script or a webhook may set them.
    pub from_outside_git: BTreeSet<&'a String>,
}

impl EarlierTemplates<'_> {
    /// Names a source that has had the workload's first template, while the chosen one has not. If the controller has
    /// deleted that revision, the two oldest ones stand in for it.
    pub(super) fn doubt<'p>(&self, mut others: impl Iterator<Item = &'p Pipeline>) -> Option<Doubt> {
        let templates = &self.subject.live.templates;
        let revision = templates.first()?.revision;
        let oldest = templates.get(..if revision == 1 { 1 } else { 2 })?;

        let rival = others.find(|other| oldest.iter().all(|kept| self.is_only_from(other, kept)))?;
        Some(Doubt::TemplateOfOtherSource { other: rival.label(), revision })
    }

    fn is_only_from(&self, other: &Pipeline, kept: &KeptTemplate) -> bool {
        let Ok(template) = serde_json::from_str(&kept.json) else { return false };

        // Most templates are closest to the chosen source as it is now, and need no render of its history.
        let own_distance = self.distance(self.snapshot.edits, self.chosen, &template).unwrap_or_default();
        if !(1..=MAX_CHANGED_FIELDS).contains(&own_distance) {
            return false;
        }

        let is_as_close = self.distance(self.snapshot.edits, other, &template).is_some_and(|one| one <= own_distance);
        is_as_close
            && self.origin(self.chosen, kept, &template) == Origin::Differs
            && self.origin(other, kept, &template) == Origin::Matches
    }

    fn origin(&self, source: &Pipeline, kept: &KeptTemplate, template: &Value) -> Origin {
        let Ok(resolved) = source.resolve(self.subject.catalog, self.snapshot) else { return Origin::Unknown };
        let files = files_of(self.subject, &resolved);
        let history = DeployHistory::of(self.subject);

        let branch = history.branch();
        let mut is_known =
            branch.reaches_back_to(kept.created_at) && !branch.has_changed_too_often(&files, kept.created_at);

        // The oldest version is the likeliest.
        for edits in history.versions_for(&files, kept.created_at).deployable.iter().rev() {
            match self.distance(edits, source, template) {
                Some(0) => return Origin::Matches,
                Some(_) => {}
                None => is_known = false,
            }
        }

        // The deploy may have taken an old tag. The source need not have existed that early.
        let outdated = history.versions_near(&files, kept.created_at);
        if outdated.iter().any(|edits| self.distance(edits, source, template) == Some(0)) {
            return Origin::Matches;
        }
        if is_known { Origin::Differs } else { Origin::Unknown }
    }

    /// The number of facts in which a version of the source differs from the template. `None` without a complete render.
    fn distance(&self, version: &Edits, source: &Pipeline, template: &Value) -> Option<usize> {
        let output = output_of(self.subject, Snapshot { edits: version, ..self.snapshot }, source)?;
        let index = self.subject.workload_index(&output.objects).filter(|_| output.incomplete_reason.is_none())?;

        let rendered = json::template(&output.objects[index]);
        let mismatch = Mismatch::of_workload(&as_workload(rendered), &as_workload(template));
        Some(mismatch.fields().into_iter().filter(|field| !self.is_outside_git(field)).count())
    }

    fn is_outside_git(&self, field: &String) -> bool {
        self.from_outside_git.contains(field) || ADDED_KEYS.iter().any(|key| field.ends_with(key))
    }
}

/// A revision keeps nothing but the template.
pub(super) fn as_workload(template: &Value) -> Value {
    json!({"spec": {"template": template}})
}
