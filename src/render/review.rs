//! The gate's decisions on a branch, for `plan --from git`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::{Value, json};

use super::term::style::Line;
use super::term::table::{Column, DETAIL_INDENT, Spare, Table};
use super::term::{page, text};
use crate::core::base::name_list::name_list;
use crate::core::model::resources::new_pods::NewPods;
use crate::core::model::suggestion::Hint;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::objection::Objection;
use crate::core::record::journal::RunSummary;
use crate::core::record::stored_text::commits::{is_sharing_reason, sharing_reason};
use crate::core::review::{Decision, MAX_FIELDS, Review, Untested};
use crate::render::connection_flags::ConnectionFlags;

const COLUMNS: &[Column] = &[
    Column::non_empty("CONTEXT"),
    Column::non_empty("NAMESPACE"),
    Column::new("OBJECT"),
    Column::new("DECISION"),
    Column::new("RESTARTS UNDER ADOPT"),
];

/// An object that a merge changes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangedObject {
    pub kind: String,
    pub namespace: Option<String>,
    pub name: String,
    /// The file that renders it, if it is outside the selection.
    pub source: Option<String>,
    /// Its Application or Flux Kustomization, if several deploy that file.
    pub owner: Option<String>,
}

#[derive(Default)]
pub(crate) struct BranchReview {
    /// Set if the command has several.
    pub context: Option<String>,
    /// `None` if no source could be read.
    pub checkout: Option<Checkout>,
    pub objects: Vec<(ChangedObject, Review)>,
    pub not_checked: BTreeSet<UncheckedFile>,
    /// The selection may span namespaces.
    pub has_namespaces: bool,
    /// Those that are about no single object. Like the following fields, they are only read for Markdown.
    pub warnings: Vec<Hint>,
    /// What the commits of `commit -f` say about the values.
    pub reasons: BTreeMap<ChangedObject, Vec<String>>,
    pub runs: Vec<BranchRun>,
}

pub(crate) struct BranchRun {
    pub workload: WorkloadRef,
    pub summary: RunSummary,
    pub is_finished: bool,
}

/// A changed file that is no input of a rendered source.
#[derive(PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UncheckedFile {
    pub file: String,
    /// A line about CPU or memory differs.
    pub mentions_resources: bool,
}

impl From<&WorkloadRef> for ChangedObject {
    fn from(WorkloadRef { kind, namespace, name }: &WorkloadRef) -> Self {
        Self {
            kind: kind.name().to_owned(),
            namespace: Some(namespace.clone()),
            name: name.clone(),
            source: None,
            owner: None,
        }
    }
}

impl ChangedObject {
    pub(super) fn label(&self) -> String {
        format!("{}/{}", self.kind.to_lowercase(), self.name)
    }

    /// Tells it from a namesake in the selection.
    fn place(&self) -> Option<String> {
        let namespace = self.namespace.as_ref().map(|name| format!("namespace {name}"));
        let parts = [namespace, Some(self.source.clone()?), self.owner.clone()];
        Some(parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

impl BranchReview {
    /// Tells an object of the selection from the others.
    pub(crate) fn label_of(&self, object: &ChangedObject) -> String {
        let namespace = object.namespace.as_ref().filter(|_| self.has_namespaces);
        namespace.map_or_else(|| object.label(), |namespace| format!("{} in {namespace}", object.label()))
    }

    /// A rendered object may lack its namespace.
    pub(super) fn reasons_for(&self, object: &ChangedObject) -> &[String] {
        let is_same = |known: &ChangedObject| {
            known.label() == object.label() && (object.namespace.is_none() || known.namespace == object.namespace)
        };
        self.reasons.iter().find(|(known, _)| is_same(known)).map_or(&[], |(_, reasons)| reasons)
    }

    /// The reason for a value that no proposal explains, if git has one.
    pub(super) fn default_reason(&self, object: &ChangedObject) -> Option<String> {
        let named = sharing_reason(object.label());
        let mut neighbors = self.reasons.iter().filter(|(other, _)| other.namespace == object.namespace);
        if let Some((other, _)) = neighbors.find(|(_, reasons)| reasons.contains(&named)) {
            return Some(format!("shares its resources with {}", other.label()));
        }
        let shares = self.reasons_for(object).iter().any(|reason| is_sharing_reason(reason));
        shares.then(|| "the highest amount for a shared key".to_owned())
    }

    /// Tells any object from the others.
    pub(crate) fn name_of(&self, object: &ChangedObject) -> String {
        if object.source.is_some() { object.to_string() } else { self.label_of(object) }
    }
}

impl fmt::Display for ChangedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label())?;
        self.place().map_or(Ok(()), |place| write!(f, " ({place})"))
    }
}

