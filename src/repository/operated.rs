//! Finds the block of a custom resource from which an operator takes a container's resources.
//!
//! kapr cannot render what an operator makes of its custom resource, so it compares the custom resource with the live
//! container. It takes the field that `core::model::workload::operator_fields` names for the operator, if that field is set and
//! agrees with the container. If no such field is set, it looks for a `resources` block that equals the container's. If
//! there is none, the known field is created.
//!
//! For example, a container requests one CPU, and so does `spec.server.resources` of an unknown operator. `commit -f`
//! edits that block. If `spec.proxy.resources` has the same amounts, kapr does not guess: it refuses, and lists both
//! paths.

use std::collections::BTreeSet;

use serde_json::Value;

use super::error::{PlacementError, Sharer};
use super::json::{self, JsonPath, items, key, last_key, string};
use crate::core::model::resources::Resources;
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::operator_fields::{OperatedContainer, Step};
use crate::core::review::requests_change;
use crate::core::status::report::RequestsChange;
use crate::manifest::path::{Segment, dotted};

/// What a custom resource configures.
#[derive(Clone)]
pub struct Operated {
    /// The custom resource.
    pub owner: WorkloadRef,
    /// The live workload that is to get the values.
    pub workload: Value,
    /// All of its live workloads.
    pub workloads: Vec<Value>,
}

impl Operated {
    /// The path of the container's block in the `rendered` custom resource. Git may be ahead of the cluster, so the block
    /// is identified in the `live` one if that could be read.
    pub(super) fn block(&self, live: &Value, rendered: &Value, container: &str) -> Result<JsonPath, PlacementError> {
        let known = if live["spec"].is_object() { live } else { rendered };
        let mut blocks = self.candidates(known, &self.workload, container);
        let owner = self.owner.to_string();
        if blocks.len() > 1 {
            let paths = blocks.iter().map(|path| dotted(path)).collect();
            return Err(PlacementError::SeveralBlocks { owner, container: container.to_owned(), paths });
        }

        let block = blocks.pop().and_then(|path| translate(&path, known, rendered, container));
        block.ok_or_else(|| PlacementError::NoBlock { owner, container: container.to_owned() })
    }

    /// What a change of the custom resource means for the requests of all pods of the workload.
    pub(crate) fn requests_change(&self, live: &Value, before: &Value, after: &Value) -> RequestsChange {
        let pods = json::replicas(&self.workload);

        let mut total = RequestsChange::default();
        for container in running_containers(&self.workload) {
            let running = json::container_resources(&self.workload, container).unwrap_or_default();
            let [old, new] = [before, after].map(|rendered| match self.block(live, rendered, container) {
                Ok(path) => running.overlaid(&json::resources(json::get(rendered, &path)).with_implied_requests()),
                Err(_) => running,
            });
            total = total.plus(requests_change(&old, &new, pods));
        }
        total
    }

    /// The other containers that may have the same block.
    pub(super) fn sharers(&self, live: &Value, rendered: &Value, container: &str) -> BTreeSet<Sharer> {
        let known = if live["spec"].is_object() { live } else { rendered };
        let own = self.candidates(known, &self.workload, container);
        let mut sharers = BTreeSet::new();
        for workload in &self.workloads {
            for name in running_containers(workload) {
                if self.candidates(known, workload, name).iter().any(|path| own.contains(path)) {
                    sharers.insert(Sharer::of(workload, name));
                }
            }
        }
        sharers.remove(&Sharer::of(&self.workload, container));
        sharers
    }

    /// The field that the operator is known to read, or else the blocks that equal the container's resources.
    fn candidates(&self, object: &Value, workload: &Value, container: &str) -> Vec<JsonPath> {
        let Some(running) = json::container_resources(workload, container) else { return Vec::new() };
        let running = running.with_implied_requests();
        let amounts = |path: &JsonPath| json::resources(json::get(object, path));

        let fields = self.fields(object, workload, container);
        // An operator may add defaults to what the field has.
        if let Some(set) = fields.iter().find(|path| !amounts(path).is_empty()) {
            return Vec::from_iter(amounts(set).changes_from(&running).is_empty().then(|| set.clone()));
        }

        let mut equal = blocks_with(object, &running);
        equal.retain(|path| !self.is_of_another_container(object, path, workload, container));
        if equal.is_empty() { fields.last().cloned().into_iter().collect() } else { equal }
    }

