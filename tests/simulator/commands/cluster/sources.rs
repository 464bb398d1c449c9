//! `--follow`.

use std::time::Duration;

use kapr::sandbox::ClusterSnapshot;

use super::{assert_contains, web};
use crate::world::process::SIGINT;

fn has_reached_a_pod(view: &ClusterSnapshot, cpu: &str) -> bool {
    let pods = view.list("pods", "shop");
    pods.iter().any(|pod| pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == cpu)
}

#[tokio::test(start_paused = true)]
async fn follow_supersedes_a_run_when_the_source_changes() {
    let shop = web(2).start().await;
    shop.recommend(&["web requests.cpu=150m"]);
    // The pause outlasts the waits, so only the new recommendation can end it.
    let mut rollout =
        shop.spawn("rollout -f shop.yaml --steps=1,100% --min-ready=0s --pause=3h --yes --follow -o json");
    rollout.during(shop.until("a pod has the first values", |view| has_reached_a_pod(view, "150m"))).await;

    // A partly written file must not stop the run.
    shop.write("shop.yaml", "half: [writ");
    rollout.run_for(Duration::from_secs(30)).await;
    shop.recommend(&["web requests.cpu=170m"]);
    rollout.during(shop.until("a pod has the new values", |view| has_reached_a_pod(view, "170m"))).await;

    let output = rollout.stop(SIGINT).await.exits_with(130);
    assert_contains(&output.stdout, &["superseding this run"]);
    let started = output.events_of("Started");
    assert_eq!(started.len(), 2);
    assert_contains(&started[1].to_string(), &["\"supersedes\":1"]);
}
