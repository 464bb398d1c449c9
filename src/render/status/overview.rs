//! The list of all workloads: the summary that ends the output, and JSON.

use serde_json::{Value, json};

use crate::core::model::pod::current_usage::display_used;
use crate::core::model::pod::stalled_resize::Stall;
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::command;
use crate::core::status::overview::{ResourceOverview, SortBy, UsageTotal, WorkloadOverview};
use crate::core::status::trouble::TroubleKind;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::page::Page;
use crate::render::term::text;

/// The workloads of one or more clusters.
#[derive(Default)]
pub(crate) struct Overview {
    pub rows: Vec<WorkloadOverview>,
    /// Why usage or workloads are missing.
    pub notes: Vec<String>,
    /// The live or failed pods of no listed workload.
    pub other_pods: usize,
    /// Those of them with a finding, as `namespace/name`.
    pub others_in_trouble: Vec<String>,
    /// Throttling was not checked for every workload.
    pub lacks_throttling: bool,
    /// `--verify` could not ask Prometheus.
    pub has_failed_query: bool,
    /// `None` for trouble first, and then the largest unused requests.
    pub order: Option<SortBy>,
}

/// What the summary needs to know about the text above it.
pub(crate) struct Ending<'a> {
    /// Of what only `-o wide` lists.
    pub counts: Vec<String>,
    /// The rows in trouble may have left the screen.
    pub repeats_trouble: bool,
    pub all_namespaces: bool,
    /// The workload to look at first.
    pub next: Option<&'a WorkloadOverview>,
    pub next_flags: String,
}

const MAX_NAMES: usize = 2;
const MAX_REPEATED: usize = 8;

pub(super) fn label(kind: &TroubleKind) -> &str {
    match kind {
        TroubleKind::OomKilled { .. } => "OOMKilled",
        TroubleKind::Unschedulable { .. } => "Unschedulable",
        TroubleKind::CpuAtLimit { .. } => "CPU limit",
        TroubleKind::NotRunning { reason, .. } => reason,
        TroubleKind::Restarting { .. } => "restarting",
        TroubleKind::JobFailed { .. } => "Job failed",
        TroubleKind::MissingPods { .. } => "missing pods",
        TroubleKind::Throttled { .. } => "throttled",
        TroubleKind::HpaLacksRequest(_) => "HPA cannot scale",
        TroubleKind::HpaAtMaximum { .. } => "HPA at maximum",
        TroubleKind::ResizeStalled { state: Stall::Infeasible } => "resize Infeasible",
        TroubleKind::ResizeStalled { state: Stall::Deferred } => "resize Deferred",
        TroubleKind::ResizeStalled { state: Stall::Stuck } => "resize stuck",
        TroubleKind::WorkersOomKilled { .. } => "workers OOMKilled",
        TroubleKind::JobsReplaced => "Jobs replaced",
        TroubleKind::Evicted => "Evicted",
        TroubleKind::NotReady => "not ready",
        TroubleKind::NoPods => "no pods",
        TroubleKind::MemoryNearLimit { .. } => "memory high",
        TroubleKind::NoRequests { .. } => "no requests",
    }
}

/// The worst first. A symptom of a lowered value comes before what is no failure.
pub(super) fn labels(row: &WorkloadOverview) -> Vec<&str> {
    let mut labels = row.troubles.iter().map(|trouble| label(&trouble.kind)).collect::<Vec<_>>();
    let position = row.troubles.iter().take_while(|trouble| trouble.kind.is_failure()).count();
    labels.splice(position..position, row.symptom);
    labels.extend((!row.resized_by_hand.is_empty()).then_some("resized externally"));
    labels.dedup();
    labels
}

impl Overview {
    pub(crate) fn add(&mut self, other: Self) {
        self.rows.extend(other.rows);
        self.rows.sort_by(WorkloadOverview::compare);
        self.notes.extend(other.notes);
        self.other_pods += other.other_pods;
        self.others_in_trouble.extend(other.others_in_trouble);
        self.lacks_throttling |= other.lacks_throttling;
    }

    pub(crate) fn sort_by(&mut self, order: SortBy) {
        self.rows.sort_by(|one, other| one.compare_by(other, order));
        self.order = Some(order);
    }

    pub(crate) fn in_trouble(&self) -> impl Iterator<Item = &WorkloadOverview> {
        self.rows.iter().filter(|row| row.is_in_trouble())
    }

