//! API request counts of a rollout: overhead beyond patches, during a pause, and under throttling.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::audit::{AuditEvent, Mark};
use crate::environment::{Workloads, per, run};
use crate::print_line;

/// Prints kapr's requests: patches, per-workload requests and shared ones.
pub fn tell(shop: &Workloads<'_>, events: &[AuditEvent]) -> Result<()> {
    let (patches, others): (Vec<_>, Vec<_>) =
        events.iter().filter(|one| one.is_of_kapr()).partition(|one| one.is_resize());
    let (own, shared): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|one| one.object_ref.name.contains("web-") || one.uri.contains("%3Dweb-"));
    print_line(&format!("  patches for each pod: {:.3}", per(patches.len(), shop.pods.len())?))?;
    print_line(&format!("  for each workload: {:.1} ({})", per(own.len(), shop.workloads)?, by_kind(&own)))?;
    print_line(&format!("  for all together: {} ({})", shared.len(), by_kind(&shared)))
}

fn by_kind(events: &[&AuditEvent]) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for one in events {
        let what = if one.object_ref.resource.is_empty() { &one.uri } else { &one.object_ref.resource };
        *counts.entry((what, &one.verb)).or_default() += 1;
    }
    counts.iter().map(|((what, verb), count)| format!("{count} {verb} {what}")).collect::<Vec<_>>().join(", ")
}

/// All workloads at once, with a pause of a minute.
pub async fn pause(shop: &Workloads<'_>) -> Result<()> {
    let mark = Mark::now(shop.env)?;
    run(shop.change("rollout", &shop.more_cpu())?.args(["--pause", "1m", "--parallel", &shop.workloads.to_string()]))?;
    shop.settle().await?;
    print_line(&format!("{} workloads that pause for a minute", shop.workloads))?;
    tell(shop, &mark.since()?)
}

/// Runs as a user whom API Priority and Fairness limits to a few concurrent requests and no queue.
pub async fn limited(shop: &Workloads<'_>) -> Result<()> {
    const NAME: &str = "kapr-bench";
    const FLOWS: &str = "flowcontrol.apiserver.k8s.io/v1";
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
        (FLOWS, "PriorityLevelConfiguration", level),
        (FLOWS, "FlowSchema", flow),
    ] {
        (object["apiVersion"], object["kind"], object["metadata"]) =
            (version.into(), kind.into(), json!({"name": NAME}));
        shop.env.bare.apply(&format!("/apis/{version}/{}s/{NAME}", kind.to_lowercase()), &object).await?;
    }
    run(Command::new("kubectl").args(["wait", "flowschema", NAME, "--for=condition=Dangling=False"]))?;
    let mark = Mark::now(shop.env)?;
    let took = run(shop.change("rollout", &shop.more_cpu())?.args(["--as", NAME]))?;
    shop.settle().await?;
    let refused = mark.since()?.iter().filter(|one| one.is_of_kapr() && one.response_status.code == 429).count();
    ensure!(refused > 0, "the server throttled no request");
    print_line(&format!(
        "{} pods under priority and fairness: {took:.1?}, {refused} requests answered with 429",
        shop.pods.len()
    ))
}
