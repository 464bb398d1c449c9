//! Pods that name their nodes, so that no new node can take their replacement.

use serde_json::Value;

use super::route::HOSTNAME;
use crate::core::base::json::items;

const NAME_FIELD: &str = "metadata.name";
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct NodePin {
    /// The label or field of the node that has the name.
    pub key: &'static str,
    pub name: String,
}

impl NodePin {
    /// `None` if the pod may run on other nodes too, or if a cordon does not keep it out.
    pub(crate) fn all_of(spec: &Value) -> Option<Vec<Self>> {
        if spec["nodeName"].is_string() || items(&spec["tolerations"]).any(tolerates_cordon) {
            return None;
        }
        if let Some(name) = spec["nodeSelector"][HOSTNAME].as_str() {
            return Some(vec![Self { key: HOSTNAME, name: name.to_owned() }]);
        }

        let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let mut pins = Vec::new();
        for term in required["nodeSelectorTerms"].as_array()? {
            pins.extend(
                Self::listed(&term["matchExpressions"], HOSTNAME)
                    .or_else(|| Self::listed(&term["matchFields"], NAME_FIELD))?,
            );
        }
        Some(pins)
    }

    fn listed(requirements: &Value, key: &'static str) -> Option<Vec<Self>> {
        let requirement = items(requirements).find(|one| one["key"] == key && one["operator"] == "In")?;
        items(&requirement["values"]).map(|name| Some(Self { key, name: name.as_str()?.to_owned() })).collect()
    }

    pub(crate) fn is_label(&self) -> bool {
        self.key == HOSTNAME
    }
}

pub(crate) fn tolerates_cordon(toleration: &Value) -> bool {
    let [key, effect] = ["key", "effect"].map(|field| toleration[field].as_str().unwrap_or_default());
    matches!(key, "" | CORDON_TAINT) && matches!(effect, "" | "NoSchedule")
}

pub(crate) fn is_closed(node: &Value, emptied: &[String]) -> bool {
    node["spec"]["unschedulable"] == true || emptied.iter().any(|name| node["metadata"]["name"] == **name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn affinity(keys: &[&str]) -> Value {
        let terms =
            keys.iter().map(|key| json!({"matchExpressions": [{"key": key, "operator": "In", "values": ["a", "b"]}]}));
        let required = json!({"nodeSelectorTerms": terms.collect::<Value>()});
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
    }

    #[rstest::rstest]
    #[case::selector(json!({"nodeSelector": {HOSTNAME: "a"}}), Some(1))]
    #[case::pool(json!({"nodeSelector": {"pool": "a"}}), None)]
    #[case::tolerant(json!({"nodeSelector": {HOSTNAME: "a"}, "tolerations": [{"operator": "Exists"}]}), None)]
    #[case::affinity(affinity(&[HOSTNAME]), Some(2))]
    #[case::or_a_pool(affinity(&[HOSTNAME, "pool"]), None)]
    fn a_pod_is_pinned_if_it_names_all_of_its_nodes(#[case] spec: Value, #[case] count: Option<usize>) {
        assert_eq!(NodePin::all_of(&spec).map(|pins| pins.len()), count);
    }
}
