//! The detection benchmark: real rollouts with the default waits, against series and pod status that were recorded on a
//! real node. See benches/README.md.

mod disturbances;
mod disturbed;
mod playback;
mod recording;
mod replay;
mod truth;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;

use self::recording::{Pod, Recording, benchmark_path};
use self::replay::{Ending, Replay, Replayed};
use self::truth::{Truth, is_fresh, is_set_aside};
use crate::simulation::paused_runtime;

/// The time between the starts of two no-change comparisons of one pod.
const NO_CHANGE_INTERVAL_MS: usize = 150_000;

/// A no-change comparison needs this much of the recording: the settle gate, and a second window.
const NO_CHANGE_LENGTH_MS: i64 = 660_000;

struct Case<'a> {
    name: String,
    truth: Truth,
    replay: Replay<'a>,
}

impl Case<'_> {
    fn set(&self) -> &'static str {
        if is_fresh(self.replay.recording) {
            "fresh"
        } else if self.truth != Truth::NoChange && is_set_aside(&self.name) {
            "set-aside"
        } else {
            "open"
        }
    }

    fn group(&self) -> &'static str {
        if self.replay.pods.len() > 1 { "control" } else { "single" }
    }
}

/// The pod as a single replica, and with the other unchanged pods if there are any.
fn groups<'a>(recording: &'a Recording, canary: &'a Pod) -> Vec<Vec<&'a Pod>> {
    let control = recording.unchanged_pods().filter(|pod| pod.uid != canary.uid);
    let mut groups = vec![std::iter::once(canary).chain(control).collect(), vec![canary]];
    groups.dedup_by_key(|group| group.len());
    groups
}

/// Slightly higher resources than the recorded ones, and the change back to those. `auto` then selects every evaluator.
fn no_change(recording: &Recording) -> (Value, String) {
    let (mut resources, mut values) = (recording.resources.clone(), Vec::new());
    for (section, resource) in [("requests", "cpu"), ("limits", "cpu"), ("limits", "memory")] {
        let Some(quantity) = recording.resources[section][resource].as_str() else { continue };
        let (number, unit) = quantity.split_at(quantity.find(char::is_alphabetic).unwrap_or(quantity.len()));
        resources[section][resource] = format!("{}{unit}", number.parse::<u32>().unwrap() + 1).into();
        values.push(format!("{section}.{resource}={quantity}"));
    }
    (resources, values.join(","))
}

fn cases<'a>(recording: &'a Recording, harm_to_new_pods: &Value) -> Vec<Case<'a>> {
    let mut cases = Vec::new();
    for (index, pod) in recording.pods.iter().enumerate() {
        for pods in groups(recording, pod) {
            let Some(change) = &pod.change else {
                for start in (0..=recording.end - NO_CHANGE_LENGTH_MS).step_by(NO_CHANGE_INTERVAL_MS) {
                    let (resources, values) = no_change(recording);
                    let name = format!("{}-pod{index}-at-{}s", recording.workload, start / 1000);
                    let replay = Replay { recording, pods: pods.clone(), resources, values, start };
                    cases.push(Case { name, truth: Truth::NoChange, replay });
                }
                continue;
            };
            let truth = Truth::of(recording, pod, !harm_to_new_pods[&change.name].is_null());
            let (resources, values) = (recording.resources.clone(), change.values.clone());
            let replay = Replay { recording, pods, resources, values, start: 0 };
            cases.push(Case { name: change.name.clone(), truth, replay });
        }
    }
    cases
}

/// Replays the cases on all cores, and returns their results in order.
pub fn on_all_cores<Case: Sync, Output: Send>(cases: &[Case], replay: impl Fn(&Case) -> Output + Sync) -> Vec<Output> {
    let next = AtomicUsize::new(0);
    let work = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        indexes.map_while(|index| Some((index, replay(cases.get(index)?)))).collect::<Vec<_>>()
    };
    let results = std::thread::scope(|scope| {
        let threads = (0..std::thread::available_parallelism().map_or(1, usize::from)).map(|_| scope.spawn(work));
        threads.collect::<Vec<_>>().into_iter().flat_map(|thread| thread.join().unwrap()).collect::<BTreeMap<_, _>>()
    });
    results.into_values().collect()
}

