//! A deterministic simulator: runs kapr against the sandbox in random scenarios and checks the invariants of
//! `invariants.rs`. See "Simulator" in CONTRIBUTING.md.

// With `cfg(test)`, clippy allows `unwrap` and printing in these modules.
#[cfg(test)]
mod analysis;
#[cfg(test)]
mod case;
#[cfg(test)]
mod checker;
#[cfg(test)]
mod command_line;
#[cfg(test)]
mod commands;
#[cfg(test)]
mod daemon_sets;
#[cfg(test)]
mod detection;
#[cfg(test)]
mod drain;
#[cfg(test)]
#[path = "../it/support/effort.rs"]
mod effort;
#[cfg(test)]
mod environment;
#[cfg(test)]
mod eviction;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod fleet;
#[cfg(test)]
mod followup;
#[cfg(test)]
mod generator;
#[cfg(test)]
mod habits;
#[cfg(test)]
mod harm;
#[cfg(test)]
mod harmless_undo;
#[cfg(test)]
mod hazards;
#[cfg(test)]
mod holds;
#[cfg(test)]
mod invariants;
#[cfg(test)]
mod journeys;
#[cfg(test)]
mod json_reference;
#[cfg(test)]
mod keep_going;
#[cfg(test)]
mod months;
#[cfg(test)]
mod next_steps;
#[cfg(test)]
mod on_call;
#[cfg(test)]
mod one_way;
#[cfg(test)]
mod overview;
#[cfg(test)]
mod persistence;
#[cfg(test)]
mod pod;
#[cfg(test)]
mod pools;
#[cfg(test)]
mod probe;
#[cfg(test)]
mod recommend;
#[cfg(test)]
mod record;
#[cfg(test)]
mod remedies;
#[cfg(test)]
mod restores;
#[cfg(test)]
mod runs;
#[cfg(test)]
mod scenario;
#[cfg(test)]
mod selection;
#[cfg(test)]
mod sequence;
#[cfg(test)]
mod shared_cluster;
#[cfg(test)]
mod shared_prometheus;
#[cfg(test)]
mod shrink;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod startup;
#[cfg(test)]
mod surge;
#[cfg(test)]
mod trial_room;
#[cfg(test)]
mod undo;
#[cfg(test)]
mod verdict;
#[cfg(test)]
mod world;

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::path::{Path, PathBuf};
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{LazyLock, Mutex};

    use crate::case::Case;
    use crate::detection::on_all_cores;
    use crate::effort::{env_number, seeds};
    use crate::invariants::Invariant;
    use crate::months::Months;
    use crate::shrink::{format_trace, shrink};
    use crate::verdict::evaluate;

    const FULL_SEEDS: u64 = 180;
    /// What those seeds and the regression scenarios must reach, so that the invariants cannot hold vacuously.
    const REQUIRED_COVERAGE: &[&str] = &[
        "adopt Deployment: Persisted",
        "adopt StatefulSet: Persisted",
        "adopt DaemonSet: Persisted",
        "adopt Deployment: RolledBack (Asked)",
        "adopt command: Persisted",
        "hold: the manifest is delivered",
        "persist Pods: ValidatedAwaitingPersistence",
        "persist AdmissionOnNextPodTemplateChange: ValidatedAwaitingPersistence",
        "startup pod: Persisted",
        "startup pod: RolledBack (StartupFailed)",
        "startup pod: RolledBack (StartupInconclusive)",
        "startup replace: Persisted",
        "startup replace: RolledBack (StartupFailed)",
        "startup replace: RolledBack (StartupInconclusive)",
        "kill while the workload is held",
        "kill while a trial pod exists",
        "takeover while the workload is held",
        "takeover while a trial pod exists",
        "takeover during a replacement",
        "API fault while the workload is held",
        "probe: new pod after Persisted",
        "probe: old manifest",
        "--force: a limit below the usage",
        "Rollout: Exit(0)",
        "Rollout: Exit(5)",
        "Rollout: Exit(143)",
        "Resume: Exit(0)",
        "Rollback: Exit(0)",
        "Abort: Exit(0)",
        "Adopt: Exit(0)",
        "Adopt: Exit(1)",
        "PersistPolicy: Exit(0)",
        "Evict: Exit(0)",
        "Job: rolled back",
        "report: Persisted",
        "report: ValidatedWithoutPersistence",
    ];
    /// By default, one in this many regression scenarios runs.
    const SAMPLE_STRIDE: usize = 12;
    const REGRESSIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/regressions");

    fn load(file: &Path) -> Case {
        let text: &'static str = std::fs::read_to_string(file).unwrap().leak();
        Case::parse(text).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
    }

    #[derive(Default)]
    struct Summary {
        failing_seeds: BTreeMap<Invariant, BTreeSet<u64>>,
        /// The number of scenarios that reached each situation.
        coverage: BTreeMap<String, usize>,
    }

    fn evaluate_all(case_of: fn(u64) -> Case, first: u64, count: u64) -> Summary {
        let (next, summary) = (AtomicU64::new(first), Mutex::new(Summary::default()));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..cores {
                scope.spawn(|| {
                    while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|s| *s < first + count) {
                        let verdict = evaluate(&case_of(seed));
                        let mut summary = summary.lock().unwrap();
                        for violation in verdict.violations {
                            println!("seed {seed}: {:?}: {}", violation.invariant, violation.message);
                            summary.failing_seeds.entry(violation.invariant).or_default().insert(seed);
                        }
                        for situation in verdict.coverage {
                            *summary.coverage.entry(situation).or_default() += 1;
                        }
                    }
                });
            }
        });
        summary.into_inner().unwrap()
    }

    #[test]
    fn invariants_hold_in_random_scenarios() {
        explore(Case::of, FULL_SEEDS, REQUIRED_COVERAGE);
    }

    #[test]
    fn invariants_hold_over_months() {
        let required = [
            "months: adopt: Some(0)",
            "months: rollout: None",
            "months: revert",
            "months: a rollback meets the run of another file",
            "months: 1 suggestions followed",
            "review: rollout: Some(0)",
            "review: rollout meets a stale branch",
            "review: rollout meets rejected values",
            "review: rollout puts a vetoed value back",
            "review: values are merged",
            "review: adopt meets a stale branch",
            "review: adopt meets rejected values",
            "review: adopt meets unvalidated values",
            "review: allow lifts one of the items",
            "review: allow lifts one of the withdrawn",
            "review: commit changes the branch",
            "review: a merge is undone after an edit between two canaries",
            "review: a limit without a request is merged",
            "review: a workload that cannot be held is merged",
            "review: adopt meets an eviction",
            "review: a cut is merged by hand",
            "review: a removed limit is merged",
            "review: adopt meets an OOM kill and a removed limit",
            "review: a change of another namespace is merged",
            "review: rollout is behind its upstream",
            "review: adopt is not at its upstream",
            "review: adopt is on the deployed branch",
            "review: an undo starts on the merged branch",
        ];
        explore(|seed| Case::Months(Months::of(seed)), 40, &required);
    }

    #[test]
    fn an_undo_works_after_any_past() {
        explore(|seed| Case::Months(Months::before_undo(seed)), 24, crate::months::UNDO_COVERAGE);
    }

    /// Evaluates the cases that the environment selects, and prints a minimized trace for each violated invariant.
    fn explore(case_of: fn(u64) -> Case, full_seeds: u64, required_coverage: &[&str]) {
        let saved = std::env::var_os("SCENARIO").map(|file| load(Path::new(&file)));
        if let Some(scenario) = saved.or_else(|| env_number("SEED").map(case_of)) {
            let verdict = evaluate(&scenario);
            println!("{scenario}\n{}", serde_json::to_string(&scenario).unwrap());
            for (at, line) in &verdict.trace {
                println!("  {:7.2} s  {line}", at.as_secs_f64());
            }
            assert!(verdict.violations.is_empty(), "{:#?}", verdict.violations);
            return;
        }
        let seeds = seeds(full_seeds);
        let first = seeds.start;
        let count = seeds.end - first;
        let started = std::time::Instant::now();
        let Summary { failing_seeds, coverage } = evaluate_all(case_of, first, count);
        let elapsed = started.elapsed();
        for (situation, scenarios) in &coverage {
            println!("{scenarios:6}  {situation}");
        }
        let failed = failing_seeds.values().flatten().collect::<BTreeSet<_>>().len();
        for (invariant, seeds) in &failing_seeds {
            println!("{} scenarios: {}: {seeds:?}", seeds.len(), invariant.description());
        }
        let traces = env_number("TRACES").and_then(|n| usize::try_from(n).ok()).unwrap_or(1);
        for (invariant, seeds) in &failing_seeds {
            for seed in seeds.iter().take(traces) {
                let minimal = shrink(&case_of(*seed), *invariant);
                println!("\n{}", format_trace(&minimal, &evaluate(&minimal), *invariant));
                println!("to keep it as a test, write this to tests/simulator/regressions/NAME.json:");
                println!("{}", serde_json::to_string(&minimal).unwrap());
            }
        }
        println!("{count} scenarios from seed {first} in {elapsed:.1?}, {failed} with violations");
        assert_eq!(failed, 0, "invariants were violated");
        if first == 1 && count >= full_seeds {
            let is_reached =
                |situation: &str| coverage.contains_key(situation) || REGRESSION_COVERAGE.contains(situation);
            let missing = required_coverage.iter().filter(|situation| !is_reached(situation)).collect::<Vec<_>>();
            assert!(missing.is_empty(), "no scenario reached {missing:?}");
        }
    }

    /// Minimized scenarios that once violated an invariant, sorted by name.
    fn regression_files() -> Vec<PathBuf> {
        let mut files = std::fs::read_dir(REGRESSIONS).unwrap().map(|file| file.unwrap().path()).collect::<Vec<_>>();
        files.sort();
        files
    }

    static REGRESSION_COVERAGE: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
        on_all_cores(&regression_files(), |file| evaluate(&load(file)).coverage).into_iter().flatten().collect()
    });

    fn check_regressions(is_selected: fn(usize) -> bool) {
        let numbered = regression_files().into_iter().enumerate();
        let files = numbered.filter_map(|(index, file)| is_selected(index).then_some(file)).collect::<Vec<_>>();
        assert_ne!(files, [] as [std::path::PathBuf; 0]);

        let mut failed = on_all_cores(&files, |file| (file.clone(), evaluate(&load(file)).violations));
        failed.retain(|(_, violations)| !violations.is_empty());
        assert!(failed.is_empty(), "{failed:#?}");
    }

    #[test]
    fn invariants_hold_in_a_sample_of_the_regression_scenarios() {
        check_regressions(|index| index.is_multiple_of(SAMPLE_STRIDE));
    }

    #[test]
    #[ignore = "slow: most of the regression scenarios"]
    fn invariants_hold_in_the_other_regression_scenarios() {
        check_regressions(|index| !index.is_multiple_of(SAMPLE_STRIDE));
    }

    #[test]
    fn a_seed_is_deterministic() {
        for seed in seeds(10) {
            let scenario = Case::of(seed);
            assert_eq!(evaluate(&scenario), evaluate(&scenario), "seed {seed}");
        }
    }
}
