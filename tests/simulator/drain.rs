//! Evictions that meet a failed responder, an endangered pod, or a replacement without a node.

use std::time::Duration;

use kapr::sandbox::{DenyRule, Lifecycle, NodeConfig, SandboxConfig};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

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

async fn started(config: SandboxConfig, objects: &[Value]) -> (Shop, Vec<String>) {
    let shop = Shop::empty(config).await;
    for object in objects {
        shop.sandbox.apply(object.clone()).await.unwrap();
    }
    sleep(Duration::from_mins(1)).await;

    let before = pod_names(&shop);
    (shop, before)
}

fn left_of(shop: &Shop, before: &[String]) -> Vec<String> {
    pod_names(shop).into_iter().filter(|name| before.contains(name)).collect()
}

fn last_command(screen: &str) -> String {
    let (_, command) = screen.rsplit_once("kubectl kapr ").unwrap();
    format!("{} --yes", command.lines().next().unwrap())
}

fn detaches(shop: &Shop) -> bool {
    shop.sandbox
        .requests()
        .iter()
        .any(|request| request.is_write() && request.method == "PATCH" && request.path.contains("/pods/"))
}

#[rstest]
#[case::last_ready_pod(1, None, "", true)]
#[case::turned_off(1, None, "--surge=false", false)]
#[case::another_pod_serves(2, None, "", false)]
#[case::budget_that_never_allows(2, Some(2), "", true)]
#[case::budget_that_allows(2, Some(1), "", false)]
fn a_pod_surges_only_where_it_matters(
    #[case] replicas: usize,
    #[case] min_available: Option<u32>,
    #[case] flags: &str,
    #[case] surges: bool,
) {
    on_paused_clock(async {
        let mut objects = vec![deployment("web", replicas, &json!({}))];
        objects.extend(min_available.map(|count| {
            json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
                "metadata": {"name": "web", "namespace": NAMESPACE},
                "spec": {"minAvailable": count, "selector": {"matchLabels": {"app": "web"}}}})
        }));
        let (shop, before) = started(one_node(38), &objects).await;

        shop.screen(&format!("evict deploy/web --yes --timeout=10m {flags}"), 0).await;
        assert_eq!((detaches(&shop), left_of(&shop, &before).len()), (surges, 0));
    });
}

#[rstest]
#[case::strategy(json!({"type": "Recreate"}), Vec::new())]
#[case::role(json!({}), vec![DenyRule::new("patch", "", "pods", "")])]
fn a_last_pod_that_cannot_surge_is_evicted(#[case] strategy: Value, #[case] denied: Vec<DenyRule>) {
    on_paused_clock(async {
        let mut web = deployment("web", 1, &json!({}));
        web["spec"]["strategy"] = strategy;
        let (shop, before) = started(one_node(38), &[web]).await;
        shop.sandbox.deny(denied);

        shop.screen("evict deploy/web --yes", 0).await;
        assert_eq!((detaches(&shop), left_of(&shop, &before).len()), (false, 0));
    });
}

#[rstest]
#[case::fixed_nodes(false, 7)]
#[case::karpenter(true, 5)]
fn a_last_pod_without_room_for_another_stays(#[case] is_autoscaled: bool, #[case] code: u8) {
    on_paused_clock(async {
        let (shop, before) = started(one_node(38), &[deployment("web", 1, &json!({"requests": {"cpu": "5"}}))]).await;
        if is_autoscaled {
            patch_node(&shop, "node-1", json!({"metadata": {"labels": {"karpenter.sh/nodepool": "spot"}}})).await;
        }

        let start = Instant::now();
        let screen = shop.screen("evict deploy/web --yes --timeout=2m", code).await;
        assert_eq!(start.elapsed() < Duration::from_secs(30), !is_autoscaled);
        sleep(Duration::from_mins(1)).await;
        assert_eq!(pod_names(&shop), before);

        shop.screen(&last_command(&screen), 0).await;
        assert_eq!(left_of(&shop, &before), [""; 0]);
    });
}

async fn patch_node(shop: &Shop, name: &str, patch: Value) {
    let path = format!("/api/v1/nodes/{name}");
    shop.sandbox.request("PATCH", &path, "application/merge-patch+json", patch.to_string().into()).await.unwrap();
}

