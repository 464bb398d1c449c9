//! The plan as a table and as JSON.

mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use serde::Serialize;
use serde_json::{Value, json};

pub(crate) use self::verdict::Company;
use super::format::document::Document;
use super::preflight::and_more;
use super::term::page::Page;
use super::term::table::{Column, Spare, Table};
use super::term::text;
use super::usage;
use crate::core::model::pod::current_usage::display_used;
use crate::core::model::recommendation::steps::Share;
use crate::core::model::resources::{BeforeAfter, ContainerResources, ResourceKey, Resources};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::operator_owner;

use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::{Plan, PlannedStep, PodPlan};
use crate::core::preflight::runtime;
use crate::core::preflight::startup::description;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::run::pause::Pause;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::value_change::{Arrow, ValueChange};

pub(crate) struct PlanView<'a> {
    pub context: Option<&'a str>,
    pub spec: &'a RunSpec,
    pub preflight: &'a PreflightReport,
    pub company: Company<'a>,
    pub flags: &'a ConnectionFlags,
}

pub(crate) const MANUAL_PAUSE: &str = "each step after the first needs approval";

/// The maximum rows without `-o wide`.
pub(crate) const MAX_ROWS: usize = 40;
/// Maximum pod names in a message.
const MAX_NAMED_PODS: usize = 3;

const COLUMNS: &[Column] = &[
    Column::new("NAME"),
    Column::wide("NODE"),
    Column::new("STEP"),
    Column::new("VERDICT"),
    Column::new("CHANGE"),
    Column::wide("RESTARTS"),
    Column::new("NOTE"),
];

/// The plan as text, wrapped to `columns`.
pub(crate) fn table(view: &PlanView<'_>, wide: bool, columns: usize) -> String {
    let mut page = Page::new(if wide { usize::MAX } else { columns }).with_flags(view.flags);
    header(view, &mut page);
    usage::show(&view.preflight.usage_history, wide, &mut page);
    page.gap();
    let (shown, hidden_count) = shown_pods(&view.preflight.plan, wide);
    let mut table = Table::new(COLUMNS, wide);
    let too_large = view.preflight.too_large();
    for (index, pod) in &shown {
        let verdict = if too_large.contains(index) { "too large" } else { verdict(pod, view.company.is_blocked()) };
        table.row(row(view, pod, verdict, wide));
    }
    table.fit(page.line_width(), Spare { columns: &[], prose: &["CHANGE", "NOTE"] });
    if view.preflight.plan.pods.is_empty() {
        page.line("the workload has no pods");
    } else if !table.is_empty() {
        page.table(&table);
    }
    if hidden_count > 0 {
        page.line(&format!("{} {hidden_count} more: -o wide shows all", text::ELLIPSIS));
    }
    page.gap();
    grouped_pod_notes(&view.preflight.plan, &mut page);
    workload_notes(view, wide, &mut page);
    page.gap();
    page.line(&verdict::line(view, too_large.len()));
    page.into_text()
}

