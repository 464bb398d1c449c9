//! Emulation of the mutating admission policies that kapr installs; all other policies are ignored.
//!
//! CEL is not evaluated. A policy is recognized by its variables (`want`, `from`, `kept`, `revision`) and condition
//! names, and its logic is reimplemented in Rust. The contract suite compares the results with real API servers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::concession::conceding;
use crate::sandbox::apiserver::registry::{Kind, PODS};
use crate::sandbox::object::{controller_of, items_of, name_of, namespace_of, remove_field, str_of};

/// Delay until a policy or binding change takes effect: the median on a real server.
const PROPAGATION_DELAY: Duration = Duration::from_millis(700);

const POLICY_KIND: &str = "MutatingAdmissionPolicy";
const REVISION_ANNOTATION: &str = "kapr.dev/revision";
const PERSISTED_ANNOTATION: &str = "kapr.dev/persisted-revision";
const OPT_OUT_ANNOTATION: &str = "kapr.dev/persist";
const OVERRIDDEN_ANNOTATION: &str = "kapr.dev/overridden";
const CONTAINER_FIELDS: [&str; 2] = ["containers", "initContainers"];

/// The history of policies and bindings. Admission sees each change only after `PROPAGATION_DELAY`.
#[derive(Debug, Default)]
pub(crate) struct Policies {
    changes: Vec<PolicyChange>,
}

#[derive(Debug)]
struct PolicyChange {
    at: Instant,
    kind: &'static str,
    name: String,
    /// `None` for a deletion.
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
            self.changes.iter().filter(|change| change.kind != POLICY_KIND).map(|change| &change.name).collect();
        let bindings =
            binding_names.into_iter().filter_map(|name| current_object("MutatingAdmissionPolicyBinding", name));
        let bound = bindings.filter(|binding| {
            let labels = &binding["spec"]["matchResources"]["namespaceSelector"]["matchLabels"];
            labels["kubernetes.io/metadata.name"].as_str().is_none_or(|name| name == request.namespace)
        });
        let policies = bound.filter_map(|binding| current_object(POLICY_KIND, binding["spec"]["policyName"].as_str()?));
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
    /// The `resources` values that a resync leaves in the template, by container name: `want` and earlier targets.
    kept: Map<String, Value>,
    /// The value of the annotation that marks this policy as overridden.
    override_mark: Option<Value>,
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
        let kept = map("kept").unwrap_or_default();
        Some(Self { want: map("want")?, from: map("from")?, kept, override_mark: variable("overrideMark"), revision })
    }

    /// Whether the policy may replace the container's `resources`.
    fn may_replace(&self, container: &Value) -> bool {
        self.want.contains_key(container_name(container)) && lists_resources_of(&self.from, container)
    }

    /// Indexes of the containers whose `resources` the policy may replace.
    fn replaceable(&self, containers: &[Value]) -> Vec<usize> {
        (0..containers.len()).filter(|index| self.may_replace(&containers[*index])).collect()
    }

    /// The target `resources` of a container that `want` lists.
    fn target(&self, container: &Value) -> Value {
        self.want[container_name(container)].clone()
    }
}

fn container_name(container: &Value) -> &str {
    str_of(&container["name"])
}

/// Whether the container's `resources` are among those listed under its name.
fn lists_resources_of(by_name: &Map<String, Value>, container: &Value) -> bool {
    by_name.get(container_name(container)).is_some_and(|listed| items_of(listed).contains(&resources_of(container)))
}

/// A container's `resources`, or an empty object.
fn resources_of(container: &Value) -> Value {
    container.get("resources").filter(|value| !value.is_null()).cloned().unwrap_or_else(|| json!({}))
}

/// Mutates a workload update before validation. `updater` is the field manager, unless the request is an apply.
pub(crate) fn on_update(policies: &Policies, kind: &'static Kind, updater: Option<&str>, old: &Value, new: &mut Value) {
    let (namespace, name) = (namespace_of(old), name_of(old));
    let request = Request { operation: "UPDATE", kind, namespace, name };
    for policy in policies.in_effect(&request) {
        let is_match = match_conditions(&policy).all(|(name, expression)| match name {
            "same-object" => quoted_strings(expression).next() == old["metadata"]["uid"].as_str(),
            "template-changing" => new["spec"]["template"] != old["spec"]["template"],
            "not-opted-out" => [&*new, old].into_iter().all(|object| !opted_out(object)),
            _ => false,
        });
        if let Some(variables) = Variables::of(&policy).filter(|_| is_match)
            && !yield_to(updater, &variables, old, new)
        {
            mutate_template(&variables, old, new);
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
            "not-overridden" => {
                quoted_strings(expression).last() != pod["metadata"]["annotations"][OVERRIDDEN_ANNOTATION].as_str()
            }
            _ => false,
        });
        let Some(variables) = Variables::of(&policy).filter(|_| is_match) else { continue };
        let mut changed = false;
        for list in CONTAINER_FIELDS {
            let containers = pod["spec"][list].as_array_mut().map_or_default(Vec::as_mut_slice);
            for index in variables.replaceable(containers) {
                containers[index]["resources"] = variables.target(&containers[index]);
                changed = true;
            }
        }
        if changed {
            pod["metadata"]["annotations"][REVISION_ANNOTATION] = variables.revision.clone().into();
        }
    }
}

