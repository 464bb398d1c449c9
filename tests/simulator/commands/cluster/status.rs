//! The output formats of `status --watch`.

use std::time::Duration;

use rstest::rstest;
use serde_json::Value;

use super::web;
use crate::world::Shop;

async fn first_line(shop: &Shop, workload: &str, format: &str) -> String {
    let mut watch = shop.spawn(&format!("status -w {workload} -o '{format}'"));
    watch.run_for(Duration::from_secs(1)).await;
    watch.handle.output().stdout.split_inclusive('\n').take(1).collect()
}

#[rstest]
#[tokio::test(start_paused = true)]
async fn a_watch_prints_every_format_with_and_without_a_workload(#[values("", "deploy/web")] workload: &str) {
    let shop = web(2).start().await;
    shop.kapr("rollout deploy/web --requests cpu=150m --steps=1,100% --pause=manual --min-ready=0s -y")
        .await
        .exits_with(9);

    for (format, want) in [
        ("name", "deployment.apps/web\n"),
        (r#"jsonpath={.workload.name} {.run.state}{"\n"}"#, "web AwaitingApproval\n"),
        ("yaml", "---\n"),
    ] {
        assert_eq!(first_line(&shop, workload, format).await, want);
    }
    let status: Value = serde_json::from_str(&first_line(&shop, workload, "json").await).unwrap();
    assert_eq!(status["workload"]["name"], "web");
}