fn header(view: &PlanView<'_>, page: &mut Page) {
    let PlanView { context, spec, preflight, .. } = view;
    let (plan, workload, revision) = (&preflight.plan, &preflight.workload.reference, spec.revision());
    page.messages("context", *context);
    page.field("namespace", &text::sanitize(&workload.namespace));
    page.field("workload", &text::sanitize(&workload.to_string()));
    page.field("revision", revision.short());
    let target = spec.recommendation.containers();
    page.fields("change", &changes(target, plan, &preflight.usage_at_cuts(target)));
    let steps =
        plan.nonempty_steps().map(|step| format!("{} ({})", shown_share(step, plan), text::plural(step.pods, "pod")));
    let steps = steps.collect::<Vec<_>>().join(", ");
    page.field("steps", if steps.is_empty() { "none" } else { &steps });
    page.messages("", spec.policy.steps.first_step_note(plan.eligible().count()));
    page.messages("", preflight.pace_note());
    if spec.policy.pause == Pause::Manual {
        page.field("pause", MANUAL_PAUSE);
    }
    let (policy, _) = preflight.effective_checks(spec);
    if let Some(mode) = policy.verify_startup {
        page.field("startup", description(mode));
    }
    let min_duration = plan.min_duration(&policy);
    if plan.to_resize_count() > 0 && !view.company.is_blocked() && !min_duration.is_zero() {
        page.field("time", &format!("at least {}", humantime::format_duration(min_duration)));
    }
    for warning in spec.policy.steps.warnings(plan.eligible().count()) {
        page.field("note", &warning);
    }
    for error in preflight.errors(spec) {
        if let PreflightError::NoEligiblePods { corrected: Some(rollout), .. } = error {
            page.hints("note", [hint!["to keep the QoS class, add your other flags to: ", *rollout]]);
        }
    }
    if let Some(denial) = preflight.record.denial(&revision) {
        let next_step = if denial.cause.needs_new_pods() {
            "such pods cannot be resized in place: put the values into the template".into()
        } else {
            hint!["a rollout is refused until you run: ", command("allow", workload).operand(&revision)]
        };
        let message = format!("run {} by {} failed: {}; ", denial.run, denial.by, denial.cause);
        page.hints("denied", [hint![message, next_step]]);
    }
}

/// One line per container, such as `app: requests.cpu 20m → 25m`. All distinct current values are listed.
/// Changes of pod-level resources follow on their own lines.
pub(crate) fn changes(target: &ContainerResources, plan: &Plan, usage: &ContainerResources) -> Vec<String> {
    let line = |(name, resources): (&String, &Resources)| {
        let values = resources.present().map(|(key, value)| {
            let change = ValueChange::new(key, current_values(plan, name, key), value);
            let usage = if change.is_change() { usage_note(usage, name, key) } else { String::new() };
            change.long(Arrow::Unicode) + &usage
        });
        format!("{}: {}", text::sanitize(name), values.collect::<Vec<_>>().join(", "))
    };
    target.iter().map(line).chain(pod_level_changes(plan)).collect()
}

/// A percentage that rounds up to all pods is shown as 100%.
pub(crate) fn shown_share(step: &PlannedStep, plan: &Plan) -> String {
    let covers_all = matches!(step.share, Share::Percent(_)) && step.pods >= plan.eligible().count();
    if covers_all { "100%".to_owned() } else { step.share.to_string() }
}

/// ` (uses 123Mi)`, or nothing.
fn usage_note(usage: &ContainerResources, container: &str, key: ResourceKey) -> String {
    let used = usage.get(container).and_then(|amounts| amounts.get(key));
    used.map_or_else(String::new, |used| format!(" (uses {})", display_used(key, used)))
}

/// One short text per changed value, such as `cpu 20m→25m`. A container is named if there are several.
pub(crate) fn short_changes(target: &ContainerResources, report: &PreflightReport) -> Vec<String> {
    let (plan, is_named) = (&report.plan, target.len() > 1 || !target.keys().eq(report.workload.template.keys()));
    let usage = report.usage_at_cuts(target);
    let mut texts = Vec::new();
    for (name, resources) in target {
        let prefix = if is_named { format!("{name}: ") } else { String::new() };
        for (key, value) in resources.present() {
            let change = ValueChange::new(key, current_values(plan, name, key), value);
            if change.is_change() {
                texts.push(format!("{prefix}{}{}", change.short(), usage_note(&usage, name, key)));
            }
        }
    }
    texts
}

/// The distinct changes of pod-level resources.
fn pod_level_changes(plan: &Plan) -> BTreeSet<String> {
    let changing =
        plan.eligible().filter(|(_, eligible)| !eligible.at_target).filter_map(|(pod, _)| pod.pod_level.as_deref());
    let line = |change: &BeforeAfter| {
        let values = change.after.present();
        let values =
            values.map(|(key, new)| ValueChange::new(key, change.before.get(key).map(Some), new).long(Arrow::Unicode));
        format!("pod-level: {}", values.collect::<Vec<_>>().join(", "))
    };
    changing.filter(|change| change.before != change.after).map(line).collect()
}

