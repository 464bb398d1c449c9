//! VPA and KRR recommendations on clusters with a `LimitRange`, an HPA or a sidecar injector, and `persist clear` on a
//! workload that Flux manages.

use rstest::rstest;
use serde_json::{Value, json};

use super::TestNamespace;
use super::Version::{self, V1_37, V1_38};
use super::wait_for;
use super::workloads::{container, deployment, workload};

const AT_ONCE: [&str; 4] = ["--steps=100%", "--pause=0s", "--min-ready=0s", "--yes"];

/// A `VerticalPodAutoscaler` of the Deployment `web`, as `kubectl get -o json` prints it.
fn vpa_json(cpu_by_container: &[(&str, &str)]) -> String {
    let targets = cpu_by_container.iter().map(|(name, cpu)| json!({"containerName": name, "target": {"cpu": cpu}}));
    json!({
        "apiVersion": "autoscaling.k8s.io/v1",
        "kind": "VerticalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {"targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}},
        "status": {"recommendation": {"containerRecommendations": targets.collect::<Vec<_>>()}},
    })
    .to_string()
}

/// A KRR scan that recommends this CPU request, in cores, and a CPU limit of 80m.
fn krr_scan(ns: &TestNamespace, name: &str, request: f64) -> Value {
    json!({
        "object": {"kind": "Deployment", "namespace": ns.namespace, "name": name, "container": "app"},
        "recommended": {"requests": {"cpu": {"value": request}}, "limits": {"cpu": {"value": 0.08}}},
    })
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn recommendations_are_fitted_to_the_limit_range(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "limits");
    let limits = json!([{"type": "Container", "default": {"cpu": "200m"}, "max": {"cpu": "1"}}]);
    ns.apply(&json!({
        "apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "most"}, "spec": {"limits": limits},
    }));
    ns.start(&deployment("web", 2), 2);
    let folder = tempfile::tempdir().unwrap();
    let write_file = |name: &str, text: String| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };

    let report = json!({"scans": [krr_scan(&ns, "api", 0.12), krr_scan(&ns, "web", 0.03)]});
    let planned = ns.kapr(&["plan", "-f", &write_file("krr.json", report.to_string())]).expect(0);
    let skipped = "1 entry: deployment/api (container \"app\": requests.cpu 120m is above";
    assert!(planned.stderr.contains(skipped), "{}", planned.stderr);

    // The pods' defaulted limit (200m) is ten times their request. That ratio is kept, so the LimitRange's maximum of
    // 1 CPU caps the request at 100m.
    let file = write_file("vpa.json", vpa_json(&[("app", "300m")]));
    let output = ns.kapr(&[&["rollout", "-f", &file], &AT_ONCE[..]].concat()).expect(0);
    assert!(output.stderr.contains("app requests.cpu 100m instead of 300m"), "{}", output.stderr);
    ns.assert_all_at("web", "requests.cpu", "100m");
    ns.assert_all_at("web", "limits.cpu", "1");
}

/// The HPA scales on the request, so the recommended request is skipped.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn a_request_that_an_hpa_scales_on_is_skipped(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "scaled");
    ns.start(&deployment("web", 2), 2);
    let target = json!({"type": "Utilization", "averageUtilization": 50});
    ns.apply(&json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "minReplicas": 2, "maxReplicas": 3,
            "metrics": [{"type": "ContainerResource", "containerResource": {"container": "app", "name": "cpu", "target": target}}],
        },
    }));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("vpa.json");
    std::fs::write(&path, vpa_json(&[("app", "60m")])).unwrap();
    let refused = ns.kapr(&["plan", "-f", path.to_str().unwrap()]).expect(7);
    assert!(refused.stderr.contains("scales deployment/web on every value that"), "{}", refused.stderr);
    let planned = ns.kapr(&["plan", "deploy/web", "--set=app=requests.cpu=60m"]).expect(0);
    let reported = "targets 50% of requests.cpu of container \"app\": 10m per pod now, 30m after the resize";
    assert!(planned.stdout.contains(reported), "{}", planned.stdout);
}

