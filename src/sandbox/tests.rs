//! Tests of the sandbox through its API: workloads, resizes, preemption, invalid requests and injected faults.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::{Value, json};

use super::*;

const MINUTE: Duration = Duration::from_mins(1);

fn deployment(replicas: usize) -> String {
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers:
      - name: app
        image: example.test/web:1
        resources: {{requests: {{cpu: 100m, memory: 64Mi}}, limits: {{memory: 128Mi}}}}
"
    )
}

async fn start_with_web(replicas: usize, config: SandboxConfig) -> Sandbox {
    let sandbox = Sandbox::start(config).await;
    sandbox.apply_yaml(&deployment(replicas)).await.expect("the Deployment is created");
    sandbox.wait_until(MINUTE, |v| v.ready_pods("default", "web-") == replicas).await.expect("pods become ready");
    sandbox
}

fn cpu_patch(to: &str) -> Patch<Value> {
    Patch::Strategic(json!({"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": to}}}]}}))
}

async fn first_pod(sandbox: &Sandbox) -> (Api<Pod>, Pod) {
    let pods: Api<Pod> = Api::default_namespaced(sandbox.client());
    let list = pods.list(&ListParams::default().labels("app=web")).await.expect("a list");
    let pod = list.items.into_iter().next().expect("a pod");
    (pods, pod)
}

fn status<'a>(view: &'a ClusterSnapshot, name: &str) -> &'a Value {
    &view.get("pods", "default", name).expect("the pod is there")["status"]
}

#[tokio::test(start_paused = true)]
async fn a_deployment_becomes_ready_and_an_image_update_replaces_its_pods() {
    let sandbox = start_with_web(3, SandboxConfig::default()).await;
    let view = sandbox.view();
    let web = view.get("deployments", "default", "web").expect("the deployment");
    assert_eq!(web["status"]["readyReplicas"], 3);
    let changed = deployment(3).replace("web:1", "web:2");
    sandbox.apply_yaml(&changed).await.expect("the update is accepted");
    let rolled = |view: &ClusterSnapshot| {
        let pods = view.list("pods", "default");
        pods.len() == 3
            && view.ready_pods("default", "web-") == 3
            && pods.iter().all(|p| p["spec"]["containers"][0]["image"] == "example.test/web:2")
    };
    sandbox.wait_until(MINUTE, rolled).await.expect("every pod is replaced");
}

#[tokio::test(start_paused = true)]
async fn deleted_pods_are_replaced_and_scaling_works() {
    let sandbox = start_with_web(2, SandboxConfig::default()).await;
    let (pods, pod) = first_pod(&sandbox).await;
    let name = pod.metadata.name.expect("a name");
    pods.delete(&name, &kube::api::DeleteParams::default()).await.expect("a deletion");
    let replaced =
        |v: &ClusterSnapshot| v.ready_pods("default", "web-") == 2 && v.get("pods", "default", &name).is_none();
    sandbox.wait_until(MINUTE, replaced).await.expect("a new pod");
    let deployments: Api<k8s_openapi::api::apps::v1::Deployment> = Api::default_namespaced(sandbox.client());
    let scale = Patch::Merge(json!({"spec": {"replicas": 5}}));
    deployments.patch_scale("web", &PatchParams::default(), &scale).await.expect("a scale");
    sandbox.wait_until(MINUTE, |v| v.ready_pods("default", "web-") == 5).await.expect("five pods");
}

#[tokio::test(start_paused = true)]
async fn a_resize_shows_the_old_resources_under_the_new_generation_first() {
    let sandbox = start_with_web(1, SandboxConfig::default()).await;
    let (pods, pod) = first_pod(&sandbox).await;
    let name = pod.metadata.name.expect("a name");
    let response = pods.patch_resize(&name, &PatchParams::default(), &cpu_patch("200m")).await.expect("a resize");
    assert_eq!(response.metadata.generation, Some(2));
    let observed_generation = |v: &ClusterSnapshot| status(v, &name)["observedGeneration"] == 2;
    let view = sandbox.wait_until(MINUTE, observed_generation).await.expect("the kubelet sees it");
    let early = status(&view, &name);
    assert_eq!(early["conditions"][0]["type"], "PodResizeInProgress");
    assert_eq!(early["containerStatuses"][0]["resources"]["requests"]["cpu"], "100m");
    assert_eq!(early["containerStatuses"][0]["allocatedResources"]["cpu"], "200m");
    let done = |v: &ClusterSnapshot| status(v, &name)["containerStatuses"][0]["resources"]["requests"]["cpu"] == "200m";
    let view = sandbox.wait_until(MINUTE, done).await.expect("the resize is applied");
    assert_eq!(status(&view, &name)["conditions"][0]["type"], "PodReadyToStartContainers");
}

