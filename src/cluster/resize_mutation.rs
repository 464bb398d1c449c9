//! Detection of admission mutations in an accepted resize. A policy or webhook may change the values, and a
//! `LimitRange` may add a default limit.

use super::WriteMode;
use crate::core::model::pod::PodView;
use crate::core::model::resources::{Amounts, ResourceKey, Resources};
use crate::core::preflight::limit_range::LimitRange;
use crate::core::rollout::effect::Resize;

/// The first difference between the pod in the response and the requested values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ResizeMutation {
    container: String,
    key: ResourceKey,
    actual: Option<u64>,
    expected: Option<u64>,
}

pub(super) fn find_mutation(pod: &PodView, resize: &Resize) -> Option<ResizeMutation> {
    // This patch raises the generation by one. If it rose further, another client also wrote to the pod, so only the
    // keys in this patch are compared.
    let is_only_write = pod.generation <= resize.generation + 1;
    resize.expected.iter().find_map(|(name, expected)| {
        let actual = pod.containers.get(name.as_str())?.desired;
        let patched = resize.changes.get(name).copied().unwrap_or_default();
        let is_mutated = |key: &ResourceKey| {
            actual.get(*key) != expected.get(*key) && (is_only_write || patched.get(*key).is_some())
        };
        let key = ResourceKey::ALL.into_iter().find(is_mutated)?;
        Some(ResizeMutation { container: name.clone(), key, actual: actual.get(key), expected: expected.get(key) })
    })
}

impl ResizeMutation {
    /// Whether the difference is the default limit of `range`.
    pub(super) fn is_default_of(&self, range: &LimitRange) -> bool {
        let defaults = Resources { requests: Amounts::default(), limits: range.default };
        self.expected.is_none() && self.actual.is_some() && defaults.get(self.key) == self.actual
    }

    /// Describes the mutation. `mutator` names its likely source.
    pub(super) fn message(&self, mode: WriteMode, mutator: &str) -> String {
        let Self { container, key, actual, expected } = self;
        let show = |value: &Option<u64>| value.map_or_else(|| "none".to_owned(), |value| key.exact(value));
        let (actual_text, expected_text) = (show(actual), show(expected));
        match (mode, expected) {
            (WriteMode::DryRun, None) => {
                format!("{mutator} would add {key}={actual_text} to container {container}, which cannot be removed")
            }
            (WriteMode::DryRun, Some(_)) => {
                format!(
                    "container {container} {key} would become {actual_text}, not {expected_text}: {mutator} changes it"
                )
            }
            (WriteMode::Real, _) => {
                format!("container {container} {key} became {actual_text}, not {expected_text}: {mutator} changed it")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{containers, pod};

    #[rstest]
    #[case::unchanged("requests.cpu=30m,requests.memory=8Mi", 2, None)]
    #[case::raised(
        "requests.cpu=50m,requests.memory=8Mi",
        2,
        Some("container app requests.cpu became 50m, not 30m: the policy changed it")
    )]
    #[case::added(
        "requests.cpu=30m,requests.memory=8Mi,limits.cpu=200m",
        2,
        Some("container app limits.cpu became 200m, not none: the policy changed it")
    )]
    #[case::other_key_changed_by_another_client("requests.cpu=30m,requests.memory=9Mi", 3, None)]
    #[case::patched_key_with_a_concurrent_write(
        "requests.cpu=50m,requests.memory=9Mi",
        3,
        Some("container app requests.cpu became 50m, not 30m: the policy changed it")
    )]
    fn detects_admission_mutations(#[case] response: &str, #[case] generation: i64, #[case] want: Option<&str>) {
        // The pod starts at generation 1, so a response at generation 3 includes another client's write.
        let before = pod(&[("app", "requests.cpu=70m,requests.memory=8Mi")]);
        let resize = Resize::new(&before, containers(&[("app", "requests.cpu=30m")]), &Resources::default());
        let returned = PodView { generation, ..pod(&[("app", response)]) };
        let message = find_mutation(&returned, &resize).map(|mutation| mutation.message(WriteMode::Real, "the policy"));
        assert_eq!(message.as_deref(), want);
    }
}
