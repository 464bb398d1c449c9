//! The workloads of the journeys, what others do to them, and their state.

use serde_json::Value;

use super::journey::Journey;
use crate::command_line::text;
use crate::environment::NAMESPACE;

pub const CPU: &str = "/spec/containers/0/resources/requests/cpu";
pub const MEMORY: &str = "/spec/containers/0/resources/requests/memory";
pub const MEMORY_LIMIT: &str = "/spec/containers/0/resources/limits/memory";
pub const RESOURCES: &str = "{requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 128Mi}}";

pub fn deployment(name: &str, replicas: usize) -> String {
    format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, namespace: shop, labels: {{team: shop}}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata:
      labels: {{app: {name}}}
      annotations: {{sandbox.kapr.dev/history: 7d, sandbox.kapr.dev/cpu-demand: 20m, sandbox.kapr.dev/memory-usage: 40Mi}}
    spec:
      containers:
      - name: app
        image: app:1
        resources: {RESOURCES}
"
    )
}

pub fn web() -> String {
    deployment("web", 3)
}

pub fn under_flux(manifest: &str) -> String {
    manifest.replace("team: shop", "kustomize.toolkit.fluxcd.io/name: shop")
}

pub fn with_pod_annotations(manifest: &str, annotations: &str) -> String {
    manifest.replace("annotations: {", &format!("annotations: {{{annotations}, "))
}

impl Journey {
    pub async fn apply(&mut self, event: &str, manifests: &str) {
        self.note(event);
        self.sandbox.apply_yaml(manifests).await.unwrap();
        self.settle().await;
    }

    pub async fn patch(&mut self, deployment: &str, patch: &str) {
        self.record(&format!("$ kubectl patch deployment {deployment} -p '{patch}'"));
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/{deployment}");
        self.sandbox
            .request("PATCH", &path, "application/strategic-merge-patch+json", patch.to_owned().into())
            .await
            .unwrap();
        self.settle().await;
    }

    /// Writes `shop.yaml`, from entries such as `web requests.cpu=50m`.
    pub fn recommend(&mut self, entries: &[&str]) {
        self.note(&format!("shop.yaml has: {}", entries.join(", ")));
        self.shop.recommend(entries);
    }

    /// A field of each pod of the workload, sorted.
    pub fn pods(&self, workload: &str, pointer: &str) -> Vec<String> {
        let view = self.sandbox.view();
        let pods = view.list("pods", NAMESPACE).into_iter().filter(|pod| pod["metadata"]["labels"]["app"] == workload);
        let mut fields = pods.map(|pod| field(pod, pointer)).collect::<Vec<_>>();
        fields.sort();
        fields
    }

    pub fn first_pod(&self, workload: &str) -> String {
        self.pods(workload, "/metadata/name").remove(0)
    }

    pub fn template(&self, deployment: &str, pointer: &str) -> String {
        field(&self.sandbox.view().get("deployments", NAMESPACE, deployment).unwrap()["spec"]["template"], pointer)
    }
}

fn field(object: &Value, pointer: &str) -> String {
    object.pointer(pointer).map_or("none", text).to_owned()
}
