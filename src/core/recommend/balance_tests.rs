//! The balance by example, and the ways to free what it holds.

use rstest::rstest;

use super::proposal::MIB;
use super::tests::{Fixture, usage};
use super::{Capacity, Rule, Totals};
use crate::core::analysis::usage::{LastWeek, UsageSummary};
use crate::core::model::pod::ContainerRole;
use crate::core::model::resources::ResourceKey;
use crate::core::model::workload::hpa::{AverageValueTarget, Hpa, UtilizationTarget};
use crate::core::testing::parse_resources;

const EQUAL_MEMORY: &str = "requests.memory=1Gi,limits.memory=1Gi";
const GUARANTEED: &str = "requests.cpu=1,requests.memory=1Gi,limits.cpu=1,limits.memory=1Gi";

const fn cpu(millicores: u64) -> Capacity {
    Capacity { millicores, bytes: 0 }
}

fn with_average_value(containers: &[(&str, &str)], amount: u64) -> Fixture {
    let mut fixture = Fixture::new(containers, usage());
    let average_values = vec![AverageValueTarget { key: ResourceKey::RequestsCpu, container: None, amount }];
    fixture.candidate.add_hpas(vec![Hpa { average_values, min_replicas: 2, max_replicas: 20, ..Hpa::default() }]);
    fixture
}

#[test]
fn totals_count_what_was_not_examined() {
    let mut fixture = Fixture::new(&[("app", "requests.cpu=1"), ("new", "requests.cpu=500m")], usage());
    fixture.usage.insert("new".to_owned(), UsageSummary::default());
    let other_pods = [("ci".to_owned(), parse_resources("requests.cpu=200m").requests)].into();
    let Totals { balance, namespaces, .. } = Totals::of(&[fixture.verified()], &other_pods);
    let parts = [balance.reserved, balance.used, balance.margin, balance.freed, balance.not_examined];
    assert_eq!(parts, [3200, 200, 40, 1760, 1200].map(cpu));
    assert_eq!([namespaces["ci"].reserved, namespaces["shop"].reserved], [200, 3000].map(cpu));
}

#[rstest]
#[case(EQUAL_MEMORY, usage(), Rule::EqualLimit)]
#[case(GUARANTEED, usage(), Rule::Guaranteed)]
#[case(EQUAL_MEMORY, UsageSummary { cpu_busiest: Some(1), ..usage() }, Rule::Idle)]
#[case("requests.cpu=150m", usage(), Rule::SmallCut)]
#[case("requests.cpu=1", UsageSummary { cpu_recent: None, ..usage() }, Rule::MissingData)]
#[case("requests.cpu=1", UsageSummary { cpu_busiest: Some(1), ..usage() }, Rule::Idle)]
#[case("requests.cpu=1", UsageSummary { cpu_p95: Some(700), cpu_last_week: LastWeek::Lower(100), ..usage() }, Rule::HigherUsage)]
#[case("requests.memory=1Gi", UsageSummary { oom_kills: Some(1), ..usage() }, Rule::Starved)]
#[case("requests.memory=1Gi", UsageSummary { uncached_steady: Some(50 * MIB), ..usage() }, Rule::PageCache)]
fn the_deciding_rule_holds_the_waste(#[case] current: &str, #[case] usage: UsageSummary, #[case] want: Rule) {
    let balance = Fixture::new(&[("app", current)], usage).verified().balance;
    assert_eq!(balance.held.into_keys().collect::<Vec<_>>(), [want]);
}

#[test]
fn an_init_container_holds_what_the_scheduler_still_counts() {
    let mut fixture = Fixture::new(&[("app", "requests.cpu=1"), ("setup", "requests.cpu=800m")], usage());
    for pod in &mut fixture.candidate.pods {
        pod.containers.get_mut("setup").unwrap().role = ContainerRole::Init;
    }
    let balance = fixture.verified().balance;
    assert_eq!([balance.freed, balance.held[&Rule::PodRequest]], [400, 1360].map(cpu));
}

