//! The benchmark with disturbances: each recorded change, with four replicas and with one, and one seeded event per run.

use std::collections::BTreeMap;
use std::time::Duration;

use kapr::sandbox::SeededRng;
use rstest::rstest;

use super::disturbed::{Disturbance, DisturbedRun, Finished};
use super::on_all_cores;
use super::recording::{Pod, Recording, benchmark_path};
use super::truth::{Truth, is_fresh};

/// About as long as an undisturbed step takes.
const STEP_SECONDS: u64 = 360;

struct Case<'a> {
    truth: Truth,
    run: DisturbedRun<'a>,
}

/// With `only`, the seed draws just the times.
fn cases(recordings: &[Recording], seed: u64, only: Option<Disturbance>) -> Vec<Case<'_>> {
    let new_pods: serde_json::Value =
        serde_json::from_slice(&std::fs::read(benchmark_path("new-pods.json")).unwrap()).unwrap();
    let mut rng = SeededRng(seed);
    let mut cases = Vec::new();
    for (recording, changed) in recordings.iter().flat_map(|one| one.pods.iter().map(move |pod| (one, pod))) {
        let Some(change) = &changed.change else { continue };
        let truth = Truth::of(recording, changed, !new_pods[&change.name].is_null());
        if !matches!(truth, Truth::Harmful | Truth::Harmless) {
            continue;
        }
        for (replicas, steps) in [(4, 3), (1, 1)] {
            let disturbance = only.unwrap_or_else(|| Disturbance::draw(&mut rng, recording, replicas));
            let at = Duration::from_secs(rng.below(steps * STEP_SECONDS));
            let choice = rng.below(100).try_into().unwrap();
            cases.push(Case { truth, run: DisturbedRun { recording, changed, replicas, disturbance, at, choice } });
        }
    }
    cases
}

/// `name` is a seed, 0 for no disturbance, or `burst`.
fn named_cases<'a>(recordings: &'a [Recording], name: &str) -> Vec<Case<'a>> {
    match name {
        "0" => cases(recordings, 0, Some(Disturbance::None)),
        "burst" => cases(recordings, 1, Some(Disturbance::Burst)),
        seed => cases(recordings, seed.parse().unwrap(), None),
    }
}

fn ends_well(truth: Truth, finished: &Finished) -> bool {
    if truth == Truth::Harmful { finished.has_old_values } else { finished.is_validated }
}

#[test]
#[ignore = "takes minutes of every core for each seed"]
fn disturbances_rarely_change_how_a_run_ends() {
    let mut recordings = Recording::load_all();
    recordings.retain(|recording| !is_fresh(recording));
    // Here, `SEED` may also be a list, or `burst`.
    let numbered = || crate::effort::seeds_or(1..2).map(|seed| seed.to_string()).collect::<Vec<_>>().join(",");
    let seeds = std::env::var("SEED").unwrap_or_else(|_| numbered());
    let cases = seeds.split(',').flat_map(|seed| named_cases(&recordings, seed)).collect::<Vec<_>>();
    let results = on_all_cores(&cases, |case| case.run.finish());

    let mut rows = BTreeMap::<_, Vec<&Finished>>::new();
    for (Case { truth, run }, finished) in cases.iter().zip(&results) {
        rows.entry((*truth, Some(run.disturbance))).or_default().push(finished);
        rows.entry((*truth, None)).or_default().push(finished);
        if !ends_well(*truth, finished) {
            let name = &run.changed.change.as_ref().unwrap().name;
            let denied = if finished.is_denied { "denied, " } else { "" };
            println!(
                "{truth:?} {name} x{} {:?} at {:?}: {denied}{}",
                run.replicas, run.disturbance, run.at, finished.summary
            );
        }
    }
    println!("TRUTH     DISTURBANCE     RUNS  RIGHT  DENIED");
    let mut shares = Vec::new();
    for ((truth, disturbance), results) in rows {
        let right = results.iter().filter(|finished| ends_well(truth, finished)).count();
        let denied = results.iter().filter(|finished| finished.is_denied).count();
        let name = disturbance.map_or("all".to_owned(), |disturbance| format!("{disturbance:?}"));
        println!("{:<9} {name:<15} {:>4} {right:>6} {denied:>7}", format!("{truth:?}"), results.len());
        shares.extend(disturbance.is_none().then_some(right * 100 / results.len()));
    }
    // A limit that throttles under a burst may well be stopped, so those runs have no goal.
    assert!(
        seeds == "burst" || shares.iter().all(|percent| *percent >= 90),
        "the shares of right endings are {shares:?}"
    );
}

/// Each event falls into a step without a control group.
#[rstest]
#[case(Disturbance::Errors, "exit 0")]
#[case(Disturbance::Latency, "exit 0")]
#[case(Disturbance::Release, "exit 0")]
#[case(Disturbance::YoungPods, "exit 0")]
#[case(Disturbance::LastingErrors, "the cause is unknown")]
#[ignore = "needs the recordings in the repository"]
fn a_harmless_change_is_not_denied(
    #[case] disturbance: Disturbance,
    #[case] want: &str,
    #[values((1, 150), (2, 500))] (replicas, seconds): (usize, u64),
) {
    let recording = &Recording::load("invoices");
    let is_harmless = |pod: &&Pod| pod.change.is_some() && Truth::of(recording, pod, false) == Truth::Harmless;
    let changed = recording.pods.iter().find(is_harmless).unwrap();
    let run = DisturbedRun { recording, changed, replicas, disturbance, at: Duration::from_secs(seconds), choice: 0 };
    let finished = run.finish();
    assert!(finished.summary.contains(want) && !finished.is_denied, "{}", finished.summary);
    assert_eq!(finished.has_old_values, !finished.is_validated);
}
