//! Network and API server faults: random request failures, failing watches and outages, none of which may change the
//! outcome. Also checks that a rejected lease claim is not retried.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use kapr::sandbox::{Fault, LoggedRequest, Phase, SeededRng, StatusError, WatchEnd};
use rstest::rstest;
use tokio::time::Instant;

use super::{
    NEW_CPU, VALIDATED, assert_validates, count_requests, creates_record, entries_of, etcd_timeout, inject, rollout_to,
    rollout_with, run_until_pause, time_of, waits_for, web, writes_lease, writes_record,
};
use crate::effort::seeds;
use crate::world::{Shop, on_paused_clock};

/// Injects faults into 10% of kapr's requests, and counts them.
fn inject_faults(shop: &Shop, seed: u64, count: Arc<AtomicUsize>) {
    let rng = Mutex::new(SeededRng(seed));
    inject(shop, move |phase, request| {
        let mut rng = rng.lock().unwrap();
        if rng.below(20) != 0 {
            return Fault::None;
        }
        count.fetch_add(1, Ordering::Relaxed);
        match phase {
            Phase::Before => fault_before(&mut rng, request.is_watch()),
            Phase::After(_) => fault_after(&mut rng, request.is_watch()),
        }
    });
}

fn expired() -> Fault {
    Fault::Error(StatusError::new(410, "Expired", "too old resource version: 1 (2)"))
}

/// A fault before the server applies the request.
fn fault_before(rng: &mut SeededRng, is_watch: bool) -> Fault {
    let throttled = StatusError::new(429, "TooManyRequests", "too many requests, please try again later");
    // The last fault, 410, applies only to watches.
    match rng.below(5 + u64::from(is_watch)) {
        0 => Fault::Error(throttled.retry_after(1)),
        1 => etcd_timeout(),
        2 => Fault::Error(StatusError::new(503, "ServiceUnavailable", "apiserver is shutting down")),
        3 => Fault::Drop,
        4 => Fault::Delay(Duration::from_secs(5)),
        _ => expired(),
    }
}

/// A fault after the server has applied the request.
fn fault_after(rng: &mut SeededRng, is_watch: bool) -> Fault {
    if is_watch {
        let watch_ends = [WatchEnd::Closed, WatchEnd::HalfLine, WatchEnd::Expired];
        let watch_end = watch_ends[usize::try_from(rng.below(3)).unwrap()];
        return Fault::End(Duration::from_secs(rng.below(5)), watch_end);
    }
    match rng.below(4) {
        0 => Fault::Error(StatusError::new(504, "Timeout", "request did not complete within the allotted timeout")),
        1 => Fault::Drop,
        2 => Fault::Truncate,
        _ => Fault::Delay(Duration::from_secs(5)),
    }
}

/// Checks the outcome of a rollout, and returns how long it took.
async fn run_despite_faults(shop: &Shop) -> Duration {
    let started = Instant::now();
    let line = rollout_with("--requests cpu=150m --timeout 30m");
    let mut ended = shop.kapr(&line).await;
    // Repeats a command whose run has failed to start, as a user would.
    for _ in 0..20 {
        if ended.output.events_of("Result").is_empty() {
            ended = shop.kapr(&line).await;
        }
    }
    let took = started.elapsed();

    shop.sandbox.intercept(None);
    assert_eq!(ended.output.result()["outcome"], VALIDATED);
    shop.assert_all_at("web", NEW_CPU);
    assert_eq!(entries_of(shop, "denied"), [] as [serde_json::Value; 0]);
    assert_eq!(entries_of(shop, "ended").len(), 1);
    assert!(shop.leases_are_free());
    took
}

#[test]
fn faults_keep_the_outcome_and_at_most_triple_the_duration() {
    let mut baseline = Duration::ZERO;
    on_paused_clock(async { baseline = run_despite_faults(&web(5).start().await).await });
    let faults = Arc::new(AtomicUsize::new(0));

    for seed in seeds(100) {
        println!("SEED={seed}");
        on_paused_clock(async {
            let shop = web(5).start().await;
            inject_faults(&shop, seed, faults.clone());
            let took = run_despite_faults(&shop).await;
            assert!(took <= baseline * 3, "took {took:?}, and {baseline:?} without faults");
        });
    }

    let faults = faults.load(Ordering::Relaxed);
    assert!(faults > 5 * seeds(100).count(), "only {faults} faults");
}

