//! The output formats of `export`: a recommendation as a patch (for kustomize, `kubectl patch` or server-side apply),
//! as Helm values, or as a recommendation file.
//!
//! A patch must change the resources and nothing else, but each tool merges the list of containers in its own way. The
//! patches are therefore built from a [`TemplateLayout`], which is read from `--manifest` or from the live workload if
//! either is available.
//!
//! For example, kustomize moves patched containers to the front. If the template has `log` and then `app`, a patch for
//! `app` also names `log`, so that the order stays the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};

use super::inject::checked_resources;
use super::tree::{Node, Value, parse};
use super::workloads::{WorkloadIndex, WorkloadNode, container_named, containers, field};
use crate::core::model::recommendation::Recommendation;
use crate::core::model::resources::Resources;
use crate::core::model::workload::WorkloadRef;
use crate::source::diagnostic::InputError;

/// A container's position in the pod template, and which of its resource fields exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ContainerLayout {
    /// `containers`, or `initContainers` for a sidecar.
    list: &'static str,
    index: usize,
    has_resources: bool,
    has_requests: bool,
    has_limits: bool,
}

/// The layout of the pod template that a patch targets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TemplateLayout {
    /// The containers that the recommendation has values for, by name.
    recommended: BTreeMap<String, ContainerLayout>,
    /// The names in `containers` and in `initContainers`, in template order.
    names_by_list: BTreeMap<&'static str, Vec<String>>,
}

impl TemplateLayout {
    /// Locates the recommended containers in the workload's manifest; `None` if the workload is not in the text.
    pub fn find(text: &str, recommendation: &Recommendation, any_namespace: bool) -> Result<Option<Self>, InputError> {
        let documents = parse(text)?;
        let workload = WorkloadIndex::new(&documents).find(&recommendation.workload, any_namespace);
        workload.map(|workload| Self::of(workload, recommendation)).transpose()
    }

    pub(crate) fn of(workload: WorkloadNode<'_>, recommendation: &Recommendation) -> Result<Self, InputError> {
        let present = containers(&workload)?;
        let mut recommended = BTreeMap::new();
        for (name, values) in recommendation.containers() {
            let container = container_named(&workload, &present, name)?;
            // Called only to reject values that would put a request above its limit.
            checked_resources(container, values)?;
            let resources = field(container.node, "resources")?;
            let has_section = |section| resources.and_then(|node| node.get(section)).is_some_and(is_map);
            let layout = ContainerLayout {
                list: container.list,
                index: container.index,
                has_resources: resources.is_some_and(is_map),
                has_requests: has_section("requests"),
                has_limits: has_section("limits"),
            };
            recommended.insert(name.clone(), layout);
        }
        let spec = workload.node.get("spec").and_then(|spec| spec.get("template")?.get("spec"));
        let names = |list| {
            let items = spec.and_then(|spec| spec.get(list)).map_or_default(Node::items);
            let names = items.iter().map(|item| item.get("name").and_then(Node::text).unwrap_or_default().to_owned());
            (list, names.collect())
        };
        Ok(Self { recommended, names_by_list: CONTAINER_LISTS.map(names).into() })
    }
}

const CONTAINER_LISTS: [&str; 2] = ["containers", "initContainers"];

fn is_map(node: &Node) -> bool {
    matches!(node.value, Value::Map { .. })
}

/// Whether a patch lists the containers that it does not change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnchangedContainers {
    /// Omit them: the API server keeps the template's order.
    Omitted,
    /// List by name those that precede a changed container, because kustomize moves patched containers to the front.
    Named,
}

/// A recommendation to export, with its header comment.
#[derive(Clone, Copy, Debug)]
pub struct Export<'a> {
    pub recommendation: &'a Recommendation,
    /// With `None`, every container is put in `containers`, even a sidecar.
    pub template: Option<&'a TemplateLayout>,
    /// Header lines that state the origin of the values.
    pub header_lines: &'a [String],
}

