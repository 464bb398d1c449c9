//! Report totals and gaps, computed from realistic records.

use std::collections::BTreeMap;

use jiff::Timestamp;
use rstest::rstest;

use super::*;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::model::pod::{ContainerRole, PodPhase, PodUid, PodView};
use crate::core::model::resources::ContainerResources;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::record::journal::{
    Append, CompactedHistory, Entry, ExclusionReason, Generations, Record, RunStarted, SCHEMA, SelectedPod,
};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::status::next_step::Next;
use crate::core::testing;

const OLD: &str = "requests.cpu=400m,requests.memory=1Gi";
const OTHER_OLD: &str = "requests.cpu=300m,requests.memory=1Gi";

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

fn started(target: &str) -> Entry {
    let target = testing::containers(&[("app", target)]);
    Entry::RunStarted(Box::new(RunStarted { target, ..testing::run_started() }))
}

/// One step that selects the given number of pods for each baseline.
fn pods_selected(baselines: &[(&str, usize)]) -> Entry {
    let indexes = baselines.iter().enumerate().flat_map(|(baseline, (_, pods))| (0..*pods).map(move |_| baseline));
    let pods = indexes.enumerate().map(|(n, baseline)| {
        let (uid, name) = (PodUid::new(&format!("uid-{n}")), format!("web-{n}").into());
        SelectedPod {
            uid,
            name,
            baseline,
            restarts: BTreeMap::new(),
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        }
    });
    let baselines = baselines.iter().map(|(resources, _)| testing::containers(&[("app", resources)])).collect();
    Entry::PodsSelected { step: 0, wanted: 1, baselines, pods: pods.collect() }
}

fn at_target(pods: usize) -> Entry {
    Entry::AtTarget { has_unwell_pods: false, step: 0, pods, generations: Generations::default() }
}

fn ended(ending: RunOutcome) -> Entry {
    let not_restored =
        if matches!(ending, RunOutcome::RollbackIncomplete { .. }) { vec!["web-0".into()] } else { Vec::new() };
    Entry::Ended { ending, not_restored, preempted: Vec::new() }
}

fn requested() -> Cause {
    Cause::Requested { by: "ana".into() }
}

/// A record with one entry per second, from second 0.
fn record(entries: Vec<Entry>) -> Record {
    let append =
        |(second, entry)| Append { schema: SCHEMA, at: at(second), by: "ana@laptop".into(), entries: vec![entry] };
    Record::replay(CompactedHistory::default(), (0..).zip(entries).map(append)).unwrap()
}

fn workload() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() }
}

fn report_of(record: &Record, live: &LiveWorkload) -> RunReport {
    let inputs = ReportInputs {
        workload: &workload(),
        record,
        holder: &LeaseHolder::Vacant,
        live,
        next: &crate::core::testing::next_step(record, live, jiff::Timestamp::UNIX_EPOCH),
    };
    RunReport::of(inputs, None, at(100)).unwrap()
}

fn unreadable() -> LiveWorkload {
    LiveWorkload::Unreadable("forbidden".into())
}

fn live_workload(template: &str, pods: &[&str]) -> LiveWorkload {
    let pod = |(n, resources): (usize, &&str)| {
        let uid = PodUid::new(&format!("uid-{n}"));
        (uid.clone(), PodView { uid, ..testing::pod(&[("app", resources)]) })
    };
    LiveWorkload::Present {
        workload: Box::new(WorkloadView { reference: workload(), ..testing::workload(template) }),
        pods: pods.iter().enumerate().map(pod).collect(),
    }
}

/// CPU before and after in millicores, then memory before and after in bytes.
fn sums(change: &RequestsChange) -> [Option<u64>; 4] {
    [
        change.before.cpu.map(Millicores::get),
        change.after.cpu.map(Millicores::get),
        change.before.memory.map(Bytes::get),
        change.after.memory.map(Bytes::get),
    ]
}

