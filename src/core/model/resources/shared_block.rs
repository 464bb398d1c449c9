//! The values of a resources block that several containers share.

use crate::core::model::resources::{ResourceKey, Resources};

/// The changes of a block that has `current`, so that no container gets less than it wants. One that wants no change of a
/// key keeps its amount, and one without a limit stays without.
pub(crate) fn highest(current: &Resources, wanted: &[Resources]) -> Resources {
    let mut values = Resources::default();
    for key in ResourceKey::ALL {
        let amounts = wanted.iter().map(|one| one.get(key).or(current.get(key)));
        let stays_unlimited = key.is_limit() && amounts.clone().any(|amount| amount.is_none());
        if !stays_unlimited {
            values.set(key, amounts.max().flatten());
        }
    }
    values.changes_from(current)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::parse_resources;

    #[rstest]
    #[case("requests.cpu=400m", "requests.cpu=600m", "requests.cpu=600m")]
    #[case("requests.cpu=400m,requests.memory=1Gi", "requests.cpu=300m", "requests.cpu=400m")]
    #[case("requests.cpu=400m", "requests.memory=8Gi", "requests.memory=8Gi")]
    #[case("limits.cpu=3", "requests.cpu=3", "requests.cpu=3")]
    fn no_container_gets_less_than_it_wants(#[case] first: &str, #[case] second: &str, #[case] want: &str) {
        let current = parse_resources("requests.cpu=2,requests.memory=4Gi");
        assert_eq!(highest(&current, &[first, second].map(parse_resources)), parse_resources(want));
    }
}
