//! The whole pod templates of a workload's ReplicaSets or `ControllerRevision`s, to compare with a repository.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::Client;
use kube::api::{DynamicObject, ListParams, ObjectMeta};
use kube::core::{Request, Resource as _};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::revisions::replica_set_revision;
use super::workloads::{is_owned_by, selector_text};
use crate::cluster::api_time::from_api;
use crate::cluster::wire::partial_workload::resource;
use crate::core::model::workload::WorkloadKind;
use crate::core::model::workload::template_revision::KeptTemplate;

#[derive(Deserialize)]
struct List {
    items: Vec<Revision>,
}

/// A ReplicaSet has a `spec`. A `ControllerRevision` has a `revision` and `data`.
#[derive(Deserialize)]
struct Revision {
    metadata: ObjectMeta,
    spec: Option<Spec>,
    #[serde(rename = "revision")]
    number: Option<u64>,
    data: Option<Data>,
}

#[derive(Deserialize)]
struct Data {
    spec: Option<Spec>,
}

#[derive(Deserialize)]
struct Spec {
    template: Option<Box<RawValue>>,
}

/// In the order in which the workload first had them. Empty if its kind keeps none, or if they cannot be listed.
pub(crate) async fn kept_templates(client: &Client, workload: &Value) -> Vec<KeptTemplate> {
    let uid = workload["metadata"]["uid"].as_str().unwrap_or_default();
    let mut revisions = list_revisions(client, workload).await.unwrap_or_default();
    revisions.retain(|revision| is_owned_by(&revision.metadata, uid));

    let mut templates = revisions.into_iter().filter_map(Revision::into_template).collect::<Vec<_>>();
    templates.sort_by_key(|template| (template.created_at, template.revision));
    templates
}

/// The request must equal the one for the workload's view, so that a snapshot sends it only once.
async fn list_revisions(client: &Client, workload: &Value) -> Option<Vec<Revision>> {
    let kind = WorkloadKind::from_kind(workload["kind"].as_str()?)?;
    let namespace = workload["metadata"]["namespace"].as_str();
    let path = match kind {
        WorkloadKind::Deployment | WorkloadKind::Rollout => {
            DynamicObject::url_path(&resource(WorkloadKind::ReplicaSet), namespace)
        }
        WorkloadKind::StatefulSet | WorkloadKind::DaemonSet => ControllerRevision::url_path(&(), namespace),
        WorkloadKind::ReplicaSet | WorkloadKind::Job | WorkloadKind::CronJob | WorkloadKind::Custom(_) => return None,
    };

    let selector = LabelSelector::deserialize(&workload["spec"]["selector"]).ok()?;
    let request = Request::new(path).list(&ListParams::default().labels(&selector_text(&selector))).ok()?;
    Some(client.request::<List>(request).await.ok()?.items)
}

impl Revision {
    fn into_template(self) -> Option<KeptTemplate> {
        let spec = self.spec.or(self.data.and_then(|data| data.spec))?;
        let owned = self.metadata.managed_fields.iter().flatten().filter_map(|entry| entry.fields_v1.as_ref());
        let template_writers = owned.filter(|fields| !fields.0["f:spec"]["f:template"].is_null()).count();

        Some(KeptTemplate {
            revision: self.number.unwrap_or_else(|| replica_set_revision(&self.metadata)),
            created_at: from_api(self.metadata.creation_timestamp?.0),
            is_rewritten: template_writers > 1,
            json: spec.template?.get().to_owned(),
        })
    }
}
