//! The current usage of pods, from `metrics.k8s.io`.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::api::ListParams;
use kube::core::Request;
use serde::Deserialize;

use crate::cluster::errors::{format_error, one_line};
use crate::cluster::wire::partial_pod::Quantities;
use crate::cluster::wire::pods_api::Page;
use crate::core::model::pod::PodView;
use crate::core::model::pod::current_usage::{ContainerMetrics, NoUsage, PodMetrics};

/// No command waits longer for something that only adds to its answer.
pub(super) const USAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// By namespace and name.
#[derive(Default, Debug)]
pub(crate) struct UsageListing(BTreeMap<Box<str>, BTreeMap<Box<str>, PodMetrics>>);

#[derive(Deserialize)]
struct Item {
    metadata: Names,
    timestamp: Option<Timestamp>,
    window: Option<String>,
    containers: Option<Vec<Container>>,
}

#[derive(Deserialize)]
struct Names {
    namespace: Box<str>,
    name: Box<str>,
}

#[derive(Deserialize)]
struct Container {
    name: Box<str>,
    usage: Option<Quantities>,
}

impl UsageListing {
    /// `client` must not retry, or a stopped server would cost the whole timeout.
    pub(crate) async fn read(
        client: &Client,
        namespace: Option<&str>,
        selector: &str,
        limit: Duration,
    ) -> Result<Self, NoUsage> {
        // Most servers have only the beta version so far.
        match Self::read_version(client, "v1beta1", namespace, selector, limit).await {
            Err(NoUsage::NotInstalled) => Self::read_version(client, "v1", namespace, selector, limit).await,
            answer => answer,
        }
    }

    async fn read_version(
        client: &Client,
        version: &str,
        namespace: Option<&str>,
        selector: &str,
        limit: Duration,
    ) -> Result<Self, NoUsage> {
        let scope = namespace.map_or_else(String::new, |namespace| format!("/namespaces/{namespace}"));
        let request = Request::new(format!("/apis/metrics.k8s.io/{version}{scope}/pods"))
            .list(&ListParams::default().labels(selector));
        let request = request.map_err(|error| NoUsage::Failed(error.to_string()))?;

        let page = match tokio::time::timeout(limit, client.request::<Page<Item>>(request)).await {
            Ok(Ok(page)) => page,
            Ok(Err(kube::Error::Api(status))) if status.code == 404 => return Err(NoUsage::NotInstalled),
            Ok(Err(kube::Error::Api(status))) if status.code == 403 => return Err(NoUsage::Forbidden),
            Ok(Err(kube::Error::Api(status))) if status.code == 503 => {
                return Err(NoUsage::Failed("its server is unavailable".to_owned()));
            }
            Ok(Err(error)) => return Err(NoUsage::Failed(one_line(&format_error(&error)))),
            Err(_) => return Err(NoUsage::Silent(limit)),
        };

        let mut listing = Self::default();
        for Item { metadata, timestamp, window, containers } in page.items.into_iter().flatten() {
            let Some(at) = timestamp else { continue };
            let window = window.and_then(|text| text.parse::<SignedDuration>().ok()).unwrap_or_default().unsigned_abs();
            let containers = containers
                .into_iter()
                .flatten()
                .filter_map(|one| Some(ContainerMetrics { usage: one.usage?.amounts(), name: one.name }));
            listing
                .0
                .entry(metadata.namespace)
                .or_default()
                .insert(metadata.name, PodMetrics { at, window, containers: containers.collect() });
        }
        Ok(listing)
    }

    pub(crate) fn of_pod(&self, namespace: &str, name: &str) -> Option<&PodMetrics> {
        self.0.get(namespace)?.get(name)
    }

    /// Fails if pods are running, and none of them has a sample.
    pub(crate) fn apply_to<'a>(
        &self,
        pods: impl Iterator<Item = (&'a str, &'a mut PodView)>,
        now: Timestamp,
    ) -> Result<(), NoUsage> {
        let mut is_running = false;
        let mut is_sampled = false;
        for (namespace, pod) in pods {
            if let Some(metrics) = self.of_pod(namespace, &pod.name) {
                metrics.apply_to(pod, now);
            }
            is_running |= pod.is_ready();
            is_sampled |= pod.containers.values().any(|container| !container.usage.is_empty());
        }
        if is_running && !is_sampled { Err(NoUsage::NoSamples) } else { Ok(()) }
    }
}
