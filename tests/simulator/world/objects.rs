//! Reads what the commands have left in the namespace, and changes it as another client would.

use std::collections::BTreeSet;

use kapr::sandbox::LoggedRequest;
use serde_json::Value;

use super::Shop;
use super::process::ACTOR_PREFIX;
use crate::command_line::{items, text};
use crate::environment::{NAMESPACE, STRATEGIC_MERGE};
use crate::record::unread_appends;

impl Shop {
    /// Sorted by name. `plural` is the name of the resource, such as `leases`.
    pub fn list(&self, plural: &str) -> Vec<Value> {
        self.sandbox.view().list(plural, NAMESPACE).into_iter().cloned().collect()
    }

    #[track_caller]
    pub fn get(&self, plural: &str, name: &str) -> Value {
        self.sandbox.view().get(plural, NAMESPACE, name).unwrap_or_else(|| panic!("no {plural}/{name}")).clone()
    }

    /// Sorted by name.
    pub fn pods(&self, workload: &str) -> Vec<Value> {
        self.list("pods").into_iter().filter(|pod| pod["metadata"]["labels"]["app"] == workload).collect()
    }

    pub fn pod_names(&self, workload: &str) -> Vec<String> {
        self.pods(workload).iter().map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
    }

    pub fn pod_uids(&self) -> BTreeSet<String> {
        self.list("pods").iter().map(|pod| text(&pod["metadata"]["uid"]).to_owned()).collect()
    }

    /// Those in the spec of each pod's first container.
    pub fn pod_values(&self, workload: &str) -> Vec<String> {
        self.pods(workload).iter().map(values_of).collect()
    }

    pub fn template_values(&self, deployment: &str) -> String {
        values_of(&self.get("deployments", deployment)["spec"]["template"])
    }

    /// The number of pods that are not terminating, and have a value such as `requests.cpu=50m` in spec and status.
    pub fn pods_at(&self, workload: &str, value: &str) -> usize {
        self.pods(workload).iter().filter(|pod| is_live(pod) && has_applied(pod, value)).count()
    }

    /// The same must hold for every pod that is not terminating.
    #[track_caller]
    pub fn assert_all_at(&self, workload: &str, value: &str) {
        let live = self.pods(workload).iter().filter(|pod| is_live(pod)).count();
        assert!(live > 0 && self.pods_at(workload, value) == live, "not {value}: {:?}", self.pod_values(workload));
    }

    /// Asserts that no pod was resized, and that there is no record or lease.
    #[track_caller]
    pub fn assert_untouched(&self) {
        let is_resize = |request: &LoggedRequest| request.is_write() && request.path.ends_with("/resize");
        assert!(!self.sandbox.requests().iter().any(is_resize));
        assert_eq!(self.list("configmaps"), [] as [Value; 0]);
        assert_eq!(self.list("leases"), [] as [Value; 0]);
    }

    pub fn leases_are_free(&self) -> bool {
        self.list("leases").iter().all(|lease| text(&lease["spec"]["holderIdentity"]).is_empty())
    }

    /// The entries of all records, oldest first in each.
    pub fn record_entries(&self) -> Vec<Value> {
        let records = self.list("configmaps");
        let appends = records.iter().flat_map(|record| unread_appends(record, &mut BTreeSet::new()));
        appends.flat_map(|append| items(&append["entries"]).to_vec()).collect()
    }

    /// Those of kapr, in the order of the server.
    pub fn requests(&self) -> Vec<LoggedRequest> {
        self.sandbox.requests().into_iter().filter(|request| request.user_agent.starts_with(ACTOR_PREFIX)).collect()
    }

    /// `path` is such as `deployments/web` or `pods/web-0/resize`.
    pub async fn patch_object(&self, path: &str, patch: &Value) {
        self.sandbox.request("PATCH", &url_of(path), STRATEGIC_MERGE, patch.to_string().into()).await.unwrap();
    }

    pub async fn delete(&self, path: &str) {
        self.sandbox.request("DELETE", &url_of(path), "application/json", bytes::Bytes::new()).await.unwrap();
    }
}

fn url_of(path: &str) -> String {
    let group = match path.split('/').next().unwrap_or_default() {
        "deployments" | "statefulsets" | "daemonsets" | "replicasets" => "apis/apps/v1",
        "poddisruptionbudgets" => "apis/policy/v1",
        "leases" => "apis/coordination.k8s.io/v1",
        "evictions" | "evictionrequests" => "apis/lifecycle.k8s.io/v1alpha1",
        _ => "api/v1",
    };
    format!("/{group}/namespaces/{NAMESPACE}/{path}")
}

fn is_live(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
}

fn has_applied(pod: &Value, value: &str) -> bool {
    let blocks = [&pod["spec"]["containers"][0]["resources"], &pod["status"]["containerStatuses"][0]["resources"]];
    blocks.into_iter().all(|block| values_in(block).iter().any(|own| own == value))
}

/// The values of the first container of a pod or template, with the requests first.
pub fn values_of(pod: &Value) -> String {
    values_in(&pod["spec"]["containers"][0]["resources"]).join(",")
}

fn values_in(resources: &Value) -> Vec<String> {
    let mut values = Vec::new();
    for section in ["requests", "limits"] {
        let amounts = resources[section].as_object().into_iter().flatten();
        values.extend(amounts.map(|(resource, amount)| format!("{section}.{resource}={}", text(amount))));
    }
    values
}
