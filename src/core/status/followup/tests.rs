//! Each case has a week before the run and up to a week after it, with a peak at noon of every day.

mod months;

use rstest::rstest;

use super::*;
use crate::core::analysis::usage::{Period, Timelines, WHOLE};
use crate::core::model::pod::{ContainerState, KubeletEviction};
use crate::core::record::standing::timeline::story::Story;
use crate::core::testing;

const RUN_HOUR: i64 = 168;
const MIB: u64 = 1 << 20;

fn at(hour: i64) -> Timestamp {
    Timestamp::from_second(hour * 3600).unwrap()
}

const fn is_peak(hour: i64) -> bool {
    hour % 24 == 12
}

const fn percent(percent: u64) -> u64 {
    WHOLE / 100 * percent
}

struct Week {
    workload: ChangedWorkload,
    timelines: Timelines,
    evictions: Timelines,
    end: i64,
}

impl Week {
    /// Two healthy pods, `hours` after the run has lowered this value from four times as much.
    fn after_cut(key: ResourceKey, hours: i64) -> Self {
        let new = if key.is_cpu() { 250 } else { 256 * MIB };
        let slot = Slot { container: "app".into(), key };
        let started = at(RUN_HOUR);
        let cut = Cut { slot, old: Some(new * 4), new, by: Author::Run(4), started, completed: started, stands: true };
        let workload = ChangedWorkload {
            reference: testing::workload("").reference,
            hpas: Ok(Vec::new()),
            percentiles: Percentiles::default(),
            pods: vec![testing::pod(&[("app", &format!("{key}={}", key.exact(new)))])],
            undo: Undo::after(&cut),
            cuts: vec![cut],
            values: ValueTimelines::default(),
            acceptable: Vec::new(),
            changed_at: Some(at(RUN_HOUR)),
        };
        Self { workload, timelines: Timelines::default(), evictions: Timelines::default(), end: RUN_HOUR + hours }
            .with(Signal::Pods, |_| 2 * WHOLE)
            .with(Signal::CpuMean, |hour| if is_peak(hour) { 200 } else { 100 })
            .with(Signal::SteadyCpuPeak, |hour| if is_peak(hour) { 300 } else { 200 })
            .with(Signal::MemoryPeak, |_| 200 * MIB)
            .with(Signal::CpuPressure, |_| percent(3))
            .with(Signal::MemoryPressure, |_| 0)
            .with(Signal::Throttling, |_| 0)
    }

    fn with(mut self, signal: Signal, value: impl Fn(i64) -> u64) -> Self {
        self.timelines.hourly.insert(signal, (1..=self.end).map(|hour| (at(hour), value(hour))).collect());
        self
    }

    fn keeping(mut self, has_data: impl Fn(i64) -> bool) -> Self {
        for timeline in self.timelines.hourly.values_mut() {
            timeline.retain(|at, _| has_data(at.as_second() / 3600));
        }
        self
    }

    fn with_hpa(mut self) -> Self {
        let key = self.workload.cuts[0].slot.key;
        let targets = vec![UtilizationTarget { key, container: None, percent: 70, current_percent: None }];
        self.workload.hpas = Ok(vec![Hpa { targets, min_replicas: 2, max_replicas: 20, ..Hpa::default() }]);
        self
    }

    fn follow_up(&self) -> FollowUp {
        let timelines = [("app", self.timelines.clone()), ("", self.evictions.clone())];
        let usage = WorkloadUsage::of_timelines(Period::new(at(self.end), BASELINE * 2), timelines);
        self.workload.follow_up(&usage).unwrap()
    }

    fn verdict(&self) -> String {
        let value = &self.follow_up().values[0];
        format!("{}: {}", value.held().name(), value.message())
    }
}

#[rstest]
#[case::daily(|hour| if hour > RUN_HOUR && is_peak(hour) { 60 } else { 3 }, Held::Regressed)]
#[case::half_a_day(|hour| if (200..212).contains(&hour) { 30 } else { 3 }, Held::Regressed)]
#[case::one_noisy_hour(|hour| if hour == 200 || hour == 201 { 60 } else { 3 }, Held::Confirmed)]
#[case::there_before(|hour| if !is_peak(hour) { 3 } else if hour > RUN_HOUR { 50 } else { 40 }, Held::Confirmed)]
#[case::a_noisy_hour_before(|hour| if hour == 50 || (hour > RUN_HOUR && is_peak(hour)) { 60 } else { 3 }, Held::Regressed)]
#[case::a_long_incident_before(|hour| if (50..54).contains(&hour) { 50 } else if hour > RUN_HOUR { 70 } else { 2 }, Held::Regressed)]
#[case::saturated(|hour| if hour > RUN_HOUR { 97 } else { 84 }, Held::Regressed)]
fn a_symptom_counts_if_it_is_new_and_recurs(#[case] pressure: fn(i64) -> u64, #[case] want: Held) {
    let week = Week::after_cut(ResourceKey::RequestsCpu, 168).with(Signal::CpuPressure, |hour| percent(pressure(hour)));
    assert_eq!(week.follow_up().held(), want, "{}", week.verdict());
}

