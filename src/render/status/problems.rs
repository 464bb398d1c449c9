//! The workloads in trouble, each with its cause, for a screen that the whole list does not fit.

use super::overview::{Overview, label};
use crate::core::model::resources::ResourceKey;
use crate::core::status::overview::WorkloadOverview;
use crate::core::status::trouble::{Trouble, TroubleKind};
use crate::render::term::table::{Column, Spare, Table};
use crate::render::term::text::plural;

const COLUMNS: &[Column] = &[
    Column::non_empty("CONTEXT"),
    Column::non_empty("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("READY"),
    Column::new("PROBLEM"),
];

impl Overview {
    pub(crate) fn in_trouble(&self) -> impl Iterator<Item = &WorkloadOverview> {
        self.rows.iter().filter(|row| row.is_in_trouble())
    }

    pub(crate) fn problems(&self, all_namespaces: bool, line_width: usize) -> String {
        let mut table = Table::new(COLUMNS, false);
        for row in self.in_trouble() {
            table.row([
                row.context.as_deref().unwrap_or("-").to_owned(),
                if all_namespaces { row.workload.namespace.clone() } else { "-".to_owned() },
                row.workload.to_string(),
                format!("{}/{}", row.ready, row.replicas),
                problem(row),
            ]);
        }
        table.fit(line_width, Spare { columns: &["READY"], prose: &["PROBLEM"] });
        table.to_string()
    }
}

fn problem(row: &WorkloadOverview) -> String {
    let worst = row.troubles.first().filter(|trouble| trouble.kind.is_failure() || row.symptom.is_none());
    worst.map_or_else(|| format!("{} after a decrease", row.symptom.unwrap_or_default()), with_cause)
}

fn with_cause(Trouble { kind, cause, is_in_init_container, .. }: &Trouble) -> String {
    let label = label(kind);
    let limit = kind.reached_limit().map(|limit| limit.slot.key.display(limit.amount));
    let failed_probe = cause.probe.map(|probe| format!("{} probe fails", probe.name()));
    let restarts = cause.restarts.map(|count| plural(count as usize, "restart"));
    let detail = failed_probe.or_else(|| cause.message.clone()).or(restarts);

    let text = match (kind, limit, detail) {
        (TroubleKind::Throttled { percent, .. }, Some(limit), _) => format!("throttled {percent}% at {limit}"),
        (TroubleKind::CpuAtLimit { .. }, Some(limit), _) => format!("at its CPU limit of {limit}"),
        (_, Some(limit), _) => format!("{label} at {limit}"),
        (TroubleKind::MemoryNearLimit { limit, .. }, ..) => {
            format!("near its memory limit of {}", ResourceKey::LimitsMemory.display(*limit))
        }
        (TroubleKind::Unschedulable { reason }, ..) => format!("{label}: {}", after(reason, "available: ")),
        // The kubelet's message says more than its reason.
        (TroubleKind::NotRunning { .. }, _, Some(detail)) if detail.starts_with("Error: ") => {
            after(&detail, "Error: ").to_owned()
        }
        (_, _, Some(detail)) => format!("{label}: {}", after(&detail, "is forbidden: ")),
        (_, None, None) => label.to_owned(),
    };
    if *is_in_init_container { format!("init container {text}") } else { text }
}

/// Kubernetes puts the cause at the end of its messages.
fn after<'a>(message: &'a str, preamble: &str) -> &'a str {
    message.split_once(preamble).map_or(message, |(_, cause)| cause)
}
