//! Evictions that meet a failed responder, or a replacement without a node.

use std::time::Duration;

use kapr::sandbox::{Lifecycle, NodeConfig, SandboxConfig};
use rstest::rstest;
use serde_json::json;
use tokio::time::sleep;

use crate::command_line::text;
use crate::environment::{NAMESPACE, sandbox_config};
use crate::world::{Shop, deployment, on_paused_clock};

fn pod_names(shop: &Shop) -> Vec<String> {
    shop.sandbox.view().list("pods", NAMESPACE).iter().map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
}

fn one_node(minor: u32) -> SandboxConfig {
    sandbox_config(1, minor, vec![NodeConfig::new("node-1", "8", "32Gi")])
}

#[rstest]
#[case::controllers(38, Lifecycle::Controllers, "stop", 8, 1)]
#[case::driven(37, Lifecycle::Api, "stop", 8, 1)]
#[case::going_on(38, Lifecycle::Controllers, "continue", 0, 0)]
fn a_silent_responder_stops_only_its_own_workload(
    #[case] minor: u32,
    #[case] lifecycle: Lifecycle,
    #[case] action: &str,
    #[case] code: u8,
    #[case] left: usize,
) {
    on_paused_clock(async {
        let shop = Shop::empty(SandboxConfig { lifecycle, ..one_node(minor) }).await;
        let mut store = deployment("store", 2, &json!({}));
        store["spec"]["template"]["spec"]["evictionResponders"] =
            json!([{"name": "example.com/backup", "priority": 5000}]);
        shop.sandbox.apply(store).await.unwrap();
        shop.sandbox.apply(deployment("web", 2, &json!({}))).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        let before = pod_names(&shop);

        let screen =
            shop.screen(&format!("evict deploy/store deploy/web --on-responder-failure={action} --yes"), code).await;
        let stayed = pod_names(&shop).into_iter().filter(|name| before.contains(name)).collect::<Vec<_>>();
        assert!(stayed.len() == left && stayed.iter().all(|name| name.starts_with("store")), "{screen}");
        insta::assert_snapshot!(format!("silent_{minor}_{action}"), screen);
    });
}

#[test]
fn a_replacement_without_a_node_ends_with_a_command_that_works() {
    on_paused_clock(async {
        let shop = Shop::empty(one_node(37)).await;
        shop.sandbox.apply(deployment("web", 1, &json!({"requests": {"cpu": "5"}}))).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        let before = pod_names(&shop);

        let waited = shop.screen("evict deploy/web --surge --timeout=70s --yes --progress=plain", 5).await;
        let (_, next) = waited.trim_end().rsplit_once("kubectl kapr ").unwrap();
        let finished = shop.screen(&format!("{} --yes", next.lines().next().unwrap()), 0).await;
        assert!(!pod_names(&shop).contains(&before[0]));
        insta::assert_snapshot!("no_node", [waited, finished].join("\n"));
    });
}
