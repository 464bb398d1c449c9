//! The recommendation rules by example, and the properties that hold for any workload and history.

use proptest::prelude::*;
use rstest::rstest;

use super::proposal::MIB;
use super::*;
use crate::core::journal::Denial;
use crate::core::model::pod::{ContainerTermination, PodUid};
use crate::core::model::qos::qos_class;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::limit_range::LimitRange;
use crate::core::preflight::plan::plan;
use crate::core::preflight::runtime::{Heap, MaxHeap, Runtime};
use crate::core::run::cause::Cause;
use crate::core::testing::{self, parse_resources};
use crate::core::usage::Period;

const SPAN: Duration = Duration::from_hours(14 * 24);
/// Measured memory is rarely a whole number of Mi, so generated usage is this many bytes less.
const BYTES_BELOW_WHOLE_MIB: u64 = 7;
const BURSTABLE: &str = "requests.cpu=1,requests.memory=1Gi,limits.cpu=2,limits.memory=2Gi";

#[derive(Clone, Debug)]
struct Fixture {
    candidate: Candidate,
    usage: BTreeMap<String, UsageSummary>,
    margins: Margins,
    record: Record,
    limit_ranges: LimitRanges,
    heap: Option<u64>,
    server_minor: u32,
}

fn usage() -> UsageSummary {
    UsageSummary {
        covered: SPAN,
        cpu_p95: Some(100),
        cpu_peak: Some(300),
        memory_steady: Some(200 * MIB),
        memory_peak: Some(400 * MIB),
        ..UsageSummary::default()
    }
}

impl Fixture {
    fn new(containers: &[(&str, &str)], usage: UsageSummary) -> Self {
        let workload = WorkloadView { template: testing::containers(containers), ..testing::workload("") };
        let pods = ["a", "b"].map(|uid| PodView { uid: PodUid::new(uid), ..testing::pod(containers) });
        Self {
            usage: workload.template.keys().map(|name| (name.clone(), usage)).collect(),
            candidate: Candidate::new(workload, pods.into()),
            margins: Margins::default(),
            record: Record::default(),
            limit_ranges: LimitRanges::default(),
            heap: None,
            server_minor: 37,
        }
    }

    /// The heap settings for [`Constraints`]. Sizing ignores their new limit, so any value works.
    fn heaps(&self) -> Vec<HeapCheck> {
        self.heap_checks(u64::MAX)
    }

    /// What preflight reports for container `app` with this new limit.
    fn heap_checks(&self, new_limit: u64) -> Vec<HeapCheck> {
        let (before, after) = (self.candidate.current()["app"].get(ResourceKey::LimitsMemory), new_limit);
        let heap = |bytes| Heap {
            runtime: Some(Runtime::Jvm),
            setting: "-Xmx",
            variable: None,
            max: MaxHeap::Bytes(bytes),
            may_be_larger: false,
        };
        let check =
            |bytes| HeapCheck { container: "app".into(), pods: 2, before, after, restarts: false, heap: heap(bytes) };
        self.heap.map(check).into_iter().collect()
    }

    fn draft(&self) -> WorkloadRecommendation {
        let Self { margins, limit_ranges, server_minor, .. } = *self;
        let heaps = self.heaps();
        let constraints = Constraints { margins, record: &self.record, limit_ranges, heaps: &heaps, server_minor };
        self.candidate.recommend_from(&self.usage, SPAN, &constraints)
    }

    fn values(&self) -> String {
        self.draft().containers[0].recommended.to_string()
    }

    fn preflight(&self, spec: &RunSpec) -> PreflightReport {
        let (Candidate { workload, pods }, target) = (&self.candidate, spec.recommendation.containers());
        let limit = target.get("app").and_then(|values| values.get(ResourceKey::LimitsMemory));
        PreflightReport {
            plan: plan(workload, pods, target, &spec.policy, self.server_minor),
            record: self.record.clone(),
            heap_checks: limit.map(|limit| self.heap_checks(limit)).unwrap_or_default(),
            ..testing::preflight_report(workload.clone(), pods, spec)
        }
    }

    fn apply(&mut self, target: &ContainerResources) {
        for pod in &mut self.candidate.pods {
            for (name, values) in target {
                let view = pod.containers.get_mut(name).unwrap();
                *view = testing::container(view.desired.overlaid(values));
            }
        }
    }

    /// Records that run 4 was denied because `app` was OOM-killed at `target`.
    fn deny(&mut self, revision: &str, target: ContainerResources) {
        let cause = Cause::Unhealthy { pod: "web-0".into(), container: "app".into(), message: "OOMKilled".into() };
        let denial = Denial { run: 4, at: jiff::Timestamp::UNIX_EPOCH, by: "ann@desk".into(), cause, target };
        self.record.compacted.denied.insert(revision.into(), denial);
    }
}