/// Empty if the merge changes no object.
pub(crate) fn table(branch: &BranchReview, columns: usize, flags: &ConnectionFlags) -> String {
    if branch.objects.is_empty() {
        return String::new();
    }
    let mut table = Table::new(COLUMNS, false);
    let mut details = Vec::new();
    for (object, review) in &branch.objects {
        table.row([
            branch.context.clone().unwrap_or_else(|| "-".to_owned()),
            object
                .namespace
                .as_ref()
                .filter(|_| branch.has_namespaces)
                .map_or_else(|| "-".to_owned(), |name| text::sanitize(name).into_owned()),
            text::sanitize(&object.label()).into_owned(),
            review.decision.name().to_owned(),
            restarts_cell(review).to_owned(),
        ]);
        let mut lines = Vec::from_iter(object.place().map(Line::from));
        // The error after the table says why a source cannot be read.
        let is_unreadable = matches!(review.decision, Decision::Refused(Objection::Unreadable(_)));
        if matches!(review.decision, Decision::Refused(_) | Decision::CannotBeTested(_)) && !is_unreadable {
            lines.push(flags.line(review.decision.message()));
        }
        let unusual = review.new_pods().filter(|new_pods| review.needs_new_pods() && *new_pods != NewPods::Replaced);
        lines.extend(unusual.map(|new_pods| flags.line(new_pods.message())));
        lines.extend(review.not_held.iter().map(|reason| flags.line(reason)));
        lines.extend(review.pin_violations.iter().cloned().map(Line::from));
        if !review.other_changes.is_empty() {
            let untested = if review.decision == Decision::Validated { ", which no canary has tested" } else { "" };
            lines.push(format!("changes {}{untested}", name_list(review.other_change_names(), MAX_FIELDS)).into());
        }
        let room = columns.saturating_sub(DETAIL_INDENT.len());
        details.push(lines.into_iter().flat_map(|line| page::wrap(&line.sanitized(), room)).collect::<Vec<_>>());
    }
    table.fit(columns, Spare::default());
    table.with_details(details) + "\n"
}

fn restarts_cell(review: &Review) -> &'static str {
    match review.decision {
        Decision::Refused(Objection::Unreadable(_)) | Decision::CannotBeTested(Untested::UnknownRevision(_)) => {
            "unknown"
        }
        _ if review.restarts() => "yes",
        _ if review.has_other_image => "unknown",
        _ => "no",
    }
}

pub(crate) fn json(branch: &BranchReview) -> Value {
    let decisions = branch.objects.iter().map(|(object, review)| {
        let untested = review.untested.iter().map(|one| json!({"reason": one.code(), "message": one.to_string()}));
        json!({
            "object": {"kind": object.kind, "namespace": object.namespace, "name": object.name},
            "source": object.source,
            "owner": object.owner,
            "decision": review.decision.name(),
            "reason": review.decision.reason(),
            "message": review.decision.message(),
            "values": review.target,
            "untested": untested.collect::<Vec<_>>(),
            "belowPin": review.pin_violations,
            "otherChanges": review.other_changes.iter().map(|change| &change.field).collect::<Vec<_>>(),
            "otherChangeNames": review.other_change_names(),
            "restarts": review.restarts(),
            "newPods": review.new_pods(),
            "notHeld": review.not_held,
        })
    });
    json!({
        "context": branch.context,
        "checkout": branch.checkout.map(Checkout::name),
        "decisions": decisions.collect::<Vec<_>>(),
        "notChecked": branch.not_checked,
    })
}
