//! Heap checks against the limit that a container started with.

use insta::assert_snapshot;
use serde_json::json;

use super::*;
use crate::core::preflight::hazards::Readings;
use crate::core::preflight::runtime::heap_warnings;
use crate::core::testing::{self, containers};

/// Whether the resize restarts the container.
const RESTARTS: bool = true;
const NO_RESTART: bool = false;

/// The errors and warnings for a pod that has a limit of 1Gi and started at 12:00.
fn messages(java_options: &str, template: &str, target: &str, resized_at: Option<&str>, restarts: bool) -> String {
    let mut pod = testing::pod(&[("app", "limits.memory=1Gi,requests.memory=64Mi")]);
    pod.containers.get_mut("app").unwrap().restarts_on.memory = restarts;
    let workload =
        WorkloadView { template_hash: pod.template_hash.as_deref().map(str::to_owned), ..testing::workload(template) };
    let spec = testing::run_spec(&workload.reference, &containers(&[("app", target)]));
    let pods = [pod];
    let mut preflight = testing::preflight_report(workload, &pods, &spec);
    let resize = resized_at.map(|time| json!({"manager": "vpa", "subresource": "resize", "time": time}));
    let manifest = json!({
        "metadata": {"managedFields": [{"manager": "kubelet", "subresource": "status", "time": "2026-12-01T23:00:00Z"}, resize]},
        "spec": {"containers": [{
            "name": "app",
            "env": [{"name": "JAVA_TOOL_OPTIONS", "value": java_options}],
            "resources": {"limits": {"memory": "1Gi"}},
        }]},
        "status": {"containerStatuses": [
            {"name": "app", "restartCount": 0, "state": {"running": {"startedAt": "2026-12-01T12:00:00Z"}}},
        ]},
    });
    let groups = pod_groups(&preflight.plan, &pods);
    let heaps = groups
        .iter()
        .flat_map(|group| detect_heaps(group, &manifest, &ConfigMaps::new(), &preflight.workload, &[]))
        .collect::<Vec<_>>();
    let readings = Readings { heaps: heaps.clone(), ..Readings::default() };
    preflight.find_hazards(&spec, &[&pods[0]], &readings);
    let errors = preflight.hazard_error(&spec).into_iter().map(|error| format!("refused: {error}"));
    errors.chain(heap_warnings(&heaps)).collect::<Vec<_>>().join("\n")
}

/// A refusal needs a setting that is known to be in effect.
#[rstest::rstest]
#[case::start_script(json!({"JAVA_OPTS": "-Xmx2g"}), 0, "may grow to 2Gi (-Xmx in JAVA_OPTS)")]
#[case::redis(json!({"REDIS_ARGS": "--maxmemory 2gb"}), 0, "may grow to 2Gi (--maxmemory in REDIS_ARGS)")]
#[case::dotnet(json!({"DOTNET_GCHeapHardLimit": "80000000"}), 0, ".NET, which may grow to 2Gi (GCHeapHardLimit)")]
#[case::both(json!({"JAVA_TOOL_OPTIONS": "-Xmx1g", "JAVA_OPTS": "-Xmx2g"}), 1, "2Gi (-Xmx in JAVA_OPTS)")]
fn a_setting_that_may_not_apply_is_a_warning(#[case] variables: Value, #[case] errors: usize, #[case] want: &str) {
    let env = variables.as_object().unwrap().iter().map(|(name, value)| json!({"name": name, "value": value}));
    let heaps = container_heaps(&json!({"env": env.collect::<Vec<_>>()}), &ConfigMaps::new(), None);
    let check = |heap| HeapCheck {
        container: "app".into(),
        pods: 1,
        before: None,
        after: 768 << 20,
        restarts: false,
        was_killed: false,
        heap,
    };
    let checks = heaps.into_iter().map(check).collect::<Vec<_>>();
    assert_eq!(checks.iter().filter(|check| check.is_refused(&checks)).count(), errors);
    assert!(heap_warnings(&checks).concat().contains(want), "{checks:?}");
}

#[rstest::rstest]
#[case::option_of_a_tool("CLI_JAVA_OPTS", true)]
#[case::option_of_the_runtime("JAVA_TOOL_OPTIONS", false)]
fn only_a_certain_heap_rules_out_one_from_a_secret(#[case] name: &str, #[case] is_unknown: bool) {
    let container = json!({"env": [{"name": name, "value": "-Xmx64m"}], "envFrom": [{"secretRef": {"name": "app"}}]});
    let heaps = container_heaps(&container, &ConfigMaps::new(), None);
    assert_eq!(heaps.iter().any(|heap| heap.setting == "envFrom"), is_unknown, "{heaps:?}");
}

const PERCENTAGE_OPTION: &str = "-XX:MaxRAMPercentage=50";