impl Export<'_> {
    /// A strategic merge patch, which is also a partial manifest for server-side apply.
    pub(crate) fn strategic_merge_patch(&self, unchanged: UnchangedContainers) -> Json {
        let WorkloadRef { kind, namespace, name } = &self.recommendation.workload;
        // `Named` is used for kustomize, so omit the namespace: the patch's `target` selects the workload, and a base
        // often has no namespace.
        let metadata = match unchanged {
            UnchangedContainers::Omitted => json!({"name": name, "namespace": namespace}),
            UnchangedContainers::Named => json!({"name": name}),
        };
        let mut pod_spec = json!({});
        for list in CONTAINER_LISTS {
            let entries = self.list_entries(list, unchanged);
            if !entries.is_empty() {
                pod_spec[list] = entries.into();
            }
        }
        let spec = json!({"template": {"spec": pod_spec}});
        json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata, "spec": spec})
    }

    /// The recommendation file itself (docs/reference/recommendation.md).
    pub(crate) fn recommendation_file(&self) -> Json {
        let WorkloadRef { kind, namespace, name } = &self.recommendation.workload;
        let entry = |(name, values): (&String, &Resources)| {
            let mut entry = json!({"name": name});
            merge(&mut entry, &resources_json(values));
            entry
        };
        let containers = self.recommendation.containers().iter().map(entry).collect::<Vec<_>>();
        json!({
            "apiVersion": "kapr.dev/v1alpha1",
            "kind": "Recommendation",
            "metadata": {"name": name, "namespace": namespace},
            "spec": {
                "workload": {"apiVersion": kind.api_version(), "kind": kind.name(), "name": name},
                "containers": containers,
            },
        })
    }

    /// The entries of one container list, in the template's order if it is known.
    fn list_entries(&self, list: &'static str, unchanged: UnchangedContainers) -> Vec<Json> {
        let recommended = self.recommendation.containers();
        let entry = |name: &String| match recommended.get(name) {
            Some(values) => json!({"name": name, "resources": resources_json(values)}),
            None => json!({"name": name}),
        };
        let Some(template) = self.template else {
            return if list == "containers" { recommended.keys().map(entry).collect() } else { Vec::new() };
        };
        let order = template.names_by_list.get(list).map_or_default(Vec::as_slice);
        let is_recommended = |name: &String| template.recommended.get(name).is_some_and(|layout| layout.list == list);
        let end = order.iter().rposition(is_recommended).map_or(0, |at| at + 1);
        order[..end]
            .iter()
            .filter(|name| unchanged == UnchangedContainers::Named || is_recommended(name))
            .map(entry)
            .collect()
    }

    /// A JSON patch (RFC 6902). It tests each container's name first, so it fails as a whole if the order has changed.
    pub fn json_patch(&self, template: &TemplateLayout) -> Json {
        let mut operations = Vec::new();
        for (name, values) in self.recommendation.containers() {
            let Some(layout) = template.recommended.get(name) else { continue };
            let at = format!("/spec/template/spec/{}/{}", layout.list, layout.index);
            operations.push(json!({"op": "test", "path": format!("{at}/name"), "value": name}));
            let mut add = |path: &str, value: Json| {
                operations.push(json!({"op": "add", "path": format!("{at}/resources{path}"), "value": value}));
            };
            let resources = resources_json(values);
            if !layout.has_resources {
                add("", resources);
                continue;
            }
            for (section, is_present) in [("requests", layout.has_requests), ("limits", layout.has_limits)] {
                match resources.get(section).and_then(Json::as_object) {
                    None => {}
                    Some(amounts) if is_present => {
                        amounts.iter().for_each(|(key, value)| add(&format!("/{section}/{key}"), value.clone()));
                    }
                    Some(amounts) => add(&format!("/{section}"), json!(amounts)),
                }
            }
        }
        json!(operations)
    }

    /// Helm values. `paths` maps a container to the dotted path of its resources. The default is `resources`, or
    /// `CONTAINER.resources` if there are several containers.
    pub(crate) fn helm_values(&self, paths: &BTreeMap<String, String>) -> Json {
        let containers = self.recommendation.containers();
        let mut root = json!({});
        for (name, values) in containers {
            let default_path = if containers.len() == 1 { "resources".to_owned() } else { format!("{name}.resources") };
            let path = paths.get(name).unwrap_or(&default_path);
            let inner = path.rsplit('.').fold(resources_json(values), |value, key| json!({key: value}));
            merge(&mut root, &inner);
        }
        root
    }

    /// `header_lines` and then `usage`, the command that applies the output, as YAML comment lines.
    pub fn header(&self, usage: &str) -> String {
        let lines = self.header_lines.iter().map(String::as_str).chain(usage.lines());
        lines.fold(String::new(), |mut text, line| {
            let _ = writeln!(text, "# {line}");
            text
        })
    }
}

/// A kustomize component with one patch per workload. A base often has no namespace, so a patch names one only for the
/// workloads in `namesakes`, which share their kind and name with another.
pub fn component(exports: &[Export<'_>], namesakes: &BTreeSet<WorkloadRef>) -> Json {
    let patches = exports.iter().map(|export| {
        let workload = &export.recommendation.workload;
        let kind = workload.kind;
        let mut target =
            json!({"group": kind.group(), "version": kind.version(), "kind": kind.name(), "name": workload.name});
        if namesakes.contains(workload) {
            target["namespace"] = json!(workload.namespace);
        }
        json!({"target": target, "patch": yaml(&export.strategic_merge_patch(UnchangedContainers::Named))})
    });
    json!({
        "apiVersion": "kustomize.config.k8s.io/v1alpha1",
        "kind": "Component",
        "patches": patches.collect::<Vec<_>>(),
    })
}

/// Whether a live workload, as JSON, is known not to be managed by client-side `kubectl apply`. kubectl gives the fields
/// of such an apply to the next server-side manager, and then removes those that the applied file omits.
pub(crate) fn accepts_partial_apply(workload: &str) -> bool {
    serde_json::from_str::<Json>(workload).is_ok_and(|workload| {
        workload["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"].is_null()
    })
}

/// The field manager for a server-side apply of these exports. An apply removes the fields that its manager set before
/// and now omits, so each set of values has a manager of its own.
pub(crate) fn field_manager(exports: &[Export<'_>]) -> String {
    let mut digest = Sha256::new();
    for export in exports {
        digest.update(export.strategic_merge_patch(UnchangedContainers::Omitted).to_string());
    }
    digest.finalize().iter().take(5).fold("kapr-export-".to_owned(), |name, byte| format!("{name}{byte:02x}"))
}

/// The `requests` and `limits` maps, with quantities as strings.
fn resources_json(values: &Resources) -> Json {
    let mut resources = json!({});
    for (key, value) in values.present() {
        if let Some((section, resource)) = key.path().split_once('.') {
            resources[section][resource] = json!(key.exact(value));
        }
    }
    resources
}

/// Merges like Helm: maps recursively, while anything else replaces.
pub(crate) fn merge(into: &mut Json, from: &Json) {
    match (into, from) {
        (Json::Object(into), Json::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Json::Null), value);
            }
        }
        (into, from) => *into = from.clone(),
    }
}

/// YAML in block style.
pub fn yaml(value: &Json) -> String {
    serde_saphyr::to_string(value).expect("JSON values always serialize as YAML")
}

#[cfg(test)]
mod tests;