    pub(crate) fn summary(&self, ending: &Ending<'_>, flags: &ConnectionFlags, line_width: usize) -> String {
        let context = ending.next.and_then(|row| row.context.as_deref());
        let mut page = Page::new(line_width).with_flags(&flags.for_member(context));
        for note in &self.notes {
            page.line(&text::sanitize(note));
        }
        let counts = ending.counts.iter().map(|count| format!("{count}; -o wide lists all"));
        page.messages("not shown", counts);

        let in_trouble = self.in_trouble().collect::<Vec<_>>();
        let unchecked = if self.lacks_throttling { "; throttling was not checked" } else { "" };
        let workloads = text::plural(self.rows.len(), "workload");
        let mut lines = vec![format!("{workloads}, {} in trouble{unchecked}", in_trouble.len())];
        let cpu = self.rows.iter().map(|row| row.cpu.total).fold(UsageTotal::default(), UsageTotal::plus);
        let memory = self.rows.iter().map(|row| row.memory.total).fold(UsageTotal::default(), UsageTotal::plus);
        if !self.rows.is_empty() {
            lines.push(format!("CPU: {}", total_text(ResourceKey::RequestsCpu, cpu)));
            lines.push(format!("memory: {}", total_text(ResourceKey::RequestsMemory, memory)));
        }
        page.fields("total", &lines);

        let others = format!("{} of no listed workload", text::plural(self.other_pods, "pod"));
        let names = text::list(self.others_in_trouble.iter().map(String::as_str), MAX_NAMES);
        let others = if self.others_in_trouble.is_empty() { others } else { format!("{others}; in trouble: {names}") };
        page.messages("others", (self.other_pods > 0).then_some(others));
        if ending.repeats_trouble || self.order.is_some() {
            page.messages("trouble", trouble_lines(in_trouble, ending.all_namespaces));
        }
        page.hints("next", ending.next.map(|row| command("status", &row.workload).with_flags(&ending.next_flags)));
        page.into_text()
    }

    /// Adds its fields beside `items`.
    pub(crate) fn add_to_json(&self, list: &mut Value) {
        let rows = self.rows.iter().flat_map(|row| std::iter::once(row).chain(&row.jobs));
        list["workloads"] = rows.map(row_json).collect();
        list["otherPods"] = json!({"count": self.other_pods, "inTrouble": self.others_in_trouble});
        list["throttlingChecked"] = json!(!self.lacks_throttling);
        list["notes"] = json!(self.notes);
    }
}

/// The worst first.
fn trouble_lines(mut rows: Vec<&WorkloadOverview>, all_namespaces: bool) -> Vec<String> {
    rows.sort_by(|one, other| one.compare(other));
    let shown = rows.iter().take(MAX_REPEATED).map(|row| {
        let context = row.context.as_ref().map_or_else(String::new, |context| format!(" ({context})"));
        format!("{}{context}: {}", row.workload.label(all_namespaces), labels(row).join(", "))
    });
    let more = (rows.len() > MAX_REPEATED).then(|| format!("and {} more", rows.len() - MAX_REPEATED));
    shown.chain(more).collect()
}

fn total_text(key: ResourceKey, total: UsageTotal) -> String {
    let is_whole_cpu = key.is_cpu() && total.requested > 0 && total.requested.is_multiple_of(1000);
    let unit = if is_whole_cpu { " CPU" } else { "" };
    let requested = format!("{}{unit} requested", key.display(total.requested));
    match (total.used, total.unsampled_pods) {
        (None, _) => requested,
        (Some(used), 0) => format!("{} used, {requested}", display_used(key, used)),
        (Some(used), pods) => {
            format!("{} used, {requested} (no sample of {})", display_used(key, used), text::plural(pods, "pod"))
        }
    }
}

fn row_json(row: &WorkloadOverview) -> Value {
    json!({
        "context": row.context,
        "workload": row.workload,
        "cronJob": row.cron_job,
        "ready": row.ready,
        "replicas": row.replicas,
        "cpu": amounts_json(ResourceKey::RequestsCpu, &row.cpu),
        "memory": amounts_json(ResourceKey::RequestsMemory, &row.memory),
        "findings": row.troubles,
        "inTrouble": row.is_in_trouble(),
        "resizedByHand": row.resized_by_hand,
    })
}

fn amounts_json(key: ResourceKey, ResourceOverview { busiest, .. }: &ResourceOverview) -> Value {
    let [used, request, limit] = [busiest.used, busiest.request, busiest.limit].map(|amount| Some(key.exact(amount?)));
    json!({"used": used, "request": request, "limit": limit})
}
