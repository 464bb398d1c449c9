//! The limits and usage of a namespace's `ResourceQuota`s.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceQuota;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::cluster::KubeCluster;
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::preflight::capacity::QuotaUsage;
use crate::core::status::remedy::quota::QuotaAmounts;

/// The quotas that are unscoped, or scoped only to long-running pods or to pods with requests; `None` if unreadable.
/// Quotas with other scopes are checked only by the server dry run.
pub(crate) async fn quotas(client: &Client, namespace: &str) -> Option<Vec<QuotaUsage>> {
    let api = Api::<ResourceQuota>::namespaced(client.clone(), namespace);
    let quotas = api.list(&ListParams::default()).await.ok()?;
    let quotas = quotas.items.into_iter().filter_map(|quota| {
        let spec = quota.spec?;
        let is_supported = |scope: &String| matches!(scope.as_str(), "NotTerminating" | "NotBestEffort");
        let status = quota.status.unwrap_or_default();
        (spec.scope_selector.is_none() && spec.scopes.iter().flatten().all(is_supported)).then(|| QuotaUsage {
            name: quota.metadata.name.unwrap_or_default().into(),
            hard: quota_resources(&status.hard.or(spec.hard).unwrap_or_default()),
            used: quota_resources(&status.used.unwrap_or_default()),
        })
    });
    Some(quotas.collect())
}

impl KubeCluster {
    pub(crate) async fn quotas(&self, namespace: &str) -> Option<Vec<QuotaUsage>> {
        quotas(&self.read, namespace).await
    }

    /// `None` if it is gone or unreadable.
    pub(crate) async fn quota_amounts(&self, namespace: &str, name: &str) -> Option<QuotaAmounts> {
        let api = Api::<ResourceQuota>::namespaced(self.read.clone(), namespace);
        let quotas = api.list(&ListParams::default()).await.ok()?;
        let quota = quotas.items.into_iter().find(|quota| quota.metadata.name.as_deref() == Some(name))?;
        Some(QuotaAmounts { hard: texts(quota.spec?.hard?), used: texts(quota.status?.used?) })
    }
}

fn texts(quantities: BTreeMap<String, Quantity>) -> BTreeMap<String, String> {
    quantities.into_iter().map(|(name, quantity)| (name, quantity.0)).collect()
}

/// Parses a quota's `hard` or `used`. `cpu` and `memory` are aliases for `requests.cpu` and `requests.memory`.
fn quota_resources(list: &BTreeMap<String, Quantity>) -> Resources {
    let mut resources = Resources::default();
    let names = |key: ResourceKey| [Some(key.path()), key.path().strip_prefix("requests.")];
    for key in ResourceKey::ALL {
        let text = names(key).into_iter().flatten().find_map(|name| list.get(name)).map(|quantity| &*quantity.0);
        let cpu = |text| Millicores::parse(text).map(Millicores::get).ok();
        let memory = |text| Bytes::parse(text).map(Bytes::get).ok();
        resources.set(key, if key.is_cpu() { text.and_then(cpu) } else { text.and_then(memory) });
    }
    resources
}
