//! Runs that check their values or keep them: the analysis, the startup check, adoption and admission policies.

mod adopt;
mod adopt_failures;
mod analysis;
mod permissions;
mod persist;
mod startup;

use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{ClusterSnapshot, DenyRule, Fault, LoggedRequest, Phase, Sandbox};
use serde_json::{Value, json};

use super::{ROLLOUT, VALUES};
use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, STRATEGIC_MERGE};
use crate::world::process::{ACTOR_PREFIX, Output, Process};
use crate::world::{Ended, Shop, World, values_of};

const ONE_STEP: &str =
    "rollout deployment/web --yes -o json --steps 100% --pause 5s --min-ready 2s --resize-timeout 1m";
const ADOPT: &str = "adopt deployment/web --yes -o json";
const RESUME: &str = "resume deployment/web --yes -o json";
const ROLLBACK: &str = "rollback deployment/web --yes -o json";
const ABORT: &str = "abort deployment/web --yes -o json";

const VALIDATED: &str = "ValidatedWithoutPersistence";
const AWAITING: &str = "ValidatedAwaitingPersistence";

const ROLLED_BACK: u8 = 3;
const REFUSED: u8 = 7;
const INCONCLUSIVE: u8 = 11;

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/shop/deployments/web";
const ON_NEXT_CHANGE: &str = "--persist AdmissionOnNextPodTemplateChange";

/// The steps of [`ROLLOUT`] end at 1, 1 and 2 of these pods.
async fn two_pods() -> Shop {
    World::new().deployment("web", 2, VALUES).start().await
}

/// Returns the result of a rollout, which must succeed.
async fn roll_out(shop: &Shop, flags: &str) -> Value {
    shop.kapr(&format!("{ROLLOUT} {flags}")).await.succeeds().result()
}

/// The command must get as far as a result, whatever its exit code.
async fn run_to_any_result(shop: &Shop, line: &str) {
    shop.kapr(line).await.output.result();
}

/// Starts `adopt --hold`, and lets it run until it only waits for the deploy.
async fn hold(shop: &Shop, flags: &str) -> Process {
    let mut adopt = shop.spawn(&format!("{ADOPT} --hold {flags}"));
    adopt.during(shop.until("the workload is held", is_paused)).await;
    adopt.run_for(Duration::from_secs(5)).await;
    adopt
}

/// Adopts with a deploy command that does nothing but call `effect` and fail.
async fn fail_deploy_with(shop: &Shop, effect: impl Fn() + Send + Sync + 'static) -> Ended {
    let mut launch = shop.launch();
    launch.program = Some(Arc::new(move || {
        effect();
        Box::pin(async { false })
    }));
    launch.spawn(&format!("{ADOPT} -- ./deploy")).end().await
}

/// A patch of the first container in the template.
fn container_patch(mut fields: Value) -> Value {
    fields["name"] = "app".into();
    json!({"spec": {"template": {"spec": {"containers": [fields]}}}})
}

/// A deploy of another image, from a manifest that still requests 100m.
fn new_image(image: &str) -> Value {
    container_patch(json!({"image": image, "resources": {"requests": {"cpu": "100m"}}}))
}

/// The CPU request that such a deploy would leave in the template.
async fn cpu_after_next_deploy(shop: &Shop) -> String {
    let url = format!("{DEPLOYMENT}?dryRun=All");
    let deployed = shop.sandbox.request("PATCH", &url, STRATEGIC_MERGE, new_image("next").to_string().into()).await;
    cpu_in_template(&deployed.unwrap())
}

fn cpu_in_template(workload: &Value) -> String {
    text(&workload["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"]).to_owned()
}

async fn scale(shop: &Shop, replicas: usize) {
    shop.patch_object("deployments/web", &json!({"spec": {"replicas": replicas}})).await;
}

fn is_paused(view: &ClusterSnapshot) -> bool {
    view.get("deployments", NAMESPACE, "web").unwrap()["spec"]["paused"] == true
}

/// Whether the spec of a pod requests 150m.
fn has_raised_pod(view: &ClusterSnapshot) -> bool {
    view.list("pods", NAMESPACE).into_iter().any(|pod| values_of(pod).contains("requests.cpu=150m"))
}

fn is_resize(request: &LoggedRequest) -> bool {
    request.is_write() && request.path.ends_with("/resize") && !request.query.contains("dryRun")
}

/// Lets `fault` decide about each request of kapr before the server handles it.
fn intercept(sandbox: &Sandbox, fault: impl Fn(&LoggedRequest) -> Fault + Send + Sync + 'static) {
    sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_due = phase == Phase::Before && request.user_agent.starts_with(ACTOR_PREFIX);
        if is_due { fault(request) } else { Fault::None }
    })));
}

/// Runs a command that loses a permission as it takes its lease, which is after preflight has checked it.
async fn revoke_after_preflight(shop: &Shop, line: &str, rule: DenyRule) -> Ended {
    intercept(&shop.sandbox, |request| {
        let is_lease_write = request.is_write() && request.path.contains("/leases");
        if is_lease_write { Fault::Delay(Duration::from_secs(2)) } else { Fault::None }
    });
    let mut process = shop.spawn(line);
    process.run_for(Duration::from_secs(1)).await;

    shop.sandbox.intercept(None);
    shop.sandbox.deny(vec![rule]);
    process.end().await
}

/// The names, annotations and specs of the admission policies and their bindings.
fn admission_objects(shop: &Shop) -> Vec<Value> {
    let view = shop.sandbox.view();
    let lists = ["mutatingadmissionpolicies", "mutatingadmissionpolicybindings"].map(|plural| view.list(plural, ""));
    let objects = lists.into_iter().flatten();
    objects
        .map(|object| json!([object["metadata"]["name"], object["metadata"]["annotations"], object["spec"]]))
        .collect()
}

/// The record's account of the admission policy, or null.
async fn recorded_persistence(shop: &Shop) -> Value {
    read(shop, "persist status").await["persistence"].clone()
}

/// The document of a command such as `status`, whatever its exit code.
async fn read(shop: &Shop, command: &str) -> Value {
    let output = shop.kapr(&format!("{command} deployment/web -o json")).await.output;
    assert!(output.document().is_object(), "{output:#?}");
    output.document()
}

/// The record's entries of one kind, such as `denied`.
fn entries(shop: &Shop, kind: &str) -> Vec<Value> {
    shop.record_entries().into_iter().filter(|entry| entry["entry"] == kind).collect()
}

async fn has_active_run(shop: &Shop) -> bool {
    !shop.record_entries().is_empty() && read(shop, "status").await["run"]["ended"] == false
}

#[track_caller]
fn assert_suggests(output: &Output, command: &str) {
    let result = output.result();
    assert!(items(&result["next"]).iter().any(|line| text(line).contains(command)), "{result:#}");
}