#[rstest]
#[case(ResourceKey::RequestsCpu, Signal::CpuPressure, Held::Regressed)]
#[case(ResourceKey::RequestsCpu, Signal::MemoryPressure, Held::Confirmed)]
#[case(ResourceKey::LimitsCpu, Signal::Throttling, Held::Regressed)]
#[case(ResourceKey::LimitsCpu, Signal::CpuPressure, Held::Confirmed)]
#[case(ResourceKey::RequestsMemory, Signal::MemoryPressure, Held::Regressed)]
#[case(ResourceKey::RequestsMemory, Signal::Throttling, Held::Confirmed)]
#[case(ResourceKey::LimitsMemory, Signal::MemoryPressure, Held::Regressed)]
fn a_value_is_judged_only_by_what_it_can_cause(#[case] key: ResourceKey, #[case] signal: Signal, #[case] want: Held) {
    let week = Week::after_cut(key, 72).with(signal, |hour| if hour > RUN_HOUR { percent(50) } else { 1 });
    assert_eq!(week.follow_up().held(), want, "{}", week.verdict());
}

#[test]
fn throttling_is_not_blamed_on_the_request() {
    let daily = |hour| if hour > RUN_HOUR && is_peak(hour) { percent(60) } else { 1 };
    let week = Week::after_cut(ResourceKey::RequestsCpu, 72).with(Signal::CpuPressure, daily);
    assert_eq!(week.with(Signal::Throttling, daily).follow_up().held(), Held::Confirmed);
}

#[test]
fn old_throttling_does_not_hide_new_pressure() {
    let week = Week::after_cut(ResourceKey::RequestsCpu, 72)
        .with(Signal::Throttling, |_| percent(40))
        .with(Signal::CpuPressure, |hour| percent(if hour > RUN_HOUR && is_peak(hour) { 45 } else { 5 }));
    assert_eq!(week.follow_up().held(), Held::Regressed);
}

#[rstest]
#[case::the_same_hour(168, "Regressed: throttling reached 90%")]
#[case::another_hour(
    100,
    "Confirmed: throttling reached 90% around 1970-01-13 12:00 UTC, against 0% before run 4, but only once"
)]
fn a_symptom_at_the_same_time_of_each_week_is_no_noise(#[case] distance: i64, #[case] want: &str) {
    let throttling = |hour| if hour == 200 || hour == 200 + distance { percent(90) } else { 0 };
    let verdict = Week::after_cut(ResourceKey::LimitsCpu, 336).with(Signal::Throttling, throttling).verdict();
    assert!(verdict.starts_with(want), "{verdict}");
}

#[test]
fn a_second_cut_does_not_hide_the_regression_of_the_first() {
    let daily = |hour| percent(if hour > 48 && is_peak(hour) { 45 } else { 2 });
    let mut week = Week::after_cut(ResourceKey::RequestsCpu, 72).with(Signal::CpuPressure, daily);
    assert_eq!(week.follow_up().held(), Held::Confirmed);
    let first =
        Cut { old: Some(2000), by: Author::Run(3), stands: false, started: at(48), ..week.workload.cuts[0].clone() };
    let limit = Slot { key: ResourceKey::LimitsCpu, ..first.slot.clone() };
    let first_limit = Cut { slot: limit, old: Some(3000), new: 600, ..first.clone() };
    week.workload.cuts = vec![first, week.workload.cuts[0].clone(), first_limit];
    assert!(week.verdict().ends_with("against 2% before run 3"), "{}", week.verdict());
    let undo = week.follow_up().undo.unwrap().to_data();
    assert!(undo.ends_with("rollout deployment/api -n shop --set app=requests.cpu=2,limits.cpu=3"), "{undo}");
}

