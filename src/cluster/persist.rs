//! The client for admission policies, and the dry runs that verify them. `core` decides what the policies contain and
//! when they are needed.

use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use kube::Client;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, ValidationDirective};
use kube::core::Request as RequestBuilder;
use serde_json::{Value, json};

use super::error_class::ApiErrorClass;
use super::json_api::{
    as_json_patch, core_requests, get_resolved_workload, list_items, send_json, send_json_opt, workload_requests,
};
use super::{ClusterError, KubeCluster, errors};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::persist::{
    InstalledPolicy, PolicyManifest, PolicyType, Probe, TemplateResources, binding_manifest, policy_name,
};

/// A permanent rejection by the API server or an admission plugin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AdmissionRejection(pub String);

/// The inner error is a rejection. The outer one is an unknown outcome or a missing permission.
pub(crate) type AdmissionFuture<'a, T> = BoxFuture<'a, Result<Result<T, AdmissionRejection>, ClusterError>>;

/// The cluster operations that persistence needs.
pub(crate) trait PolicyClient: Send + Sync {
    /// A workload's template; `None` if the workload does not exist.
    fn template<'a>(
        &'a self,
        workload: &'a WorkloadRef,
    ) -> BoxFuture<'a, Result<Option<TemplateResources>, ClusterError>>;

    /// Dry-runs a template patch and returns the template after admission.
    fn probe<'a>(&'a self, workload: &'a WorkloadRef, probe: &'a Probe) -> AdmissionFuture<'a, TemplateResources>;

    /// Dry-runs the creation of a pod from the template and returns it after admission. `owner_uid` identifies the
    /// pod's controller; `overrides` replaces the template's resources.
    fn dry_run_create_pod<'a>(
        &'a self,
        workload: &'a WorkloadRef,
        owner_uid: &'a str,
        overrides: Option<&'a TemplateResources>,
    ) -> AdmissionFuture<'a, TemplateResources>;

    /// The kapr policies of one workload, or of all workloads.
    fn installed<'a>(
        &'a self,
        workload: Option<&'a WorkloadRef>,
    ) -> BoxFuture<'a, Result<Vec<InstalledPolicy>, ClusterError>>;

    /// Whether the cached list of mutating policies has none for this workload. Always `false` outside a fleet, because
    /// only a fleet caches that list.
    fn cached_as_absent<'a>(&'a self, _: &'a WorkloadRef) -> BoxFuture<'a, bool> {
        std::future::ready(false).boxed()
    }

    /// Creates or updates a policy and its binding.
    fn put<'a>(&'a self, manifest: &'a PolicyManifest) -> AdmissionFuture<'a, ()>;

    /// Creates the binding of a workload's policy.
    fn bind<'a>(&'a self, policy_type: PolicyType, workload: &'a WorkloadRef) -> AdmissionFuture<'a, ()>;

    /// Deletes a binding, which leaves its policy without effect. A missing one is ignored.
    fn unbind<'a>(&'a self, policy_type: PolicyType, name: &'a str) -> BoxFuture<'a, Result<(), ClusterError>>;

    /// Deletes a binding, then its policy. Missing objects are ignored.
    fn remove<'a>(&'a self, policy_type: PolicyType, name: &'a str) -> BoxFuture<'a, Result<(), ClusterError>>;
}

const ADMISSION_API: &str = "/apis/admissionregistration.k8s.io/v1";
const MANAGED_BY_SELECTOR: &str = "app.kubernetes.io/managed-by=kubectl-kapr";
const POLICIES: &str = "admissionpolicies";
const BINDINGS: &str = "admissionpolicybindings";

/// The request builder for the [`POLICIES`] or [`BINDINGS`] of this type.
fn policy_requests(policy_type: PolicyType, resource: &str) -> RequestBuilder {
    let prefix = match policy_type {
        PolicyType::Template | PolicyType::Pods => "mutating",
        PolicyType::Warning => "validating",
    };
    RequestBuilder::new(format!("{ADMISSION_API}/{prefix}{resource}"))
}

/// Separates rejections from other errors, such as missing permissions.
fn split_rejection<T>(
    operation: &str,
    response: kube::Result<T>,
) -> Result<Result<T, AdmissionRejection>, ClusterError> {
    match response {
        Ok(value) => Ok(Ok(value)),
        Err(kube::Error::Api(status))
            if matches!(
                ApiErrorClass::of(&status),
                ApiErrorClass::Denied | ApiErrorClass::Invalid | ApiErrorClass::TooLarge | ApiErrorClass::NotFound
            ) =>
        {
            Ok(Err(AdmissionRejection(errors::one_line(&status.message))))
        }
        Err(error) => Err(ClusterError::of(operation, &error)),
    }
}

fn parse_template(object: &Value) -> Result<TemplateResources, AdmissionRejection> {
    TemplateResources::of(object)
        .ok_or_else(|| AdmissionRejection("the API server's response has no valid pod template".to_owned()))
}