#[rstest]
#[case::burstable(BURSTABLE, usage(), "requests.cpu=120m,requests.memory=232Mi,limits.memory=512Mi")]
#[case::no_limit_is_added("requests.cpu=1", usage(), "requests.cpu=120m")]
#[case::guaranteed(
    "requests.cpu=1,requests.memory=1Gi,limits.cpu=1,limits.memory=1Gi",
    usage(),
    "requests.cpu=380m,requests.memory=512Mi,limits.cpu=380m,limits.memory=512Mi"
)]
#[case::memory_stays_equal(
    "requests.memory=1Gi,limits.memory=1Gi",
    usage(),
    "requests.memory=512Mi,limits.memory=512Mi"
)]
#[case::small_changes("requests.cpu=130m,requests.memory=220Mi,limits.memory=480Mi", usage(), "")]
#[case::too_low(
    "requests.cpu=50m,requests.memory=64Mi,limits.cpu=100m,limits.memory=410Mi",
    usage(),
    "requests.cpu=120m,requests.memory=232Mi,limits.cpu=130m,limits.memory=512Mi"
)]
#[case::floors("requests.cpu=1,requests.memory=16Mi,limits.memory=1Gi",
    UsageSummary { cpu_p95: Some(0), memory_steady: Some(MIB), memory_peak: Some(MIB), ..usage() }, "requests.cpu=10m,limits.memory=64Mi")]
#[case::oom_killed(BURSTABLE, UsageSummary { oom_kills: Some(1), oom_limit: Some(2048 * MIB), ..usage() }, "requests.cpu=120m,limits.memory=2560Mi")]
#[case::oom_killed_at_an_unknown_limit(BURSTABLE, UsageSummary { oom_kills: Some(1), ..usage() }, "requests.cpu=120m")]
#[case::throttled("requests.cpu=1,limits.cpu=2", UsageSummary { throttled_percent: Some(25), throttled_limit: Some(2000), ..usage() }, "limits.cpu=2500m")]
#[case::short_history(BURSTABLE, UsageSummary { covered: Duration::from_hours(48), ..usage() }, "requests.cpu=120m,requests.memory=232Mi")]
#[case::cpu_not_measured("requests.cpu=1,requests.memory=1Gi", UsageSummary { cpu_p95: None, ..usage() }, "requests.memory=232Mi")]
fn values_follow_the_rules(#[case] current: &str, #[case] usage: UsageSummary, #[case] want: &str) {
    assert_eq!(Fixture::new(&[("app", current)], usage).values(), want);
}

#[test]
fn the_deciding_bound_is_the_reason() {
    let mut fixture = Fixture::new(&[("app", BURSTABLE)], usage());
    let reason = |fixture: &Fixture| fixture.draft().containers[0].reasons[&ResourceKey::LimitsMemory].clone();
    assert_eq!(reason(&fixture), "peak usage 400Mi + 25%");
    fixture.deny("revision", testing::containers(&[("app", "limits.memory=512Mi")]));
    assert_eq!(reason(&fixture), "run 4 was denied for an OOM kill at 512Mi + 25%");
    fixture.heap = Some(1024 * MIB);
    assert_eq!(reason(&fixture), "the heap may grow to 1Gi");
    assert!(fixture.values().ends_with("limits.memory=1280Mi"));
}

#[test]
fn a_limit_that_sizes_the_heap_is_not_lowered() {
    let fixture = Fixture { heap: Some(512 * MIB), ..Fixture::new(&[("app", BURSTABLE)], usage()) };
    let mut heaps = fixture.heaps();
    heaps[0].heap.max = MaxHeap::OfLimit(512 * MIB);
    let Fixture { margins, limit_ranges, server_minor, .. } = fixture;
    let constraints = Constraints { margins, record: &fixture.record, limit_ranges, heaps: &heaps, server_minor };
    let draft = fixture.candidate.recommend_from(&fixture.usage, SPAN, &constraints);
    assert_eq!(draft.containers[0].recommended.to_string(), "requests.cpu=120m,requests.memory=232Mi");
    assert_eq!(
        draft.notes,
        [
            "limits.memory of container app is not changed: a lower limit would shrink the heap, which is a percentage of it"
        ]
    );
}

#[test]
fn an_autoscaled_request_is_unchanged_but_its_risk_is_reported() {
    let mut fixture = Fixture::new(&[("app", "requests.cpu=50m,requests.memory=1Gi")], usage());
    fixture.candidate.workload.conflicting_controllers = vec![testing::hpa_on("web", &[ResourceKey::RequestsCpu])];
    let draft = fixture.draft();
    assert_eq!(fixture.values(), "requests.memory=232Mi");
    assert_eq!(
        draft.notes,
        ["requests.cpu of container app is not changed: HorizontalPodAutoscaler \"web\" scales on it"]
    );
    assert_eq!(draft.containers[0].risks, ["has p95 usage 100m above requests.cpu 50m"]);
}

#[rstest]
#[case::best_effort("", usage(), "BestEffort")]
#[case::no_data(BURSTABLE, UsageSummary::default(), "no data for the last 14d")]
#[case::too_little_data(BURSTABLE, UsageSummary { covered: Duration::from_hours(23), ..usage() }, "less than 1d")]
fn a_workload_is_skipped_with_the_reason(#[case] current: &str, #[case] usage: UsageSummary, #[case] reason: &str) {
    let draft = Fixture::new(&[("app", current)], usage).draft();
    assert_eq!(draft.recommendation(), None);
    assert!(draft.skipped.unwrap().to_string().contains(reason));
}

