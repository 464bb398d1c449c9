//! Whether a change is a cut or a raise.

use std::cmp::Ordering;

use crate::core::model::resources::{ContainerResources, ResourceKey, Setting};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    Cut,
    Unchanged,
    Raise,
}

impl Direction {
    /// A missing request reserves nothing, and a limit that is missing or zero allows everything. So an added limit is
    /// a cut, and an added request is a raise.
    pub(crate) fn of(key: ResourceKey, old: Option<u64>, new: Option<u64>) -> Self {
        let effective = |amount: Option<u64>| match amount {
            None | Some(0) if key.is_limit() => u64::MAX,
            amount => amount.unwrap_or(0),
        };
        match effective(new).cmp(&effective(old)) {
            Ordering::Less => Self::Cut,
            Ordering::Equal => Self::Unchanged,
            Ordering::Greater => Self::Raise,
        }
    }

    /// The values of `target` that go this way from any of `befores`. One that lacks the container says nothing.
    fn select<'a>(
        self,
        target: &ContainerResources,
        befores: impl IntoIterator<Item = &'a ContainerResources>,
    ) -> ContainerResources {
        let befores = befores.into_iter().collect::<Vec<_>>();
        let goes_this_way = |Setting { slot, amount }: &Setting| {
            let mut containers = befores.iter().filter_map(|before| before.get(&slot.container));
            containers.any(|old| Self::of(slot.key, old.with_implied_requests().get(slot.key), Some(*amount)) == self)
        };
        target.settings().filter(goes_this_way).collect()
    }
}

/// The values of `target` that are a cut from any of `befores`.
pub(crate) fn lowered<'a>(
    target: &ContainerResources,
    befores: impl IntoIterator<Item = &'a ContainerResources>,
) -> ContainerResources {
    Direction::Cut.select(target, befores)
}

/// The values of `target` that are a raise from any of `befores`.
pub(crate) fn raised<'a>(
    target: &ContainerResources,
    befores: impl IntoIterator<Item = &'a ContainerResources>,
) -> ContainerResources {
    Direction::Raise.select(target, befores)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::containers;

    #[rstest]
    #[case::lower("requests.cpu=100m", "requests.cpu=50m", Direction::Cut)]
    #[case::equal("requests.cpu=100m", "requests.cpu=100m", Direction::Unchanged)]
    #[case::added_request("", "requests.cpu=50m", Direction::Raise)]
    #[case::added_limit("", "limits.cpu=4", Direction::Cut)]
    #[case::limit_of_zero("limits.cpu=0", "limits.cpu=4", Direction::Cut)]
    #[case::request_that_followed_its_limit("limits.cpu=1", "requests.cpu=50m", Direction::Cut)]
    fn a_change_has_one_direction(#[case] before: &str, #[case] target: &str, #[case] want: Direction) {
        let before = containers(&[("app", before)]);
        let target = containers(&[("app", target)]);
        assert_eq!(lowered(&target, [&before]) == target, want == Direction::Cut);
        assert_eq!(raised(&target, [&before]) == target, want == Direction::Raise);
    }
}