impl PolicyClient for KubeCluster {
    fn template<'a>(
        &'a self,
        workload: &'a WorkloadRef,
    ) -> BoxFuture<'a, Result<Option<TemplateResources>, ClusterError>> {
        async move { Ok(get_resolved_workload(&self.read, workload).await?.as_ref().and_then(TemplateResources::of)) }
            .boxed()
    }

    fn probe<'a>(&'a self, workload: &'a WorkloadRef, probe: &'a Probe) -> AdmissionFuture<'a, TemplateResources> {
        async move {
            let operation = format!("cannot dry-run a template change of {workload}");
            let params = PatchParams { dry_run: true, ..PatchParams::default() };
            let request =
                as_json_patch(workload_requests(workload).patch(&workload.name, &params, &Patch::Merge(&probe.0)));
            let response = split_rejection(&operation, send_json(&self.read, request).await)?;
            Ok(response.and_then(|object| parse_template(&object)))
        }
        .boxed()
    }

    fn dry_run_create_pod<'a>(
        &'a self,
        workload: &'a WorkloadRef,
        owner_uid: &'a str,
        overrides: Option<&'a TemplateResources>,
    ) -> AdmissionFuture<'a, TemplateResources> {
        async move {
            let operation = format!("cannot dry-run a new pod of {workload}");
            let object = get_resolved_workload(&self.read, workload).await?;
            let Some(object) = object else { return Ok(Err(AdmissionRejection(format!("{workload} is gone")))) };
            let body = pod_from_template(&object, workload, owner_uid, overrides).to_string().into_bytes();
            let params = PostParams { dry_run: true, ..PostParams::default() };
            let request = core_requests(workload, "pods").create(&params, body);
            let response = split_rejection(&operation, send_json(&self.read, request).await)?;
            // `parse_template` expects a workload with a UID, so the pod becomes the template of a dummy workload.
            Ok(response.and_then(|pod| parse_template(&json!({"metadata": {"uid": ""}, "spec": {"template": pod}}))))
        }
        .boxed()
    }

    fn installed<'a>(
        &'a self,
        workload: Option<&'a WorkloadRef>,
    ) -> BoxFuture<'a, Result<Vec<InstalledPolicy>, ClusterError>> {
        async move {
            let policies = match workload {
                Some(workload) => workload_policies(&self.read, workload).await,
                None => all_policies(&self.read).await,
            };
            policies.map_err(|error| ClusterError::of("cannot read admission policies", &error))
        }
        .boxed()
    }

    fn cached_as_absent<'a>(&'a self, workload: &'a WorkloadRef) -> BoxFuture<'a, bool> {
        async move {
            self.has_informers(&workload.namespace)
                && list_policies(&self.read, PolicyType::Template)
                    .await
                    .is_ok_and(|policies| policies.iter().all(|policy| policy.workload != *workload))
        }
        .boxed()
    }

    fn put<'a>(&'a self, manifest: &'a PolicyManifest) -> AdmissionFuture<'a, ()> {
        async move {
            // The first document is the policy, the second its binding.
            for (resource, document) in [POLICIES, BINDINGS].into_iter().zip(manifest.text.split("\n---\n")) {
                if let Err(rejection) =
                    self.apply_policy(manifest.policy_type, resource, &manifest.name, document).await?
                {
                    return Ok(Err(rejection));
                }
            }
            Ok(Ok(()))
        }
        .boxed()
    }

    fn bind<'a>(&'a self, policy_type: PolicyType, workload: &'a WorkloadRef) -> AdmissionFuture<'a, ()> {
        let (name, document) = (policy_name(policy_type, workload), binding_manifest(policy_type, workload));
        async move { self.apply_policy(policy_type, BINDINGS, &name, &document).await }.boxed()
    }

    fn unbind<'a>(&'a self, policy_type: PolicyType, name: &'a str) -> BoxFuture<'a, Result<(), ClusterError>> {
        self.delete_policy(policy_type, BINDINGS, name).boxed()
    }

    fn remove<'a>(&'a self, policy_type: PolicyType, name: &'a str) -> BoxFuture<'a, Result<(), ClusterError>> {
        async move {
            self.delete_policy(policy_type, BINDINGS, name).await?;
            self.delete_policy(policy_type, POLICIES, name).await
        }
        .boxed()
    }
}

impl KubeCluster {
    /// Applies one of the [`POLICIES`] or [`BINDINGS`].
    async fn apply_policy(
        &self,
        policy_type: PolicyType,
        resource: &str,
        name: &str,
        document: &str,
    ) -> Result<Result<(), AdmissionRejection>, ClusterError> {
        let params = PatchParams {
            force: true,
            field_manager: Some(self.field_manager.clone()),
            field_validation: Some(ValidationDirective::Strict),
            ..PatchParams::default()
        };
        let object = serde_saphyr::from_str::<Value>(document).expect("policy templates are valid YAML");
        let request = policy_requests(policy_type, resource).patch(name, &params, &Patch::Apply(object));
        let operation = format!("cannot write {} {name}", policy_type.kind());
        split_rejection(&operation, send_json(&self.write, request).await.map(drop))
    }