#[test]
fn a_denied_revision_is_withdrawn() {
    let mut fixture = Fixture::new(&[("app", "requests.cpu=1")], usage());
    let spec = fixture.draft().run_spec().unwrap();
    let accepted = fixture.draft().verified(&fixture.preflight(&spec), &spec);
    assert_eq!(accepted.requests_delta.millicores, 2 * (120 - 1000), "two pods go from 1000m to 120m");
    fixture.deny(spec.revision().full(), spec.recommendation.containers().clone());
    let verified = fixture.draft().verified(&fixture.preflight(&spec), &spec);
    assert!(matches!(verified.skipped, Some(SkipReason::Preflight(PreflightError::Denied { .. }))));
    assert!(verified.recommendation().is_none());
}

#[rstest]
#[case::in_the_period(1, None, Some(1), Some(2048 * MIB))]
#[case::resized_since(1, Some("kubectl-kapr"), Some(1), None)]
#[case::before_the_period(15, None, None, None)]
fn pod_status_shows_oom_kills(
    #[case] days_ago: u64,
    #[case] resized_by: Option<&str>,
    #[case] want_kills: Option<u64>,
    #[case] want_limit: Option<u64>,
) {
    let (mut candidate, now) = (Fixture::new(&[("app", BURSTABLE)], usage()).candidate, jiff::Timestamp::UNIX_EPOCH);
    let finished_at = Some(now - Duration::from_hours(days_ago * 24));
    let termination = ContainerTermination { reason: "OOMKilled".into(), exit_code: 137, finished_at };
    candidate.pods[0].containers.get_mut("app").unwrap().previous_termination = Some(termination);
    candidate.pods[0].resized_by = resized_by.map(Into::into);
    let summary = candidate.summary("app", &WorkloadUsage::new(Period::new(now, SPAN)));
    assert_eq!((summary.oom_kills, summary.oom_limit), (want_kills, want_limit));
}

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
    let inputs =
        (pair(is_guaranteed), pair(is_guaranteed), proptest::array::uniform4(amount()), starvation(), starvation());
    inputs.prop_map(|(cpu, memory, [p95, cpu_burst, steady, memory_burst], throttled, killed)| {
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
    let inputs = (containers, margins, proptest::array::uniform7(rare()), bound(), bound());
    inputs.prop_map(
        |(containers, margins, [has_min, has_max, has_ratio, cpu_hpa, memory_hpa, is_1_33, is_mixed], heap, denied)| {
            let (resources, usage): (Vec<_>, Vec<_>) = containers.into_iter().unzip();
            let texts = resources.iter().map(ToString::to_string).collect::<Vec<_>>();
            let named = ["app", "log"].into_iter().zip(texts.iter().map(String::as_str)).collect::<Vec<_>>();
            let mut fixture =
                Fixture { margins, heap: heap.map(|heap| heap * MIB), ..Fixture::new(&named, UsageSummary::default()) };
            fixture.usage.values_mut().zip(usage).for_each(|(slot, usage)| *slot = usage);
            let hpa_keys = [(ResourceKey::RequestsCpu, cpu_hpa), (ResourceKey::RequestsMemory, memory_hpa)];
            let hpa_keys = hpa_keys.into_iter().filter_map(|(key, has_hpa)| has_hpa.then_some(key)).collect::<Vec<_>>();
            fixture.candidate.workload.conflicting_controllers = vec![testing::hpa_on("web", &hpa_keys)];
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

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases.max(2000), ..ProptestConfig::default() })]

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
            prop_assert!(report.plan.eligible().all(|(_, eligible)| eligible.warnings.is_empty()));
        }
    }

    #[test]
    fn recommendations_are_idempotent(mut fixture in any_fixture()) {
        let first = fixture.draft();
        fixture.apply(&first.target());
        let second = fixture.draft();
        prop_assert_eq!((second.target(), second.skipped), (ContainerResources::new(), first.skipped));
    }

    #[test]
    fn no_value_is_lowered_below_demand(fixture in any_fixture()) {
        let is_guaranteed = qos_class(fixture.candidate.current().values()) == QosClass::Guaranteed;
        for ContainerRecommendation { usage, current, recommended, .. } in fixture.draft().containers {
            for (key, value) in recommended.present().filter(|(key, value)| Some(*value) < current.get(*key)) {
                let demand = match key {
                    ResourceKey::RequestsCpu => usage.cpu_p95,
                    ResourceKey::LimitsCpu => usage.cpu_peak.filter(|_| is_guaranteed),
                    // A request is kept 1Mi below its limit, which can put it just below the usage.
                    ResourceKey::RequestsMemory => usage.memory_steady.map(|steady| steady.saturating_sub(MIB)),
                    ResourceKey::LimitsMemory => usage.memory_peak,
                };
                let is_starved = if key.is_cpu() { usage.is_heavily_throttled() } else { usage.was_oom_killed() };
                prop_assert!(!is_starved && demand.is_some_and(|demand| value >= demand), "{key}={value}");
            }
        }
    }
}
