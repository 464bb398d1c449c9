//! `export` and `inject` output against the real kubectl and API server, and a real `VerticalPodAutoscaler` as a
//! source.

use rstest::rstest;
use serde_json::{Value, json};

use super::Version::{self, V1_37, V1_38};
use super::workloads::{container, workload};
use super::{TestNamespace, wait_for};

/// Two containers and a sidecar. The resized container is not the first.
fn web() -> Value {
    let mut manifest = workload("Deployment", "web", 1, vec![container("log"), container("app")]);
    let mut proxy = container("proxy");
    proxy["restartPolicy"] = json!("Always");
    manifest["spec"]["template"]["spec"]["initContainers"] = json!([proxy]);
    manifest
}

/// Asserts that the object has the new values, and that its container order and other values are preserved.
#[track_caller]
fn assert_values(label: &str, object: &str) {
    let object: Value = serde_json::from_str(object).unwrap_or_else(|error| panic!("{label}: {error}: {object}"));
    let spec = &object["spec"]["template"]["spec"];
    let resources_of = |list: &str| {
        let items = spec[list].as_array().unwrap().iter();
        items.map(|item| format!("{} {}", item["name"], item["resources"])).collect::<Vec<_>>().join("; ")
    };
    assert_eq!(
        resources_of("containers"),
        r#""log" {"requests":{"cpu":"20m","memory":"16Mi"}}; "app" {"requests":{"cpu":"25m","memory":"16Mi"}}"#,
        "{label}"
    );
    assert_eq!(resources_of("initContainers"), r#""proxy" {"requests":{"cpu":"20m","memory":"20Mi"}}"#, "{label}");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn kubectl_accepts_every_export_format(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "export");
    ns.start(&web(), 1);
    ns.rollout("web", "app=requests.cpu=25m", &["--steps=100%", "--set=proxy=requests.memory=20Mi"]).expect(0);
    let folder = tempfile::tempdir().unwrap();
    let write_file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let export = |format: &str| ns.kapr(&["export", "deploy/web", "--format", format]).expect(0).stdout;
    let dry_run = ["--dry-run=server", "-o", "json"];

    let file = write_file("strategic", &export("strategic"));
    let patch = ["patch", "deploy/web", "--patch-file", &file];
    assert_values("strategic", &ns.kubectl(&[&patch[..], &dry_run].concat()));
    let file = write_file("json6902", &export("json6902"));
    let patch = ["patch", "deploy/web", "--type", "json", "--patch-file", &file];
    assert_values("json6902", &ns.kubectl(&[&patch[..], &dry_run].concat()));
    let file = write_file("ssa", &export("ssa"));
    let apply = ["apply", "--server-side", "--force-conflicts", "-f", &file];
    assert_values("ssa", &ns.kubectl(&[&apply[..], &dry_run].concat()));

    write_file("all/web.json", &web().to_string());
    write_file("all/kapr/kustomization.yaml", &export("kustomize"));
    write_file("all/kustomization.yaml", "resources: [web.json]\ncomponents: [kapr]\n");
    let built = ns.kubectl(&["kustomize", folder.path().join("all").to_str().unwrap()]);
    assert_values("kustomize", &ns.try_kubectl(&[&["apply", "-f", "-"], &dry_run[..]].concat(), &built).unwrap());

    let file = write_file("web.json", &web().to_string());
    let values = ["--set=app=requests.cpu=25m", "--set=proxy=requests.memory=20Mi"];
    let injected = ns.kapr(&[&["inject", "deploy/web", "-f", &file], &values[..]].concat()).expect(0).stdout;
    assert_values("inject", &ns.try_kubectl(&[&["apply", "-f", "-"], &dry_run[..]].concat(), &injected).unwrap());
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_printed_ssa_command_never_removes_a_value(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "export-ssa");
    let histories: [(&str, &[&str], &str); 4] = [
        ("created", &["create"], "apply"),
        ("server", &["apply --server-side"], "apply"),
        ("client", &["apply"], "patch"),
        ("mixed", &["create", "apply"], "patch"),
    ];
    for (name, history, verb) in histories {
        let mut manifest = workload("Deployment", name, 0, vec![container("app")]);
        for (step, command) in history.iter().enumerate() {
            // The last command owns the CPU limit.
            let limit = (step + 3 - history.len()).to_string();
            manifest["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] = json!({"cpu": limit});
            let args = command.split(' ').chain(["-f", "-"]).collect::<Vec<_>>();
            ns.try_kubectl(&args, &manifest.to_string()).unwrap();
        }
        let (target, file) = (format!("deploy/{name}"), tempfile::NamedTempFile::new().unwrap());
        for values in ["requests.memory=20Mi,limits.memory=40Mi", "requests.cpu=25m"] {
            let exported =
                ns.kapr(&["export", &target, "--format=ssa", &format!("--set=app={values}")]).expect(0).stdout;
            std::fs::write(&file, &exported).unwrap();
            let command = exported.lines().find_map(|line| line.strip_prefix("# kubectl ")).unwrap();
            assert!(command.starts_with(verb), "{name}: {command}");
            let command = command.replace("FILE", file.path().to_str().unwrap());
            for _ in 0..2 {
                ns.kubectl(&command.split(' ').collect::<Vec<_>>());
            }
        }
        let resources = ns.kubectl(&["get", &target, "-o", "jsonpath={.spec.template.spec.containers[0].resources}"]);
        let want = r#"{"limits":{"cpu":"2","memory":"40Mi"},"requests":{"cpu":"25m","memory":"20Mi"}}"#;
        assert_eq!(resources.trim(), want, "{name}");
    }
}

/// Writes the VPA's status as its recommender would.
fn recommend(ns: &TestNamespace, cpu: &str) {
    let status =
        json!({"recommendation": {"containerRecommendations": [{"containerName": "app", "target": {"cpu": cpu}}]}});
    let patch = json!({"status": status}).to_string();
    ns.kubectl(&["patch", "verticalpodautoscaler/web", "--subresource=status", "--type=merge", "--patch", &patch]);
}

fn autoscaler() -> Value {
    json!({
        "apiVersion": "autoscaling.k8s.io/v1",
        "kind": "VerticalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {
            "targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "updatePolicy": {"updateMode": "Off"},
        },
    })
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn follow_starts_a_new_run_when_the_vpa_recommendation_changes(#[values(V1_37)] version: Version) {
    let ns = TestNamespace::open(version, "vpa");
    ns.start(&workload("Deployment", "web", 2, vec![container("app")]), 2);
    ns.apply(&autoscaler());
    recommend(&ns, "25m");
    // The long pause keeps the first run active until the new recommendation supersedes it.
    let flags = ["--steps=1,100%", "--min-ready=0s", "--pause=2m", "--follow", "--yes", "-o", "json"];
    let mut run = ns.spawn(&[&["rollout", "--from", "vpa/web"], &flags[..]].concat());
    run.wait_at_target(0);
    recommend(&ns, "30m");
    let second = run.wait_event("the second run", |event| event["kind"] == "Started" && event["supersedes"] == 1);
    assert_eq!(second["target"]["app"]["requests"]["cpu"], "30m", "{second}");
    wait_for("a pod of the second run", || (ns.count_at("web", "requests.cpu", "30m") == 1).then_some(()));
    run.signal("INT");
    run.wait().expect(130);
}
