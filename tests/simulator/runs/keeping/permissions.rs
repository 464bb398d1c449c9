//! Permissions revoked during a run, and admission webhooks that deny its writes or are unavailable. The run must name
//! the cause. Also checks that docs/rbac.yaml covers every request.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, LoggedRequest, StatusError};
use rstest::rstest;
use serde_json::{Value, json};

use super::{
    REFUSED, RESUME, ROLLBACK, VALIDATED, assert_suggests, entries, has_active_run, has_raised_pod, intercept,
    is_resize, revoke_after_preflight, roll_out, two_pods,
};
use crate::command_line::{items, text};
use crate::runs::{ROLLOUT, VALUES};
use crate::world::process::Process;
use crate::world::{Ended, Shop, World};

const LEASE_GROUP: &str = "coordination.k8s.io";
const WEBHOOK_DENIAL: &str = "admission webhook \"team.example.com\" denied the request: label team is required";

/// Starts a rollout, and lets it run until it has resized its first pod.
async fn begin_rollout(shop: &Shop, pause: &str) -> Process {
    let line = "rollout deployment/web --yes -o json --requests cpu=150m --steps 1,100% --min-ready 2s";
    let mut rollout = shop.spawn(&format!("{line} --pause {pause}"));
    rollout.during(shop.until("a pod is resized", has_raised_pod)).await;
    rollout
}

#[track_caller]
fn assert_refused(ended: Ended, phrases: &[&str]) {
    let output = ended.exits_with(REFUSED);
    let result = output.result();
    assert_eq!(result["outcome"], "Refused");
    assert!(phrases.iter().all(|phrase| text(&result["message"]).contains(phrase)), "{result:#}");
    assert_suggests(&output, "kapr resume");
}

async fn assert_resumes_once_allowed(shop: &Shop) {
    shop.sandbox.deny(Vec::new());
    shop.sandbox.intercept(None);
    assert!(has_active_run(shop).await);
    assert_eq!(entries(shop, "denied"), [] as [Value; 0]);

    assert_eq!(shop.kapr(RESUME).await.succeeds().result()["outcome"], VALIDATED);
    shop.assert_all_at("web", "requests.cpu=150m");
    assert!(shop.leases_are_free());
}

#[rstest]
#[case::resize(&["patch"], "", "pods/resize")]
#[case::record(&["patch"], "", "configmaps")]
#[case::reading_the_record(&["get"], "", "configmaps")]
#[case::lease(&["patch", "update"], LEASE_GROUP, "leases")]
#[case::watch(&["list", "watch"], "", "pods")]
#[case::workload(&["get"], "apps", "deployments")]
#[case::owners(&["list"], "apps", "replicasets")]
#[case::everything(&["*"], "*", "*/*")]
#[tokio::test(start_paused = true)]
#[ignore = "slow: repeats a run for each permission"]
async fn a_revoked_permission_stops_the_run_resumably(#[case] verbs: &[&str], #[case] group: &str, #[case] path: &str) {
    let shop = two_pods().await;
    let rollout = begin_rollout(&shop, "6m").await;

    let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
    shop.sandbox.deny(verbs.iter().map(|verb| DenyRule::new(verb, group, resource, subresource)).collect());
    // Ends the open watch, because permissions are checked only when a watch starts.
    shop.sandbox.compact();
    assert_refused(rollout.end().await, &["\"sandbox\" cannot", path.trim_matches(['*', '/'])]);

    let recorded = entries(&shop, "taken").iter().map(|entry| items(&entry["pods"]).len()).sum();
    let changed = shop.pod_values("web").iter().filter(|values| *values != VALUES).count();
    assert!((1..=recorded).contains(&changed), "{changed} pods were changed, and {recorded} recorded");
    assert_resumes_once_allowed(&shop).await;
}

#[tokio::test(start_paused = true)]
async fn a_revoked_permission_stops_a_rollback_resumably() {
    let shop = two_pods().await;
    roll_out(&shop, "--requests cpu=150m").await;

    assert_refused(revoke_after_preflight(&shop, ROLLBACK, DenyRule::new("patch", "", "pods", "resize")).await, &[]);
    shop.assert_all_at("web", "requests.cpu=150m");

    shop.sandbox.deny(Vec::new());
    assert_eq!(shop.kapr(RESUME).await.succeeds().result()["outcome"], "RolledBack");
    shop.assert_all_at("web", "requests.cpu=100m");
}

#[tokio::test(start_paused = true)]
async fn no_pod_is_restarted_if_pdbs_cannot_be_read() {
    let restarts = json!({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]});
    let shop = World::new().deployment("web", 2, VALUES).with_container(&restarts).start().await;

    let rule = DenyRule::new("list", "policy", "poddisruptionbudgets", "");
    let ended = revoke_after_preflight(&shop, &format!("{ROLLOUT} --requests cpu=150m"), rule).await;
    assert_refused(ended, &["would restart", "poddisruptionbudgets"]);
    shop.assert_all_at("web", "requests.cpu=100m");
    assert_resumes_once_allowed(&shop).await;
}

/// What RBAC decides on.
#[derive(Debug)]
struct Access {
    verb: &'static str,
    group: String,
    /// With its subresource.
    resource: String,
}

