//! Whether the current series of a workload include those of another cluster, whatever label tells the clusters apart.
//!
//! | two series | differ in | result |
//! |---|---|---|
//! | of `web-0`, and of a pod that this cluster lacks | `region` | another cluster |
//! | the same | `node` | a pod that was just deleted |
//! | both of `web-0` | `region` and `id` | another cluster |
//! | both of `web-0` | `prometheus_replica` | an HA pair |
//!
//! This method has two limits:
//!
//! - Another cluster whose pods do not run now is found only by the label `cluster`.
//! - A pod that was deleted in the last five minutes can pass for another cluster's, if a custom node label is on its
//!   series.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::core::analysis::measurement::expected::ExpectedPods;
use crate::core::analysis::measurement::window::cgroup_matches_pod;
use crate::core::analysis::series::{HistorySeries, Labels};

/// They differ between the containers of one cluster.
const CONTAINER_LABELS: [&str; 9] = ["id", "name", "cpu", "image", "uid", "instance", "host", "hostname", "shard"];

/// Parts of the names of labels that differ between the pods or nodes of one cluster. Some charts copy all node labels.
const LOCAL_LABEL_PARTS: [&str; 8] = ["pod", "container", "node", "instance_type", "pool", "_io_", "_com_", "_sh_"];

/// Parts of the names of labels that differ between two scrapes of one container.
const SCRAPER_LABEL_PARTS: [&str; 6] = ["replica", "prometheus", "job", "metrics_path", "service", "endpoint"];

fn has_part(name: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| name.contains(part))
}

fn names_cluster(name: &str) -> bool {
    name.to_ascii_lowercase().contains("cluster")
}

/// Whether two series for one pod name are from two clusters that this label tells apart.
fn are_namesakes(one: &Labels, other: &Labels, name: &str) -> bool {
    let agree_on = |name: &str| one.get(name).zip(other.get(name)).map(|(one, other)| one == other);
    if one.pod != other.pod || one.container != other.container || agree_on(name) != Some(false) {
        return false;
    }
    // A restarted container has another ID too, but stays on its node.
    let same_node = agree_on("node").or(agree_on("instance"));
    if names_cluster(name) {
        true
    } else if has_part(name, &SCRAPER_LABEL_PARTS) {
        !name.contains("replica") && agree_on("id") == Some(false) && same_node == Some(false)
    } else {
        agree_on("id").or(same_node) != Some(true)
    }
}

/// A label that tells clusters apart, and those of its values that may be this cluster's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MixedClusters {
    label: String,
    pub values: BTreeSet<String>,
}

impl MixedClusters {
    fn by(label: &str, series: &[&Labels]) -> Self {
        let values = series.iter().map(|labels| labels.get(label).unwrap_or_default().to_owned());
        Self { label: label.to_owned(), values: values.collect() }
    }

    /// From series of any time, of which only a label that names the cluster says anything.
    pub(crate) fn in_history(series: &[&Labels], running: &BTreeSet<&str>) -> Option<Self> {
        let label = telling_labels(series)
            .into_iter()
            .filter(|name| names_cluster(name))
            .find(|name| series.iter().filter_map(|labels| labels.get(name)).collect::<BTreeSet<_>>().len() > 1)?;

        let own = series.iter().copied().filter(|labels| running.contains(&*labels.pod)).collect::<Vec<_>>();
        Some(Self::by(label, if own.is_empty() { series } else { &own }))
    }

    /// From the current series with all of their labels, which can be compared with the running pods.
    pub(crate) fn now(series: &[&Labels], running: &BTreeSet<&str>) -> Option<Self> {
        let (own, strangers): (Vec<&Labels>, Vec<&Labels>) =
            series.iter().partition(|labels| running.contains(&*labels.pod));
        let label = telling_labels(series).into_iter().find(|name| {
            let values = own.iter().map(|labels| labels.get(name)).collect::<BTreeSet<_>>();
            match values.len() {
                0 => false,
                1 => strangers.iter().any(|labels| !values.contains(&labels.get(name))),
                _ => own.iter().any(|one| own.iter().any(|other| are_namesakes(one, other, name))),
            }
        })?;
        Some(Self::by(label, &own))
    }

