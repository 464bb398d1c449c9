//! Network and API server faults: random request failures, failing watches and outages, none of which may change the
//! outcome. Also checks that a rejected lease claim is not retried.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::clock::Clock as _;
use kapr::core::record::run::outcome::{Conclusion, RunOutcome};
use kapr::core::rollout::event::Event;
use kapr::core::rollout::wait_reason::WaitReason;
use kapr::engine::RunError;
use kapr::sandbox::{Fault, LoggedRequest, Phase, SeededRng, StatusError, WatchEnd};
use rstest::rstest;
use tokio::time::Instant;

use crate::runs::harness::{RunHarness, TestCommand, is_from_kapr, policy};
use crate::support::effort::{is_full, seed_count};

/// Injects faults into 10% of kapr's requests, and counts them.
fn inject_faults(harness: &RunHarness, seed: u64) -> Arc<Mutex<u32>> {
    let (rng, count) = (Mutex::new(SeededRng(seed)), Arc::new(Mutex::new(0)));
    let counter = count.clone();
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        if !is_from_kapr(request) {
            return Fault::None;
        }
        let mut rng = rng.lock().unwrap();
        let fault = match phase {
            Phase::Before if rng.below(20) == 0 => fault_before(&mut rng, request.is_watch()),
            Phase::After(_) if rng.below(20) == 0 => fault_after(&mut rng, request.is_watch()),
            Phase::Before | Phase::After(_) => Fault::None,
        };
        if !matches!(fault, Fault::None) {
            *counter.lock().unwrap() += 1;
        }
        fault
    })));
    count
}

/// A fault before the server applies the request.
fn fault_before(rng: &mut SeededRng, is_watch: bool) -> Fault {
    let throttled = StatusError::new(429, "TooManyRequests", "too many requests, please try again later");
    // The last fault, 410, applies only to watches.
    match rng.below(5 + u64::from(is_watch)) {
        0 => Fault::Error(throttled.retry_after(1)),
        1 => Fault::Error(StatusError::new(500, "InternalError", "etcdserver: request timed out")),
        2 => Fault::Error(StatusError::new(503, "ServiceUnavailable", "apiserver is shutting down")),
        3 => Fault::Drop,
        4 => Fault::Delay(Duration::from_secs(5)),
        _ => Fault::Error(StatusError::new(410, "Expired", "too old resource version: 1 (2)")),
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

/// Runs a rollout with faults from this seed, or with none, and checks its outcome. Returns its duration and the number
/// of faults.
async fn run_with_faults(seed: Option<u64>) -> (Duration, u32) {
    let harness = RunHarness::with_eleven_pods().await;
    let faults = seed.map(|seed| inject_faults(&harness, seed));
    let started = Instant::now();
    // Retry a run that failed to start, as a user would.
    let mut tries = 0;
    let result = loop {
        let process = harness.process("ann");
        let run = process.execute(TestCommand::Rollout("app=requests.cpu=150m", policy()));
        let result = tokio::time::timeout(Duration::from_mins(30), run).await;
        let Ok(result) = result else { panic!("seed {seed:?} hangs: {:#?}", process.events_json().pop()) };
        match result {
            Ok(result) => break result,
            Err(error) => {
                tries += 1;
                assert!(tries < 20, "seed {seed:?}: {error:?}");
            }
        }
    };
    let took = started.elapsed();
    harness.sandbox.intercept(None);
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence), "seed {seed:?}");
    assert!(harness.all_have("150m"), "seed {seed:?}: {:?}", harness.cpus());
    let record = harness.record().await;
    assert!(record.compacted.denied.is_empty(), "seed {seed:?}");
    assert!(record.active().is_none(), "seed {seed:?}");
    assert!(harness.lease_is_free(), "seed {seed:?}");
    (took, faults.map_or(0, |count| *count.lock().unwrap()))
}