#[test]
fn a_size_is_compared_with_the_new_limit() {
    let resize_to = |target: &str| messages("-Xmx512m", "limits.memory=1Gi", target, None, NO_RESTART);
    assert_snapshot!(resize_to("limits.memory=500Mi"), @"refused: deployment/api: container app would have limits.memory 500Mi, but the heap of the JVM may grow to 512Mi (-Xmx in JAVA_TOOL_OPTIONS)");
    // An increase that is still too small.
    assert_snapshot!(messages("-Xmx4g", "limits.memory=1Gi", "limits.memory=2Gi", None, NO_RESTART), @"container app: limits.memory 2Gi is below the heap of the JVM, which may grow to 4Gi (-Xmx in JAVA_TOOL_OPTIONS): with less than 5Gi it may be OOM-killed");
    assert_snapshot!(resize_to("limits.memory=512Mi"), @"container app: limits.memory 512Mi leaves little headroom above the heap of the JVM, which may grow to 512Mi (-Xmx in JAVA_TOOL_OPTIONS): with less than 640Mi it may be OOM-killed");
    assert_snapshot!(resize_to("limits.memory=640Mi"), @"");
    assert_snapshot!(resize_to("limits.memory=2Gi"), @"container app: the JVM will not use the higher limit: the heap stays at 512Mi (-Xmx in JAVA_TOOL_OPTIONS); to let it grow, first adopt the limit, and then deploy -Xmx1024m in JAVA_TOOL_OPTIONS");
    assert_snapshot!(resize_to("requests.memory=128Mi"), @"");
}

#[test]
fn a_percentage_uses_the_limit_at_startup() {
    let first_message = |resized_at, restarts| {
        let all = messages(PERCENTAGE_OPTION, "limits.memory=2Gi", "limits.memory=600Mi", resized_at, restarts);
        all.lines().next().unwrap_or_default().to_owned()
    };
    // Never resized, or started after the resize: half of 1Gi.
    assert_snapshot!(first_message(None, NO_RESTART), @"container app: limits.memory 600Mi leaves little headroom above the heap of the JVM, which may grow to 512Mi (-XX:MaxRAMPercentage in JAVA_TOOL_OPTIONS): with less than 640Mi it may be OOM-killed");
    assert_snapshot!(first_message(Some("2026-12-01T11:00:00Z"), NO_RESTART), @"container app: limits.memory 600Mi leaves little headroom above the heap of the JVM, which may grow to 512Mi (-XX:MaxRAMPercentage in JAVA_TOOL_OPTIONS): with less than 640Mi it may be OOM-killed");
    // Resized after it started: half of the template's limit.
    assert_snapshot!(first_message(Some("2026-12-01T13:00:00Z"), NO_RESTART), @"refused: deployment/api: container app would have limits.memory 600Mi, but the heap of the JVM may grow to 1Gi (-XX:MaxRAMPercentage in JAVA_TOOL_OPTIONS)");
    // Restarted by the resize: half of the new limit.
    assert_snapshot!(first_message(None, RESTARTS), @"");
    assert_snapshot!(messages(PERCENTAGE_OPTION, "limits.memory=1Gi", "limits.memory=2Gi", None, RESTARTS), @"");
}

#[test]
fn a_heap_that_shrinks_at_the_next_start_is_reported() {
    let lowered = |restarts| messages(PERCENTAGE_OPTION, "limits.memory=1Gi", "limits.memory=768Mi", None, restarts);
    assert_snapshot!(lowered(NO_RESTART), @"container app: the heap of the JVM (-XX:MaxRAMPercentage in JAVA_TOOL_OPTIONS) will shrink at the next container start, which this run does not test under load; set a fixed heap size to keep it");
    assert_snapshot!(lowered(RESTARTS), @"");
}

#[test]
fn an_unknown_startup_limit_is_reported() {
    let resized_at = Some("2026-12-01T13:00:00Z");
    assert_snapshot!(messages(PERCENTAGE_OPTION, "", "limits.memory=600Mi", resized_at, NO_RESTART), @"container app: -XX:MaxRAMPercentage in JAVA_TOOL_OPTIONS depends on a value at container start that kapr cannot see: it is unknown whether the heap of the JVM fits limits.memory 600Mi");
}

#[test]
fn pods_with_the_same_settings_form_one_group() {
    let workload = testing::workload("");
    let spec = testing::run_spec(&workload.reference, &containers(&[("app", "limits.memory=2Gi")]));
    let pod = |uid: &str, generation| PodView {
        uid: PodUid::new(uid),
        generation,
        ..testing::pod(&[("app", "limits.memory=1Gi,requests.memory=64Mi")])
    };
    let pods = [pod("a", 1), pod("b", 1), pod("resized", 2)];
    let preflight = testing::preflight_report(workload, &pods, &spec);
    assert_eq!(pod_groups(&preflight.plan, &pods).iter().map(|group| group.pods).collect::<Vec<_>>(), [2, 1]);
}
