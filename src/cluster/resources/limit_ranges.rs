//! The constraints of a namespace's `LimitRange`s.

use k8s_openapi::api::core::v1 as api;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::cluster::ClusterError;
use crate::cluster::wire::convert::amounts;
use crate::core::model::resources::quantity::Millicores;
use crate::core::preflight::limit_range::{LimitRange, LimitRanges};

pub(crate) async fn read(client: &Client, namespace: &str) -> Result<LimitRanges, ClusterError> {
    let list = Api::<api::LimitRange>::namespaced(client.clone(), namespace).list(&ListParams::default()).await;
    let list =
        list.map_err(|error| ClusterError::of(format!("cannot list limitranges in namespace {namespace}"), &error))?;
    let items = list.items.into_iter().filter_map(|range| range.spec).flat_map(|spec| spec.limits).collect::<Vec<_>>();
    let strictest = |kind: &str| {
        let ranges = items.iter().filter(|item| item.type_ == kind).map(limit_range);
        ranges.fold(LimitRange::default(), LimitRange::intersect)
    };
    Ok(LimitRanges { container: strictest("Container"), pod: strictest("Pod") })
}

fn limit_range(item: &api::LimitRangeItem) -> LimitRange {
    // A ratio has no unit. Parsing it as millicores gives thousandths, for memory as well as for CPU.
    let thousandths =
        |name| Millicores::parse(&item.max_limit_request_ratio.as_ref()?.get(name)?.0).ok().map(Millicores::get);
    LimitRange {
        min: item.min.as_ref().map_or_default(amounts),
        max: item.max.as_ref().map_or_default(amounts),
        default: item.default.as_ref().map_or_default(amounts),
        default_request: item.default_request.as_ref().map_or_default(amounts),
        max_ratio: ["cpu", "memory"].map(thousandths),
    }
}