#[tokio::test(start_paused = true)]
async fn faults_keep_the_outcome_and_at_most_triple_the_duration() {
    let seeds = seed_count(100);
    let (baseline, _) = run_with_faults(None).await;
    let (mut slowest, mut faults) = (Duration::ZERO, 0);
    for seed in 1..=seeds {
        let (took, count) = run_with_faults(Some(seed)).await;
        slowest = slowest.max(took);
        faults += count;
    }
    println!("{seeds} runs with {faults} faults: slowest {slowest:?}, without faults {baseline:?}");
    assert!(faults > if is_full() { 500 } else { 10 }, "only {faults} faults");
    assert!(slowest <= baseline * 3, "slowest {slowest:?}, without faults {baseline:?}");
}

/// Injects faults into watches only, and counts the watches opened.
fn inject_watch_faults(
    harness: &RunHarness,
    fault: impl Fn(Phase) -> Fault + Send + Sync + 'static,
) -> Arc<Mutex<u32>> {
    let opened = Arc::new(Mutex::new(0));
    let count = opened.clone();
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        if !is_from_kapr(request) || !request.is_watch() {
            return Fault::None;
        }
        *count.lock().unwrap() += u32::from(phase == Phase::Before);
        fault(phase)
    })));
    opened
}

/// Every watch fails. The run must proceed on relists without overloading the server.
#[rstest]
#[case::closed_at_once(Some(WatchEnd::Closed))]
#[case::truncated_at_once(Some(WatchEnd::HalfLine))]
#[case::expired_at_once(Some(WatchEnd::Expired))]
#[case::rejected_as_expired(None)]
#[tokio::test(start_paused = true)]
async fn a_run_completes_although_every_watch_fails(#[case] watch_end: Option<WatchEnd>) {
    let harness = RunHarness::with_eleven_pods().await;
    let opened = inject_watch_faults(&harness, move |phase| match (phase, watch_end) {
        (Phase::Before, None) => Fault::Error(StatusError::new(410, "Expired", "too old resource version: 1 (2)")),
        (Phase::After(_), Some(watch_end)) => Fault::End(Duration::ZERO, watch_end),
        (Phase::Before | Phase::After(_), _) => Fault::None,
    });
    let started = Instant::now();
    let result = harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
    let (took, opened) = (started.elapsed(), *opened.lock().unwrap());
    assert!(took < Duration::from_mins(1), "{took:?}");
    assert!(u64::from(opened) <= took.as_secs() * 10, "{opened} watches in {took:?}");
}

/// Every request in the 20 s after `is_trigger` first matches hangs. Open watches stay open. Returns a cell for the
/// start time of the outage.
fn inject_outage(
    harness: &RunHarness,
    is_trigger: impl Fn(Phase, &LoggedRequest) -> bool + Send + Sync + 'static,
) -> Arc<Mutex<Option<Instant>>> {
    let outage_start = Arc::new(Mutex::new(None::<Instant>));
    let began = outage_start.clone();
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        if !is_from_kapr(request) {
            return Fault::None;
        }
        let mut began = began.lock().unwrap();
        if began.is_none() && is_trigger(phase, request) {
            *began = Some(Instant::now());
        }
        let is_down = began.is_some_and(|at| at.elapsed() < Duration::from_secs(20));
        if is_down { Fault::Hang } else { Fault::None }
    })));
    outage_start
}

fn writes_the_record(request: &LoggedRequest) -> bool {
    request.method == "PATCH" && request.path.contains("/configmaps/")
}

fn reads_the_lease(request: &LoggedRequest) -> bool {
    request.method == "GET" && request.path.contains("/leases/")
}

