//! The resources that an overridden policy gives a container of a stale manifest.

use serde_json::Value;

use crate::sandbox::object::remove_field;
use crate::sandbox::quantity::nanos;

/// `want`, with the incoming amounts that the `live` resources or an undo call for.
pub(super) fn conceding(want: &Value, incoming: &Value, live: &Value, is_undo: bool) -> Value {
    let mut resources = want.clone();
    for resource in ["cpu", "memory"] {
        let mut request = 0;
        for section in ["requests", "limits"] {
            let [wanted, new, old] = [want, incoming, live].map(|block| amount(block, section, resource));
            let lower = wanted.min(new);
            let may_be_lower = old <= lower && request <= lower && !(is_undo && new > wanted);
            let chosen = if may_be_lower { lower } else { wanted.max(new) };
            request = chosen;

            if chosen == wanted || want[section][resource].is_null() {
                continue;
            }
            match incoming[section].get(resource) {
                Some(text) => resources[section][resource] = text.clone(),
                None => remove_field(&mut resources[section], resource),
            }
        }
    }

    if let Some(sections) = resources.as_object_mut() {
        sections.retain(|_, section| section.as_object().is_none_or(|amounts| !amounts.is_empty()));
    }
    resources
}

/// An absent limit is endless, and an absent request equals its limit.
fn amount(block: &Value, section: &str, resource: &str) -> i128 {
    let stated = |section: &str| block[section][resource].as_str().and_then(nanos);
    stated(section).or_else(|| stated("limits")).unwrap_or(if section == "limits" { i128::MAX } else { 0 })
}