/// The number of each ending by set, truth and group, and the times of the runs that were stopped.
fn print_counts(cases: &[Case<'_>], results: &[Replayed]) {
    let mut rows = BTreeMap::<_, Vec<&Replayed>>::new();
    for (case, result) in cases.iter().zip(results) {
        rows.entry((case.set(), case.truth, case.group())).or_default().push(result);
    }
    println!("SET        TRUTH       GROUP    RUNS  STOPPED  HELD  PASSED  SECONDS TO STOP");
    for ((set, truth, group), results) in rows {
        let with = |ending| results.iter().filter(move |result| result.ending == ending);
        let [stopped, held, passed] =
            [Ending::Stopped, Ending::Held, Ending::Passed].map(|ending| with(ending).count());
        let mut seconds = with(Ending::Stopped).map(|result| result.took.as_secs()).collect::<Vec<_>>();
        seconds.sort_unstable();
        let (truth, runs) = (format!("{truth:?}"), results.len());
        println!("{set:<10} {truth:<11} {group:<8} {runs:>4} {stopped:>8} {held:>5} {passed:>7}  {seconds:?}");
    }
}

/// The time from the resize to the end of the rollback, for harmful lower limits. A percentile is the nearest rank.
fn print_times(cases: &[Case<'_>], results: &[Replayed]) {
    let mut rows = BTreeMap::<_, Vec<u64>>::new();
    for (case, result) in cases.iter().zip(results) {
        if case.truth == Truth::Harmful && case.replay.values.contains("limits.") && result.ending == Ending::Stopped {
            rows.entry((case.set(), case.group())).or_default().push(result.took.as_secs());
        }
    }

    println!("\nHarmful lower limits, in seconds from the resize to the stop:");
    println!("SET        GROUP    RUNS  MEDIAN   P90");
    for ((set, group), mut seconds) in rows {
        seconds.sort_unstable();
        let runs = seconds.len();
        let [median, p90] = [50, 90].map(|percent| seconds[(runs * percent).div_ceil(100) - 1]);
        println!("{set:<10} {group:<8} {runs:>4} {median:>7} {p90:>5}");
    }
}

#[test]
#[ignore = "takes a minute of every core, and needs the recordings in the repository"]
fn the_recorded_changes_end_as_expected() {
    let recordings = Recording::load_all();
    let harm_to_new_pods = serde_json::from_slice(&std::fs::read(benchmark_path("new-pods.json")).unwrap()).unwrap();
    let cases = recordings.iter().flat_map(|recording| cases(recording, &harm_to_new_pods)).collect::<Vec<_>>();
    let results = on_all_cores(&cases, |case| paused_runtime().block_on(Box::pin(case.replay.run())));
    print_counts(&cases, &results);
    print_times(&cases, &results);

    let is_listed =
        |(case, result): &(&Case<'_>, &Replayed)| case.truth != Truth::NoChange || result.ending != Ending::Passed;
    let lines = cases.iter().zip(&results).filter(is_listed).map(|(case, Replayed { ending, cause, .. })| {
        let line = format!("{} {:?} {} {}: {ending:?} {cause}", case.set(), case.truth, case.name, case.group());
        line.trim_end().to_owned() + "\n"
    });
    let (actual, path) = (lines.collect::<String>(), benchmark_path("expected.txt"));
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(&path, &actual).unwrap();
    }
    let expected = std::fs::read_to_string(path).unwrap();
    let diff = similar::TextDiff::from_lines(&expected, &actual).unified_diff().context_radius(0).to_string();
    assert!(diff.is_empty(), "verdicts changed; if they are right, rerun with UPDATE_EXPECTED=1:\n{diff}");
}

#[test]
#[ignore = "takes a minute of every core, and needs the recordings in the repository"]
fn the_default_flags_stop_harmful_changes_and_hold_none() {
    let recordings = Recording::load_all();
    let harm_to_new_pods = serde_json::from_slice(&std::fs::read(benchmark_path("new-pods.json")).unwrap()).unwrap();
    let cases = recordings.iter().flat_map(|recording| cases(recording, &harm_to_new_pods)).collect::<Vec<_>>();
    let results = on_all_cores(&cases, |case| paused_runtime().block_on(Box::pin(case.replay.run_with(""))));

    println!("\nWith the default flags:");
    print_counts(&cases, &results);
    for (case, result) in cases.iter().zip(&results) {
        let is_stopped = result.ending == Ending::Stopped;
        if is_stopped != (case.truth == Truth::Harmful) || result.cause == "refused" {
            println!("{:?} {} {}: {:?} {}", case.truth, case.name, case.group(), result.ending, result.cause);
        }
        assert_ne!(result.ending, Ending::Held, "{}", case.name);
        assert!(!is_stopped || case.truth != Truth::NoChange, "{}: {}", case.name, result.cause);
    }
}