/// Every watch fails. The run must proceed on relists without overloading the server.
#[rstest]
#[case::closed_at_once(Some(WatchEnd::Closed))]
#[case::truncated_at_once(Some(WatchEnd::HalfLine))]
#[case::expired_at_once(Some(WatchEnd::Expired))]
#[case::rejected_as_expired(None)]
#[tokio::test(start_paused = true)]
async fn a_run_completes_although_every_watch_fails(#[case] watch_end: Option<WatchEnd>) {
    let shop = web(4).start().await;
    inject(&shop, move |phase, request| match (phase, watch_end) {
        (Phase::Before, None) if request.is_watch() => expired(),
        (Phase::After(_), Some(watch_end)) if request.is_watch() => Fault::End(Duration::ZERO, watch_end),
        _ => Fault::None,
    });
    let started = Instant::now();

    assert_validates(&shop, shop.spawn(&rollout_to("150m")), NEW_CPU, 4).await;

    let took = started.elapsed();
    let opened = count_requests(&shop, LoggedRequest::is_watch) as u64;
    assert!(took < Duration::from_mins(1), "{took:?}");
    assert!((1..=took.as_secs() * 10).contains(&opened), "{opened} watches in {took:?}");
}

/// Every request hangs for 20 s from the first that matches. Open watches stay open. Returns a cell for that time.
fn inject_outage(shop: &Shop, is_trigger: fn(&LoggedRequest) -> bool) -> Arc<OnceLock<jiff::Timestamp>> {
    let outage_start = Arc::new(OnceLock::new());
    let began = outage_start.clone();
    let clock = shop.clock.clone();
    inject(shop, move |_, request| {
        if is_trigger(request) {
            began.get_or_init(|| clock.now());
        }
        let is_down = began.get().is_some_and(|at| clock.now().duration_since(*at).as_secs() < 20);
        if is_down { Fault::Hang } else { Fault::None }
    });
    outage_start
}

fn reads_lease(request: &LoggedRequest) -> bool {
    request.method == "GET" && request.path.contains("/leases/")
}

#[rstest]
#[case::while_reading(reads_lease)]
#[case::while_writing(writes_record)]
#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_within_5_s(#[case] is_trigger: fn(&LoggedRequest) -> bool) {
    let shop = web(4).start().await;
    let run = run_until_pause(&shop, &rollout_to("150m"), 0).await;
    let outage_start = inject_outage(&shop, is_trigger);

    let output = assert_validates(&shop, run, NEW_CPU, 4).await;

    let reports = waits_for(&output, "Cluster");
    assert!((1..=3).contains(&reports.len()), "{reports:#?}");
    let delay = time_of(&reports[0]).duration_since(*outage_start.get().unwrap());
    assert!(delay.unsigned_abs() <= Duration::from_secs(5), "reported after {delay}");
    assert_ne!(output.events_of("Waiting").last(), reports.last(), "its end is reported");
}

#[tokio::test(start_paused = true)]
async fn an_outage_during_the_first_write_is_reported_within_5_s() {
    let shop = web(1).start().await;
    inject_outage(&shop, creates_record);
    let mut run = shop.spawn(&rollout_to("150m"));

    run.run_for(Duration::from_secs(5)).await;

    assert_ne!(waits_for(&run.handle.output(), "Cluster"), [] as [serde_json::Value; 0]);
}

/// A released lease is claimed with a JSON patch. A failed `test` operation in it is retried as a conflict, but these
/// rejections must not be.
#[rstest]
#[case::permission(403, "leases is forbidden: User \"bob\" cannot patch resource \"leases\"")]
#[case::webhook(400, "admission webhook \"team.example.com\" denied the request: no label")]
#[case::policy(422, "ValidatingAdmissionPolicy 'team' with binding 'team' denied request: no label")]
#[tokio::test(start_paused = true)]
async fn a_rejected_claim_of_a_released_lease_is_not_retried(#[case] code: u16, #[case] rejection: &'static str) {
    let shop = web(1).start().await;
    shop.kapr(&rollout_to("150m")).await.succeeds();
    shop.sandbox.clear_requests();
    inject(&shop, move |phase, request| {
        let is_rejected = phase == Phase::Before && writes_lease(request);
        if is_rejected { Fault::Error(StatusError::new(code, "", rejection)) } else { Fault::None }
    });

    let output = shop.kapr(&rollout_to("200m")).await.exits_with(7);

    assert_eq!(output.events_of("Error")[0]["message"], format!("cannot acquire the lease: {rejection}"));
    assert_eq!(count_requests(&shop, writes_lease), 1);
}
