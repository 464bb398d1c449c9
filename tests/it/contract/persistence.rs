//! The effect of kapr's admission policies on other clients' writes. A real API server evaluates their CEL; the
//! sandbox's emulation must give the same results.

use kapr::core::model::workload::{WorkloadKind, WorkloadRef};
use kapr::core::record::persist::{
    Persist, PersistDecision, PersistRequest, PolicyManifest, TemplateResources, decide,
};
use serde_json::{Value, json};

use super::cluster::{Cluster, container};
use crate::support::eventually::eventually;

const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings";
const REVISION: &str = "7777777777";

fn base_resources() -> Value {
    json!({"limits": {"memory": "64Mi"}, "requests": {"cpu": "100m", "memory": "64Mi"}})
}

fn target_resources() -> Value {
    json!({"limits": {"memory": "64Mi"}, "requests": {"cpu": "50m", "memory": "64Mi"}})
}

fn web(replicas: u32, resources: Value) -> Value {
    let labels = json!({"app": "web"});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"terminationGracePeriodSeconds": 0, "containers": [container("log", json!({})), container("app", resources)]}}}})
}

/// A patch of the resources of container `app`, and of its image unless `image` is empty.
#[expect(clippy::needless_pass_by_value, reason = "called with json!")]
fn template_patch(resources: Value, image: &str) -> Value {
    let mut container = json!({"name": "app", "resources": resources});
    if !image.is_empty() {
        container["image"] = image.into();
    }
    json!({"spec": {"template": {"spec": {"containers": [container]}}}})
}

/// The policies that kapr generates for `app=requests.cpu=50m`. Without `new_pod`, they mutate the next template
/// change, and `owner_uid` may be empty. With an example of a new pod, they mutate the pods that `owner_uid` creates.
fn generate_policies(
    cluster: &Cluster,
    workload: &Value,
    new_pod: Option<&Value>,
    owner_uid: &str,
) -> Vec<PolicyManifest> {
    policies_for("app=requests.cpu=50m", cluster, workload, new_pod, owner_uid)
}

fn policies_for(
    values: &str,
    cluster: &Cluster,
    workload: &Value,
    new_pod: Option<&Value>,
    owner_uid: &str,
) -> Vec<PolicyManifest> {
    let target = kapr::source::set::parse_all(&[values.to_owned()]).unwrap();
    let request = PersistRequest {
        workload: WorkloadRef {
            kind: WorkloadKind::Deployment,
            namespace: cluster.namespace.clone(),
            name: "web".into(),
        },
        uid: workload["metadata"]["uid"].as_str().unwrap().to_owned(),
        revision: REVISION.to_owned(),
        mode: if new_pod.is_some() { Persist::Pods } else { Persist::AdmissionOnNextPodTemplateChange },
        warn: false,
        by: "ann@test".to_owned(),
        validated: target.clone(),
        target,
        owners: [owner_uid.to_owned()].into(),
    };
    let new_pod = new_pod
        .map(|pod| TemplateResources::of(&json!({"metadata": {"uid": "-"}, "spec": {"template": pod}})).unwrap());
    match decide(&request, &TemplateResources::of(workload).unwrap(), new_pod.as_ref(), &[]) {
        PersistDecision::Write { drafts } => drafts,
        other => panic!("{other:?}"),
    }
}

/// Creates a policy and its binding.
async fn create_policy(cluster: &Cluster, draft: &PolicyManifest) {
    let documents: Vec<Value> = serde_saphyr::from_multiple(&draft.text).unwrap();
    for (path, document) in [POLICIES, BINDINGS].into_iter().zip(&documents) {
        cluster.send("POST", path, "application/json", document).await.expect("a valid policy or binding");
    }
}

/// Best-effort cleanup: policies are cluster-scoped, so they outlive the test's namespace.
async fn delete_policy(cluster: &Cluster, draft: &PolicyManifest) {
    for path in [POLICIES, BINDINGS] {
        let _ = cluster.send("DELETE", &format!("{path}/{}", draft.name), "application/json", &Value::Null).await;
    }
}

