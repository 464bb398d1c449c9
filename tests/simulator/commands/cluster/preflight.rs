//! Preflight checks that need the record, the pod manifest or other nodes: heaps, volumes and capacity for a surge pod.

use rstest::rstest;
use serde_json::{Value, json};

use super::{document, roll_out, web};
use crate::command_line::items;
use crate::world::{Shop, World};

async fn plan(shop: &Shop, values: &str) -> Value {
    document(shop, &format!("plan deploy/web --set {values}")).await
}

#[rstest]
#[case::default_heap(json!({"command": ["java", "-jar", "app.jar"]}), "tooSmall", 0)]
#[case::maybe_set_in_a_secret(json!({"command": ["java", "App"], "envFrom": [{"secretRef": {"name": "s"}}]}), "unknown", 0)]
#[case::explicit_heap(json!({"command": ["java", "-Xmx64m", "App"]}), "tooSmall", 1)]
#[tokio::test(start_paused = true)]
async fn a_low_limit_is_an_error_for_an_explicit_heap_and_otherwise_a_warning(
    #[case] container: Value,
    #[case] verdict: &str,
    #[case] error_count: usize,
) {
    let shop = web(1).with_container(&container).start().await;
    let plan = plan(&shop, "requests.memory=32Mi,limits.memory=48Mi").await;
    assert_eq!(plan["runtimes"][0]["verdict"], verdict);
    assert_eq!(items(&plan["objections"]).len(), error_count);
    assert_eq!(plan["notes"].to_string().contains("JVM"), error_count == 0, "{plan}");
}

/// The JVM started with a limit of 4Gi and never restarts, so its maximum heap stays at 2Gi.
#[tokio::test(start_paused = true)]
async fn the_heap_is_computed_from_the_startup_limit_even_after_adopted_resizes() {
    let jvm =
        json!({"command": ["java", "-XX:MaxRAMPercentage=50", "App"], "resources": {"limits": {"memory": "4Gi"}}});
    let shop = web(1).with_container(&jvm).start().await;
    for values in ["requests.cpu=150m", "limits.memory=3Gi", "limits.memory=2800Mi"] {
        roll_out(&shop, &format!("--set {values} --persist=adopt")).await.succeeds();
        let heap = &plan(&shop, "limits.memory=1950Mi").await["runtimes"][0];
        assert_eq!(heap["most"]["ofLimit"], 2_u64 << 30, "{heap}");
        assert_eq!(heap["verdict"], "tooSmall");
    }
}

#[rstest]
#[case::size_above_the_limit(json!({"medium": "Memory", "sizeLimit": "100Mi"}), "96Mi", true)]
#[case::size_below_the_limit(json!({"medium": "Memory", "sizeLimit": "16Mi"}), "96Mi", false)]
#[case::unbounded(json!({"medium": "Memory"}), "96Mi", true)]
#[case::raised_limit(json!({"medium": "Memory"}), "256Mi", false)]
#[case::on_disk(json!({"sizeLimit": "1Gi"}), "96Mi", false)]
#[tokio::test(start_paused = true)]
async fn warns_if_a_memory_backed_volume_can_fill_a_lowered_limit(
    #[case] volume: Value,
    #[case] limit: &str,
    #[case] warns: bool,
) {
    let world = web(1).with_template(&json!({"spec": {"volumes": [{"name": "spool", "emptyDir": volume}]}}));
    let shop = world.with_container(&json!({"volumeMounts": [{"name": "spool", "mountPath": "/spool"}]})).start().await;

    let notes = plan(&shop, &format!("limits.memory={limit}")).await["notes"].to_string();
    assert_eq!(notes.contains("emptyDir spool"), warns, "{notes}");
}

/// The only pod runs on a node with 2 CPUs. At 1200m, a second pod no longer fits there; at 900m it does.
#[rstest]
#[case::only_node(web(1), true)]
#[case::second_node_is_too_small(web(1).node("second", "50m", "64Gi"), true)]
#[case::second_node_fits(web(1).node("second", "2", "64Gi"), false)]
#[tokio::test(start_paused = true)]
async fn warns_if_no_node_has_capacity_for_a_surge_pod(#[case] world: World, #[case] warns: bool) {
    let shop = world.node("first", "2", "64Gi").start().await;
    assert_eq!(plan(&shop, "requests.cpu=1200m").await["notes"].to_string().contains("surge pod"), warns);
    assert!(!plan(&shop, "requests.cpu=900m").await["notes"].to_string().contains("surge pod"));
}