#[tokio::test(start_paused = true)]
async fn a_deferred_resize_proceeds_when_another_pod_shrinks() {
    let nodes = vec![NodeConfig::new("only", "350m", "64Gi")];
    let sandbox = start_with_web(2, SandboxConfig { nodes, ..SandboxConfig::default() }).await;
    let pods: Api<Pod> = Api::default_namespaced(sandbox.client());
    let names: Vec<String> = pods
        .list(&ListParams::default())
        .await
        .expect("a list")
        .items
        .into_iter()
        .filter_map(|p| p.metadata.name)
        .collect();
    pods.patch_resize(&names[0], &PatchParams::default(), &cpu_patch("300m")).await.expect("a resize");
    let deferred = |v: &ClusterSnapshot| status(v, &names[0])["conditions"][0]["reason"] == "Deferred";
    let view = sandbox.wait_until(MINUTE, deferred).await.expect("it waits");
    assert_eq!(
        status(&view, &names[0])["conditions"][0]["message"],
        "Node didn't have enough resource: cpu, requested: 300, used: 100, capacity: 350"
    );
    pods.patch_resize(&names[1], &PatchParams::default(), &cpu_patch("50m")).await.expect("a resize");
    let done =
        |v: &ClusterSnapshot| status(v, &names[0])["containerStatuses"][0]["resources"]["requests"]["cpu"] == "300m";
    sandbox.wait_until(MINUTE, done).await.expect("it proceeds");
}

