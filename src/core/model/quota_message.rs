//! Reads the API server's message about a `ResourceQuota`. Such a denial has no structured cause.

use std::collections::BTreeMap;

use crate::core::model::resources::quantity::{Bytes, Millicores};

/// The quota is used up.
const EXCEEDED: &str = "exceeded quota";

/// The object lacks a request or limit that the quota counts, so free room would not help.
const FAILED: &str = "failed quota";

/// Whether an object was rejected because a quota is used up.
pub(crate) fn exceeds_quota(rejection: &str) -> bool {
    rejection.contains(EXCEEDED)
}

/// Whether a quota is the reason of a rejection. A webhook may enforce one too.
pub(crate) fn blames_quota(rejection: &str) -> bool {
    exceeds_quota(rejection) || rejection.contains(FAILED)
}

/// Whether an error of unknown kind comes from the quota admission plugin, and does not merely mention a quota.
pub(crate) fn is_quota_denial(message: &str) -> bool {
    [EXCEEDED, FAILED].iter().any(|reason| message.contains(&format!("is forbidden: {reason}: ")))
}

/// From `exceeded quota: NAME, requested: cpu=1,pods=1, used: cpu=2,pods=4, limited: cpu=2,pods=4`.
pub(crate) struct QuotaExcess<'a> {
    pub quota: &'a str,
    /// What one pod needs of each resource that was exceeded.
    pub requested: BTreeMap<&'a str, &'a str>,
    /// Like `limited`, this may be empty if the message was truncated.
    pub used: BTreeMap<&'a str, &'a str>,
    pub limited: BTreeMap<&'a str, &'a str>,
}

impl<'a> QuotaExcess<'a> {
    pub(crate) fn parse(message: &'a str) -> Option<Self> {
        let (_, details) = message.split_once(&format!("{EXCEEDED}: "))?;
        let (quota, details) = details.split_once(", requested: ")?;
        let (requested, details) = details.split_once(", used: ")?;
        let (used, limited) = details.split_once(", limited: ").unwrap_or_default();
        let requested = requested.split(',').map(quantity_entry).collect::<Option<BTreeMap<_, _>>>()?;
        let used = used.split(',').filter_map(quantity_entry).collect();
        let limited = limited.split(',').filter_map(quantity_entry).collect();

        // An admission webhook may write any text.
        let is_safe = is_plain(quota) && !quota.contains('/') && requested.keys().copied().all(is_plain);
        is_safe.then_some(Self { quota, requested, used, limited })
    }
}

fn quantity_entry(text: &str) -> Option<(&str, &str)> {
    text.trim_end().split_once('=')
}

fn is_plain(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || "-./_".contains(c))
}

/// Millicores for CPU, and bytes or a count for any other resource of a quota.
pub(crate) fn parse_amount(resource: &str, quantity: &str) -> Option<u64> {
    if is_cpu(resource) {
        Millicores::parse(quantity).ok().map(Millicores::get)
    } else {
        Bytes::parse(quantity).ok().map(Bytes::get)
    }
}

/// The inverse of [`parse_amount`].
pub(crate) fn format_amount(resource: &str, amount: u64) -> String {
    if is_cpu(resource) { Millicores::new(amount).to_string() } else { Bytes::new(amount).to_string() }
}

fn is_cpu(resource: &str) -> bool {
    resource.ends_with("cpu")
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::whole("team, requested: pods=1, used: pods=2, limited: pods=2", Some("team"))]
    #[case::truncated("team, requested: pods=1, used: po", Some("team"))]
    #[case::no_amounts("team", None)]
    #[case::not_a_name("ask your admin, requested: pods=1, used: pods=2, limited: pods=2", None)]
    fn an_excess_needs_a_name_and_the_requested_amounts(#[case] details: &str, #[case] want: Option<&str>) {
        let message = format!("is forbidden: exceeded quota: {details}");
        assert_eq!(QuotaExcess::parse(&message).map(|excess| excess.quota), want);
    }
}
