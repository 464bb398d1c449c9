//! What runs in a namespace besides the workloads that kapr resizes: `CronJob`s, and the pods of other controllers.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::{DynamicObject, ListParams};
use serde::Deserialize as _;
use serde_json::Value;

use super::workloads::{PAGE_SIZE, team_annotations};
use crate::cluster::cache::list_watch::each_item;
use crate::cluster::cache::pod_watch::list_pods;
use crate::cluster::wire::convert::{pod_view, template_resources};
use crate::cluster::wire::partial_pod::{PartialPod, Spec, StringInterner};
use crate::cluster::wire::partial_workload::scoped_api;
use crate::cluster::wire::pods_api::PodsApi;
use crate::cluster::{ClusterError, KubeCluster};
use crate::core::model::pod::PodView;
use crate::core::model::resources::ContainerResources;
use crate::core::model::team_settings::{Holder, TeamAnnotations};
use crate::core::model::workload::WorkloadKind;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::operator_owner::OperatorOwner;

pub(crate) struct CronJob {
    pub namespace: String,
    pub name: String,
    pub resources: ContainerResources,
    /// The pod template, for its heap settings.
    pub template: Value,
    pub owner: Option<OperatorOwner>,
    pub managed_by: Option<ManagedBy>,
    pub annotations: TeamAnnotations,
}

/// The `CronJob`s that match a label selector, in one namespace or in all.
pub(crate) async fn cron_jobs(
    client: &Client,
    namespace: Option<&str>,
    selector: &str,
) -> Result<Vec<CronJob>, ClusterError> {
    // Untyped, because a deserialization error could quote environment variables.
    let api = scoped_api::<DynamicObject>(client, WorkloadKind::CronJob, namespace);
    let params = ListParams::default().labels(selector).limit(PAGE_SIZE);
    let mut cron_jobs = Vec::new();
    let listed = each_item(&api, params, |item| cron_jobs.extend(cron_job(item.metadata, item.data))).await;
    listed.map_err(|error| ClusterError::of("cannot list cronjobs", &error))?;
    Ok(cron_jobs)
}

fn cron_job(meta: ObjectMeta, mut object: Value) -> Option<CronJob> {
    let template = object.pointer_mut("/spec/jobTemplate/spec/template")?.take();
    let resources = template_resources(&Spec::deserialize(&template["spec"]).ok()?);
    let metadata = serde_json::json!(meta);
    let owner = OperatorOwner::of(&metadata).filter(OperatorOwner::decides_template);
    let managed_by = ManagedBy::of(&metadata);
    let own = team_annotations(Holder::Workload, &meta).with_job_template(&object["spec"]["jobTemplate"]);
    let annotations = own.or(&TeamAnnotations::of_pod(&template));
    Some(CronJob { namespace: meta.namespace?, name: meta.name?, resources, template, owner, managed_by, annotations })
}

impl KubeCluster {
    /// The pods that match a label selector, in one namespace or in all, each with its namespace.
    pub(crate) async fn all_pods(
        &self,
        namespace: Option<&str>,
        selector: &str,
    ) -> Result<Vec<(String, PodView)>, ClusterError> {
        let api = namespace.map_or_else(|| PodsApi::all_namespaces(&self.read), |name| PodsApi::new(&self.read, name));
        let project = |pod: &PartialPod, interner: &StringInterner| {
            Some((pod.metadata.namespace.as_deref()?.to_owned(), pod_view(pod, interner)?))
        };
        Ok(list_pods(&api, selector, &self.interner, project).await?.pods)
    }
}
