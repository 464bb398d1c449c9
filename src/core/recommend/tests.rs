//! The recommendation rules by example.
#![expect(clippy::large_types_passed_by_value, reason = "the cases own their usage")]

use std::collections::BTreeMap;
use std::time::Duration;

use rstest::rstest;
use serde_json::json;

use super::candidate::Controller;
use super::proposal::MIB;
use super::*;
use crate::core::analysis::usage::{LastWeek, Recurrence, UsageSummary};
use crate::core::model::pod::{PodUid, PodView};
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::hpa::Hpa;
use crate::core::model::workload::operator_owner::OperatorOwner;
use crate::core::model::workload::{ConflictingController, WorkloadView};
use crate::core::preflight::capacity::NodeCapacity;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::plan::plan;
use crate::core::preflight::runtime::{HeapCheck, MaxHeap, Origin, Runtime, UnknownSource};
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::core::record::journal::Denial;
use crate::core::record::run::cause::Cause;
use crate::core::testing::{self, parse_resources};

pub(super) const SPAN: Duration = Duration::from_hours(14 * 24);
const GUARANTEED: &str = "requests.cpu=1,requests.memory=1Gi,limits.cpu=1,limits.memory=1Gi";
pub(super) const BURSTABLE: &str = "requests.cpu=1,requests.memory=1Gi,limits.cpu=2,limits.memory=2Gi";

#[derive(Clone, Debug)]
pub(super) struct Fixture {
    pub candidate: Candidate,
    pub usage: BTreeMap<String, UsageSummary>,
    pub options: Options,
    pub record: Record,
    pub regressed: Vec<CheckedCut>,
    pub limit_ranges: LimitRanges,
    /// `-Xmx` of container `app`.
    pub heap: Option<u64>,
    /// The size of its memory-backed volumes.
    pub memory_volumes: u64,
    pub server_minor: u32,
    pub now: jiff::Timestamp,
}

fn jvm_heap(max: MaxHeap) -> Heap {
    Heap {
        runtime: Some(Runtime::Jvm),
        setting: "-Xmx",
        variable: None,
        max,
        may_be_larger: false,
        initial: None,
        origin: Origin::default(),
    }
}

pub(super) fn usage() -> UsageSummary {
    UsageSummary {
        covered: SPAN,
        cpu_p95: Some(100),
        cpu_peak: Some(300),
        cpu_recent: Some(0),
        memory_recent: Some(MIB),
        memory_steady: Some(200 * MIB),
        memory_peak: Some(400 * MIB),
        ..UsageSummary::default()
    }
}

impl WorkloadRecommendation {
    pub(super) fn note_text(&self) -> String {
        self.notes.iter().map(|note| note.text.to_data()).collect()
    }
}

impl Fixture {
    pub(super) fn new(containers: &[(&str, &str)], usage: UsageSummary) -> Self {
        let workload = WorkloadView { template: testing::containers(containers), ..testing::workload("") };
        let pods = ["a", "b"].map(|uid| PodView { uid: PodUid::new(uid), ..testing::pod(containers) });
        Self {
            usage: workload.template.keys().map(|name| (name.clone(), usage)).collect(),
            candidate: Candidate::new(workload, pods.into()),
            options: Options::default(),
            record: Record::default(),
            regressed: Vec::new(),
            limit_ranges: LimitRanges::default(),
            heap: None,
            memory_volumes: 0,
            server_minor: 37,
            now: jiff::Timestamp::UNIX_EPOCH,
        }
    }

    pub(super) fn lowering_limits(self) -> Self {
        Self { options: Options { lower_limits: true, ..self.options }, ..self }
    }

    /// Adds an HPA with a target of 80% of these requests.
    pub(super) fn autoscale(&mut self, keys: &[ResourceKey], min_replicas: u64) {
        let ConflictingController::Hpa(hpa) = testing::hpa_on("web", keys) else { unreachable!() };
        self.candidate.add_hpas(vec![Hpa { min_replicas, max_replicas: 20, ..hpa }]);
    }

    /// What preflight reports for container `app` with this new limit.
    fn heap_checks(&self, after: u64) -> Vec<HeapCheck> {
        let before = self.candidate.current()["app"].get(ResourceKey::LimitsMemory);
        let check = |heap| HeapCheck {
            container: "app".into(),
            pods: 2,
            before,
            after,
            restarts: false,
            was_killed: false,
            heap,
        };
        self.heap.map(MaxHeap::Bytes).map(jvm_heap).map(check).into_iter().collect()
    }

