//! Fencing between two processes, when one is killed or suspended for longer than its lease. The old holder must patch
//! nothing after the new holder's first write.

use std::sync::Mutex;
use std::time::Duration;

use kapr::sandbox::{Fault, SeededRng};
use tokio::time::{Instant, sleep, timeout};

use super::{
    NEW_CPU, assert_contains, assert_validates, inject, rollout_to, rollout_with, run_preflight, run_until_pause, web,
    writes_record,
};
use crate::effort::seeds;
use crate::environment::NAMESPACE;
use crate::world::Shop;
use crate::world::process::WallClock;

/// The patches are serial, with no record write in between, so only the lease can stop the next one.
fn serial_rollout() -> String {
    rollout_with("--requests cpu=150m --steps 1,100% --max-in-flight 1 --pause 500ms --min-ready 1s")
}

/// Repeats the command while the lease is held, as a user would.
async fn take_over(shop: &Shop, clock: &WallClock) {
    for _ in 0..100 {
        let mut launch = shop.launch();
        launch.clock = clock.clone();
        if launch.spawn(&serial_rollout()).await != 6 {
            break;
        }
        sleep(Duration::from_secs(5)).await;
    }
}

/// Kills a process or suspends it past its lease at a random moment, while another takes over with a clock that is one
/// hour off. Returns whether that one has written to the record.
async fn is_taken_over(seed: u64) -> bool {
    let shop = web(5).start().await;
    let started = Instant::now();
    let mut rng = SeededRng(seed);
    let skewed_clock = WallClock::new();
    skewed_clock.jump(if rng.below(2) == 0 { 3600 } else { -3600 });
    let runs_for = Duration::from_millis(rng.below(10_000));
    let suspension = Duration::from_millis(45_000 + rng.below(60_000));
    let is_killed = rng.below(3) == 0;
    let takeover_delay = Duration::from_millis(rng.below(2_000));

    let mut first = shop.spawn(&serial_rollout());
    let old_holder = first.name.clone();
    let latency = Mutex::new(SeededRng(seed));
    inject(&shop, move |_, _| Fault::Delay(Duration::from_millis(latency.lock().unwrap().below(300))));
    // Preflight writes nothing, so the moment counts from its end.
    first.during(shop.until("the lease exists", |view| !view.list("leases", NAMESPACE).is_empty())).await;
    let has_ended = timeout(runs_for, &mut first).await.is_ok();

    let wake_or_kill = async {
        sleep(suspension).await;
        if is_killed || has_ended { drop(first) } else { drop(first.end().await) }
    };
    let second = async {
        sleep(takeover_delay).await;
        take_over(&shop, &skewed_clock).await;
    };
    tokio::join!(second, wake_or_kill);

    assert!(started.elapsed() < Duration::from_mins(10), "clock skew must not delay the takeover");
    shop.assert_all_at("web", NEW_CPU);
    let log = shop.requests();
    let takeover = log.iter().position(|request| request.user_agent != old_holder && writes_record(request));
    let Some(takeover) = takeover else { return false };
    let later = log[takeover..].iter().filter(|request| request.user_agent == old_holder);
    let late_patches = later.filter(|request| request.is_write() && request.path.contains("/pods/"));
    assert_eq!(late_patches.count(), 0, "patches by the old holder");
    true
}

#[test]
fn the_old_holder_is_fenced() {
    let mut takeovers = 0;
    for seed in seeds(400) {
        println!("SEED={seed}");
        // A runtime of its own ends the tasks of each sandbox.
        crate::world::on_paused_clock(async { takeovers += usize::from(is_taken_over(seed).await) });
    }
    assert!(takeovers > seeds(400).count() / 2, "only {takeovers} takeovers");
}

/// The process is suspended before its first write succeeds, and wakes while another's run is in progress.
#[tokio::test(start_paused = true)]
async fn a_process_that_lost_its_lease_while_starting_does_not_stop_the_new_holder() {
    let shop = web(4).start().await;
    let suspended = run_preflight(&shop, &rollout_to("150m")).await;
    let holder = run_until_pause(&shop, &rollout_to("150m"), 0).await;

    let (stale, _) = tokio::join!(suspended.end(), assert_validates(&shop, holder, NEW_CPU, 4));

    assert_contains(&stale.exits_with(6).events_of("Error")[0]["message"], "expired");
}
