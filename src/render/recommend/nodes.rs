//! The nodes in JSON.

use serde_json::{Value, json};

use super::rules::resource;
use crate::core::recommend::NodeFill;
use crate::render::pools::Pools;

/// Null unless they were read.
pub(super) fn pools_json(pools: Option<&Pools>) -> Value {
    if let Some(Pools::Read(pools)) = pools { json!(pools) } else { Value::Null }
}

pub(super) fn json(fill: &NodeFill) -> Value {
    json!({
        "fillsFirst": fill.fills_first().map(resource),
        "read": fill.read,
        "total": fill.total,
        "allocatable": fill.allocatable,
        "requested": fill.requested,
    })
}