#[rstest]
fn an_endangered_pod_goes_once_it_is_named_or_forced(#[values(false, true)] is_forced: bool) {
    on_paused_clock(async {
        let mut cache = deployment("cache", 1, &json!({}));
        cache["spec"]["template"]["metadata"]["annotations"] = json!({"karpenter.sh/do-not-disrupt": "1h"});
        let (shop, before) = started(one_node(38), &[cache, deployment("web", 2, &json!({}))]).await;

        let screen = shop.screen("evict deploy/cache deploy/web --yes", 8).await;
        assert_eq!(left_of(&shop, &before), before[..1]);
        shop.screen("evict deploy/cache --surge --yes", 7).await;
        assert!(!detaches(&shop));

        let command = if is_forced { "evict deploy/cache --force --yes".to_owned() } else { last_command(&screen) };
        shop.screen(&command, 0).await;
        assert_eq!((detaches(&shop), left_of(&shop, &before).len()), (true, 0));
        insta::assert_snapshot!("endangered", screen);
    });
}

#[rstest]
#[case::fixed_nodes(json!({}), 8)]
#[case::karpenter(json!({"karpenter.sh/nodepool": "spot"}), 0)]
fn a_replacement_without_room_is_no_success(#[case] labels: Value, #[case] code: u8) {
    on_paused_clock(async {
        let nodes = ["node-1", "node-2"].map(|name| NodeConfig::new(name, "8", "32Gi"));
        let web = deployment("web", 2, &json!({"requests": {"cpu": "5"}}));
        let (shop, _) = started(sandbox_config(1, 38, nodes.into()), &[web]).await;
        patch_node(&shop, "node-1", json!({"metadata": {"labels": labels}, "spec": {"unschedulable": true}})).await;

        let screen = shop.screen("evict --node node-1 --yes", code).await;
        assert!(screen.contains("The replacements need 5 CPU"), "{screen}");
    });
}

/// The hook is a real shell, so the clock takes small steps.
#[rstest]
#[case::keeps_failing("exit 1", "", 8, 2)]
#[case::recovers("test $KAPR_ATTEMPT = 3", "", 0, 0)]
#[case::is_not_done_yet("test $KAPR_ATTEMPT = 4 || exit 75", "", 0, 0)]
#[case::is_outlasted("test $KAPR_ATTEMPT = 4", "--on-responder-failure=continue", 0, 0)]
#[cfg(unix)]
fn a_failing_hook_keeps_its_workload(#[case] hook: &str, #[case] flags: &str, #[case] code: u8, #[case] left: usize) {
    on_paused_clock(async {
        let mut store = deployment("store", 2, &json!({}));
        store["spec"]["template"]["spec"]["evictionResponders"] =
            json!([{"name": "example.com/backup", "priority": 5000}]);
        let config = SandboxConfig { lifecycle: Lifecycle::Controllers, ..one_node(38) };
        let (shop, before) = started(config, &[store, deployment("web", 2, &json!({}))]).await;

        let mut responder = shop.spawn(&format!("respond --name example.com/backup --exec '{hook}'"));
        let mut evict = shop.spawn(&format!("evict deploy/store deploy/web --yes {flags}"));
        let exit = responder.during(async {
            loop {
                if let Ok(code) = timeout(Duration::from_millis(20), &mut evict).await {
                    return code;
                }
            }
        });

        assert_eq!(exit.await, code, "{:?}", evict.handle.output());
        assert_eq!(left_of(&shop, &before), before[..left]);
    });
}

#[rstest]
#[case::the_pod_follows_its_template("new", 0)]
#[case::no_node_has_the_label("old", 7)]
fn a_stateful_set_replaces_a_pod_by_its_current_template(#[case] pool: &str, #[case] code: u8) {
    on_paused_clock(async {
        let in_pool = |pool: &str| {
            let mut db = deployment("db", 1, &json!({}));
            db["kind"] = json!("StatefulSet");
            db["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
            db["spec"]["template"]["spec"]["nodeSelector"] = json!({"pool": pool});
            db
        };
        let shop = Shop::empty(one_node(38)).await;
        for (of_node, of_template) in [("old", "old"), ("new", pool)] {
            patch_node(&shop, "node-1", json!({"metadata": {"labels": {"pool": of_node}}})).await;
            shop.sandbox.apply(in_pool(of_template)).await.unwrap();
            sleep(Duration::from_mins(1)).await;
        }

        shop.screen("evict statefulset/db --yes", code).await;
    });
}