    pub(super) fn draft(&self) -> WorkloadRecommendation {
        self.draft_with(self.heap.map(MaxHeap::Bytes).map(jvm_heap))
    }

    fn draft_with(&self, heap: Option<Heap>) -> WorkloadRecommendation {
        let Self { options, limit_ranges, server_minor, now, .. } = *self;
        let heaps = Vec::from_iter(heap.map(|heap| ("app".to_owned(), heap)));
        let (record, memory_volumes) = (&self.record, &[("app".to_owned(), self.memory_volumes)]);
        let constraints = Constraints {
            options,
            record,
            regressed: &self.regressed,
            limit_ranges,
            heaps: &heaps,
            memory_volumes,
            server_minor,
            now,
        };
        self.candidate.recommend_from(&self.usage, SPAN, &constraints)
    }

    pub(super) fn verified(&self) -> WorkloadRecommendation {
        let draft = self.draft();
        let Some(spec) = draft.run_spec() else { return draft };
        draft.verified(&self.candidate, &self.preflight(&spec), &spec)
    }

    pub(super) fn values(&self) -> String {
        self.draft().containers[0].recommended.to_string()
    }

    pub(super) fn preflight(&self, spec: &RunSpec) -> PreflightReport {
        let (workload, pods) = (self.candidate.workload().unwrap(), self.candidate.pods());
        let target = spec.recommendation.containers();
        let limit = target.get("app").and_then(|values| values.get(ResourceKey::LimitsMemory));
        PreflightReport {
            plan: plan(workload, pods, target, &spec.policy, self.server_minor),
            record: self.record.clone(),
            heap_checks: limit.map_or_default(|limit| self.heap_checks(limit)),
            ..testing::preflight_report(workload.clone(), pods, spec)
        }
    }

    pub(super) fn apply(&mut self, target: &ContainerResources) {
        for pod in &mut self.candidate.pods {
            for (name, values) in target {
                let view = pod.containers.get_mut(name).unwrap();
                *view = testing::container(view.desired.overlaid(values));
            }
        }
    }

    /// Records that run 4 was denied because `app` was OOM-killed at `target`.
    pub(super) fn deny(&mut self, revision: &str, target: ContainerResources) {
        let cause =
            Cause::Unhealthy { pod: "web-0".into(), container: "app".into(), message: String::new(), oom_killed: true };
        let denial = Denial { run: 4, at: jiff::Timestamp::UNIX_EPOCH, by: "ann@desk".into(), cause, target };
        self.record.compacted.denied.insert(revision.into(), denial);
    }
}

#[rstest]
#[case::burstable(BURSTABLE, usage(), "requests.cpu=120m,requests.memory=232Mi")]
#[case::no_limit_is_added("requests.cpu=1", usage(), "requests.cpu=120m")]
#[case::guaranteed(GUARANTEED, usage(), "")]
#[case::earlier_usage_raises_nothing("requests.cpu=300m", UsageSummary { cpu_p95: Some(900), cpu_last_week: LastWeek::Lower(100), ..usage() }, "")]
#[case::earlier_usage_stops_a_decrease("requests.cpu=2", UsageSummary { cpu_p95: Some(900), cpu_last_week: LastWeek::Lower(100), ..usage() }, "requests.cpu=1050m")]
#[case::a_weekly_peak_is_no_new_level("requests.cpu=1", UsageSummary { cpu_recent: Some(600), cpu_recurrence: Recurrence::Recurs { highest_new: None }, ..usage() }, "requests.cpu=120m")]
#[case::equal_memory_keeps_its_limit("requests.memory=1Gi,limits.memory=1Gi", usage(), "")]
#[case::small_changes("requests.cpu=130m,requests.memory=220Mi,limits.memory=480Mi", usage(), "")]
#[case::too_low(
    "requests.cpu=50m,requests.memory=64Mi,limits.cpu=100m,limits.memory=410Mi",
    usage(),
    "requests.cpu=120m,requests.memory=232Mi,limits.cpu=130m,limits.memory=512Mi"
)]
#[case::oom_killed(BURSTABLE, UsageSummary { oom_kills: Some(1), oom_limit: Some(2048 * MIB), ..usage() }, "requests.cpu=120m,limits.memory=2560Mi")]
#[case::oom_killed_at_an_unknown_limit(BURSTABLE, UsageSummary { oom_kills: Some(1), ..usage() }, "requests.cpu=120m")]
#[case::throttled("requests.cpu=1,limits.cpu=2", UsageSummary { throttled_percent: Some(25), throttled_limit: Some(2000), ..usage() }, "limits.cpu=2500m")]
#[case::cpu_not_measured("requests.cpu=1,requests.memory=1Gi", UsageSummary { cpu_p95: None, ..usage() }, "requests.memory=232Mi")]
#[case::recent_usage_stops_a_decrease(BURSTABLE, UsageSummary { cpu_recent: Some(600), memory_recent: Some(400 * MIB), ..usage() }, "requests.cpu=700m,requests.memory=464Mi")]
#[case::recent_usage_raises_nothing("requests.cpu=1", UsageSummary { cpu_recent: Some(1500), ..usage() }, "")]
#[case::recent_cpu_is_unknown(BURSTABLE, UsageSummary { cpu_recent: None, ..usage() }, "requests.memory=232Mi")]
#[case::the_history_ended(GUARANTEED, UsageSummary { cpu_recent: None, memory_recent: None, ..usage() }, "")]
#[case::page_cache_raises_nothing("requests.memory=256Mi,limits.memory=4Gi", cached(120), "")]
#[case::page_cache_is_not_cut("requests.memory=4Gi,limits.memory=4Gi", cached(120), "")]
#[case::memory_besides_the_cache_raises(
    "requests.memory=256Mi,limits.memory=4Gi",
    cached(1000),
    "requests.memory=1152Mi"
)]
fn values_follow_the_rules(#[case] current: &str, #[case] usage: UsageSummary, #[case] want: &str) {
    assert_eq!(Fixture::new(&[("app", current)], usage).values(), want);
}

