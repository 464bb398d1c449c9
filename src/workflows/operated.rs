//! Reads the custom resources of a namespace that configure workloads or pods.

use std::collections::BTreeMap;

use futures::FutureExt as _;
use serde_json::{Value, json};

use crate::cli::session::{Session, read_concurrently};
use crate::cluster::ClusterError;
use crate::cluster::resources::operators::{TopOwner, pod_groups, top_owner};
use crate::cluster::resources::other_pods::cron_jobs;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::status::report::RequestsChange;
use crate::error::CommandResult;
use crate::repository::live::LiveSource;
use crate::repository::operated::Operated;
use crate::workflows::live_source::{with_owners, workloads_in};
use crate::workflows::local_clone::LocalClone;

/// A custom resource with its live workloads.
pub(crate) struct CustomResource {
    owner: TopOwner,
    workloads: Vec<Value>,
}

/// The `CronJob`s of a namespace. None if they cannot be listed.
pub(crate) async fn cron_jobs_in(session: &Session, namespace: &str) -> Vec<WorkloadRef> {
    let listed = cron_jobs(&session.connection.read, Some(namespace), "").await;
    listed
        .unwrap_or_default()
        .into_iter()
        .map(|job| WorkloadRef { kind: WorkloadKind::CronJob, namespace: job.namespace, name: job.name })
        .collect()
}

impl CustomResource {
    /// `session` must be a snapshot: a role of an earlier release may list `CronJob`s, but not get one.
    pub(crate) async fn all(session: &Session, namespace: &str) -> CommandResult<Vec<Self>> {
        let client = &session.connection.read;
        let (workloads, cron_jobs, groups) = tokio::join!(
            workloads_in(session, namespace),
            cron_jobs_in(session, namespace),
            pod_groups(client, namespace)
        );
        let mut manifests = Vec::<Value>::new();
        for reference in workloads?.iter().chain(&cron_jobs) {
            let text = session.cluster.manifest(reference).await?;
            manifests.extend(text.and_then(|text| serde_json::from_str(&text).ok()));
        }
        manifests.extend(groups?.into_iter().map(|group| group.manifest));

        let owners = manifests.iter().map(|manifest| top_owner(client, namespace, &manifest["metadata"]).map(Ok));
        let owners = read_concurrently(owners).await?;
        let mut by_owner = BTreeMap::<WorkloadRef, Self>::new();
        for (manifest, owner) in manifests.into_iter().zip(owners) {
            if let Some(owner) = owner {
                let entry = by_owner.entry(owner.reference.clone()).or_insert(Self { owner, workloads: Vec::new() });
                entry.workloads.push(manifest);
            }
        }
        Ok(by_owner.into_values().collect())
    }

    pub(crate) fn read_error(&self) -> Option<&ClusterError> {
        self.owner.object.as_ref().err()
    }

    pub(crate) const fn reference(&self) -> &WorkloadRef {
        &self.owner.reference
    }

    /// Whether it configures this live workload.
    pub(crate) fn has(&self, workload: &Value) -> bool {
        let identity = |one: &Value| [one["kind"].clone(), one["metadata"]["name"].clone()];
        self.workloads.iter().any(|own| identity(own) == identity(workload))
    }

    /// The custom resource with its own GitOps owner.
    pub(crate) async fn source(&self, session: &Session, clone: Option<&LocalClone>) -> LiveSource {
        let reference = &self.owner.reference;
        let object = self.owner.object.clone().unwrap_or_else(|_| {
            // Many operators copy the labels and annotations that name the deployer.
            let mut metadata = self.workloads[0]["metadata"].clone();
            metadata["name"] = reference.name.as_str().into();
            json!({"apiVersion": reference.kind.api_version(), "kind": reference.kind.name(), "metadata": metadata})
        });
        with_owners(session, clone, object).await
    }

    /// What a change of its manifest means for the requests of its pods. `None` if it is not known to reach any.
    pub(crate) fn requests_change(&self, before: &Value, after: &Value) -> Option<RequestsChange> {
        let live = self.owner.object.as_ref().unwrap_or(before);
        let changes = self.workloads.iter().map(|own| self.operating(own.clone()).requests_change(live, before, after));
        changes.filter(|change| change.before != change.after).reduce(RequestsChange::plus)
    }

    pub(crate) fn operating(&self, workload: Value) -> Operated {
        Operated { owner: self.owner.reference.clone(), workload, workloads: self.workloads.clone() }
    }
}
