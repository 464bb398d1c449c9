//! Changing a pod template without replacing pods: how workload controllers react to those writes, to pods created or
//! deleted meanwhile, and to later changes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cluster::{ApiErrorResponse, Cluster, applied, condition, cpu_patch, ready, resource_version};
use super::objects::{wait_for, workload};
use crate::support::eventually::eventually;

const STRATEGIC: &str = "application/strategic-merge-patch+json";
const HASH_LABEL: &str = "controller-revision-hash";

#[derive(PartialEq, Debug)]
struct PodSummary {
    uid: String,
    cpu_request: String,
    image: String,
}

/// The workload `web`, whose pods request 10m until they are resized to 20m.
struct Web<'a> {
    cluster: &'a Cluster,
    path: String,
}

impl<'a> Web<'a> {
    async fn create(cluster: &'a Cluster, kind: &str, replicas: usize) -> Self {
        let mut object = workload(kind, replicas);
        match kind {
            "StatefulSet" => object["spec"]["serviceName"] = "web".into(),
            "DaemonSet" => drop(object["spec"].as_object_mut().map(|spec| spec.remove("replicas"))),
            _ => {}
        }
        let path = format!("{}/web", cluster.collection(&object));
        cluster.create(object).await.expect("the workload is created");
        let web = Self { cluster, path };
        web.rolled_out().await;
        web
    }

    async fn try_patch(&self, patch: &Value) -> Result<Value, ApiErrorResponse> {
        self.cluster.send("PATCH", &self.path, STRATEGIC, patch).await
    }

    /// Patches the workload and waits until its controller has observed the new generation.
    async fn patch(&self, patch: Value) -> Value {
        let written = self.try_patch(&patch).await.expect("a patch");
        self.until(|web| web["status"]["observedGeneration"] == written["metadata"]["generation"]).await
    }

    async fn get(&self) -> Value {
        self.until(|_| true).await
    }

    async fn until(&self, predicate: impl Fn(&Value) -> bool) -> Value {
        wait_for(self.cluster, &self.path, predicate).await
    }

    /// Waits for what `kubectl rollout status` waits for.
    async fn rolled_out(&self) -> Value {
        self.until(|web| {
            let status = &web["status"];
            let desired = web["spec"].get("replicas").unwrap_or(&status["desiredNumberScheduled"]);
            let all_match = |fields: &[&str]| fields.iter().all(|field| status[*field] == *desired);
            let is_done = match web["kind"].as_str() {
                Some("DaemonSet") => all_match(&["updatedNumberScheduled", "numberAvailable"]),
                Some("StatefulSet") => {
                    all_match(&["updatedReplicas", "readyReplicas"])
                        && status["currentRevision"] == status["updateRevision"]
                }
                _ => all_match(&["replicas", "updatedReplicas", "availableReplicas"]),
            };
            *desired != 0 && status["observedGeneration"] == web["metadata"]["generation"] && is_done
        })
        .await
    }

    async fn list(&self, path: &str) -> Vec<Value> {
        let path = format!("{path}?labelSelector=app%3Dweb");
        let list = self.cluster.send("GET", &path, "application/json", &Value::Null).await.expect("a list");
        let items = list["items"].as_array().expect("items").iter();
        items.filter(|item| item["metadata"]["deletionTimestamp"].is_null()).cloned().collect()
    }

    /// The workload's ReplicaSets or `ControllerRevisions`, newest last.
    async fn revisions(&self, plural: &str) -> Vec<Value> {
        let mut list = self.list(&format!("/apis/apps/v1/namespaces/{}/{plural}", self.cluster.namespace)).await;
        let number = |object: &Value| {
            let annotation = &object["metadata"]["annotations"]["deployment.kubernetes.io/revision"];
            object["revision"].as_u64().or_else(|| annotation.as_str()?.parse().ok())
        };
        list.sort_by_key(number);
        list
    }

