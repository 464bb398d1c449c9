//! The JSON patch operation that changes a request or limit.

use serde_json::{Value, json};

use super::ResourceKey;

/// `container` is a JSON pointer, such as `/spec/containers/0`. The container must already have a value for `key`.
pub(crate) fn replace_amount(container: &str, key: ResourceKey, amount: u64) -> Value {
    let path = format!("{container}/resources/{}", key.path().replace('.', "/"));
    json!({"op": "replace", "path": path, "value": key.exact(amount)})
}