#[test]
fn a_regression_names_its_run_figures_and_time() {
    let daily = |hour| if hour > RUN_HOUR && is_peak(hour) { percent(80) } else { percent(1) };
    let mut week = Week::after_cut(ResourceKey::LimitsCpu, 48).with(Signal::Throttling, daily);
    assert_eq!(
        week.verdict(),
        "Regressed: throttling reached 80% around 1970-01-09 12:00 UTC, against 1% before run 4"
    );
    assert_eq!(week.follow_up().undo.unwrap().to_data(), "kubectl kapr rollback deployment/api -n shop");
    week.workload.undo = Week::after_cut(ResourceKey::RequestsMemory, 0).workload.undo;
    let undo = week.follow_up().undo.unwrap().to_data();
    assert_eq!(undo, "kubectl kapr rollout deployment/api -n shop --set app=limits.cpu=1");
}

#[rstest]
#[case::stays(1..=30, Held::Regressed)]
#[case::has_left(1..=25, Held::Unconfirmed)]
#[case::has_just_come(28..=30, Held::Unconfirmed)]
#[case::came_before_the_run(-10..=30, Held::Unconfirmed)]
fn a_symptom_that_is_going_on_needs_little_history(#[case] busy: std::ops::RangeInclusive<i64>, #[case] want: Held) {
    let mut week = Week::after_cut(ResourceKey::RequestsCpu, 0).keeping(|_| false);
    let minute = |minute: i64| Timestamp::from_second((RUN_HOUR * 60 - 30 + minute) * 60).unwrap();
    week.workload.cuts[0].started = minute(0);
    let pressure = (-10..=30).map(|index| (minute(index), percent(if busy.contains(&index) { 70 } else { 3 })));
    week.timelines.recent.insert(Signal::CpuPressure, pressure.collect());
    assert_eq!(week.follow_up().held(), want, "{}", week.verdict());
}

#[test]
fn the_start_of_a_container_is_no_ongoing_symptom() {
    let mut week = Week::after_cut(ResourceKey::LimitsCpu, 72);
    let minutes_ago = |minutes: i64| Timestamp::from_second(((RUN_HOUR + 72) * 60 - minutes) * 60).unwrap();
    week.timelines.recent.insert(Signal::Throttling, (0..6).map(|ago| (minutes_ago(ago), percent(50))).collect());
    assert_eq!(week.follow_up().held(), Held::Regressed);
    let container = week.workload.pods[0].containers.get_mut("app").unwrap();
    container.state = ContainerState::Running { since: Some(minutes_ago(7)), ready: true };
    assert_eq!(week.follow_up().held(), Held::Confirmed);
}

#[rstest]
#[case::time(Week::after_cut(ResourceKey::RequestsCpu, 20), "needs a day of data since the run, and has 20h")]
#[case::weekend(
    Week::after_cut(ResourceKey::RequestsCpu, 48).with(Signal::CpuMean, |hour| if hour > RUN_HOUR { 100 } else { 200 }),
    "the load has reached only 50% of its earlier peak without a symptom"
)]
#[case::history(
    Week::after_cut(ResourceKey::RequestsCpu, 48).keeping(|hour| hour > 160),
    "needs a day of history from before the run, or a whole week since"
)]
#[case::gap(
    Week::after_cut(ResourceKey::RequestsCpu, 100).keeping(|hour| !(200..250).contains(&hour)),
    "only 50% of the time since the run has data"
)]
#[case::zeros_for_psi(
    Week::after_cut(ResourceKey::RequestsCpu, 48).with(Signal::CpuPressure, |_| 0),
    "usage reached the request in 2 of 48 hours, and there are no pressure metrics (PSI: container_pressure_cpu_waiting_seconds_total)"
)]
#[case::no_data(
    Week::after_cut(ResourceKey::RequestsCpu, 48).keeping(|_| false),
    "Prometheus has no container_memory_working_set_bytes series for these pods: check the server, its tenant, \
     --prometheus-label and the scrape of cAdvisor"
)]
#[case::no_data_yet(
    Week::after_cut(ResourceKey::LimitsCpu, 0).keeping(|_| false),
    "Prometheus has no container_cpu_cfs_periods_total series for these pods; needs a day of data since the run; needs a \
     day of history from before the run, or a whole week since"
)]
#[case::memory_peak(
    Week::after_cut(ResourceKey::RequestsMemory, 48).with(Signal::MemoryPeak, |hour| if hour == 50 { 400 * MIB } else { 200 * MIB }),
    "memory usage has reached only 50% of its earlier peak"
)]
fn an_unconfirmed_value_says_what_is_missing(#[case] week: Week, #[case] want: &str) {
    assert_eq!(week.verdict(), format!("Unconfirmed: {want}"));
}

