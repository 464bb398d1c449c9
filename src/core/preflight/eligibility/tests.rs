//! Each ineligibility reason and warning, and properties of the eligibility check.

use insta::assert_snapshot;
use proptest::prelude::*;
use rstest::rstest;

use super::*;
use crate::core::model::pod::{ContainerTermination, FractionalBytes, QosClass, ResizeCondition, RestartsOn};
use crate::core::testing::{any_resources, container, containers, hpa_on, parse_resources, pod};

const WEB: [(&str, &str); 2] =
    [("app", "requests.cpu=100m,requests.memory=64Mi,limits.memory=128Mi"), ("log", "requests.cpu=10m,limits.cpu=20m")];

fn context() -> EligibilityContext<'static> {
    EligibilityContext {
        server_minor: 37,
        current_template: CurrentTemplate { hash: Some("abc"), generation: None },
        ..EligibilityContext::default()
    }
}

fn target(text: &str) -> ContainerResources {
    containers(&[("app", text)])
}

/// `code: message` for an ineligible pod; otherwise its changes and warnings.
fn show(result: Result<Eligible, IneligibleReason>) -> String {
    match result {
        Err(reason) => format!("{}: {reason}", reason.code()),
        Ok(eligible) => {
            let changes = eligible.changes.iter().map(|(name, block)| format!("{name}={block}")).collect::<Vec<_>>();
            let warnings = eligible.warnings.iter().map(|c| format!("{}: {c}", c.code())).collect::<Vec<_>>();
            format!(
                "eligible changes={changes:?} restarts={:?} at_target={} {}",
                eligible.restarts,
                eligible.at_target,
                warnings.join(" | ")
            )
        }
    }
}

/// Checks the `WEB` pod, after `change`, against a target of `requests.cpu=200m`.
fn check_changed_pod(change: impl FnOnce(&mut PodView)) -> String {
    let mut pod = pod(&WEB);
    change(&mut pod);
    show(check_eligibility(&pod, &target("requests.cpu=200m"), &context()))
}

fn check_in_context(target_values: &str, change: impl FnOnce(&mut EligibilityContext<'_>)) -> String {
    let mut context = context();
    change(&mut context);
    show(check_eligibility(&pod(&WEB), &target(target_values), &context))
}

#[test]
fn an_ordinary_pod_is_eligible() {
    let ordinary = check_changed_pod(|_| {});
    assert_eq!(ordinary, r#"eligible changes=["app=requests.cpu=200m"] restarts=[] at_target=false "#);
    let at_target = check_eligibility(&pod(&WEB), &target("requests.cpu=0.1,limits.memory=128Mi"), &context());
    assert_eq!(show(at_target), "eligible changes=[] restarts=[] at_target=true ");
}

/// The spec already has the values of a partial target.
#[rstest]
#[case::applied("requests.cpu=100m", false)]
#[case::not_applied("requests.cpu=80m", true)]
fn a_pod_with_the_target_in_its_spec(#[case] actual: &str, #[case] is_pending: bool) {
    let mut pod = pod(&WEB);
    let app = pod.containers.get_mut("app").unwrap();
    app.actual = Some(app.desired.overlaid(&parse_resources(actual)));
    let eligible = check_eligibility(&pod, &target("requests.cpu=100m"), &context()).unwrap();
    assert_eq!((eligible.at_target, eligible.is_pending), (true, is_pending));
}

#[test]
fn a_pod_that_cannot_be_resized_says_why() {
    let unresizable = |reason| check_changed_pod(|pod| pod.unresizable = Some(reason));
    assert_snapshot!(unresizable(UnresizablePod::Mirror), @"mirror-pod: is a static pod: its resources come from a manifest on its node");
    assert_snapshot!(unresizable(UnresizablePod::Windows), @"windows: runs Windows, which does not support in-place resize");
    assert_snapshot!(check_changed_pod(|pod| pod.ready_since = None), @"not-ready: is not ready, so it cannot validate the change");
    assert_snapshot!(check_changed_pod(|pod| pod.terminating = true), @"terminating: is being deleted");
}

/// The containers request 110m and 64Mi in total.
#[rstest]
#[case::within_the_pod_level("requests.cpu=210m", "requests.cpu=200m", "eligible")]
#[case::sum_exceeds_the_pod_level(
    "requests.cpu=200m",
    "requests.cpu=200m",
    "pod-holds-less: would need requests.cpu 210m in total across its containers, but the pod-level value is requests.cpu 200m: ask for less, or raise spec.resources.requests.cpu in its template"
)]
#[case::one_container_exceeds_the_pod_level(
    "limits.memory=128Mi",
    "limits.memory=256Mi",
    "pod-holds-less: container \"app\" would have limits.memory \
    256Mi, but the pod-level value is limits.memory 128Mi: ask for less, or raise spec.resources.limits.memory in its template"
)]
#[case::sum_exceeds_the_pod_level_limit(
    "requests.cpu=110m,limits.cpu=150m",
    "requests.cpu=200m",
    "pod-holds-less: would need requests.cpu \
    210m in total across its containers, but the pod-level value is limits.cpu 150m: ask for less, or raise \
    spec.resources.limits.cpu in its template"
)]
#[case::unchanged_pod_level_request(
    "requests.cpu=200m",
    "requests.cpu=50m",
    "eligible changes=[\"app=requests.cpu=50m\"] \
    restarts=[] at_target=false pod-counts: the scheduler still counts the pod-level requests.cpu=200m (spec.resources), so the decrease frees no capacity"
)]
fn pod_level_resources(#[case] pod_level_values: &str, #[case] desired: &str, #[case] want: &str) {
    let pod = PodView { pod_level: parse_resources(pod_level_values), ..pod(&WEB) };
    // A pod-level request that equals the containers' sum was defaulted by the API server, so the template omits it.
    let is_request_defaulted = pod_level_values.starts_with("requests.cpu=110m");
    let template = if is_request_defaulted { parse_resources("limits.cpu=150m") } else { pod.pod_level };
    let output =
        show(check_eligibility(&pod, &target(desired), &EligibilityContext { pod_level: template, ..context() }));
    assert!(output.starts_with(want), "{output}");
    let on_134 = show(check_eligibility(&pod, &target(desired), &EligibilityContext { server_minor: 34, ..context() }));
    assert_eq!(
        on_134,
        "pod-level-resources: has pod-level resources (spec.resources): resizing it requires Kubernetes 1.36, or 1.35 with the InPlacePodLevelResourcesVerticalScaling feature gate"
    );
}

