//! The hints for adopting values into a workload of a plain Helm release.

use std::collections::BTreeMap;

use crate::core::model::resources::{ContainerResources, Slot};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::managed_by::Deployer;
use crate::core::rollout::adopt::chart_keys::upgrade;

pub(super) fn hints(
    workload: &WorkloadRef,
    release: &Deployer,
    values: &ContainerResources,
    chart_keys: &BTreeMap<Slot, String>,
) -> Vec<Hint> {
    let upgrade = upgrade(release, values, chart_keys);
    let without_key: ContainerResources =
        values.settings().filter(|value| !chart_keys.contains_key(&value.slot)).collect();

    let mut placeholders = vec!["CHART is the chart at its installed version".to_owned()];
    if !without_key.is_empty() {
        let needed = without_key.iter().map(|(name, resources)| format!("{resources} for container {name}"));
        placeholders.push(format!("FILE must set the chart's values to {}", needed.collect::<Vec<_>>().join(" and ")));
    }

    vec![
        hint!["to upgrade the release without replacing pods: ", command("adopt", workload).running(upgrade)],
        placeholders.join("; ").into(),
        // `commit` prints its own upgrade, with the file that it has written.
        hint!["if the release's values are in git, start there instead: ", command("commit", workload)],
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::model::resources::ResourceKey;
    use crate::core::model::workload::managed_by::ManagedBy;
    use crate::core::testing::{containers, workload};

    fn lines(values: &[(&str, &str)]) -> Vec<String> {
        let release =
            Deployer { tool: ManagedBy::Helm, kind: "release", name: Some("shop".to_owned()), namespace: None };
        let slot = Slot { container: "app".to_owned(), key: ResourceKey::LimitsMemory };
        let keys = [(slot, "resources.limits.memory".to_owned())].into();
        hints(&workload("").reference, &release, &containers(values), &keys).iter().map(Hint::to_data).collect()
    }

    #[test]
    fn the_upgrade_sets_the_known_keys() {
        let lines = lines(&[("app", "limits.memory=96Mi")]);
        let want = "-- helm upgrade shop CHART --reuse-values --set resources.limits.memory=96Mi";
        assert!(lines[0].ends_with(want), "{lines:?}");
    }

    #[test]
    fn values_without_a_key_are_named() {
        let lines = lines(&[("app", "limits.memory=96Mi"), ("proxy", "requests.cpu=50m")]);
        assert!(lines[0].ends_with("=96Mi -f FILE"), "{lines:?}");
        assert!(lines[1].ends_with("values to requests.cpu=50m for container proxy"), "{lines:?}");
    }
}
