//! Emulation of the mutating admission policies that kapr installs; all other policies are ignored.
//!
//! CEL is not evaluated. A policy is recognized by its variables (`want`, `from`, `kept`, `revision`) and condition
//! names, and its logic is reimplemented in Rust. The contract suite compares the results with real API servers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::sandbox::apiserver::registry::{Kind, PODS};
use crate::sandbox::object::{controller_of, items_of, name_of, namespace_of, remove_field, str_of};

/// Delay until a policy or binding change takes effect: the median on a real server.
const PROPAGATION_DELAY: Duration = Duration::from_millis(700);

const POLICY: &str = "MutatingAdmissionPolicy";
const REVISION: &str = "kapr.dev/revision";
const PERSISTED: &str = "kapr.dev/persisted-revision";
const CONTAINER_FIELDS: [&str; 2] = ["containers", "initContainers"];

/// The admission plugin's view of policies and bindings.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    changes: Vec<PolicyChange>,
}

#[derive(Debug)]
struct PolicyChange {
    at: Instant,
    kind: &'static str,
    name: String,
    object: Option<Arc<Value>>,
}

impl Policies {
    /// Records a write or deletion of a policy or binding.
    pub(crate) fn record_change(&mut self, kind: &'static Kind, name: &str, object: Option<&Value>) {
        let object = object.cloned().map(Arc::new);
        self.changes.push(PolicyChange { at: Instant::now(), kind: kind.kind, name: name.to_owned(), object });
    }

    /// The policies in effect for this request.
    fn in_effect(&self, request: &Request<'_>) -> Vec<Arc<Value>> {
        let current_object = |kind: &str, name: &str| {
            let mut propagated = self.changes.iter().filter(|change| change.at + PROPAGATION_DELAY <= Instant::now());
            propagated.rfind(|change| change.kind == kind && change.name == name)?.object.clone()
        };
        let binding_names: BTreeSet<&String> =
            self.changes.iter().filter(|change| change.kind != POLICY).map(|change| &change.name).collect();
        let bindings =
            binding_names.into_iter().filter_map(|name| current_object("MutatingAdmissionPolicyBinding", name));
        let bound = bindings.filter(|binding| {
            let labels = &binding["spec"]["matchResources"]["namespaceSelector"]["matchLabels"];
            labels["kubernetes.io/metadata.name"].as_str().is_none_or(|name| name == request.namespace)
        });
        let policies = bound.filter_map(|binding| current_object(POLICY, binding["spec"]["policyName"].as_str()?));
        policies.filter(|policy| request.matches(policy)).collect()
    }
}

/// The request attributes that `resourceRules` match.
struct Request<'a> {
    operation: &'static str,
    kind: &'static Kind,
    namespace: &'a str,
    name: &'a str,
}

impl Request<'_> {
    fn matches(&self, policy: &Value) -> bool {
        let contains = |list: &Value, value: &str| items_of(list).iter().any(|item| item == value);
        items_of(&policy["spec"]["matchConstraints"]["resourceRules"]).iter().any(|rule| {
            let matches_name = rule["resourceNames"].is_null() || contains(&rule["resourceNames"], self.name);
            contains(&rule["apiGroups"], self.kind.group)
                && contains(&rule["operations"], self.operation)
                && contains(&rule["resources"], self.kind.plural)
                && matches_name
        })
    }
}

/// A policy's variables.
struct Variables {
    /// The target `resources`, by container name.
    want: Map<String, Value>,
    /// The `resources` values that the policy may replace, by container name.
    from: Map<String, Value>,
    /// The `resources` values that count as already persisted, by container name.
    kept: Map<String, Value>,
    revision: String,
}

impl Variables {
    fn of(policy: &Value) -> Option<Self> {
        let variables = policy["spec"]["variables"].as_array()?;
        let variable = |name: &str| {
            let matching = variables.iter().find(|variable| variable["name"] == name)?;
            parse_literal(matching["expression"].as_str()?)
        };
        let map = |name: &str| variable(name)?.as_object().cloned();
        let revision = variable("revision")?.as_str()?.to_owned();
        Some(Self { want: map("want")?, from: map("from")?, kept: map("kept").unwrap_or_default(), revision })
    }

