//! `evict --dry-run`: each pod's responders and PDBs.

use serde_json::json;

use super::plan::NamespacePlan;
use crate::cli::args::rollout::DryRun;
use crate::cli::session::{Session, show};
use crate::cli::ui::progress;
use crate::cli::ui::streams::write_stderr;
use crate::cluster::eviction::permissions::permissions_to_evict;
use crate::cluster::rbac::missing_permissions;
use crate::cluster::resources::pdbs::PdbList;
use crate::cluster::{KubeLifecycle, WriteMode};
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::evictor::EvictResponse;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::order::{EVICTOR, Responder, activation_order};
use crate::core::eviction::requester::MIRROR_REFUSAL;
use crate::core::eviction::verdict::Movement;
use crate::core::model::suggestion::Hint;
use crate::error::CommandResult;
use crate::render::eviction::pod_name;
use crate::render::term::table::{Column, Spare, Table};

const COLUMNS: &[Column] = &[
    Column::new("POD"),
    Column::wide("NODE"),
    Column::non_empty("RESPONDERS"),
    Column::new("BUDGETS"),
    Column::non_empty("ANSWER"),
];

/// One pod of the plan.
struct Row {
    pod: TargetPod,
    /// Set if the command spans several.
    namespace: Option<String>,
    /// What happens in place of a plain eviction.
    exception: Option<String>,
    responders: Vec<Responder>,
    /// The PDBs that select the pod, or the error from listing them.
    budgets: Result<Vec<BudgetView>, String>,
    /// The result of the server dry run, if any.
    response: Option<EvictResponse>,
}

pub(super) async fn print_plan(
    session: &Session,
    lifecycle: &KubeLifecycle,
    plans: &[NamespacePlan],
    warnings: &[Hint],
    dry_run: DryRun,
) -> CommandResult {
    let mut rows = Vec::new();
    for plan in plans {
        let dry_run = permitted(session, plan, dry_run).await?;
        let read =
            progress::during(session.mode(), "planning", None, read_rows(session, lifecycle, plan, dry_run)).await;
        let namespace = (plans.len() > 1).then_some(&plan.namespace);
        rows.extend(read.into_iter().map(|row| Row { namespace: namespace.cloned(), ..row }));
    }

    let pods = || rows.iter().map(Row::json).collect::<Vec<_>>();
    let plan = || json!({"kind": "EvictionPlan", "warnings": warnings, "pods": pods()});
    let text = |wide, width| {
        if rows.is_empty() {
            write_stderr("no pod to evict\n");
            return String::new();
        }
        session.output.apply_no_headers(table(&rows, wide, width))
    };
    show(session, plan, text)
}

async fn permitted(session: &Session, plan: &NamespacePlan, dry_run: DryRun) -> CommandResult<DryRun> {
    // In request mode the cluster's evictor makes the call, so a denial for this user would predict nothing.
    if dry_run == DryRun::Server && plan.resolved.mode == Mode::Request {
        let (connection, needed) = (&session.connection, permissions_to_evict(Mode::Api));
        if let Some(missing) = missing_permissions(&connection.read, &plan.namespace, &needed).await?.first() {
            session.warn(&[format!("no server dry run: unlike the eviction, it needs permission to {missing}")]);
            return Ok(DryRun::Client);
        }
    }
    Ok(dry_run)
}

async fn read_rows(
    session: &Session,
    lifecycle: &KubeLifecycle,
    NamespacePlan { namespace, resolved, selected }: &NamespacePlan,
    dry_run: DryRun,
) -> Vec<Row> {
    let mode = resolved.mode;
    let pdbs = PdbList::list(&session.connection.read, namespace).await.map_err(|error| error.to_string());
    let mut rows = Vec::new();
    for target in &selected.targets {
        let Some(pod) = selected.pods.iter().find(|pod| pod.target == *target).cloned() else { continue };
        let responders = activation_order(if mode == Mode::Api { &[] } else { &pod.responders });
        let budgets = pdbs.as_ref().map(|pdbs| pdbs.covering(&pod.labels)).map_err(Clone::clone);
        let exception = match selected.movement(&pod) {
            Movement::Evicted(_) => None,
            Movement::ReplacedFirst => Some("replaced first".to_owned()),
            Movement::Stays(reason) => Some(format!("stays: {reason}")),
        };
        let response = match dry_run {
            DryRun::Server if exception.is_none() => Some(lifecycle.evict(namespace, target, WriteMode::DryRun).await),
            DryRun::None | DryRun::Client | DryRun::Server => None,
        };
        rows.push(Row { pod, namespace: None, exception, responders, budgets, response });
    }
    rows
}

fn table(rows: &[Row], wide: bool, width: usize) -> String {
    let mut table = Table::new(COLUMNS, wide);
    for row in rows {
        table.row(row.cells(wide));
    }
    table.fit(width, Spare { columns: &[], prose: &["ANSWER", "RESPONDERS", "BUDGETS"] });
    table.to_string()
}

impl Row {
    fn response_text(&self) -> String {
        match &self.response {
            None => self.exception.clone().unwrap_or_default(),
            Some(_) if self.pod.is_mirror => MIRROR_REFUSAL.to_owned(),
            Some(EvictResponse::Accepted) => "would be deleted".to_owned(),
            Some(EvictResponse::Gone) => "is gone".to_owned(),
            Some(EvictResponse::Retryable { message, .. } | EvictResponse::Denied { message }) => message.clone(),
        }
    }

