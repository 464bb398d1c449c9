//! `adopt --hold` for several workloads: its requests while it waits, a lost watch, and a killed process.

use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest, SandboxConfig, StatusError};
use rstest::rstest;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::environment::NAMESPACE;
use crate::world::process::Process;
use crate::world::{Shop, deployment};

const WORKLOADS: usize = 9;

async fn deploy(shop: &Shop, cpu: &str) {
    for index in 0..WORKLOADS {
        let resources = json!({"requests": {"cpu": cpu, "memory": "64Mi"}});
        shop.sandbox.apply(deployment(&format!("app{index}"), 1, &resources)).await.unwrap();
    }
}

async fn validated() -> Shop {
    let shop = Shop::empty(SandboxConfig::default()).await;
    deploy(&shop, "50m").await;
    sleep(Duration::from_secs(20)).await;
    for index in 0..WORKLOADS {
        let line = format!("rollout deployment/app{index} --set app=requests.cpu=60m --pause 0s --min-ready 0s --yes");
        shop.screen(&line, 0).await;
    }
    shop
}

async fn hold(shop: &Shop) -> Process {
    let mut adopt = shop.start("adopt -l app --hold --yes");
    assert!(timeout(Duration::from_secs(15), &mut adopt).await.is_err(), "{:?}", adopt.handle.output());
    assert_eq!(paused(shop), WORKLOADS);
    adopt
}

fn paused(shop: &Shop) -> usize {
    shop.sandbox.view().list("deployments", NAMESPACE).iter().filter(|one| one["spec"]["paused"] == true).count()
}

fn pod_uids(shop: &Shop) -> Vec<Value> {
    shop.sandbox.view().list("pods", NAMESPACE).iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}

#[rstest]
#[case::watched(Fault::None, 3, 4)]
#[case::silent_watch(Fault::Hang, 3, 15)]
#[case::forbidden_watch(Fault::Error(StatusError::new(403, "Forbidden", "no")), 50, 6)]
#[tokio::test(start_paused = true)]
async fn held_workloads_share_their_reads_and_see_the_sync(
    #[case] fault: Fault,
    #[case] max_reads: usize,
    #[case] max_seconds: u64,
) {
    let shop = validated().await;
    let pods = pod_uids(&shop);
    shop.sandbox.intercept(Some(Arc::new(move |_, request: &LoggedRequest| {
        let is_watch = request.path.ends_with("/deployments") && request.query.contains("watch=true");
        if is_watch { fault.clone() } else { Fault::None }
    })));
    let mut adopt = hold(&shop).await;

    shop.sandbox.clear_requests();
    assert!(timeout(Duration::from_secs(20), &mut adopt).await.is_err());
    let mut reads = shop.sandbox.requests();
    reads.retain(|request| !request.path.contains("/leases"));
    assert!(reads.len() <= max_reads, "{} reads: {reads:?}", reads.len());

    deploy(&shop, "60m").await;
    let (code, output) = timeout(Duration::from_secs(max_seconds), adopt.finish()).await.unwrap();
    assert_eq!((code, paused(&shop), pod_uids(&shop)), (0, 0, pods), "{output:?}");
}

#[tokio::test(start_paused = true)]
async fn the_resume_of_status_takes_over_all_holds_at_once() {
    let shop = validated().await;
    let pods = pod_uids(&shop);
    drop(hold(&shop).await);
    deploy(&shop, "60m").await;

    let status = shop.screen("status", 0).await;
    let (_, arguments) = status.lines().find_map(|line| line.split_once("kubectl kapr resume")).unwrap();
    let resume = shop.start_as(2, &format!("resume {arguments} --yes"));
    let (code, output) = timeout(Duration::from_secs(80), resume.finish()).await.unwrap();
    assert_eq!((code, paused(&shop), pod_uids(&shop)), (0, 0, pods), "{output:?}");
}
