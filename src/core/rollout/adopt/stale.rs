//! What a deploy of a checkout takes back if the deployed branch has moved on, and the patch that restores it.
//!
//! The checkout has the image v1 and a new request. The deployed branch has released v2, so the merge has v2 and the
//! request. If v1 arrives during the hold together with the request, v2 is restored, and the request stays. Without the
//! request, v1 comes from a rollback such as `kubectl rollout undo`, and stays. A request or limit is restored only if it
//! has gone down.
//!
//! These templates are never recorded, because their variables may hold secrets.

use serde_json::{Value, json};

use super::snapshot::WorkloadSnapshot;
use super::step::{AdoptionWrite, with_resource_version};
use crate::core::model::resources::ContainerResources;
use crate::core::model::resources::quantity::Millicores;
use crate::core::record::journal::adoption::Adoption;
use crate::core::record::persist::TemplateResources;

const RESOURCES: &str = "resources";

/// The pod template of a workload in two renders.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StaleTemplate {
    pub of_checkout: Value,
    pub of_merge: Value,
}

pub(crate) struct Restoration {
    pub write: AdoptionWrite,
    /// Such as `spec.containers[app].image`.
    pub fields: Vec<String>,
}

/// One field in four templates. `null` is an absent field.
#[derive(Clone, Copy)]
struct Field<'a> {
    of_checkout: &'a Value,
    of_merge: &'a Value,
    /// In the cluster, before the deploy.
    before: &'a Value,
    arrived: &'a Value,
}

impl StaleTemplate {
    /// Whether the checkout would take back more than resources from the `live` template.
    pub(crate) fn takes_back_release(&self, live: &Value) -> bool {
        self.taken_back(live, &self.of_checkout).iter().any(|path| !is_in_resources(path))
    }

    /// The fields in which the `arrived` template has gone back to the checkout.
    pub(crate) fn taken_back(&self, before: &Value, arrived: &Value) -> Vec<String> {
        self.restore(before, arrived).1
    }

    /// `None` unless the workload is held, and its template has gone back since `before`.
    pub(crate) fn restoration(
        &self,
        adoption: &Adoption,
        before: &Value,
        snapshot: &WorkloadSnapshot,
    ) -> Option<Restoration> {
        let [desired, previous] = [&adoption.desired, &adoption.previous].map(|blocks| {
            blocks.iter().map(|(name, block)| (name.clone(), block.values())).collect::<ContainerResources>()
        });
        let awaited = desired.settings().filter(|value| !previous.gives(value)).collect();
        self.restoration_beside(&awaited, before, snapshot).filter(|_| snapshot.is_held())
    }

    /// `None` unless the template has gone back since `before`, and has the `awaited` values.
    pub(crate) fn restoration_beside(
        &self,
        awaited: &ContainerResources,
        before: &Value,
        snapshot: &WorkloadSnapshot,
    ) -> Option<Restoration> {
        let (template, fields) = self.restore(before, &snapshot.workload["spec"]["template"]);
        if fields.is_empty() {
            return None;
        }

        let restored = json!({"metadata": snapshot.workload["metadata"], "spec": {"template": template}});
        let has_awaited = TemplateResources::of(&restored)?.values().gives_all(awaited);

        let operation = json!({"op": "replace", "path": "/spec/template", "value": template});
        let write = AdoptionWrite::Workload(with_resource_version(snapshot.resource_version(), vec![operation]));
        has_awaited.then_some(Restoration { write, fields })
    }

    fn restore(&self, before: &Value, arrived: &Value) -> (Value, Vec<String>) {
        let mut fields = Vec::new();
        let template = Field { of_checkout: &self.of_checkout, of_merge: &self.of_merge, before, arrived };
        (template.restore("", &mut fields), fields)
    }
}

impl<'a> Field<'a> {
    fn restore(self, path: &str, restored: &mut Vec<String>) -> Value {
        if self.of_checkout == self.of_merge {
            return self.arrived.clone();
        }
        if let (Value::Object(before), Value::Object(arrived)) = (self.before, self.arrived) {
            let keys = before.keys().chain(arrived.keys().filter(|key| !before.contains_key(*key)));
            let entries = keys.map(|key| {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                (key.clone(), self.map(|value| &value[key]).restore(&path, restored))
            });
            return Value::Object(entries.filter(|(_, value)| !value.is_null()).collect());
        }
        if let Some((before, arrived)) = names(self.before).zip(names(self.arrived)) {
            let all = before.iter().chain(arrived.iter().filter(|name| !before.contains(name)));
            let items = all.map(|name| self.map(|list| item(list, name)).restore(&format!("{path}[{name}]"), restored));
            return items.filter(|item| !item.is_null()).collect();
        }

        let are_quantities = is_in_resources(path);
        if !self.has_gone_back(are_quantities) || (are_quantities && !self.is_decrease(path)) {
            return self.arrived.clone();
        }
        restored.push(path.to_owned());
        self.before.clone()
    }

    fn has_gone_back(self, are_quantities: bool) -> bool {
        let has = |actual, rendered| has(actual, rendered, are_quantities);
        let is_not_merged = self.arrived != self.before && !has(self.arrived, self.of_merge);

        // The API server may have a default in place of an absent field.
        if self.of_checkout.is_null() {
            return is_not_merged && has(self.before, self.of_merge);
        }
        is_not_merged && has(self.arrived, self.of_checkout) && !has(self.before, self.of_checkout)
    }

