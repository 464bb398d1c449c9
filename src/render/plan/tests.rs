//! Plans at 11 and 500 pods.

use rstest::rstest;

use super::*;
use crate::core::model::pod::PodPhase;
use crate::core::model::pod::resize_errors::ResizePatchResult;
use crate::core::model::resources::ResourceKey;
use crate::core::preflight::DryRunResult;
use crate::core::rollout::fleet::starts::Start;
use crate::core::rollout::outcome::Outcome;
use crate::core::testing;
use crate::render::record_fixtures;

/// Renders a plan in which pod 1 is pending, pod 2 is not ready, pod 3 is at target, pod 4 restarts on a CPU resize,
/// and the dry run fails for node capacity.
fn render_plan(
    pod_count: usize,
    target: &[(&str, &str)],
    extra_dry_runs: &[DryRunResult],
    show: impl Fn(&PlanView<'_>) -> String,
) -> String {
    let mut pods = record_fixtures::pods(pod_count);
    pods[1].phase = PodPhase::Pending;
    pods[2].ready_since = None;
    record_fixtures::bring_to_target(&mut pods[3], target);
    pods[4].containers.get_mut("app").unwrap().restarts_on.cpu = true;
    let mut workload = record_fixtures::workload();
    workload.conflicting_controllers = vec![testing::hpa_on("payments", &[ResourceKey::RequestsCpu])];
    let spec = testing::run_spec(&workload.reference, &record_fixtures::containers(target));
    let mut report = testing::preflight_report(workload, &pods, &spec);
    let message = "node didn't have enough allocatable resources: cpu, requested: 25, allocatable: 20".to_owned();
    let indexes = report.plan.shapes().swap_remove(0);
    let pod = report.plan.pods[indexes[0]].name.clone();
    report.dry_runs = vec![DryRunResult { pod, pods: indexes, response: ResizePatchResult::NodeCapacity { message } }];
    report.dry_runs.extend(extra_dry_runs.iter().cloned());
    let is_refused = !report.errors(&spec).is_empty();
    let company = if is_refused {
        Company { start: Start::StopsAll, outcome: &Outcome::Refused, ..Company::NONE }
    } else {
        Company::NONE
    };
    show(&PlanView {
        context: Some("kind-shop"),
        spec: &spec,
        preflight: &report,
        company,
        flags: &ConnectionFlags::default(),
    })
}

const ADDS_A_LIMIT: &[(&str, &str)] = &[("app", "requests.cpu=25m,limits.cpu=50m,limits.memory=128Mi")];

#[rstest]
#[case("one_11x80", 11, record_fixtures::CPU_TARGET, 80)]
#[case("one_500x80", 500, record_fixtures::CPU_TARGET, 80)]
#[case("adds_11x80", 11, ADDS_A_LIMIT, 80)]
#[case("adds_11x140", 11, ADDS_A_LIMIT, 140)]
fn tables(#[case] name: &str, #[case] pod_count: usize, #[case] target: &[(&str, &str)], #[case] columns: usize) {
    let text = render_plan(pod_count, target, &[], |view| table(view, false, columns));
    record_fixtures::assert_fits(&text, columns);
    insta::assert_snapshot!(format!("plan_{name}"), text);
}

#[test]
fn wide_output_lists_every_pod_with_full_notes() {
    let text = render_plan(500, record_fixtures::CPU_TARGET, &[], |view| table(view, true, 80));
    assert_eq!(text.lines().filter(|line| line.starts_with("payments-")).count(), 500);
    assert!(text.contains("HorizontalPodAutoscaler \"payments\" targets 80% of requests.cpu"), "{text}");
}

#[test]
fn server_rejections_are_shown_and_sanitized() {
    let response = ResizePatchResult::NamespaceLimit { message: "\x1b[2Jexceeded quota".into() };
    let rejected = DryRunResult { pod: "payments-0".into(), pods: (0..9).collect(), response };
    let text = render_plan(11, record_fixtures::CPU_TARGET, std::slice::from_ref(&rejected), |view| {
        table(view, false, usize::MAX)
    });
    assert!(text.contains("server     pod payments-0 (and 8 more): a ResourceQuota forbids it: \\x1b[2J"), "{text}");
    assert!(text.ends_with(
        "the rollout would be refused, so no pod would change: the API server would reject the resize of 9 pods\n"
    ));
    let json = render_plan(11, record_fixtures::CPU_TARGET, &[rejected], |view| json(view).to_compact_json());
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["serverRefused"][0]["code"], "resource-quota");
    assert_eq!(json["counts"]["toChange"], 9);
    let refused = json["pods"].as_array().unwrap().iter().filter(|pod| pod["verdict"] == "refused");
    let codes = refused.map(|pod| pod["refusal"]["code"].as_str().unwrap().to_owned()).collect::<BTreeSet<_>>();
    assert_eq!(codes, BTreeSet::from(["not-running".to_owned()]));
}