    /// The workload's pods by name.
    async fn pods(&self) -> BTreeMap<String, PodSummary> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let pods = self.list(self.cluster.pod_path("").trim_end_matches('/')).await;
        let summaries = pods.iter().map(|pod| {
            let app = &pod["spec"]["containers"][0];
            let summary = PodSummary {
                uid: text(&pod["metadata"]["uid"]),
                cpu_request: text(&app["resources"]["requests"]["cpu"]),
                image: text(&app["image"]),
            };
            (text(&pod["metadata"]["name"]), summary)
        });
        summaries.collect()
    }

    /// Resizes the pods that request 10m, and returns all pods.
    async fn resize(&self) -> BTreeMap<String, PodSummary> {
        for (name, _) in self.pods().await.into_iter().filter(|(_, pod)| pod.cpu_request == "10m") {
            self.cluster.resize(&name, &cpu_patch("20m")).await.expect("a resize");
            self.cluster.wait(&name, |pod| applied(pod, "20m")).await;
        }
        self.pods().await
    }

    /// Deletes a pod and returns its replacement's CPU request and labels.
    async fn replace(&self, name: &str) -> (String, Value) {
        let before = self.pods().await;
        self.cluster
            .send("DELETE", &self.cluster.pod_path(name), "application/json", &Value::Null)
            .await
            .expect("the pod is deleted");
        let is_new = |(_, pod): &(String, PodSummary)| before.values().all(|old| old.uid != pod.uid);
        let (name, pod) = eventually("a new pod", async || self.pods().await.into_iter().find(is_new)).await;
        (pod.cpu_request, self.cluster.wait(&name, ready).await["metadata"]["labels"].clone())
    }

    async fn set_revision_label(&self, name: &str, hash: &Value) {
        let patch = json!({"metadata": {"labels": {HASH_LABEL: hash}}});
        self.cluster.send("PATCH", &self.cluster.pod_path(name), STRATEGIC, &patch).await.expect("a label");
    }

    /// The distinct CPU requests and images of the pods.
    async fn distinct_specs(&self) -> Vec<[String; 2]> {
        let mut specs: Vec<_> = self.pods().await.into_values().map(|pod| [pod.cpu_request, pod.image]).collect();
        specs.dedup();
        specs
    }
}

/// A pod template patch that sets the CPU request and image.
fn template(cpu: &str, image: &str) -> Value {
    let container = json!({"name": "app", "image": image, "resources": {"requests": {"cpu": cpu}}});
    json!({"spec": {"containers": [container]}})
}

const IMAGE_1: &str = "kapr.test/busybox:1";
const IMAGE_2: &str = "kapr.test/busybox:2";

pub async fn a_deployment_matches_replica_sets_by_template(cluster: &Cluster) {
    let web = Web::create(cluster, "Deployment", 2).await;
    let original_pods = web.resize().await;
    let before_hold = web.get().await;
    let pause = json!({"paused": true, "template": template("20m", IMAGE_1)});
    let held = web.patch(json!({"metadata": {"resourceVersion": resource_version(&before_hold)}, "spec": pause})).await;
    let stale = json!({"metadata": {"resourceVersion": resource_version(&before_hold)}, "spec": {"paused": null}});
    assert_eq!(web.try_patch(&stale).await.expect_err("the resourceVersion is stale").code, 409);
    assert_eq!((&held["status"]["updatedReplicas"], &held["status"]["readyReplicas"]), (&Value::Null, &json!(2)));
    let progress = condition(&held, "Progressing").expect("a condition");
    assert_eq!((&progress["status"], &progress["reason"]), (&json!("Unknown"), &json!("DeploymentPaused")));
    assert_eq!(web.revisions("replicasets").await.len(), 1, "a paused Deployment creates no ReplicaSet");

    web.patch(json!({"spec": {"replicas": 3}})).await;
    web.until(|web| web["status"]["readyReplicas"] == 3).await;
    let added = web.pods().await.into_iter().find(|(name, _)| !original_pods.contains_key(name));
    let (new_name, new_pod) = added.expect("a new pod");
    assert_eq!(new_pod.cpu_request, "10m", "a new pod uses the existing ReplicaSet's template");
    let pods = web.resize().await;

    let set = web.revisions("replicasets").await.remove(0);
    let name = set["metadata"]["name"].as_str().expect("a name");
    let path = format!("/apis/apps/v1/namespaces/{}/replicasets/{name}", cluster.namespace);
    // The Deployment's template in other units (20m and 32Mi). The controller must still match this ReplicaSet.
    let mut equivalent = template("0.02", IMAGE_1);
    equivalent["spec"]["containers"][0]["resources"]["limits"] = json!({"memory": "0.03125Gi"});
    cluster.send("PATCH", &path, STRATEGIC, &json!({"spec": {"template": equivalent}})).await.expect("a patch");
    web.until(|web| web["status"]["updatedReplicas"] == 3).await;
    assert_eq!(web.replace(&new_name).await.0, "20m");
    web.patch(json!({"spec": {"paused": null}})).await;
    let done = web.rolled_out().await;
    assert_eq!(done["status"]["collisionCount"], Value::Null);
    let now = web.pods().await;
    assert!(original_pods.keys().all(|name| now[name] == pods[name]), "{original_pods:?} {now:?}");
    assert_eq!(web.revisions("replicasets").await.len(), 1);

    web.patch(json!({"spec": {"template": template("20m", IMAGE_2)}})).await;
    web.rolled_out().await;
    assert_eq!(web.distinct_specs().await, [["20m", IMAGE_2]]);
    let undone = web.revisions("replicasets").await.remove(0)["spec"]["template"]["spec"].clone();
    web.patch(json!({"spec": {"template": {"spec": undone}}})).await;
    web.rolled_out().await;
    assert_eq!(web.distinct_specs().await, [["20m", IMAGE_1]]);
    let sets = web.revisions("replicasets").await;
    assert_eq!((sets.len(), &sets[1]["metadata"]["name"]), (2, &set["metadata"]["name"]), "undo reuses the old set");

    web.patch(json!({"spec": {"template": template("10m", IMAGE_1)}})).await;
    let done = web.rolled_out().await;
    assert_eq!(web.distinct_specs().await, [["10m", IMAGE_1]]);
    assert_eq!(done["status"]["collisionCount"], 1, "the patched ReplicaSet still has the original hash");
}

