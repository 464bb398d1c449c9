//! The sandbox cluster of a scenario, and its manifests and initial conditions.

use std::time::Duration;

use kapr::core::model::workload::WorkloadKind;
use kapr::sandbox::{Behavior, Lifecycle, NodeConfig, PROMETHEUS_SERVICE, Sandbox, SandboxConfig, Version};
use serde_json::{Value, json};

use crate::command_line::parse_change;
use crate::scenario::{Action, INITIAL_RESOURCES, PodFault, Scenario};

pub const NAMESPACE: &str = "shop";
pub const STRATEGIC_MERGE: &str = "application/strategic-merge-patch+json";
/// In millicores.
pub const CPU_FLOOR: i64 = 50;
/// The wall-clock time at which every scenario starts.
pub const START: &str = "2026-12-01T08:00:00Z";

/// A cluster with nodes and no workloads.
pub async fn start_cluster(scenario: &Scenario) -> Sandbox {
    let nodes =
        (1..=scenario.nodes).map(|n| NodeConfig::new(&format!("node-{n}"), &format!("{}m", scenario.node_cpu), "64Gi"));
    let config = sandbox_config(scenario.seed, scenario.minor, nodes.collect());
    Sandbox::start(SandboxConfig { behavior: default_behavior(scenario), ..config }).await
}

pub fn sandbox_config(seed: u64, minor: u32, nodes: Vec<NodeConfig>) -> SandboxConfig {
    let version = match minor {
        34 => Version::V1_34,
        37 => Version::V1_37,
        _ => Version::V1_38,
    };
    let lifecycle = if minor == 38 { Lifecycle::Controllers } else { Lifecycle::Absent };
    SandboxConfig { version, lifecycle, nodes, behavior: Behavior::default(), seed, start_time: START.parse().ok() }
}

/// A sandbox with one node, the Service of its Prometheus, and an empty `NAMESPACE`.
pub async fn monitored_sandbox(cpu: &str, memory: &str) -> Sandbox {
    monitored_nodes(vec![NodeConfig::new("node-1", cpu, memory)]).await
}

pub async fn monitored_nodes(nodes: Vec<NodeConfig>) -> Sandbox {
    let sandbox = Sandbox::start(sandbox_config(1, 37, nodes)).await;
    sandbox.apply_yaml(PROMETHEUS_SERVICE).await.unwrap();
    sandbox.apply(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})).await.unwrap();
    sandbox
}

/// Creates the objects, waits for the workload's pods, and then applies the pod faults.
pub async fn deploy(sandbox: &Sandbox, scenario: &Scenario) {
    sandbox.apply_yaml(&manifests(scenario)).await.unwrap();
    let all_ready = |view: &kapr::sandbox::ClusterSnapshot| view.ready_pods(NAMESPACE, "web") == scenario.replicas;
    // Pods that do not fit stay Pending.
    let _ = sandbox.wait_until(Duration::from_mins(3), all_ready).await;
    if scenario.template_has_values {
        resize_to_initial(sandbox, scenario).await;
    }
    for timed in &scenario.actions {
        match timed.action {
            Action::StartupMemory(needed) => {
                sandbox.behave(NAMESPACE, "web-", move |pod| pod.startup_memory = Some(needed << 20));
            }
            Action::ImagePullFails => sandbox.behave(NAMESPACE, "web-", |pod| pod.image_pull_fails = true),
            _ => {}
        }
        let Action::PodBehavior(fault) = timed.action else { continue };
        let view = sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        let pods = pods.filter(|name| name.starts_with("web-")).collect::<Vec<_>>();
        // Even seeds affect all pods, odd seeds one.
        let index = usize::try_from(scenario.seed / 2).unwrap() % pods.len().max(1);
        let prefix = if scenario.seed.is_multiple_of(2) { "web-" } else { pods.get(index).copied().unwrap_or("web-") };
        set_pod_fault(sandbox, fault, prefix);
    }
}

/// Resizes the pods back to the initial values, so that only a replacement pod gets the template's new ones.
async fn resize_to_initial(sandbox: &Sandbox, scenario: &Scenario) {
    for pod in sandbox.view().list("pods", NAMESPACE).iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web") {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}/resize", pod["metadata"]["name"].as_str().unwrap());
        let body = json!({"spec": {"containers": [{"name": "app", "resources": initial_resources()}]}});
        let _ = sandbox.request("PATCH", &path, STRATEGIC_MERGE, body.to_string().into()).await;
    }
    let is_restored = |view: &kapr::sandbox::ClusterSnapshot| {
        let pods = view.list("pods", NAMESPACE);
        let all_ready = view.ready_pods(NAMESPACE, "web") == scenario.replicas;
        let owned = pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == "web");
        owned
            .map(|pod| (&pod["spec"]["containers"][0], &pod["status"]["containerStatuses"][0]))
            .all(|(spec, status)| all_ready && spec["resources"] == status["resources"])
    };
    // Times out if a node lacks capacity.
    let _ = sandbox.wait_until(Duration::from_secs(20), is_restored).await;
}

