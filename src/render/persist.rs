//! Output of `persist status`: the detail page, the policy table and JSON.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::rollout::wording;
use super::term::page::Page;
use super::term::table::{Column, Spare, Table};
use super::term::text;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::command;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::{Record, Stage, outcome_name};
use crate::core::record::persist::{InstalledPolicy, PolicyRole, PolicyType, TemplateResources};
use crate::core::status::next_step::{Next, NextStep};
use crate::render::command_label::DEPLOY_AS_USUAL;
use crate::render::connection_flags::ConnectionFlags;

/// An installed policy and its role.
pub(crate) struct PolicyWithRole {
    pub installed: InstalledPolicy,
    pub role: PolicyRole,
}

impl PolicyWithRole {
    /// Pairs each policy of one workload with its role.
    pub(crate) fn from_installed(installed: Vec<InstalledPolicy>, template: Option<&TemplateResources>) -> Vec<Self> {
        let roles = PolicyRole::of_all(&installed, template);
        installed.into_iter().zip(roles).map(|(installed, role)| Self { installed, role }).collect()
    }
}

/// The persistence status of one workload.
pub(crate) struct PersistView<'a> {
    pub workload: &'a WorkloadRef,
    pub record: &'a Record,
    pub template: &'a TemplateResources,
    pub policies: Vec<PolicyWithRole>,
    /// Why the policies could not be read.
    pub read_error: Option<String>,
    /// The revision that an admission policy would write on the next template update, according to a dry run. `None` if
    /// there is none or the dry run failed.
    pub pending_revision: Option<String>,
    pub next: Next,
    pub now: Timestamp,
    pub flags: &'a ConnectionFlags,
}

/// The detail page, wrapped to `columns`.
pub(crate) fn detail(view: &PersistView<'_>, columns: usize) -> String {
    let mut page = Page::new(columns).with_flags(view.flags);
    page.field("namespace", &text::sanitize(&view.workload.namespace));
    page.field("workload", &text::sanitize(&view.workload.to_string()));
    page.field("state", &state(view));
    if let Some(started) = view.record.validated() {
        let verb = if view.template.has_values(&started.target) { "has" } else { "does not have" };
        page.field("template", &format!("{verb} {}", wording::values(&started.target)));
    }
    if let Some(pending) = &view.pending_revision {
        page.field("proof", &format!("a dry-run update wrote revision {} into the template", text::sanitize(pending)));
    }
    for PolicyWithRole { installed, role } in &view.policies {
        let age = installed.created_at.map_or_else(String::new, |at| format!(", {} ago", text::age_at(at, view.now)));
        let (name, by) = (text::sanitize(&installed.name), text::sanitize(&installed.by));
        let (label, revision) = (policy_type_name(installed.policy_type), text::sanitize(&installed.revision));
        page.gap();
        page.field("policy", &format!("{name} ({label}), revision {revision}, by {by}{age}"));
        page.field("", role.description());
    }
    if let Some(reason) = &view.read_error {
        page.field("policies", &format!("unknown: {}", text::sanitize(reason)));
    } else if view.policies.is_empty() {
        page.field("policies", "none");
    }
    page.gap();
    match &view.next.step {
        NextStep::Deploy(_) => page.field("next", DEPLOY_AS_USUAL),
        step => page.hints("next", step.commands().iter().cloned()),
    }
    if !view.policies.is_empty() && view.policies.iter().all(|policy| policy.role.is_inert()) {
        page.hints("clean up", [command("persist clear", view.workload)]);
    }
    page.into_text()
}

fn state(view: &PersistView<'_>) -> String {
    if let Some(persistence) = &view.record.compacted.persistence {
        let (revision, run) = (&persistence.revision, persistence.run);
        if let Some(at) = persistence.persisted {
            let age = text::age_at(at, view.now);
            return format!("Persisted: revision {revision} of run {run}, seen {age} ago");
        }
        let age = text::age_at(persistence.since, view.now);
        return format!("ValidatedAwaitingPersistence for {age}: revision {revision} of run {run}");
    }
    match view.record.run.as_ref().map(|run| &run.stage) {
        Some(Stage::Ended { outcome, .. }) => outcome_name(outcome).to_owned(),
        _ => "nothing was persisted".to_owned(),
    }
}

const fn policy_type_name(policy_type: PolicyType) -> &'static str {
    match policy_type {
        PolicyType::Template => "template",
        PolicyType::Pods => "pods",
        PolicyType::Warning => "warning",
    }
}

const TABLE_COLUMNS: &[Column] = &[
    Column::new("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("FOR"),
    Column::new("REVISION"),
    Column::new("ROLE"),
    Column::new("INERT"),
    Column::new("BY"),
    Column::new("AGE"),
    Column::wide("NAME"),
    Column::wide("EXPLANATION"),
];

/// A row for each policy.
pub(crate) fn list(policies: &[PolicyWithRole], wide: bool, columns: usize, now: Timestamp) -> String {
    let mut table = Table::new(TABLE_COLUMNS, wide);
    for PolicyWithRole { installed, role } in policies {
        table.row([
            installed.workload.namespace.clone(),
            installed.workload.to_string(),
            policy_type_name(installed.policy_type).to_owned(),
            installed.revision.clone(),
            role.name().to_owned(),
            if role.is_inert() { "yes" } else { "no" }.to_owned(),
            installed.by.clone(),
            installed.created_at.map_or_else(|| "-".to_owned(), |at| text::age_at(at, now)),
            installed.name.clone(),
            role.description().to_owned(),
        ]);
    }
    let max_width = if wide { usize::MAX } else { columns };
    table.fit(max_width, Spare { columns: &["AGE", "BY"], prose: &[] });
    table.to_string()
}

pub(crate) fn list_json(policies: &[PolicyWithRole]) -> Value {
    json!({"kind": "PersistList", "items": policies.iter().map(policy_json).collect::<Vec<_>>()})
}

fn policy_json(policy: &PolicyWithRole) -> Value {
    let PolicyWithRole { installed, role } = policy;
    json!({
        "name": installed.name,
        "kind": installed.policy_type.kind(),
        "for": policy_type_name(installed.policy_type),
        "workload": installed.workload,
        "uid": installed.uid,
        "revision": installed.revision,
        "by": installed.by,
        "createdAt": installed.created_at,
        "bound": installed.bound,
        "role": role.name(),
        "inert": role.is_inert(),
        "explanation": role.description(),
    })
}

pub(crate) fn json(view: &PersistView<'_>) -> Value {
    let target = view.record.validated().map(|started| &started.target);
    let is_in_template = |target: &ContainerResources| view.template.has_values(target);
    json!({
        "kind": "Persist",
        "workload": view.workload,
        "state": view.record.compacted.persistence.as_ref().map(|persistence| {
            if persistence.is_pending() { "ValidatedAwaitingPersistence" } else { "Persisted" }
        }),
        "persistence": view.record.compacted.persistence,
        "target": target,
        "templateHasValues": target.map(is_in_template),
        "templateRevision": view.template.revision,
        "nextChangeBrings": view.pending_revision,
        "policies": view.policies.iter().map(policy_json).collect::<Vec<_>>(),
        "policiesUnknown": view.read_error,
        "next": view.next.commands(),
    })
}
