//! Persistence edge cases: missing permissions, quotas and very large templates.

use std::collections::BTreeSet;

use kapr::core::model::recommendation::revision::Revision;
use kapr::core::model::resources::quantity::Millicores;
use kapr::core::model::resources::{Amounts, ContainerResources, Resources};
use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::core::record::persist::{Persist, PersistDecision, PersistRequest, TemplateResources, decide};
use rstest::rstest;
use serde_json::{Value, json};

use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{deployment, workload};

const PERSIST_ON_TEMPLATE_CHANGE: &str = "--persist=AdmissionOnNextPodTemplateChange";
const AT_ONCE: [&str; 3] = ["--steps=100%", "--pause=0s", "--min-ready=0s"];

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn an_administrator_can_apply_the_policy_for_an_unprivileged_user(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "admin");
    ns.start(&deployment("web", 1), 1);
    ns.kubectl(&["create", "rolebinding", "edit", "--clusterrole=edit", "--user=eve"]);
    ns.kubectl(&["create", "role", "resize", "--verb=patch", "--resource=pods/resize"]);
    ns.kubectl(&["create", "rolebinding", "resize", "--role=resize", "--user=eve"]);
    let can_i = ["auth", "can-i", "patch", "pods", "--subresource=resize", "--as=eve"];
    crate::e2e::wait_for("the permission", || ns.try_kubectl(&can_i, "").ok());

    let refused = ns.rollout("web", "app=requests.cpu=25m", &[PERSIST_ON_TEMPLATE_CHANGE, "--as=eve"]).expect(7);
    for part in [
        "create mutatingadmissionpolicies",
        "kubectl kapr --as eve persist policy deployment/web",
        "kind: ClusterRole\n",
    ] {
        assert!(refused.stderr.contains(part), "no {part:?} in {}", refused.stderr);
    }
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");

    let output = ns.rollout("web", "app=requests.cpu=25m", &[&AT_ONCE[..], &["--as=eve"]].concat()).expect(0);
    assert_eq!(output.result()["outcome"], "ValidatedWithoutPersistence");
    let printed = ns.kapr(&["persist", "policy", "deploy/web", "--as=eve"]).expect(0).stdout;
    ns.try_kubectl(&["apply", "-f", "-"], &printed).unwrap();
    // The user cannot read the policy, but a dry run shows that it is active.
    crate::e2e::wait_for("the policy to act", || {
        let status = ns.kapr(&["persist", "status", "deploy/web", "--as=eve", "-o=json"]).expect(0);
        let status = serde_json::from_str::<Value>(&status.stdout).unwrap();
        assert!(status["policiesUnknown"].as_str().unwrap().contains("forbidden"), "{status}");
        status["nextChangeBrings"].is_string().then_some(())
    });
    // The policy would conflict with a new recommendation, and the user cannot remove it.
    let refused = ns.rollout("web", "app=requests.cpu=30m", &["--as=eve"]).expect(7);
    assert!(refused.stderr.contains("kubectl delete --as eve mutatingadmissionpolicybinding"), "{}", refused.stderr);
    ns.assert_all_at("web", "requests.cpu", "25m");

    ns.kubectl(&["set", "image", "deployment/web", "app=kapr.test/busybox:2"]);
    let status = ns.kapr(&["status", "deploy/web", "--as=eve", "-o=json"]).expect(0);
    assert_eq!(serde_json::from_str::<Value>(&status.stdout).unwrap()["run"]["state"], "Persisted");
    ns.kapr(&["persist", "clear", "deploy/web", "--yes"]).expect(0);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn values_whose_surge_pod_exceeds_the_quota_get_a_warning(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "quota");
    ns.start(&deployment("web", 1), 1);
    ns.apply(&json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small"},
        "spec": {"hard": {"requests.cpu": "50m"}},
    }));
    crate::e2e::wait_for("the quota to be counted", || {
        ns.get(&["resourcequota", "small"])["status"]["used"]["requests.cpu"].as_str().map(str::to_owned)
    });
    // The quota fits the resized pod, but not a surge pod as well.
    let output = ns.rollout("web", "app=requests.cpu=40m", &[PERSIST_ON_TEMPLATE_CHANGE]).expect(0);
    assert!(output.stderr.contains("a rolling update would stall"), "{}", output.stderr);
    ns.kapr(&["persist", "clear", "deploy/web", "--yes"]).expect(0);
}