#[rstest]
#[case::burstable(EQUAL_MEMORY, "requests.memory=232Mi")]
#[case::guaranteed(GUARANTEED, "")]
fn overcommitting_frees_what_was_announced(#[case] current: &str, #[case] want: &str) {
    let mut fixture = Fixture::new(&[("app", current)], usage());
    let announced = fixture.verified().alternatives.overcommit_memory;
    fixture.options.overcommit_memory = true;
    assert_eq!(fixture.values(), want);
    assert_eq!(fixture.verified().requests_delta, announced);
}

#[test]
fn the_equal_average_value_frees_what_was_announced() {
    let containers = [("app", "requests.cpu=4")];
    let mut fixture = Fixture::new(&containers, UsageSummary { cpu_total_peak: Some(6000), ..usage() });
    fixture.autoscale(&[ResourceKey::RequestsCpu], 2);
    let held = fixture.verified();
    assert_eq!(held.balance.held[&Rule::HpaUtilization], cpu(7760));
    let replacement = &held.alternatives.hpa_targets[0];
    assert_eq!((replacement.average_value, replacement.frees), (3200, cpu(4800)));
    assert_eq!(with_average_value(&containers, 3200).verified().balance.freed, cpu(4800));
}

#[rstest]
#[case::below(200, 4000, &["820Mi"])]
#[case::stuck_at_max_replicas(1700, 34_000, &[])]
fn a_memory_target_has_a_unit_and_is_above_the_usage(#[case] steady: u64, #[case] total: u64, #[case] want: &[&str]) {
    let key = ResourceKey::RequestsMemory;
    let usage = UsageSummary { memory_steady: Some(steady * MIB), memory_total_peak: Some(total * MIB), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.memory=1Gi")], usage);
    fixture.autoscale(&[key], 1);

    let targets = fixture.draft().alternatives.hpa_targets;
    assert_eq!(targets.iter().map(|one| key.exact(one.average_value)).collect::<Vec<_>>(), want);
}

#[test]
fn no_cpu_target_is_suggested_that_max_replicas_cannot_meet() {
    let usage = UsageSummary { cpu_p95: Some(1700), cpu_total_peak: Some(34_000), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=1")], usage);
    fixture.autoscale(&[ResourceKey::RequestsCpu], 1);
    assert_eq!(fixture.draft().alternatives.hpa_targets, []);
}

#[rstest]
#[case::guaranteed(GUARANTEED, 700, "")]
#[case::burstable("requests.cpu=1,limits.cpu=2", 700, "requests.cpu=350m,limits.cpu=800m")]
#[case::nothing_is_raised_for_it("requests.cpu=200m,limits.cpu=600m", 700, "")]
fn an_absolute_target_bounds_both_values(#[case] current: &str, #[case] target: u64, #[case] want: &str) {
    let values = with_average_value(&[("app", current)], target).lowering_limits().values();
    assert_eq!(values.split(',').filter(|value| value.contains("cpu")).collect::<Vec<_>>().join(","), want);
}

#[test]
fn only_the_busiest_container_keeps_half_of_a_pods_target() {
    let mut fixture = with_average_value(&[("app", "requests.cpu=1"), ("log", "requests.cpu=1")], 700);
    fixture.usage.get_mut("log").unwrap().cpu_p95 = Some(20);
    let values = fixture.draft().target().values().map(ToString::to_string).collect::<Vec<_>>();
    assert_eq!(values, ["requests.cpu=350m", "requests.cpu=25m"]);
}

#[test]
fn a_limit_stays_above_a_target_of_over_100_percent() {
    let usage = UsageSummary { cpu_total_peak: Some(200), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=120m,limits.cpu=2")], usage).lowering_limits();
    let target =
        UtilizationTarget { key: ResourceKey::RequestsCpu, container: None, percent: 500, current_percent: None };
    fixture.candidate.add_hpas(vec![Hpa { targets: vec![target], min_replicas: 2, max_replicas: 9, ..Hpa::default() }]);
    assert_eq!(fixture.values(), "limits.cpu=700m");
}