/// A working set of 4050Mi, of which all but `uncached` Mi is page cache.
fn cached(uncached: u64) -> UsageSummary {
    let (total, uncached) = (Some(4050 * MIB), Some(uncached * MIB));
    UsageSummary {
        memory_steady: total,
        memory_peak: total,
        memory_recent: total,
        uncached_steady: uncached,
        uncached_peak: uncached,
        ..usage()
    }
}

#[rstest]
#[case::up_to_the_size(880 * MIB, false, "requests.memory=1152Mi")]
#[case::up_to_the_working_set(u64::MAX, false, "requests.memory=4864Mi")]
#[case::known_to_be_page_cache(u64::MAX, true, "")]
fn memory_backed_volumes_are_demand(#[case] size: u64, #[case] knows_shared_memory: bool, #[case] want: &str) {
    let fixture =
        Fixture::new(&[("app", "requests.memory=256Mi")], UsageSummary { knows_shared_memory, ..cached(120) });
    assert_eq!(Fixture { memory_volumes: size, ..fixture }.values(), want);
}

#[rstest]
#[case::both(BURSTABLE, usage(), "requests.cpu=120m,requests.memory=232Mi,limits.cpu=380m,limits.memory=512Mi")]
#[case::floors("requests.cpu=1,requests.memory=16Mi,limits.memory=1Gi",
    UsageSummary { cpu_p95: Some(0), memory_steady: Some(MIB), memory_peak: Some(MIB), ..usage() }, "requests.cpu=10m,limits.memory=64Mi")]
#[case::guaranteed(GUARANTEED, usage(), "requests.cpu=380m,requests.memory=512Mi,limits.cpu=380m,limits.memory=512Mi")]
#[case::throttled("requests.cpu=1,limits.cpu=2", UsageSummary { throttled_percent: Some(5), ..usage() }, "requests.cpu=120m")]
#[case::throttled_now("requests.cpu=1,limits.cpu=2", UsageSummary { throttled_percent_now: Some(5), ..usage() }, "requests.cpu=120m")]
#[case::short_history("requests.memory=1Gi,limits.memory=2Gi", UsageSummary { covered: Duration::from_hours(48), ..usage() }, "requests.memory=512Mi")]
#[case::memory_stays_equal(
    "requests.memory=1Gi,limits.memory=1Gi",
    usage(),
    "requests.memory=512Mi,limits.memory=512Mi"
)]
fn limits_are_lowered_on_demand(#[case] current: &str, #[case] usage: UsageSummary, #[case] want: &str) {
    assert_eq!(Fixture::new(&[("app", current)], usage).lowering_limits().values(), want);
}

