//! A run's change, summarized for a table cell.

use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::render::term::text;

/// `cpu 100m→250m, memory limit 128Mi→256Mi`. Containers are named if there are several. Unchanged values are omitted
/// unless all are unchanged. `before` has the baselines with their pod counts.
pub(crate) fn cell(target: &ContainerResources, before: &[(ContainerResources, usize)]) -> String {
    let of_container = |(name, values): (&String, &Resources), include_unchanged: bool| {
        let previous = before.iter().filter_map(|(resources, _)| resources.get(name)).collect::<Vec<_>>();
        let values = values.present().filter_map(|(key, value)| change(key, value, &previous, include_unchanged));
        let values = values.collect::<Vec<_>>().join(", ");
        let is_named = target.len() > 1 && !values.is_empty();
        if is_named { format!("{}: {values}", text::sanitize(name)) } else { values }
    };
    let describe = |include_unchanged: bool| {
        let containers = target
            .iter()
            .map(|container| of_container(container, include_unchanged))
            .filter(|description| !description.is_empty());
        containers.collect::<Vec<_>>().join("; ")
    };
    let changed = describe(false);
    if changed.is_empty() { describe(true) } else { changed }
}

fn change(key: ResourceKey, value: u64, previous: &[&Resources], include_unchanged: bool) -> Option<String> {
    let mut old = previous.iter().map(|resources| resources.get(key)).collect::<Vec<_>>();
    old.sort_unstable();
    old.dedup();
    old.retain(|before| *before != Some(value));
    let old = old.into_iter().map(|before| before.map_or("none".to_owned(), |before| key.display(before)));
    let old = old.collect::<Vec<_>>().join("/");
    let (name, new_value) = (name(key), key.display(value));
    match old.as_str() {
        "" => include_unchanged.then(|| format!("{name} {new_value}")),
        old => Some(format!("{name} {old}→{new_value}")),
    }
}

/// The short label of a key. A bare resource name means its request.
pub(crate) const fn name(key: ResourceKey) -> &'static str {
    match key {
        ResourceKey::RequestsCpu => "cpu",
        ResourceKey::RequestsMemory => "memory",
        ResourceKey::LimitsCpu => "cpu limit",
        ResourceKey::LimitsMemory => "memory limit",
    }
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
