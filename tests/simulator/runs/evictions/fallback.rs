//! A rollout that evicts the pods that it cannot resize.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;

use super::{bare_pod, track_min_ready_pods};
use crate::runs::ROLLOUT;
use crate::world::{Shop, World, resources};

const EVICT_DEFERRED: &str = "--steps 100% --requests cpu=500m --on-deferred evict";

fn small_node() -> World {
    World::new().node("node-1", "1600m", "8Gi")
}

/// Three pods on `node-1` that were resized from 500m to 100m, and another pod that has taken the freed capacity.
async fn shrunk_pods_on_a_full_node(world: World) -> Shop {
    let shop = world.deployment("web", 3, "requests.cpu=500m").start().await;
    let resize = json!({"spec": {"containers": [{"name": "app", "resources": resources("requests.cpu=100m")}]}});
    for pod in shop.pod_names("web") {
        shop.patch_object(&format!("pods/{pod}/resize"), &resize).await;
    }
    shop.settle().await;

    let mut batch = bare_pod("batch");
    batch["metadata"]["labels"]["app"] = json!("batch");
    batch["spec"]["containers"][0]["resources"] = resources("requests.cpu=1250m");
    shop.sandbox.apply(batch).await.unwrap();
    shop.settle().await;
    assert!(shop.list("pods").iter().all(|pod| pod["spec"]["nodeName"] == "node-1"));
    shop
}

#[tokio::test(start_paused = true)]
async fn a_run_evicts_pods_whose_node_lacks_capacity() {
    let world = small_node().node("node-2", "2", "8Gi").behavior(|pod| pod.ready_delay = Duration::from_secs(10));
    let shop = shrunk_pods_on_a_full_node(world).await;
    let min_ready_pods = track_min_ready_pods(&shop);

    shop.kapr(&format!("{ROLLOUT} {EVICT_DEFERRED}")).await.succeeds();
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 2);
    assert_eq!(shop.pod_values("web"), ["requests.cpu=500m"; 3]);
    assert!(shop.pods("web").iter().all(|pod| pod["spec"]["nodeName"] == "node-2"));
    assert_eq!(shop.list("evictionrequests"), [] as [serde_json::Value; 0]);
}

/// The step does not pass until the replacement of an evicted pod is ready. Here no node has capacity for it.
#[tokio::test(start_paused = true)]
async fn a_run_does_not_pass_without_the_replacement_pod() {
    let shop = shrunk_pods_on_a_full_node(small_node()).await;
    shop.kapr(&format!("{ROLLOUT} {EVICT_DEFERRED}")).await.exits_with(4);
}

#[tokio::test(start_paused = true)]
async fn an_unschedulable_template_costs_a_run_only_one_pod() {
    let shop = small_node().deployment("web", 3, "requests.cpu=100m").start().await;
    // Pods of the new template cannot be scheduled, so the template change itself replaces no pod.
    let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}});
    let template = json!({"spec": {"containers": [{"name": "app", "resources": resources("requests.cpu=3")}]}});
    shop.patch_object("deployments/web", &json!({"spec": {"strategy": strategy, "template": template}})).await;
    let min_ready_pods = track_min_ready_pods(&shop);

    shop.kapr(&format!("{ROLLOUT} --steps 100% --requests cpu=3 --on-infeasible evict")).await.exits_with(4);
    assert_eq!(min_ready_pods.load(Ordering::Relaxed), 2);
}
