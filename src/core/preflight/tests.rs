//! Preflight errors and warnings.

use rstest::rstest;

use super::*;
use crate::core::model::pod::{PodUid, PodView, ResizeCondition};
use crate::core::model::resources::ResourceKey;
use crate::core::record::journal::Denial;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::policy::OnInfeasible;
use crate::core::testing::{self, containers, parse_resources};

/// The preflight of a workload with two pods, whose container `app` goes from `before` to `target`.
fn fixture(
    kind: WorkloadKind,
    before: &str,
    target: &str,
    configure: impl Fn(&mut RunSpec),
) -> (PreflightReport, RunSpec) {
    let mut workload = testing::workload(before);
    workload.reference.kind = kind;
    let pods = ["a", "b"].map(|uid| PodView { uid: PodUid::new(uid), ..testing::pod(&[("app", before)]) });
    let mut spec = testing::run_spec(&workload.reference, &containers(&[("app", target)]));
    configure(&mut spec);
    (testing::preflight_report(workload, &pods, &spec), spec)
}

fn first_error(preflight: &PreflightReport, spec: &RunSpec) -> String {
    preflight.errors(spec).first().map_or_default(ToString::to_string)
}

#[test]
fn daemonset_eviction_is_refused() {
    let evicts = |spec: &mut RunSpec| spec.policy.on_infeasible = OnInfeasible::Evict;
    let (preflight, spec) = fixture(WorkloadKind::DaemonSet, "requests.cpu=50m", "requests.cpu=3", evicts);
    let want = "an evicted pod of daemonset/api would be recreated on the same node, which still lacks capacity";
    assert_eq!(first_error(&preflight, &spec), want);
}

#[test]
fn a_resize_that_admission_mutates_is_refused() {
    let (mut preflight, spec) = fixture(WorkloadKind::Deployment, "requests.cpu=70m", "requests.cpu=30m", |_| {});
    let message = "container app requests.cpu would become 50m, not 30m: the cluster's admission changes it".to_owned();
    preflight.dry_runs =
        vec![DryRunResult { pod: "web-0".into(), pods: vec![0, 1], response: ResizePatchResult::Mutated { message } }];
    let want = "pod web-0: container app requests.cpu would become 50m, not 30m: the cluster's admission changes it";
    assert_eq!(first_error(&preflight, &spec), want);
}

#[test]
fn a_quota_must_fit_all_pods() {
    let (mut preflight, spec) = fixture(WorkloadKind::Deployment, "requests.cpu=20m", "requests.cpu=40m", |_| {});
    let (hard, used) = (parse_resources("requests.cpu=60m"), parse_resources("requests.cpu=40m"));
    preflight.quotas = vec![QuotaUsage { name: "team".into(), hard, used }];
    assert!(
        first_error(&preflight, &spec).starts_with("deployment/api: ResourceQuota team has capacity for 1 of 2 pods")
    );
}

#[rstest]
#[case::deferred(Some("Deferred"), true)]
#[case::nothing_pending(None, false)]
fn a_pending_resize_needs_a_run(#[case] pending: Option<&str>, #[case] want: bool) {
    let (_, spec) = fixture(WorkloadKind::Deployment, "requests.cpu=20m", "requests.cpu=20m", |_| {});
    let mut pod = testing::pod(&[("app", "requests.cpu=20m")]);
    pod.resize_pending = pending.map(|reason| ResizeCondition {
        reason: reason.into(),
        message: "insufficient capacity".into(),
        observed_generation: Some(1),
        since: None,
    });
    let preflight = testing::preflight_report(testing::workload(""), &[pod], &spec);
    assert_eq!(preflight.has_work(&spec), want);
}

