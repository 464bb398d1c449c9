//! API request counts of a rollout: overhead beyond patches, during a pause, and under throttling.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::audit::{AuditCursor, AuditEvent};
use crate::environment::{Workloads, ratio, run};
use crate::print_line;

/// Prints kapr's requests: patches, per-workload requests and shared ones.
pub fn print_counts(fleet: &Workloads<'_>, events: &[AuditEvent]) -> Result<()> {
    let (patches, others): (Vec<_>, Vec<_>) =
        events.iter().filter(|event| event.is_from_kapr()).partition(|event| event.is_resize());
    // A request for one workload names it in the object or in a selector, where `=` is encoded as `%3D`.
    let (per_workload, shared): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|event| event.object_ref.name.contains("web-") || event.uri.contains("%3Dweb-"));
    print_line(&format!("  patches for each pod: {:.3}", ratio(patches.len(), fleet.pods.len())?))?;
    print_line(&format!(
        "  for each workload: {:.1} ({})",
        ratio(per_workload.len(), fleet.deployment_count)?,
        counts_by_request(&per_workload)
    ))?;
    print_line(&format!("  for all together: {} ({})", shared.len(), counts_by_request(&shared)))
}

fn counts_by_request(events: &[&AuditEvent]) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for event in events {
        let resource = if event.object_ref.resource.is_empty() { &event.uri } else { &event.object_ref.resource };
        *counts.entry((resource, &event.verb)).or_default() += 1;
    }
    counts.iter().map(|((resource, verb), count)| format!("{count} {verb} {resource}")).collect::<Vec<_>>().join(", ")
}

/// Counts the requests of a rollout of all workloads at once, with a one-minute pause.
pub async fn measure_pause(fleet: &Workloads<'_>) -> Result<()> {
    let cursor = AuditCursor::now(fleet.env)?;
    run(fleet.set_cpu("rollout", &fleet.more_cpu())?.args([
        "--pause",
        "1m",
        "--parallel",
        &fleet.deployment_count.to_string(),
    ]))?;
    fleet.settle().await?;
    print_line(&format!("{} workloads that pause for a minute", fleet.deployment_count))?;
    print_counts(fleet, &cursor.read_events()?)
}

/// Runs as a user whom API Priority and Fairness limits to a few concurrent requests and no queue.
pub async fn measure_throttled(fleet: &Workloads<'_>) -> Result<()> {
    const NAME: &str = "kapr-bench";
    const FLOW_CONTROL_API: &str = "flowcontrol.apiserver.k8s.io/v1";
    let level = json!({"spec": {"type": "Limited", "limited": {
        "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"},
    }}});
    let flow = json!({"spec": {"priorityLevelConfiguration": {"name": NAME}, "matchingPrecedence": 500, "rules": [{
        "subjects": [{"kind": "User", "user": {"name": NAME}}],
        "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true}],
    }]}});
    let binding = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": NAME}],
    });
    for (version, kind, mut object) in [
        ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", binding),
        (FLOW_CONTROL_API, "PriorityLevelConfiguration", level),
        (FLOW_CONTROL_API, "FlowSchema", flow),
    ] {
        (object["apiVersion"], object["kind"], object["metadata"]) =
            (version.into(), kind.into(), json!({"name": NAME}));
        fleet.env.bare.apply(&format!("/apis/{version}/{}s/{NAME}", kind.to_lowercase()), &object).await?;
    }
    run(Command::new("kubectl").args(["wait", "flowschema", NAME, "--for=condition=Dangling=False"]))?;
    let cursor = AuditCursor::now(fleet.env)?;
    let took = run(fleet.set_cpu("rollout", &fleet.more_cpu())?.args(["--as", NAME]))?;
    fleet.settle().await?;
    let throttled =
        cursor.read_events()?.iter().filter(|event| event.is_from_kapr() && event.response_status.code == 429).count();
    ensure!(throttled > 0, "the server throttled no request");
    print_line(&format!(
        "{} pods under priority and fairness: {took:.1?}, {throttled} requests answered with 429",
        fleet.pods.len()
    ))
}
