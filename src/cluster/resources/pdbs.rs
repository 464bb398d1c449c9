//! `PodDisruptionBudget`s, listed once and matched against any number of pods.

use std::collections::BTreeMap;

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use super::workloads;
use crate::cluster::cache::list_watch::list;
use crate::cluster::{ClusterError, errors};
use crate::core::eviction::budget::BudgetView;

const PAGE_SIZE: u32 = 500;

/// The PDBs of a namespace, with their selectors.
pub(crate) struct PdbList(Vec<(LabelSelector, BudgetView)>);

impl PdbList {
    pub(crate) async fn list(client: &Client, namespace: &str) -> Result<Self, ClusterError> {
        let api = Api::<PodDisruptionBudget>::namespaced(client.clone(), namespace);
        list(&api, ListParams::default().limit(PAGE_SIZE), "PodDisruptionBudgets", view).await.map(Self)
    }

    pub(crate) fn selectors(&self) -> impl Iterator<Item = (&str, &LabelSelector)> {
        self.0.iter().map(|(selector, budget)| (budget.name.as_str(), selector))
    }

    /// The PDBs that select a pod with these labels.
    pub(crate) fn covering(&self, labels: &BTreeMap<String, String>) -> Vec<BudgetView> {
        let covers = |selector: &LabelSelector| workloads::selects(selector, labels);
        self.0.iter().filter(|(selector, _)| covers(selector)).map(|(_, budget)| budget.clone()).collect()
    }
}

fn view(budget: &PodDisruptionBudget) -> Option<(LabelSelector, BudgetView)> {
    let spec = budget.spec.as_ref()?;
    let selector = spec.selector.clone()?;
    let conditions = budget.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let sync_failure = conditions.iter().find(|condition| condition.reason == "SyncFailed");
    let status_count = |pick: fn(&PodDisruptionBudgetStatus) -> Option<i32>| {
        budget.status.as_ref().and_then(pick).unwrap_or_default().into()
    };
    let percent = |share: u8| Some(IntOrString::String(format!("{share}%")));
    let view = BudgetView {
        name: budget.name_any(),
        healthy: status_count(|status| status.current_healthy),
        needed: status_count(|status| status.desired_healthy),
        allowed: status_count(|status| status.disruptions_allowed),
        expected: status_count(|status| status.expected_pods),
        sync_error: sync_failure.map_or_default(|condition| errors::one_line(&condition.message)),
        blocks_at_any_size: matches!(spec.max_unavailable, Some(IntOrString::Int(0)))
            || spec.max_unavailable == percent(0)
            || spec.min_available == percent(100),
        has_integer_min_available: matches!(spec.min_available, Some(IntOrString::Int(_))),
        always_allows_unhealthy: spec.unhealthy_pod_eviction_policy.as_deref() == Some("AlwaysAllow"),
    };
    Some((selector, view))
}
