//! Output of `persist status`: the detail page, the policy table and JSON.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::page::Page;
use super::table::{Column, Cut, Table};
use super::{text, wording};
use crate::core::journal::{Record, Stage, Validated};
use crate::core::persist::{Form, Installed, Role, Template};
use crate::core::resources::ContainerResources;
use crate::core::status::ending_word;
use crate::core::workload::WorkloadRef;

/// An installed policy and its role.
pub struct Policy {
    pub installed: Installed,
    pub role: Role,
}

impl Policy {
    /// The policies of one workload.
    pub fn explain(installed: Vec<Installed>, template: Option<&Template>) -> Vec<Self> {
        let roles = Role::of_all(&installed, template);
        installed.into_iter().zip(roles).map(|(installed, role)| Self { installed, role }).collect()
    }
}

/// The persistence status of one workload.
pub struct PersistView<'a> {
    pub workload: &'a WorkloadRef,
    pub record: &'a Record,
    pub template: &'a Template,
    pub policies: Vec<Policy>,
    /// Why the policies could not be read.
    pub unseen: Option<String>,
    /// The revision that a dry-run update wrote into the template; `None` if there was none or the dry run failed.
    pub next: Option<String>,
    pub now: Timestamp,
}

/// The detail page, wrapped to `columns`.
pub fn detail(view: &PersistView<'_>, columns: usize) -> String {
    let mut page = Page::new(columns);
    page.field("namespace", &text::clean(&view.workload.namespace));
    page.field("workload", &text::clean(&view.workload.to_string()));
    page.field("state", &state(view));
    if let Some(Validated { started, .. }) = view.record.validated() {
        let has = if view.template.has(&started.target) { "has" } else { "does not have" };
        page.field("template", &format!("{has} {}", wording::values(&started.target)));
    }
    if let Some(next) = &view.next {
        page.field("proof", &format!("a dry-run update wrote revision {} into the template", text::clean(next)));
    }
    for Policy { installed, role } in &view.policies {
        let age = installed.created_at.map_or_else(String::new, |at| format!(", {} ago", text::age_at(at, view.now)));
        let (name, by) = (text::clean(&installed.name), text::clean(&installed.by));
        let (what, revision) = (form(installed.form), text::clean(&installed.revision));
        page.gap();
        page.field("policy", &format!("{name} ({what}), revision {revision}, by {by}{age}"));
        page.field("", role.sentence());
    }
    if let Some(reason) = &view.unseen {
        page.field("policies", &format!("unknown: {}", text::clean(reason)));
    } else if view.policies.is_empty() {
        page.field("policies", "none");
    }
    page.gap();
    let workload = text::clean(&format!("{} -n {}", view.workload, view.workload.namespace)).into_owned();
    if !view.policies.is_empty() {
        page.field("next", &format!("kubectl kapr persist clear {workload}"));
    }
    page.into_text()
}

fn state(view: &PersistView<'_>) -> String {
    if let Some(known) = &view.record.folded.persistence {
        let (revision, run) = (&known.revision, known.run);
        if let Some(at) = known.persisted {
            let age = text::age_at(at, view.now);
            return format!("Persisted: revision {revision} of run {run}, seen {age} ago");
        }
        let age = text::age_at(known.since, view.now);
        return format!("ValidatedAwaitingPersistence for {age}: revision {revision} of run {run}");
    }
    match view.record.run.as_ref().map(|run| &run.stage) {
        Some(Stage::Ended { ending, .. }) => ending_word(ending).to_owned(),
        _ => "nothing was persisted".to_owned(),
    }
}

const fn form(form: Form) -> &'static str {
    match form {
        Form::Template => "template",
        Form::Pods => "pods",
        Form::Warning => "warning",
    }
}

const COLUMNS: &[Column] = &[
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
pub fn list(policies: &[Policy], wide: bool, columns: usize, now: Timestamp) -> String {
    let mut table = Table::new(COLUMNS, wide);
    for Policy { installed, role } in policies {
        table.row([
            installed.workload.namespace.clone(),
            installed.workload.to_string(),
            form(installed.form).to_owned(),
            installed.revision.clone(),
            role.word().to_owned(),
            if role.is_inert() { "yes" } else { "no" }.to_owned(),
            installed.by.clone(),
            installed.created_at.map_or_else(|| "-".to_owned(), |at| text::age_at(at, now)),
            installed.name.clone(),
            role.sentence().to_owned(),
        ]);
    }
    table.fit(if wide { usize::MAX } else { columns }, &[(6, Cut::End), (1, Cut::Middle)]);
    table.to_string()
}

pub fn list_json(policies: &[Policy]) -> Value {
    json!({"kind": "PersistList", "items": policies.iter().map(policy_json).collect::<Vec<_>>()})
}

fn policy_json(policy: &Policy) -> Value {
    let Policy { installed, role } = policy;
    json!({
        "name": installed.name,
        "kind": installed.form.kind(),
        "for": form(installed.form),
        "workload": installed.workload,
        "uid": installed.uid,
        "revision": installed.revision,
        "by": installed.by,
        "createdAt": installed.created_at,
        "bound": installed.bound,
        "role": role.word(),
        "inert": role.is_inert(),
        "explanation": role.sentence(),
    })
}

pub fn json(view: &PersistView<'_>) -> Value {
    let target = view.record.validated().map(|run| &run.started.target);
    let has = |target: &ContainerResources| view.template.has(target);
    json!({
        "kind": "Persist",
        "workload": view.workload,
        "state": view.record.folded.persistence.as_ref().map(|known| {
            if known.is_waiting() { "ValidatedAwaitingPersistence" } else { "Persisted" }
        }),
        "persistence": view.record.folded.persistence,
        "target": target,
        "templateHasValues": target.map(has),
        "templateRevision": view.template.revision,
        "nextChangeBrings": view.next,
        "policies": view.policies.iter().map(policy_json).collect::<Vec<_>>(),
        "policiesUnknown": view.unseen,
    })
}