#[tokio::test(start_paused = true)]
async fn a_crash_after_a_resize_recovers_on_rollback() {
    let sandbox = start_with_web(1, SandboxConfig::default()).await;
    sandbox.behave("default", "web-", |b| b.crash_after_resize = Some(Duration::from_secs(5)));
    let (pods, pod) = first_pod(&sandbox).await;
    let name = pod.metadata.name.expect("a name");
    pods.patch_resize(&name, &PatchParams::default(), &cpu_patch("200m")).await.expect("a resize");
    let looping = |v: &ClusterSnapshot| {
        status(v, &name)["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff"
    };
    sandbox.wait_until(MINUTE, looping).await.expect("it crashes twice");
    pods.patch_resize(&name, &PatchParams::default(), &cpu_patch("100m")).await.expect("a resize");
    sandbox.wait_until(MINUTE, |v| v.ready_pods("default", "web-") == 1).await.expect("it is healthy again");
}

#[tokio::test(start_paused = true)]
async fn injected_errors_and_drops_reach_the_client_and_are_logged() {
    let sandbox = start_with_web(1, SandboxConfig::default()).await;
    sandbox.clear_requests();
    sandbox.intercept(Some(Arc::new(|phase, request| match (phase, request.method.as_str()) {
        (Phase::Before, "PATCH") => Fault::Error(StatusError::new(503, "ServiceUnavailable", "later")),
        (Phase::After(_), "GET") => Fault::Drop,
        _ => Fault::None,
    })));
    let pods: Api<Pod> = Api::default_namespaced(sandbox.client());
    let rejected = pods.patch_resize("x", &PatchParams::default(), &cpu_patch("200m")).await;
    assert!(matches!(rejected, Err(kube::Error::Api(s)) if s.code == 503));
    assert!(matches!(pods.get("x").await, Err(kube::Error::Service(_))));
    let methods: Vec<String> = sandbox.requests().into_iter().map(|r| r.method).collect();
    assert_eq!(methods, ["PATCH", "GET"]);
}

#[rstest::rstest]
#[case::array("POST", "pods", "json", "[]", 400)]
#[case::string("POST", "configmaps", "json", r#""text""#, 400)]
#[case::yaml_scalar("POST", "configmaps", "yaml", "text", 400)]
#[case::spec("POST", "pods", "json", r#"{"metadata": {"name": "a"}, "spec": 1}"#, 400)]
#[case::container("POST", "pods", "json", r#"{"metadata": {"name": "a"}, "spec": {"containers": ["app"]}}"#, 400)]
#[case::update("PUT", "serviceaccounts/default", "json", "1", 400)]
#[case::apply("PATCH", "serviceaccounts/default?fieldManager=a", "apply-patch+yaml", "[]", 400)]
#[case::apply_of_a_new_object("PATCH", "configmaps/a?fieldManager=a", "apply-patch+yaml", "[]", 400)]
#[case::strategic_patch("PATCH", "serviceaccounts/default", "strategic-merge-patch+json", "[]", 400)]
#[case::patched_object("PATCH", "serviceaccounts/default", "merge-patch+json", r#"{"metadata": 1}"#, 422)]
#[tokio::test(start_paused = true)]
async fn a_non_object_is_rejected_where_an_object_is_required(
    #[case] method: &str,
    #[case] path: &str,
    #[case] format: &str,
    #[case] body: &'static str,
    #[case] code: u16,
) {
    let sandbox = Sandbox::start(SandboxConfig::default()).await;
    let (path, content_type) = (format!("/api/v1/namespaces/default/{path}"), format!("application/{format}"));
    let response = sandbox.request(method, &path, &content_type, body.into()).await;
    assert_eq!(response.map_err(|error| error.code), Err(code));
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_the_same_uids() {
    let uids = |view: ClusterSnapshot| -> Vec<Value> {
        view.list("pods", "default").iter().map(|p| p["metadata"]["uid"].clone()).collect()
    };
    let first = uids(start_with_web(3, SandboxConfig::default()).await.view());
    let second = uids(start_with_web(3, SandboxConfig::default()).await.view());
    assert_eq!((first.len(), &first), (3, &second));
}

/// No controller may scan all pods for each pod, and generated name collisions must not lose pods.
#[tokio::test(start_paused = true)]
async fn thousands_of_pods_start_without_quadratic_cost() {
    let nodes = vec![NodeConfig::new("big", "2k", "2Ti")];
    let sandbox = start_with_web(0, SandboxConfig { nodes, ..SandboxConfig::default() }).await;
    let wall_start = std::time::Instant::now();
    sandbox.apply_yaml(&deployment(2_000)).await.expect("the Deployment is created");
    let scale_up = async {
        let deployments: Api<k8s_openapi::api::apps::v1::Deployment> = Api::default_namespaced(sandbox.client());
        loop {
            let web = deployments.get("web").await.expect("the deployment");
            if web.status.and_then(|s| s.ready_replicas) == Some(2_000) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(MINUTE, scale_up).await.expect("every pod becomes ready");
    let startup_time = wall_start.elapsed();
    let (pods, pod) = first_pod(&sandbox).await;
    let list_time = wall_start.elapsed().saturating_sub(startup_time);
    let name = pod.metadata.name.expect("a name");
    pods.patch_resize(&name, &PatchParams::default(), &cpu_patch("150m")).await.expect("a resize");
    // The bound is generous for busy machines. Quadratic behavior would take many minutes.
    assert!(startup_time < 2 * MINUTE && list_time < MINUTE, "{startup_time:?}, {list_time:?}");
}

/// A bare pod with this CPU request and priority class.
fn bare_pod(name: &str, cpu: &str, class: &str) -> String {
    format!(
        "
---
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{of: {name}}}}}
spec:
  priorityClassName: {class}
  terminationGracePeriodSeconds: 1
  containers: [{{name: app, image: x, resources: {{requests: {{cpu: {cpu}, memory: 16Mi}}}}}}]"
    )
}

const NO_PDB: &str = "";

const CLASSES: &str = "
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000000
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: non-preempting}
value: 1000000
preemptionPolicy: Never
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: low}
value: 1";

