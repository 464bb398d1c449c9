//! A run's change, summarized for a table cell.

use crate::core::model::resources::{ContainerResources, Resources};
use crate::render::term::text;
use crate::render::value_change::ValueChange;

/// `cpu 100m→250m, memory limit 128Mi→256Mi`. Containers are named if there are several. Unchanged values are omitted
/// unless all are unchanged. `baselines` pairs each baseline with its pod count, which is not shown.
pub(crate) fn cell(target: &ContainerResources, baselines: &[(ContainerResources, usize)]) -> String {
    let baselines = baselines.iter().map(|(baseline, _)| baseline.clone()).collect::<Vec<_>>();
    let changed = describe(target, &baselines, ValueChange::is_change);
    if changed.is_empty() { describe(target, &baselines, |_| true) } else { changed }
}

/// The same for one pod, with the values that it already had.
pub(crate) fn of_pod(before: &ContainerResources, target: &ContainerResources) -> String {
    describe(target, std::slice::from_ref(before), |_| true)
}

fn describe(
    target: &ContainerResources,
    baselines: &[ContainerResources],
    is_shown: fn(&ValueChange) -> bool,
) -> String {
    let containers = target.iter().filter_map(|(name, resources)| {
        let changes = of_container(name, resources, baselines).filter(is_shown).map(|change| change.short());
        let changes = changes.collect::<Vec<_>>().join(", ");
        let prefix = if target.len() > 1 { format!("{}: ", text::sanitize(name)) } else { String::new() };
        (!changes.is_empty()).then(|| prefix + &changes)
    });
    containers.collect::<Vec<_>>().join("; ")
}

/// One for each of the container's new values. `baselines` are the distinct values that the pods had before.
pub(crate) fn of_container<'a>(
    name: &'a str,
    resources: &'a Resources,
    baselines: &'a [ContainerResources],
) -> impl Iterator<Item = ValueChange> + 'a {
    resources.present().map(move |(key, amount)| {
        let old = baselines.iter().filter_map(|baseline| baseline.get(name));
        ValueChange::new(key, old.map(|old| old.get(key)), amount)
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::containers;

    #[rstest]
    #[case("requests.cpu=250m", &["requests.cpu=100m"], "cpu 100m→250m")]
    #[case("requests.cpu=250m,limits.memory=256Mi", &["requests.cpu=250m,limits.memory=128Mi"], "memory limit 128Mi→256Mi")]
    #[case("requests.cpu=250m", &["requests.cpu=100m", "requests.cpu=150m"], "cpu 100m/150m→250m")]
    #[case("requests.cpu=250m", &["requests.memory=1Gi"], "cpu none→250m")]
    #[case::nothing_changed("requests.cpu=250m", &["requests.cpu=250m"], "cpu 250m")]
    #[case::no_pod_was_selected("requests.cpu=250m", &[], "cpu 250m")]
    fn one_container(#[case] target: &str, #[case] before: &[&str], #[case] want: &str) {
        let before = before.iter().map(|text| (containers(&[("app", text)]), 1)).collect::<Vec<_>>();
        assert_eq!(cell(&containers(&[("app", target)]), &before), want);
    }

    #[test]
    fn several_containers_are_named() {
        let target = containers(&[("app", "requests.cpu=250m"), ("log", "requests.cpu=20m")]);
        let before = containers(&[("app", "requests.cpu=100m"), ("log", "requests.cpu=10m")]);
        assert_eq!(cell(&target, &[(before, 8)]), "app: cpu 100m→250m; log: cpu 10m→20m");
    }
}
