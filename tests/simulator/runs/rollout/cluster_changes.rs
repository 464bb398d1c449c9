//! Cluster changes during a run. Each has a defined outcome.
//!
//! | event | what the run does | exit code |
//! |---|---|---|
//! | a pod is deleted, or the workload is scaled or restarted | selects other pods for the free slots | 0 |
//! | the workload has no pods | waits up to `--resize-timeout` for new ones | 0 or 3 |
//! | pods become unready during a pause | waits until they are ready or time out | 0 or 3 |
//! | another client changes a selected pod's resources | names it, and leaves that pod alone | 8 |
//! | the record is deleted | recreates it from memory, retrying until a signal, `--timeout` or a takeover; stops if another has replaced it | 0 or 6 |
//! | the API server or etcd is unreachable | reports it within 5 s, and continues afterwards | 0 |
//! | a kubelet stops | waits; after the timeout, reports its pods as `NotRestored` | 0 or 4 |
//! | the credentials expire | reloads them; stops if they are rejected again | 0 or 7 |
//! | a permission is revoked, or admission rejects the record or lease | stops, and can be resumed | 7 |
//! | the response to a patch is lost | reads the pod before retrying; a rollback waits a minute, until that patch can no longer apply | 0 |
//! | a record write gets no response | retries it; a signal or `--timeout` ends the retries after 3 s, and the run can be resumed | 0 |
//! | the process is suspended for more than 5 s | relists the pods first; stops if another process has taken over | 0 or 6 |

use std::time::Duration;

use kapr::sandbox::{Fault, Version};
use rstest::rstest;
use serde_json::{Value, json};

use super::{
    NEW_CPU, OLD_CPU, ROLLBACK, VALIDATED, assert_contains, assert_rolled_back, assert_validates, count_pods, denials,
    entries_of, inject, pod_with, pods_in_state, resize, rollout_to, rollout_with, run_preflight, run_until_pause,
    run_until_printed, scale, waits_for, web,
};
use crate::environment::NAMESPACE;
use crate::runs::VALUES;
use crate::world::Shop;
use crate::world::process::Process;

/// In the pause of its first step, with one of four pods resized.
async fn paused_run(shop: &Shop) -> Process {
    run_until_pause(shop, &rollout_to("150m"), 0).await
}

#[tokio::test(start_paused = true)]
async fn a_deleted_selected_pod_gets_a_substitute() {
    let shop = web(4).start().await;
    let run = paused_run(&shop).await;

    shop.delete(&format!("pods/{}", pod_with(&shop, NEW_CPU))).await;

    let result = assert_validates(&shop, run, NEW_CPU, 4).await.result();
    assert_eq!(pods_in_state(&result, "Gone").len(), 1);
}

#[rstest]
#[case::later_steps_select_new_pods(4, "25%,50%,100%", 0, 7)]
#[case::pods_of_the_last_pause_are_resized(4, "50%,100%", 1, 7)]
#[case::removed_pods_are_not_waited_for(4, "25%,50%,100%", 0, 2)]
#[case::removed_selected_pods_do_not_count_as_lost(12, "25%,100%", 0, 2)]
#[tokio::test(start_paused = true)]
async fn a_run_follows_a_scaled_workload(
    #[case] before: usize,
    #[case] steps: &str,
    #[case] scaled_in_step: usize,
    #[case] after: usize,
) {
    let shop = web(before).start().await;
    let line = rollout_with(&format!("--requests cpu=150m --steps {steps} --pause 8s"));
    let run = run_until_pause(&shop, &line, scaled_in_step).await;

    scale(&shop, after).await;

    assert_validates(&shop, run, NEW_CPU, after).await;
}

#[tokio::test(start_paused = true)]
async fn a_scale_to_zero_during_a_pause_is_reported_as_a_wait() {
    let shop = web(1).start().await;
    let mut run = run_until_pause(&shop, &rollout_with("--requests cpu=150m --pause 20s"), 0).await;

    scale(&shop, 0).await;
    run.run_for(Duration::from_secs(30)).await;
    assert_eq!(waits_for(&run.handle.output(), "NoPods").len(), 1);
    scale(&shop, 3).await;

    let output = assert_validates(&shop, run, NEW_CPU, 3).await;
    assert_eq!(waits_for(&output, "NoPods").len(), 1);
    let mut later = output.events().into_iter().skip_while(|event| event["on"]["reason"] != "NoPods");
    assert!(later.any(|event| event["kind"] == "StepStarted" && event["step"] == 0));
}

#[tokio::test(start_paused = true)]
async fn pods_from_a_rollout_restart_are_resized() {
    let shop = web(4).start().await;
    let run = paused_run(&shop).await;

    let restart = json!({"spec": {"template": {"metadata": {"annotations": {"restartedAt": "now"}}}}});
    shop.patch_object("deployments/web", &restart).await;

    assert_validates(&shop, run, NEW_CPU, 4).await;
}

