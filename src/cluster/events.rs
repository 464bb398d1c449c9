//! Kubernetes Events on a workload, for `kubectl describe` and event-based alerting.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::Api;
use kube::api::PostParams;
use tokio::task::JoinSet;

use super::{FIELD_MANAGER, KubeCluster};
use crate::cluster::api_time::to_api;
use crate::core::model::workload::WorkloadView;

/// How long a finished run waits for Events that are still in flight.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of the workload name in an Event's name, which also has a timestamp suffix.
const MAX_NAME_PREFIX: usize = 200;

/// Creates Events in the background. Best effort: every error is ignored, including a missing permission.
pub(crate) struct EventRecorder {
    api: Api<Event>,
    params: PostParams,
    workload: ObjectReference,
    in_flight: JoinSet<()>,
    /// The number in the name of the last Event. Two Events may have the same time.
    last_number: i128,
}

impl EventRecorder {
    pub(crate) fn new(cluster: &KubeCluster, workload: &WorkloadView) -> Self {
        let reference = &workload.reference;
        Self {
            api: Api::namespaced(cluster.write.clone(), &reference.namespace),
            params: PostParams { field_manager: Some(cluster.field_manager.clone()), ..PostParams::default() },
            workload: ObjectReference {
                api_version: Some(reference.kind.api_version().to_owned()),
                kind: Some(reference.kind.name().to_owned()),
                namespace: Some(reference.namespace.clone()),
                name: Some(reference.name.clone()),
                uid: Some(workload.uid.clone()),
                ..ObjectReference::default()
            },
            in_flight: JoinSet::new(),
            last_number: 0,
        }
    }

    pub(crate) fn record(&mut self, at: Timestamp, is_warning: bool, reason: &str, message: String) {
        let prefix = self.workload.name.iter().flat_map(|name| name.chars()).take(MAX_NAME_PREFIX).collect::<String>();
        self.last_number = at.as_nanosecond().max(self.last_number + 1);
        let name = format!("{}.{:x}", prefix.trim_end_matches(['.', '-']), self.last_number);
        let event = Event {
            metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() },
            involved_object: self.workload.clone(),
            type_: Some(if is_warning { "Warning" } else { "Normal" }.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message),
            source: Some(EventSource { component: Some(FIELD_MANAGER.to_owned()), host: None }),
            reporting_component: Some(FIELD_MANAGER.to_owned()),
            first_timestamp: Some(Time(to_api(at))),
            last_timestamp: Some(Time(to_api(at))),
            count: Some(1),
            ..Event::default()
        };
        let (api, params) = (self.api.clone(), self.params.clone());
        self.in_flight.spawn(async move { drop(api.create(&params, &event).await) });
    }

    pub(crate) async fn flush(self) {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, self.in_flight.join_all()).await;
    }
}
