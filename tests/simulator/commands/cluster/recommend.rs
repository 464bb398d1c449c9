//! `recommend` and `--require-history`.

use std::time::Duration;

use kapr::sandbox::PrometheusMode;
use serde_json::json;

use super::{QUICK, assert_contains, document, roll_out};
use crate::command_line::{items, text};
use crate::world::World;

const VALUES: &str = "requests.cpu=100m,requests.memory=512Mi,limits.memory=1Gi";
const SERVICE: &str = "--prometheus-service monitoring/prometheus:web";

/// Its pods have a week of history.
fn monitored() -> World {
    World::new().prometheus().deployment("web", 1, VALUES).behavior(|pods| {
        pods.history = Duration::from_hours(7 * 24);
        pods.cpu_demand = 20;
        pods.memory_usage = 100 << 20;
    })
}

#[tokio::test(start_paused = true)]
async fn workloads_share_the_reads_of_their_namespace() {
    let shop = monitored().deployment("api", 1, VALUES).deployment("new", 1, VALUES).start().await;
    shop.kapr("recommend --history=1d").await.succeeds();

    let reads = shop.requests().iter().filter(|request| request.path.ends_with("/limitranges")).count();
    assert_eq!(reads, 1);
}

#[tokio::test(start_paused = true)]
async fn partial_or_short_data_is_not_trusted() {
    let shop = monitored().start().await;
    roll_out(&shop, &format!("--limits memory=768Mi {SERVICE} --require-history=30d"))
        .await
        .fails_with(7, &["the data covers only"]);

    shop.sandbox.prometheus(|prometheus| prometheus.warnings = vec!["a store is down".to_owned()]);
    let refused = roll_out(&shop, &format!("--limits memory=768Mi {SERVICE} --require-history=7d")).await;
    refused.fails_with(7, &["partial result: a store is down"]);
    let workload = &document(&shop, &format!("recommend deploy/web {SERVICE}")).await["workloads"][0];
    assert_eq!(workload["skipped"], "Prometheus returned a partial result: a store is down");
    assert_eq!(workload["containers"][0]["recommended"], json!({}));

    shop.sandbox.prometheus(|prometheus| prometheus.mode = PrometheusMode::TimedOut);
    shop.kapr(&format!("recommend {SERVICE}")).await.fails_with(7, &["timed out"]);
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_record_skips_only_its_workload() {
    let shop = monitored().deployment("api", 1, VALUES).start().await;
    shop.kapr(&format!("rollout deploy/api --requests cpu=90m {QUICK}")).await.succeeds();
    // Overwrites the record's first write with data that is not gzip.
    shop.patch_object("configmaps/kapr-deployment-api", &json!({"binaryData": {"e00000001": "AAAA"}})).await;

    let workloads = &document(&shop, "recommend").await["workloads"];
    assert_eq!(workloads[0]["containers"][0]["recommended"]["requests"]["cpu"], "25m");
    assert_contains(text(&workloads[1]["skipped"]), &["cannot be read"]);
}

#[tokio::test(start_paused = true)]
async fn names_reach_several_namespaces() {
    let namesake = json!({"metadata": {"namespace": "default"}});
    let shop = monitored().deployment("web", 1, VALUES).with(&namesake).start().await;

    let workloads = &document(&shop, "recommend default/deployment/web deployment/web --history=1d").await["workloads"];
    let mut namespaces = items(workloads).iter().map(|item| text(&item["workload"]["namespace"])).collect::<Vec<_>>();
    namespaces.sort_unstable();
    assert_eq!(namespaces, ["default", "shop"]);
}
