//! The container constraints of a namespace's `LimitRange`s.

use k8s_openapi::api::core::v1 as api;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::cluster::ClusterError;
use crate::cluster::wire::convert::amounts;
use crate::core::preflight::limit_range::LimitRange;

pub async fn read(client: &Client, namespace: &str) -> Result<LimitRange, ClusterError> {
    let list = Api::<api::LimitRange>::namespaced(client.clone(), namespace).list(&ListParams::default()).await;
    let list =
        list.map_err(|error| ClusterError::of(format!("cannot list limitranges in namespace {namespace}"), &error))?;
    let items = list.items.into_iter().filter_map(|range| range.spec).flat_map(|spec| spec.limits);
    let ranges = items.filter(|item| item.type_ == "Container").map(|item| LimitRange {
        min: item.min.as_ref().map(amounts).unwrap_or_default(),
        max: item.max.as_ref().map(amounts).unwrap_or_default(),
        default: item.default.as_ref().map(amounts).unwrap_or_default(),
    });
    Ok(ranges.fold(LimitRange::default(), LimitRange::intersect))
}