/// The name and expression of each match condition.
fn match_conditions(policy: &Value) -> impl Iterator<Item = (&str, &str)> {
    let conditions = items_of(&policy["spec"]["matchConditions"]).iter();
    conditions.map(|condition| (str_of(&condition["name"]), str_of(&condition["expression"])))
}

fn opted_out(object: &Value) -> bool {
    object["metadata"]["annotations"][OPT_OUT_ANNOTATION] == "off"
}

/// The single-quoted strings in an expression.
fn quoted_strings(expression: &str) -> impl Iterator<Item = &str> {
    expression.split('\'').skip(1).step_by(2)
}

/// Marks the template as overridden if someone has changed the values on purpose, and returns whether that is so.
fn yield_to(updater: Option<&str>, variables: &Variables, old: &Value, new: &mut Value) -> bool {
    let Some(mark) = &variables.override_mark else { return false };
    let is_edit = matches!(updater, Some("kubectl-set" | "kubectl-edit" | "kubectl-patch"));
    let is_undo = updater == Some("kubectl");
    let is_overridden = old["spec"]["template"]["metadata"]["annotations"][OVERRIDDEN_ANNOTATION] == *mark;
    let mut template = new["spec"]["template"].clone();

    let mut yields = is_overridden;
    for list in CONTAINER_FIELDS {
        let containers = template["spec"].get_mut(list).and_then(Value::as_array_mut).map_or_default(Vec::as_mut_slice);
        for container in containers.iter_mut().filter(|one| variables.want.contains_key(container_name(one))) {
            let mut before = items_of(&old["spec"]["template"]["spec"][list]).iter();
            let (want, incoming) = (variables.target(container), resources_of(container));
            let live = resources_of(before.find(|old| old["name"] == container["name"]).unwrap_or(container));

            if is_edit && incoming != live {
                yields |= incoming != want;
            } else if variables.may_replace(container) {
                let concedes = is_overridden || incoming != live;
                let resources = if concedes { conceding(&want, &incoming, &live, is_undo) } else { want.clone() };
                yields |= is_undo && resources != want;
                container["resources"] = resources;
            }
        }
    }

    if yields {
        annotate(&mut template["metadata"], REVISION_ANNOTATION, None);
        annotate(&mut template["metadata"], OVERRIDDEN_ANNOTATION, mark.as_str());
        new["spec"]["template"] = template;
        annotate(&mut new["metadata"], PERSISTED_ANNOTATION, None);
    }
    yields
}

/// Replaces the new template's replaceable `resources` with the target values. A resync, which is an update that only
/// reapplies a stale manifest's `resources`, keeps the old ones instead, so that no pod is replaced.
fn mutate_template(variables: &Variables, old: &Value, new: &mut Value) {
    let (old_template, mut new_template) = (&old["spec"]["template"], new["spec"]["template"].clone());
    let is_resync = without_containers(old_template) == without_containers(&new_template)
        && CONTAINER_FIELDS.into_iter().all(|list| {
            only_reverts_kept(variables, items_of(&old_template["spec"][list]), items_of(&new_template["spec"][list]))
        });
    let revision = if is_resync {
        old_template["metadata"]["annotations"][REVISION_ANNOTATION].as_str()
    } else {
        reaches_all_targets(variables, &new_template).then_some(variables.revision.as_str())
    };
    for list in CONTAINER_FIELDS {
        for index in variables.replaceable(items_of(&new_template["spec"][list])) {
            let container = &mut new_template["spec"][list][index];
            let resources =
                if is_resync { resources_of(&old_template["spec"][list][index]) } else { variables.target(container) };
            container["resources"] = resources;
        }
    }
    annotate(&mut new_template["metadata"], REVISION_ANNOTATION, revision);
    new["spec"]["template"] = new_template;
    annotate(&mut new["metadata"], PERSISTED_ANNOTATION, revision);
}

/// Whether every container in `want` is in the template, and either has its target `resources` or will be given them.
fn reaches_all_targets(variables: &Variables, template: &Value) -> bool {
    variables.want.iter().all(|(name, target)| {
        CONTAINER_FIELDS
            .into_iter()
            .flat_map(|list| items_of(&template["spec"][list]))
            .filter(|container| container_name(container) == name.as_str())
            .any(|container| variables.may_replace(container) || resources_of(container) == *target)
    })
}

/// Whether the containers are unchanged, except where `resources` go from a `kept` value to a replaceable one.
fn only_reverts_kept(variables: &Variables, old_containers: &[Value], new_containers: &[Value]) -> bool {
    let without_resources = |container: &Value| {
        let mut container = container.clone();
        remove_field(&mut container, "resources");
        container
    };
    old_containers.len() == new_containers.len()
        && old_containers.iter().zip(new_containers).all(|(old, new)| {
            let reverts_kept = lists_resources_of(&variables.kept, old) && variables.may_replace(new);
            without_resources(old) == without_resources(new) && (resources_of(old) == resources_of(new) || reverts_kept)
        })
}

/// A template with its containers and the revision annotation removed.
fn without_containers(template: &Value) -> Value {
    let mut template = template.clone();
    for list in CONTAINER_FIELDS {
        remove_field(&mut template["spec"], list);
    }
    annotate(&mut template["metadata"], REVISION_ANNOTATION, None);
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

/// Advances `rest` past `token` if that comes next, and returns whether it did.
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
    fn parses_valid_literals_and_rejects_others() {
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
