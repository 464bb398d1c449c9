//! The canonical form of a pod template: equal for two templates that the Argo Rollouts controller treats as equal.
//!
//! A Rollout is a custom resource, so the API server stores its template as written. The controller decodes it into Go
//! types, which drops zero values, applies the API defaults and compares quantities by value
//! (`PodTemplateEqualIgnoreHash`). A default that is missing here makes equal templates look different, so the adoption
//! is refused; it never hides a difference.

use serde_json::{Map, Value};

use crate::core::model::resources::quantity::Millicores;

/// Maps with user-defined keys, in which an empty value is significant.
const USER_MAPS: [&str; 6] = ["labels", "annotations", "nodeSelector", "matchLabels", "volumeAttributes", "options"];
const QUANTITY_MAPS: [&str; 3] = ["requests", "limits", "overhead"];
const QUANTITIES: [&str; 2] = ["sizeLimit", "divisor"];

/// Converts quantities that are JSON numbers (`cpu: 1`) to strings, as built-in kinds store them.
pub(crate) fn quote_quantities(value: &mut Value) {
    map_quantities(value, &|quantity| if quantity.is_number() { quantity.to_string().into() } else { quantity.take() });
}

fn map_quantities(value: &mut Value, convert: &impl Fn(&mut Value) -> Value) {
    match value {
        Value::Object(fields) => {
            for (key, field) in fields {
                if let Some(amounts) = field.as_object_mut().filter(|_| QUANTITY_MAPS.contains(&key.as_str())) {
                    amounts.values_mut().for_each(|amount| *amount = convert(amount));
                } else if QUANTITIES.contains(&key.as_str()) {
                    *field = convert(field);
                } else if !USER_MAPS.contains(&key.as_str()) {
                    map_quantities(field, convert);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| map_quantities(item, convert)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

pub(super) fn canonical(mut template: Value) -> Value {
    quote_quantities(&mut template);
    map_quantities(&mut template, &|quantity| {
        let millis = quantity.as_str().and_then(|text| Millicores::parse(text).ok());
        millis.map_or_else(|| quantity.take(), |millis| format!("{}m", millis.get()).into())
    });
    prune("", &mut template);
    template
}

/// Removes every field that has its default or zero value. `parent` is the field that holds `value`; empty at the root.
fn prune(parent: &str, value: &mut Value) {
    match value {
        Value::Object(_) if USER_MAPS.contains(&parent) => {}
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(key, field)| prune(key, field));
            let pull_policy = default_pull_policy(fields);
            fields.retain(|key, field| match key.as_str() {
                "imagePullPolicy" | "pullPolicy" => field != pull_policy && field != "",
                // A deprecated alias of `serviceAccountName`, which the controller ignores.
                "serviceAccount" => false,
                _ => !is_omitted_zero(key, field) && !is_default(parent, key, field),
            });
        }
        Value::Array(items) => items.iter_mut().for_each(|item| prune(parent, item)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Whether the field has a zero value that Go omits. Pointer fields keep theirs, such as `runAsUser: 0`,
/// `securityContext: {}` or an empty `storageClassName`.
fn is_omitted_zero(key: &str, value: &Value) -> bool {
    const NON_POINTER_BOOLS: [&str; 7] = ["readOnly", "hostNetwork", "hostPID", "hostIPC", "stdin", "stdinOnce", "tty"];
    const NON_POINTER_INTS: [&str; 6] =
        ["hostPort", "initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"];
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag && NON_POINTER_BOOLS.contains(&key),
        Value::Number(_) => value == 0 && NON_POINTER_INTS.contains(&key),
        Value::String(text) => text.is_empty() && key != "storageClassName",
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => {
            fields.is_empty() && [&USER_MAPS[..], &QUANTITY_MAPS, &["metadata", "resources"]].concat().contains(&key)
        }
    }
}

/// The defaults of `SetObjectDefaults_PodTemplate`, without those of the removed in-tree volume plugins.
fn is_default(parent: &str, key: &str, value: &Value) -> bool {
    match (parent, key) {
        ("spec", "dnsPolicy") => value == "ClusterFirst",
        ("spec", "restartPolicy") => value == "Always",
        ("spec", "schedulerName") => value == "default-scheduler",
        ("spec", "terminationGracePeriodSeconds") => value == 30,
        ("spec", "volumeMode") => value == "Filesystem",
        ("spec", "securityContext") | ("volumes", "emptyDir") => value.as_object().is_some_and(Map::is_empty),
        (_, "terminationMessagePath") => value == "/dev/termination-log",
        (_, "terminationMessagePolicy") => value == "File",
        (_, "timeoutSeconds" | "successThreshold") => value == 1,
        (_, "periodSeconds") => value == 10,
        (_, "failureThreshold") => value == 3,
        (_, "defaultMode") => value == 0o644,
        ("ports", "protocol") => value == "TCP",
        ("httpGet", "path") => value == "/",
        ("httpGet", "scheme") => value == "HTTP",
        ("fieldRef", "apiVersion") => value == "v1",
        ("resourceFieldRef", "divisor") => value == "0m",
        ("fileKeyRef", "optional") => value == false,
        ("serviceAccountToken", "expirationSeconds") => value == 3600,
        ("iscsi", "iscsiInterface") => value == "default",
        _ => false,
    }
}

fn default_pull_policy(fields: &Map<String, Value>) -> &'static str {
    let image = fields.get("image").or_else(|| fields.get("reference")).and_then(Value::as_str).unwrap_or_default();
    let (name, has_digest) = image.split_once('@').map_or((image, false), |(name, _)| (name, true));
    match name.rsplit('/').next().and_then(|last| last.split_once(':')) {
        Some((_, "latest")) => "Always",
        None if !has_digest => "Always",
        Some(_) | None => "IfNotPresent",
    }
}

/// The path of the first field that differs, such as `.spec.containers[0].env`.
pub(super) fn difference(left: &Value, right: &Value) -> Option<String> {
    match (left, right) {
        (Value::Object(left_fields), Value::Object(right_fields)) => {
            let mut keys = left_fields.keys().chain(right_fields.keys());
            keys.find_map(|key| Some(format!(".{key}{}", difference(&left[key], &right[key])?)))
        }
        (Value::Array(left_items), Value::Array(right_items)) if left_items.len() == right_items.len() => {
            let mut pairs = left_items.iter().zip(right_items).enumerate();
            pairs.find_map(|(index, (left, right))| Some(format!("[{index}]{}", difference(left, right)?)))
        }
        _ => (left != right).then(String::new),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::empty_variable(json!({"env": [{"name": "A", "value": ""}]}), json!({"env": [{"name": "A"}]}), None)]
    #[case::false_flag(json!({"volumeMounts": [{"readOnly": false}]}), json!({"volumeMounts": [{}]}), None)]
    #[case::number(json!({"resources": {"limits": {"cpu": 0.5}}}), json!({"resources": {"limits": {"cpu": "500m"}}}), None)]
    #[case::unit(json!({"resources": {"limits": {"memory": "1024Gi"}}}), json!({"resources": {"limits": {"memory": "1Ti"}}}), None)]
    #[case::probe(
        json!({"readinessProbe": {"httpGet": {"port": 80}, "initialDelaySeconds": 0}}),
        json!({"readinessProbe": {"httpGet": {"port": 80, "path": "/", "scheme": "HTTP"}, "periodSeconds": 10}}),
        None
    )]
    #[case::untagged(json!({"image": "r:5000/a"}), json!({"image": "r:5000/a", "imagePullPolicy": "Always"}), None)]
    #[case::tagged(json!({"image": "a:1"}), json!({"image": "a:1", "imagePullPolicy": "Always"}), Some(".imagePullPolicy"))]
    #[case::empty_struct(json!({"securityContext": {}}), json!({}), Some(".securityContext"))]
    #[case::root(json!({"securityContext": {"runAsUser": 0}}), json!({"securityContext": {}}), Some(".securityContext.runAsUser"))]
    fn containers_are_compared_as_the_controller_does(
        #[case] left: Value,
        #[case] right: Value,
        #[case] want: Option<&str>,
    ) {
        let [left, right] = [left, right].map(|container| canonical(json!({"spec": {"containers": [container]}})));
        assert_eq!(difference(&left, &right), want.map(|path| format!(".spec.containers[0]{path}")));
    }

    #[test]
    fn an_empty_label_value_is_significant() {
        let labeled = canonical(json!({"metadata": {"labels": {"tier": ""}}}));
        assert_eq!(difference(&labeled, &canonical(json!({"metadata": {"labels": {}}}))).unwrap(), ".metadata");
    }
}
