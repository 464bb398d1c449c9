//! What has changed a live workload since its deploy, such as `kubectl set env`, `kubectl rollout undo` or `adopt`.

use serde_json::{Map, Value};

use super::json;
use crate::manifest::path::Segment;

/// It deploys a whole manifest, but owns only the fields that it changes.
const REPLACE: &str = "kubectl-replace";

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
        let entries = json::items(&workload["metadata"]["managedFields"]);

        // Helm and a server-side apply may leave the annotation of an earlier client-side apply in place.
        let mut deploys = entries.iter().filter(|entry| writes_selector(entry));
        let is_outdated = deploys.any(|entry| entry["operation"] == "Apply" || entry["manager"] == "helm");
        if let Some(manifest) = last_applied(workload).filter(|_| !is_outdated) {
            return Self::Manifest(manifest);
        }

        let (deploying, others) =
            entries.iter().partition(|entry| writes_selector(entry) || entry["manager"] == REPLACE);
        Self::Managers(Managers { workload, deploying, others })
    }
}

impl Managers<'_> {
    /// Whether something other than a deploy has set the value at this path.
    pub(crate) fn is_edited(&self, path: &[Segment]) -> bool {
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

/// Whether an entry of `managedFields` is that of a deploy. A patch by hand does not write the selector.
pub(crate) fn writes_selector(entry: &Value) -> bool {
    !entry["fieldsV1"]["f:spec"]["f:selector"].is_null()
}

/// A node without children stands for its whole value, such as the list `args`.
fn owns(tree: &Value, object: &Value, path: &[Segment]) -> bool {
    let Some((first, rest)) = path.split_first() else { return true };
    let value = json::get(object, std::slice::from_ref(first));

    let node = match first {
        Segment::Key(key) => tree.get(format!("f:{key}")),
        _ => tree.as_object().into_iter().flatten().find(|(name, _)| names_item(name, value)).map(|(_, node)| node),
    };
    node.is_some_and(|node| node.as_object().is_some_and(Map::is_empty) || owns(node, value, rest))
}

/// Whether a name such as `k:{"name":"app"}` is that of this list item.
fn names_item(name: &str, item: &Value) -> bool {
    let keys = name.strip_prefix("k:").and_then(|keys| serde_json::from_str::<Map<String, Value>>(keys).ok());
    keys.is_some_and(|keys| keys.iter().all(|(key, value)| item[key] == *value))
}