#[rstest]
#[case::while_reading(reads_the_lease)]
#[case::while_writing(writes_the_record)]
#[tokio::test(start_paused = true)]
async fn an_outage_is_reported_within_5_s(#[case] is_trigger: fn(&LoggedRequest) -> bool) {
    let harness = RunHarness::with_eleven_pods().await;
    let process = harness.process("ann");
    let count = Mutex::new(0);
    // Start the outage at the third matching request, when the run is in progress.
    let outage_start = inject_outage(&harness, move |phase, logged| {
        *count.lock().unwrap() += u32::from(phase == Phase::Before && is_trigger(logged));
        *count.lock().unwrap() == 3
    });
    let (start_timestamp, start_instant) = (harness.clock.now(), Instant::now());
    let result = process.execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    assert_eq!(result.conclusion, Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence));
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());

    let outage_offset = outage_start.lock().unwrap().expect("the outage started").duration_since(start_instant);
    let events = process.events.lock().unwrap();
    let reported = events.iter().filter(|(_, event)| is_api_server_wait(event)).collect::<Vec<_>>();
    let (first_report, _) = reported.first().expect("the outage was reported");
    let report_offset = first_report.duration_since(start_timestamp).unsigned_abs();
    assert!(
        report_offset.saturating_sub(outage_offset) <= Duration::from_secs(5),
        "started at {outage_offset:?}, reported at {report_offset:?}"
    );
    assert!(reported.len() <= 3, "reported repeatedly: {reported:#?}");
    let later = events.iter().skip_while(|(_, event)| !is_api_server_wait(event)).skip(reported.len());
    assert!(later.map(|(_, event)| event).any(|event| matches!(event, Event::Waiting { .. })), "its end is reported");
}

#[tokio::test(start_paused = true)]
async fn an_outage_during_the_first_write_is_reported_within_5_s() {
    let harness = RunHarness::with_eleven_pods().await;
    let process = harness.process("ann");
    inject_outage(&harness, |_, request| request.method == "POST" && request.path.ends_with("/configmaps"));
    let run = process.execute(TestCommand::Rollout("app=requests.cpu=150m", policy()));
    assert!(tokio::time::timeout(Duration::from_secs(5), run).await.is_err());
    assert!(process.events.lock().unwrap().iter().any(|(_, event)| is_api_server_wait(event)));
}

fn is_api_server_wait(event: &Event) -> bool {
    matches!(event, Event::Waiting { on: Some(on) } if matches!(on.reason, WaitReason::ApiServer { .. }))
}

/// A released lease is claimed with a JSON patch. A failed `test` operation in it is retried as a conflict, but these
/// rejections must not be. `variant` is the expected variant of the store error.
#[rstest]
#[case::permission(403, "leases is forbidden: User \"bob\" cannot patch resource \"leases\"", "Forbidden")]
#[case::webhook(400, "admission webhook \"team.example.com\" denied the request: no label", "Denied")]
#[case::policy(422, "ValidatingAdmissionPolicy 'team' with binding 'team' denied request: no label", "Denied")]
#[tokio::test(start_paused = true)]
async fn a_rejected_claim_of_a_released_lease_is_not_retried(
    #[case] code: u16,
    #[case] message: &'static str,
    #[case] variant: &str,
) {
    let harness = RunHarness::with_eleven_pods().await;
    harness.process("ann").execute(TestCommand::Rollout("app=requests.cpu=150m", policy())).await.unwrap();
    let writes_the_lease = |request: &LoggedRequest| request.is_write() && request.path.contains("/leases/kapr-");
    harness.sandbox.clear_requests();
    harness.sandbox.intercept(Some(Arc::new(move |phase: Phase, request: &LoggedRequest| {
        let is_rejected = phase == Phase::Before && writes_the_lease(request);
        if is_rejected { Fault::Error(StatusError::new(code, "", message)) } else { Fault::None }
    })));
    let failed = harness.process("bob").execute(TestCommand::Rollout("app=requests.cpu=200m", policy())).await;
    let Err(RunError::Lease(error)) = failed else { panic!("{failed:?}") };
    assert!(format!("{error:?}").starts_with(&format!("Store({variant} ")), "{error:?}");
    assert_eq!(harness.sandbox.requests().into_iter().filter(writes_the_lease).count(), 1);
}