#[tokio::test(start_paused = true)]
async fn replacements_of_drained_pods_are_resized() {
    let shop = web(4).start().await;
    let run = paused_run(&shop).await;

    for pod in shop.pod_names("web") {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}});
        let path = format!("/api/v1/namespaces/shop/pods/{pod}/eviction");
        shop.sandbox.request("POST", &path, "application/json", eviction.to_string().into()).await.unwrap();
    }

    assert_validates(&shop, run, NEW_CPU, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_another_client_resizes_is_left_alone() {
    let shop = web(4).start().await;
    let run = run_until_pause(&shop, &rollout_with("--requests cpu=150m --steps 2,100%"), 0).await;

    resize(&shop, &pod_with(&shop, NEW_CPU), "777m").await;

    let result = run.end().await.exits_with(8).result();
    assert_eq!(result["outcome"], VALIDATED);
    let [foreign] = &pods_in_state(&result, "Foreign")[..] else { panic!("{result}") };
    assert_eq!(foreign["message"], "field manager \"tuner\" set container app requests.cpu to 777m");
    assert_eq!(shop.pods_at("web", "requests.cpu=777m"), 1);

    shop.kapr(ROLLBACK).await.exits_with(8);
    assert_eq!(shop.pods_at("web", "requests.cpu=777m"), 1);
    assert_eq!(shop.pods_at("web", OLD_CPU), 3);
}

#[rstest]
#[case::workload("/apis/apps/v1/namespaces/shop/deployments/web")]
#[case::namespace("/api/v1/namespaces/shop")]
#[tokio::test(start_paused = true)]
async fn a_deletion_ends_the_run_without_a_denial(#[case] path: &str) {
    let shop = web(4).start().await;
    let run = paused_run(&shop).await;

    shop.sandbox.request("DELETE", path, "application/json", bytes::Bytes::new()).await.unwrap();

    assert_rolled_back(&run.end().await.exits_with(3), "WorkloadGone");
    assert_eq!(entries_of(&shop, "denied"), [] as [Value; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_recreated_workload_ends_the_run() {
    let shop = web(4).start().await;
    let run = paused_run(&shop).await;

    shop.delete("deployments/web").await;
    shop.sandbox.apply_yaml(&shop.read("web.yaml")).await.unwrap();

    assert_rolled_back(&run.end().await.exits_with(3), "WorkloadGone");
    shop.settle().await;
    assert_eq!(shop.pod_values("web"), [VALUES; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_full_quota_rolls_back_without_a_denial() {
    let shop = web(4).start().await;
    let run = paused_run(&shop).await;

    let quota = "{apiVersion: v1, kind: ResourceQuota, metadata: {name: most, namespace: shop}, \
                 spec: {hard: {requests.cpu: 500m}}}";
    shop.sandbox.apply_yaml(quota).await.unwrap();

    let output = run.end().await.exits_with(3);
    assert_contains(&assert_rolled_back(&output, "NamespaceLimit")["message"], "exceeded quota");
    assert_eq!(denials(&shop).await, [] as [Value; 0]);
    shop.assert_all_at("web", OLD_CPU);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: repeats a run for each suspension"]
async fn a_suspended_process_fails_no_pod() {
    for tenths in 0..70 {
        println!("suspended after {tenths} tenths of a second");
        let shop = web(4).start().await;
        // Delays responses, so that the first reconcile after the suspension sees a stale cache.
        inject(&shop, |_, _| Fault::Delay(Duration::from_millis(150)));
        let mut run = shop.spawn(&rollout_to("150m"));
        run_until_printed(&mut run, &[r#""kind":"Started""#]).await;
        run.run_for(Duration::from_millis(100 * tenths)).await;

        // Longer than --resize-timeout. No other process takes over.
        tokio::time::sleep(Duration::from_mins(3)).await;

        assert_validates(&shop, run, NEW_CPU, 4).await;
    }
}

/// The pods need 200Mi to start. Before Kubernetes 1.37, the pod-level cgroup may keep the old limit, so a failure does
/// not deny the revision.
#[rstest]
#[case::recovered(Version::V1_37, "256Mi", 0, 2, 0)]
#[case::still_too_low(Version::V1_37, "160Mi", 3, 0, 1)]
#[case::stale_pod_cgroup(Version::V1_34, "256Mi", 3, 0, 0)]
#[tokio::test(start_paused = true)]
async fn raising_the_memory_limit_of_crash_looping_pods(
    #[case] version: Version,
    #[case] limit: &str,
    #[case] code: u8,
    #[case] ready: usize,
    #[case] denied: usize,
) {
    let shop = web(2).version(version).start().await;
    // A run that only raised values would be a rescue, which keeps them despite OOM kills.
    let line = rollout_with(&format!("--limits memory={limit} --requests cpu=90m --persist adopt"));
    let run = run_preflight(&shop, &line).await;
    shop.sandbox.behave(NAMESPACE, "web", |pod| pod.startup_memory = Some(200 << 20));
    for pod in shop.pod_names("web") {
        shop.sandbox.oom_kill(NAMESPACE, &pod);
    }
    let is_looping = |pod: &Value| pod.to_string().contains("CrashLoopBackOff");
    shop.until("the pods are in a crash loop", |view| count_pods(view, is_looping) == 2).await;

    run.end().await.exits_with(code);

    assert_eq!(shop.sandbox.view().ready_pods(NAMESPACE, "web"), ready);
    assert_eq!(denials(&shop).await.len(), denied);
}
