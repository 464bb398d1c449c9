//! Response encoding: full objects, metadata only, or a table for kubectl.

use std::sync::Arc;

use serde_json::{Value, json};

use super::registry::Kind;
use super::table;

/// The response format that the client requested. A table's rows embed the full object if `with_object` is set, and
/// otherwise only its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    Full,
    Metadata,
    Table { with_object: bool },
}

impl ResponseFormat {
    /// From the `Accept` header, whose first entry wins, and the `includeObject` parameter.
    pub(crate) fn of(accept: &str, include_object: Option<&str>) -> Self {
        let first = accept.split(',').next().unwrap_or_default();
        if first.contains("as=Table") {
            Self::Table { with_object: include_object == Some("Object") }
        } else if first.contains("as=PartialObjectMetadata") {
            Self::Metadata
        } else {
            Self::Full
        }
    }

    /// Encodes one object for a response or a watch event. `now`, in Unix seconds, is used for a table's ages.
    pub(crate) fn write_one(self, kind: &Kind, object: &Value, now: i64, out: &mut Vec<u8>) {
        let result = match self {
            _ if object["kind"] == "Status" => serde_json::to_writer(out, object),
            Self::Full => serde_json::to_writer(out, object),
            Self::Metadata => serde_json::to_writer(out, &metadata_of(object)),
            Self::Table { with_object } => {
                let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
                serde_json::to_writer(out, &table::of(kind, std::iter::once(object), &metadata, with_object, now))
            }
        };
        result.expect("serializing JSON to a Vec cannot fail");
    }

    /// Encodes a list.
    pub(crate) fn write_list(self, kind: &Kind, items: &[Arc<Value>], metadata: &Value, now: i64, out: &mut Vec<u8>) {
        let (list_kind, version) = match self {
            Self::Full => (format!("{}List", kind.kind), kind.api_version()),
            Self::Metadata => ("PartialObjectMetadataList".to_owned(), "meta.k8s.io/v1".to_owned()),
            Self::Table { with_object } => {
                let table = table::of(kind, items.iter().map(AsRef::as_ref), metadata, with_object, now);
                return out.extend(table.to_string().into_bytes());
            }
        };
        let head = format!(r#"{{"kind":"{list_kind}","apiVersion":"{version}","metadata":{metadata},"items":["#);
        out.extend_from_slice(head.as_bytes());
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            self.write_one(kind, item, now, out);
        }
        out.extend_from_slice(b"]}");
    }
}

pub(super) fn metadata_of(object: &Value) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": object["metadata"]})
}
