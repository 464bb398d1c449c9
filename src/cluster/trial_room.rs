//! Whether other trial pods hold the node capacity or quota that a trial pod lacks. They are read from the cluster,
//! because the runs of a `job` are separate processes.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use kube::api::ListParams;
use serde_json::Value;

use super::KubeCluster;
use super::json_api::send_json;
use crate::core::model::quota_message::exceeds_quota;
use crate::core::record::startup::trial::{Request, Response, TRIAL, will_free_room};

/// The namespaces in which a trial pod of this process may be on a node. A user may not be allowed to list all pods.
#[derive(Clone, Default)]
pub(super) struct TrialNamespaces(Arc<Mutex<BTreeSet<String>>>);

impl TrialNamespaces {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KubeCluster {
    /// Turns a lack of room into [`Response::RoomHeld`] if other trial pods may be its cause.
    pub(super) async fn with_held_room(&self, response: Response, request: &Request, now: Timestamp) -> Response {
        let namespace = &request.workload.namespace;
        match response {
            Response::Found { pod, unschedulable: Some(_), .. } if self.is_trial_on_node(request, now).await => {
                Response::RoomHeld { pod: Some(pod) }
            }
            Response::Found { ref pod, .. } if pod.node.is_some() => {
                self.trial_namespaces.lock().insert(namespace.clone());
                response
            }
            Response::Rejected(message)
                if exceeds_quota(&message) && !self.other_trials(namespace, request, now).await.is_empty() =>
            {
                Response::RoomHeld { pod: None }
            }
            response => response,
        }
    }

    /// Only a pod on a node counts, so that unschedulable ones never wait for each other.
    async fn is_trial_on_node(&self, request: &Request, now: Timestamp) -> bool {
        let mut namespaces = self.trial_namespaces.lock().clone();
        namespaces.insert(request.workload.namespace.clone());
        for namespace in namespaces {
            if self.other_trials(&namespace, request, now).await.iter().any(|pod| pod["spec"]["nodeName"].is_string()) {
                return true;
            }
            // A run that still has a pod there adds the namespace again with its next poll.
            self.trial_namespaces.lock().remove(&namespace);
        }
        false
    }

    /// The trial pods of other workloads that have yet to end; none if they cannot be listed.
    async fn other_trials(&self, namespace: &str, request: &Request, now: Timestamp) -> Vec<Value> {
        let pods = kube::core::Request::new(format!("/api/v1/namespaces/{namespace}/pods"));
        let list = send_json(&self.read, pods.list(&ListParams::default().labels(TRIAL))).await.unwrap_or_default();
        let is_other = |pod: &Value| pod["metadata"]["labels"][TRIAL] != *request.workload_uid;
        let items = list["items"].as_array().into_iter().flatten();
        items.filter(|pod| is_other(pod) && will_free_room(pod, now)).cloned().collect()
    }
}