    fn fields(&self, object: &Value, workload: &Value, container: &str) -> Vec<JsonPath> {
        let operated = OperatedContainer { owner: &self.owner, workload: json::name(workload), name: container };
        operated.fields().iter().filter_map(|steps| resolve(object, steps, container)).collect()
    }

    fn is_of_another_container(&self, object: &Value, block: &JsonPath, workload: &Value, container: &str) -> bool {
        if let [list @ .., Segment::Index(_), _] = &block[..]
            && last_key(list).ends_with("ontainers")
            && let Some(name) = json::get(object, &block[..block.len() - 1])["name"].as_str()
        {
            return name != container;
        }
        // Its own fields are not set, or this would not be asked.
        let is_known_field =
            |other: &Value| running_containers(other).any(|name| self.fields(object, other, name).contains(block));
        self.workloads.iter().chain([workload]).any(is_known_field)
    }
}

/// What a change of a pod template means for the requests of one running pod.
pub(crate) fn pod_requests_change(before: &Value, after: &Value) -> RequestsChange {
    let changes = running_containers(after).map(|name| {
        let [old, new] = [before, after].map(|one| json::container_resources(one, name).unwrap_or_default());
        requests_change(&old, &new, 1)
    });
    changes.fold(RequestsChange::default(), RequestsChange::plus)
}

/// Its containers and sidecars.
fn running_containers(workload: &Value) -> impl Iterator<Item = &str> {
    let runs = |(path, container): &(JsonPath, &Value)| {
        !path.contains(&key("initContainers")) || container["restartPolicy"] == "Always"
    };
    json::containers(workload).filter(runs).map(|(_, container)| string(&container["name"]))
}

fn blocks_with(object: &Value, wanted: &Resources) -> Vec<JsonPath> {
    let mut blocks = Vec::new();
    json::walk(&object["spec"], &mut vec![key("spec")], &mut |path, node| {
        let is_block = last_key(path).to_lowercase().ends_with("resources");
        if is_block && !wanted.is_empty() && json::resources(node).with_implied_requests() == *wanted {
            blocks.push(path.to_vec());
        }
    });
    blocks
}

/// `None` if an item is missing. Only that of the container may be: it then comes after the last one.
fn resolve(object: &Value, steps: &[Step<'_>], container: &str) -> Option<JsonPath> {
    let mut path = JsonPath::new();
    for step in steps {
        path.push(match *step {
            Step::Key(name) => key(name),
            Step::Item(name) => Segment::Index(position(object, &path, name, container)?),
        });
    }
    Some(path)
}

fn position(object: &Value, list: &[Segment], name: &str, container: &str) -> Option<usize> {
    let listed = items(json::get(object, list));
    let may_be_new = name == container && last_key(list) == "containers";
    listed.iter().position(|item| item["name"] == name).or(may_be_new.then_some(listed.len()))
}

/// The same place in another version of an object, whose named items may have another order.
pub(super) fn translate(path: &[Segment], from: &Value, to: &Value, container: &str) -> Option<JsonPath> {
    let mut translated = JsonPath::new();
    for (depth, segment) in path.iter().enumerate() {
        if !matches!(segment, Segment::Index(_)) {
            translated.push(segment.clone());
            continue;
        }
        let item = json::get(from, &path[..=depth]);
        let name = if item.is_null() { Some(container) } else { item["name"].as_str() };
        let listed = items(json::get(to, &translated));
        let has_names = listed.iter().all(|other| other["name"].is_string());
        let index = match name {
            Some(name) if has_names => position(to, &translated, name, container)?,
            Some(_) | None => closest(item, listed)?,
        };
        translated.push(Segment::Index(index));
    }
    Some(translated)
}

/// The one of the `listed` items that differs least from `item`, apart from its requests and limits.
fn closest(item: &Value, listed: &[Value]) -> Option<usize> {
    let distance =
        |other| json::differences(item, other).iter().filter(|path| json::resource_key(path).is_none()).count();
    let distances = listed.iter().map(distance).collect::<Vec<_>>();
    let least = distances.iter().min()?;
    let mut closest = (0..listed.len()).filter(|index| distances[*index] == *least);
    let first = closest.next()?;
    closest.next().is_none().then_some(first)
}

/// Whether the block is in an item that the object does not have yet.
pub(super) fn needs_item(object: &Value, block: &[Segment]) -> bool {
    matches!(block, [.., Segment::Index(_), _]) && json::get(object, &block[..block.len() - 1]).is_null()
}
