//! A container's complete `resources` block as the API server serializes it. Admission policies compare quantities
//! as strings and blocks as a whole, so every key and the form of every quantity matter.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{ResourceKey, Resources};

/// A container's `resources`, including keys other than cpu and memory, in the server's canonical form.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct ResourceBlock {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "quantities")]
    pub requests: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "quantities")]
    pub limits: BTreeMap<String, String>,
    /// Dynamic resource allocation claims, which are preserved unchanged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<BTreeMap<String, String>>,
}

/// Resource blocks by container name.
pub(crate) type ResourceBlocks = BTreeMap<String, ResourceBlock>;

/// Accepts numbers as well as strings, because a custom resource keeps `cpu: 1` as a JSON number.
fn quantities<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let text = |amount: serde_json::Value| amount.as_str().map_or_else(|| amount.to_string(), str::to_owned);
    Ok(BTreeMap::deserialize(from)?.into_iter().map(|(name, amount)| (name, text(amount))).collect())
}

impl ResourceBlock {
    /// This block with `values` applied. An equal value keeps its existing form.
    #[must_use]
    pub fn with_values(&self, values: &Resources) -> Self {
        let mut out = self.clone();
        for (key, value) in values.present() {
            if self.value(key) != Some(value) {
                let (section, name) = out.section_mut(key);
                section.insert(name.to_owned(), canonical_quantity(key, value));
            }
        }
        out
    }

    /// The block whose pods have these values, and otherwise those of this block. It adds a request only if the limit does
    /// not imply it.
    #[must_use]
    pub(crate) fn with_pod_values(&self, values: &Resources) -> Self {
        let on_pods = self.values().with_implied_requests().overlaid(values);

        let mut spelled_out = *values;
        for (request, _) in ResourceKey::PAIRS.into_iter().filter(|(request, _)| self.value(*request).is_none()) {
            spelled_out.set(request, None);
        }

        let block = self.with_values(&spelled_out);
        block.with_values(&on_pods.changes_from(&block.values().with_implied_requests()))
    }

    /// The block of a pod that is created from this one.
    #[must_use]
    pub(crate) fn with_implied_requests(&self) -> Self {
        self.with_values(&self.values().with_implied_requests())
    }

    /// The result of `kubectl apply` of this block over `live`: keys that only `live` has are kept.
    #[must_use]
    pub(crate) fn applied_over(&self, live: &Self) -> Self {
        let merged = |live: &BTreeMap<String, String>, overrides: &BTreeMap<String, String>| {
            live.clone().into_iter().chain(overrides.clone()).collect()
        };
        Self {
            requests: merged(&live.requests, &self.requests),
            limits: merged(&live.limits, &self.limits),
            claims: self.claims.clone(),
        }
    }

    /// A value in millicores or bytes. Quantities from an API server always parse.
    pub fn value(&self, key: ResourceKey) -> Option<u64> {
        let (section, name) = key.path().split_once('.')?;
        let amounts = if section == "requests" { &self.requests } else { &self.limits };
        let text = amounts.get(name)?;
        if key.is_cpu() {
            Millicores::parse(text).ok().map(Millicores::get)
        } else {
            Bytes::parse(text).ok().map(Bytes::get)
        }
    }

    /// The cpu and memory values.
    pub fn values(&self) -> Resources {
        let mut out = Resources::default();
        for key in ResourceKey::ALL {
            out.set(key, self.value(key));
        }
        out
    }

