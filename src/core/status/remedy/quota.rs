//! How far to raise a quota that keeps a controller from creating pods.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::core::model::quota_message::{QuotaExcess, format_amount, parse_amount};

/// The quantities of a `ResourceQuota`, by resource.
#[derive(Default)]
pub(crate) struct QuotaAmounts {
    pub hard: BTreeMap<String, String>,
    pub used: BTreeMap<String, String>,
}

impl QuotaAmounts {
    /// The limits that are too low for this many more pods, with the amounts that suffice.
    pub(super) fn raised_limits(&self, excess: &QuotaExcess<'_>, pods: u64) -> Option<Map<String, Value>> {
        let mut raised = Map::new();
        for (&resource, each) in &excess.requested {
            let Some(hard) = self.hard.get(resource) else { continue };
            let used = parse_amount(resource, self.used.get(resource)?)?;
            let needed = used.checked_add(parse_amount(resource, each)?.checked_mul(pods)?)?;
            if needed > parse_amount(resource, hard)? {
                raised.insert(resource.to_owned(), format_amount(resource, needed).into());
            }
        }
        Some(raised)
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
        assert_eq!(quota.raised_limits(&QuotaExcess::parse(message).unwrap(), 2).map(Value::Object), Some(want));
    }
}