#[test]
fn a_weekly_peak_with_a_symptom_confirms_nothing() {
    let week = Week::after_cut(ResourceKey::RequestsCpu, 168)
        .with(Signal::CpuMean, |hour| if hour % 168 == 30 { 400 } else { 100 })
        .with(Signal::CpuPressure, |hour| percent(if hour == RUN_HOUR + 30 { 50 } else { 3 }));
    assert!(week.verdict().contains("; the load has reached only 25%"), "{}", week.verdict());
}

#[test]
fn pods_with_the_old_value_confirm_nothing() {
    let mut week = Week::after_cut(ResourceKey::RequestsCpu, 72);
    week.workload.pods.push(testing::pod(&[("app", "requests.cpu=1")]));
    assert_eq!(week.verdict(), "Unconfirmed: not every running pod has the value");
}

#[rstest]
#[case::first(&[200], Held::Regressed)]
#[case::as_before(&[20, 100, 200, 300], Held::Confirmed)]
#[case::somewhat_more(&[20, 200, 210, 220, 230], Held::Unconfirmed)]
#[case::much_more(&[20, 200, 210, 220, 230, 240], Held::Regressed)]
fn oom_kills_are_compared_by_number(#[case] hours: &[i64], #[case] want: Held) {
    let mut week = Week::after_cut(ResourceKey::LimitsMemory, 168);
    week.timelines.incidents.insert("web-0".into(), hours.iter().copied().map(at).collect());
    assert_eq!(week.follow_up().held(), want, "{}", week.verdict());
}

#[rstest]
#[case::above_the_request(700, Held::Unconfirmed)]
#[case::below_it(200, Held::Confirmed)]
fn oom_kills_above_a_lowered_request_confirm_nothing(#[case] mebibytes: u64, #[case] want: Held) {
    let mut week = Week::after_cut(ResourceKey::RequestsMemory, 72).with(Signal::MemoryPeak, |_| mebibytes * MIB);
    week.timelines.incidents.insert("web-0".into(), [at(200)].into());
    assert_eq!(week.follow_up().held(), want, "{}", week.verdict());
    assert_eq!(week.verdict().contains("that has no certain cause"), want == Held::Unconfirmed);
}

#[rstest]
#[case::above_the_request(300, None, true)]
#[case::far_below_it(100, None, false)]
#[case::for_disk(300, Some(Vec::new()), false)]
#[case::between_two_scrapes(100, Some(vec!["app".into()]), true)]
fn an_eviction_counts_if_it_was_for_memory(
    #[case] mebibytes: u64,
    #[case] in_status: Option<Vec<Box<str>>>,
    #[case] is_harm: bool,
) {
    let mut week = Week::after_cut(ResourceKey::RequestsMemory, 72).with(Signal::MemoryPeak, |_| mebibytes * MIB);
    week.evictions.incidents.insert("web-0".into(), [at(200)].into());
    week.workload.pods[0].eviction = in_status.map(|above_memory_request| {
        Box::new(KubeletEviction { message: "".into(), at: Some(at(200)), above_memory_request })
    });
    assert_eq!(week.follow_up().held() == Held::Regressed, is_harm, "{}", week.verdict());
}

#[rstest]
#[case::the_same_work_on_more_pods(4, 100, Held::Regressed)]
#[case::twice_the_work(4, 200, Held::Confirmed)]
#[case::a_third_pod_for_slightly_more_work(3, 140, Held::Regressed)]
#[case::unchanged(2, 200, Held::Confirmed)]
fn an_hpa_is_compared_at_the_same_total_usage(#[case] pods: u64, #[case] usage: u64, #[case] want: Held) {
    let week = Week::after_cut(ResourceKey::RequestsCpu, 72)
        .with(Signal::Pods, |hour| WHOLE * if hour > RUN_HOUR { pods } else { 2 })
        .with(Signal::CpuMean, |hour| if hour > RUN_HOUR { usage } else { 200 });
    assert_eq!(week.follow_up().held(), Held::Confirmed);
    assert_eq!(week.with_hpa().follow_up().held(), want);
}

#[test]
fn the_memory_of_added_pods_does_not_excuse_them() {
    let week = Week::after_cut(ResourceKey::RequestsMemory, 72)
        .with(Signal::Pods, |hour| WHOLE * if hour > RUN_HOUR { 10 } else { 2 })
        .with(Signal::MemoryMean, |_| 200 * MIB);
    assert_eq!(week.with_hpa().follow_up().held(), Held::Regressed);
}

