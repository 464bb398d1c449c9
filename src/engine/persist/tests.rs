//! Policy installation against a fake cluster that activates policies with a delay, as a real one does.

use std::sync::Mutex;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::*;
use crate::cluster::persist::AdmissionFuture;
use crate::core::model::workload::WorkloadKind;
use crate::core::record::persist::Persist;
use crate::core::testing::containers;

/// The number of admission requests after which a policy change takes effect.
const ACTIVATION_LAG: u32 = 4;

/// The fake cluster's state. Its only resource value is a CPU request.
#[derive(Default)]
struct FakePolicyState {
    cpu: String,
    revision: Option<String>,
    policy: Option<PolicyManifest>,
    /// The policy in effect, which lags `policy` by a few requests.
    active: Option<PolicyManifest>,
    requests_until_active: u32,
    refuses_policies: bool,
}

#[derive(Default)]
struct FakePolicyClient(Mutex<FakePolicyState>);

fn template(cpu: &str, revision: Option<&str>) -> TemplateResources {
    let meta = revision.map_or(json!({}), |revision| json!({"annotations": {"kapr.dev/revision": revision}}));
    let containers = json!([{"name": "app", "resources": {"requests": {"cpu": cpu}}}]);
    let object =
        json!({"metadata": {"uid": "w"}, "spec": {"template": {"metadata": meta, "spec": {"containers": containers}}}});
    TemplateResources::of(&object).unwrap()
}

impl FakePolicyClient {
    fn with_cpu_request(cpu: &str) -> Self {
        Self(Mutex::new(FakePolicyState { cpu: cpu.into(), ..FakePolicyState::default() }))
    }

    /// Applies a manifest that changes the template and has this CPU request.
    fn apply_manifest(&self, cpu: &str) {
        let response = self.admit(cpu);
        let mut state = self.0.lock().unwrap();
        (state.cpu, state.revision) = (response.get("app").unwrap().requests["cpu"].clone(), response.revision);
    }

    /// Simulates admission of a template with this CPU request. The active policy replaces a value in its `from`
    /// blocks with `want`. Each call also counts down `requests_until_active`.
    fn admit(&self, cpu: &str) -> TemplateResources {
        let mut state = self.0.lock().unwrap();
        if state.requests_until_active == 0 {
            state.active = state.policy.clone();
        }
        state.requests_until_active = state.requests_until_active.saturating_sub(1);
        let updated = template(cpu, state.revision.as_deref());
        match &state.active {
            Some(manifest) if manifest.blocks.from["app"].contains(updated.get("app").unwrap()) => {
                template(&manifest.blocks.want["app"].requests["cpu"], Some(&manifest.revision))
            }
            _ => updated,
        }
    }
}

impl PolicyClient for FakePolicyClient {
    fn template<'a>(&'a self, _: &'a WorkloadRef) -> BoxFuture<'a, Result<Option<TemplateResources>, ClusterError>> {
        let state = self.0.lock().unwrap();
        let observed = template(&state.cpu, state.revision.as_deref());
        async move { Ok(Some(observed)) }.boxed()
    }

