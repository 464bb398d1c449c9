//! `memory-headroom`: OOM-killed child processes, and usage above the request.

use rstest::rstest;

use super::*;
use crate::core::analysis::policy::Aggregation;
use crate::core::analysis::state::AnalysisState;
use crate::core::analysis::state::evaluator_state::EvaluatorResult;
use crate::core::analysis::verdict::Verdict;
use crate::core::testing::containers;

/// A pod at half of its limit whose OOM kill counter goes from `first` to `last` in the window.
fn with_kills(pod: &str, (first, last): (f64, f64)) -> Vec<Series> {
    let times = || (FIRST_SCRAPE..=END).step_by(15);
    let kills = times().map(|second| (second, if second < END - 100 { first } else { last }));
    let working_set = scraped("container_memory_working_set_bytes", pod, times().map(|second| (second, 524_288.0)));
    vec![working_set, scraped("container_oom_events_total", pod, kills)]
}

const NO_KILLS: (f64, f64) = (0.0, 0.0);

#[rstest]
#[case::in_the_window(NO_KILLS, (0.0, 1.0), NO_KILLS, Verdict::Fail)]
#[case::between_the_resize_and_the_window(NO_KILLS, (1.0, 1.0), NO_KILLS, Verdict::Fail)]
#[case::before_the_run((4.0, 4.0), (4.0, 4.0), NO_KILLS, Verdict::Pass)]
#[case::as_often_as_before((4.0, 7.0), (7.0, 11.0), NO_KILLS, Verdict::Pass)]
#[case::as_often_as_the_control_group(NO_KILLS, (0.0, 3.0), (0.0, 2.0), Verdict::Pass)]
#[case::far_more_often((4.0, 5.0), (9.0, 40.0), (0.0, 2.0), Verdict::Fail)]
fn kills_that_begin_with_the_resize_fail(
    #[case] canary_baseline: (f64, f64),
    #[case] canary: (f64, f64),
    #[case] control: (f64, f64),
    #[case] expected: Verdict,
) {
    let baseline = query_result([with_kills("canary", canary_baseline), with_kills("control", NO_KILLS)]);
    let current = query_result([with_kills("canary", canary), with_kills("control", control)]);
    assert_eq!(measure(&policy(&["memory-headroom"]), &pair(), &current, Some(&baseline)).verdict(), Some(&expected));
}

#[test]
fn one_kill_fails_the_step_at_once_under_any_threshold_and_aggregation() {
    let policy = AnalysisPolicy { aggregation: Aggregation::Average, ..policy(&["memory-headroom:1"]) };
    let current = query_result([with_kills("canary", (0.0, 1.0)), with_kills("control", NO_KILLS)]);
    let mut state = AnalysisState::new(at(0));
    state.apply_round(&policy, &evaluators(&policy), vec![measure(&policy, &pair(), &current, None)]);
    assert_eq!(state.evaluators["memory-headroom"].result, Some(EvaluatorResult::Failed));
}

#[rstest]
#[case(
    "requests.memory=128Ki",
    Some("container app uses up to 512Ki, above its new memory request of 128Ki, in 1 of 1 pods")
)]
#[case("requests.memory=512Ki", None)]
#[case("requests.cpu=1", None)]
fn usage_above_the_new_request_is_a_warning(#[case] values: &str, #[case] warning: Option<&str>) {
    let pods = pair().with_target(&containers(&[("app", values)]));
    let current = query_result([with_kills("canary", NO_KILLS), with_kills("control", NO_KILLS)]);
    let measurement = measure(&policy(&["memory-headroom"]), &pods, &current, None);
    assert_eq!(measurement.verdict(), Some(&Verdict::Pass));
    assert_eq!(
        measurement.remarks.first().map(ToString::to_string).as_ref().and_then(|remark| remark.split(':').next()),
        warning
    );
}

#[rstest]
#[case::stale(Some(END - 150))]
#[case::gone(None)]
fn a_kill_counter_that_stops_during_the_run_never_passes(#[case] last_scrape: Option<i64>) {
    let mut series = with_kills("canary", NO_KILLS);
    series.retain(|series| &*series.labels.metric != "container_oom_events_total");
    let kill_points = last_scrape.map(|last| (FIRST_SCRAPE..=last).step_by(15).map(|second| (second, 0.0)));
    series.extend(kill_points.map(|points| scraped("container_oom_events_total", "canary", points)));
    let baseline = query_result([with_kills("canary", NO_KILLS)]);
    let measurement = measure(&policy(&["memory-headroom"]), &pair(), &query_result([series]), Some(&baseline));
    assert!(matches!(measurement.verdict(), Some(Verdict::Inconclusive { .. })), "{measurement:?}");
}

#[rstest]
fn a_working_set_that_is_not_positive_never_passes(#[values(0.0, -1.0)] bytes: f64) {
    let points = (FIRST_SCRAPE..=END).step_by(15).map(|second| (second, bytes));
    let current = query_result([vec![scraped("container_memory_working_set_bytes", "canary", points)]]);
    let measurement = measure(&policy(&["memory-headroom"]), &pair(), &current, None);
    assert!(matches!(measurement.verdict(), Some(Verdict::Inconclusive { .. })), "{measurement:?}");
}
