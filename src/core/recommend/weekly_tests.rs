//! The rules that matter when `recommend` runs every week: annotations, past runs, thin data and small changes.
#![expect(clippy::large_types_passed_by_value, reason = "the cases own their usage")]

use std::time::Duration;

use rstest::rstest;

use super::Candidate;
use super::proposal::MIB;
use super::tests::{Fixture, usage};
use crate::core::analysis::usage::UsageSummary;
use crate::core::model::resources::ResourceKey;
use crate::core::model::team_settings::Holder;
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::template_revision::TemplateRevision;
use crate::core::review::tests::record;
use crate::core::testing::{annotations, containers};

const BURSTABLE: &str = "requests.cpu=1,requests.memory=1Gi,limits.memory=2Gi";
const DAY: Duration = Duration::from_hours(24);

fn annotated(current: &str, usage: UsageSummary, holder: Holder, name: &str, text: &str) -> Fixture {
    let mut fixture = Fixture::new(&[("app", current)], usage);
    fixture.candidate.annotations = annotations(holder, &[(&format!("kapr.dev/{name}"), text)]);
    fixture
}

fn idle() -> UsageSummary {
    UsageSummary { cpu_p95: Some(2), cpu_busiest: Some(4), ..usage() }
}

#[rstest]
#[case::stops_a_cut(BURSTABLE, "min", "requests.cpu=500m", "requests.cpu=500m,requests.memory=232Mi")]
#[case::raises_however_little("requests.cpu=490m", "min", "app=requests.cpu=500m", "requests.cpu=500m")]
#[case::raises_the_limit_too(
    "requests.cpu=200m,limits.cpu=400m",
    "min",
    "requests.cpu=500m",
    "requests.cpu=500m,limits.cpu=550m"
)]
#[case::keeps_them_equal(
    "requests.memory=512Mi,limits.memory=512Mi",
    "min",
    "requests.memory=1Gi",
    "requests.memory=1Gi,limits.memory=1Gi"
)]
#[case::adds_no_limit("requests.cpu=120m", "min", "limits.cpu=1", "")]
#[case::stops_a_raise("requests.cpu=50m", "max", "requests.cpu=80m", "requests.cpu=80m")]
#[case::forces_no_cut("requests.cpu=90m", "max", "requests.cpu=10m", "")]
#[case::the_limit_rises_alone(
    "requests.memory=256Mi,limits.memory=256Mi",
    "max",
    "requests.memory=300Mi",
    "limits.memory=512Mi"
)]
#[case::request_margin("requests.cpu=1", "request-margin", "40", "requests.cpu=140m")]
#[case::limit_margin("requests.memory=232Mi,limits.memory=512Mi", "limit-margin", "100", "limits.memory=800Mi")]
fn annotations_decide_values(#[case] current: &str, #[case] name: &str, #[case] text: &str, #[case] want: &str) {
    assert_eq!(annotated(current, usage(), Holder::Namespace, name, text).values(), want);
}

#[test]
fn usage_above_a_maximum_is_a_risk() {
    let draft = annotated("requests.cpu=120m", usage(), Holder::Workload, "max", "requests.cpu=80m").draft();
    assert_eq!(draft.containers[0].risks, ["has p95 usage 100m above the requests.cpu 80m in kapr.dev/max"]);
}

#[test]
fn a_lower_limit_leaves_the_margin_of_its_request() {
    let fixture = annotated(BURSTABLE, usage(), Holder::Workload, "request-margin", "200").lowering_limits();
    assert_eq!(fixture.values(), "requests.cpu=300m,requests.memory=608Mi,limits.memory=640Mi");
}

#[rstest]
#[case::ignored("true", "kapr.dev/ignore excludes it")]
#[case::invalid("1", r#"the annotation kapr.dev/ignore is invalid: expected "true" or "false""#)]
fn an_annotation_skips_the_workload(#[case] text: &str, #[case] want: &str) {
    let draft = annotated(BURSTABLE, usage(), Holder::Workload, "ignore", text).draft();
    assert_eq!((draft.for_file(), draft.skipped.unwrap().to_string()), (None, want.to_owned()));
}

