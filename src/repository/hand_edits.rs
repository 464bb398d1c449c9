//! What has changed a live workload since its deploy, such as `kubectl set env`, `kubectl rollout undo` or `adopt`.

use serde_json::{Map, Value};

use super::json::{self, JsonPath};
use crate::manifest::path::Segment;

const CLIENT_SIDE_APPLY: &str = "kubectl-client-side-apply";

/// These deploy a whole manifest, but own only the fields that they change.
const DEPLOYING_MANAGERS: [&str; 4] = [CLIENT_SIDE_APPLY, "kubectl-create", "kubectl-replace", "helm"];

/// What the workload tells about its last deploy.
pub(crate) enum LastDeploy<'a> {
    /// The manifest of a client-side apply.
    Manifest(Value),
    /// Only who has written each field is known.
    Managers(Managers<'a>),
}

/// The entries of a workload's `managedFields`.
pub(crate) struct Managers<'a> {
    workload: &'a Value,
    deploying: Vec<&'a Value>,
    others: Vec<&'a Value>,
}

impl<'a> LastDeploy<'a> {
    pub(crate) fn of(workload: &'a Value) -> Self {
        // Any other deploy may leave the annotation of an earlier client-side apply in place.
        let is_current = last_deploy_entry(workload).is_none_or(|entry| entry["manager"] == CLIENT_SIDE_APPLY);
        if let Some(manifest) = last_applied(workload).filter(|_| is_current) {
            return Self::Manifest(manifest);
        }

        Self::Managers(Managers::of(workload))
    }
}

impl<'a> Managers<'a> {
    pub(crate) fn of(workload: &'a Value) -> Self {
        let (deploying, others) = entries(workload).partition(|entry| is_deploy(entry));
        Self { workload, deploying, others }
    }

    /// The paths of the values that something other than a deploy has set.
    pub(crate) fn edited_paths(&self) -> impl Iterator<Item = JsonPath> {
        json::leaves(self.workload).into_keys().filter(|path| self.is_edited(path))
    }

    fn is_edited(&self, path: &[Segment]) -> bool {
        !self.deploying.is_empty() && self.is_owned(path, &self.others) && !self.is_owned(path, &self.deploying)
    }

    fn is_owned(&self, path: &[Segment], entries: &[&Value]) -> bool {
        entries.iter().any(|entry| owns(&entry["fieldsV1"], self.workload, path))
    }
}

/// The manifest that `kubectl apply` has stored in the workload.
pub(crate) fn last_applied(workload: &Value) -> Option<Value> {
    let annotation = &workload["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"];
    serde_json::from_str(annotation.as_str()?).ok()
}

/// The entry of `managedFields` for the last deploy.
pub(crate) fn last_deploy_entry(workload: &Value) -> Option<&Value> {
    entries(workload).filter(|entry| is_deploy(entry)).max_by_key(|entry| entry["time"].as_str())
}

fn entries(workload: &Value) -> impl Iterator<Item = &Value> {
    json::items(&workload["metadata"]["managedFields"]).iter().filter(|entry| entry["subresource"] != "status")
}

fn is_deploy(entry: &Value) -> bool {
    let applies_cron_job = entry["operation"] == "Apply" && !entry["fieldsV1"]["f:spec"]["f:schedule"].is_null();
    writes_selector(entry) || applies_cron_job || DEPLOYING_MANAGERS.contains(&json::string(&entry["manager"]))
}

/// A patch by hand does not write the selector.
pub(crate) fn writes_selector(entry: &Value) -> bool {
    !entry["fieldsV1"]["f:spec"]["f:selector"].is_null()
}

fn owns(tree: &Value, object: &Value, path: &[Segment]) -> bool {
    let Some((first, rest)) = path.split_first() else { return true };
    let value = json::get(object, std::slice::from_ref(first));

    let node = match first {
        Segment::Key(key) => tree.get(format!("f:{key}")),
        _ => tree.as_object().into_iter().flatten().find(|(name, _)| names_item(name, value)).map(|(_, node)| node),
    };
    let Some(node) = node else { return false };

    let has_no_children = node.as_object().is_some_and(Map::is_empty);
    (has_no_children && is_atomic(first, value)) || owns(node, value, rest)
}

/// Whether a value has one owner as a whole, like `args`. The owner of any other map need not own what is in it.
fn is_atomic(segment: &Segment, value: &Value) -> bool {
    value.is_array() || matches!(segment, Segment::Key(key) if key == "nodeSelector" || key.ends_with("Ref"))
}

/// Whether a name such as `k:{"name":"app"}` is that of this list item.
fn names_item(name: &str, item: &Value) -> bool {
    let keys = name.strip_prefix("k:").and_then(|keys| serde_json::from_str::<Map<String, Value>>(keys).ok());
    keys.is_some_and(|keys| keys.iter().all(|(key, value)| item[key] == *value))
}