#[rstest]
#[case::expensive_start(BURSTABLE, UsageSummary { cpu_startup: Some(800), ..usage() }, "used 800m of CPU in its first minutes")]
#[case::ordinary_start(BURSTABLE, UsageSummary { cpu_startup: Some(200), ..usage() }, "")]
#[case::stale(BURSTABLE, UsageSummary { cpu_recent: None, ..usage() }, "requests.cpu of container app is not lowered")]
#[case::active_cache("requests.cpu=1,requests.memory=256Mi,limits.memory=4Gi", cached(120), "has 3930Mi of page cache")]
#[case::maybe_shared("requests.cpu=1", cached(120), "shared memory, such as")]
#[case::inactive_cache(BURSTABLE, UsageSummary { page_cache: Some(700 * MIB), ..usage() }, "700Mi of page cache, which the lower requests.memory")]
#[case::little_cache(GUARANTEED, UsageSummary { page_cache: Some(20 * MIB), ..usage() }, "")]
#[case::unknown_cache("requests.cpu=1,requests.memory=64Mi,limits.memory=410Mi", usage(), "no container_memory_rss")]
fn notes_say_what_a_value_leaves_out(#[case] current: &str, #[case] usage: UsageSummary, #[case] want: &str) {
    let notes = Fixture::new(&[("app", current)], usage).draft().note_text();
    assert!(notes.contains(want) && notes.is_empty() == want.is_empty(), "{notes}");
}

#[test]
fn the_deciding_bound_is_the_reason() {
    let mut fixture = Fixture::new(&[("app", BURSTABLE)], usage()).lowering_limits();
    let reason = |fixture: &Fixture| fixture.draft().containers[0].reasons[&ResourceKey::LimitsMemory].clone();
    assert_eq!(reason(&fixture), "peak usage 400Mi + 25%");
    fixture.deny(&"a".repeat(64), testing::containers(&[("app", "limits.memory=512Mi")]));
    assert!(reason(&fixture).starts_with("not lowered until 1970-04-01: the decrease to 512Mi in run 4 was denied"));
    fixture.now += Duration::from_hours(90 * 24);
    assert_eq!(reason(&fixture), "run 4 was denied for an OOM kill at 512Mi + 25%");
    fixture.heap = Some(1024 * MIB);
    assert_eq!(reason(&fixture), "the heap may grow to 1Gi (-Xmx)");
    assert!(fixture.values().ends_with("limits.memory=1280Mi"));
}

#[test]
fn a_request_is_not_lowered_below_the_heap() {
    let fixture = Fixture { heap: Some(512 * MIB), ..Fixture::new(&[("app", BURSTABLE)], usage()) };
    assert_eq!(fixture.values(), "requests.cpu=120m,requests.memory=512Mi");
    let soft_limit = Heap { runtime: Some(Runtime::Go), ..jvm_heap(MaxHeap::Bytes(512 * MIB)) };
    let recommended = fixture.draft_with(Some(soft_limit)).containers[0].recommended;
    assert_eq!(recommended.get(ResourceKey::RequestsMemory), Some(232 * MIB));
}

#[test]
fn a_limit_that_sizes_the_heap_is_not_lowered() {
    let fixture = Fixture::new(&[("app", "requests.cpu=1,requests.memory=2Gi,limits.memory=2Gi")], usage());
    let draft = fixture.lowering_limits().draft_with(Some(jvm_heap(MaxHeap::OfLimit(512 * MIB))));
    assert_eq!(draft.containers[0].recommended.to_string(), "requests.cpu=120m");
    assert_eq!(
        draft.note_text(),
        "limits.memory of container app is not changed: a lower limit would shrink the heap, which is a percentage of it"
    );
}

#[rstest]
#[case::limit("requests.cpu=1,requests.memory=2Gi,limits.memory=2Gi", "requests.cpu=120m")]
#[case::request("requests.memory=1Gi,limits.memory=2Gi", "requests.memory=232Mi")]
fn an_unreadable_heap_keeps_the_limit_and_is_named(#[case] current: &str, #[case] want: &str) {
    let heap = jvm_heap(MaxHeap::Unknown(UnknownSource::Secret));
    let draft = Fixture::new(&[("app", current)], usage()).lowering_limits().draft_with(Some(heap));
    assert_eq!(draft.containers[0].recommended.to_string(), want);
    assert!(draft.note_text().contains("heap settings cannot be read"), "{:?}", draft.notes);
}

