//! A `VerticalPodAutoscaler` as a recommendation: each container's target becomes its requests. `controlledValues` is
//! passed on, because the resulting limits depend on the workload's template.
//!
//! - With `controlledValues: RequestsAndLimits`, the default, a limit in the template scales with its request: 100m
//!   with a limit of 200m becomes 250m with 500m. With `RequestsOnly`, the limit is unchanged and caps the request.
//! - If the namespace has a `LimitRange`, requests are adjusted until they and their limits fit it, as the VPA does.
//!   Its default limits count as template limits. No other limit is added.
//! - `kubectl kapr revision` has no template, so it prints the revision of the requests alone.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::Deserialize;
use serde_saphyr::Spanned;

use super::diagnostic::InputError;
use super::text::Document;
use super::{LoadedRecommendation, Origin, UnusableEntry, quantity};
use crate::core::analysis::usage::MIN_HISTORY;
use crate::core::base::quote::quote;
use crate::core::base::time::after;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::recommender::RecommenderOptions;
use crate::core::record::run::policy::PolicyPatch;

/// The prefix of every `apiVersion` of the VPA.
pub(crate) const API_VERSION_PREFIX: &str = "autoscaling.k8s.io/";
pub(crate) const KIND: &str = "VerticalPodAutoscaler";

/// The fields that kapr reads. Unknown fields are allowed.
#[derive(Deserialize)]
pub(crate) struct VpaObject {
    metadata: Option<Metadata>,
    spec: Spec,
    status: Option<Status>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    creation_timestamp: Option<String>,
    namespace: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    target_ref: Target,
    resource_policy: Option<ResourcePolicy>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Target {
    api_version: Option<String>,
    kind: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResourcePolicy {
    container_policies: Option<Vec<ContainerPolicy>>,
}

/// The policy for one container, or with `*` for all others.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerPolicy {
    container_name: Option<String>,
    mode: Option<String>,
    controlled_values: Option<String>,
}

#[derive(Deserialize)]
struct Status {
    recommendation: Option<VpaRecommendation>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VpaRecommendation {
    container_recommendations: Option<Vec<VpaContainerRecommendation>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VpaContainerRecommendation {
    container_name: String,
    target: Amounts,
    upper_bound: Option<Amounts>,
}

#[derive(Deserialize)]
struct Amounts {
    cpu: Option<Spanned<String>>,
    memory: Option<Spanned<String>>,
}

impl VpaObject {
    pub(crate) fn into_recommendation(
        self,
        document: &Document<'_>,
        default_namespace: &str,
        origin: Origin,
    ) -> Result<LoadedRecommendation, UnusableEntry> {
        let Target { api_version, kind, name } = self.spec.target_ref;
        let workload_label = format!("{}/{name}", kind.to_lowercase());
        let created =
            self.metadata.as_ref().and_then(|metadata| metadata.creation_timestamp.as_ref()?.parse::<Timestamp>().ok());
        let namespace = self.metadata.and_then(|metadata| metadata.namespace);
        let has_namespace = namespace.is_some();
        let namespace = namespace.unwrap_or_else(|| default_namespace.to_owned());
        let unusable = |error| UnusableEntry { workload: workload_label.clone(), namespace: namespace.clone(), error };
        let invalid = |text: String| unusable(InputError::at_line(origin.line.unwrap_or(1), text));
        let version = api_version.as_deref().unwrap_or(WorkloadKind::APPS_API_VERSION);
        let known = WorkloadKind::VPA_AND_KRR_KINDS.into_iter().find(|known| known.name() == kind);
        let Some(kind) = known.filter(|kind| version == kind.api_version()) else {
            return Err(invalid(format!("a {} of {} cannot be resized", quote(&kind), quote(version))));
        };
        let workload = WorkloadRef { kind, namespace: namespace.clone(), name };
        let recommended = self.status.and_then(|status| status.recommendation?.container_recommendations);
        let recommended =
            recommended.ok_or_else(|| invalid(format!("its {KIND} has no recommendation in its status yet")))?;
        let policies = self.spec.resource_policy.and_then(|policy| policy.container_policies).unwrap_or_default();
        let (mut containers, mut proportional_limits) = (ContainerResources::new(), BTreeSet::new());
        let mut is_unsure = false;
        for VpaContainerRecommendation { container_name, target, upper_bound } in recommended {
            let policy_for =
                |name: &str| policies.iter().find(|policy| policy.container_name.as_deref().unwrap_or("*") == name);
            let policy = policy_for(&container_name).or_else(|| policy_for("*"));
            if policy.and_then(|policy| policy.mode.as_deref()) == Some("Off") {
                continue;
            }
            if policy.and_then(|policy| policy.controlled_values.as_deref()) != Some("RequestsOnly") {
                proportional_limits.insert(container_name.clone());
            }
            let requests = target.requests(document).map_err(unusable)?;
            is_unsure |= upper_bound.is_some_and(|bound| bound.is_over_twice(&requests, document));
            containers.insert(container_name, requests);
        }
        let recommendation = Recommendation::new(workload, containers).map_err(|error| invalid(error.to_string()))?;
        let unsure_until = created.filter(|_| is_unsure).map(|created| after(created, MIN_HISTORY));
        let recommender_options =
            Some(RecommenderOptions { proportional_limits, caps_to_limit_range: true, unsure_until });
        Ok(LoadedRecommendation {
            comments: Vec::new(),
            recommendation,
            policy: PolicyPatch::default(),
            origin,
            has_namespace,
            recommender_options,
        })
    }
}

impl Amounts {
    /// The VPA multiplies its upper bound by 1 + 1 / days of data. At first, that gives more than any request can have.
    fn is_over_twice(&self, target: &Resources, document: &Document<'_>) -> bool {
        let Ok(bounds) = self.requests(document) else { return true };
        target.present().any(|(key, amount)| bounds.get(key) > Some(amount.saturating_mul(2)))
    }

    fn requests(&self, document: &Document<'_>) -> Result<Resources, InputError> {
        let mut requests = Resources::default();
        for (name, key, given) in
            [("cpu", ResourceKey::RequestsCpu, &self.cpu), ("memory", ResourceKey::RequestsMemory, &self.memory)]
        {
            let Some(given) = given else { continue };
            let value = quantity::parse(key, &given.value);
            let error = |why| InputError::at(document.span(given.referenced), format!("target.{name}: {why}"));
            requests.set(key, Some(value.map_err(error)?));
        }
        Ok(requests)
    }
}
