//! Tests of the choice of values.

use jiff::Timestamp;
use rstest::rstest;

use super::*;
use crate::core::journal::{Append, CompactedHistory, Entry, RunStarted, SCHEMA, SelectedPod};
use crate::core::model::pod::PodUid;
use crate::core::run::outcome::RunOutcome;
use crate::core::testing::{containers, run_started, workload};

fn app(values: &str) -> ContainerResources {
    containers(&[("app", values)])
}

fn cpu(amount: &str) -> ContainerResources {
    app(&format!("requests.cpu={amount}"))
}

/// A finished run that changed one pod's CPU request from `baseline` to `target`.
fn run(number: u32, template: Option<&str>, baseline: &str, target: &str, ending: RunOutcome) -> Vec<Entry> {
    let template = template.map(cpu).unwrap_or_default();
    let started = RunStarted { run: number, target: cpu(target), template, ..run_started() };
    let pod =
        SelectedPod { uid: PodUid::new("u"), name: "web-0".into(), baseline: 0, restarts: [].into(), is_late: false };
    vec![
        Entry::RunStarted(Box::new(started)),
        Entry::PodsSelected { step: 0, wanted: 1, baselines: vec![cpu(baseline)], pods: vec![pod] },
        Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() },
    ]
}

/// Chooses the values of run `number`, which set the CPU request to 50m.
fn choose(
    entries: Vec<Entry>,
    number: u32,
    with_earlier: &ContainerResources,
    template: &ContainerResources,
) -> Result<ContainerResources, ValuesError> {
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ana@laptop".into(), entries };
    let record = Record::replay(CompactedHistory::default(), [append]).unwrap();
    let values = RunValues { run: number, revision: &run_started().revision, target: &cpu("50m"), with_earlier };
    values_to_keep(&record, &workload("").reference, values, template)
}

const VALIDATED: RunOutcome = RunOutcome::ValidatedWithoutPersistence;

fn rolled_back() -> RunOutcome {
    RunOutcome::RolledBack { cause: Cause::Requested { by: "ana@laptop".into() } }
}

#[rstest]
#[case::unchanged(run(1, Some("100m"), "100m", "50m", VALIDATED), 1, "100m", false)]
#[case::delivered(run(1, Some("100m"), "100m", "50m", VALIDATED), 1, "50m", false)]
#[case::later_release(run(1, Some("100m"), "100m", "50m", VALIDATED), 1, "300m", true)]
#[case::release_after_adoption(run(1, Some("100m"), "100m", "50m", RunOutcome::Persisted), 1, "300m", true)]
#[case::stale_manifest(run(1, Some("100m"), "100m", "50m", RunOutcome::Persisted), 1, "100m", false)]
#[case::pods_were_mutated(run(1, Some("100m"), "80m", "50m", VALIDATED), 1, "100m", false)]
#[case::release_during_the_run(run(1, Some("100m"), "300m", "50m", VALIDATED), 1, "300m", false)]
#[case::older_record(run(1, None, "100m", "50m", VALIDATED), 1, "300m", true)]
#[case::older_record_of_two_runs(
    [run(1, None, "100m", "70m", VALIDATED), run(2, None, "70m", "50m", VALIDATED)].concat(), 2, "100m", false
)]
#[case::rollback_under_gitops(
    [run(1, Some("100m"), "100m", "50m", VALIDATED), run(2, Some("100m"), "50m", "60m", rolled_back())].concat(), 1, "60m", false
)]
#[case::release_before_a_failed_run(
    [run(1, Some("100m"), "100m", "50m", VALIDATED), run(2, Some("300m"), "300m", "60m", rolled_back())].concat(), 1, "300m", true
)]
fn a_later_template_change_overtakes_a_run(
    #[case] entries: Vec<Entry>,
    #[case] number: u32,
    #[case] template: &str,
    #[case] is_overtaken: bool,
) {
    let workload = workload("").reference;
    let overtaken = ValuesError::Overtaken { workload, run: number, target: cpu("50m"), template: cpu(template) };
    let want = if is_overtaken { Err(overtaken) } else { Ok(cpu("50m")) };
    assert_eq!(choose(entries, number, &cpu("50m"), &cpu(template)), want);
}

#[test]
fn an_overtaken_value_of_an_earlier_run_is_left_out() {
    let entries = run(1, Some("100m"), "100m", "50m", VALIDATED);
    let (values, template) = (app("requests.cpu=50m,limits.memory=200Mi"), app("requests.cpu=100m,limits.memory=1Gi"));
    assert_eq!(choose(entries, 1, &values, &template), Ok(cpu("50m")));
}

#[test]
fn denied_values_are_refused() {
    let mut entries = run(1, Some("100m"), "100m", "50m", VALIDATED);
    let cause = Cause::ResizeFailed { pod: "web-0".into(), message: String::new() };
    entries.push(Entry::Denied { revision: run_started().revision, cause });
    assert!(matches!(choose(entries, 1, &cpu("50m"), &cpu("100m")), Err(ValuesError::Denied { run: 1, .. })));
}

#[test]
fn injected_containers_are_dropped_unless_nothing_is_left() {
    let (web, injected) = (workload("").reference, containers(&[("mesh", "requests.cpu=20m")]));
    let mut values = containers(&[("app", "requests.cpu=50m"), ("mesh", "requests.cpu=20m")]);
    assert!(drop_injected(&web, &mut values, &injected).unwrap().unwrap().contains("sidecars: mesh;"));
    assert_eq!(values, cpu("50m"));
    assert_eq!(drop_injected(&web, &mut values, &injected), Ok(None));
    assert!(matches!(drop_injected(&web, &mut injected.clone(), &injected), Err(ValuesError::OnlyInjected { .. })));
}