pub fn initial_resources() -> Value {
    let mut block = json!({});
    for (section, resource, value) in INITIAL_RESOURCES {
        block[section][resource] = value.into();
    }
    block
}

/// The behavior of all pods, from their creation.
fn default_behavior(scenario: &Scenario) -> Behavior {
    let mut config = Behavior::default();
    for timed in &scenario.actions {
        match timed.action {
            Action::CpuFloor if timed.at.is_none() => config.cpu_floor = Some(CPU_FLOOR),
            Action::MemoryUsage(mebibytes) => config.memory_usage = mebibytes << 20,
            Action::PodBehavior(PodFault::SlowToBeReady(seconds)) => config.ready_delay = Duration::from_secs(seconds),
            Action::PodBehavior(PodFault::SlowRestart(seconds)) => config.restart_delay = Duration::from_secs(seconds),
            _ => {}
        }
    }
    config
}

/// Applies a fault to the pods with this name prefix.
fn set_pod_fault(sandbox: &Sandbox, fault: PodFault, prefix: &str) {
    sandbox.behave(NAMESPACE, prefix, move |config| match fault {
        PodFault::SlowKubelet(seconds) => config.resize_delay = Duration::from_secs(seconds),
        PodFault::IgnoresResize => config.ignores_updates = true,
        PodFault::NeverActuates => config.never_actuates = true,
        PodFault::CrashesAfterResize => config.crash_after_resize = Some(Duration::from_secs(1)),
        PodFault::UnreadyAfterResize => config.unready_after_resize = true,
        PodFault::Diverges => config.diverges = true,
        // `default_behavior` applies these to all pods.
        PodFault::SlowToBeReady(_) | PodFault::SlowRestart(_) => {}
    });
}

pub fn workload_path(scenario: &Scenario) -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/{}s/web", scenario.kind.singular())
}

pub fn workload_manifest(scenario: &Scenario) -> Value {
    let mut container = json!({"name": "app", "image": "x", "resources": initial_resources()});
    if scenario.template_has_values {
        let (_, desired) = parse_change(scenario.change);
        for (section, values) in desired.as_object().unwrap() {
            for (resource, value) in values.as_object().unwrap() {
                container["resources"][section][resource] = value.clone();
            }
        }
    }
    for timed in &scenario.actions {
        match timed.action {
            Action::RestartOnResize(resource) => {
                container["resizePolicy"] = json!([{"resourceName": resource, "restartPolicy": "RestartContainer"}]);
            }
            Action::ImpliedMemoryRequest => {
                drop(container["resources"]["requests"].as_object_mut().unwrap().remove("memory"));
            }
            _ => {}
        }
    }
    let mut spec = json!({
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
        },
    });
    if scenario.high_priority {
        spec["template"]["spec"]["priorityClassName"] = "high".into();
    }
    if scenario.kind != WorkloadKind::DaemonSet {
        spec["replicas"] = scenario.replicas.into();
    }
    let metadata = json!({"name": "web", "namespace": NAMESPACE});
    json!({"apiVersion": "apps/v1", "kind": scenario.kind.name(), "metadata": metadata, "spec": spec})
}

fn manifests(scenario: &Scenario) -> String {
    let text = format!(
        "{{apiVersion: v1, kind: Namespace, metadata: {{name: {NAMESPACE}}}}}
---
{{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {{name: high}}, value: 1000}}
---
{}
",
        workload_manifest(scenario)
    );
    text + &scenario.actions.iter().filter_map(|timed| extra_manifest(scenario, timed.action)).collect::<String>()
}

/// The manifests of the other objects in the namespace.
fn extra_manifest(scenario: &Scenario, action: Action) -> Option<String> {
    match action {
        Action::Budget { max_unavailable } => {
            // A DaemonSet has no scale subresource, which `maxUnavailable` requires.
            let allows = if scenario.kind == WorkloadKind::DaemonSet {
                format!("minAvailable: {}", scenario.replicas.saturating_sub(max_unavailable))
            } else {
                format!("maxUnavailable: {max_unavailable}")
            };
            Some(format!(
                "---
{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: web, namespace: {NAMESPACE}}}, spec: \
                 {{{allows}, selector: {{matchLabels: {{app: web}}}}}}}}
"
            ))
        }
        Action::OtherWorkload { replicas, cpu } => Some(format!(
            "---
{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: other, namespace: {NAMESPACE}}}, spec: {{replicas: \
             {replicas}, selector: {{matchLabels: {{app: other}}}}, template: {{metadata: {{labels: {{app: other}}}}, \
             spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: app, image: x, resources: {{requests: \
             {{cpu: {cpu}m}}}}}}]}}}}}}}}
"
        )),
        _ => None,
    }
}