/// Three replicas at 80% hold a total of 600m + 15% with 288m each.
#[rstest]
#[case::idle("requests.cpu=2", Some(600), "requests.cpu=290m")]
#[case::scaling("requests.cpu=2", Some(9000), "")]
#[case::unknown_total("requests.cpu=2", None, "")]
#[case::only_the_limit_is_raised("requests.cpu=50m,limits.cpu=100m", Some(600), "limits.cpu=130m")]
fn an_hpa_bounds_the_request_that_it_measures(#[case] current: &str, #[case] total: Option<u64>, #[case] want: &str) {
    let mut fixture = Fixture::new(&[("app", current)], UsageSummary { cpu_total_peak: total, ..usage() });
    fixture.autoscale(&[ResourceKey::RequestsCpu], 3);
    assert_eq!(fixture.values(), want);
}

#[test]
fn a_container_makes_up_for_a_sidecar_that_requests_too_little() {
    let usage = UsageSummary { cpu_total_peak: Some(600), ..usage() };
    let mut fixture = Fixture::new(&[("app", "requests.cpu=2"), ("proxy", "requests.cpu=88m")], usage);
    fixture.autoscale(&[ResourceKey::RequestsCpu], 3);
    assert_eq!(fixture.values(), "requests.cpu=490m");
    assert_eq!(fixture.draft().containers[1].risks, ["has p95 usage 100m above requests.cpu 88m"]);
}

#[rstest]
#[case::unknown_limit(
    BURSTABLE,
    SPAN,
    "unless that was done since: kubectl kapr plan deployment/api -n shop --set app=limits.memory=4Gi"
)]
#[case::short_history(GUARANTEED, Duration::ZERO, "--set app=requests.memory=2Gi,limits.memory=2Gi")]
#[case::no_limit("requests.memory=1Gi", SPAN, "check the memory of its node")]
fn an_oom_kill_without_a_higher_value_has_a_next_step(
    #[case] current: &str,
    #[case] covered: Duration,
    #[case] want: &str,
) {
    let draft = Fixture::new(&[("app", current)], UsageSummary { oom_kills: Some(1), covered, ..usage() }).draft();
    assert!(draft.next_steps().any(|step| step.to_data().contains(want)), "{draft:?}");
}

/// The values of container `app` that cannot be applied in place, and how to set them.
fn not_resizable(fixture: &Fixture) -> String {
    let other = fixture.draft().containers.remove(0).not_resizable.unwrap();
    format!("{}: {}", other.values, other.set_with.to_data())
}

#[test]
fn a_missing_request_is_recommended_for_new_pods() {
    let bare = Fixture::new(&[("app", "")], usage());
    let command = "kubectl set resources deployment/api -n shop -c app --requests=";
    assert_eq!(
        not_resizable(&bare),
        format!("requests.cpu=120m,requests.memory=232Mi: {command}cpu=120m,memory=232Mi")
    );
    assert_eq!((bare.draft().recommendation(), bare.draft().not_resizable_delta.millicores), (None, 240));
    let partial = Fixture::new(&[("app", "requests.cpu=1")], usage());
    assert_eq!(not_resizable(&partial), format!("requests.memory=232Mi: {command}memory=232Mi"));
    assert_eq!(partial.values(), "requests.cpu=120m");
}

