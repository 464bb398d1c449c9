//! How far to raise a quota that keeps a controller from creating pods.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::core::model::resources::ResourceKey;
use crate::core::model::resources::quantity::{Bytes, Millicores};

/// The quantities of a `ResourceQuota`, by resource.
#[derive(Default)]
pub(crate) struct QuotaAmounts {
    pub hard: BTreeMap<String, String>,
    pub used: BTreeMap<String, String>,
}

/// From `exceeded quota: NAME, requested: pods=1, used: pods=2, limited: pods=2`.
pub(crate) struct QuotaExcess<'a> {
    pub quota: &'a str,
    /// What one pod needs of each resource that was exceeded.
    requested: BTreeMap<&'a str, &'a str>,
}

impl<'a> QuotaExcess<'a> {
    pub(crate) fn parse(message: &'a str) -> Option<Self> {
        let (_, details) = message.split_once("exceeded quota: ")?;
        let (quota, details) = details.split_once(", requested: ")?;
        let (requested, _) = details.split_once(", used: ")?;
        let requested = requested.split(',').map(|one| one.split_once('=')).collect::<Option<BTreeMap<_, _>>>()?;

        // An admission webhook may write any text.
        let is_safe = is_plain(quota) && !quota.contains('/') && requested.keys().copied().all(is_plain);
        is_safe.then_some(Self { quota, requested })
    }

    /// The limits that are too low for this many more pods, with the amounts that suffice.
    pub(super) fn raised_limits(&self, quota: &QuotaAmounts, pods: u64) -> Option<Map<String, Value>> {
        let mut raised = Map::new();
        for (resource, each) in &self.requested {
            let Some(hard) = quota.hard.get(*resource) else { continue };
            let key = if resource.ends_with("cpu") { ResourceKey::LimitsCpu } else { ResourceKey::LimitsMemory };
            let used = amount(key, quota.used.get(*resource)?)?;
            let needed = used.checked_add(amount(key, each)?.checked_mul(pods)?)?;
            if needed > amount(key, hard)? {
                raised.insert((*resource).to_owned(), key.exact(needed).into());
            }
        }
        Some(raised)
    }
}

fn is_plain(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || "-./_".contains(c))
}

fn amount(key: ResourceKey, text: &str) -> Option<u64> {
    if key.is_cpu() {
        Millicores::parse(text).ok().map(Millicores::get)
    } else {
        Bytes::parse(text).ok().map(Bytes::get)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::full("1", json!({"limits.cpu": "1500m"}))]
    #[case::raised_since("50", json!({}))]
    fn the_quota_gets_room_for_the_missing_pods_and_is_never_lowered(#[case] hard: &str, #[case] want: Value) {
        let message =
            "is forbidden: exceeded quota: team, requested: limits.cpu=250m, used: limits.cpu=1, limited: limits.cpu=1";
        let quota = QuotaAmounts {
            hard: [("limits.cpu".to_owned(), hard.to_owned())].into(),
            used: [("limits.cpu".to_owned(), "1".to_owned())].into(),
        };
        assert_eq!(QuotaExcess::parse(message).unwrap().raised_limits(&quota, 2).map(Value::Object), Some(want));
    }
}
