//! Which resource fills the nodes first, as text and JSON.

use serde_json::{Value, json};

use super::rules::resource;
use super::totals::percent;
use crate::core::model::resources::ResourceKey;
use crate::core::recommend::NodeFill;
use crate::render::term::text::plural;

/// The conclusion, and its figures.
pub(super) fn lines(fill: &NodeFill) -> [String; 2] {
    let conclusion = match fill.fills_first() {
        Some(key) if key.is_cpu() => "CPU fills them first, so only lower CPU requests free nodes",
        Some(_) => "memory fills them first, so only lower memory requests free nodes",
        None => "CPU and memory fill them alike, so both must fall to free nodes",
    };

    let [cpu, memory] = ResourceKey::REQUESTS.map(|key| percent(fill.requested.get(key), fill.allocatable.get(key)));
    let all = plural(fill.total, "node");
    let nodes = if fill.read < fill.total { format!("{} of {all}", fill.read) } else { all };
    [conclusion.to_owned(), format!("requested now on {nodes}: {cpu} of CPU, {memory} of memory")]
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