/// The current values of the pods that change, or of all pods if none changes.
pub(crate) fn current_values(plan: &Plan, container: &str, key: ResourceKey) -> BTreeSet<Option<u64>> {
    let value_of = |pod: &PodPlan| Some(pod.before.get(container)?.get(key));
    let changing = plan.eligible().filter(|(_, eligible)| !eligible.at_target).filter_map(|(pod, _)| value_of(pod));
    let changing = changing.collect::<BTreeSet<_>>();
    if changing.is_empty() { plan.pods.iter().filter_map(value_of).collect() } else { changing }
}

/// The pods to show, with their indexes in the plan, and the number of eligible pods that are omitted. A truncated
/// table has only eligible pods, which come first in the plan; ineligible pods then appear only in the notes.
fn shown_pods(plan: &Plan, wide: bool) -> (Vec<(usize, &PodPlan)>, usize) {
    let pods = plan.pods.iter().enumerate();
    if wide || plan.pods.len() <= MAX_ROWS {
        return (pods.collect(), 0);
    }
    let eligible = plan.eligible().count();
    (pods.take(eligible.min(MAX_ROWS)).collect(), eligible.saturating_sub(MAX_ROWS))
}

fn row(view: &PlanView<'_>, pod: &PodPlan, verdict: &str, wide: bool) -> [String; 7] {
    let share = pod
        .step
        .and_then(|step| view.preflight.plan.steps.get(step))
        .map(|step| shown_share(step, &view.preflight.plan));
    let (change, restarts) = match &pod.eligibility {
        Ok(eligible) => (change_cell(pod, &eligible.changes), eligible.restarts.join(",")),
        Err(_) => (String::new(), String::new()),
    };
    let node = pod.node.as_deref().unwrap_or_default().to_owned();
    let or_dash = |cell: String| if cell.is_empty() { "-".to_owned() } else { cell };
    let (share, note) = (share.unwrap_or_default(), note_cell(pod, wide));
    [pod.name.to_string(), node, or_dash(share), verdict.into(), or_dash(change), or_dash(restarts), or_dash(note)]
}

const fn verdict(pod: &PodPlan, is_blocked: bool) -> &'static str {
    match &pod.eligibility {
        Ok(eligible) if eligible.is_pending => "waits",
        Ok(eligible) if eligible.at_target => "at target",
        Ok(_) if pod.step.is_none() => "no step",
        Ok(_) if is_blocked => "blocked",
        Ok(_) => "resize",
        Err(_) => "refused",
    }
}

/// `cpu 20m→25m`; the container is named where there are several.
fn change_cell(pod: &PodPlan, changes: &ContainerResources) -> String {
    let container_change = |(name, resources): (&String, &Resources)| {
        let before = pod.before.get(name).copied().unwrap_or_default();
        let values = resources.present().map(|(key, new)| ValueChange::new(key, [before.get(key)], new).short());
        let values = values.collect::<Vec<_>>().join(", ");
        if pod.before.len() > 1 { format!("{name}: {values}") } else { values }
    };
    changes.iter().map(container_change).collect::<Vec<_>>().join("; ")
}

/// The codes of the pod's notes, or their full messages with `-o wide`.
fn note_cell(pod: &PodPlan, wide: bool) -> String {
    if wide {
        let notes = pod_notes(pod).into_iter().filter(|(kind, _)| *kind != NoteKind::Restarts);
        return notes.map(|(_, message)| message).collect::<Vec<_>>().join("; ");
    }
    let mut codes = pod_notes(pod).into_iter().map(|(kind, _)| kind.code()).collect::<Vec<_>>();
    codes.dedup();
    codes.join(",")
}

