//! The check on default monitoring: ten days of retention, and often no PSI. The cut is on a Monday.

use super::*;

fn on_day(key: ResourceKey, day: i64, signal: Signal, value: impl Fn(i64) -> u64) -> Week {
    Week::after_cut(key, day * 24).with(signal, value).keeping(|hour| hour > RUN_HOUR + (day - 10) * 24)
}

fn quiet(key: ResourceKey, day: i64) -> Week {
    on_day(key, day, Signal::Throttling, |_| 0)
}

fn result(week: &Week) -> String {
    let value = &week.follow_up().values[0];
    format!("{:?} {:?}", value.held(), value.attention)
}

const fn since_the_cut(hour: i64) -> bool {
    hour > RUN_HOUR && (10 <= hour % 24 && hour % 24 < 14)
}

const fn on_weekdays(hour: i64) -> bool {
    hour % 168 < 120 && is_peak(hour)
}

#[rstest]
#[case(3, since_the_cut, "Regressed Symptom")]
#[case(8, since_the_cut, "Regressed Symptom")]
#[case(12, since_the_cut, "Unconfirmed Symptom")]
#[case(90, since_the_cut, "Unconfirmed Symptom")]
#[case(3, on_weekdays, "Confirmed None")]
#[case::a_weekend_says_nothing_about_a_tuesday(8, on_weekdays, "Unconfirmed Symptom")]
#[case::none(12, |_| false, "Confirmed None")]
#[case::once(12, |hour| hour == 400, "Unconfirmed None")]
#[case::before_the_last_week(12, |hour| (220..280).contains(&hour), "Confirmed None")]
fn pressure_needs_attention_for_as_long_as_it_recurs(
    #[case] day: i64,
    #[case] has_pressure: fn(i64) -> bool,
    #[case] want: &str,
) {
    let week = on_day(ResourceKey::RequestsCpu, day, Signal::CpuPressure, |hour| {
        percent(if has_pressure(hour) { 60 } else { 2 })
    });
    assert_eq!(result(&week), want, "{}", week.verdict());
    assert_eq!(week.follow_up().undo.is_some(), want.ends_with("Symptom"));
    assert_eq!(
        week.verdict().contains("unknown whether it is new") && want.ends_with("Symptom"),
        want == "Unconfirmed Symptom"
    );
}

#[rstest]
#[case::idle(on_day(ResourceKey::RequestsCpu, 40, Signal::CpuMean, |_| 1), "the workload was idle in the last week")]
#[case::gap(quiet(ResourceKey::RequestsCpu, 12).keeping(|hour| hour > 372), "only 50% of the last week has data")]
fn a_week_by_itself_must_be_whole_and_have_work(#[case] week: Week, #[case] want: &str) {
    assert_eq!(week.verdict(), format!("Unconfirmed: {want}"));
    assert!(!week.follow_up().needs_attention());
}

#[rstest]
#[case(3, 14)]
#[case(21, 28)]
#[case(22, 7)]
fn an_old_cut_needs_one_week_of_history(#[case] day: i64, #[case] days_read: u32) {
    let week = quiet(ResourceKey::RequestsCpu, day);
    assert_eq!(week.workload.span(Purpose::Verdicts, at(week.end)), Some(MIN_HISTORY * days_read));
}

#[rstest]
#[case(ResourceKey::RequestsCpu, Signal::SteadyCpuPeak, 200, true)]
#[case(ResourceKey::RequestsCpu, Signal::SteadyCpuPeak, 245, false)]
#[case(ResourceKey::RequestsMemory, Signal::MemoryPeak, 250 * MIB, true)]
#[case(ResourceKey::RequestsMemory, Signal::MemoryPeak, 260 * MIB, false)]
#[case(ResourceKey::LimitsMemory, Signal::MemoryPeak, 250 * MIB, false)]
fn without_psi_usage_decides(
    #[case] key: ResourceKey,
    #[case] signal: Signal,
    #[case] peak: u64,
    #[case] is_confirmed: bool,
) {
    let week = on_day(key, 12, signal, |hour| if is_peak(hour) { peak } else { 1 }).with(Signal::CpuPressure, |_| 0);
    let want = if is_confirmed { "Confirmed: judged by usage" } else { "(PSI: container_pressure_" };
    assert!(week.verdict().contains(want), "{}", week.verdict());
    assert!(!week.follow_up().needs_attention());
}