pub async fn a_stateful_set_matches_pods_by_revision_label(cluster: &Cluster) {
    let web = Web::create(cluster, "StatefulSet", 2).await;
    web.resize().await;
    let strategy = json!({"rollingUpdate": {"partition": 100}});
    let held = web.patch(json!({"spec": {"updateStrategy": strategy, "template": template("20m", IMAGE_1)}})).await;
    let (current, update) = (&held["status"]["currentRevision"], &held["status"]["updateRevision"]);
    assert_ne!(current, update);
    assert_eq!(held["status"]["currentReplicas"], 2);
    web.patch(json!({"spec": {"replicas": 3}})).await;
    web.until(|web| web["status"]["readyReplicas"] == 3).await;
    assert_eq!(web.pods().await["web-2"].cpu_request, "10m", "a new pod below the partition uses the old revision");
    let pods = web.resize().await;
    web.set_revision_label("web-0", update).await;
    let partial = web.until(|web| web["status"]["updatedReplicas"] == 1).await;
    assert_eq!(partial["status"]["currentReplicas"], 2);
    let (cpu, labels) = web.replace("web-1").await;
    assert_eq!((cpu.as_str(), &labels[HASH_LABEL]), ("10m", current), "a replacement below the partition stays old");
    web.resize().await;
    for name in ["web-1", "web-2"] {
        web.set_revision_label(name, update).await;
    }
    let done = web.rolled_out().await;
    assert_eq!(&done["status"]["currentRevision"], update, "relabeling completes the update despite the partition");
    assert_eq!(done["status"]["currentReplicas"], 3);
    web.patch(json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}})).await;
    web.rolled_out().await;
    let now = web.pods().await;
    assert_eq!((&now["web-0"], &now["web-2"]), (&pods["web-0"], &pods["web-2"]));
    assert_eq!(web.replace("web-0").await.0, "20m");

    web.patch(json!({"spec": {"template": template("20m", IMAGE_2)}})).await;
    web.rolled_out().await;
    assert_eq!(web.distinct_specs().await, [["20m", IMAGE_2]]);
    web.patch(json!({"spec": {"template": template("20m", IMAGE_1)}})).await;
    assert_eq!(&web.rolled_out().await["status"]["updateRevision"], update, "the earlier revision is reused");
    let numbers: Vec<Value> =
        web.revisions("controllerrevisions").await.iter().map(|revision| revision["revision"].clone()).collect();
    assert_eq!(numbers, [1, 3, 4], "a reused revision gets the highest number");

    web.patch(json!({"spec": {"updateStrategy": {"$retainKeys": ["type"], "type": "OnDelete"}}})).await;
    let held = web.patch(json!({"spec": {"template": template("20m", IMAGE_2)}})).await;
    assert_eq!(&held["status"]["currentRevision"], update);
    assert_eq!(web.replace("web-1").await.1[HASH_LABEL], held["status"]["updateRevision"]);
    assert_eq!(web.pods().await["web-2"].image, IMAGE_1, "OnDelete does not replace the other pods");
}