    /// Semantic equality, ignoring the form of quantities, as controllers compare templates.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let extra_resources = |section: &BTreeMap<String, String>| {
            let extras = section.iter().filter(|(name, _)| !["cpu", "memory"].contains(&name.as_str()));
            extras
                .map(|(name, amount)| (name.clone(), Bytes::parse(amount).map_err(|_| amount.clone())))
                .collect::<BTreeMap<_, _>>()
        };
        self.values() == other.values()
            && [&self.requests, &self.limits].map(extra_resources)
                == [&other.requests, &other.limits].map(extra_resources)
            && self.claims == other.claims
    }

    /// Whether the block gives a pod all of these values, in any form.
    pub fn has_values(&self, values: &Resources) -> bool {
        self.values().gives_all(values)
    }

    fn section_mut(&mut self, key: ResourceKey) -> (&mut BTreeMap<String, String>, &'static str) {
        match key {
            ResourceKey::RequestsCpu => (&mut self.requests, "cpu"),
            ResourceKey::RequestsMemory => (&mut self.requests, "memory"),
            ResourceKey::LimitsCpu => (&mut self.limits, "cpu"),
            ResourceKey::LimitsMemory => (&mut self.limits, "memory"),
        }
    }
}

/// The canonical quantity: a binary suffix if one divides the value, otherwise the largest decimal one.
fn canonical_quantity(key: ResourceKey, value: u64) -> String {
    if key.is_cpu() {
        return with_decimal_suffix(value, &["m", "", "k", "M", "G", "T", "P"]);
    }
    if value > 0 && value.is_multiple_of(1024) {
        return Bytes::new(value).to_string();
    }
    with_decimal_suffix(value, &["", "k", "M", "G", "T", "P", "E"])
}

/// Formats `value`, given in `units[0]`, in the largest unit that divides it. Each unit is 1000 times the previous one.
fn with_decimal_suffix(value: u64, units: &[&str]) -> String {
    let (mut value, mut unit) = (value, 0);
    while value > 0 && value.is_multiple_of(1000) && unit + 1 < units.len() {
        (value, unit) = (value / 1000, unit + 1);
    }
    if value == 0 { "0".to_owned() } else { format!("{value}{}", units[unit]) }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::parse_resources as values;

    /// A Kubernetes 1.37 API server returns these forms unchanged.
    #[rstest]
    #[case(ResourceKey::RequestsCpu, "1000m", "1")]
    #[case(ResourceKey::RequestsCpu, "0.5", "500m")]
    #[case(ResourceKey::LimitsCpu, "2000", "2k")]
    #[case(ResourceKey::LimitsMemory, "1024Mi", "1Gi")]
    #[case(ResourceKey::LimitsMemory, "1.5Gi", "1536Mi")]
    #[case(ResourceKey::LimitsMemory, "1000000000", "1G")]
    #[case(ResourceKey::LimitsMemory, "128974848000m", "123Mi")]
    #[case(ResourceKey::LimitsMemory, "0", "0")]
    fn quantities_use_the_canonical_form(#[case] key: ResourceKey, #[case] text: &str, #[case] want: &str) {
        let value =
            if key.is_cpu() { Millicores::parse(text).unwrap().get() } else { Bytes::parse(text).unwrap().get() };
        assert_eq!(canonical_quantity(key, value), want);
    }

    fn parse_block(text: &str) -> ResourceBlock {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn other_keys_and_quantity_forms_are_preserved() {
        let base = parse_block(r#"{"requests":{"cpu":"100m","memory":"67108864","ephemeral-storage":"1Gi"}}"#);
        let got = base.with_values(&values("requests.cpu=250m,requests.memory=64Mi,limits.memory=128Mi"));
        let want =
            r#"{"requests":{"cpu":"250m","memory":"67108864","ephemeral-storage":"1Gi"},"limits":{"memory":"128Mi"}}"#;
        assert_eq!(got, parse_block(want));
        assert!(got.has_values(&values("requests.memory=64Mi")) && !base.has_values(&values("limits.memory=128Mi")));
    }

    #[test]
    fn applying_a_stale_manifest_keeps_extra_live_keys() {
        let stale = parse_block(r#"{"requests":{"cpu":"50m"}}"#);
        let live = parse_block(r#"{"limits":{"cpu":"1"},"requests":{"cpu":"1"}}"#);
        assert_eq!(stale.applied_over(&live), parse_block(r#"{"requests":{"cpu":"50m"},"limits":{"cpu":"1"}}"#));
    }
}
