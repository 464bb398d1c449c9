//! The properties that hold for any workload and history.

use proptest::prelude::*;

use super::proposal::MIB;
use super::tests::{Fixture, SPAN};
use super::{Capacity, ContainerRecommendation, Margins, Options, Rule};
use crate::core::analysis::usage::{Extremes, UsageSummary};
use crate::core::model::pod::ContainerRole;
use crate::core::model::pod::ineligible::PodWarning;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey, Resources, Setting, Slot};
use crate::core::model::workload::hpa::{AverageValueTarget, Hpa};
use crate::core::preflight::RunSpec;
use crate::core::preflight::hazards::Readings;
use crate::core::preflight::limit_range::LimitRange;
use crate::core::record::journal::Nature;
use crate::core::record::run::cause::Cause;
use crate::core::testing::{self, parse_resources};

/// Measured memory is rarely a whole number of Mi, so generated usage is this many bytes less.
const BYTES_BELOW_WHOLE_MIB: u64 = 7;

/// Spread over several orders of magnitude, in millicores or Mi.
fn amount() -> impl Strategy<Value = u64> {
    prop_oneof![1..40u64, 40..300u64, 300..5000u64]
}

/// A request and its limit: unset, only the request, equal, or apart.
fn pair(is_guaranteed: bool) -> impl Strategy<Value = [Option<u64>; 2]> {
    (0..5, amount(), amount()).prop_map(move |(shape, request, gap)| match shape {
        _ if is_guaranteed => [Some(request); 2],
        0 => [None; 2],
        1 => [Some(request), None],
        2 => [Some(request); 2],
        _ => [Some(request), Some(request + gap)],
    })
}

fn any_container(is_guaranteed: bool) -> impl Strategy<Value = (Resources, UsageSummary)> {
    // `Some` if the container was throttled or OOM-killed, with the limit at that time if it is known.
    let starvation = || proptest::option::weighted(0.2, proptest::option::of(amount()));
    let (pairs, amounts) = ((pair(is_guaranteed), pair(is_guaranteed)), proptest::array::uniform6(amount()));
    let inputs = (pairs, amounts, starvation(), starvation(), proptest::option::weighted(0.3, amount()));
    inputs.prop_map(|((cpu, memory), amounts, throttled, killed, uncached)| {
        let [p95, cpu_burst, steady, memory_burst, recent_cpu, recent_memory] = amounts;
        let mut resources = Resources::default();
        let values = [cpu[0], memory[0].map(|value| value * MIB), cpu[1], memory[1].map(|value| value * MIB)];
        ResourceKey::ALL.into_iter().zip(values).for_each(|(key, value)| resources.set(key, value));
        let usage = UsageSummary {
            covered: SPAN,
            cpu_p95: Some(p95),
            // A burst is at least 1, so subtracting 1 allows a peak that equals the steady usage.
            cpu_peak: Some(p95 + cpu_burst - 1),
            memory_steady: Some(steady * MIB - BYTES_BELOW_WHOLE_MIB),
            memory_peak: Some((steady + memory_burst - 1) * MIB - BYTES_BELOW_WHOLE_MIB),
            throttled_percent: throttled.map(|_| 50),
            throttled_limit: throttled.flatten(),
            oom_kills: killed.map(|_| 1),
            oom_limit: killed.flatten().map(|limit| limit * MIB),
            cpu_recent: Some(recent_cpu.min(p95 + cpu_burst - 1)),
            memory_recent: Some(recent_memory.min(steady + memory_burst - 1) * MIB - BYTES_BELOW_WHOLE_MIB),
            cpu_total_peak: Some(p95 + cpu_burst),
            memory_total_peak: Some((steady + memory_burst) * MIB),
            uncached_steady: uncached.map(|uncached| uncached.min(steady) * MIB),
            uncached_peak: uncached.map(|uncached| uncached * MIB),
            ..UsageSummary::default()
        };
        (resources, usage)
    })
}

