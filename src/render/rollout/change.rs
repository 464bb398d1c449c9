//! A run's change, summarized for a table cell.

use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::render::term::text;

/// `cpu 100m→250m, memory limit 128Mi→256Mi`. Containers are named if there are several. Unchanged values are omitted
/// unless all are unchanged. `baselines` pairs each baseline with its pod count, which is not shown.
pub(crate) fn cell(target: &ContainerResources, baselines: &[(ContainerResources, usize)]) -> String {
    let describe_container = |(name, resources): (&String, &Resources), include_unchanged: bool| {
        let baselines = baselines.iter().filter_map(|(baseline, _)| baseline.get(name)).collect::<Vec<_>>();
        let changes = resources.present().filter_map(|(key, value)| change(key, value, &baselines, include_unchanged));
        let changes = changes.collect::<Vec<_>>().join(", ");
        let is_named = target.len() > 1 && !changes.is_empty();
        if is_named { format!("{}: {changes}", text::sanitize(name)) } else { changes }
    };
    let describe_all = |include_unchanged: bool| {
        let containers = target
            .iter()
            .map(|container| describe_container(container, include_unchanged))
            .filter(|description| !description.is_empty());
        containers.collect::<Vec<_>>().join("; ")
    };
    let changed = describe_all(false);
    if changed.is_empty() { describe_all(true) } else { changed }
}

/// `cpu 100m/150m→250m`, with every distinct baseline value that differs from the new one.
fn change(key: ResourceKey, new_value: u64, baselines: &[&Resources], include_unchanged: bool) -> Option<String> {
    let mut old_values = baselines.iter().map(|resources| resources.get(key)).collect::<Vec<_>>();
    old_values.sort_unstable();
    old_values.dedup();
    old_values.retain(|value| *value != Some(new_value));
    let old_texts = old_values.into_iter().map(|value| value.map_or("none".to_owned(), |value| key.display(value)));
    let old_text = old_texts.collect::<Vec<_>>().join("/");
    let (label, new_text) = (key_label(key), key.display(new_value));
    match old_text.as_str() {
        "" => include_unchanged.then(|| format!("{label} {new_text}")),
        _ => Some(format!("{label} {old_text}→{new_text}")),
    }
}

/// The short label of a key. A bare resource name means its request.
pub(crate) const fn key_label(key: ResourceKey) -> &'static str {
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
