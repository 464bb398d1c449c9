//! A run's API load under throttling and as part of a fleet.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{Fault, Phase, StatusError, Version};
use tokio::time::Instant;

use super::{
    NEW_CPU, OLD_CPU, ROLLBACK, assert_validates, count_requests, fail, inject, resizes_pod, rollout_with,
    run_until_pause, web,
};

const PATCH_DURATION: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
struct Patch {
    at: Instant,
    is_accepted: bool,
}

fn single_step() -> String {
    rollout_with("--requests cpu=150m --steps 100%")
}

fn too_many_requests(retry_after_seconds: u32) -> Fault {
    let error = StatusError::new(429, "TooManyRequests", "Too many requests, please try again later.");
    Fault::Error(error.retry_after(retry_after_seconds))
}

/// The server handles four patches at a time and throttles the rest with `Retry-After: 7`.
#[tokio::test(start_paused = true)]
async fn throttling_pauses_patches_and_lowers_concurrency() {
    let shop = web(40).version(Version::V1_38).start().await;
    let patches = Arc::new(Mutex::new(Vec::<Patch>::new()));
    let log = patches.clone();
    inject(&shop, move |phase, request| {
        if phase != Phase::Before || !resizes_pod(request) {
            return Fault::None;
        }
        let mut log = log.lock().unwrap();
        let in_flight = log.iter().filter(|patch| patch.is_accepted && patch.at.elapsed() < PATCH_DURATION).count();
        let is_accepted = in_flight < 4;
        log.push(Patch { at: Instant::now(), is_accepted });
        if is_accepted { Fault::Delay(PATCH_DURATION) } else { too_many_requests(7) }
    });

    assert_validates(&shop, shop.spawn(&single_step()), NEW_CPU, 40).await;

    let patches = patches.lock().unwrap().clone();
    let later = patches.iter().filter(|patch| patch.at - patches[0].at >= PATCH_DURATION).collect::<Vec<_>>();
    assert_eq!((later[0].at - patches[0].at).as_secs(), 7);
    // The first burst resized 4 of the 40 pods. No patch for the others is throttled.
    assert_eq!(later.iter().map(|patch| patch.is_accepted).collect::<Vec<_>>(), [true; 36]);
}

/// Throttling is treated like an outage: it is no evidence against the values, and would block a rollback too.
#[tokio::test(start_paused = true)]
async fn throttled_time_does_not_count_toward_the_resize_timeout() {
    let shop = web(3).version(Version::V1_38).start().await;
    for (line, cpu) in [(single_step().as_str(), NEW_CPU), (ROLLBACK, OLD_CPU)] {
        // Twice the timeout.
        let end = Instant::now() + Duration::from_mins(2);
        fail(&shop, || too_many_requests(32), move |request| resizes_pod(request) && Instant::now() < end);

        shop.kapr(line).await.succeeds();

        shop.assert_all_at("web", cpu);
    }
}

/// A fleet shares informers from 20 workloads on. Only `web` needs a run.
#[tokio::test(start_paused = true)]
async fn a_fleet_run_does_not_poll_during_a_pause() {
    let others = (1..20).map(|number| format!("other-{number}"));
    let world = others.fold(web(2), |world, name| world.deployment(&name, 1, NEW_CPU));
    let shop = world.version(Version::V1_38).start().await;
    let mut run = run_until_pause(&shop, "rollout -l app --requests cpu=150m --pause 3m --yes -o json", 0).await;
    run.run_for(Duration::from_secs(30)).await;
    shop.sandbox.clear_requests();

    run.run_for(Duration::from_secs(90)).await;

    for resource in ["/configmaps", "/deployments", "/replicasets", "/events"] {
        let reads = count_requests(&shop, |request| request.method == "GET" && request.path.contains(resource));
        assert_eq!(reads, 0, "{resource}");
    }
}
