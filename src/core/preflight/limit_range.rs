//! A namespace's `LimitRange`s: validation of resources against them, and capping of recommended requests by the
//! VerticalPodAutoscaler's rules. VPA recommendations assume this capping; the API server may reject uncapped values.

use std::collections::BTreeSet;
use std::fmt;

use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey, Resources, Setting};

/// The strictest bounds of a namespace's `LimitRange`s.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LimitRange {
    pub min: Amounts,
    pub max: Amounts,
    /// The default limits.
    pub default: Amounts,
    pub default_request: Amounts,
    /// `maxLimitRequestRatio` in thousandths, for CPU and for memory.
    pub max_ratio: [Option<u64>; 2],
}

/// A namespace's bounds for each container, and for the sum of a pod's containers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LimitRanges {
    pub container: LimitRange,
    pub pod: LimitRange,
}

/// A request that was capped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CappedRequest {
    pub container: String,
    pub request: ResourceKey,
    pub recommended: u64,
    pub capped: u64,
    /// The container's own limit has capped it.
    pub is_at_limit: bool,
}

impl fmt::Display for CappedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { container, request, recommended, capped, .. } = self;
        write!(f, "{container} {request} {} instead of {}", request.exact(*capped), request.exact(*recommended))
    }
}

impl LimitRange {
    /// The stricter of two ranges.
    #[must_use]
    pub(crate) fn intersect(self, other: Self) -> Self {
        let lower_amounts =
            |a: Amounts, b: Amounts| Amounts { cpu: lower(a.cpu, b.cpu), memory: lower(a.memory, b.memory) };
        Self {
            min: self.min.combine(other.min, u64::max),
            max: lower_amounts(self.max, other.max),
            default: lower_amounts(self.default, other.default),
            default_request: lower_amounts(self.default_request, other.default_request),
            max_ratio: [0, 1].map(|index| lower(self.max_ratio[index], other.max_ratio[index])),
        }
    }

    /// The minimum and maximum of the resource with this limit key.
    pub(crate) fn bounds(&self, limit: ResourceKey) -> (Option<u64>, Option<u64>) {
        (self.min.get(limit), self.max.get(limit))
    }

    fn max_ratio_of(&self, key: ResourceKey) -> Option<u64> {
        let [cpu, memory] = self.max_ratio;
        if key.is_cpu() { cpu } else { memory }
    }

    /// The lowest request that the maximum ratio allows for this limit.
    pub(crate) fn min_request(&self, limit_key: ResourceKey, limit: u64) -> Option<u64> {
        Some(limit.saturating_mul(1000).div_ceil(self.max_ratio_of(limit_key)?.max(1)))
    }

    /// The first key that admission would reject or default.
    pub fn violation(&self, resources: &Resources) -> Option<ResourceKey> {
        ResourceKey::PAIRS.into_iter().find_map(|(request_key, limit_key)| {
            let (request, limit, (min, max)) =
                (resources.get(request_key), resources.get(limit_key), self.bounds(limit_key));
            let has_max_ratio = self.max_ratio_of(limit_key).is_some();
            let is_limit_valid = match limit {
                Some(limit) => max.is_none_or(|max| limit <= max),
                None => max.is_none() && self.default.get(limit_key).is_none() && !has_max_ratio,
            };
            let min_request = min.max(limit.and_then(|limit| self.min_request(limit_key, limit)));
            if is_limit_valid { (request < min_request).then_some(request_key) } else { Some(limit_key) }
        })
    }

    /// The containers' resources with the default limits applied.
    pub fn with_defaults(&self, current: &ContainerResources) -> ContainerResources {
        let defaults = Resources { limits: self.default, ..Resources::default() };
        current.iter().map(|(name, current)| (name.clone(), defaults.overlaid(current))).collect()
    }

    /// What new pods get in place of the `removed` values. A request without a default becomes zero, and such a limit is
    /// left out.
    pub(crate) fn in_place_of(&self, removed: &ContainerResources) -> ContainerResources {
        let defaults = Resources { requests: self.default_request, limits: self.default };
        let replacement = |Setting { slot, .. }| {
            let amount = defaults.get(slot.key).or_else(|| (!slot.key.is_limit()).then_some(0))?;
            Some(Setting { slot, amount })
        };
        removed.settings().filter_map(replacement).collect()
    }

    /// The capped requests, and which of them changed. `current` is the result of [`Self::with_defaults`]. Containers
    /// in `proportional_limits` keep their limit-to-request ratio; the others keep their limits, which cap the
    /// requests.
    pub fn cap(
        &self,
        recommended: &ContainerResources,
        current: &ContainerResources,
        proportional_limits: &BTreeSet<String>,
    ) -> (ContainerResources, Vec<CappedRequest>) {
        let (mut out, mut changed) = (recommended.clone(), Vec::new());
        for (name, values) in &mut out {
            let Some(current) = current.get(name) else { continue };
            for (request, limit) in ResourceKey::PAIRS {
                let Some(recommended) = values.get(request) else { continue };
                let in_range = self.clamp_request(recommended, current, request, limit);
                let mut capped = in_range;
                if !proportional_limits.contains(name) {
                    capped = capped.min(current.get(limit).filter(|limit| *limit > 0).unwrap_or(capped));
                }
                if capped != recommended {
                    values.set(request, Some(capped));
                    changed.push(CappedRequest {
                        container: name.clone(),
                        request,
                        recommended,
                        capped,
                        is_at_limit: capped < in_range,
                    });
                }
            }
        }
        (out, changed)
    }