#[rstest]
#[case::same_baseline(&[(OLD, 4)], 4, "requests.cpu=100m", [Some(1600), Some(400), Some(4 << 30), Some(4 << 30)])]
#[case::two_baselines(
    &[(OLD, 2), (OTHER_OLD, 1)],
    3,
    "requests.cpu=100m",
    [Some(1100), Some(300), Some(3 << 30), Some(3 << 30)]
)]
#[case::one_pod_replaced(&[(OLD, 5)], 4, "requests.cpu=100m", [Some(1600), Some(400), Some(4 << 30), Some(4 << 30)])]
#[case::no_request_before(
    &[("limits.memory=1Gi", 1)],
    1,
    "requests.cpu=1",
    [None, Some(1000), Some(1 << 30), Some(1 << 30)]
)]
#[case::only_limits(&[(OLD, 1)], 1, "limits.cpu=1", [Some(400), Some(400), Some(1 << 30), Some(1 << 30)])]
fn requests_are_summed_before_and_after(
    #[case] baselines: &[(&str, usize)],
    #[case] pods_at_target: usize,
    #[case] target: &str,
    #[case] want: [Option<u64>; 4],
) {
    let ending = ended(RunOutcome::ValidatedWithoutPersistence);
    let record = record(vec![started(target), pods_selected(baselines), at_target(pods_at_target), ending]);
    let resized = testing::parse_resources(baselines[0].0)
        .with_implied_requests()
        .overlaid(&testing::parse_resources(target))
        .to_string();
    let report = report_of(&record, &live_workload(OLD, &vec![resized.as_str(); pods_at_target]));
    let RunEffect::Changed(change) = report.effect else { panic!("expected a known change") };
    assert_eq!((change.pods, sums(&change)), (pods_at_target, want));
    assert_eq!(RunEffect::at_end(&report.history_entry), report.effect);
}

#[rstest]
#[case::rolled_back(Some(2), RunOutcome::RolledBack { cause: requested() }, RunEffect::Unchanged)]
#[case::rollback_incomplete(
    Some(2),
    RunOutcome::RollbackIncomplete { cause: requested() },
    RunEffect::Unknown(UnknownEffect::NotRestored { pods: 1 })
)]
#[case::aborted_in_flight(
    None,
    RunOutcome::Aborted { by: "ana".into() },
    RunEffect::Unknown(UnknownEffect::AbortedInFlight)
)]
#[case::pods_unreadable(Some(2), RunOutcome::Persisted, RunEffect::Unknown(UnknownEffect::PodsNotRead))]
fn an_undone_or_unknown_change_has_no_total(
    #[case] pods_at_target: Option<usize>,
    #[case] ending: RunOutcome,
    #[case] want: RunEffect,
) {
    let mut entries = vec![started("requests.cpu=100m"), pods_selected(&[(OLD, 2), (OTHER_OLD, 1)])];
    entries.extend(pods_at_target.map(at_target));
    entries.push(ended(ending));
    assert_eq!(report_of(&record(entries), &unreadable()).effect, want);
}

#[test]
fn an_unfinished_run_is_excluded_from_totals() {
    let record = record(vec![started("requests.cpu=100m"), pods_selected(&[(OLD, 2)]), at_target(2)]);
    let run_report = report_of(&record, &unreadable());
    assert_eq!(
        (run_report.status, run_report.effect),
        (ReportStatus::Stopped, RunEffect::Unknown(UnknownEffect::Unfinished))
    );
    let report = report(vec![run_report]);
    assert_eq!(report.totals(), Totals { unknown: 1, ..Totals::default() });
}

fn report(runs: Vec<RunReport>) -> Report {
    Report {
        releases: Vec::new(),
        generated_at: at(100),
        context: None,
        scope: ReportScope::AllNamespaces,
        prices: None,
        runs,
        not_read: None,
        unread: Vec::new(),
    }
}

/// A validated run that lowered the CPU request of two pods from 400m to 100m.
fn done() -> Record {
    let ending = ended(RunOutcome::ValidatedWithoutPersistence);
    record(vec![started("requests.cpu=100m"), pods_selected(&[(OLD, 2)]), at_target(2), ending])
}

#[rstest]
#[case::both(Some("25"), Some("3"), "-550m", Some("13.75"))]
#[case::one_has_no_price(None, Some("3"), "-550m", Some("0"))]
#[case::cost_increase(Some("25"), None, "100m", Some("-2.5"))]
fn savings_are_priced(
    #[case] cpu: Option<&str>,
    #[case] memory: Option<&str>,
    #[case] delta: &str,
    #[case] want: Option<&str>,
) {
    let price = |text: Option<&str>| text.map(|text| text.parse::<Decimal>().unwrap());
    let prices = Prices { cpu: price(cpu), memory: price(memory), currency: None };
    let amounts = |cpu: u64| testing::parse_resources(&format!("requests.cpu={cpu}m,requests.memory=1Gi")).requests;
    let delta = delta.trim_end_matches('m').parse::<i64>().unwrap();
    let change = RequestsChange {
        pods: 1,
        added_pods: 0,
        before: amounts(1000),
        after: amounts(1000_u64.saturating_add_signed(delta)),
    };
    assert_eq!(prices.saved(&change), want.map(|want| want.parse().unwrap()));
}