/// The category of a note about a pod. `Refused` and `Warning` hold the code of the reason.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum NoteKind {
    Refused(&'static str),
    /// A change that a rollback cannot undo.
    OneWay,
    Restarts,
    Warning(&'static str),
}

impl NoteKind {
    /// The text in the NOTE column.
    const fn code(self) -> &'static str {
        match self {
            Self::Refused(code) | Self::Warning(code) => code,
            Self::OneWay => "one-way",
            Self::Restarts => "restart",
        }
    }

    /// The label in the list of notes below the table.
    const fn label(self) -> &'static str {
        match self {
            Self::Refused(_) => "refused",
            Self::OneWay => "one way",
            Self::Restarts => "restarts",
            Self::Warning(_) => "note",
        }
    }
}

fn pod_notes(pod: &PodPlan) -> Vec<(NoteKind, String)> {
    let eligible = match &pod.eligibility {
        Ok(eligible) => eligible,
        Err(reason) => return vec![(NoteKind::Refused(reason.code()), reason.to_string())],
    };
    let irreversible = pod.irreversible.iter().map(|change| format!("{change}; `rollout` requires --allow-one-way"));
    irreversible
        .map(|message| (NoteKind::OneWay, message))
        .chain(eligible.restart_warning().map(|message| (NoteKind::Restarts, message)))
        .chain(eligible.warnings.iter().map(|warning| (NoteKind::Warning(warning.code()), warning.to_string())))
        .collect()
}

pub(crate) fn pod_messages(plan: &Plan) -> BTreeSet<String> {
    plan.pods.iter().flat_map(pod_notes).map(|(_, message)| message).collect()
}

/// Each distinct note about pods, with the pods that it applies to.
fn grouped_pod_notes(plan: &Plan, page: &mut Page) {
    let mut groups = BTreeMap::<(NoteKind, String), Vec<&str>>::new();
    for pod in &plan.pods {
        for note in pod_notes(pod) {
            groups.entry(note).or_default().push(&pod.name);
        }
    }
    let mut last_label = "";
    for ((kind, message), pods) in &groups {
        let label = if kind.label() == last_label { "" } else { kind.label() };
        last_label = kind.label();
        let code = if let NoteKind::Refused(code) = kind { format!(" ({code})") } else { String::new() };
        page.field(label, &format!("{}{code}: {}", describe_pods(pods, plan.pods.len()), text::sanitize(message)));
    }
}

/// The dry run's rejections, capacity warnings, and the workload's errors and warnings.
fn workload_notes(view: &PlanView<'_>, wide: bool, page: &mut Page) {
    let PlanView { spec, preflight, .. } = view;
    let rejections = preflight.dry_run_rejections();
    let rejections =
        rejections.map(|(dry_run, reason)| format!("pod {}{}: {reason}", dry_run.pod, and_more(dry_run.pods.len())));
    page.messages("server", rejections);
    page.messages("too large", preflight.too_large_warning(spec));
    let shortages =
        preflight.further_shortages().into_iter().map(|shortage| format!("{shortage}: the rest would be Deferred"));
    page.messages("too full", shortages.chain(view.company.shared_shortages.iter().cloned()));
    let mut errors = Vec::from_iter(preflight.safety.branch_refusal.clone().filter(|_| !view.company.has_review));
    errors.extend(preflight.conflict_errors(spec));
    errors.extend(preflight.safety.errors(&preflight.record, spec));
    errors.extend(preflight.analysis_check.as_ref().err().cloned());
    errors.extend(preflight.capacity_errors(spec));
    page.messages("blocked", &errors);
    page.hints("remedy", errors.iter().flat_map(hazard_remedies));
    page.messages("note", preflight.side_effect_warnings(spec));
    let may_lack_room = preflight.has_full_node() && !view.company.is_blocked();
    page.messages("rollback", preflight.rollback_warning().filter(|_| wide || may_lack_room));
}

fn hazard_remedies(error: &PreflightError) -> Vec<Hint> {
    if let PreflightError::Hazard { workload, refusal } = error { refusal.hints(workload) } else { Vec::new() }
}