    /// Indexes of the containers whose `resources` the policy may replace.
    fn replaceable(&self, containers: &[Value]) -> Vec<usize> {
        let is_replaceable = |container: &Value| {
            let name = name(container);
            self.want.contains_key(name) && has_block(&self.from, name, container)
        };
        containers.iter().enumerate().filter(|(_, container)| is_replaceable(container)).map(|(at, _)| at).collect()
    }
}

fn name(container: &Value) -> &str {
    str_of(&container["name"])
}

/// Whether `blocks` lists the container's resources under `name`.
fn has_block(blocks: &Map<String, Value>, name: &str, container: &Value) -> bool {
    blocks.get(name).is_some_and(|listed| items_of(listed).contains(&resources_of(container)))
}

/// A container's `resources`, or an empty object.
fn resources_of(container: &Value) -> Value {
    container.get("resources").filter(|value| !value.is_null()).cloned().unwrap_or_else(|| json!({}))
}

/// Mutates a workload update before validation.
pub(crate) fn on_update(policies: &Policies, kind: &'static Kind, old: &Value, new: &mut Value) {
    let (namespace, name) = (namespace_of(old), name_of(old));
    let request = Request { operation: "UPDATE", kind, namespace, name };
    for policy in policies.in_effect(&request) {
        let is_match = match_conditions(&policy).all(|(name, expression)| match name {
            "same-object" => quoted_strings(expression).next() == old["metadata"]["uid"].as_str(),
            "template-changing" => new["spec"]["template"] != old["spec"]["template"],
            "not-opted-out" => [&*new, old].into_iter().all(|object| !opted_out(object)),
            _ => false,
        });
        if let Some(variables) = Variables::of(&policy).filter(|_| is_match) {
            change_template(&variables, old, new);
        }
    }
}

/// Mutates a new pod after defaulting.
pub(crate) fn on_new_pod(policies: &Policies, pod: &mut Value) {
    let namespace = namespace_of(pod).to_owned();
    let request = Request { operation: "CREATE", kind: &PODS, namespace: &namespace, name: "" };
    for policy in policies.in_effect(&request) {
        let owner = controller_of(pod).and_then(|owner| owner["uid"].as_str());
        let is_match = match_conditions(&policy).all(|(name, expression)| match name {
            "owned-by" => owner.is_some_and(|owner| quoted_strings(expression).any(|uid| uid == owner)),
            "not-opted-out" => !opted_out(pod),
            _ => false,
        });
        let Some(variables) = Variables::of(&policy).filter(|_| is_match) else { continue };
        let mut changed = false;
        for list in CONTAINER_FIELDS {
            let containers = pod["spec"][list].as_array_mut().map(Vec::as_mut_slice).unwrap_or_default();
            for at in variables.replaceable(containers) {
                containers[at]["resources"] = variables.want[name(&containers[at])].clone();
                changed = true;
            }
        }
        if changed {
            pod["metadata"]["annotations"][REVISION] = variables.revision.clone().into();
        }
    }
}

/// The name and expression of each match condition.
fn match_conditions(policy: &Value) -> impl Iterator<Item = (&str, &str)> {
    let conditions = items_of(&policy["spec"]["matchConditions"]).iter();
    conditions.map(|condition| (str_of(&condition["name"]), str_of(&condition["expression"])))
}

fn opted_out(object: &Value) -> bool {
    object["metadata"]["annotations"]["kapr.dev/persist"] == "off"
}

/// The single-quoted strings in an expression.
fn quoted_strings(expression: &str) -> impl Iterator<Item = &str> {
    expression.split('\'').skip(1).step_by(2)
}

