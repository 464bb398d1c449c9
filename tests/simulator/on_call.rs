//! An incident, from `status` to a kept raise: what happens to the pods, and what the screen says.

use std::time::Duration;

use kapr::sandbox::SandboxConfig;
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::command_line::text;
use crate::environment::NAMESPACE;
use crate::world::{Shop, deployment};

const OLD_LIMIT: &str = "64Mi";

impl Shop {
    /// Each container needs `needed_mib` to start.
    async fn new(replicas: usize, needed_mib: i64) -> Self {
        let shop = Self::empty(SandboxConfig::default()).await;
        let sandbox = &shop.sandbox;
        sandbox.behave(NAMESPACE, "web", move |pod| pod.startup_memory = Some(needed_mib << 20));
        sandbox.behave(NAMESPACE, "web", |pod| pod.memory_usage = 16 << 20);

        let resources = json!({"requests": {"cpu": "100m", "memory": "32Mi"}, "limits": {"memory": OLD_LIMIT}});
        sandbox.apply(deployment("web", replicas, &resources)).await.unwrap();
        sleep(Duration::from_mins(1)).await;
        shop
    }

    fn pods_with(&self, limit: &str) -> Vec<String> {
        let has_limit = |pod: &&Value| pod["spec"]["containers"][0]["resources"]["limits"]["memory"] == limit;
        let view = self.sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter().filter(has_limit);
        pods.map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
    }

    fn kill_one_with(&self, limit: &str) {
        self.sandbox.oom_kill(NAMESPACE, &self.pods_with(limit)[0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_raise_that_is_too_small_stays_until_a_larger_one_is_adopted() {
    let shop = Shop::new(10, 100).await;
    let mut screens = vec![shop.screen("status deployment/web", 0).await];
    screens.push(shop.screen("plan deployment/web --set limits.memory=80Mi", 0).await);
    screens.push(shop.screen("rollout deployment/web --set limits.memory=80Mi --yes", 8).await);
    assert_eq!(shop.pods_with("80Mi").len(), 10);

    screens.push(shop.screen("status deployment/web --exit-code", 10).await);
    screens.push(shop.screen("rollout deployment/web --set app=limits.memory=160Mi --yes", 0).await);
    screens.push(shop.screen("adopt deployment/web --yes", 0).await);
    screens.push(shop.screen("status deployment/web --exit-code", 0).await);
    insta::assert_snapshot!("crash_loop", screens.join("\n"));
}

#[rstest]
#[case::recent("", 59, 10)]
#[case::with_verify("--verify", 59, 10)]
#[case::long_ago("", 61, 1)]
#[case::explicit_steps("--steps 10%,25%,50%,100%", 1, 1)]
#[case::explicit_pause("--pause 1m", 1, 1)]
#[case::explicit_analysis("--analyze restarts", 1, 1)]
#[case::beside_a_cut("--requests cpu=50m", 1, 1)]
#[tokio::test(start_paused = true)]
async fn an_earlier_kill_sets_the_pace(#[case] flags: &str, #[case] minutes_ago: u64, #[case] resized: usize) {
    let shop = Shop::new(10, 10).await;
    shop.kill_one_with(OLD_LIMIT);
    sleep(Duration::from_mins(minutes_ago)).await;

    shop.screen(&format!("rollout deployment/web --limits memory=128Mi --yes --timeout 5s {flags}"), 5).await;
    assert_eq!(shop.pods_with("128Mi").len(), resized);
}

#[rstest]
#[case::waiting_pod("waiting_pod", OLD_LIMIT, "", 10, 0)]
#[case::canary_pod("canary_pod", "128Mi", "", 10, 8)]
#[case::analyzed("analyzed_pod", "128Mi", "--analyze restarts", 3, 8)]
#[tokio::test(start_paused = true)]
async fn a_kill_during_the_run_is_reported_and_lowers_nothing(
    #[case] name: &str,
    #[case] killed_at: &str,
    #[case] flags: &str,
    #[case] resized_at_once: usize,
    #[case] code: u8,
) {
    let shop = Shop::new(10, 10).await;
    let kill = async {
        // The first step lasts for ten seconds.
        sleep(Duration::from_secs(7)).await;
        shop.kill_one_with(killed_at);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(shop.pods_with("128Mi").len(), resized_at_once);
    };
    let line = format!("rollout deployment/web --set limits.memory=128Mi {flags} --yes");
    let (screen, ()) = tokio::join!(shop.screen(&line, code), kill);

    assert_eq!(shop.pods_with("128Mi").len(), 10);
    insta::assert_snapshot!(name, [screen, shop.screen("adopt deployment/web --yes", 0).await].join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_kill_between_two_processes_hurries_the_resumed_run() {
    let shop = Shop::new(10, 10).await;
    shop.screen("rollout deployment/web --set limits.memory=128Mi --yes --timeout 30s", 5).await;
    shop.kill_one_with(OLD_LIMIT);
    shop.screen("resume deployment/web --yes --timeout 30s", 0).await;
    assert_eq!(shop.pods_with("128Mi").len(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_kill_after_a_cut_leads_to_its_undo_and_a_partial_raise_is_not_kept() {
    let shop = Shop::new(10, 10).await;
    let cut = shop.screen("rollout deployment/web --set limits.memory=40Mi --yes", 0).await;
    sleep(Duration::from_mins(1)).await;
    shop.kill_one_with("40Mi");
    sleep(Duration::from_mins(1)).await;
    insta::assert_snapshot!("after_a_cut", [cut, shop.screen("status deployment/web", 0).await].join("\n"));

    shop.screen("rollout deployment/web --set limits.memory=48Mi --yes", 0).await;
    sleep(Duration::from_mins(1)).await;
    shop.kill_one_with("48Mi");
    assert!(shop.screen("adopt deployment/web --yes", 7).await.contains("OOMKilled"));
}

#[tokio::test(start_paused = true)]
async fn a_single_kill_right_after_the_resize_is_at_the_new_limit_and_outlasts_a_retry() {
    let shop = Shop::new(1, 10).await;
    shop.kill_one_with(OLD_LIMIT);
    sleep(Duration::from_mins(1)).await;
    let kill = async || {
        sleep(Duration::from_secs(3)).await;
        shop.kill_one_with("80Mi");
    };
    let raise = "rollout deployment/web --set limits.memory=80Mi --yes";
    tokio::join!(shop.screen(raise, 8), kill());

    sleep(Duration::from_mins(2)).await;
    shop.screen(raise, 8).await;
    let persist = format!("{raise} --persist=adopt");
    tokio::join!(shop.screen(&persist, 8), kill());
    assert_eq!(shop.pods_with("80Mi").len(), 1);
}
