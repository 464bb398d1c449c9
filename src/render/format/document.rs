//! A JSON or YAML document whose pods are serialized one at a time to save memory: each takes 5 kB as a `Value`.

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use serde_json::Value;

const PODS: &str = "pods";

pub(crate) struct Document<'a> {
    /// Everything but the pods.
    pub fields: Value,
    pods: Option<Pods<'a>>,
}

struct Pods<'a> {
    count: usize,
    pod_at: Box<dyn Fn(usize) -> Value + 'a>,
}

impl From<Value> for Document<'_> {
    fn from(fields: Value) -> Self {
        Self { fields, pods: None }
    }
}

impl<'a> Document<'a> {
    /// The object `fields` plus a `pods` array, whose items are built on demand by `pod_json`.
    pub(crate) fn with_pods<P>(mut fields: Value, pods: &'a [P], pod_json: impl Fn(&P) -> Value + 'a) -> Self {
        // The placeholder keeps the key in its sorted position.
        fields[PODS] = Value::Null;
        Self { fields, pods: Some(Pods { count: pods.len(), pod_at: Box::new(move |index| pod_json(&pods[index])) }) }
    }

    /// Compact JSON on one line.
    pub(crate) fn to_compact_json(&self) -> String {
        serde_json::to_string(self).expect("values are JSON") + "\n"
    }

    /// Pretty-printed JSON.
    pub(crate) fn to_pretty_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("values are JSON") + "\n"
    }

    /// The whole document as a `Value`, for queries.
    pub(crate) fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("values are JSON")
    }
}

impl Serialize for Document<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (Some(pods), Some(fields)) = (&self.pods, self.fields.as_object()) else {
            return self.fields.serialize(serializer);
        };
        let mut map = serializer.serialize_map(Some(fields.len()))?;
        for (name, value) in fields {
            if name == PODS { map.serialize_entry(name, pods) } else { map.serialize_entry(name, value) }?;
        }
        map.end()
    }
}

impl Serialize for Pods<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq((0..self.count).map(&self.pod_at))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    fn lazy_output_equals_the_full_value(#[values(0, 2)] count: usize) {
        let pods = &[json!({"name": "a"}), json!({"name": "b"})][..count];
        let document = Document::with_pods(json!({"kind": "Plan", "steps": [1]}), pods, Value::clone);
        let expected = json!({"kind": "Plan", "pods": pods, "steps": [1]});
        assert_eq!(
            (document.to_compact_json(), document.to_pretty_json()),
            (format!("{expected}\n"), format!("{expected:#}\n"))
        );
        assert_eq!(serde_saphyr::to_string(&document).unwrap(), serde_saphyr::to_string(&expected).unwrap());
    }
}