    fn probe<'a>(&'a self, _: &'a WorkloadRef, probe: &'a Probe) -> AdmissionFuture<'a, TemplateResources> {
        let live = self.0.lock().unwrap().cpu.clone();
        let sent =
            probe.0.as_array().unwrap().iter().find_map(|operation| operation["value"]["requests"]["cpu"].as_str());
        let response = self.admit(sent.unwrap_or(&live));
        async move { Ok(Ok(response)) }.boxed()
    }

    fn dry_run_create_pod<'a>(
        &'a self,
        _: &'a WorkloadRef,
        _: &'a str,
        _: Option<&'a TemplateResources>,
    ) -> AdmissionFuture<'a, TemplateResources> {
        unreachable!("no test uses a pod policy")
    }

    fn installed<'a>(
        &'a self,
        _: Option<&'a WorkloadRef>,
    ) -> BoxFuture<'a, Result<Vec<InstalledPolicy>, ClusterError>> {
        let policy = self.0.lock().unwrap().policy.clone().map(|manifest| {
            let text = manifest.text.split("\n---\n").next().unwrap().to_owned();
            InstalledPolicy::of(&serde_saphyr::from_str::<Value>(&text).unwrap(), true).unwrap()
        });
        async move { Ok(policy.into_iter().collect()) }.boxed()
    }

    fn put<'a>(&'a self, manifest: &'a PolicyManifest) -> AdmissionFuture<'a, ()> {
        let mut state = self.0.lock().unwrap();
        let response = if state.refuses_policies { Err(AdmissionRejection("denied".into())) } else { Ok(()) };
        if response.is_ok() {
            (state.policy, state.requests_until_active) = (Some(manifest.clone()), ACTIVATION_LAG);
        }
        async move { Ok(response) }.boxed()
    }

    fn bind<'a>(&'a self, _: PolicyType, _: &'a WorkloadRef) -> AdmissionFuture<'a, ()> {
        unreachable!("only an adoption suspends policies")
    }

    fn unbind<'a>(&'a self, _: PolicyType, _: &'a str) -> BoxFuture<'a, Result<(), ClusterError>> {
        unreachable!("only an adoption suspends policies")
    }

    fn remove<'a>(&'a self, _: PolicyType, _: &'a str) -> BoxFuture<'a, Result<(), ClusterError>> {
        let mut state = self.0.lock().unwrap();
        (state.policy, state.requests_until_active) = (None, ACTIVATION_LAG);
        async { Ok(()) }.boxed()
    }
}

fn web() -> WorkloadRef {
    WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() }
}

fn persist_request(cpu: &str, revision: &str) -> PersistRequest {
    let target = containers(&[("app", &format!("requests.cpu={cpu}"))]);
    PersistRequest {
        workload: web(),
        uid: "w".into(),
        revision: revision.into(),
        mode: Persist::AdmissionOnNextPodTemplateChange,
        warn: false,
        by: "ana@laptop".into(),
        validated: target.clone(),
        target,
        owners: std::collections::BTreeSet::new(),
    }
}

#[tokio::test(start_paused = true)]
async fn installation_waits_until_the_policy_is_active() {
    let client = FakePolicyClient::with_cpu_request("100m");
    assert_eq!(install_policies(&client, &persist_request("250m", "aaaa")).await, PersistOutcome::Pending);
    assert!(client.0.lock().unwrap().active.is_some());
    client.apply_manifest("100m");
    assert_eq!(client.0.lock().unwrap().cpu, "250m");
    // The template now has the values.
    assert_eq!(install_policies(&client, &persist_request("250m", "aaaa")).await, PersistOutcome::InTemplate);
}

#[tokio::test(start_paused = true)]
async fn a_refused_policy_leaves_nothing() {
    let client = FakePolicyClient::with_cpu_request("100m");
    client.0.lock().unwrap().refuses_policies = true;
    let outcome = install_policies(&client, &persist_request("250m", "aaaa")).await;
    assert_eq!(outcome, PersistOutcome::Failed { message: "denied".into(), policy_may_remain: false });
    assert!(client.0.lock().unwrap().policy.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_pending_policy_is_removed_and_verified_gone() {
    let client = FakePolicyClient::with_cpu_request("100m");
    install_policies(&client, &persist_request("250m", "aaaa")).await;
    assert_eq!(remove_pending_policy(&client, &web(), None).await.unwrap(), Some("aaaa".to_owned()));
    assert!(client.0.lock().unwrap().active.is_none());
    assert_eq!(remove_pending_policy(&client, &web(), None).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn removing_a_pending_revision_keeps_the_persisted_one() {
    let client = FakePolicyClient::with_cpu_request("100m");
    install_policies(&client, &persist_request("250m", "aaaa")).await;
    client.apply_manifest("100m");
    // The revision is in the template, so nothing is pending.
    assert_eq!(remove_pending_policy(&client, &web(), None).await.unwrap(), None);
    assert_eq!(install_policies(&client, &persist_request("300m", "bbbb")).await, PersistOutcome::Pending);
    assert_eq!(remove_pending_policy(&client, &web(), None).await.unwrap(), Some("bbbb".to_owned()));
    client.apply_manifest("100m");
    let state = client.0.lock().unwrap();
    assert_eq!((state.cpu.as_str(), state.revision.as_deref()), ("250m", Some("aaaa")));
}