#[test]
fn pod_level_resources_determine_the_qos_class() {
    let pod_level = parse_resources("requests.cpu=1,requests.memory=1Gi,limits.cpu=1,limits.memory=1Gi");
    let pod = PodView { pod_level, qos: QosClass::Guaranteed, ..pod(&WEB) };
    assert!(
        check_eligibility(&pod, &target("requests.cpu=200m"), &EligibilityContext { pod_level, ..context() }).is_ok()
    );
}

#[rstest]
#[case(PodPhase::Pending, "not-running: is Pending, not Running")]
#[case(PodPhase::Succeeded, "not-running: is Succeeded, not Running")]
#[case(PodPhase::Failed, "not-running: is Failed, not Running")]
#[case(PodPhase::Unknown, "not-running: is Unknown, not Running")]
fn a_pod_must_be_running(#[case] phase: PodPhase, #[case] want: &str) {
    assert_eq!(check_changed_pod(|pod| pod.phase = phase), want);
}

#[rstest]
#[case(ContainerState::Waiting { reason: "CrashLoopBackOff".into() }, "CrashLoopBackOff")]
#[case(ContainerState::Waiting { reason: "".into() }, "waiting")]
#[case(ContainerState::Terminated(ContainerTermination { reason: "OOMKilled".into(), exit_code: 137, started_at: None, finished_at: None }), "terminated: OOMKilled")]
#[case(ContainerState::Terminated(ContainerTermination { reason: "".into(), exit_code: 0, started_at: None, finished_at: None }), "terminated")]
#[case(ContainerState::Unknown, "no status yet")]
fn a_container_must_be_running(#[case] state: ContainerState, #[case] want: &str) {
    let got = check_changed_pod(|pod| pod.containers.get_mut("app").unwrap().state = state);
    assert_eq!(got, format!("container-not-running: container \"app\" is not running ({want})"));
}