/// Replaces the template's replaceable `resources` with the target values. An update that only re-applies stale
/// `resources` keeps the live ones instead, so that no pod is replaced.
fn change_template(variables: &Variables, old: &Value, new: &mut Value) {
    let template = |object: &Value| object["spec"]["template"].clone();
    let (before, mut after) = (template(old), template(new));
    let lists = CONTAINER_FIELDS.map(|list| (list, items_of(&after["spec"][list]).to_vec()));
    let stale = lists.iter().all(|(list, containers)| {
        let live = items_of(&before["spec"][*list]);
        is_stale(variables, live, containers)
    });
    let is_stale_resync = stale && without_containers(&before) == without_containers(&after);
    let has_container = |expected: &str| {
        lists.iter().any(|(_, containers)| {
            let replaceable = variables.replaceable(containers);
            let is_match = |(at, container): (usize, &Value)| {
                name(container) == expected
                    && (replaceable.contains(&at) || resources_of(container) == variables.want[expected])
            };
            containers.iter().enumerate().any(is_match)
        })
    };
    let revision_annotation = if is_stale_resync {
        before["metadata"]["annotations"][REVISION].as_str().map(str::to_owned)
    } else {
        variables.want.keys().all(|name| has_container(name)).then(|| variables.revision.clone())
    };
    for (list, containers) in &lists {
        for at in variables.replaceable(containers) {
            let live = || resources_of(&before["spec"][*list][at]);
            let resources = if is_stale_resync { live() } else { variables.want[name(&containers[at])].clone() };
            after["spec"][*list][at]["resources"] = resources;
        }
    }
    annotate(&mut after["metadata"], REVISION, revision_annotation.as_deref());
    new["spec"]["template"] = after;
    annotate(&mut new["metadata"], PERSISTED, revision_annotation.as_deref());
}

/// Whether the only differences are stale `resources` that would overwrite persisted ones.
fn is_stale(variables: &Variables, live: &[Value], containers: &[Value]) -> bool {
    let replaceable = variables.replaceable(containers);
    let without_resources = |container: &Value| {
        let mut container = container.clone();
        remove_field(&mut container, "resources");
        container
    };
    live.len() == containers.len()
        && containers.iter().zip(live).enumerate().all(|(at, (container, live))| {
            let is_kept = || has_block(&variables.kept, name(container), live);
            let persisted = || replaceable.contains(&at) && is_kept();
            without_resources(container) == without_resources(live)
                && (resources_of(container) == resources_of(live) || persisted())
        })
}

/// A template without its containers and kapr's annotation.
fn without_containers(template: &Value) -> Value {
    let mut template = template.clone();
    for list in CONTAINER_FIELDS {
        remove_field(&mut template["spec"], list);
    }
    annotate(&mut template["metadata"], REVISION, None);
    template
}

/// Sets or removes an annotation. An empty annotation map is removed.
fn annotate(metadata: &mut Value, name: &str, value: Option<&str>) {
    if let Some(value) = value {
        metadata["annotations"][name] = value.into();
        return;
    }
    remove_field(&mut metadata["annotations"], name);
    if metadata["annotations"].as_object().is_none_or(Map::is_empty) {
        remove_field(metadata, "annotations");
    }
}

/// Parses a CEL literal: single-quoted strings, lists, maps and `dyn(…)`.
fn parse_literal(text: &str) -> Option<Value> {
    let mut rest = text.trim();
    let value = parse_value(&mut rest)?;
    rest.trim().is_empty().then_some(value)
}

fn parse_value(rest: &mut &str) -> Option<Value> {
    *rest = rest.trim_start();
    if consume(rest, "dyn(") {
        let value = parse_value(rest)?;
        return consume(rest, ")").then_some(value);
    }
    if consume(rest, "'") {
        let (text, after) = rest.split_once('\'')?;
        *rest = after;
        return Some(text.into());
    }
    if consume(rest, "[") {
        let mut list = Vec::new();
        while !consume(rest, "]") {
            list.push(parse_value(rest)?);
            consume(rest, ",");
        }
        return Some(list.into());
    }
    let mut map = Map::new();
    if !consume(rest, "{") {
        return None;
    }
    while !consume(rest, "}") {
        let key = parse_value(rest)?;
        if !consume(rest, ":") {
            return None;
        }
        map.insert(key.as_str()?.to_owned(), parse_value(rest)?);
        consume(rest, ",");
    }
    Some(map.into())
}

fn consume(rest: &mut &str, token: &str) -> bool {
    let remainder = rest.trim_start().strip_prefix(token);
    if let Some(after) = remainder {
        *rest = after;
    }
    remainder.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals() {
        let parse = |text| parse_literal(text).map(|value| value.to_string());
        assert_eq!(
            parse("{'app': [dyn({'requests': {'cpu': '50m'}}), dyn({})], 'b': []}").unwrap(),
            r#"{"app":[{"requests":{"cpu":"50m"}},{}],"b":[]}"#
        );
        assert_eq!(parse("'7'").unwrap(), "\"7\"");
        for invalid in ["", "{'a' 1}", "{'a': 'b'", "dyn('a'", "'a' 'b'", "x"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