#[rstest]
#[case::not_adopted_yet(Persist::Adopt, "requests.cpu=10m", true)]
#[case::adopted(Persist::Adopt, "requests.cpu=20m", false)]
#[case::no_admission_policy_yet(Persist::AdmissionOnNextPodTemplateChange, "requests.cpu=20m", true)]
#[case::no_persistence(Persist::None, "requests.cpu=10m", false)]
fn unpersisted_values_need_a_run(#[case] persist: Persist, #[case] template: &str, #[case] want: bool) {
    let (_, mut spec) = fixture(WorkloadKind::Deployment, "requests.cpu=20m", "requests.cpu=20m", |_| {});
    spec.policy.persist = persist;
    let pod = testing::pod(&[("app", "requests.cpu=20m")]);
    let preflight = testing::preflight_report(testing::workload(template), &[pod], &spec);
    assert_eq!(preflight.has_work(&spec), want);
}

/// The pod has a raised priority and its node is unknown, so preemption cannot be ruled out.
#[rstest]
#[case::before_1_38(37, false, 0)]
#[case::on_1_38(38, false, 1)]
#[case::allowed(38, true, 0)]
fn preemption_requires_the_flag(#[case] minor: u32, #[case] allowed: bool, #[case] want_errors: usize) {
    let (_, mut spec) = fixture(WorkloadKind::Deployment, "requests.cpu=20m", "requests.cpu=40m", |_| {});
    spec.policy.allow_preemption = allowed;
    let pod = PodView { preempts_below: Some(10), ..testing::pod(&[("app", "requests.cpu=20m")]) };
    let preflight =
        PreflightReport { server_minor: minor, ..testing::preflight_report(testing::workload(""), &[pod], &spec) };
    assert_eq!(preflight.errors(&spec).len(), want_errors);
    assert_eq!(preflight.side_effect_warnings(&spec).len(), usize::from(allowed));
}

#[test]
fn a_denied_revision_is_refused() {
    let (mut preflight, spec) = fixture(WorkloadKind::Deployment, "requests.cpu=20m", "requests.cpu=40m", |_| {});
    let target = spec.recommendation.containers().clone();
    let cause = Cause::Infeasible { pod: "web-0".into(), message: String::new() };
    let denial = Denial { run: 1, at: jiff::Timestamp::UNIX_EPOCH, by: "ann@desk".into(), cause, target };
    preflight.record.compacted.denied.insert(spec.revision().full().to_owned(), denial.clone());
    let (workload, revision) = (preflight.workload.reference.clone(), spec.revision());
    assert_eq!(preflight.errors(&spec), [PreflightError::Denied { workload, revision, denial: Box::new(denial) }]);
}

#[test]
fn the_prompt_has_the_plans_warnings() {
    let (_, mut spec) = fixture(WorkloadKind::Deployment, "requests.cpu=20m", "requests.cpu=40m", |_| {});
    spec.policy.steps = "50".parse().unwrap();
    let pods = ["a", "b", "c"].map(|uid| {
        let mut pod = PodView { uid: PodUid::new(uid), ..testing::pod(&[("app", "requests.cpu=20m")]) };
        pod.containers.get_mut("app").unwrap().restarts_on.cpu = true;
        pod
    });
    let mut workload = testing::workload("");
    workload.conflicting_controllers = vec![testing::hpa_on("web", &[ResourceKey::RequestsCpu])];
    let preflight = testing::preflight_report(workload, &pods, &spec);
    let want = [
        "step 50 means 50 pods, but only 3 are eligible; did you mean 50%?",
        "3 pods: HorizontalPodAutoscaler \"web\" targets 80% of requests.cpu: 16m per pod now, 32m after the resize; the same load scales to fewer pods",
        "3 pods: container app restarts because of its resizePolicy",
    ];
    assert_eq!(preflight.prompt_warnings(&spec).into_texts(), want);
    assert_eq!(preflight.plan.steps.iter().map(|step| step.pods).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(preflight.run_started_entry(&spec, None, "test").policy.steps.to_string(), "1,50");
}

#[test]
fn pods_that_no_step_selects_change_no_requests() {
    let one_pod = |spec: &mut RunSpec| spec.policy.steps = "1".parse().unwrap();
    let (preflight, _) = fixture(WorkloadKind::Deployment, "requests.cpu=100m", "requests.cpu=50m", one_pod);
    assert_eq!(crate::core::rollout::fleet::RequestsDelta::of(&preflight.plan).millicores, -50);
}