pub async fn a_daemon_set_matches_pods_by_revision_label(cluster: &Cluster) {
    // A DaemonSet ignores the replica count.
    let web = Web::create(cluster, "DaemonSet", 0).await;
    let pods = web.resize().await;
    let name = pods.keys().next().expect("one pod");
    let original = web.get().await["spec"]["updateStrategy"].clone();
    let on_delete = json!({"$retainKeys": ["type"], "type": "OnDelete", "rollingUpdate": null});
    let held = web.patch(json!({"spec": {"updateStrategy": on_delete, "template": template("20m", IMAGE_1)}})).await;
    assert_eq!(held["spec"]["updateStrategy"], json!({"type": "OnDelete"}));
    web.until(|web| web["status"]["updatedNumberScheduled"].as_u64().unwrap_or(0) == 0).await;
    let revisions = web.revisions("controllerrevisions").await;
    assert_eq!(revisions.len(), 2);
    let hash = &revisions[1]["metadata"]["labels"][HASH_LABEL];
    web.set_revision_label(name, hash).await;
    web.rolled_out().await;
    web.patch(json!({"spec": {"updateStrategy": original}})).await;
    web.rolled_out().await;
    assert_eq!(web.pods().await, pods);
    let (cpu, labels) = web.replace(name).await;
    assert_eq!((cpu.as_str(), &labels[HASH_LABEL]), ("20m", hash));

    web.patch(json!({"spec": {"template": template("20m", IMAGE_2)}})).await;
    web.rolled_out().await;
    assert_eq!(web.distinct_specs().await, [["20m", IMAGE_2]]);
    let on_delete = json!({"$retainKeys": ["type"], "type": "OnDelete"});
    web.patch(json!({"spec": {"updateStrategy": on_delete, "template": template("10m", IMAGE_1)}})).await;
    let pods = web.pods().await;
    let (cpu, labels) = web.replace(pods.keys().next().expect("one pod")).await;
    let newest = web.revisions("controllerrevisions").await.pop().expect("revisions");
    assert_eq!((&newest["revision"], cpu.as_str()), (&json!(4), "10m"), "the first revision is reused and renumbered");
    assert_eq!(labels[HASH_LABEL], newest["metadata"]["labels"][HASH_LABEL]);
}

pub async fn a_daemon_set_keeps_the_pods_of_a_prepared_revision(cluster: &Cluster) {
    const GENERATION: &str = "deprecated.daemonset.template.generation";
    let web = Web::create(cluster, "DaemonSet", 0).await;
    let pods = web.resize().await;
    let name = pods.keys().next().expect("one pod");
    assert_eq!(cluster.wait(name, ready).await["metadata"]["labels"]["pod-template-generation"], "1");

    web.set_revision_label(name, &json!("next")).await;
    let mut revision = web.revisions("controllerrevisions").await.remove(0);
    revision["data"]["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "20m".into();
    let metadata = json!({"name": "web-next", "labels": {"app": "web", HASH_LABEL: "next"},
        "ownerReferences": revision["metadata"]["ownerReferences"]});
    let prepared = json!({"metadata": metadata, "revision": 0, "data": revision["data"]});
    let path = format!("/apis/apps/v1/namespaces/{}/controllerrevisions", cluster.namespace);
    cluster.send("POST", &path, "application/json", &prepared).await.expect("a revision");

    // The generation keeps the pod, and the pod's hash keeps the revision from being pruned.
    let waiting = web.patch(json!({"spec": {"revisionHistoryLimit": 0}})).await;
    assert_eq!(waiting["metadata"]["annotations"][GENERATION], "1");
    assert_eq!(waiting["status"]["updatedNumberScheduled"], 1);

    let deployed = web.patch(json!({"spec": {"template": template("20m", IMAGE_1)}})).await;
    assert_eq!(deployed["metadata"]["annotations"][GENERATION], "2");
    web.rolled_out().await;
    assert_eq!(web.pods().await, pods);
    let newest = web.revisions("controllerrevisions").await.pop().expect("revisions");
    assert_eq!((&newest["metadata"]["name"], &newest["revision"]), (&json!("web-next"), &json!(2)));

    web.patch(json!({"spec": {"template": template("10m", IMAGE_1)}})).await;
    web.rolled_out().await;
    assert_eq!(web.distinct_specs().await, [["10m", IMAGE_1]]);
}