/// The tightest `LimitRange` that admits these containers, with only the selected kinds of bounds. The maximum ratio
/// is at least 2 (2000 thousandths).
fn tight_range(containers: &[Resources], [has_min, has_max, has_ratio]: [bool; 3]) -> LimitRange {
    let (mut min, mut max, mut max_ratio) = (Resources::default(), Resources::default(), [None; 2]);
    for (index, (request, limit)) in ResourceKey::PAIRS.into_iter().enumerate() {
        let values =
            |key| containers.iter().map(|resources| resources.get(key)).collect::<Option<Vec<_>>>().unwrap_or_default();
        let (requests, limits) = (values(request), values(limit));
        min.set(limit, requests.iter().copied().min().filter(|_| has_min));
        max.set(limit, limits.iter().copied().max().filter(|_| has_max));
        let ratios = limits.iter().zip(&requests).map(|(limit, request)| (limit * 1000).div_ceil(*request).max(2000));
        max_ratio[index] = ratios.max().filter(|_| has_ratio);
    }
    LimitRange { min: min.limits, max: max.limits, max_ratio, ..LimitRange::default() }
}

fn any_fixture() -> impl Strategy<Value = Fixture> {
    let containers = proptest::bool::weighted(0.25)
        .prop_flat_map(|is_guaranteed| proptest::collection::vec(any_container(is_guaranteed), 1..3));
    let rare = || proptest::bool::weighted(0.2);
    let bound = || proptest::option::weighted(0.2, amount());
    let margins = prop_oneof![
        Just(Margins::default()),
        (0..60u32, 0..60u32).prop_map(|(request, limit)| Margins { request, limit })
    ];
    let options = (margins, any::<[bool; 2]>()).prop_map(|(margins, [lower_limits, overcommit_memory])| Options {
        percentiles: crate::core::model::team_settings::percentiles::Percentiles::default(),
        margins,
        keeps_limit_margin: false,
        lower_limits,
        overcommit_memory,
    });
    let inputs = (containers, options, proptest::array::uniform7(rare()), (bound(), bound(), bound(), bound()));
    inputs.prop_map(
        |(containers, options, [has_min, has_max, has_ratio, cpu_hpa, memory_hpa, is_1_33, is_mixed], bounds)| {
            let (heap, denied, volumes, average_value) = bounds;
            let (resources, usage): (Vec<_>, Vec<_>) = containers.into_iter().unzip();
            let texts = resources.iter().map(ToString::to_string).collect::<Vec<_>>();
            let named = ["app", "log"].into_iter().zip(texts.iter().map(String::as_str)).collect::<Vec<_>>();
            let mut fixture =
                Fixture { options, heap: heap.map(|heap| heap * MIB), ..Fixture::new(&named, UsageSummary::default()) };
            fixture.usage.values_mut().zip(usage).for_each(|(slot, usage)| *slot = usage);
            let hpa_keys = [(ResourceKey::RequestsCpu, cpu_hpa), (ResourceKey::RequestsMemory, memory_hpa)];
            let hpa_keys = hpa_keys.into_iter().filter_map(|(key, has_hpa)| has_hpa.then_some(key)).collect::<Vec<_>>();
            fixture.autoscale(&hpa_keys, 2);
            if let Some(amount) = average_value {
                let target = AverageValueTarget { key: ResourceKey::RequestsCpu, container: None, amount };
                fixture.candidate.add_hpas(vec![Hpa { average_values: vec![target], ..Hpa::default() }]);
            }
            fixture.memory_volumes = volumes.unwrap_or(0) * MIB;
            if is_1_33 {
                fixture.server_minor = 33;
            } else if is_mixed {
                // The second pod gets twice the values of the first.
                let view = fixture.candidate.pods[1].containers.get_mut("app").unwrap();
                *view = testing::container(view.desired.combine(&view.desired, u64::saturating_add));
            }
            let specs = fixture.candidate.pods.iter().flat_map(|pod| pod.containers.values()).map(|view| view.desired);
            fixture.limit_ranges.container = tight_range(&specs.collect::<Vec<_>>(), [has_min, has_max, has_ratio]);
            if let Some(limit) = denied {
                fixture.deny(
                    "revision",
                    [("app".to_owned(), parse_resources(&format!("limits.memory={limit}Mi")))].into(),
                );
            }
            fixture
        },
    )
}

