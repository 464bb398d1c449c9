//! Whether the current series of a workload include those of another cluster, whatever label tells the clusters apart.
//!
//! | two series | differ in | result |
//! |---|---|---|
//! | of `web-0`, and of a pod that this cluster lacks | `region` | another cluster |
//! | the same | `node` | a pod that was just deleted |
//! | both of `web-0` | `region` and `id` | another cluster |
//! | both of `web-0` | `prometheus_replica` | an HA pair |

use std::collections::BTreeSet;

use super::UsageTarget;
use crate::core::analysis::series::Labels;

/// They differ between the containers of one cluster.
const CONTAINER_LABELS: [&str; 8] = ["id", "name", "image", "uid", "instance", "host", "hostname", "shard"];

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

/// The `NAME=VALUE` for `--prometheus-label`, if `series` are of several clusters. Only current series have all of their
/// labels, and can be compared with the running pods. The others keep `cluster`.
pub(super) fn selector_of_own(target: &UsageTarget, series: &[&Labels], are_current: bool) -> Option<String> {
    if !are_current {
        let clusters = series.iter().map(|labels| &labels.cluster).filter(|cluster| !cluster.is_empty());
        return (clusters.collect::<BTreeSet<_>>().len() > 1).then(|| "cluster=NAME".to_owned());
    }
    let (own, strangers): (Vec<&Labels>, Vec<&Labels>) =
        series.iter().partition(|labels| target.running.iter().any(|(_, name)| *name == labels.pod));
    let names = series.iter().flat_map(|labels| labels.all.keys().map(|name| &**name)).collect::<BTreeSet<_>>();
    let is_local = |name: &str| CONTAINER_LABELS.contains(&name) || has_part(name, &LOCAL_LABEL_PARTS);
    let mut names = names.into_iter().filter(|name| names_cluster(name) || !is_local(name)).collect::<Vec<_>>();
    names.sort_by_key(|name| !names_cluster(name));
    names.into_iter().find_map(|name| {
        let values = own.iter().map(|labels| labels.get(name)).collect::<BTreeSet<_>>();
        let has_stranger = !own.is_empty() && strangers.iter().any(|labels| !values.contains(&labels.get(name)));
        if has_stranger && values.len() == 1 {
            return Some(format!("{name}={}", own[0].get(name).unwrap_or_default()));
        }
        let has_namesakes = || own.iter().any(|one| own.iter().any(|other| are_namesakes(one, other, name)));
        (values.len() > 1 && has_namesakes()).then(|| format!("{name}=NAME"))
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::analysis::source::LabelNames;
    use crate::core::analysis::usage::MIN_HISTORY;
    use crate::core::testing;

    #[rstest]
    #[case::stranger("pod=web-0 region=eu", "pod=web-1 region=us", Some("region=eu"))]
    #[case::only_the_other_has_a_label("pod=web-0", "pod=web-1 site=b", Some("site="))]
    #[case::just_deleted("pod=web-0 node=a id=1 topology_kubernetes_io_zone=a", "pod=web-1 node=b id=2", None)]
    #[case::namesake("pod=web-0 env=prod id=1", "pod=web-0 env=test id=2", Some("env=NAME"))]
    #[case::namesake_without_ids("pod=web-0 clusterArn=a", "pod=web-0 clusterArn=b", Some("clusterArn=NAME"))]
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
        let target =
            UsageTarget::for_history(&testing::workload("").reference, MIN_HISTORY).with_pods([&testing::pod(&[])]);
        assert_eq!(selector_of_own(&target, &series.each_ref(), true).as_deref(), want);
    }
}