/// A policy that injects a sidecar into the namespace's pods, as a service mesh does.
fn injector(ns: &TestNamespace) -> String {
    let name = &ns.namespace;
    format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {{name: {name}}}
spec:
  matchConstraints:
    namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {name}}}}}
    resourceRules: [{{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}}]
  failurePolicy: Fail
  reinvocationPolicy: Never
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        [JSONPatch{{op: "add", path: "/spec/containers/-", value: {{
          "name": dyn("mesh-proxy"), "image": dyn("kapr.test/busybox:1"), "imagePullPolicy": dyn("Never"),
          "command": dyn(["sh", "-c", "exec sleep 100000"]), "resources": dyn({{"requests": {{"cpu": "15m"}}}})}}}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {{name: {name}}}
spec: {{policyName: {name}}}
"#
    )
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_injected_sidecar_is_resized_and_reported(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "mesh");
    ns.try_kubectl(&["apply", "-f", "-"], &injector(&ns)).unwrap();
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "try"}, "spec": {"containers": [container("app")]}});
    wait_for("the injector", || {
        let response = ns.try_kubectl(&["create", "--dry-run=server", "-o=json", "-f", "-"], &pod.to_string()).ok()?;
        response.contains("mesh-proxy").then_some(())
    });
    ns.start(&workload("Deployment", "web", 1, vec![container("app")]), 1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("vpa.json");
    std::fs::write(&file, vpa_json(&[("app", "25m"), ("mesh-proxy", "40m")])).unwrap();
    let output = ns.kapr(&[&["rollout", "-f", file.to_str().unwrap()], &AT_ONCE[..]].concat()).expect(0);
    assert!(output.stderr.contains("mesh-proxy is injected into the pods of deployment/web"), "{}", output.stderr);
    let pods = ns.pods("web");
    assert!(
        pods.iter().all(|pod| pod.has("mesh-proxy", "requests.cpu", "40m") && pod.has("app", "requests.cpu", "25m"))
    );

    let exported = ns.kapr(&["export", "deploy/web", "--format=strategic"]).expect(0);
    assert!(exported.stderr.contains("service mesh sidecars: mesh-proxy"), "{}", exported.stderr);
    assert!(exported.stdout.contains("cpu: 25m") && !exported.stdout.contains("mesh-proxy"), "{}", exported.stdout);
    for kind in ["mutatingadmissionpolicybinding", "mutatingadmissionpolicy"] {
        ns.kubectl(&["delete", kind, &ns.namespace]);
    }
}

/// Flux is simulated by a server-side apply with its field manager.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn persist_clear_warns_about_the_next_flux_sync(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "flux");
    let mut manifest = deployment("web", 1);
    let sync = ["apply", "--server-side", "--force-conflicts", "--field-manager=kustomize-controller", "-f", "-"];
    let image = |manifest: &Value| manifest["spec"]["template"]["spec"]["containers"][0]["image"].clone();
    let cpu = || {
        let spec = ns.get(&["deploy/web"])["spec"]["template"]["spec"].clone();
        spec["containers"][0]["resources"]["requests"]["cpu"].clone()
    };
    ns.try_kubectl(&sync, &manifest.to_string()).unwrap();
    ns.ready_pods("web", 1);
    ns.rollout(
        "web",
        "app=requests.cpu=25m",
        &["--steps=100%", "--pause=0s", "--persist=AdmissionOnNextPodTemplateChange"],
    )
    .expect(0);
    manifest["spec"]["template"]["spec"]["containers"][0]["image"] = json!("kapr.test/busybox:2");
    ns.try_kubectl(&sync, &manifest.to_string()).unwrap();
    assert_eq!((image(&ns.get(&["deploy/web"])), cpu()), (json!("kapr.test/busybox:2"), json!("25m")));

    let cleared = ns.kapr(&["persist", "clear", "deploy/web", "--yes"]).expect(0);
    assert!(
        cleared.stderr.contains("the next Flux sync restores the values in git and replaces all pods"),
        "{}",
        cleared.stderr
    );
    assert!(cleared.stderr.contains("kubectl kapr export deployment/web"), "{}", cleared.stderr);
    // The next sync does what the warning predicted.
    ns.try_kubectl(&sync, &manifest.to_string()).unwrap();
    assert_eq!(cpu(), "20m");
}