/// The resources of `app` and the template's revision annotation.
fn resources_and_revision(workload: &Value) -> (Value, Option<&str>) {
    let template = &workload["spec"]["template"];
    let containers = template["spec"]["containers"].as_array().unwrap();
    let app = containers.iter().find(|container| container["name"] == "app").unwrap();
    (app["resources"].clone(), template["metadata"]["annotations"]["kapr.dev/revision"].as_str())
}

pub async fn a_template_update_gets_the_values(cluster: &Cluster) {
    let created = cluster.create(web(0, base_resources())).await.expect("a Deployment");
    let draft = generate_policies(cluster, &created, None, "").remove(0);
    if cluster.minor < 36 {
        let refusal = cluster.send("GET", POLICIES, "application/json", &Value::Null).await.expect_err("no such kind");
        assert_eq!((refusal.code, refusal.message()), (404, "the server could not find the requested resource"));
        return;
    }
    create_policy(cluster, &draft).await;
    let path = format!("/apis/apps/v1/namespaces/{}/deployments/web", cluster.namespace);
    let patch = async |kind: &str, body: &Value| cluster.send("PATCH", &path, kind, body).await.expect("a patch");
    let probe = format!("{path}?dryRun=All");
    let dry_run = async || {
        cluster.send("PATCH", &probe, STRATEGIC, &template_patch(base_resources(), "probe")).await.expect("a dry run")
    };
    eventually("the policy to take effect", async || {
        (resources_and_revision(&dry_run().await).0 == target_resources()).then_some(())
    })
    .await;
    let revision = Some(REVISION);
    let relabeled = patch(MERGE, &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(resources_and_revision(&relabeled), (base_resources(), None), "the template does not change");
    let new_image = patch(STRATEGIC, &template_patch(json!({}), "kapr.test/busybox:2")).await;
    assert_eq!(resources_and_revision(&new_image), (target_resources(), revision));
    assert_eq!(new_image["metadata"]["annotations"]["kapr.dev/persisted-revision"], REVISION);
    let stale = patch(STRATEGIC, &template_patch(base_resources(), "")).await;
    assert_eq!(
        resources_and_revision(&stale),
        (target_resources(), revision),
        "an old manifest does not revert the values"
    );
    assert_eq!(stale["metadata"]["generation"], new_image["metadata"]["generation"], "no rollout starts");
    let stale = patch(STRATEGIC, &template_patch(base_resources(), "kapr.test/busybox:1")).await;
    assert_eq!(resources_and_revision(&stale), (target_resources(), revision), "a new image keeps the values too");
    let mut declared = base_resources();
    declared["requests"]["cpu"] = "70m".into();
    assert_eq!(
        resources_and_revision(&patch(STRATEGIC, &template_patch(declared.clone(), "")).await),
        (declared, None),
        "a user's own values win"
    );
    assert_eq!(
        resources_and_revision(&patch(STRATEGIC, &template_patch(base_resources(), "")).await),
        (target_resources(), revision),
        "the old values are replaced with the target"
    );
    patch(MERGE, &json!({"metadata": {"annotations": {"kapr.dev/persist": "off"}}})).await;
    assert_eq!(
        resources_and_revision(&patch(STRATEGIC, &template_patch(base_resources(), "")).await).0,
        base_resources(),
        "opted out"
    );

    cluster.send("DELETE", &path, "application/json", &Value::Null).await.expect("the Deployment is deleted");
    eventually("the name to be free", async || cluster.create(web(0, base_resources())).await.ok()).await;
    let new_image = patch(STRATEGIC, &template_patch(json!({}), "kapr.test/busybox:2")).await;
    assert_eq!(resources_and_revision(&new_image), (base_resources(), None), "the policy ignores a recreated workload");
    delete_policy(cluster, &draft).await;
}

/// The policy lowers the CPU request and raises the memory limit.
pub async fn an_undo_by_hand_wins(cluster: &Cluster) {
    if cluster.minor < 36 {
        return;
    }
    let created = cluster.create(web(0, base_resources())).await.expect("a Deployment");
    let pod = &created["spec"]["template"];
    let draft = policies_for("app=requests.cpu=50m,limits.memory=1Gi", cluster, &created, Some(pod), "").remove(0);
    create_policy(cluster, &draft).await;

    let path = format!("/apis/apps/v1/namespaces/{}/deployments/web", cluster.namespace);
    let send = async |query: &str, resources: Value, image: &str| {
        let patch = template_patch(resources, image);
        cluster.send("PATCH", &format!("{path}?{query}"), STRATEGIC, &patch).await.expect("a patch")
    };
    let write = async |query: &str, resources: Value| resources_and_revision(&send(query, resources, "").await).0;
    let values =
        |cpu: &str, limit: &str| json!({"limits": {"memory": limit}, "requests": {"cpu": cpu, "memory": "64Mi"}});
    eventually("the policy to take effect", async || {
        resources_and_revision(&send("dryRun=All", base_resources(), "probe").await).1.map(drop)
    })
    .await;
    let released = send("fieldManager=kubectl-set", base_resources(), "kapr.test/busybox:2").await;
    assert_eq!(resources_and_revision(&released).0, values("50m", "1Gi"), "`set image` brings the values");

    for (manager, expected) in [
        ("kubectl-client-side-apply", values("50m", "1Gi")),
        ("kubectl-set", values("100m", "64Mi")),
        ("kubectl", values("100m", "1Gi")),
    ] {
        assert_eq!(write(&format!("fieldManager={manager}&dryRun=All"), base_resources()).await, expected, "{manager}");
    }

    for (by_hand, after_stale_manifest) in [
        (values("100m", "1Gi"), values("100m", "1Gi")),
        (values("40m", "2Gi"), values("50m", "1Gi")),
        (values("50m", "64Mi"), values("50m", "64Mi")),
    ] {
        assert_eq!(write("fieldManager=kubectl-set", by_hand.clone()).await, by_hand);
        assert_eq!(write("fieldManager=helm", base_resources()).await, after_stale_manifest, "after {by_hand}");
    }
    delete_policy(cluster, &draft).await;
}

pub async fn new_pods_get_the_values(cluster: &Cluster) {
    let created = cluster.create(web(1, base_resources())).await.expect("a Deployment");
    let path = cluster.pod_path("");
    let path = path.trim_end_matches('/');
    let mut draft = None;
    // Create the policy once the first pod exists, then delete pods until the policy has mutated a replacement.
    let pod = eventually("a pod that was created with the values", async || {
        let pods = cluster.send("GET", path, "application/json", &Value::Null).await.expect("a list");
        let pod =
            pods["items"].as_array().unwrap().iter().find(|pod| pod["metadata"]["deletionTimestamp"].is_null())?;
        if draft.is_none() {
            let owner = pod["metadata"]["ownerReferences"][0]["uid"].as_str().unwrap();
            let policy = generate_policies(cluster, &created, Some(pod), owner).pop().unwrap();
            create_policy(cluster, &policy).await;
            draft = Some(policy);
        }
        let containers = pod["spec"]["containers"].as_array().unwrap();
        if containers.iter().any(|container| container["name"] == "app" && container["resources"] == target_resources())
        {
            return Some(pod.clone());
        }
        let pod_path = format!("{path}/{}", pod["metadata"]["name"].as_str().unwrap());
        let _ = cluster.send("DELETE", &pod_path, "application/json", &json!({"gracePeriodSeconds": 0})).await;
        None
    })
    .await;
    assert_eq!(pod["metadata"]["annotations"]["kapr.dev/revision"], REVISION);
    delete_policy(cluster, &draft.unwrap()).await;
}

/// Requests default to limits in pods, but not in templates.
pub async fn a_template_does_not_default_requests(cluster: &Cluster) {
    let created = cluster.create(web(0, json!({"limits": {"cpu": "0.1"}}))).await.expect("a Deployment");
    assert_eq!(resources_and_revision(&created).0, json!({"limits": {"cpu": "100m"}}));
}