    /// The nearest request whose limit, at the current ratio, is also within the range.
    fn clamp_request(&self, recommended: u64, current: &Resources, request: ResourceKey, limit: ResourceKey) -> u64 {
        let (min, max) = self.bounds(limit);
        let old_limit = current.get(limit).filter(|value| *value > 0);
        let old_request = current.get(request).filter(|value| *value > 0).or(old_limit);
        // Without a limit, the bounds apply to the request itself.
        let (old_request, old_limit) = old_request.zip(old_limit).unwrap_or((1, 1));
        let scaled = |bound: u64| u128::from(bound) * u128::from(old_request);
        let to_u64 = |value: u128| u64::try_from(value).unwrap_or(u64::MAX);
        let min_request = min.map_or(0, |min| to_u64(scaled(min).div_ceil(old_limit.into())).max(min));
        let max_request = max.map_or(u64::MAX, |max| to_u64(scaled(max) / u128::from(old_limit)));
        recommended.max(min_request).min(max_request)
    }
}

/// The lower of two upper bounds, where `None` is unbounded.
fn lower<T: Ord>(a: Option<T>, b: Option<T>) -> Option<T> {
    a.into_iter().chain(b).min()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::{containers, parse_resources};

    fn range(min: &str, max: &str, default: &str) -> LimitRange {
        let of = |text: &str| if text.is_empty() { Amounts::default() } else { parse_resources(text).limits };
        LimitRange { min: of(min), max: of(max), default: of(default), ..LimitRange::default() }
    }

    #[rstest]
    // The limit is ten times the request, so a tenth of the largest limit is the largest request.
    #[case("requests.cpu=20m", true, "requests.cpu=300m", "requests.cpu=100m")]
    #[case("requests.cpu=20m", false, "requests.cpu=300m", "requests.cpu=100m")]
    #[case("requests.cpu=100m,limits.cpu=100m", true, "requests.cpu=3", "requests.cpu=1")]
    #[case("requests.cpu=100m,limits.cpu=200m", false, "requests.cpu=300m", "requests.cpu=200m")]
    #[case("requests.cpu=100m,limits.cpu=200m", true, "requests.cpu=1m", "requests.cpu=10m")]
    #[case("requests.cpu=100m,limits.cpu=200m", true, "requests.cpu=300m", "requests.cpu=300m")]
    #[case("", true, "requests.memory=1Gi", "requests.memory=1Gi")]
    fn requests_are_capped_like_the_vpa(
        #[case] template: &str,
        #[case] is_proportional: bool,
        #[case] recommended: &str,
        #[case] want: &str,
    ) {
        let range = range("limits.cpu=10m", "limits.cpu=1", "limits.cpu=200m");
        let current = range.with_defaults(&containers(&[("app", template)]));
        let proportional = is_proportional.then(|| "app".to_owned()).into_iter().collect();
        let (capped, changed) = range.cap(&containers(&[("app", recommended)]), &current, &proportional);
        assert_eq!(capped, containers(&[("app", want)]));
        assert_eq!(changed.len(), usize::from(recommended != want), "{changed:?}");
    }

    #[rstest]
    #[case::valid("requests.cpu=50m,limits.cpu=200m", None)]
    #[case::below_min("requests.cpu=5m,limits.cpu=10m", Some(ResourceKey::RequestsCpu))]
    #[case::above_max("requests.cpu=1,limits.cpu=2", Some(ResourceKey::LimitsCpu))]
    #[case::no_limit("requests.cpu=50m", Some(ResourceKey::LimitsCpu))]
    #[case::ratio("requests.cpu=49m,limits.cpu=200m", Some(ResourceKey::RequestsCpu))]
    fn violations_are_found(#[case] resources: &str, #[case] want: Option<ResourceKey>) {
        let range = LimitRange { max_ratio: [Some(4000), None], ..range("limits.cpu=10m", "limits.cpu=1", "") };
        assert_eq!(range.violation(&parse_resources(resources)), want);
    }

    #[test]
    fn the_strictest_bounds_of_several_ranges_apply() {
        let one = range("limits.cpu=10m", "limits.cpu=1", "");
        let two = range("limits.cpu=20m", "limits.cpu=2,limits.memory=1Gi", "limits.cpu=100m");
        assert_eq!(one.intersect(two), range("limits.cpu=20m", "limits.cpu=1,limits.memory=1Gi", "limits.cpu=100m"));
    }
}