/// The facts of a rollout, as far as they follow from those of the recommendation. The pods are at their peak.
fn readings_of(fixture: &Fixture, spec: &RunSpec) -> Readings {
    let mut readings = Readings { heaps: fixture.preflight(spec).heap_checks, ..Readings::default() };
    readings.annotations = Some(fixture.candidate.annotations.clone());
    for (name, usage) in &fixture.usage {
        let now = Amounts { cpu: usage.cpu_peak.map(Millicores::new), memory: usage.memory_peak.map(Bytes::new) };
        readings.usage.add(name, "web-0", now);

        let working_sets = usage.memory_peak.map(|peak| ("web-0".into(), peak)).into_iter().collect();
        readings
            .history
            .insert(name.clone(), Extremes { working_sets, killed_limit: usage.oom_limit, ..Extremes::default() });
    }

    let utilization = |key: ResourceKey| {
        let total = |usage: &UsageSummary| if key.is_cpu() { usage.cpu_total_peak } else { usage.memory_total_peak };
        let containers = fixture.candidate.pods.iter().flat_map(|pod| pod.containers.values());
        let requested = containers.map(|view| view.desired.get(key)).sum::<Option<u64>>()?;
        Some(fixture.usage.values().filter_map(total).sum::<u64>() * 100 / requested)
    };
    for mut hpa in fixture.candidate.hpas().cloned() {
        hpa.replicas = 2;
        hpa.targets.iter_mut().for_each(|target| target.current_percent = utilization(target.key));
        readings.hpas.push(hpa);
    }
    readings
}

