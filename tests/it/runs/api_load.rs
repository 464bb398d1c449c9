//! A run's API load under throttling and as part of a fleet.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::core::preflight::capacity::NodeDetail;
use kapr::core::record::run::policy::Policy;
use kapr::sandbox::{DenyRule, Fault, LoggedRequest, NodeConfig, Phase, SandboxConfig, StatusError, Version};
use kapr::store::Store as _;
use rstest::rstest;
use tokio::time::Instant;

use super::harness::{NAMESPACE, RunHarness, TestCommand, TestProcess, WEB, policy};

const MORE_CPU: &str = "app=requests.cpu=150m";

fn single_step() -> Policy {
    Policy { steps: "100%".parse().unwrap(), ..policy() }
}

/// A workload with this many pods on four nodes.
async fn four_node_cluster(pods: usize) -> RunHarness {
    let nodes = (1..=4).map(|index| NodeConfig::new(&format!("node-{index}"), "16", "16Gi")).collect();
    let config = SandboxConfig { nodes, version: Version::V1_38, ..SandboxConfig::default() };
    RunHarness::start(config, &WEB.replace("replicas: 11", &format!("replicas: {pods}")), pods).await
}

/// A process with the shared informers of a fleet of 20 workloads.
fn fleet_process(harness: &RunHarness) -> TestProcess {
    let ann = harness.process("ann");
    ann.cluster.enable_node_informer(20);
    ann.cluster.start_informers(NAMESPACE);
    ann.store.start_informer(NAMESPACE);
    ann
}

fn too_many_requests(retry_after_seconds: u32) -> Fault {
    let error = StatusError::new(429, "TooManyRequests", "Too many requests, please try again later.");
    Fault::Error(error.retry_after(retry_after_seconds))
}

fn count_reads(harness: &RunHarness, path_part: &str) -> usize {
    let requests = harness.sandbox.requests();
    requests.iter().filter(|request| request.method == "GET" && request.path.contains(path_part)).count()
}

/// The server handles four patches at a time and throttles the rest with `Retry-After: 7`.
#[tokio::test(start_paused = true)]
async fn throttling_pauses_patches_and_lowers_concurrency() {
    const PATCH_DURATION: Duration = Duration::from_millis(100);
    let harness = four_node_cluster(40).await;
    let patches = Arc::new(Mutex::new(Vec::<(Instant, bool)>::new()));
    let log = Arc::clone(&patches);
    harness.sandbox.intercept(Some(Arc::new(move |phase, request: &LoggedRequest| {
        if phase != Phase::Before || !request.path.ends_with("/resize") {
            return Fault::None;
        }
        let mut log = log.lock().unwrap();
        let is_accepted =
            log.iter().filter(|(at, is_accepted)| *is_accepted && at.elapsed() < PATCH_DURATION).count() < 4;
        log.push((Instant::now(), is_accepted));
        if is_accepted { Fault::Delay(PATCH_DURATION) } else { too_many_requests(7) }
    })));
    let result = harness.process("ann").execute(TestCommand::Rollout(MORE_CPU, single_step())).await.unwrap();
    assert_eq!(result.exit_code(), 0);
    assert!(harness.all_have("150m"));
    let patches = patches.lock().unwrap();
    let (first_burst, later): (Vec<_>, Vec<_>) =
        patches.iter().copied().partition(|(at, _)| *at - patches[0].0 < PATCH_DURATION);
    assert_eq!((later[0].0 - first_burst[0].0).as_secs(), 7);
    // The first burst resized 4 of the 40 pods. No patch for the others is throttled.
    assert_eq!(later.iter().map(|(_, is_accepted)| *is_accepted).collect::<Vec<_>>(), [true; 36]);
}

#[tokio::test(start_paused = true)]
async fn a_fleet_run_does_not_poll_during_a_pause() {
    let mut counts = Vec::new();
    for pause in [30, 120] {
        let harness = four_node_cluster(2).await;
        let policy = Policy { pause: Duration::from_secs(pause).into(), ..single_step() };
        assert_eq!(
            fleet_process(&harness).execute(TestCommand::Rollout(MORE_CPU, policy)).await.unwrap().exit_code(),
            0
        );
        counts.push(["/configmaps", "/deployments", "/replicasets", "/events"].map(|part| count_reads(&harness, part)));
    }
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test(start_paused = true)]
async fn a_health_probe_is_shared_briefly_between_runs() {
    let harness = four_node_cluster(1).await;
    let ann = harness.process("ann");
    let owner = harness.record_owner(&ann).await;
    for round in 1..=2 {
        futures::future::try_join_all((0..20).map(|_| ann.store.probe(&owner))).await.unwrap();
        assert_eq!(count_reads(&harness, "/leases"), round);
        // Let the cached probe result expire.
        tokio::time::advance(Duration::from_secs(2)).await;
    }
}

/// Compares cached and direct reads of two nodes, before and after a resize. `direct_reads` is the number of node
/// requests for the second cached read: 2 if the cache is not used.
#[rstest]
#[case::cached(20, None, 0)]
#[case::the_cluster_is_larger_than_the_fleet(1, None, 2)]
#[case::list_denied(20, Some(("list", "nodes")), 2)]
#[case::watch_denied(20, Some(("watch", "pods")), 2)]
#[tokio::test(start_paused = true)]
async fn the_node_cache_matches_direct_reads(
    #[case] workloads: usize,
    #[case] denied: Option<(&str, &str)>,
    #[case] direct_reads: usize,
) {
    let harness = four_node_cluster(8).await;
    let cached = harness.process("ann");
    cached.cluster.enable_node_informer(workloads);
    let read_capacity = async |process: &TestProcess| {
        let names = vec!["node-1".into(), "node-2".into()];
        let mut nodes =
            process.cluster.capacity.read(&harness.sandbox.client(), NAMESPACE, names, NodeDetail::Pods).await;
        for node in &mut nodes {
            node.pods.sort_by(|a, b| a.name.cmp(&b.name));
        }
        nodes
    };
    harness.sandbox.deny(denied.map(|(verb, resource)| DenyRule::new(verb, "", resource, "")).into_iter().collect());
    let before = read_capacity(&cached).await;
    assert_eq!(before, read_capacity(&harness.process("bob")).await);
    tokio::time::sleep(Duration::from_secs(15)).await;
    harness.sandbox.deny(Vec::new());
    harness.process("bob").execute(TestCommand::Rollout(MORE_CPU, single_step())).await.unwrap();
    harness.sandbox.clear_requests();
    let after = read_capacity(&cached).await;
    assert_eq!(count_reads(&harness, "/nodes"), direct_reads);
    assert_ne!(after, before);
    assert_eq!(after, read_capacity(&harness.process("bob")).await);
}

/// Throttling is treated like an outage: it is no evidence against the values, and would block a rollback too.
#[tokio::test(start_paused = true)]
async fn throttled_time_does_not_count_toward_the_resize_timeout() {
    let harness = four_node_cluster(3).await;
    for (command, cpu) in [(TestCommand::Rollout(MORE_CPU, single_step()), "150m"), (TestCommand::RollBack, "100m")] {
        let until = Instant::now() + single_step().resize_timeout * 2;
        harness.sandbox.intercept(Some(Arc::new(move |_, request: &LoggedRequest| {
            if request.path.ends_with("/resize") && Instant::now() < until {
                too_many_requests(32)
            } else {
                Fault::None
            }
        })));
        assert_eq!(harness.process("ann").execute(command).await.unwrap().exit_code(), 0);
        assert!(harness.all_have(cpu));
    }
}
