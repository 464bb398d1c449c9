//! The requests that a large fleet sends. These tests have no transcript.

use std::collections::BTreeSet;
use std::time::Duration;

use kapr::sandbox::{DenyRule, LoggedRequest};

use super::cluster::{CPU, deployment};
use super::journey::Journey;

const ROLLOUT: &str = "rollout -f shop.yaml --parallel=10 --max-failed=1 --steps=100% --pause=0s --min-ready=1s --yes";

/// The Deployments `w0`, `w1`, … and a file that gives each of them 50m.
async fn fleet(count: usize) -> Journey {
    let names = (0..count).map(|number| format!("w{number}"));
    let mut journey = Journey::start(&names.clone().map(|name| deployment(&name, 2)).collect::<Vec<_>>()).await;
    let entries = names.map(|name| format!("{name} requests.cpu=50m")).collect::<Vec<_>>();
    journey.recommend(&entries.iter().map(String::as_str).collect::<Vec<_>>());
    journey
}

#[tokio::test(start_paused = true)]
async fn cluster_wide_reads_are_shared() {
    // Before and after the confirmation.
    const MAX_READS: usize = 2;
    let mut journey = fleet(10).await;
    journey.kapr(ROLLOUT, 0).await;

    let log = journey.sandbox.requests();
    for suffix in ["/horizontalpodautoscalers", "/resourcequotas", "/cluster-autoscaler-status"] {
        let reads = log.iter().filter(|request| request.path.ends_with(suffix)).count();
        assert!((1..=MAX_READS).contains(&reads), "{suffix}: {reads} times");
    }

    let reviews = log.iter().filter(|request| request.path.ends_with("/selfsubjectaccessreviews"));
    let permissions = reviews.clone().map(|request| request.body.to_vec()).collect::<BTreeSet<_>>();
    assert!(reviews.count() <= permissions.len() * MAX_READS);
}

/// A list by label makes the API server scan every pod in the namespace, so a fleet lists only once.
#[tokio::test(start_paused = true)]
async fn a_large_fleet_lists_and_watches_each_kind_once() {
    let mut journey = fleet(20).await;
    journey.sandbox.behave("shop", "w3", |pod| pod.crash_after_resize = Some(Duration::from_millis(200)));
    journey.sandbox.clear_requests();
    journey.kapr(ROLLOUT, 8).await;

    let log = journey.sandbox.requests();
    for kind in ["pods", "deployments", "replicasets", "configmaps"] {
        let reads = log.iter().filter(|request| request.path.ends_with(&format!("/namespaces/shop/{kind}")));
        let reads = reads.filter(|request| !request.path.contains("metrics.k8s.io"));
        // Ignore reads with one workload's label selector (`app=`).
        let reads = reads.filter(|request| request.method == "GET" && !request.query.contains("app%3D"));
        let reads = reads.map(|request| if request.is_watch() { "watch" } else { "list" });
        assert_eq!(reads.collect::<Vec<_>>(), ["list", "watch"], "{kind}");
    }
    assert_eq!(requests_for_one_workload(&log).len(), 14, "{:#?}", requests_for_one_workload(&log));

    // Again, with an existing record and lease.
    journey.edit("shop.yaml", "50m", "60m");
    journey.sandbox.clear_requests();
    journey.kapr(ROLLOUT, 8).await;
    let requests = requests_for_one_workload(&journey.sandbox.requests());
    assert_eq!(requests.len(), 14, "{requests:#?}");
}

/// The requests for `w7`, an arbitrary workload. Of its resizes, only dry runs are included.
fn requests_for_one_workload(log: &[LoggedRequest]) -> Vec<String> {
    let names_workload =
        |request: &LoggedRequest| String::from_utf8_lossy(&request.body).contains("\"kapr-deployment-w7\"");
    let matching = log.iter().filter(|request| {
        request.path.ends_with("w7")
            || request.path.contains("w7-")
            || request.query.contains("app%3Dw7")
            || names_workload(request)
    });
    let matching = matching.filter(|request| !request.path.ends_with("/resize") || request.query.contains("dryRun"));
    let mut requests = matching.map(|request| format!("{} {}", request.method, request.path)).collect::<Vec<_>>();
    // Count two lease writes, to acquire and release it. The number of probes and renewals depends on the duration.
    let mut lease_writes = 0;
    requests.retain(|request| {
        let is_lease = request.contains("/leases");
        let is_lease_write = is_lease && !request.starts_with("GET");
        lease_writes += usize::from(is_lease_write);
        !is_lease || (is_lease_write && lease_writes <= 2)
    });
    requests
}

#[tokio::test(start_paused = true)]
async fn without_list_permission_each_workload_is_read_separately() {
    let mut journey = fleet(20).await;
    journey.sandbox.deny(vec![
        DenyRule::new("list", "apps", "deployments", ""),
        DenyRule::new("watch", "apps", "replicasets", ""),
        DenyRule::new("watch", "", "configmaps", ""),
        DenyRule::new("list", "admissionregistration.k8s.io", "mutatingadmissionpolicies", ""),
    ]);

    journey.kapr(ROLLOUT, 0).await;
    assert_eq!(journey.pods("w19", CPU), ["50m"; 2]);
}