/// The runs start from a request of 100m, and usage is 20m.
#[rstest]
#[case::denied(&["denied cpu=50m"], 89, "requests.memory=232Mi")]
#[case::rolled_back(&["undone cpu=50m"], 89, "requests.memory=232Mi")]
#[case::reverted(&["persisted cpu=50m"], 89, "requests.memory=232Mi")]
#[case::expired(&["denied cpu=50m"], 90, "requests.cpu=25m,requests.memory=232Mi")]
#[case::allowed(&["undone cpu=50m", "allowed"], 0, "requests.cpu=25m,requests.memory=232Mi")]
#[case::inconclusive(&["inconclusive cpu=50m"], 0, "requests.cpu=25m,requests.memory=232Mi")]
#[case::a_denied_raise(&["denied cpu=200m"], 0, "requests.cpu=25m,requests.memory=232Mi")]
#[case::raised(&["validated cpu=200m"], 27, "requests.memory=232Mi")]
#[case::raised_a_month_ago(&["validated cpu=200m"], 28, "requests.cpu=25m,requests.memory=232Mi")]
fn past_runs_keep_a_value(#[case] runs: &[&str], #[case] days: u32, #[case] want: &str) {
    let usage = UsageSummary { cpu_p95: Some(20), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=100m,requests.memory=1Gi")], usage);
    fixture.record = record(runs);
    fixture.now += DAY * days;
    assert_eq!(fixture.values(), want);
}

#[test]
fn a_value_whose_cut_failed_is_still_raised() {
    let mut fixture = Fixture::new(&[("app", "requests.cpu=100m")], UsageSummary { cpu_p95: Some(200), ..usage() });
    fixture.record = record(&["denied cpu=50m"]);
    assert_eq!(fixture.values(), "requests.cpu=230m");
}

#[test]
fn validated_values_stay_in_the_file_until_the_template_has_them() {
    let usage = UsageSummary { cpu_p95: Some(40), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=100m,requests.memory=1Gi")], usage);
    fixture.record = record(&["validated cpu=50m"]);
    fixture.apply(&containers(&[("app", "requests.cpu=50m")]));
    let want = containers(&[("app", "requests.cpu=50m,requests.memory=232Mi")]);
    assert_eq!(fixture.draft().for_file().unwrap().containers(), &want);

    // A new pod has the template's values, and 75m would be too small a cut of them.
    fixture.candidate.pods[1].containers.get_mut("app").unwrap().desired.set(ResourceKey::RequestsCpu, Some(100));
    fixture.options.margins.request = 80;
    assert_eq!(fixture.draft().for_file().unwrap().containers()["app"].get(ResourceKey::RequestsCpu), Some(50));
}

#[rstest]
#[case::listed(Holder::Workload, "", false, "")]
#[case::named(Holder::Workload, "", true, "requests.cpu=10m,requests.memory=232Mi")]
#[case::its_own_minimum(Holder::PodTemplate, "requests.cpu=200m", false, "requests.cpu=200m")]
#[case::the_minimum_of_its_namespace(Holder::Namespace, "requests.cpu=200m", false, "")]
fn an_idle_workload_is_cut_only_on_demand(
    #[case] holder: Holder,
    #[case] min: &str,
    #[case] is_named: bool,
    #[case] want: &str,
) {
    let mut fixture = annotated(BURSTABLE, idle(), holder, "min", min);
    fixture.candidate.is_named = is_named;
    assert_eq!(fixture.values(), want);
    assert_eq!(fixture.draft().note_text().contains("no work in the history, and reserves 2 CPU and 2Gi"), !is_named);
}

#[rstest]
#[case::new(UsageSummary { covered: DAY * 2, ..usage() }, "requests.cpu=500m,requests.memory=512Mi")]
#[case::downsampled(UsageSummary { without_cpu_rates: DAY * 12, ..usage() }, "requests.cpu=500m,requests.memory=232Mi")]
#[case::enough(UsageSummary { covered: DAY * 6, ..usage() }, "requests.cpu=120m,requests.memory=232Mi")]
fn a_short_history_at_most_halves_a_request(#[case] usage: UsageSummary, #[case] want: &str) {
    assert_eq!(Fixture::new(&[("app", BURSTABLE)], usage).values(), want);
}

#[test]
fn a_short_history_does_not_halve_a_request_every_day() {
    let usage = UsageSummary { covered: DAY * 2, cpu_p95: Some(10), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=100m")], usage);
    fixture.record = record(&["validated cpu=50m"]);
    fixture.apply(&containers(&[("app", "requests.cpu=50m")]));
    assert_eq!(fixture.values(), "");
}

/// Two pods use 100m and 200Mi.
#[rstest]
#[case::less_than_30_percent("requests.cpu=170m", usage(), "")]
#[case::at_least_30_percent("requests.cpu=172m", usage(), "requests.cpu=120m")]
#[case::frees_too_little("requests.cpu=39m", UsageSummary { cpu_p95: Some(12), ..usage() }, "")]
#[case::frees_enough("requests.cpu=40m", UsageSummary { cpu_p95: Some(12), ..usage() }, "requests.cpu=15m")]
#[case::usage_within_the_request("requests.cpu=100m,requests.memory=200Mi", usage(), "")]
#[case::usage_above_the_request("requests.cpu=99m", usage(), "requests.cpu=120m")]
#[case::a_limit_is_raised_earlier(
    "requests.memory=232Mi,limits.memory=420Mi",
    UsageSummary { memory_peak: Some(400 * MIB), ..usage() },
    "limits.memory=512Mi"
)]
fn only_changes_that_are_worth_a_review(#[case] current: &str, #[case] usage: UsageSummary, #[case] want: &str) {
    assert_eq!(Fixture::new(&[("app", current)], usage).values(), want);
}

/// The HPA has a target of 80% and at most 20 pods.
#[rstest]
#[case::at_its_maximum(4000, 200, "requests.cpu=310m")]
#[case::has_pods_to_add(1500, 200, "")]
#[case::only_a_burst(4000, 80, "")]
fn a_request_is_raised_if_an_hpa_cannot_add_pods(#[case] total: u64, #[case] per_pod: u64, #[case] want: &str) {
    let usage = UsageSummary { cpu_total_peak: Some(total), cpu_p95: Some(per_pod), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=100m")], usage);
    fixture.autoscale(&[ResourceKey::RequestsCpu], 2);
    assert_eq!(fixture.values(), want);
}

/// The history has 20 pods with 600Mi each. Since the increase, the HPA needs far fewer.
#[rstest]
#[case::the_next_day(1, false)]
#[case::a_week_later(7, true)]
fn no_decrease_follows_an_increase_that_removes_pods(#[case] days: u32, #[case] is_lowered: bool) {
    let of_pod = Some(600 * MIB);
    let memory = UsageSummary { memory_steady: of_pod, memory_quiet: of_pod, memory_peak: of_pod, ..usage() };
    let usage = UsageSummary { memory_total_peak: Some(20 * 600 * MIB), cpu_total_peak: Some(2000), ..memory };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=1,requests.memory=1088Mi")], usage);
    let revisions = [(1, "512Mi"), (2, "1200Mi"), (3, "1088Mi")].map(|(number, memory)| TemplateRevision {
        number,
        since: Some(fixture.now + Duration::from_secs(number)),
        first_released: None,
        template: containers(&[("app", &format!("requests.cpu=1,requests.memory={memory}"))]),
    });
    let workload = WorkloadView { revisions: Some(revisions.into()), ..fixture.candidate.workload().unwrap().clone() };
    fixture.candidate = Candidate::new(workload, fixture.candidate.pods.clone());
    fixture.autoscale(&[ResourceKey::RequestsMemory], 2);

    fixture.now += DAY * days;

    assert_eq!(fixture.values(), if is_lowered { "requests.cpu=120m" } else { "" });
    assert!(fixture.draft().alternatives.hpa_targets.iter().all(|target| target.frees.millicores == 0));
}
