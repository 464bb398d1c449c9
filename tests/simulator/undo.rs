//! What `rollback` says about other changes, and how `report`, `history` and `status` show an undo.

use std::time::Duration;

use kapr::sandbox::SandboxConfig;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::{items, text};
use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment};

const CUT_CPU: &str = "rollout deployment/web --requests cpu=100m --persist=adopt --yes";
const ROLL_BACK: &str = "rollback deployment/web --yes";

fn resources(cpu: &str, memory_limit: &str) -> Value {
    json!({"requests": {"cpu": cpu, "memory": "64Mi"}, "limits": {"memory": memory_limit}})
}

impl Shop {
    async fn with_web() -> Self {
        let shop = Self::empty(SandboxConfig::default()).await;
        shop.deploy_web(&resources("300m", "512Mi")).await;
        shop
    }

    async fn deploy_web(&self, resources: &Value) {
        self.sandbox.apply(deployment("web", 2, resources)).await.unwrap();
        sleep(Duration::from_mins(2)).await;
    }

    fn assert_pods_have(&self, expected: &Value) {
        for pod in self.sandbox.view().list("pods", NAMESPACE) {
            assert_eq!(pod["spec"]["containers"][0]["resources"], *expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_result_has_a_command_for_each_other_decrease() {
    let shop = Shop::with_web().await;
    shop.screen(CUT_CPU, 0).await;
    shop.deploy_web(&resources("100m", "256Mi")).await;

    let (code, output) = shop.start(&format!("{ROLL_BACK} -o json")).finish().await;
    let result = serde_json::from_str::<Value>(output.stdout.lines().last().unwrap()).unwrap();
    let [decrease] = items(&result["otherDecreases"]) else { panic!("exit code {code}: {result}") };
    shop.assert_pods_have(&resources("100m", "512Mi"));

    let restore = text(&decrease["restore"]);
    assert!(shop.screen(ROLL_BACK, 7).await.contains(restore));
    shop.screen(&format!("{} --yes", restore.strip_prefix("kubectl kapr ").unwrap()), 0).await;
    shop.assert_pods_have(&resources("300m", "512Mi"));
}

#[tokio::test(start_paused = true)]
async fn the_screens_of_a_rollback_list_the_other_decreases() {
    let shop = Shop::with_web().await;
    shop.screen(CUT_CPU, 0).await;
    shop.deploy_web(&resources("100m", "256Mi")).await;

    let mut screens = vec![shop.screen(ROLL_BACK, 0).await];
    screens.push(shop.screen("history deployment/web", 0).await);
    screens.push(shop.screen("adopt deployment/web --yes", 0).await);
    screens.push(shop.screen("history deployment/web", 0).await);
    screens.push(shop.screen(ROLL_BACK, 7).await);

    let mut limited = resources("100m", "512Mi");
    limited["limits"]["cpu"] = "200m".into();
    shop.deploy_web(&limited).await;
    screens.push(shop.screen(ROLL_BACK, 7).await);
    insta::assert_snapshot!("other_decreases", screens.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_that_leaves_an_added_limit_is_partial() {
    let shop = Shop::with_web().await;
    let mut limited = resources("100m", "512Mi");
    limited["limits"]["cpu"] = "500m".into();
    shop.deploy_web(&limited).await;

    assert!(shop.screen(ROLL_BACK, 8).await.contains("limits.cpu 500m"));
    limited["requests"]["cpu"] = "300m".into();
    shop.assert_pods_have(&limited);
}

#[tokio::test(start_paused = true)]
async fn the_report_of_a_finished_undo_claims_no_step() {
    let shop = Shop::with_web().await;
    shop.deploy_web(&resources("100m", "512Mi")).await;
    shop.screen(ROLL_BACK, 0).await;
    shop.screen("adopt deployment/web --yes", 0).await;

    let report = shop.screen("report deployment/web -o markdown", 0).await;
    assert!(report.contains("was undone") && !report.contains("every step"), "{report}");
    let report = shop.screen("report -o markdown", 0).await;
    assert!(report.contains("1 was undone") && report.contains("↩ Undone"), "{report}");
}

#[tokio::test(start_paused = true)]
async fn the_list_counts_the_restored_pods_after_a_rollback() {
    let shop = Shop::with_web().await;
    shop.screen(CUT_CPU, 0).await;
    shop.screen(ROLL_BACK, 0).await;

    let list = shop.screen("status -o wide", 0).await;
    assert!(list.contains("RolledBack  100%  2/2"), "{list}");
}

#[tokio::test(start_paused = true)]
async fn the_prompt_announces_that_a_stuck_deploy_replaces_pods() {
    let shop = Shop::with_web().await;
    shop.screen(CUT_CPU, 0).await;
    assert!(shop.screen("rollback deployment/web", 2).await.contains("restored too"));

    let mut stuck = deployment("web", 2, &resources("100m", "512Mi"));
    stuck["spec"]["template"]["spec"]["nodeSelector"] = json!({"pool": "none"});
    shop.sandbox.apply(stuck).await.unwrap();
    sleep(Duration::from_mins(2)).await;

    let prompt = shop.screen("rollback deployment/web", 2).await;
    assert!(prompt.contains("The controller then replaces the pods") && !prompt.contains("restored too"), "{prompt}");
}

#[tokio::test(start_paused = true)]
async fn an_increase_is_not_undone_over_an_added_container() {
    let shop = Shop::with_web().await;
    shop.screen("rollout deployment/web --limits memory=1Gi --persist=adopt --yes", 0).await;
    let mut web = deployment("web", 2, &resources("300m", "1Gi"));
    let proxy = json!({"name": "proxy", "image": "proxy", "resources": resources("50m", "64Mi")});
    web["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().push(proxy);
    shop.sandbox.apply(web).await.unwrap();
    sleep(Duration::from_mins(2)).await;

    assert!(shop.screen(ROLL_BACK, 7).await.contains("limits.memory of proxy"));
    shop.assert_pods_have(&resources("300m", "1Gi"));
}

#[tokio::test(start_paused = true)]
async fn adopt_names_an_unready_pod_and_a_flag_that_works() {
    let shop = Shop::with_web().await;
    shop.screen("rollout deployment/web --requests cpu=100m --yes", 0).await;
    let pod = text(&shop.sandbox.view().list("pods", NAMESPACE)[0]["metadata"]["name"]).to_owned();
    shop.sandbox.set_pod_ready(NAMESPACE, &pod, false);

    let refusal = shop.screen("adopt deployment/web --yes", 7).await;
    assert!(refusal.contains("is not ready, although it has the values") && refusal.contains("--allow-unhealthy"));
    shop.screen("adopt deployment/web --allow-unhealthy --yes", 0).await;
}

#[tokio::test(start_paused = true)]
async fn an_undo_restores_new_pods_without_a_canary() {
    let shop = Shop::with_web().await;
    shop.deploy_web(&resources("100m", "512Mi")).await;
    shop.screen(ROLL_BACK, 0).await;
    shop.sandbox.apply(deployment("web", 6, &resources("100m", "512Mi"))).await.unwrap();
    sleep(Duration::from_mins(1)).await;

    let began = tokio::time::Instant::now();
    shop.screen("adopt deployment/web --yes", 0).await;
    assert!(began.elapsed() < Duration::from_mins(1), "{:?}", began.elapsed());
    shop.assert_pods_have(&resources("300m", "512Mi"));
}