#[rstest]
#[case::not_yet(0, 0, true, "Unconfirmed None")]
#[case::no_series(3, 0, true, "Unconfirmed Blind")]
#[case::the_series_have_ended(9, 350, true, "Unconfirmed Blind")]
#[case::they_ended_hours_ago(12, 443, true, "Unconfirmed Blind")]
#[case::scaled_to_zero(3, 0, false, "Unconfirmed None")]
fn a_blind_check_needs_attention(#[case] day: i64, #[case] last_hour: i64, #[case] has_pods: bool, #[case] want: &str) {
    let mut week = quiet(ResourceKey::RequestsCpu, day).keeping(|hour| hour <= last_hour);
    week.workload.pods.truncate(has_pods.into());
    assert_eq!(result(&week), want);
    assert_eq!(week.follow_up().undo, None);
}

#[rstest]
#[case::once(3, &[200], "Unconfirmed None")]
#[case::recurring(3, &[200, 224], "Unconfirmed Symptom")]
#[case::as_before(3, &[20, 100, 200, 224], "Confirmed None")]
#[case::without_a_baseline(12, &[400, 424], "Unconfirmed Symptom")]
fn new_restarts_prevent_a_confirmation(#[case] day: i64, #[case] hours: &[i64], #[case] want: &str) {
    let mut week = quiet(ResourceKey::LimitsCpu, day);
    week.timelines.restarts.insert("web-0".into(), hours.iter().copied().map(at).collect());
    assert_eq!(result(&week), want, "{}", week.verdict());
}

#[test]
fn without_a_baseline_oom_kills_need_attention_and_prove_nothing() {
    let mut week = quiet(ResourceKey::LimitsMemory, 12);
    week.timelines.incidents.insert("web-0".into(), (220..450).step_by(24).map(at).collect());
    assert_eq!(result(&week), "Unconfirmed Symptom");
}

#[rstest]
#[case::the_target(3, 170, "Regressed Symptom")]
#[case::without_a_baseline(12, 170, "Unconfirmed Symptom")]
#[case::a_queue(3, 60, "Confirmed None")]
#[case::a_queue_without_a_baseline(12, 60, "Confirmed None")]
fn added_pods_count_if_the_target_explains_them(#[case] day: i64, #[case] usage: u64, #[case] want: &str) {
    let pods = |hour| if hour > RUN_HOUR { 6 } else { 2 };
    let mut week = on_day(ResourceKey::RequestsCpu, day, Signal::Pods, |hour| WHOLE * pods(hour))
        .with(Signal::CpuMean, |hour| usage * 6 / pods(hour))
        .with_hpa();
    week.workload.hpas.as_mut().unwrap()[0].has_other_metrics = true;
    assert_eq!(result(&week), want, "{}", week.verdict());
}

/// Each story takes three days. There is pressure on all of them.
#[rstest]
#[case::accepted("adopt 250, days 2, accept 250, days 1", &[180, 200], "Regressed Accepted")]
#[case::later_restarts("adopt 250, days 2, accept 250, days 1", &[220, 230], "Unconfirmed Symptom")]
#[case::one_more_restart("adopt 250, days 2, accept 250, days 1", &[180, 200, 230], "Unconfirmed Symptom")]
#[case::changed_again("adopt 250, accept 250, adopt 300, adopt 250, days 3", &[], "Regressed Symptom")]
#[case::a_failed_run_changes_nothing("adopt 250, accept 250, fail 100, days 3", &[], "Regressed Accepted")]
#[case::another_kind("adopt 250, days 2, accept:restarts 250, days 1", &[180, 200], "Regressed Symptom")]
#[case::one_kind_after_the_other("adopt 250, accept:cpu-pressure 250, days 2, accept:restarts 250, days 1", &[180, 200], "Regressed Accepted")]
#[case::a_lifted_denial("fail 250, allow 1, adopt 250, days 3", &[], "Regressed Symptom")]
fn an_accepted_symptom_needs_no_attention(#[case] events: &str, #[case] restarts: &[i64], #[case] want: &str) {
    let story = Story::of(&format!("days 7, {events}"));
    let mut week = on_day(ResourceKey::RequestsCpu, 3, Signal::CpuPressure, |hour| {
        percent(if since_the_cut(hour) { 60 } else { 2 })
    });
    week.workload = ChangedWorkload::of(&story.record, &story.workload, &[story.pod()], story.now);
    week.timelines.restarts.insert("web-0".into(), restarts.iter().copied().map(at).collect());
    assert_eq!(result(&week), want, "{}", week.verdict());
    assert_eq!(week.follow_up().accept.len(), usize::from(want.ends_with("Symptom")));
}

