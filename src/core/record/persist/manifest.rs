//! Rendering of admission policy manifests, and parsing of installed policies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cel;
use super::policy_blocks::PolicyBlocks;
use super::request::PersistRequest;
use super::template::TemplateResources;
use crate::core::base::digest::fit_object_name;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::{WorkloadKind, WorkloadRef};

/// The types of policy for a workload. Each has a binding of the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PolicyType {
    /// Mutates the template on its next update.
    Template,
    /// Mutates pods on creation.
    Pods,
    /// Only warns about what the template policy does.
    Warning,
}

impl PolicyType {
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Template | Self::Pods => "MutatingAdmissionPolicy",
            Self::Warning => "ValidatingAdmissionPolicy",
        }
    }

    const fn prefix(self) -> &'static str {
        match self {
            // The warning policy shares the template policy's name, because the server prefixes each warning with that
            // name.
            Self::Template | Self::Warning => "kapr-template",
            Self::Pods => "kapr-pods",
        }
    }

    const fn manifest_template(self) -> &'static str {
        match self {
            Self::Template => include_str!("template-policy.yaml"),
            Self::Pods => include_str!("pod-policy.yaml"),
            Self::Warning => include_str!("warning-policy.yaml"),
        }
    }
}

/// The rendered manifests of a policy and its binding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PolicyManifest {
    pub policy_type: PolicyType,
    pub name: String,
    /// Two YAML documents: the policy, then its binding.
    pub text: String,
    pub blocks: PolicyBlocks,
    /// The short revision.
    pub revision: String,
    /// UIDs of the controllers, such as ReplicaSets, whose new pods the pod policy mutates.
    pub owners: BTreeSet<String>,
}

/// The policy name. It is deterministic, so a workload never gets a duplicate policy. Long names are truncated and
/// suffixed with a hash.
pub(crate) fn policy_name(policy_type: PolicyType, workload: &WorkloadRef) -> String {
    // Namespaces contain no dots, so names cannot collide.
    let WorkloadRef { kind, namespace, name } = workload;
    fit_object_name(format!("{}-{namespace}.{}.{name}", policy_type.prefix(), kind.plural()))
}

/// The YAML of a policy's binding, which depends only on the workload.
pub(crate) fn binding_manifest(policy_type: PolicyType, workload: &WorkloadRef) -> String {
    let (_, binding) = policy_type.manifest_template().split_once("\n---\n").expect("a policy template has a binding");
    let substitutions = [("name", policy_name(policy_type, workload)), ("namespace", workload.namespace.clone())];
    fill(binding, &BTreeMap::from(substitutions))
}

impl PolicyManifest {
    pub(super) fn new(
        policy_type: PolicyType,
        request: &PersistRequest,
        blocks: &PolicyBlocks,
        template: &TemplateResources,
    ) -> Self {
        let name = policy_name(policy_type, &request.workload);
        let owners = request.owners.iter().map(|uid| cel::string_literal(uid)).collect::<Vec<_>>();
        let substitutions = [
            ("name", name.clone()),
            ("namespace", request.workload.namespace.clone()),
            ("kind", request.workload.kind.name().to_owned()),
            ("singular", request.workload.kind.singular().to_owned()),
            ("resources", request.workload.kind.plural().to_owned()),
            ("workload", request.workload.name.clone()),
            ("uid", request.uid.clone()),
            ("revision", request.revision.clone()),
            ("by", escape_yaml(&request.by)),
            ("owners", owners.join(", ")),
            ("want", cel::blocks(&blocks.want)),
            ("from", cel::block_lists(&blocks.from)),
            ("kept", cel::block_lists(&blocks.kept)),
            ("overrideMark", template.override_mark.wrapping_add(1).to_string()),
            ("change", summary(blocks, &request.target, |old, new| format!("{old} -> {new}"))),
            ("values", summary(blocks, &request.target, |_, new| new.to_owned())),
            ("replaced", summary(blocks, &request.target, |old, _| old.to_owned())),
        ];
        let text = fill(policy_type.manifest_template(), &BTreeMap::from(substitutions));
        let (revision, owners) = (request.revision.clone(), request.owners.clone());
        Self { policy_type, name, text, blocks: blocks.clone(), revision, owners }
    }
}

/// Substitutes `{{name}}` placeholders in one pass, so that values are never expanded again.
fn fill(text: &str, substitutions: &BTreeMap<&str, String>) -> String {
    let mut out = String::with_capacity(text.len() * 2);
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").unwrap_or((after, ""));
        out.push_str(before);
        out.push_str(substitutions.get(name).map_or("", String::as_str));
        rest = after;
    }
    out.push_str(rest);
    out
}

