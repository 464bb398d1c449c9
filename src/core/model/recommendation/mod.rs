//! A recommendation: the target resources for one workload's containers, validated on construction.

pub(crate) mod duration_text;
pub mod revision;
pub(crate) mod sheet_columns;
pub mod stable_hash;
pub mod steps;

use serde::{Deserialize, Serialize};

use super::resources::{ContainerResources, ResourceKey, Resources};
use super::workload::WorkloadRef;
use crate::core::base::quote::quote;

/// A validated recommendation. Only the keys that it sets are changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recommendation {
    pub workload: WorkloadRef,
    containers: ContainerResources,
}

/// More than any real pod has. Bounds the record size for untrusted input.
pub(crate) const MAX_CONTAINERS: usize = 256;

/// The maximum lengths of a DNS-1123 subdomain and label.
const MAX_SUBDOMAIN_LENGTH: usize = 253;
const MAX_LABEL_LENGTH: usize = 63;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecommendationError {
    #[error("recommendation for {0} names no container: write at least one under spec.containers, or use --set")]
    NoContainers(String),
    #[error("recommendation for {workload} names {count} containers: at most {MAX_CONTAINERS} are allowed")]
    TooManyContainers { workload: String, count: usize },
    #[error(
        "container {container:?}: no request or limit is set; set at least one of requests.cpu, requests.memory, limits.cpu, limits.memory"
    )]
    NoValues { container: String },
    #[error("container {container:?}: {request} {request_value} is above {limit} {limit_value}")]
    RequestAboveLimit {
        container: String,
        request: ResourceKey,
        request_value: String,
        limit: ResourceKey,
        limit_value: String,
    },
    #[error(
        "{what} {} is not a valid name: lower-case letters, digits, '-' and '.' only, at most {max} characters",
        quote(.name)
    )]
    BadName { what: &'static str, name: String, max: usize },
}

impl Recommendation {
    pub fn new(workload: WorkloadRef, containers: ContainerResources) -> Result<Self, RecommendationError> {
        check_name("workload name", &workload.name, MAX_SUBDOMAIN_LENGTH)?;
        check_name("namespace", &workload.namespace, MAX_LABEL_LENGTH)?;
        if containers.is_empty() {
            return Err(RecommendationError::NoContainers(workload.to_string()));
        }
        if containers.len() > MAX_CONTAINERS {
            return Err(RecommendationError::TooManyContainers {
                workload: workload.to_string(),
                count: containers.len(),
            });
        }
        for (name, resources) in &containers {
            check_name("container name", name, MAX_LABEL_LENGTH)?;
            check_container(name, resources)?;
        }
        Ok(Self { workload, containers })
    }

    /// For an edit that only removes values.
    pub(crate) fn without_values(workload: WorkloadRef) -> Self {
        Self { workload, containers: ContainerResources::new() }
    }

    /// The target values by container name.
    pub fn containers(&self) -> &ContainerResources {
        &self.containers
    }
}

fn check_container(name: &str, resources: &Resources) -> Result<(), RecommendationError> {
    if resources.is_empty() {
        return Err(RecommendationError::NoValues { container: name.to_owned() });
    }
    let Some((request, limit)) = resources.request_above_limit() else { return Ok(()) };
    let exact = |key: ResourceKey| key.exact(resources.get(key).unwrap_or_default());
    Err(RecommendationError::RequestAboveLimit {
        container: name.to_owned(),
        request,
        request_value: exact(request),
        limit,
        limit_value: exact(limit),
    })
}

/// Whether this is a valid object name of at most `max` characters. An invalid name must not be used in a request URL.
pub(crate) fn is_valid_name(name: &str, max: usize) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    !name.is_empty()
        && name.len() <= max
        && name.chars().all(|c| is_alphanumeric(c) || c == '-' || c == '.')
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
}

/// Checks for a DNS-1123 subdomain. Container names also forbid dots, which is left to the API server.
fn check_name(field: &'static str, name: &str, max: usize) -> Result<(), RecommendationError> {
    if is_valid_name(name, max) {
        Ok(())
    } else {
        Err(RecommendationError::BadName { what: field, name: name.to_owned(), max })
    }
}