/// Resizes the pod `a-first`, whose priority class is `class`, from 200m to 900m on a 2-CPU node. `others` are the
/// name, CPU request and priority class of the node's other pods, and `pdb` is a manifest or [`NO_PDB`]. Returns the
/// names of the remaining pods and the resize's pending reason.
async fn resize_with_preemption(
    version: Version,
    class: &str,
    others: &[(&str, &str, &str)],
    pdb: &str,
) -> (Vec<String>, Value) {
    let nodes = vec![NodeConfig::new("only", "2", "64Gi")];
    let sandbox = Sandbox::start(SandboxConfig { version, nodes, ..SandboxConfig::default() }).await;
    let pods = others.iter().map(|(name, cpu, class)| bare_pod(name, cpu, class)).collect::<String>();
    let all = format!("{CLASSES}{}{pods}{pdb}", bare_pod("a-first", "200m", class));
    sandbox.apply_yaml(&all).await.expect("the pods are created");
    sandbox.wait_until(MINUTE, |v| v.ready_pods("default", "") == others.len() + 1).await.expect("all run");
    let pods: Api<Pod> = Api::default_namespaced(sandbox.client());
    pods.patch_resize("a-first", &PatchParams::default(), &cpu_patch("900m")).await.expect("a resize");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let view = sandbox.view();
    let pods = view.list("pods", "default").into_iter();
    let names = pods.filter_map(|p| p["metadata"]["name"].as_str()).map(str::to_owned);
    (names.collect(), status(&view, "a-first")["conditions"][0]["reason"].clone())
}

#[tokio::test(start_paused = true)]
async fn on_1_38_a_resize_preempts_lower_priority_pods() {
    let (v1_38, v1_37) = (Version::V1_38, Version::V1_37);
    let one_low = [("low", "1400m", "low")];
    let preempted = (vec!["a-first".to_owned()], Value::Null);
    let deferred = (vec!["a-first".to_owned(), "low".to_owned()], Value::from("Deferred"));
    assert_eq!(resize_with_preemption(v1_38, "high", &one_low, NO_PDB).await, preempted);
    assert_eq!(resize_with_preemption(v1_37, "high", &one_low, NO_PDB).await, deferred);
    assert_eq!(resize_with_preemption(v1_38, "non-preempting", &one_low, NO_PDB).await, deferred);
    assert_eq!(resize_with_preemption(v1_38, "low", &one_low, NO_PDB).await, deferred, "the priorities are equal");
    // No preemption if the resize would not fit even without the low-priority pod.
    let high_and_low = [("b-high", "1200m", "high"), ("low", "300m", "low")];
    assert_eq!(resize_with_preemption(v1_38, "high", &high_and_low, NO_PDB).await.0.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn preemption_chooses_the_same_victims_as_kube_scheduler() {
    let others = [("b-low", "500m", "low"), ("c-low", "500m", "low"), ("d-low", "500m", "low")];
    let survivors = |names: [&str; 3]| names.map(str::to_owned).to_vec();
    let (names, _) = resize_with_preemption(Version::V1_38, "high", &others, NO_PDB).await;
    assert_eq!(names, survivors(["a-first", "b-low", "c-low"]), "as many as fit are reprieved");
    let pdb = "
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: d}
spec: {minAvailable: 1, selector: {matchLabels: {of: d-low}}}";
    let (names, _) = resize_with_preemption(Version::V1_38, "high", &others, pdb).await;
    assert_eq!(names, survivors(["a-first", "b-low", "d-low"]), "pods covered by a PDB are reprieved first");
    let only_victim = [("b-low", "1700m", "low")];
    let pdb = pdb.replace("d-low", "b-low");
    let (names, _) = resize_with_preemption(Version::V1_38, "high", &only_victim, &pdb).await;
    assert_eq!(names, ["a-first"], "a PDB does not prevent preemption of the only candidate");
}

#[tokio::test(start_paused = true)]
async fn admission_can_mutate_a_resize() {
    let sandbox = start_with_web(1, SandboxConfig::default()).await;
    sandbox.behave("default", "web-", |b| b.cpu_floor = Some(50));
    let (pods, pod) = first_pod(&sandbox).await;
    let name = pod.metadata.name.expect("a name");
    for dry_run in [true, false] {
        let params = PatchParams { dry_run, ..PatchParams::default() };
        let response = pods.patch_resize(&name, &params, &cpu_patch("30m")).await.expect("a resize");
        let requests = response.spec.expect("a spec").containers[0].resources.clone().and_then(|r| r.requests);
        assert_eq!(requests.expect("requests")["cpu"].0, "50m", "dry run: {dry_run}");
    }
    let done = |v: &ClusterSnapshot| status(v, &name)["containerStatuses"][0]["resources"]["requests"]["cpu"] == "50m";
    sandbox.wait_until(MINUTE, done).await.expect("the resize is applied");
}