    /// Deletes one of the [`POLICIES`] or [`BINDINGS`].
    async fn delete_policy(&self, policy_type: PolicyType, resource: &str, name: &str) -> Result<(), ClusterError> {
        let request = policy_requests(policy_type, resource).delete(name, &DeleteParams::default());
        let removed = send_json_opt(&self.write, request).await.map(drop);
        removed.map_err(|error| ClusterError::of(format!("cannot remove {} {name}", policy_type.kind()), &error))
    }
}

/// The pod that the workload's controller would create.
pub(super) fn pod_from_template(
    workload: &Value,
    reference: &WorkloadRef,
    owner_uid: &str,
    overrides: Option<&TemplateResources>,
) -> Value {
    let template = &workload["spec"]["template"];
    let owner_kind = reference.kind.pod_owner();
    let mut spec = template["spec"].clone();
    for container in overrides.into_iter().flat_map(|overrides| &overrides.containers) {
        // The template may have changed since `overrides` was read.
        if let Some(target) = spec[container.list].get_mut(container.position) {
            target["resources"] = json!(container.block);
        }
    }
    // The StatefulSet controller adds these volumes itself.
    for claim in workload["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let name = &claim["metadata"]["name"];
        let volume = json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        let mut volumes = spec["volumes"].as_array().cloned().unwrap_or_default();
        volumes.retain(|volume| volume["name"] != *name);
        volumes.push(volume);
        spec["volumes"] = volumes.into();
    }
    let owner = json!({
        "apiVersion": owner_kind.api_version(), "kind": owner_kind.name(), "name": reference.name, "uid": owner_uid,
        "controller": true,
    });
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "generateName": "kapr-dry-run-",
            "labels": template["metadata"]["labels"],
            "annotations": template["metadata"]["annotations"],
            "ownerReferences": [owner],
        },
        "spec": spec,
    })
}

/// A workload's policies. The warning policy never exists alone, so it is read only if a mutating policy exists.
async fn workload_policies(client: &Client, workload: &WorkloadRef) -> kube::Result<Vec<InstalledPolicy>> {
    let read = |policy_type| get_policy(client, policy_type, workload);
    let mutating = try_join_all([PolicyType::Template, PolicyType::Pods].map(read)).await?;
    let mut policies = mutating.into_iter().flatten().collect::<Vec<_>>();
    if !policies.is_empty() {
        policies.extend(read(PolicyType::Warning).await?);
    }
    Ok(policies)
}

/// Lists the policies of all workloads. Template and pod policies have the same kind, so one list returns both.
async fn all_policies(client: &Client) -> kube::Result<Vec<InstalledPolicy>> {
    let lists = [PolicyType::Template, PolicyType::Warning].map(|policy_type| list_policies(client, policy_type));
    Ok(try_join_all(lists).await?.concat())
}

async fn get_policy(
    client: &Client,
    policy_type: PolicyType,
    workload: &WorkloadRef,
) -> kube::Result<Option<InstalledPolicy>> {
    let name = policy_name(policy_type, workload);
    let read =
        |resource| send_json_opt(client, policy_requests(policy_type, resource).get(&name, &GetParams::default()));
    let policy = match read(POLICIES).await {
        // Only `--persist-warn` needs permission to read warning policies.
        Err(kube::Error::Api(status)) if policy_type == PolicyType::Warning && status.is_forbidden() => None,
        response => response?,
    };
    let Some(policy) = policy else { return Ok(None) };
    let bound = match read(BINDINGS).await {
        // If the binding cannot be read, assume that the policy is bound.
        Err(kube::Error::Api(status)) if status.is_forbidden() => true,
        binding => binding?.is_some(),
    };
    Ok(InstalledPolicy::of(&policy, bound))
}

/// Lists kapr's policies of the same Kubernetes kind as `policy_type`, for all workloads.
async fn list_policies(client: &Client, policy_type: PolicyType) -> kube::Result<Vec<InstalledPolicy>> {
    let params = ListParams::default().labels(MANAGED_BY_SELECTOR);
    let read = |resource| send_json_opt(client, policy_requests(policy_type, resource).list(&params));
    let lists = futures::try_join!(read(POLICIES), read(BINDINGS));
    let (policies, bindings) = match lists {
        Err(kube::Error::Api(status)) if policy_type == PolicyType::Warning && status.is_forbidden() => (None, None),
        lists => lists?,
    };
    let bindings = list_items(bindings);
    let parse = |mut policy: Value| {
        // List items omit their kind.
        policy["kind"] = policy_type.kind().into();
        let is_bound = bindings.iter().any(|binding| binding["spec"]["policyName"] == policy["metadata"]["name"]);
        InstalledPolicy::of(&policy, is_bound)
    };
    Ok(list_items(policies).into_iter().filter_map(parse).collect())
}
