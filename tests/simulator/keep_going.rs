//! A fleet in which a few workloads fail or have a starting pod.

use std::time::Duration;

use kapr::sandbox::SandboxConfig;
use rstest::rstest;
use serde_json::json;
use tokio::time::sleep;

use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment};

const ROLLOUT: &str = "rollout -l app --requests=cpu=10m --pause 0s --min-ready 2s --resize-timeout 30s --yes";

/// `app-0` starts first, and fails with any new values.
async fn shop(workloads: usize) -> Shop {
    let shop = Shop::empty(SandboxConfig::default()).await;
    shop.sandbox.behave(NAMESPACE, "app-0", |behavior| behavior.unready_after_resize = true);
    for number in 0..workloads {
        scale(&shop, &format!("app-{number}"), 1).await;
    }
    sleep(Duration::from_secs(30)).await;
    shop
}

async fn scale(shop: &Shop, name: &str, replicas: usize) {
    shop.sandbox.apply(deployment(name, replicas, &json!({"requests": {"cpu": "20m"}}))).await.unwrap();
}

fn resized_pods(shop: &Shop) -> usize {
    let view = shop.sandbox.view();
    let pods = view.list("pods", NAMESPACE);
    pods.iter().filter(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] == "10m").count()
}

async fn requests_of_repetition(workloads: usize) -> usize {
    let shop = shop(workloads).await;
    let line = format!("{ROLLOUT} --keep-going");
    shop.screen(&line, 8).await;
    assert_eq!(resized_pods(&shop), workloads - 1);

    shop.sandbox.clear_requests();
    shop.screen(&line, 8).await;
    shop.sandbox.requests().iter().filter(|request| !request.user_agent.starts_with("sandbox/")).count()
}

#[tokio::test(start_paused = true)]
async fn a_repeated_rollout_costs_what_is_left() {
    let few = requests_of_repetition(5).await;
    let many = requests_of_repetition(15).await;
    assert!(many < few + 10, "{few} and {many}");
}

#[tokio::test(start_paused = true)]
async fn a_stopped_fleet_suggests_to_keep_going() {
    let shop = shop(3).await;
    let screen = shop.screen(ROLLOUT, 3).await;
    assert_eq!(resized_pods(&shop), 0);

    let (_, suggested) = screen.trim_end().rsplit_once("kubectl kapr ").unwrap();
    // The simulator adds these flags to each command.
    let suggested = suggested.replace(" --progress=quiet --field-manager=actor-1", "");
    assert_eq!(suggested, format!("{ROLLOUT} --keep-going"));
    shop.screen(&suggested, 8).await;
    assert_eq!(resized_pods(&shop), 2);
}

#[rstest]
#[case::in_time(Duration::from_mins(1), 0, 2)]
#[case::too_late(Duration::from_hours(1), 7, 1)]
#[tokio::test(start_paused = true)]
async fn adopt_gives_a_starting_pod_some_time(#[case] ready_delay: Duration, #[case] code: u8, #[case] resized: usize) {
    let shop = shop(2).await;
    shop.screen(&format!("{ROLLOUT} --keep-going"), 8).await;
    shop.sandbox.behave(NAMESPACE, "app-1", move |behavior| behavior.ready_delay = ready_delay);
    scale(&shop, "app-1", 2).await;
    sleep(Duration::from_secs(5)).await;

    shop.screen("adopt deployment/app-1 --yes", code).await;
    assert_eq!(resized_pods(&shop), resized);
}
