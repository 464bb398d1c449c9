//! The forms that a user of kubectl types first, and a scheduled check for trouble.

use std::time::Duration;

use kapr::sandbox::PROMETHEUS_SERVICE;
use kapr::sandbox::SandboxConfig;
use rstest::rstest;
use serde_json::json;
use tokio::time::sleep;

use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment, on_paused_clock};

async fn shop_with_web() -> Shop {
    let shop = Shop::empty(SandboxConfig::default()).await;
    let resources = json!({"requests": {"cpu": "100m"}, "limits": {"memory": "256Mi"}});
    shop.sandbox.apply(deployment("web", 1, &resources)).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    shop
}

#[test]
fn a_bare_name_works_until_two_workloads_have_it() {
    on_paused_clock(async {
        let shop = shop_with_web().await;
        let mut screens = Vec::new();
        for line in [
            "rollout --dry-run web --requests=cpu=200m",
            "rollout web --requests=cpu=200m --dry-run none --yes",
            "rollout undo web --yes",
        ] {
            screens.push(shop.screen(line, 0).await);
        }
        assert_eq!(shop.document("status web").await["run"]["state"], "RolledBack");

        let mut namesake = deployment("other", 1, &json!({}));
        namesake["kind"] = "StatefulSet".into();
        namesake["metadata"]["name"] = "web".into();
        shop.sandbox.apply(namesake).await.unwrap();
        screens.push(shop.screen("status web", 2).await);
        insta::assert_snapshot!("bare_names", screens.join("\n"));
    });
}

#[rstest]
fn only_the_wider_exit_code_counts_killed_workers(#[values("", "web", "-o name")] selection: &str) {
    on_paused_clock(async {
        let shop = shop_with_web().await;
        shop.sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
        sleep(Duration::from_mins(5)).await;
        shop.screen(&format!("status --verify --exit-code=all {selection}"), 0).await;

        shop.sandbox.behave(NAMESPACE, "web", |pod| pod.child_memory = Some(1 << 30));
        sleep(Duration::from_mins(5)).await;
        shop.screen(&format!("status --verify --exit-code {selection}"), 0).await;
        shop.screen(&format!("status --verify --exit-code=all {selection}"), 10).await;
    });
}