    fn cells(&self, wide: bool) -> [String; 5] {
        // The evictor is every pod's last responder, so only `-o wide` lists it.
        let shown = self.responders.iter().map(|responder| &*responder.name).filter(|name| wide || *name != EVICTOR);
        let responders = or_dash(shown.collect::<Vec<_>>().join(", "));
        let node = self.pod.node.as_deref().unwrap_or_default().to_owned();
        let is_exhausted = self.budgets.iter().flatten().any(|budget| budget.allowed <= 0);
        let response = match &self.response {
            // The BUDGETS column already explains the rejection.
            Some(EvictResponse::Retryable { .. }) if is_exhausted && !wide => "blocked".to_owned(),
            // Short enough never to be truncated.
            Some(EvictResponse::Accepted) if !wide && !self.pod.is_mirror => "allowed".to_owned(),
            _ => or_dash(self.response_text()),
        };
        [pod_name(self.namespace.as_deref(), &self.pod.target.name), node, responders, self.budget_text(), response]
    }

    fn budget_text(&self) -> String {
        let describe = |budget: &BudgetView| {
            let BudgetView { name, healthy, needed, allowed, sync_error, .. } = budget;
            if !sync_error.is_empty() {
                return format!("{name}: {sync_error}");
            }
            format!("{name}: {allowed} allowed, {healthy} healthy of {needed} needed")
        };
        match &self.budgets {
            Ok(budgets) => budgets.iter().map(describe).collect::<Vec<_>>().join("; "),
            Err(message) => format!("not known: {message}"),
        }
    }

    fn json(&self) -> serde_json::Value {
        let mut row = json!({
                    "name": self.pod.target.name,
                    "uid": self.pod.target.uid,
                    "node": self.pod.node,
                    "responders": self.responders,
                    "budgets": self.budgets.as_ref().ok(),
                    "budgetsUnknown": self.budgets.as_ref().err(),
                    "answer": self.response.as_ref().map(|_| self.response_text()).or_else(|| self.exception.clone()),
        });
        if let Some(namespace) = &self.namespace {
            row["namespace"] = json!(namespace);
        }
        row
    }
}

/// The table hides a column that has only dashes.
fn or_dash(cell: String) -> String {
    if cell.is_empty() { "-".to_owned() } else { cell }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::core::model::pod::PodUid;
    use crate::core::model::pod::Target;

    fn row(
        name: &str,
        declared: &[Responder],
        budgets: Result<Vec<BudgetView>, String>,
        response: Option<EvictResponse>,
    ) -> Row {
        let pod = TargetPod {
            target: Target { name: name.into(), uid: PodUid::new(name) },
            version: "1".into(),
            node: Some("node-a".into()),
            direct_controller_uid: None,
            direct_controller: None,
            controller: None,
            job: None,
            index_failures: 0,
            empty_dirs: Vec::new(),
            unschedulable: None,
            labels: BTreeMap::new(),
            ready: true,
            ready_since: None,
            is_mirror: false,
            is_pending: false,
            terminated: None,
            deleting_at: None,
            has_finalizers: false,
            responders: declared.to_vec(),
            has_scheduling_group: false,
            resources: [].into(),
            boosted: Vec::new(),
            protections: Vec::new(),
            created_at: None,
            owners: Vec::new(),
            claims: Vec::new(),
            constraints: Box::default(),
            detachment: None,
        };
        Row { pod, namespace: None, exception: None, responders: activation_order(declared), budgets, response }
    }

    fn exhausted_budget() -> BudgetView {
        BudgetView { name: "web".to_owned(), healthy: 3, needed: 3, allowed: 0, expected: 3, ..BudgetView::default() }
    }

    #[test]
    fn a_mirror_pod_would_not_be_deleted() {
        let mut mirror = row("etcd-node-a", &[], Ok(Vec::new()), Some(EvictResponse::Accepted));
        mirror.pod.is_mirror = true;
        assert_eq!(mirror.json()["answer"], MIRROR_REFUSAL);
    }

    #[test]
    fn a_plan_fits_the_terminal_and_hides_empty_columns() {
        let names = ["web-7d4b9c6f5-abcde", "web-7d4b9c6f5-fghij"];
        let plain = names.map(|name| row(name, &[], Ok(vec![exhausted_budget()]), None));
        let message = "Cannot evict pod as it would violate the pod's disruption budget.".to_owned();
        let response = Some(EvictResponse::Retryable { message, retry_after: None });
        let responder = Responder { name: "a.example.com/move".into(), priority: 1000 };
        let with_response = [
            row(names[0], &[responder], Ok(vec![exhausted_budget()]), response),
            row(names[1], &[], Ok(Vec::new()), Some(EvictResponse::Accepted)),
        ];
        let unknown = [row(names[0], &[], Err("cannot list PodDisruptionBudgets: forbidden".to_owned()), None)];
        let shown = [
            table(&plain, false, 80),
            table(&with_response, false, 80),
            table(&with_response, true, 500),
            table(&unknown, false, 80),
        ];
        insta::assert_snapshot!(shown.join("\n"));
    }
}
