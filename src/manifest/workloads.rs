//! Lookup of workloads and containers in YAML documents, in a `List`, and in the `ResourceList` of a KRM function.

use std::collections::BTreeMap;

use super::edit::reject_alias;
use super::tree::{Document, Node};
use crate::core::base::did_you_mean::nearest;
use crate::core::base::quote::quote;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::source::diagnostic::InputError;

/// A workload in a document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkloadNode<'a> {
    pub kind: WorkloadKind,
    pub name: &'a str,
    /// Often omitted and set at apply time.
    pub namespace: Option<&'a str>,
    pub node: &'a Node,
}

/// A resizable container of a pod template.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ContainerNode<'a> {
    pub name: &'a str,
    /// `containers`, or `initContainers` for a sidecar.
    pub list: &'static str,
    /// The index in that list.
    pub index: usize,
    pub node: &'a Node,
}

impl WorkloadNode<'_> {
    /// Whether this is the manifest of `workload`. Namespaces are not compared with `any_namespace`, or if the manifest
    /// has none.
    pub(crate) fn is(&self, workload: &WorkloadRef, any_namespace: bool) -> bool {
        self.kind == workload.kind
            && self.name == workload.name
            && (any_namespace || self.namespace.is_none_or(|namespace| namespace == workload.namespace))
    }
}

/// The workloads of a document, in text order.
pub(crate) fn workloads(document: &Document) -> Vec<WorkloadNode<'_>> {
    let mut workloads = Vec::new();
    collect(&document.root, &mut workloads);
    workloads
}

/// The workloads of a parsed text, by kind and name.
pub(crate) struct WorkloadIndex<'a>(BTreeMap<(WorkloadKind, String), Vec<WorkloadNode<'a>>>);

impl<'a> WorkloadIndex<'a> {
    pub(crate) fn new(documents: &'a [Document]) -> Self {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for node in documents.iter().flat_map(workloads) {
            index.entry((node.kind, node.name.to_owned())).or_default().push(node);
        }
        Self(index)
    }

    /// The manifests with the kind and name of `workload`, in any namespace.
    pub(crate) fn named(&self, workload: &WorkloadRef) -> &[WorkloadNode<'a>] {
        self.0.get(&(workload.kind, workload.name.clone())).map_or_default(Vec::as_slice)
    }

    /// The manifest in the workload's namespace, or else the first that may be the workload's.
    pub(crate) fn find(&self, workload: &WorkloadRef, any_namespace: bool) -> Option<WorkloadNode<'a>> {
        let named = self.named(workload);
        let exact = named.iter().find(|node| node.namespace == Some(&workload.namespace));
        exact.or_else(|| named.iter().find(|node| node.is(workload, any_namespace))).copied()
    }
}

fn collect<'a>(node: &'a Node, workloads: &mut Vec<WorkloadNode<'a>>) {
    let text_of = |name| node.get(name).and_then(Node::text).unwrap_or_default();
    let (api_version, kind) = (text_of("apiVersion"), text_of("kind"));
    // A `v1` `List`, or a typed list such as an `apps/v1` `DeploymentList`.
    let is_list = ["v1", WorkloadKind::APPS_API_VERSION].contains(&api_version) && kind.ends_with("List");
    if is_list || is_resource_list(node) {
        for item in node.get("items").map_or_default(Node::items) {
            collect(item, workloads);
        }
    }
    let Some(kind) = WorkloadKind::from_kind(kind).filter(|kind| kind.api_version() == api_version) else { return };
    let Some(metadata) = node.get("metadata") else { return };
    let text = |name| metadata.get(name).and_then(Node::text);
    if let Some(name) = text("name") {
        workloads.push(WorkloadNode { kind, name, namespace: text("namespace"), node });
    }
}

/// Whether the node is the input of a KRM function.
pub(crate) fn is_resource_list(node: &Node) -> bool {
    let text_of = |name| node.get(name).and_then(Node::text).unwrap_or_default();
    text_of("kind") == "ResourceList" && text_of("apiVersion").starts_with("config.kubernetes.io/")
}

/// The containers and sidecars of a workload's template.
pub(crate) fn containers<'a>(workload: &WorkloadNode<'a>) -> Result<Vec<ContainerNode<'a>>, InputError> {
    let mut node = workload.node;
    for (name, path) in [("spec", "spec"), ("template", "spec.template"), ("spec", "spec.template.spec")] {
        let child = field(node, name)?;
        node = child.ok_or_else(|| InputError::at(node.span, format!("{} has no {path}", quote(workload.name))))?;
    }
    let mut containers = Vec::new();
    for list in ["containers", "initContainers"] {
        for (index, item) in field(node, list)?.map_or_default(Node::items).iter().enumerate() {
            // `get`, not `field`: a merge key or alias in a container that is not edited must not fail the lookup.
            let Some(name) = item.get("name").and_then(Node::text) else { continue };
            if list == "containers" || item.get("restartPolicy").and_then(Node::text) == Some("Always") {
                containers.push(ContainerNode { name, list, index, node: item });
            }
        }
    }
    Ok(containers)
}

/// The container with that name, or an error that suggests a similar name or lists the existing ones.
pub(crate) fn container_named<'a, 'b>(
    workload: &WorkloadNode<'_>,
    present: &'b [ContainerNode<'a>],
    name: &str,
) -> Result<&'b ContainerNode<'a>, InputError> {
    present.iter().find(|container| container.name == name).ok_or_else(|| {
        let names = present.iter().map(|container| container.name).collect::<Vec<_>>();
        let hint = match nearest(name, names.iter().copied()) {
            Some(closest) => format!("did you mean {}?", quote(closest)),
            None => format!("it has {}", names.iter().map(|name| quote(name)).collect::<Vec<_>>().join(", ")),
        };
        let text = format!("{} {} has no container {}; {hint}", workload.kind, quote(workload.name), quote(name));
        InputError::at(workload.node.span, text)
    })
}

/// Strict field lookup: fails on merge keys, duplicate keys and aliases.
pub(crate) fn field<'a>(node: &'a Node, name: &str) -> Result<Option<&'a Node>, InputError> {
    if let Some(merge) = node.entries().iter().find(|entry| entry.name() == "<<") {
        return Err(InputError::at(merge.key.span, "cannot edit through a merge key (<<); replace it with its fields"));
    }
    let mut matching = node.entries().iter().filter(|entry| entry.name() == name);
    let first = matching.next();
    if let Some(second) = matching.next() {
        return Err(InputError::at(second.key.span, format!("duplicate field {}", quote(name))));
    }
    let Some(entry) = first else { return Ok(None) };
    reject_alias(&entry.value)?;
    Ok(Some(&entry.value))
}