#[rstest]
#[case::in_the_template("requests.cpu=100m", "InTemplate")]
#[case::not_in_the_template(OLD, "kubectl kapr adopt deployment/web -n shop")]
fn the_report_says_whether_new_pods_get_the_values(#[case] template: &str, #[case] want: &str) {
    let run_report = report_of(&done(), &live_workload(template, &["requests.cpu=100m", "requests.cpu=100m"]));
    assert_eq!(
        run_report
            .keep_command()
            .map_or_else(|| format!("{:?}", run_report.new_pods), crate::core::model::suggestion::Suggestion::to_data),
        want
    );
    let RollbackOption::Command(undo) = &run_report.undo else { panic!("{:?}", run_report.undo) };
    assert_eq!(undo.to_data(), "kubectl kapr rollback deployment/web -n shop");
}

#[test]
fn gaps_in_observation_are_listed() {
    let gaps = |record: &Record, live: &LiveWorkload| report_of(record, live).gaps;
    let one_pod_off_target = live_workload(OLD, &["requests.cpu=100m", OLD]);
    let want = [
        ObservationGap::NothingMeasured,
        ObservationGap::WithoutValues { pods: 1, of: 2 },
        ObservationGap::AfterTheEnd,
    ];
    assert_eq!(gaps(&done(), &one_pod_off_target), want);
    assert_eq!(gaps(&done(), &unreadable())[1], ObservationGap::PodsNotRead("forbidden".into()));
    assert_eq!(gaps(&done(), &LiveWorkload::Gone)[1], ObservationGap::WorkloadGone);
    let excluded = Entry::PodsExcluded { why: ExclusionReason::Foreign, pods: vec![PodUid::new("uid-1")] };
    let ending = ended(RunOutcome::ValidatedWithoutPersistence);
    let record = record(vec![started("requests.cpu=100m"), pods_selected(&[(OLD, 2)]), excluded, at_target(1), ending]);
    assert_eq!(gaps(&record, &unreadable())[1], ObservationGap::Excluded(vec!["web-1".into()]));
}

#[test]
fn pod_rows_have_previous_and_current_values() {
    let mut live = live_workload(OLD, &["requests.cpu=100m"]);
    let LiveWorkload::Present { pods, .. } = &mut live else { panic!("expected a live workload") };
    for pod in pods.values_mut() {
        pod.containers.get_mut("app").unwrap().restart_count = 2;
    }
    let ReportPods::Listed(rows) = report_of(&done(), &live).pods else { panic!("expected the last run's pods") };
    let before = rows.iter().map(|row| row.before.clone()).collect::<Vec<_>>();
    assert_eq!(before, [vec![Some(400)], vec![Some(400)]]);
    assert_eq!(
        [&rows[0].now, &rows[1].now],
        [&CurrentPod::Present { values: vec![Some(100)], restarts: 2 }, &CurrentPod::Gone]
    );
}

#[rstest]
#[case::correction("requests.cpu=100m,requests.memory=1Gi", -560, Some(1))]
#[case::deploy_in_between(OTHER_OLD, -360, None)]
fn savings_count_from_before_consecutive_runs(#[case] baseline: &str, #[case] cpu: i64, #[case] from: Option<u32>) {
    let target = testing::containers(&[("app", "requests.cpu=120m")]);
    let second = Entry::RunStarted(Box::new(RunStarted { run: 2, target, ..testing::run_started() }));
    let entries =
        vec![second, pods_selected(&[(baseline, 2)]), at_target(2), ended(RunOutcome::ValidatedWithoutPersistence)];
    let record = done().append(Append { schema: SCHEMA, at: at(50), by: "bob@desk".into(), entries }).unwrap();
    let report = report_of(&record, &live_workload(OLD, &["requests.cpu=120m,requests.memory=1Gi"; 2]));
    assert_eq!((report.effect.change().unwrap().cpu(), report.counted_from), (Some(cpu), from));
}

#[rstest]
#[case::still_in_effect("requests.cpu=100m,requests.memory=1Gi", Some(-600), Some(1))]
#[case::lost_since(OLD, None, None)]
fn a_correction_that_was_rolled_back_erases_no_savings(
    #[case] now: &str,
    #[case] cpu: Option<i64>,
    #[case] from: Option<u32>,
) {
    let target = testing::containers(&[("app", "requests.cpu=80m")]);
    let entries = vec![
        Entry::RunStarted(Box::new(RunStarted { run: 2, target, ..testing::run_started() })),
        pods_selected(&[(now, 2)]),
        Entry::RollbackStarted { cause: requested(), is_abort: false },
        ended(RunOutcome::RolledBack { cause: requested() }),
    ];
    let record = done().append(Append { schema: SCHEMA, at: at(50), by: "bob@desk".into(), entries }).unwrap();
    let report = report_of(&record, &live_workload(OLD, &[now; 2]));
    assert_eq!((report.effect.change().and_then(RequestsChange::cpu), report.counted_from), (cpu, from));
}

