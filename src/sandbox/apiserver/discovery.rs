//! API discovery: groups, resources and version.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::registry::{KINDS, Kind};
use crate::sandbox::{SandboxConfig, Version};

pub(crate) fn core_versions() -> Value {
    json!({"kind": "APIVersions", "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": "127.0.0.1"}]})
}

fn served(config: &SandboxConfig) -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().copied().filter(|kind| config.serves(kind))
}

pub(crate) fn groups(config: &SandboxConfig) -> Value {
    let mut by_name: BTreeMap<&str, Value> = BTreeMap::new();
    for kind in served(config).filter(|k| !k.group.is_empty()) {
        by_name.entry(kind.group).or_insert_with(|| group_of(kind));
    }
    let groups: Vec<Value> = by_name.into_values().collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// The core group or all others, with their kinds.
pub(crate) fn aggregated(config: &SandboxConfig, is_core: bool) -> Value {
    let mut by_version: BTreeMap<(&str, &str), Vec<Value>> = BTreeMap::new();
    for kind in served(config).filter(|kind| kind.group.is_empty() == is_core) {
        let scope = if kind.namespaced { "Namespaced" } else { "Cluster" };
        let plain = resource(kind);
        by_version.entry((kind.group, kind.version)).or_default().push(json!({
            "resource": kind.plural, "singularResource": plain["singularName"], "scope": scope,
            "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
            "verbs": plain["verbs"], "shortNames": kind.short_names,
            "categories": plain["categories"].as_array().cloned().unwrap_or_default(),
            "subresources": kind.subresources.iter().map(|sub| aggregated_subresource(kind, sub)).collect::<Vec<_>>(),
        }));
    }

    let mut by_group: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for ((group, version), resources) in by_version {
        by_group
            .entry(group)
            .or_default()
            .push(json!({"version": version, "resources": resources, "freshness": "Current"}));
    }
    let items = by_group.into_iter().map(|(name, versions)| json!({"metadata": {"name": name}, "versions": versions}));
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "items": items.collect::<Vec<_>>()})
}

fn aggregated_subresource(kind: &Kind, sub: &str) -> Value {
    let plain = subresource(kind, sub);
    let group = plain["group"].as_str().unwrap_or(kind.group);
    let version = plain["version"].as_str().unwrap_or(kind.version);
    json!({"subresource": sub, "verbs": plain["verbs"], "responseKind": {"group": group, "version": version, "kind": plain["kind"]}})
}

fn group_of(kind: &Kind) -> Value {
    let version = json!({"groupVersion": kind.api_version(), "version": kind.version});
    json!({"name": kind.group, "versions": [version], "preferredVersion": version})
}

pub(crate) fn group(config: &SandboxConfig, name: &str) -> Option<Value> {
    let kind = served(config).find(|k| k.group == name)?;
    let mut group = group_of(kind);
    group["kind"] = "APIGroup".into();
    group["apiVersion"] = "v1".into();
    Some(group)
}

pub(crate) fn resources(config: &SandboxConfig, group: &str, version: &str) -> Option<Value> {
    let kinds: Vec<&Kind> = served(config).filter(|k| k.group == group && k.version == version).collect();
    let first = kinds.first()?;
    let mut list = Vec::new();
    for kind in &kinds {
        list.push(resource(kind));
        list.extend(kind.subresources.iter().map(|sub| subresource(kind, sub)));
    }
    Some(json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": first.api_version(), "resources": list}))
}

fn resource(kind: &Kind) -> Value {
    let verbs: &[&str] = if kind.plural == "selfsubjectaccessreviews" {
        &["create"]
    } else if kind.kind == "PodMetrics" {
        &["get", "list"]
    } else {
        &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"]
    };
    let mut entry = json!({"name": kind.plural, "singularName": kind.kind.to_lowercase(), "namespaced": kind.namespaced,
        "kind": kind.kind, "verbs": verbs, "shortNames": kind.short_names});
    if matches!(kind.kind, "Pod" | "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Service") {
        entry["categories"] = json!(["all"]);
    }
    entry
}

fn subresource(kind: &Kind, sub: &str) -> Value {
    let mut entry = match sub {
        "eviction" => json!({"group": "policy", "version": "v1", "kind": "Eviction", "verbs": ["create"]}),
        "binding" => json!({"kind": "Binding", "verbs": ["create"]}),
        "log" => json!({"kind": kind.kind, "verbs": ["get"]}),
        "scale" => {
            json!({"group": "autoscaling", "version": "v1", "kind": "Scale", "verbs": ["get", "patch", "update"]})
        }
        _ => json!({"kind": kind.kind, "verbs": ["get", "patch", "update"]}),
    };
    entry["name"] = format!("{}/{sub}", kind.plural).into();
    entry["singularName"] = "".into();
    entry["namespaced"] = kind.namespaced.into();
    entry
}

pub(crate) fn version(version: Version) -> Value {
    let Version { minor, patch } = version;
    json!({
        "major": "1", "minor": minor.to_string(), "emulationMajor": "1", "emulationMinor": minor.to_string(),
        "gitVersion": format!("v1.{minor}.{patch}"), "gitCommit": "", "gitTreeState": "clean",
        "buildDate": "2026-01-01T00:00:00Z", "goVersion": "go1.25.0", "compiler": "gc", "platform": "linux/amd64",
    })
}