#[rstest]
#[case::the_same_work(2, Held::Unconfirmed)]
#[case::more_work(3, Held::Confirmed)]
fn a_pod_that_only_its_own_memory_explains_confirms_nothing(#[case] work: u64, #[case] want: Held) {
    let pods = |hour| if hour > RUN_HOUR { 3 } else { 2 };
    let week = Week::after_cut(ResourceKey::RequestsMemory, 72)
        .with(Signal::Pods, |hour| WHOLE * pods(hour))
        .with(Signal::CpuMean, |hour| 300 * if hour > RUN_HOUR { work } else { 2 } / pods(hour))
        .with(Signal::MemoryMean, |_| 600 * MIB);
    assert_eq!(week.with_hpa().follow_up().held(), want);
}

/// The story starts after a week. `pressure` is the percentage at the daily peak for each request.
#[rstest]
#[case::the_second_cut("adopt 400, days 7, adopt 200, days 3", |request| if request < 400 { 50 } else { 2 }, "Regressed: run 2 from 400")]
#[case::the_first_cut("adopt 400, days 7, adopt 200, days 3", |request| if request < 1000 { 50 } else { 2 }, "Regressed: run 1 from 1000")]
#[case::an_untried_amount("adopt 400, adopt 200, days 3", |request| if request < 400 { 50 } else { 2 }, "Regressed: run 1 from 1000")]
#[case::rolled_back("adopt 400, days 7, adopt 200, days 3, rollback, days 4", |request| if request < 400 { 50 } else { 2 }, "Confirmed: run 1 from 1000")]
#[case::reverted("adopt 400, days 7, adopt 200, days 3, release 400, days 4", |request| if request < 400 { 50 } else { 2 }, "Confirmed: run 1 from 1000")]
#[case::after_a_rollback("adopt 200, days 5, rollback, adopt 300, days 3", |request| if request < 400 { 50 } else { 2 }, "Regressed: run 2 from 1000")]
#[case::raised_too_little("adopt 200, days 3, release 300, days 3", |request| if request < 400 { 50 } else { 2 }, "Regressed: run 1 from 1000")]
#[case::by_a_release("release 200, days 3", |request| if request < 400 { 50 } else { 2 }, "Regressed: a deploy from 1000")]
#[case::a_step_up("adopt 200, days 3, adopt 400, days 3", |request| if request < 400 { 50 } else { 2 }, "Confirmed: run 1 from 1000")]
#[case::small_cuts("adopt 900, days 7, adopt 800, days 7", |request| 2 + (1000 - request) * 7 / 100, "Regressed: run 2 from 900")]
fn a_symptom_belongs_to_the_amount_of_its_time(
    #[case] events: &str,
    #[case] pressure: fn(u64) -> u64,
    #[case] want: &str,
) {
    let story = Story::of(&format!("days 7, {events}"));
    let mut week = Week::after_cut(ResourceKey::RequestsCpu, story.now.as_second() / 3600 - RUN_HOUR)
        .with(Signal::CpuPressure, |hour| percent(if is_peak(hour) { pressure(story.amount_at(at(hour))) } else { 1 }));
    week = week.with(Signal::SteadyCpuPeak, |_| 900);
    week.workload = ChangedWorkload::of(&story.record, &story.workload, &[story.pod()], story.now);
    let value = &week.follow_up().values[0];
    assert_eq!(format!("{}: {} from {}", value.held().name(), value.cut.by, value.cut.old.unwrap()), want);
}

#[rstest]
#[case("The node was low on resource: memory. Container app was using 800Mi, request is 256Mi.", true)]
#[case(
    "The node was low on resource: memory. Container log was using 9Mi, request is 0, has larger consumption.",
    false
)]
#[case("The node was low on resource: ephemeral-storage. Container app was using 1Gi, request is 0.", false)]
#[case("Pod was terminated in response to imminent node shutdown.", false)]
fn only_an_eviction_above_the_lowered_request_is_its_fault(#[case] message: &str, #[case] want: bool) {
    let ChangedWorkload { cuts, mut pods, .. } = Week::after_cut(ResourceKey::RequestsMemory, 0).workload;
    pods[0].eviction = Some(Box::new(KubeletEviction::new(None, message)));
    assert_eq!(cuts[0].has_evicted(&pods[0]), want);
}