#[test]
fn an_earlier_run_is_reported_from_its_summary() {
    let mut second = testing::run_started();
    (second.run, second.target) = (2, ContainerResources::new());
    let mut record = done();
    let append = |entry| Append { schema: SCHEMA, at: at(50), by: "bob@desk".into(), entries: vec![entry] };
    record = record.append(append(Entry::RunStarted(Box::new(second)))).unwrap();
    let live = unreadable();
    let inputs = ReportInputs {
        workload: &workload(),
        record: &record,
        holder: &LeaseHolder::Vacant,
        live: &live,
        next: &Next::default(),
    };
    let first = RunReport::of(inputs, Some(1), at(100)).unwrap();
    assert_eq!((&first.pods, &first.undo), (&ReportPods::Counted(2), &RollbackOption::LaterRun(2)));
    assert!(first.gaps.contains(&ObservationGap::PodsNotRecorded));
    assert_eq!(first.effect, RunEffect::Unknown(UnknownEffect::PodsNotRead));
    assert_eq!(RunReport::of(inputs, Some(7), at(100)), Err(vec![1, 2]));
}

fn add_init_container(pod: &mut PodView) {
    pod.containers = testing::pod(&[("app", "requests.cpu=100m"), ("init", "requests.cpu=300m")]).containers;
    pod.containers.get_mut("init").unwrap().role = ContainerRole::Init;
}

/// Two pods went from 400m to 100m. `change` is applied to both, and `freed` is in millicores.
#[rstest]
#[case::still_in_effect(|_: &mut PodView| {}, Some(600))]
#[case::larger_init_container(add_init_container, Some(200))]
#[case::pod_level_request(|pod: &mut PodView| pod.pod_level = testing::parse_resources("requests.cpu=1"), Some(0))]
#[case::not_released_yet(|pod: &mut PodView| pod.containers.get_mut("app").unwrap().allocated = Some(testing::parse_resources("requests.cpu=400m").requests), Some(0))]
#[case::replaced_with_the_new_values(|pod: &mut PodView| pod.uid = PodUid::new("new"), Some(600))]
#[case::replaced_with_the_old_values(|pod: &mut PodView| *pod = testing::pod(&[("app", OLD)]), None)]
#[case::lowered_by_a_deploy(|pod: &mut PodView| *pod = testing::pod(&[("app", "requests.cpu=50m")]), None)]
#[case::completed(|pod: &mut PodView| pod.phase = PodPhase::Succeeded, None)]
#[case::unscheduled(|pod: &mut PodView| pod.node = None, None)]
fn only_capacity_that_is_still_free_is_saved(#[case] change: fn(&mut PodView), #[case] freed: Option<i64>) {
    let mut live = live_workload(OLD, &["requests.cpu=100m"; 2]);
    let LiveWorkload::Present { pods, .. } = &mut live else { panic!("expected a live workload") };
    pods.values_mut().for_each(change);
    let effect = report_of(&done(), &live).effect;
    assert_eq!(effect.change().and_then(RequestsChange::cpu), freed.map(|freed| -freed));
    assert_eq!(effect == RunEffect::Lost, freed.is_none());
}

#[test]
fn added_replicas_add_no_savings_and_a_deleted_workload_has_no_known_ones() {
    let scaled_up = report_of(&done(), &live_workload(OLD, &["requests.cpu=100m"; 5])).effect;
    assert_eq!(scaled_up.change().and_then(RequestsChange::cpu), Some(-600));
    assert_eq!(report_of(&done(), &LiveWorkload::Gone).effect, RunEffect::Unknown(UnknownEffect::WorkloadGone));
}

#[rstest]
#[case::adopt(Entry::Adopt { until: None, allow_unhealthy: false }, RunOutcome::Persisted)]
#[case::rollback(
    Entry::RollbackStarted { cause: requested(), is_abort: false },
    RunOutcome::RolledBack { cause: requested() }
)]
fn a_later_command_does_not_lengthen_the_run(#[case] reopening: Entry, #[case] outcome: RunOutcome) {
    let append = Append { schema: SCHEMA, at: at(90), by: "bob@desk".into(), entries: vec![reopening, ended(outcome)] };
    let entry = report_of(&done().append(append).unwrap(), &unreadable()).history_entry;
    assert_eq!((entry.duration(at(100)).as_secs(), entry.ended), (3, Some(at(90))));
}

#[test]
fn pods_selected_by_retried_adoptions_do_not_count_for_the_last_step() {
    let validated = || ended(RunOutcome::ValidatedWithoutPersistence);
    let mut entries = vec![started("requests.cpu=100m"), pods_selected(&[(OLD, 2)]), at_target(2), validated()];
    for _ in 0..3 {
        let adopt = Entry::Adopt { until: None, allow_unhealthy: false };
        entries.extend([adopt, pods_selected(&[(OLD, 2)]), validated()]);
    }
    let report = report_of(&record(entries), &unreadable());
    assert_eq!(report.history_entry.summary.steps[0].pods, 2);
}