/// Escapes text for a double-quoted YAML string.
fn escape_yaml(text: &str) -> String {
    let json = Value::from(text).to_string();
    json[1..json.len() - 1].to_owned()
}

/// Maximum containers listed in a warning.
const MAX_CONTAINERS: usize = 3;

/// Describes `target` for the warning policy, such as `app: requests.cpu 100m -> 250m`. `show` formats the old and new
/// value. The result goes into a CEL string unescaped, which is safe for container names and quantities.
fn summary(blocks: &PolicyBlocks, target: &ContainerResources, show: impl Fn(&str, &str) -> String) -> String {
    let originals = blocks.originals();
    let format_container = |(name, values): (&String, &Resources)| {
        let display = |key: ResourceKey, value: Option<u64>| value.map_or("none".to_owned(), |value| key.exact(value));
        let old = |key: ResourceKey| display(key, originals.get(name).and_then(|block| block.value(key)));
        let entries = values.present().map(|(key, new)| format!("{key} {}", show(&old(key), &key.exact(new))));
        format!("{name}: {}", entries.collect::<Vec<_>>().join(", "))
    };
    let mut text = target.iter().take(MAX_CONTAINERS).map(format_container).collect::<Vec<_>>().join("; ");
    if target.len() > MAX_CONTAINERS {
        let _ = write!(text, "; and {} more containers", target.len() - MAX_CONTAINERS);
    }
    text
}

/// A kapr policy installed in the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InstalledPolicy {
    pub policy_type: PolicyType,
    pub name: String,
    pub workload: WorkloadRef,
    /// UID of the workload it was created for.
    pub uid: String,
    /// The short revision, as in the template's annotation.
    pub revision: String,
    /// The creator's self-reported `user@host`.
    pub by: String,
    pub created_at: Option<Timestamp>,
    /// `None` if the policy was edited and can no longer be parsed.
    pub blocks: Option<PolicyBlocks>,
    /// A policy without a binding has no effect.
    pub bound: bool,
    /// What it writes into [`TemplateResources::override_mark`]. `None` for a policy of 0.12.0.
    override_mark: Option<u32>,
}

impl InstalledPolicy {
    /// Parses a policy object; `None` if kapr did not create it. `bound` is whether it has a binding.
    pub fn of(policy: &Value, bound: bool) -> Option<Self> {
        let meta = &policy["metadata"];
        let name = meta["name"].as_str()?;
        let annotation = |key: &str| meta["annotations"][format!("kapr.dev/{key}")].as_str();
        let (kind, workload) = annotation("workload")?.split_once('/')?;
        let kind = WorkloadKind::parse(kind)?;
        let workload = WorkloadRef { kind, namespace: annotation("namespace")?.to_owned(), name: workload.to_owned() };
        let has_name = |policy_type: &PolicyType| policy_name(*policy_type, &workload) == name;
        let policy_type = match policy["kind"].as_str() {
            Some("ValidatingAdmissionPolicy") => Some(PolicyType::Warning).filter(has_name),
            _ => [PolicyType::Template, PolicyType::Pods].into_iter().find(has_name),
        }?;
        Some(Self {
            policy_type,
            name: name.to_owned(),
            uid: annotation("uid")?.to_owned(),
            revision: annotation("revision")?.to_owned(),
            by: annotation("by").unwrap_or_default().to_owned(),
            created_at: meta["creationTimestamp"].as_str().and_then(|text| text.parse().ok()),
            blocks: read_blocks(policy),
            override_mark: variable(policy, "overrideMark").and_then(|mark| mark.as_str()?.parse().ok()),
            workload,
            bound,
        })
    }

    /// Whether someone has changed its values with kubectl. It then writes none that the template lacks.
    pub(crate) fn is_overridden_in(&self, template: &TemplateResources) -> bool {
        self.override_mark == Some(template.override_mark)
    }
}

fn variable(policy: &Value, name: &str) -> Option<Value> {
    let matching = policy["spec"]["variables"].as_array()?.iter().find(|variable| variable["name"] == name)?;
    cel::parse(matching["expression"].as_str()?)
}

fn read_blocks(policy: &Value) -> Option<PolicyBlocks> {
    let variable = |name| variable(policy, name);
    let kept = variable("kept").unwrap_or_else(|| json!({}));
    serde_json::from_value(json!({"want": variable("want")?, "from": variable("from")?, "kept": kept})).ok()
}
