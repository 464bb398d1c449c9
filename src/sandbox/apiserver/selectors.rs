//! Label and field selectors.

use std::collections::BTreeSet;

use serde_json::Value;

use super::error::StatusError;
use super::registry::Kind;
use crate::sandbox::object::{entries_of, items_of, str_of};

#[derive(Clone, Debug, PartialEq)]
enum Rule {
    In(String, BTreeSet<String>),
    NotIn(String, BTreeSet<String>),
    Exists(String),
    Absent(String),
}

/// A label selector: every rule must hold. Without rules it selects everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LabelSelector(Vec<Rule>);

impl LabelSelector {
    /// Parses the query form: `a=b,c!=d,e in (f,g),h,!i`.
    pub(crate) fn parse(text: &str) -> Result<Self, StatusError> {
        let rules = split_outside_parentheses(text).into_iter().map(|part| parse_rule(part.trim()));
        Ok(Self(rules.collect::<Result<_, _>>()?))
    }

    /// Reads the object form: `matchLabels` and `matchExpressions`.
    pub(crate) fn of_object(selector: &Value) -> Self {
        let mut rules = Vec::new();
        for (key, value) in entries_of(&selector["matchLabels"]) {
            rules.push(Rule::In(key.clone(), singleton(str_of(value))));
        }
        for e in items_of(&selector["matchExpressions"]) {
            let key = str_of(&e["key"]).to_owned();
            let values = items_of(&e["values"]).iter().filter_map(|v| v.as_str().map(str::to_owned));
            let values = values.collect();
            rules.push(match e["operator"].as_str() {
                Some("In") => Rule::In(key, values),
                Some("NotIn") => Rule::NotIn(key, values),
                Some("Exists") => Rule::Exists(key),
                _ => Rule::Absent(key),
            });
        }
        Self(rules)
    }

    pub(crate) fn matches(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        self.0.iter().all(|rule| match rule {
            Rule::In(key, values) => labels[key].as_str().is_some_and(|v| values.contains(v)),
            Rule::NotIn(key, values) => labels[key].as_str().is_none_or(|v| !values.contains(v)),
            Rule::Exists(key) => labels.get(key).is_some(),
            Rule::Absent(key) => labels.get(key).is_none(),
        })
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.0.is_empty()
    }
}

fn singleton(value: &str) -> BTreeSet<String> {
    BTreeSet::from([value.to_owned()])
}

fn split_outside_parentheses(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let is_separator = move |c: char| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    };
    text.split(is_separator).filter(|part| !part.trim().is_empty()).collect()
}

fn parse_rule(part: &str) -> Result<Rule, StatusError> {
    let parse_set = |values: &str| {
        let inner = values.trim().trim_start_matches('(').trim_end_matches(')');
        inner.split(',').map(|value| value.trim().to_owned()).collect()
    };
    let rule = if let Some((key, value)) = part.split_once("!=") {
        Rule::NotIn(key.trim().to_owned(), singleton(value.trim()))
    } else if let Some((key, value)) = part.split_once("==").or_else(|| part.split_once('=')) {
        Rule::In(key.trim().to_owned(), singleton(value.trim()))
    } else if let Some((key, values)) = part.split_once(" notin ") {
        Rule::NotIn(key.trim().to_owned(), parse_set(values))
    } else if let Some((key, values)) = part.split_once(" in ") {
        Rule::In(key.trim().to_owned(), parse_set(values))
    } else if let Some(key) = part.strip_prefix('!') {
        Rule::Absent(key.trim().to_owned())
    } else {
        Rule::Exists(part.to_owned())
    };
    let (Rule::In(key, _) | Rule::NotIn(key, _) | Rule::Exists(key) | Rule::Absent(key)) = &rule;
    if key.is_empty() || key.contains([' ', '(', ')', '=']) || part.contains('(') != part.ends_with(')') {
        // One fixed message stands in for all of the real parser's syntax errors.
        return Err(StatusError::bad_request("found '==', expected: !, identifier, or 'end of string'"));
    }
    Ok(rule)
}

/// A field selector. Each rule is a field path, a value, and whether the field must equal the value or differ from it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct FieldSelector(Vec<(String, String, bool)>);

impl FieldSelector {
    pub(crate) fn parse(text: &str, kind: &Kind) -> Result<Self, StatusError> {
        let mut rules = Vec::new();
        for part in text.split(',').filter(|p| !p.is_empty()) {
            let split = |operator: &str| Some((part.split_once(operator)?, operator != "!="));
            let Some(((path, value), must_equal)) = ["!=", "==", "="].into_iter().find_map(split) else {
                return Err(StatusError::bad_request(format!("invalid selector: {part:?}")));
            };
            if !is_supported(kind, path) {
                return Err(StatusError::bad_request(format!("field label not supported: {path}")));
            }
            rules.push((path.to_owned(), value.to_owned(), must_equal));
        }
        Ok(Self(rules))
    }

    pub(crate) fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|(path, value, must_equal)| (field_text(object, path) == *value) == *must_equal)
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.0.is_empty()
    }
}

fn is_supported(kind: &Kind, path: &str) -> bool {
    let supported: &[&str] = match kind.plural {
        "pods" => &[
            "spec.nodeName",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "status.phase",
            "status.podIP",
            "status.nominatedNodeName",
        ],
        "nodes" => &["spec.unschedulable"],
        "events" if path.starts_with("involvedObject.") => return true,
        "events" => &["reason", "type", "source", "reportingComponent"],
        "namespaces" => &["status.phase"],
        "replicasets" => &["status.replicas"],
        _ => &[],
    };
    matches!(path, "metadata.name" | "metadata.namespace") || supported.contains(&path)
}

fn field_text(object: &Value, path: &str) -> String {
    let path = if path == "reportingComponent" || path == "source" { "source.component" } else { path };
    match path.split('.').fold(object, |value, field| &value[field]) {
        Value::String(s) => s.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::sandbox::apiserver::registry::PODS;

    #[test]
    fn label_selectors_of_every_form() {
        let pod = json!({"metadata": {"labels": {"app": "web", "tier": "front"}}});
        for (text, expected) in [
            ("", true),
            ("app=web", true),
            ("app==web,tier!=back", true),
            ("app in (api, web)", true),
            ("app notin (web)", false),
            ("tier", true),
            ("!tier", false),
            ("other!=x", true),
            ("app=api", false),
        ] {
            assert_eq!(LabelSelector::parse(text).map(|s| s.matches(&pod)), Ok(expected), "{text}");
        }
        assert!(LabelSelector::parse("==").is_err());
    }

    #[test]
    fn field_selectors_match_supported_fields_and_reject_others() {
        let pod = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "n"}, "status": {}});
        let matches = |text: &str| FieldSelector::parse(text, &PODS).map(|s| s.matches(&pod));
        assert_eq!(matches("metadata.name=a,spec.nodeName=n"), Ok(true));
        assert_eq!(matches("status.phase!=Failed"), Ok(true));
        assert_eq!(matches("foo=bar").map_err(|f| f.message), Err("field label not supported: foo".to_owned()));
    }
}
