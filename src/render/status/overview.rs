//! The list of all workloads: its table, the summary that ends the output, and JSON.

use serde_json::{Value, json};

use crate::core::model::current_usage::display_used;
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::command;
use crate::core::model::workload::WorkloadKind;
use crate::core::status::overview::{PodAmounts, ResourceOverview, UsageTotal, WorkloadOverview};
use crate::core::status::trouble::TroubleKind;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::page::Page;
use crate::render::term::table::{Column, Table, TruncateAt};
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
}

const fn columns(cpu: &'static str, memory: &'static str) -> [Column; 7] {
    [
        Column::non_empty("CONTEXT"),
        Column::non_empty("NAMESPACE"),
        Column::new("WORKLOAD"),
        Column::new("READY"),
        Column::new(cpu),
        Column::new(memory),
        Column::new("FINDING"),
    ]
}

const WITH_USAGE: &[Column] = &columns("CPU USED/REQUEST", "MEMORY USED/REQUEST/LIMIT");
const WITHOUT_USAGE: &[Column] = &columns("CPU REQUEST", "MEMORY REQUEST/LIMIT");
const NARROW: &[Column] = &columns("CPU", "MEMORY");

/// CONTEXT, NAMESPACE, WORKLOAD, FINDING.
const TRUNCATION_ORDER: [(usize, TruncateAt); 4] =
    [(0, TruncateAt::Middle), (1, TruncateAt::Middle), (2, TruncateAt::Middle), (6, TruncateAt::End)];

const MAX_NAMES: usize = 2;

fn label(kind: &TroubleKind) -> &str {
    match kind {
        TroubleKind::OomKilled { .. } => "OOMKilled",
        TroubleKind::Unschedulable { .. } => "Unschedulable",
        TroubleKind::CpuAtLimit { .. } => "CPU limit",
        TroubleKind::NotRunning { reason, .. } => reason,
        TroubleKind::Evicted => "Evicted",
        TroubleKind::NotReady => "not ready",
        TroubleKind::NoPods => "no pods",
        TroubleKind::MemoryNearLimit { .. } => "memory high",
        TroubleKind::NoRequests { .. } => "no requests",
    }
}

fn amounts_cell(key: ResourceKey, PodAmounts { used, request, limit }: PodAmounts, has_usage: bool) -> String {
    let used = has_usage.then(|| used.map(|used| display_used(key, used)));
    let request = Some(request.map(|amount| key.display(amount)));
    let limit = (!key.is_cpu()).then(|| limit.map(|amount| key.display(amount)));
    let parts = [used, request, limit].into_iter().flatten().map(|part| part.unwrap_or_else(|| "-".to_owned()));
    parts.collect::<Vec<_>>().join("/")
}

impl Overview {
    pub(crate) fn add(&mut self, other: Self) {
        self.rows.extend(other.rows);
        self.rows.sort_by(WorkloadOverview::compare);
        self.notes.extend(other.notes);
        self.other_pods += other.other_pods;
        self.others_in_trouble.extend(other.others_in_trouble);
    }

    fn has_usage(&self) -> bool {
        self.rows.iter().any(|row| row.cpu.total.used.or(row.memory.total.used).is_some())
    }

    /// If it is too wide, it gets short headers and kinds before any name is cut.
    pub(crate) fn table(&self, all_namespaces: bool, wide: bool, line_width: usize) -> String {
        if self.rows.is_empty() {
            return String::new();
        }

        let mut page = Page::new(if wide { usize::MAX } else { line_width });
        let headers = if self.has_usage() { WITH_USAGE } else { WITHOUT_USAGE };
        let full = self.table_with(headers, WorkloadKind::singular, all_namespaces, wide);
        if full.width() <= page.line_width() {
            page.table(&full);
            return page.into_text();
        }

        let mut narrow = self.table_with(NARROW, WorkloadKind::singular, all_namespaces, wide);
        if narrow.width() > line_width {
            narrow = self.table_with(NARROW, WorkloadKind::short, all_namespaces, wide);
        }
        narrow.fit(line_width, &TRUNCATION_ORDER);
        page.table(&narrow);
        let used = if self.has_usage() { "used/" } else { "" };
        page.line(&format!("CPU is {used}request, and MEMORY is {used}request/limit"));
        page.into_text()
    }

    fn table_with(
        &self,
        headers: &'static [Column],
        kind: fn(WorkloadKind) -> &'static str,
        all_namespaces: bool,
        wide: bool,
    ) -> Table {
        let has_usage = self.has_usage();
        let mut table = Table::new(headers, wide);
        for row in &self.rows {
            let mut labels = row.troubles.iter().map(|trouble| label(&trouble.kind)).collect::<Vec<_>>();
            labels.dedup();
            labels.truncate(if wide { usize::MAX } else { 1 });
            table.row([
                row.context.as_deref().unwrap_or("-").to_owned(),
                if all_namespaces { row.workload.namespace.clone() } else { "-".to_owned() },
                format!("{}/{}", kind(row.workload.kind), row.workload.name),
                format!("{}/{}", row.ready, row.replicas),
                amounts_cell(ResourceKey::RequestsCpu, row.cpu.busiest, has_usage),
                amounts_cell(ResourceKey::RequestsMemory, row.memory.busiest, has_usage),
                // An empty cell would show `<none>`.
                if labels.is_empty() { " ".to_owned() } else { labels.join(", ") },
            ]);
        }
        table
    }

    /// `next` is the workload to look at first.
    pub(crate) fn summary(
        &self,
        next: Option<&WorkloadOverview>,
        flags: &ConnectionFlags,
        line_width: usize,
    ) -> String {
        let mut page = Page::new(line_width).with_flags(&flags.for_member(next.and_then(|row| row.context.as_deref())));
        for note in &self.notes {
            page.line(&text::sanitize(note));
        }

        let in_trouble = self.rows.iter().filter(|row| row.is_in_trouble()).count();
        let mut lines = vec![format!("{}, {in_trouble} in trouble", text::plural(self.rows.len(), "workload"))];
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
        page.hints("next", next.map(|row| command("status", &row.workload)));
        page.into_text()
    }

    /// Adds its fields beside `items`.
    pub(crate) fn add_to_json(&self, list: &mut Value) {
        list["workloads"] = self.rows.iter().map(row_json).collect();
        list["otherPods"] = json!({"count": self.other_pods, "inTrouble": self.others_in_trouble});
        list["notes"] = json!(self.notes);
    }
}

fn total_text(key: ResourceKey, total: UsageTotal) -> String {
    let requested = format!("{} requested", key.display(total.requested));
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
        "ready": row.ready,
        "replicas": row.replicas,
        "cpu": amounts_json(ResourceKey::RequestsCpu, &row.cpu),
        "memory": amounts_json(ResourceKey::RequestsMemory, &row.memory),
        "findings": row.troubles,
    })
}

fn amounts_json(key: ResourceKey, ResourceOverview { busiest, .. }: &ResourceOverview) -> Value {
    let [used, request, limit] = [busiest.used, busiest.request, busiest.limit].map(|amount| Some(key.exact(amount?)));
    json!({"used": used, "request": request, "limit": limit})
}
