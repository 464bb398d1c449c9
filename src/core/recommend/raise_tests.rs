//! The raise of a throttled CPU limit, and the request that an HPA lacks.

use rstest::rstest;

use super::tests::{Fixture, usage};
use crate::core::analysis::usage::{HEAVY_THROTTLING, UsageSummary};
use crate::core::model::resources::ResourceKey;

const BURSTABLE: &str = "requests.cpu=120m,limits.cpu=400m";
const GUARANTEED: &str = "requests.cpu=400m,limits.cpu=400m,requests.memory=1Gi,limits.memory=1Gi";

fn throttled_at(limit: u64, percent_now: u64) -> UsageSummary {
    let throttled_percent_now = Some(percent_now);
    UsageSummary { throttled_percent: Some(40), throttled_limit: Some(limit), throttled_percent_now, ..usage() }
}

fn cpu_limit(fixture: &Fixture) -> u64 {
    fixture.draft().containers[0].after().get(ResourceKey::LimitsCpu).unwrap()
}

#[rstest]
#[case::still_throttled(BURSTABLE, throttled_at(400, 40), |_: &mut Fixture| (), 800)]
#[case::no_longer(BURSTABLE, throttled_at(400, 5), |_: &mut Fixture| (), 500)]
#[case::raised_since(BURSTABLE, throttled_at(200, 40), |_: &mut Fixture| (), 400)]
#[case::guaranteed(GUARANTEED, throttled_at(400, 40), |_: &mut Fixture| (), 500)]
#[case::a_given_margin(BURSTABLE, throttled_at(400, 40), |one: &mut Fixture| one.options.keeps_limit_margin = true, 500)]
#[case::a_limit_range(BURSTABLE, throttled_at(400, 40), |one: &mut Fixture| one.limit_ranges.container.max = cpu("700m"), 700)]
fn a_limit_that_is_still_throttled_is_doubled(
    #[case] current: &str,
    #[case] usage: UsageSummary,
    #[case] change: fn(&mut Fixture),
    #[case] want: u64,
) {
    let mut fixture = Fixture::new(&[("app", current)], usage);
    change(&mut fixture);
    assert_eq!(cpu_limit(&fixture), want);
}

fn cpu(amount: &str) -> crate::core::model::resources::Amounts {
    crate::core::testing::parse_resources(&format!("limits.cpu={amount}")).limits
}

/// The demand of a container in each of 1,000 CFS periods, in millicores. It idles between bursts, which fill 30 to 60%
/// of the periods. Their mean height is 1.5 to 6 times the first limit of 400m.
fn bursty_demand(seed: u64) -> Vec<u64> {
    let mut state = seed;
    let mut below = |bound: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % bound
    };
    let busy_percent = 30 + below(31);
    let height = 600 + below(1801);
    (0..1000).map(|_| if below(100) < busy_percent { height * (75 + below(51)) / 100 } else { 20 }).collect()
}

/// The number of recommendations after which the throttling is no longer heavy.
fn rounds_to_end_throttling(demand: &[u64], keeps_limit_margin: bool) -> usize {
    let periods = demand.len() as u64;
    let mut limit = 400;
    let mut rounds = 0;
    loop {
        let percent = demand.iter().filter(|wanted| **wanted > limit).count() as u64 * 100 / periods;
        if percent < HEAVY_THROTTLING {
            return rounds;
        }

        let used = demand.iter().map(|wanted| limit.min(*wanted)).sum::<u64>() / periods;
        let usage =
            UsageSummary { cpu_p95: Some(used), throttled_percent: Some(percent), ..throttled_at(limit, percent) };
        let mut fixture = Fixture::new(&[("app", &format!("requests.cpu=100m,limits.cpu={limit}m"))], usage);
        fixture.options.keeps_limit_margin = keeps_limit_margin;
        limit = cpu_limit(&fixture);
        rounds += 1;
    }
}

/// docs/internals/performance.md has these figures.
#[rstest]
#[case::by_the_margin(true, 6, 8)]
#[case::doubled(false, 2, 3)]
fn rounds_until_bursts_fit(#[case] keeps_limit_margin: bool, #[case] median: usize, #[case] most: usize) {
    let histories = (1..=200).map(bursty_demand);
    let mut rounds = histories.map(|demand| rounds_to_end_throttling(&demand, keeps_limit_margin)).collect::<Vec<_>>();
    rounds.sort_unstable();
    assert_eq!([rounds[rounds.len() / 2], rounds[rounds.len() - 1]], [median, most]);
}

#[test]
fn a_missing_request_follows_the_usage_of_its_own_container() {
    let busy = UsageSummary { cpu_p95: Some(480), cpu_total_peak: Some(960), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=500m"), ("proxy", "requests.memory=32Mi")], busy);
    fixture.usage.insert("proxy".into(), UsageSummary { cpu_p95: Some(40), cpu_total_peak: Some(80), ..usage() });
    fixture.autoscale(&[ResourceKey::RequestsCpu], 2);

    let draft = fixture.draft();
    assert_eq!(draft.containers[1].after().get(ResourceKey::RequestsCpu), Some(50));
    assert_eq!(fixture.candidate.hpas().flat_map(|hpa| &hpa.targets).count(), 0);
}
