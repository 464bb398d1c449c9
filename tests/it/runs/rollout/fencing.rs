//! Fencing between two processes, when one is killed or suspended for longer than its lease. The old holder must patch
//! nothing after the new holder's first write.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::clock::{Clock as _, TokioClock};
use kapr::core::record::run::policy::Policy;
use kapr::engine::RunError;
use kapr::sandbox::{Fault, LoggedRequest, Phase, SandboxConfig, SeededRng, StatusError};

use crate::runs::harness::{RunHarness, TestCommand, WEB, is_from_kapr, policy};
use crate::support::effort::seed_count;

/// Every request takes up to 300 ms.
fn inject_latency(harness: &RunHarness, seed: u64) {
    let rng = Mutex::new(SeededRng(seed));
    harness.sandbox.intercept(Some(Arc::new(move |_: Phase, request: &LoggedRequest| {
        if !is_from_kapr(request) {
            return Fault::None;
        }
        Fault::Delay(Duration::from_millis(rng.lock().unwrap().below(300)))
    })));
}

/// A short run: these tests are about fencing, not scale.
fn rollout_command() -> TestCommand<'static> {
    let policy = Policy {
        steps: "1,100%".parse().unwrap(),
        // Serial patches with no record write in between, so only the lease can stop the next one.
        max_in_flight: 1,
        pause: Duration::from_millis(500).into(),
        min_ready: Duration::from_secs(1),
        ..policy()
    };
    TestCommand::Rollout("app=requests.cpu=150m", policy)
}

/// Kills Ann's process or suspends it past its lease at a random moment, while Bob takes over with a clock that is one
/// hour off. Returns the number of Ann's patches after Bob's first record write, and whether Bob wrote.
async fn run_seed(seed: u64) -> (usize, bool) {
    let mut rng = SeededRng(seed);
    let harness = RunHarness::start(SandboxConfig::default(), &WEB.replace("replicas: 11", "replicas: 5"), 5).await;
    inject_latency(&harness, seed);
    let ann = harness.process("ann");
    // The harness clock starts at 08:00.
    let skewed_start = if rng.below(2) == 0 { "2026-12-01T09:00:00Z" } else { "2026-12-01T07:00:00Z" };
    let skewed_clock = TokioClock::starting_at(skewed_start.parse().unwrap());
    let (run_ms, suspend_ms) = (rng.below(10_000), 45_000 + rng.below(60_000));
    let killed = rng.below(3) == 0;
    let bob_delay = Duration::from_millis(rng.below(2_000));
    let mut ann_run = Box::pin(ann.execute(rollout_command()));
    let finished = tokio::time::timeout(Duration::from_millis(run_ms), &mut ann_run).await.is_ok();
    // Ann's process is suspended from here on, because nothing polls its future.
    let bob_run = async {
        tokio::time::sleep(bob_delay).await;
        // Retry while Ann holds the lease, as a user would.
        for _ in 0..100 {
            if harness.process_with_clock("bob", skewed_clock).execute(rollout_command()).await.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
    };
    let wake_or_kill_ann = async {
        tokio::time::sleep(Duration::from_millis(suspend_ms)).await;
        if killed || finished {
            drop(ann_run);
        } else {
            let _ = ann_run.await;
        }
    };
    let ((), ()) = tokio::join!(bob_run, wake_or_kill_ann);
    harness.sandbox.intercept(None);
    let took = harness.clock.now().duration_since("2026-12-01T08:00:00Z".parse().unwrap());
    assert!(took.as_mins() < 10, "seed {seed}: took {took:?}; clock skew must not delay the takeover");
    assert!(harness.all_have("150m"), "seed {seed}: {:?}", harness.cpus());
    let log = harness.sandbox.requests();
    let is_write_by = |request: &LoggedRequest, manager: &str| {
        request.is_write() && request.query.contains(&format!("fieldManager={manager}"))
    };
    let Some(takeover_index) =
        log.iter().position(|request| is_write_by(request, "bob") && request.path.contains("/configmaps"))
    else {
        return (0, false);
    };
    let late_patches = log[takeover_index..]
        .iter()
        .filter(|request| is_write_by(request, "ann") && request.path.contains("/pods/"))
        .count();
    (late_patches, true)
}

/// Each seed gets its own clock, cluster and runtime.
fn run_seeds(seeds: Range<u64>) {
    let (count, mut takeovers) = (seed_count(seeds.end - seeds.start), 0);
    let mut violations = Vec::new();
    for seed in seeds.start..seeds.start + count {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let (late_patches, took_over) = runtime.block_on(run_seed(seed));
        takeovers += u64::from(took_over);
        if late_patches > 0 {
            violations.push((seed, late_patches));
        }
    }
    println!("{count} seeds, {takeovers} takeovers, late patches (seed, patches): {violations:?}");
    assert!(violations.is_empty(), "patches by the old holder (seed, patches): {violations:?}");
    assert!(takeovers > count / 2, "only {takeovers} take-overs");
}

#[test]
fn the_old_holder_is_fenced_part_1() {
    run_seeds(0..100);
}

#[test]
fn the_old_holder_is_fenced_part_2() {
    run_seeds(100..200);
}

#[test]
fn the_old_holder_is_fenced_part_3() {
    run_seeds(200..300);
}

#[test]
fn the_old_holder_is_fenced_part_4() {
    run_seeds(300..400);
}

/// Ann's process is suspended before its first write succeeds, and wakes while Bob's run is in progress.
#[tokio::test(start_paused = true)]
async fn a_process_that_lost_its_lease_while_starting_does_not_stop_the_new_holder() {
    let harness = RunHarness::with_eleven_pods().await;
    harness.sandbox.intercept(Some(Arc::new(|phase: Phase, request: &LoggedRequest| {
        let is_first_write = phase == Phase::Before && request.is_write() && request.path.ends_with("/configmaps");
        if is_first_write { Fault::Error(StatusError::new(500, "InternalError", "timed out")) } else { Fault::None }
    })));
    let (ann, bob) = (harness.process("ann"), harness.process("bob"));
    let rollout = || TestCommand::Rollout("app=requests.cpu=150m", policy());
    let mut suspended = Box::pin(ann.execute(rollout()));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut suspended).await.is_err());
    harness.sandbox.intercept(None);
    let wake = async {
        // Longer than the 60 s lease.
        tokio::time::sleep(Duration::from_secs(65)).await;
        suspended.await
    };
    let (stale, current) = tokio::join!(wake, bob.execute(rollout()));
    assert!(matches!(stale, Err(RunError::LeaseExpired { .. })), "{stale:?}");
    assert_eq!(current.unwrap().exit_code(), 0);
    assert!(harness.all_have("150m"), "{:?}", harness.cpus());
}