#[test]
fn missing_and_init_containers_are_ineligible() {
    let check_container = |name: &str| {
        let mut pod = pod(&WEB);
        let mut init = container(parse_resources("requests.cpu=1"));
        init.role = ContainerRole::Init;
        pod.containers.insert("migrate", init);
        show(check_eligibility(&pod, &containers(&[(name, "requests.cpu=200m")]), &context()))
    };
    assert_snapshot!(check_container("apq"), @r#"container-missing: has no container "apq"; did you mean "app"?"#);
    assert_snapshot!(check_container("nginx"), @r#"container-missing: has no container "nginx"; it has app, log"#);
    assert_snapshot!(check_container("migrate"), @r#"init-container: container "migrate" is an init container: only containers and sidecars are resized"#);
}

#[test]
fn a_sidecar_is_a_target() {
    let mut pod = pod(&WEB);
    pod.containers.get_mut("app").unwrap().role = ContainerRole::Sidecar;
    assert!(check_eligibility(&pod, &target("requests.cpu=200m"), &context()).is_ok());
}

#[test]
fn an_active_vpa_makes_a_pod_ineligible_and_an_hpa_warns() {
    let vpa = |mode: &str| [ConflictingController::Vpa { name: "web".into(), mode: mode.into() }];
    let hpa = [hpa_on("web", &[ResourceKey::RequestsCpu, ResourceKey::RequestsMemory])];
    let cpu = "requests.cpu=200m";
    let check = |conflicting_controllers: &[ConflictingController]| {
        show(check_eligibility(&pod(&WEB), &target(cpu), &EligibilityContext { conflicting_controllers, ..context() }))
    };
    assert_snapshot!(check(&vpa("Recreate")), @r#"managed-by-vpa: VerticalPodAutoscaler "web" in mode Recreate sets its resources; set its updateMode to Off or Initial first"#);
    assert_snapshot!(check(&vpa("Auto")), @r#"managed-by-vpa: VerticalPodAutoscaler "web" in mode Auto sets its resources; set its updateMode to Off or Initial first"#);
    assert_snapshot!(check(&vpa("InPlaceOrRecreate")), @r#"managed-by-vpa: VerticalPodAutoscaler "web" in mode InPlaceOrRecreate sets its resources; set its updateMode to Off or Initial first"#);
    assert_snapshot!(check(&vpa("Initial")), @r#"eligible changes=["app=requests.cpu=200m"] restarts=[] at_target=false vpa-initial: VerticalPodAutoscaler "web" in mode Initial gives new pods its own values"#);
    assert_snapshot!(check(&vpa("Off")), @r#"eligible changes=["app=requests.cpu=200m"] restarts=[] at_target=false"#);
    assert_snapshot!(check(&hpa), @r#"eligible changes=["app=requests.cpu=200m"] restarts=[] at_target=false hpa: HorizontalPodAutoscaler "web" targets 80% of requests.cpu: 88m per pod now, 168m after the resize; the same load scales to fewer pods"#);
}

#[test]
fn older_templates() {
    let older_template = |only_current| {
        check_in_context("requests.cpu=200m", |context| {
            context.current_template.hash = Some("newer");
            context.only_current = only_current;
        })
    };
    let current_hash_unknown = |pod_hash: Option<&str>| {
        let mut pod = pod(&WEB);
        pod.template_hash = pod_hash.map(Into::into);
        let mut context = context();
        (context.only_current, context.current_template.hash) = (true, None);
        show(check_eligibility(&pod, &target("requests.cpu=200m"), &context))
    };
    assert!(current_hash_unknown(Some("abc")).starts_with("template-unknown: may belong to an older template"));
    assert!(current_hash_unknown(None).starts_with("eligible"), "a standalone ReplicaSet has only one template");
    assert_snapshot!(older_template(true), @"older-template: belongs to an older template (excluded by --only-current)");
    assert_snapshot!(older_template(false), @r#"eligible changes=["app=requests.cpu=200m"] restarts=[] at_target=false older-template: belongs to an older template"#);
}

#[test]
fn a_request_above_its_limit() {
    let check = |text: &str| show(check_eligibility(&pod(&WEB), &target(text), &context()));
    assert_snapshot!(check("requests.memory=256Mi"), @r#"request-above-limit: container "app" would have requests.memory 256Mi above limits.memory 128Mi: change both together"#);
    assert_snapshot!(check("limits.memory=32Mi"), @r#"request-above-limit: container "app" would have requests.memory 64Mi above limits.memory 32Mi: change both together"#);
    assert_snapshot!(check("limits.cpu=50m"), @r#"request-above-limit: container "app" would have requests.cpu 100m above limits.cpu 50m: change both together"#);
}

#[test]
fn the_qos_class_must_not_change() {
    let check = |from: &str, to: &str| show(check_eligibility(&pod(&[("app", from)]), &target(to), &context()));
    let guaranteed = "requests.cpu=1,limits.cpu=1,requests.memory=1Gi,limits.memory=1Gi";
    assert_snapshot!(check("", "requests.cpu=200m"), @"qos-would-change: would change QoS class from BestEffort to Burstable, which a resize cannot do: its containers have no requests and limits at all");
    assert_snapshot!(check(guaranteed, "requests.cpu=500m"), @"qos-would-change: would change QoS class from Guaranteed to Burstable, which a resize cannot do: keep every request equal to its limit");
    assert_snapshot!(check(guaranteed, "requests.cpu=500m,limits.cpu=500m"), @r#"eligible changes=["app=requests.cpu=500m,limits.cpu=500m"] restarts=[] at_target=false"#);
    assert_snapshot!(check("requests.cpu=1,limits.cpu=2,requests.memory=1Gi,limits.memory=1Gi", "limits.cpu=1"), @"qos-would-change: would change QoS class from Burstable to Guaranteed, which a resize cannot do: keep one request below its limit, or one limit unset");
}

#[test]
fn an_init_container_counts_for_the_qos_class() {
    let mut pod = pod(&[("app", "requests.cpu=1,limits.cpu=2,requests.memory=1Gi,limits.memory=1Gi")]);
    let mut init = container(parse_resources("requests.cpu=1"));
    init.role = ContainerRole::Init;
    pod.containers.insert("migrate", init);
    assert!(check_eligibility(&pod, &target("limits.cpu=1"), &context()).is_ok());
}

/// The init container `migrate` requests 200m.
#[rstest]
#[case::init_request_was_already_largest("requests.cpu=100m", "requests.cpu=20m", "so the decrease frees no capacity")]
#[case::init_request_becomes_largest(
    "requests.cpu=300m",
    "requests.cpu=20m",
    "so the decrease frees less capacity than expected"
)]
#[case::init_request_is_smaller("requests.cpu=400m", "requests.cpu=300m", "")]
#[case::the_request_grows("requests.cpu=100m", "requests.cpu=120m", "")]
fn capacity_freed_with_an_init_container(#[case] app: &str, #[case] desired: &str, #[case] want: &str) {
    let mut pod = pod(&[("app", app), ("migrate", "requests.cpu=200m")]);
    pod.containers.get_mut("migrate").unwrap().role = ContainerRole::Init;
    let warnings = check_eligibility(&pod, &target(desired), &context()).unwrap().warnings;
    let output = warnings.iter().map(ToString::to_string).collect::<Vec<_>>();
    let message = "the scheduler still counts requests.cpu=200m for its init containers, ";
    let want = if want.is_empty() { Vec::new() } else { vec![format!("{message}{want}")] };
    assert_eq!(output, want);
}

#[rstest]
#[case::all_values_are_fractional("requests.cpu=12m", Some("app=requests.memory=33554433,limits.memory=67108865"))]
#[case::changed_values_are_excluded("requests.memory=40Mi", Some("app=limits.memory=67108865"))]
#[case::all_values_change("requests.memory=40Mi,limits.memory=80Mi", None)]
fn fractions_of_a_byte(#[case] desired: &str, #[case] want: Option<&str>) {
    let mut pod = pod(&[("app", "requests.cpu=10m,requests.memory=32Mi,limits.memory=64Mi"), ("log", "")]);
    pod.containers.get_mut("app").unwrap().fractions = FractionalBytes { requests: true, limits: true };
    let output = check_eligibility(&pod, &target(desired), &context()).err().map(|reason| reason.to_string());
    let message = "has fractional bytes of memory, so no resize can complete: also set ";
    assert_eq!(output, want.map(|values| format!("{message}{values}")));
}

#[test]
fn kubernetes_133_and_memory_limits() {
    let on_133 = |name: &str, text: &str, restarts_on_memory: bool| {
        let mut pod = pod(&WEB);
        pod.containers.get_mut(name).unwrap().restarts_on = RestartsOn { cpu: false, memory: restarts_on_memory };
        show(check_eligibility(
            &pod,
            &containers(&[(name, text)]),
            &EligibilityContext { server_minor: 33, ..context() },
        ))
    };
    assert_snapshot!(on_133("app", "limits.memory=96Mi", false), @r#"memory-limit-decrease: container "app": Kubernetes 1.33 cannot lower limits.memory (128Mi to 96Mi) without resizePolicy RestartContainer"#);
    assert_snapshot!(on_133("log", "limits.memory=96Mi", false), @r#"memory-limit-added: container "log": Kubernetes 1.33 cannot add limits.memory without resizePolicy RestartContainer"#);
    assert_snapshot!(on_133("app", "limits.memory=96Mi", true), @r#"eligible changes=["app=limits.memory=96Mi"] restarts=["app"] at_target=false"#);
    assert_snapshot!(on_133("app", "limits.memory=256Mi", false), @r#"eligible changes=["app=limits.memory=256Mi"] restarts=[] at_target=false"#);
    assert_snapshot!(check_in_context("limits.memory=96Mi", |_| {}), @r#"eligible changes=["app=limits.memory=96Mi"] restarts=[] at_target=false"#);
}

#[test]
fn restarts_and_warnings() {
    let got = check_changed_pod(|pod| {
        pod.containers.get_mut("app").unwrap().restarts_on.cpu = true;
        pod.resize_pending = Some(ResizeCondition {
            reason: "Deferred".into(),
            message: "".into(),
            observed_generation: None,
            since: None,
        });
    });
    assert_snapshot!(got, @r#"eligible changes=["app=requests.cpu=200m"] restarts=["app"] at_target=false resize-pending: another resize is pending on it (Deferred)"#);
    let log = containers(&[("log", "limits.memory=1Mi")]);
    assert_snapshot!(show(check_eligibility(&pod(&WEB), &log, &context())), @r#"eligible changes=["log=limits.memory=1Mi"] restarts=[] at_target=false server-adds-request: container "log" has no requests.memory: with the new limit the API server adds requests.memory=1Mi"#);
}

#[test]
fn several_restarting_containers_are_plural() {
    let mut pod = pod(&WEB);
    for container in pod.containers.values_mut() {
        container.restarts_on.cpu = true;
    }
    let target = containers(&[("app", "requests.cpu=200m"), ("log", "requests.cpu=15m")]);
    let warning = check_eligibility(&pod, &target, &context()).unwrap().restart_warning();
    assert_eq!(warning.as_deref(), Some("containers app, log restart because of their resizePolicy"));
}

#[test]
fn json_has_the_stable_code() {
    let reason =
        IneligibleReason::ContainerMissing { container: "app".into(), nearest: None, known: vec!["web".into()] };
    assert_eq!(serde_json::to_value(&reason).unwrap()["code"], reason.code());
    let warning = PodWarning::OlderTemplate;
    assert_eq!(serde_json::to_value(&warning).unwrap()["code"], warning.code());
}

#[test]
fn server_messages_are_preserved() {
    let words = || "exceeded quota: q".to_owned();
    assert_snapshot!(IneligibleReason::LimitRange { words: words() }, @"a LimitRange forbids it: exceeded quota: q");
    assert_snapshot!(IneligibleReason::ResourceQuota { words: words() }, @"a ResourceQuota forbids it: exceeded quota: q");
    assert_snapshot!(IneligibleReason::NodeCapacity { words: words() }, @"it does not fit its node: exceeded quota: q");
    assert_snapshot!(IneligibleReason::ServerRejected { words: words() }, @"the API server refuses the resize: exceeded quota: q");
}

proptest! {
    /// Every eligible resize passes the API server's validation.
    #[test]
    fn eligible_targets_pass_server_validation(a in any_resources(), b in any_resources(), want in any_resources(), minor in 33u32..38) {
        let mut pod = pod(&[]);
        for (name, block) in [("app", a), ("log", b)] {
            if block.request_above_limit().is_some() {
                return Ok(());
            }
            pod.containers.insert(name, container(block.with_implied_requests()));
        }
        pod.qos = qos_class(pod.containers.values().map(|container| &container.desired));
        let target = ContainerResources::from([("app".to_owned(), want)]);
        let Ok(eligible) = check_eligibility(&pod, &target, &EligibilityContext { server_minor: minor, ..context() }) else { return Ok(()) };

        prop_assert_eq!(eligible.at_target, eligible.changes.is_empty());
        let mut after = pod.clone();
        for (name, changes) in &*eligible.changes {
            prop_assert!(!changes.is_empty());
            let view = after.containers.get_mut(name.as_str()).unwrap();
            view.desired = view.desired.overlaid(changes).with_implied_requests();
            prop_assert!(view.desired.request_above_limit().is_none());
        }
        prop_assert_eq!(qos_class(after.containers.values().map(|container| &container.desired)), pod.qos);
        let again = check_eligibility(&after, &target, &EligibilityContext { server_minor: minor, ..context() }).unwrap();
        prop_assert!(again.at_target, "the resized pod still needs changes: {:?}", again.changes);
    }
}