/// The pods are alike, and a run may have been denied for a crash at one value.
fn fixture_with_a_past() -> impl Strategy<Value = Fixture> {
    let denied = proptest::option::of((proptest::sample::select(ResourceKey::ALL.to_vec()), amount()));
    (any_fixture(), denied).prop_map(|(mut fixture, denied)| {
        fixture.candidate.pods[1].containers = fixture.candidate.pods[0].containers.clone();
        if let Some((key, amount)) = denied {
            let slot = Slot { container: "app".to_owned(), key };
            let amount = if key.is_cpu() { amount } else { amount * MIB };
            fixture.deny(&"c".repeat(64), [Setting { slot, amount }].into_iter().collect());
            let crash = Cause::Unhealthy {
                pod: "web-0".into(),
                container: "app".into(),
                message: "exited".into(),
                oom_killed: false,
            };
            fixture.record.compacted.denied.get_mut(&"c".repeat(64)).unwrap().cause = crash;
        }
        fixture
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases * 2000 / 256))]

    /// The draft is checked before `verified` could withdraw it.
    #[test]
    fn the_output_passes_preflight_on_every_pod(fixture in any_fixture()) {
        let draft = fixture.draft();
        prop_assert_eq!(&draft.skipped, &fixture.candidate.skip_reason());
        prop_assert_eq!(draft.target().is_empty(), draft.run_spec().is_none());
        if let Some(spec) = draft.run_spec() {
            let report = fixture.preflight(&spec);
            prop_assert_eq!(report.errors(&spec), vec![]);
            prop_assert_eq!(report.plan.eligible().count(), 2);
            let mut warnings = report.plan.eligible().flat_map(|(_, eligible)| &eligible.warnings);
            prop_assert!(warnings.all(|warning| matches!(warning, PodWarning::Hpa { .. } | PodWarning::HpaUnreachable(_))), "only an HPA's target may move");
        }
    }

    #[test]
    fn the_facts_of_a_recommendation_do_not_refuse_it(fixture in fixture_with_a_past()) {
        let Some(spec) = fixture.draft().run_spec() else { return Ok(()) };
        let mut report = fixture.preflight(&spec);
        report.safety.nature = Nature::Decrease;

        report.find_hazards(&spec, &fixture.candidate.pods.iter().collect::<Vec<_>>(), &readings_of(&fixture, &spec));

        prop_assert_eq!(report.conflict_errors(&spec), vec![]);
    }

    #[test]
    fn the_balance_adds_up(mut fixture in any_fixture(), variant in 0..6) {
        let has_init_container = variant == 0;
        for log in fixture.candidate.pods.iter_mut().filter_map(|pod| pod.containers.get_mut("log")) {
            log.role = if has_init_container { ContainerRole::Init } else { ContainerRole::Regular };
        }
        if variant == 1 {
            fixture.usage.remove("app");
        }
        let workload = fixture.verified();
        let balance = &workload.balance;
        let parts = [balance.used, balance.margin, balance.freed, balance.total_held(), balance.not_examined];
        prop_assert_eq!(parts.into_iter().sum::<Capacity>(), workload.requested.into());
        prop_assert_eq!(balance.reserved, workload.requested.into());
        let net = ResourceKey::REQUESTS.map(|key| balance.raised.get(key).cast_signed() - balance.freed.get(key).cast_signed());
        prop_assert_eq!(net, [workload.requests_delta.millicores, workload.requests_delta.bytes]);
        prop_assert!(has_init_container || !balance.held.contains_key(&Rule::PodRequest));
        for container in fixture.draft().containers {
            for (key, basis) in container.bases.iter().filter(|(key, _)| container.current.get(**key).is_some()) {
                prop_assert!(basis.rule.is_some() || container.after().get(*key) <= Some(basis.with_margin), "no rule holds {key}");
            }
        }
    }

    #[test]
    fn recommendations_are_idempotent(mut fixture in any_fixture()) {
        let first = fixture.draft();
        fixture.apply(&first.target());
        // An increase that makes an HPA remove pods defers the decreases. Nothing dates it here, so they come at once.
        let raises = first.containers.iter().any(|one| ResourceKey::REQUESTS.into_iter().any(|key| one.after().get(key) > one.current.get(key)));
        if raises && fixture.candidate.hpas().next().is_some() {
            let deferred = fixture.draft().target();
            fixture.apply(&deferred);
        }
        let second = fixture.draft();
        prop_assert_eq!((second.target(), second.skipped), (ContainerResources::new(), first.skipped));
    }

    #[test]
    fn a_limit_is_lowered_only_on_demand(mut fixture in any_fixture()) {
        fixture.options.lower_limits = false;
        for ContainerRecommendation { current, recommended, .. } in fixture.draft().containers {
            for (_, limit) in ResourceKey::PAIRS {
                let is_lowered = recommended.get(limit).is_some_and(|value| Some(value) < current.get(limit));
                prop_assert!(!is_lowered, "{recommended}");
            }
        }
    }

    #[test]
    fn an_oom_kill_leads_to_a_higher_limit_or_a_next_step(fixture in any_fixture()) {
        let (draft, key) = (fixture.draft(), ResourceKey::LimitsMemory);
        for container in draft.containers.iter().filter(|container| container.usage.was_oom_killed()) {
            let (current, killed_at) = (container.current.get(key), container.usage.oom_limit);
            let is_outdated = killed_at.is_some_and(|killed_at| current.is_none_or(|current| current > killed_at));
            let has_step = draft.next_steps().any(|step| step.to_data().contains(&format!("container {} ", container.name)));
            prop_assert!(is_outdated || has_step || container.recommended.get(key) > current);
        }
    }

    #[test]
    fn no_value_is_lowered_below_demand(fixture in any_fixture()) {
        for ContainerRecommendation { usage, current, recommended, .. } in fixture.draft().containers {
            for (key, value) in recommended.present().filter(|(key, value)| Some(*value) < current.get(*key)) {
                let demand = match key {
                    ResourceKey::RequestsCpu => usage.cpu_p95.max(usage.cpu_recent),
                    ResourceKey::LimitsCpu => usage.cpu_peak,
                    // A request is kept 1Mi below its limit, which can put it just below the usage.
                    ResourceKey::RequestsMemory => usage.memory_steady.max(usage.memory_recent).map(|steady| steady.saturating_sub(MIB)),
                    ResourceKey::LimitsMemory => usage.memory_peak,
                };
                let is_starved = if key.is_cpu() { usage.is_heavily_throttled() } else { usage.was_oom_killed() };
                prop_assert!(!is_starved && demand.is_some_and(|demand| value >= demand), "{key}={value}");
            }
        }
    }
}