#[test]
fn one_kill_in_the_rest_of_a_baseline_does_not_excuse_daily_ones() {
    let mut week = quiet(ResourceKey::LimitsMemory, 8);
    week.timelines.incidents.insert("web-0".into(), (156..360).step_by(24).map(at).collect());
    assert_eq!(result(&week), "Unconfirmed Symptom");
}

#[test]
fn the_psi_of_one_pod_says_nothing_about_another() {
    let week = on_day(ResourceKey::RequestsCpu, 12, Signal::PodsWithoutPsi, |_| WHOLE);
    assert!(week.verdict().starts_with("Unconfirmed: usage reached the request"), "{}", week.verdict());
}

/// The request is 250m.
#[rstest]
#[case::far_below(3, 180, 60, "Unconfirmed None")]
#[case::near_and_new(3, 190, 20, "Regressed Symptom")]
#[case::far_below_without_a_baseline(12, 180, 60, "Unconfirmed None")]
#[case::as_at_any_request(12, 190, 20, "Unconfirmed None")]
#[case::severe(12, 190, 60, "Unconfirmed Symptom")]
#[case::near_that_of_a_quiet_node(12, 240, 14, "Unconfirmed None")]
#[case::reached(12, 240, 20, "Unconfirmed Symptom")]
fn pressure_counts_in_hours_with_usage_near_the_request(
    #[case] day: i64,
    #[case] usage: u64,
    #[case] pressure: u64,
    #[case] want: &str,
) {
    let pressure = |hour| percent(if since_the_cut(hour) { pressure } else { 2 });
    let week = on_day(ResourceKey::RequestsCpu, day, Signal::CpuPressure, pressure)
        .with(Signal::SteadyCpuPeak, |hour| if since_the_cut(hour) { usage } else { 300 });
    assert_eq!(result(&week), want, "{}", week.verdict());
}

#[rstest]
#[case::in_the_first_week(3, [200, 224], "Unconfirmed Symptom")]
#[case::later(12, [400, 424], "Unconfirmed None")]
fn restarts_raise_no_request(#[case] day: i64, #[case] hours: [i64; 2], #[case] want: &str) {
    let mut week = quiet(ResourceKey::RequestsCpu, day);
    week.timelines.restarts.insert("web-0".into(), hours.map(at).into());
    assert_eq!(result(&week), want);
    assert_eq!(week.follow_up().values[0].reason_to_raise(true), None);
}

#[rstest]
#[case::three_quarters(18, 0, "Unconfirmed Symptom")]
#[case::fewer(17, 0, "Unconfirmed None")]
#[case::with_psi(24, 2, "Confirmed None")]
fn without_psi_a_request_that_usage_reaches_is_suspect(#[case] hours: i64, #[case] pressure: u64, #[case] want: &str) {
    let week = on_day(ResourceKey::RequestsCpu, 12, Signal::CpuPressure, |_| percent(pressure))
        .with(Signal::SteadyCpuPeak, |hour| if hour % 24 < hours { 250 } else { 100 });
    assert_eq!(result(&week), want);
    assert_eq!(week.verdict().contains("judged by usage"), want.ends_with("Symptom"));
}

#[test]
fn severe_stalls_count_although_the_working_set_has_shrunk() {
    let stalls = |hour| if since_the_cut(hour) { percent(40) } else { 0 };
    let week = on_day(ResourceKey::RequestsMemory, 3, Signal::MemoryPressure, stalls);
    assert_eq!(result(&week.with(Signal::MemoryPeak, |_| 150 * MIB)), "Regressed Symptom");
}

#[test]
fn without_psi_a_working_set_above_the_request_is_suspect_and_doubles_nothing() {
    let week =
        on_day(ResourceKey::RequestsMemory, 12, Signal::MemoryPeak, |_| 300 * MIB).with(Signal::CpuPressure, |_| 0);
    assert_eq!(result(&week), "Unconfirmed Symptom");
    assert_eq!(week.follow_up().values[0].reason_to_raise(true), None);
}

#[test]
fn a_reverted_release_is_judged_while_a_pod_has_its_amount() {
    let story = Story::of("release 200, days 1, release 1000, days 1");
    let cuts_with = |pod| ChangedWorkload::of(&story.record, &story.workload, &[pod], story.now).cuts;

    assert_eq!(cuts_with(story.pod()), []);
    assert_eq!(cuts_with(Story::of("release 200").pod())[0].new, 200);
}