#[test]
fn cron_jobs_and_the_pods_of_operators_get_values_but_no_rollout() {
    let mut fixture = Fixture::new(&[("app", BURSTABLE)], usage());
    let reference = json!({"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "db", "controller": true});
    let owner = OperatorOwner::of(&json!({"ownerReferences": [reference]})).unwrap();
    let of_operator = Candidate::of_operator("shop", &owner, fixture.candidate.pods()).remove(0);
    let template = testing::containers(&[("app", BURSTABLE)]);
    let owned_job = Candidate::cron_job("shop".into(), "backup".into(), template, json!({}), Some(owner.clone()));
    if let Controller::Workload(workload) = &mut fixture.candidate.controller {
        workload.conflicting_controllers.push(ConflictingController::Owner(owner));
    }
    let cron_job = Candidate::cron_job(
        "shop".into(),
        "backup".into(),
        testing::containers(&[("app", BURSTABLE)]),
        json!({}),
        None,
    );
    let mut synced_job = cron_job.clone();
    synced_job.managed_by = Some(crate::core::model::workload::managed_by::ManagedBy::Flux);
    let (field, command) = (
        "change spec.resources of Cluster db",
        "kubectl set resources cronjob/backup -n shop -c app --requests=cpu=120m,memory=232Mi",
    );
    for (candidate, want) in [
        (fixture.candidate.clone(), field),
        (of_operator, field),
        (cron_job, command),
        (synced_job, "change spec.jobTemplate.spec.template.spec.containers[name=app].resources in its manifest"),
        (owned_job, "change the resources of container app in Cluster db"),
    ] {
        fixture.candidate = candidate;
        assert_eq!(not_resizable(&fixture), format!("requests.cpu=120m,requests.memory=232Mi: {want}"));
        assert_eq!(fixture.draft().recommendation(), None);
    }
}

#[rstest]
#[case::by_default(false, "requests.cpu=120m")]
#[case::on_demand(true, "requests.cpu=120m,requests.memory=512Mi,limits.memory=512Mi")]
fn the_memory_limit_of_a_cron_job_is_lowered_only_on_demand(#[case] lower_limits: bool, #[case] want: &str) {
    let containers = [("app", "requests.cpu=1,requests.memory=2Gi,limits.memory=2Gi")];
    let mut fixture = Fixture::new(&containers, usage());
    fixture.candidate =
        Candidate::cron_job("shop".into(), "backup".into(), testing::containers(&containers), json!({}), None);
    fixture.options.lower_limits = lower_limits;
    assert_eq!(not_resizable(&fixture).split_once(':').unwrap().0, want);
}

#[rstest]
#[case::listed(false, "")]
#[case::named(true, "requests.cpu=120m")]
fn an_unknown_operator_keeps_its_memory_limit(#[case] is_named: bool, #[case] in_place: &str) {
    let mut fixture =
        Fixture::new(&[("app", "requests.cpu=1,requests.memory=2Gi,limits.memory=2Gi")], usage()).lowering_limits();
    let reference = json!({"apiVersion": "agents.kapr.test/v1", "kind": "Agent", "name": "main", "controller": true});
    let Controller::Workload(workload) = &mut fixture.candidate.controller else { unreachable!() };
    workload
        .conflicting_controllers
        .extend(OperatorOwner::of(&json!({"ownerReferences": [reference]})).map(ConflictingController::Owner));
    fixture.candidate.is_named = is_named;
    let draft = fixture.draft();
    assert_eq!(
        (draft.containers[0].changes().to_string(), draft.owner.as_deref()),
        ("requests.cpu=120m".to_owned(), Some("Agent main"))
    );
    assert_eq!(fixture.values(), in_place);
    assert!(draft.containers[0].reasons[&ResourceKey::LimitsMemory].contains("its operator"));
}

#[test]
fn values_that_a_node_cannot_hold_are_withdrawn() {
    let fixture = Fixture::new(&[("app", "requests.cpu=1")], UsageSummary { cpu_p95: Some(3000), ..usage() });
    let (spec, allocatable) = (fixture.draft().run_spec().unwrap(), parse_resources("requests.cpu=2").requests);
    let nodes = vec![NodeCapacity { name: "n1".into(), allocatable, ..NodeCapacity::default() }];
    let verified =
        fixture.draft().verified(&fixture.candidate, &PreflightReport { nodes, ..fixture.preflight(&spec) }, &spec);
    assert_eq!(verified.recommendation(), None);
    assert!(verified.skipped.unwrap().to_string().starts_with("node n1 cannot hold app: requests.cpu 3500m"));
}

#[test]
fn values_that_only_the_pods_have_are_noted() {
    let mut fixture = Fixture::new(&[("app", BURSTABLE)], usage());
    fixture.apply(&fixture.draft().target());
    assert!(fixture.draft().notes.is_empty(), "pods of an older template were not resized");
    fixture.candidate.pods[0].resized_by = Some("kubectl-kapr".into());
    assert!(fixture.draft().note_text().contains("values that the template lacks"));
}

#[rstest]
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
    let accepted = fixture.draft().verified(&fixture.candidate, &fixture.preflight(&spec), &spec);
    assert_eq!(accepted.requests_delta.millicores, 2 * (120 - 1000), "two pods go from 1000m to 120m");
    fixture.deny(spec.revision().full(), spec.recommendation.containers().clone());
    fixture.now += Duration::from_hours(90 * 24);
    let verified = fixture.draft().verified(&fixture.candidate, &fixture.preflight(&spec), &spec);
    assert!(matches!(verified.skipped, Some(SkipReason::Preflight(PreflightError::Denied { .. }))));
    assert!(verified.recommendation().is_none());
}