    /// A canary finds its pods by name and UID, so only namesakes without another UID can mislead it.
    pub(crate) fn for_canary(series: &[HistorySeries], expected: &ExpectedPods) -> Option<Self> {
        let uids = expected.pods.iter().map(|pod| (&*pod.name, &pod.uid.0)).collect::<BTreeMap<_, _>>();
        let labels = series.iter().map(|one| &one.labels);
        let own = labels.filter(|labels| uids.get(&*labels.pod).is_some_and(|uid| cgroup_matches_pod(&labels.id, uid)));
        Self::now(&own.collect::<Vec<_>>(), &uids.keys().copied().collect())
    }
}

impl fmt::Display for MixedClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let selectors = self.values.iter().map(|value| {
            let value = if value.is_empty() { "".into() } else { shlex::try_quote(value).unwrap_or_default() };
            format!("--prometheus-label {}={value}", self.label)
        });
        write!(
            f,
            "the series come from several clusters: select one with {}",
            selectors.collect::<Vec<_>>().join(" or ")
        )
    }
}

/// The labels that may tell clusters apart, first those that say so.
fn telling_labels<'a>(series: &[&'a Labels]) -> Vec<&'a str> {
    let names = series.iter().flat_map(|labels| labels.all.keys().map(|name| &**name)).collect::<BTreeSet<_>>();
    let mut names = names.into_iter().filter(|name| names_cluster(name) || !is_local(name)).collect::<Vec<_>>();
    names.sort_by_key(|name| !names_cluster(name));
    names
}

fn is_local(name: &str) -> bool {
    CONTAINER_LABELS.contains(&name) || has_part(name, &LOCAL_LABEL_PARTS)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::analysis::source::LabelNames;

    #[rstest]
    #[case::stranger("pod=web-0 region=eu", "pod=web-1 region=us", Some("region=eu"))]
    #[case::only_the_other_has_a_label("pod=web-0", "pod=web-1 site=b", Some("site="))]
    #[case::just_deleted("pod=web-0 node=a id=1 topology_kubernetes_io_zone=a", "pod=web-1 node=b id=2", None)]
    #[case::namesake("pod=web-0 env=prod id=1", "pod=web-0 env=test id=2", Some("env=prod|test"))]
    #[case::namesake_without_ids("pod=web-0 clusterArn=a", "pod=web-0 clusterArn=b", Some("clusterArn=a|b"))]
    #[case::ha_pair("pod=web-0 prometheus_replica=0", "pod=web-0 prometheus_replica=1", None)]
    #[case::ha_pair_with_its_own_label("pod=web-0 id=1 twin=a", "pod=web-0 id=1 twin=b", None)]
    #[case::two_endpoints("pod=web-0 metrics_path=/cadvisor", "pod=web-0 metrics_path=/resource", None)]
    #[case::restarted("pod=web-0 id=1", "pod=web-0 id=2", None)]
    fn another_cluster_is_told_from_duplicates(#[case] first: &str, #[case] second: &str, #[case] want: Option<&str>) {
        let series = [first, second].map(|text| {
            let mut labels = Labels::default();
            for (name, value) in text.split(' ').filter_map(|pair| pair.split_once('=')) {
                labels.set(&LabelNames::default(), name, value);
                labels.keep(&LabelNames::default(), name, value);
            }
            labels
        });
        let mixed = MixedClusters::now(&series.each_ref(), &["web-0"].into());
        let selector = mixed.map(|mixed| format!("{}={}", mixed.label, Vec::from_iter(mixed.values).join("|")));
        assert_eq!(selector.as_deref(), want);
    }
}
