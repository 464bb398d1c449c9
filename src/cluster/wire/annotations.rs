//! The pod annotations that kapr uses. All others are dropped, because some contain whole manifests.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::core::eviction::danger::Protection;

const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";

/// Marks the mirror pod of a static pod.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";

/// Set per container by a `VerticalPodAutoscaler` while its `startupBoost` is active.
const VPA_BOOST_PREFIX: &str = "vpaCpuStartupBoost/";

/// Set by kube-startup-cpu-boost. Contains the CPU values from before the boost.
const CPU_BOOST_ANNOTATION: &str = "autoscaling.x-k8s.io/startup-cpu-boost";

#[derive(Clone, Debug, Default)]
pub(crate) struct Annotations {
    pub is_mirror: bool,
    /// Containers with an active startup CPU boost.
    pub boosted: Vec<Box<str>>,
}

/// The value of [`CPU_BOOST_ANNOTATION`]. The maps are keyed by container name.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CpuBoost {
    /// Absent in versions of kube-startup-cpu-boost that remove the annotation when the boost ends.
    #[serde(default)]
    state: Option<Box<str>>,
    #[serde(default, rename = "initCPURequests")]
    requests: BTreeMap<Box<str>, Box<str>>,
    #[serde(default, rename = "initCPULimits")]
    limits: BTreeMap<Box<str>, Box<str>>,
}

/// The containers that [`CPU_BOOST_ANNOTATION`] marks as boosted. An unparsable annotation counts as no boost, because
/// the boost controller cannot revert it either.
fn boosted_containers(text: &str) -> Vec<Box<str>> {
    let boost = serde_json::from_str::<CpuBoost>(text).ok();
    let boost = boost.filter(|boost| boost.state.as_deref().is_none_or(|state| state == "Active"));
    boost.into_iter().flat_map(|boost| boost.requests.into_keys().chain(boost.limits.into_keys())).collect()
}

/// The containers with an active startup CPU boost, from annotations that are already decoded.
pub(crate) fn boosted(annotations: &BTreeMap<String, String>) -> Vec<Box<str>> {
    let mut names = annotations.get(CPU_BOOST_ANNOTATION).map_or_default(|text| boosted_containers(text));
    names.extend(annotations.keys().filter_map(|key| key.strip_prefix(VPA_BOOST_PREFIX)).map(Box::<str>::from));
    names
}

/// The annotations that ask node autoscalers not to evict the pod. The eviction API ignores them.
pub(crate) fn protections(annotations: &BTreeMap<String, String>, started_at: Option<Timestamp>) -> Vec<Protection> {
    let protection = |(key, value): (&String, &String)| {
        let until = match (key.as_str(), value.as_str()) {
            ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false") | (DO_NOT_DISRUPT, "true") => None,
            // Karpenter counts a duration from the pod's start, and ignores any other value.
            (DO_NOT_DISRUPT, text) => {
                let duration = text.parse::<SignedDuration>().ok().filter(SignedDuration::is_positive)?;
                started_at.and_then(|at| at.checked_add(duration).ok())
            }
            _ => return None,
        };
        Some(Protection { annotation: format!("{key}={value}"), until })
    };
    annotations.iter().filter_map(protection).collect()
}

impl<'de> Deserialize<'de> for Annotations {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(AnnotationsVisitor)
    }
}

struct AnnotationsVisitor;

impl<'de> Visitor<'de> for AnnotationsVisitor {
    type Value = Annotations;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("annotations")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Annotations, A::Error> {
        let mut annotations = Annotations::default();
        while let Some(key) = map.next_key::<Cow<'de, str>>()? {
            if key == CPU_BOOST_ANNOTATION {
                annotations.boosted.extend(boosted_containers(&map.next_value::<Cow<'de, str>>()?));
                continue;
            }
            map.next_value::<IgnoredAny>()?;
            annotations.is_mirror |= key == MIRROR;
            annotations.boosted.extend(key.strip_prefix(VPA_BOOST_PREFIX).map(Into::into));
        }
        annotations.boosted.sort();
        annotations.boosted.dedup();
        Ok(annotations)
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case("true", Some(i64::MAX))]
    #[case("1h30m", Some(5400))]
    #[case("false", None)]
    #[case("yes", None)]
    #[case("0s", None)]
    fn karpenter_is_kept_away_for_good_or_for_a_time(#[case] value: &str, #[case] until: Option<i64>) {
        let found = protections(&[(DO_NOT_DISRUPT.to_owned(), value.to_owned())].into(), Some(Timestamp::UNIX_EPOCH));
        assert_eq!(found.first().map(|protection| protection.until.map_or(i64::MAX, Timestamp::as_second)), until);
    }

    #[rstest]
    #[case::no_boost("app", json!("x"), &[])]
    #[case::by_vpa("vpaCpuStartupBoost/app", json!(r#"{"requests":{"cpu":"100m"},"limits":{}}"#), &["app"])]
    #[case::by_cpu_boost(CPU_BOOST_ANNOTATION, json!(r#"{"initCPURequests":{"app":"1","log":"1"},"initCPULimits":{"app":"2"}}"#), &["app", "log"])]
    #[case::active(CPU_BOOST_ANNOTATION, json!(r#"{"state":"Active","initCPULimits":{"app":"2"}}"#), &["app"])]
    #[case::reverted(CPU_BOOST_ANNOTATION, json!(r#"{"state":"Reverted","initCPULimits":{"app":"2"}}"#), &[])]
    #[case::unparsable(CPU_BOOST_ANNOTATION, json!("soon"), &[])]
    fn detects_startup_boosts(#[case] key: &str, #[case] value: serde_json::Value, #[case] want: &[&str]) {
        let text = json!({"note": "y", key: value}).to_string();
        let annotations: Annotations = serde_json::from_str(&text).unwrap();
        assert_eq!(annotations.boosted.iter().map(|name| &**name).collect::<Vec<_>>(), want);
        assert!(!annotations.is_mirror);
    }
}