/// The API server limits the cost of CEL expressions, and a policy over the limit silently has no effect. The template
/// here has 32 containers with 1,000 environment variables each.
#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn the_largest_templates_are_within_the_cost_limits(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "cost");
    let env = (0..1000).map(|n| json!({"name": format!("NAME_{n}"), "value": format!("value{n}")})).collect::<Vec<_>>();
    let large = |n: usize| {
        json!({
            "name": format!("c{n}"), "image": "kapr.test/busybox:1", "env": env,
            "resources": {"requests": {"cpu": "20m", "memory": "8Mi"}, "limits": {"memory": "8Mi"}},
        })
    };
    let manifest = workload("Deployment", "web", 0, (0..32).map(large).collect());
    // Too large for the annotation that `kubectl apply` writes.
    ns.try_kubectl(&["create", "-f", "-"], &manifest.to_string()).unwrap();
    let template = TemplateResources::of(&ns.get(&["deployment/web"])).unwrap();
    let values =
        Resources { requests: Amounts { cpu: Some(Millicores::new(30)), memory: None }, limits: Amounts::default() };
    let target = (0..32).map(|n| (format!("c{n}"), values)).collect::<ContainerResources>();
    let request = PersistRequest {
        workload: WorkloadRef { kind: WorkloadKind::Deployment, namespace: ns.namespace.clone(), name: "web".into() },
        uid: template.uid.clone(),
        revision: Revision::try_from("a".repeat(64)).unwrap().short().to_owned(),
        mode: Persist::AdmissionOnNextPodTemplateChange,
        warn: false,
        by: "test".into(),
        validated: target.clone(),
        target,
        owners: BTreeSet::new(),
    };
    let PersistDecision::Write { drafts } = decide(&request, &template, None, &[]) else { panic!("nothing to write") };
    // Surface evaluation errors instead of ignoring them.
    let text = drafts[0].text.replace("failurePolicy: Ignore", "failurePolicy: Fail");
    ns.try_kubectl(&["apply", "-f", "-"], &text).unwrap();
    let last_cpu = |template: &Value| template["spec"]["containers"][31]["resources"]["requests"]["cpu"].clone();
    let patch =
        json!([{"op": "replace", "path": "/spec/template/spec/containers/0/image", "value": "kapr.test/busybox:2"}]);
    let change = ["patch", "deployment/web", "--type=json", "--patch", &patch.to_string(), "-o=json"];
    crate::e2e::wait_for("the policy to act", || {
        let response = ns.kubectl(&[&change[..], &["--dry-run=server"]].concat());
        let response = serde_json::from_str::<Value>(&response).unwrap();
        (last_cpu(&response["spec"]["template"]) == "30m").then_some(())
    });
    let changed = serde_json::from_str::<Value>(&ns.kubectl(&change)).unwrap()["spec"]["template"].clone();
    assert_eq!(last_cpu(&changed), "30m");
    // The old manifest with the new image makes the policy compare every field. The template must not change.
    let mut stale = manifest;
    stale["spec"]["template"]["spec"]["containers"][0]["image"] = json!("kapr.test/busybox:2");
    let reapplied = ns.send(&["replace", "-o=json"], &stale);
    assert_eq!(serde_json::from_str::<Value>(&reapplied).unwrap()["spec"]["template"], changed);
    let name = &drafts[0].name;
    ns.kubectl(&["delete", "mutatingadmissionpolicybinding", name]);
    ns.kubectl(&["delete", "mutatingadmissionpolicy", name]);
}