/// `all 11 pods`, or `2 pods, web-1 and …`.
fn describe_pods(pods: &[&str], total: usize) -> String {
    if pods.len() == total && total > 1 {
        return format!("all {total} pods");
    }
    format!("{}, {}", text::plural(pods.len(), "pod"), text::list(pods.iter().copied(), MAX_NAMED_PODS))
}

/// The complete plan, without grouping or truncation.
pub(crate) fn json<'a>(view: &PlanView<'a>) -> Document<'a> {
    let plan = &view.preflight.plan;
    let eligible = plan.eligible().count();
    let rejections = view.preflight.dry_run_rejections().map(|(dry_run, reason)| {
        json!({"pod": dry_run.pod, "pods": dry_run.pods.len(), "code": reason.code(), "message": reason.to_string()})
    });
    let revision = view.spec.revision();
    let fields = json!({
        "kind": "Plan",
        "outcome": view.company.outcome.label(),
        "context": view.context,
        "workload": view.preflight.workload.reference,
        "revision": revision,
        "target": view.spec.recommendation.containers(),
        "policy": view.preflight.policy(view.spec).for_record(),
        "steps": plan.steps.iter().map(|step| json!({"share": step.share, "pods": step.pods})).collect::<Vec<_>>(),
        "oneWay": plan.irreversible_changes().into_iter().map(with_message).collect::<Vec<_>>(),
        "denied": view.preflight.record.denial(&revision),
        "serverRefused": rejections.collect::<Vec<_>>(),
        "tooLarge": view.preflight.too_large_warning(view.spec).into_iter().collect::<Vec<_>>(),
        "tooFull": view.preflight.shortages().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "tooFullTogether": view.company.shared_shortages,
        "objections": view.preflight.errors(view.spec).into_iter().map(|error| error.to_string()).collect::<Vec<_>>(),
        "notes": view.preflight.side_effect_warnings(view.spec),
        "history": view.preflight.usage_history,
        "usage": view.preflight.usage_at_cuts(view.spec.recommendation.containers()),
        "owner": operator_owner::operator_owner(&view.preflight.workload),
        "runtimes": view.preflight.heap_checks.iter().map(runtime_json).collect::<Vec<_>>(),
        "wayBack": view.preflight.rollback_warning(),
        "counts": {
            "pods": plan.pods.len(),
            "eligible": eligible,
            "toChange": plan.to_resize_count(),
            "atTarget": plan.at_target(),
            "waiting": plan.pending(),
            "inNoStep": plan.unselected(),
            "refused": plan.pods.len() - eligible,
        },
    });
    Document::with_pods(fields, &plan.pods, pod_json)
}

fn pod_json(pod: &PodPlan) -> Value {
    let mut out = json!({
        "name": pod.name,
        "uid": pod.uid,
        "node": pod.node,
        "step": pod.step,
        "before": pod.before,
        "oneWay": pod.irreversible.iter().map(with_message).collect::<Vec<_>>(),
    });
    if let Some(pod_level) = &pod.pod_level {
        out["podResources"] = json!(pod_level);
    }
    match &pod.eligibility {
        Ok(eligible) => {
            out["verdict"] = match (eligible.at_target, eligible.is_pending) {
                (_, true) => "waits",
                (true, false) => "atTarget",
                (false, false) => "resize",
            }
            .into();
            out["changes"] = json!(eligible.changes);
            out["restarts"] = json!(eligible.restarts);
            out["concerns"] = eligible.warnings.iter().map(with_message).collect();
        }
        Err(refusal) => {
            out["verdict"] = "refused".into();
            out["refusal"] = with_message(refusal);
        }
    }
    out
}

fn runtime_json(heap_check: &runtime::HeapCheck) -> Value {
    let mut value = json!(heap_check);
    value["verdict"] = json!(heap_check.verdict());
    value
}

/// The item as JSON, with its `Display` text in an additional `message` field.
fn with_message(item: &(impl Serialize + Display)) -> Value {
    let mut value = json!(item);
    value["message"] = item.to_string().into();
    value
}

#[cfg(test)]
mod tests;
