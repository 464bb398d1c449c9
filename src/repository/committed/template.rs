//! Relates a live owner to a declaration of it that has unexpanded `{{ … }}` fields.

use serde_json::Value;

use crate::repository::discovery::application_set::may_expand_to;
use crate::repository::discovery::owner::application_sources;
use crate::repository::json::{self, items, string};

/// Whether an `ApplicationSet` may have generated the Application of this name.
pub(super) fn may_generate(set: &Value, name: &str, live: Option<&Value>) -> bool {
    let template = &set["spec"]["template"];
    let has_name = may_expand_to(json::name(template), name);
    let Some(live) = live else { return has_name };
    match items(&live["metadata"]["ownerReferences"]).iter().find(|owner| owner["kind"] == "ApplicationSet") {
        Some(owner) => owner["name"] == json::name(set),
        None => has_name && has_same_target(template, live),
    }
}

/// Tells the declaration of a live owner from that of its namesake in another environment.
pub(super) fn has_same_target(declared: &Value, live: &Value) -> bool {
    let fits = |declared: &Value, live: &Value| may_expand_to(string(declared), string(live));
    let mut sources = application_sources(declared).iter().zip(application_sources(live));
    fits(&declared["spec"]["path"], &live["spec"]["path"])
        && fits(&declared["spec"]["destination"]["namespace"], &live["spec"]["destination"]["namespace"])
        && sources
            .all(|(declared, live)| fits(&declared["path"], &live["path"]) && fits(&declared["chart"], &live["chart"]))
}

/// Makes the change from `before` to `after` in `live`. `None` if a changed field is a template.
pub(super) fn apply(live: &Value, before: &Value, after: &Value) -> Option<Value> {
    if before == after {
        return Some(live.clone());
    }
    match (live, before, after) {
        (Value::Object(fields), Value::Object(old), Value::Object(new)) => {
            let mut fields = fields.clone();
            for key in old.keys().chain(new.keys()) {
                match apply(&live[key], &before[key], &after[key])? {
                    Value::Null if !new.contains_key(key) => fields.remove(key),
                    value => fields.insert(key.clone(), value),
                };
            }
            Some(Value::Object(fields))
        }
        (Value::Array(items), Value::Array(old), Value::Array(new))
            if items.len() == old.len() && old.len() == new.len() =>
        {
            (0..items.len()).map(|index| apply(&items[index], &old[index], &new[index])).collect()
        }
        _ if !after.to_string().contains("{{") => Some(after.clone()),
        (Value::String(text), Value::String(old), Value::String(new)) if new.contains('\n') => {
            let [text, old, new] = [text, old, new].map(|text| text.split('\n').collect::<Value>());
            Some(items(&apply(&text, &old, &new)?).iter().map(string).collect::<Vec<_>>().join("\n").into())
        }
        _ => None,
    }
}