/// `None` for what every authenticated user may do: discovery and self-reviews.
fn access_of(request: &LoggedRequest) -> Option<Access> {
    let parts = request.path.split('/').skip(1).collect::<Vec<_>>();
    let (group, path) = match &parts[..] {
        ["api", _, path @ ..] => ("", path),
        ["apis", group, _, path @ ..] => (*group, path),
        _ => return None,
    };
    let path = if path.len() > 2 && path[0] == "namespaces" { &path[2..] } else { path };
    let plural = path.first().filter(|plural| !plural.ends_with("reviews"))?;

    let verb = match request.method.as_str() {
        "GET" if request.is_watch() => "watch",
        "GET" if path.len() == 1 => "list",
        "GET" => "get",
        "POST" => "create",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" => "delete",
        other => panic!("{other}"),
    };
    let resource = path.get(2).map_or_else(|| (*plural).to_owned(), |subresource| format!("{plural}/{subresource}"));
    Some(Access { verb, group: group.to_owned(), resource })
}

fn grants(role: &Value, access: &Access) -> bool {
    items(&role["rules"]).iter().any(|rule| {
        items(&rule["verbs"]).contains(&json!(access.verb))
            && items(&rule["apiGroups"]).contains(&json!(access.group))
            && items(&rule["resources"]).contains(&json!(access.resource))
    })
}

#[tokio::test(start_paused = true)]
async fn rbac_yaml_covers_every_request() {
    let shop = two_pods().await;
    roll_out(&shop, "--requests cpu=150m").await;
    shop.kapr(ROLLBACK).await.succeeds();

    let roles: Vec<Value> = serde_saphyr::from_multiple(include_str!("../../../../docs/rbac.yaml")).unwrap();
    for request in shop.requests() {
        let Some(access) = access_of(&request) else { continue };
        // A rollback asks admission about lower values only if the user may also adopt them.
        let asks_admission = request.query.contains("dryRun") && access.resource != "pods/resize";
        let name = if !request.path.contains("/namespaces/shop") {
            "kapr-cluster"
        } else if asks_admission {
            "kapr-adopt"
        } else {
            "kapr-rollout"
        };
        let role = roles.iter().find(|role| role["metadata"]["name"] == name).unwrap();
        assert!(grants(role, &access), "{name} lacks {access:?} for {}?{}", request.path, request.query);
    }
}

/// A webhook installed during a run. As with real webhooks, its denials have no `reason`.
#[rstest]
#[case::record("/configmaps/kapr-deployment-web")]
#[case::lease("/leases/kapr-deployment-web")]
#[tokio::test(start_paused = true)]
async fn a_denied_record_or_lease_write_stops_the_run_resumably(
    #[case] object: &'static str,
    #[values(400, 409, 500)] code: u16,
) {
    let shop = two_pods().await;
    let rollout = begin_rollout(&shop, "1m").await;

    intercept(&shop.sandbox, move |request| {
        let is_denied = request.is_write() && request.path.ends_with(object);
        if is_denied { Fault::Error(StatusError::new(code, "", WEBHOOK_DENIAL)) } else { Fault::None }
    });
    assert_refused(rollout.end().await, &[WEBHOOK_DENIAL]);
    assert_resumes_once_allowed(&shop).await;
}

/// A webhook is briefly unavailable, as during its own update. The run waits and names it.
#[tokio::test(start_paused = true)]
async fn the_run_waits_for_an_unavailable_webhook() {
    let shop = two_pods().await;
    let mut rollout = begin_rollout(&shop, "5s").await;

    let message = "Internal error occurred: failed calling webhook \"team.example.com\": connection refused";
    intercept(&shop.sandbox, move |request| {
        if request.is_write() { Fault::Error(StatusError::new(500, "InternalError", message)) } else { Fault::None }
    });
    rollout.run_for(Duration::from_secs(40)).await;
    shop.sandbox.intercept(None);

    let output = rollout.end().await.succeeds();
    assert_eq!(output.result()["outcome"], VALIDATED);
    assert!(
        output.events_of("Waiting").iter().any(|wait| wait.to_string().contains("team.example.com")),
        "{output:#?}"
    );
}

/// The webhook allows two resizes and denies all later ones, including those of the rollback. Its status code is 429,
/// which must not be mistaken for throttling.
#[tokio::test(start_paused = true)]
async fn denied_resizes_end_the_run_with_the_webhook_message() {
    let shop = World::new().deployment("web", 3, VALUES).start().await;
    let resizes = AtomicUsize::new(0);
    intercept(&shop.sandbox, move |request| {
        let is_denied = is_resize(request) && resizes.fetch_add(1, Ordering::Relaxed) >= 2;
        if is_denied { Fault::Error(StatusError::new(429, "", WEBHOOK_DENIAL)) } else { Fault::None }
    });

    let output = shop.kapr(&format!("{ROLLOUT} --requests cpu=150m")).await.output;
    let result = output.result();
    assert_eq!(result["outcome"], "RollbackIncomplete");
    assert!(text(&result["cause"]["message"]).contains(WEBHOOK_DENIAL), "{result:#}");
    assert_suggests(&output, "kapr rollback");

    let stuck = items(&result["pods"]).iter().filter(|pod| pod["state"] == "NotRestored").collect::<Vec<_>>();
    assert_eq!(stuck.len(), 2);
    assert!(stuck.iter().all(|pod| text(&pod["message"]).contains(WEBHOOK_DENIAL)), "{result:#}");
}
