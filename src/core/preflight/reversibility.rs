//! Changes that cannot be rolled back in place, and therefore require `--allow-one-way`.

use std::fmt;

use serde::Serialize;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ResourceKey, Resources};

/// A change that cannot be reverted on the running pod.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "code")]
pub enum IrreversibleChange {
    /// Adds a request or limit. Its rollback fails with 422 `resource requests/limits cannot be removed`.
    AddsKey { container: String, key: ResourceKey, value: u64 },
    /// The recommendation adds a limit where there is no request either: the API server adds the request itself.
    ServerAddsRequest { container: String, key: ResourceKey, value: u64 },
    /// On Kubernetes 1.33, its rollback fails with 422
    /// `memory limits cannot be decreased unless resizePolicy is RestartContainer`.
    RaisesMemoryLimit { container: String, from: u64, to: u64 },
}

impl fmt::Display for IrreversibleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddsKey { container, key, value } => write!(
                f,
                "container {container:?}: adding {key}={} cannot be undone in place, because a request or limit cannot be removed from a running pod",
                key.exact(*value)
            ),
            Self::ServerAddsRequest { container, key, value } => write!(
                f,
                "container {container:?}: with the new limit the API server adds {key}={}, which cannot be removed from a running pod",
                key.exact(*value)
            ),
            Self::RaisesMemoryLimit { container, from, to } => write!(
                f,
                "container {container:?}: raising limits.memory from {} to {} cannot be undone in place on Kubernetes 1.33: lowering a memory limit requires resizePolicy RestartContainer",
                ResourceKey::LimitsMemory.exact(*from),
                ResourceKey::LimitsMemory.exact(*to)
            ),
        }
    }
}

/// The irreversible parts of one container's change from `before` to `target`, which may be partial.
pub(super) fn irreversible_in_container(
    name: &str,
    before: &Resources,
    target: &Resources,
    can_lower_memory_limit: bool,
) -> Vec<IrreversibleChange> {
    let container = || name.to_owned();
    let mut changes = Vec::new();
    let after = before.overlaid(target).with_implied_requests();
    // A limit of 0 means no limit, and the kubelet ignores a resize back to it.
    let is_set =
        |resources: &Resources, key: ResourceKey| resources.get(key).is_some_and(|value| value > 0 || !key.is_limit());
    for (key, value) in after.present().filter(|(key, _)| is_set(&after, *key) && !is_set(before, *key)) {
        changes.push(if target.get(key).is_some() {
            IrreversibleChange::AddsKey { container: container(), key, value }
        } else {
            IrreversibleChange::ServerAddsRequest { container: container(), key, value }
        });
    }
    if !can_lower_memory_limit
        && let (Some(from), Some(to)) = (before.get(ResourceKey::LimitsMemory), after.get(ResourceKey::LimitsMemory))
        && to > from
    {
        changes.push(IrreversibleChange::RaisesMemoryLimit { container: container(), from, to });
    }
    changes
}

/// Up to 1.33 the API server refuses to lower (or add) a memory limit without a restart; 1.34 lets the kubelet decide.
pub(crate) const fn forbids_memory_limit_decrease(server_minor: u32) -> bool {
    server_minor <= 33
}

pub(crate) fn can_lower_memory_limit(pod: &PodView, container: &str, server_minor: u32) -> bool {
    !forbids_memory_limit_decrease(server_minor)
        || pod.containers.get(container).is_some_and(|own| own.restarts_on.memory)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;
    use crate::core::model::resources::ContainerResources;
    use crate::core::preflight::plan::irreversible_changes;
    use crate::core::testing::{any_resources, containers, pod};

    fn irreversible(
        before: &ContainerResources,
        target: &ContainerResources,
        server_minor: u32,
    ) -> Vec<IrreversibleChange> {
        let mut pod = pod(&[("app", ""), ("restarts-on-memory", "")]);
        pod.containers.get_mut("restarts-on-memory").unwrap().restarts_on.memory = true;
        irreversible_changes(&pod, before, target, server_minor)
    }

    #[rstest]
    #[case(37, "app", "requests.cpu=100m", "requests.cpu=200m", &[])]
    #[case(37, "app", "requests.cpu=100m", "limits.cpu=200m",
        &["container \"app\": adding limits.cpu=200m cannot be undone in place, because a request or limit cannot be removed from a running pod"])]
    #[case(37, "app", "requests.cpu=100m", "limits.memory=64Mi", &[
        "container \"app\": with the new limit the API server adds requests.memory=64Mi, which cannot be removed from a running pod",
        "container \"app\": adding limits.memory=64Mi cannot be undone in place, because a request or limit cannot be removed from a running pod",
    ])]
    #[case::a_limit_of_0_is_none(37, "app", "requests.cpu=0,limits.cpu=0", "requests.cpu=35m,limits.cpu=100m",
        &["container \"app\": adding limits.cpu=100m cannot be undone in place, because a request or limit cannot be removed from a running pod"])]
    #[case(34, "app", "requests.memory=1,limits.memory=64Mi", "limits.memory=128Mi", &[])]
    #[case(33, "app", "requests.memory=1,limits.memory=64Mi", "limits.memory=128Mi",
        &["container \"app\": raising limits.memory from 64Mi to 128Mi cannot be undone in place on Kubernetes 1.33: lowering a memory limit requires resizePolicy RestartContainer"])]
    #[case(33, "restarts-on-memory", "requests.memory=1,limits.memory=64Mi", "limits.memory=128Mi", &[])]
    #[case(33, "app", "requests.memory=1,limits.memory=64Mi", "limits.memory=32Mi", &[])]
    fn messages(
        #[case] minor: u32,
        #[case] name: &str,
        #[case] before: &str,
        #[case] target: &str,
        #[case] want: &[&str],
    ) {
        let got = irreversible(&containers(&[(name, before)]), &containers(&[(name, target)]), minor);
        assert_eq!(got.iter().map(ToString::to_string).collect::<Vec<_>>(), want);
    }

    proptest! {
        #[test]
        fn changing_existing_keys_is_reversible(before in any_resources(), change in any_resources()) {
            let before = before.with_implied_requests();
            let mut existing_keys = change;
            for key in ResourceKey::ALL {
                if before.get(key).is_none_or(|value| value == 0 && key.is_limit()) {
                    existing_keys.set(key, None);
                }
            }
            let as_app = |resources: Resources| ContainerResources::from([("app".to_owned(), resources)]);
            prop_assert_eq!(irreversible(&as_app(before), &as_app(existing_keys), 37), vec![]);
        }

        #[test]
        fn a_reversible_change_adds_no_key(before in any_resources(), change in any_resources()) {
            let as_app = |resources: Resources| ContainerResources::from([("app".to_owned(), resources)]);
            let after = before.overlaid(&change).with_implied_requests();
            if irreversible(&as_app(before), &as_app(change), 37).is_empty() {
                prop_assert!(after.added_to(&before).iter().all(|key| key.is_limit() && after.get(*key) == Some(0)));
                prop_assert!(before.present().all(|(key, value)| after.overlaid(&before).get(key) == Some(value)));
            }
        }

        #[test]
        fn unchanged_values_are_reversible(before in any_resources()) {
            let before = ContainerResources::from([("app".to_owned(), before.with_implied_requests())]);
            prop_assert_eq!(irreversible(&before, &before, 33), vec![]);
        }
    }
}
