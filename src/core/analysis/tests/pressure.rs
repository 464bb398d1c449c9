//! Lower CPU requests and thrashing: `cpu-pressure`, `cpu-starvation` and `memory-pressure`.

use rstest::rstest;

use super::*;
use crate::core::analysis::auto::Availability;
use crate::core::analysis::preflight::preflight;

const WAITING: &str = "container_pressure_cpu_waiting_seconds_total";
const STALLED: &str = "container_pressure_memory_stalled_seconds_total";
const USAGE: &str = "container_cpu_usage_seconds_total";

/// A counter of seconds that rises by `rate` each second.
fn seconds(metric: &str, pod: &str, rate: f64) -> Series {
    let points = (FIRST_SCRAPE..=END).step_by(15).map(|second| Point { at: at(second), value: float(second) * rate });
    Series { summary: SeriesSummary::of(points).unwrap(), ..rising(metric, pod, 0.0) }
}

/// A pod's cores, and its share of waiting if the store has PSI.
type Load = (f64, Option<f64>);

fn loads(canary: Load, control: Option<Load>) -> QueryResult {
    let series = |pod, (cores, waiting): Load| {
        std::iter::once(seconds(USAGE, pod, cores)).chain(waiting.map(|share| seconds(WAITING, pod, share))).collect()
    };
    query_result([series("canary", canary), control.map_or_default(|load| series("control", load))])
}

/// The verdict's name. Before the run, every pod had the load `before`.
fn judged(evaluator: &str, before: Load, canary: Load, control: Option<Load>) -> &'static str {
    let pods = if control.is_some() { pair() } else { expected(vec![pod("canary", AnalysisGroup::Canary)]) };
    let baseline = loads(before, control.map(|_| before));
    let measurement = measure(&policy(&[evaluator]), &pods, &loads(canary, control), Some(&baseline));
    match measurement.verdict().unwrap() {
        Verdict::Fail if measurement.severe => "severe",
        Verdict::Fail => "fail",
        Verdict::Pass => "pass",
        Verdict::Inconclusive { .. } => "inconclusive",
        Verdict::Skipped => "skipped",
    }
}

#[rstest]
#[case::saturated(0.84, 0.97, "fail")]
#[case::saturated_alike(0.84, 0.87, "pass")]
#[case::below_saturation(0.27, 0.61, "fail")]
#[case::quiet(0.03, 0.06, "pass")]
fn the_margin_of_cpu_pressure_stays_reachable(#[case] control: f64, #[case] canary: f64, #[case] want: &str) {
    let usual = (0.04, Some(control));
    assert_eq!(judged("cpu-pressure", usual, (0.04, Some(canary)), Some(usual)), want);
    assert_eq!(judged("cpu-pressure", usual, (0.04, Some(canary)), None), want.replace("fail", "inconclusive"));
}

#[rstest]
#[case::a_third_of_the_control_pod((0.038, Some(0.84)), (0.011, Some(0.97)), Some((0.038, Some(0.84))), "severe")]
#[case::half((0.2, Some(0.3)), (0.1, Some(0.6)), Some((0.2, Some(0.3))), "fail")]
#[case::without_psi((0.2, None), (0.05, None), Some((0.2, None)), "fail")]
#[case::less_work((0.2, Some(0.02)), (0.05, Some(0.01)), Some((0.2, Some(0.02))), "pass")]
#[case::far_below_its_request((0.2, None), (0.002, None), Some((0.2, None)), "pass")]
#[case::less_work_for_all((0.2, None), (0.05, None), Some((0.05, None)), "pass")]
#[case::a_busier_control_pod((0.2, None), (0.2, None), Some((0.25, None)), "pass")]
#[case::alone_and_starved((0.2, Some(0.3)), (0.02, Some(0.95)), None, "severe")]
#[case::alone_and_slower((0.2, Some(0.3)), (0.11, Some(0.6)), None, "inconclusive")]
#[case::alone_on_a_full_node((0.1, Some(0.89)), (0.075, Some(0.93)), None, "inconclusive")]
#[case::uneven_load_without_psi((0.2, None), (0.15, None), Some((0.2, None)), "pass")]
#[case::alone_without_psi((0.2, None), (0.15, None), None, "skipped")]
#[case::alone_and_nearly_stopped((0.2, None), (0.02, None), None, "inconclusive")]
#[case::alone_and_idle((0.001, Some(0.001)), (0.001, Some(0.001)), None, "skipped")]
fn starvation_is_told_from_lower_load(
    #[case] before: Load,
    #[case] canary: Load,
    #[case] control: Option<Load>,
    #[case] want: &str,
) {
    assert_eq!(judged("cpu-starvation", before, canary, control), want);
}

#[rstest]
#[case::quiet(0.03, true)]
#[case::contended(0.25, false)]
fn a_quiet_node_is_named(#[case] waiting: f64, #[case] is_named: bool) {
    let load = (0.2, Some(waiting));
    let measurement = measure(&policy(&["cpu-pressure"]), &pair(), &loads(load, Some(load)), None);
    assert_eq!(measurement.remarks.iter().any(|remark| remark.untested_contention().is_some()), is_named);
}

#[test]
fn pressure_that_stays_zero_on_busy_pods_is_missing() {
    let busy = (0.02, Some(0.0));
    assert_eq!(judged("cpu-pressure", busy, busy, Some(busy)), "inconclusive");
    let (policy, times) = (policy(&["cpu-pressure"]), (at(END), Duration::ZERO));
    let checked = preflight(&policy, &*evaluators(&policy)[0], &pair(), &loads(busy, Some(busy)), times).unwrap();
    assert!(
        matches!(checked.availability, Availability::Unavailable(reason) if reason.to_string().contains("always 0"))
    );
}

#[rstest]
#[case::thrashing(0.15, 0.0, 0.01, Some(Verdict::Fail))]
#[case::slight(0.03, 0.0, 0.01, Some(Verdict::Fail))]
#[case::none(0.0, 0.0, 0.01, Some(Verdict::Pass))]
#[case::always(0.06, 0.05, 0.01, Some(Verdict::Pass))]
#[case::no_psi(0.0, 0.0, 0.0, None)]
fn thrashing_fails(#[case] canary: f64, #[case] control: f64, #[case] waiting: f64, #[case] want: Option<Verdict>) {
    let series = |pod, stalled| vec![seconds(STALLED, pod, stalled), seconds(WAITING, pod, waiting)];
    let current = query_result([series("canary", canary), series("control", control)]);
    let measurement = measure(&policy(&["memory-pressure"]), &pair(), &current, None);
    let decided = measurement.verdict().filter(|verdict| !matches!(verdict, Verdict::Inconclusive { .. }));
    assert_eq!(decided, want.as_ref());
}