    /// For a quantity, or a map of them that only one side has. An added limit is one, and so is a removed request.
    fn is_decrease(self, path: &str) -> bool {
        let is_limit = path.split('.').any(|key| key == "limits");
        match amount(self.before).zip(amount(self.arrived)) {
            Some((before, arrived)) => arrived < before,
            None if is_limit => self.before.is_null(),
            None => self.arrived.is_null(),
        }
    }

    fn map(self, part: impl Fn(&'a Value) -> &'a Value) -> Self {
        Self {
            of_checkout: part(self.of_checkout),
            of_merge: part(self.of_merge),
            before: part(self.before),
            arrived: part(self.arrived),
        }
    }
}

/// In thousandths, whatever its unit.
fn amount(quantity: &Value) -> Option<u64> {
    Millicores::parse(quantity.to_string().trim_matches('"')).ok().map(Millicores::get)
}

fn is_in_resources(path: &str) -> bool {
    path.split('.').any(|key| key == RESOURCES)
}

/// `None` unless it is a list whose items have distinct names.
fn names(list: &Value) -> Option<Vec<&str>> {
    let names = list.as_array()?.iter().map(|item| item["name"].as_str()).collect::<Option<Vec<_>>>()?;
    let are_distinct = names.iter().enumerate().all(|(index, name)| !names[..index].contains(name));
    are_distinct.then_some(names)
}

fn item<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

/// Whether a field has what was rendered. The API server adds defaults, drops empty values and respells quantities.
fn has(actual: &Value, rendered: &Value, are_quantities: bool) -> bool {
    match rendered {
        Value::Null => actual.is_null(),
        Value::Object(fields) => {
            let mut set = fields.iter().filter(|(_, value)| !value.is_null());
            set.all(|(key, value)| has(&actual[key], value, are_quantities || key == RESOURCES))
        }
        Value::Array(items) => {
            let own = actual.as_array().map_or_default(Vec::as_slice);
            own.len() == items.len() && own.iter().zip(items).all(|(own, item)| has(own, item, are_quantities))
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            let is_dropped = actual.is_null() && (*rendered == "" || *rendered == 0 || *rendered == false);
            let is_respelled = are_quantities && amount(actual).is_some() && amount(actual) == amount(rendered);
            actual == rendered || is_dropped || is_respelled
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    /// `changes` replace fields of the container.
    fn template(changes: Value) -> Value {
        let mut container = json!({"name": "app", "image": "v1", "env": [{"name": "A", "value": "1.1"}]});
        let Value::Object(changes) = changes else { panic!("expected fields") };
        container.as_object_mut().unwrap().extend(changes);
        json!({"spec": {"containers": [container]}})
    }

    fn memory(limit: &str) -> Value {
        json!({"resources": {"limits": {"memory": limit}}})
    }

    #[rstest]
    #[case::image(json!({"image": "v2"}), "spec.containers[app].image")]
    #[case::variable(json!({"env": [{"name": "A", "value": "1.10"}]}), "spec.containers[app].env[A].value")]
    #[case::added_variable(json!({"env": [{"name": "B"}, {"name": "A", "value": "1.1"}]}), "spec.containers[app].env[B]")]
    #[case::added_field(json!({"args": ["--new"]}), "spec.containers[app].args")]
    fn a_release_is_restored(#[case] release: Value, #[case] field: &str) {
        let live = template(release);
        let stale = StaleTemplate { of_checkout: template(json!({})), of_merge: live.clone() };

        assert!(stale.takes_back_release(&live));
        assert_eq!(stale.restore(&live, &stale.of_checkout), (live, vec![field.to_owned()]));
    }

    #[test]
    fn the_changes_of_the_branch_stay() {
        let with = |image, limit| template(json!({"image": image, "resources": {"limits": {"memory": limit}}}));
        let stale = StaleTemplate { of_checkout: with("v1", "200Mi"), of_merge: with("v2", "200Mi") };

        assert_eq!(stale.restore(&with("v2", "1Gi"), &stale.of_checkout).0, stale.of_merge);
    }

    #[rstest]
    #[case::the_command_has_merged("v2", "v2")]
    #[case::the_command_sets_its_own_image("v2", "v3")]
    #[case::the_release_was_not_deployed("v1", "v1")]
    fn any_other_template_is_left_alone(#[case] before: &str, #[case] arrived: &str) {
        let with = |image| template(json!({"image": image}));
        let stale = StaleTemplate { of_checkout: with("v1"), of_merge: with("v2") };

        assert_eq!(stale.taken_back(&with(before), &with(arrived)), [""; 0]);
    }

    #[test]
    fn a_decrease_is_never_restored() {
        let stale = StaleTemplate { of_checkout: template(memory("1Gi")), of_merge: template(memory("256Mi")) };

        assert_eq!(stale.taken_back(&stale.of_merge, &stale.of_checkout), [""; 0]);
    }

    #[test]
    fn an_increase_is_restored_in_any_spelling_and_is_no_release() {
        let stale = StaleTemplate { of_checkout: template(memory("0.5Gi")), of_merge: template(memory("1024Mi")) };
        let live = template(memory("1Gi"));

        assert!(!stale.takes_back_release(&live));
        assert_eq!(stale.restore(&live, &template(memory("512Mi"))).0, live);
    }
}
