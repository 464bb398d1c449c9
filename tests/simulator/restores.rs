//! The undo oracle for `rollback --to-run`, and for a rollback during a stuck deploy. It reads only cluster objects.

use std::time::Duration;

use kapr::sandbox::SandboxConfig;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment, on_paused_clock};

#[derive(Clone, Copy, Debug)]
struct PastRun {
    /// In hundreds of millicores or mebibytes.
    amount: u32,
    is_cpu: bool,
    is_adopted: bool,
}

fn past_run() -> impl Strategy<Value = PastRun> {
    (2..9_u32, any::<bool>(), any::<bool>()).prop_map(|(amount, is_cpu, is_adopted)| PastRun {
        amount,
        is_cpu,
        is_adopted,
    })
}

fn web(replicas: usize, memory_limit: &str) -> Value {
    deployment(
        "web",
        replicas,
        &json!({"requests": {"cpu": "550m", "memory": "32Mi"}, "limits": {"memory": memory_limit}}),
    )
}

fn on_pods(shop: &Shop) -> Vec<Value> {
    shop.sandbox
        .view()
        .list("pods", NAMESPACE)
        .iter()
        .map(|pod| pod["spec"]["containers"][0]["resources"].clone())
        .collect()
}

fn in_template(shop: &Shop) -> Value {
    shop.sandbox.view().list("deployments", NAMESPACE)[0]["spec"]["template"]["spec"]["containers"][0]["resources"]
        .clone()
}

fn uids(shop: &Shop) -> Vec<Value> {
    shop.sandbox.view().list("pods", NAMESPACE).iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}

async fn deploy(shop: &Shop, workload: Value) {
    shop.sandbox.apply(workload).await.unwrap();
    sleep(Duration::from_mins(2)).await;
}

async fn return_to_run(runs: Vec<PastRun>, choice: Index, replaces_pod: bool) {
    let shop = Shop::empty(SandboxConfig::default()).await;
    deploy(&shop, web(2, "550Mi")).await;
    let mut after_runs = vec![on_pods(&shop)];
    for (index, run) in runs.iter().enumerate() {
        let amount = format!("{}0{index}", run.amount);
        let value = if run.is_cpu { format!("requests.cpu={amount}m") } else { format!("limits.memory={amount}Mi") };
        let persist = if run.is_adopted { "--persist=adopt" } else { "" };
        shop.screen(&format!("rollout deployment/web --set {value} --steps 100% --pause 0s --yes {persist}"), 0).await;
        after_runs.push(on_pods(&shop));
    }
    if replaces_pod {
        let name = text(&shop.sandbox.view().list("pods", NAMESPACE)[0]["metadata"]["name"]).to_owned();
        shop.screen(&format!("evict pod/{name} --mode api --yes"), 0).await;
        sleep(Duration::from_mins(1)).await;
    }

    let number = choice.index(runs.len());
    let pods = uids(&shop);
    let before = on_pods(&shop);
    shop.screen(&format!("rollback deployment/web --to-run {number} --dry-run"), 0).await;
    assert_eq!(on_pods(&shop), before);
    shop.screen(&format!("rollback deployment/web --to-run {number} --yes"), 0).await;
    assert_eq!(on_pods(&shop), after_runs[number]);

    // The first finishes the undo, and the second keeps what that run had left unkept.
    for _ in 0..2 {
        if in_template(&shop) != after_runs[number][0] {
            shop.screen("adopt deployment/web --yes", 0).await;
        }
    }
    assert_eq!(in_template(&shop), after_runs[number][0]);
    assert_eq!(on_pods(&shop), after_runs[number]);
    assert_eq!(uids(&shop), pods);
    shop.screen("status deployment/web --exit-code", 0).await;
}

async fn roll_back_stuck_deploy(replicas: usize, is_helm: bool, has_canary: bool) {
    let shop = Shop::empty(SandboxConfig::default()).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.startup_memory = Some(100 << 20));
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 16 << 20);
    let [mut good, mut bad] = ["128Mi", "48Mi"].map(|limit| web(replicas, limit));
    for workload in [&mut good, &mut bad].into_iter().filter(|_| is_helm) {
        workload["metadata"]["annotations"] = json!({"meta.helm.sh/release-name": "web"});
        workload["metadata"]["labels"]["app.kubernetes.io/managed-by"] = json!("Helm");
    }

    deploy(&shop, good).await;
    let healthy = uids(&shop);
    if has_canary {
        shop.screen("rollout deployment/web --limits memory=48Mi --steps 100% --verify=false --yes", 0).await;
    }
    deploy(&shop, bad).await;

    shop.screen("rollback deployment/web --yes", if is_helm { 8 } else { 0 }).await;
    sleep(Duration::from_mins(5)).await;
    assert_eq!(in_template(&shop)["limits"]["memory"], if is_helm { "48Mi" } else { "128Mi" });
    let survivors = uids(&shop)
        .into_iter()
        .zip(on_pods(&shop))
        .filter(|(uid, values)| healthy.contains(uid) && values["limits"]["memory"] == "128Mi");
    assert_eq!(survivors.count(), replicas);
    assert_eq!(shop.sandbox.view().ready_pods(NAMESPACE, "web"), replicas);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: (ProptestConfig::default().cases / 4).max(2), max_shrink_iters: 8, ..ProptestConfig::default() })]

    #[test]
    fn the_pods_and_the_template_return_to_any_run(runs in prop::collection::vec(past_run(), 1..=4), choice: Index, replaces_pod: bool) {
        on_paused_clock(return_to_run(runs, choice, replaces_pod));
    }

    #[test]
    fn a_rollback_keeps_the_ready_pods_of_a_stuck_deploy(replicas in 1..=3_usize, is_helm: bool, has_canary: bool) {
        on_paused_clock(roll_back_stuck_deploy(replicas, is_helm, has_canary));
    }
}

#[tokio::test(start_paused = true)]
async fn a_superseded_run_hides_no_earlier_decrease() {
    let shop = Shop::empty(SandboxConfig::default()).await;
    deploy(&shop, web(2, "550Mi")).await;
    shop.screen("rollout deployment/web --set requests.cpu=100m,limits.memory=300Mi --yes", 0).await;
    shop.screen("rollout deployment/web --set requests.cpu=200m --yes --timeout 20s", 5).await;
    shop.screen("rollout deployment/web --set requests.cpu=150m --yes --supersede", 0).await;

    let mut screens = vec![shop.screen("history deployment/web", 0).await];
    screens.push(shop.screen("rollback deployment/web --to-run 9", 7).await);
    screens.push(shop.screen("rollback deployment/web --to-run 1 --dry-run", 0).await);
    screens.push(shop.screen("adopt deployment/web --dry-run", 0).await);
    screens.push(shop.screen("rollback deployment/web --yes", 0).await);
    insta::assert_snapshot!("superseded", screens.join("\n"));
}
