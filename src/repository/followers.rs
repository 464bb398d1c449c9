//! What follows a request or limit inside its own workload: the resources of an init container that reads the same key,
//! and settings that a chart computes from the amount. No resize can apply them, so the merge replaces the pods.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::json::{self, items, last_key, string};
use crate::manifest::path::Segment;

/// An amount as a chart may write it: `2`, `750Mi`, `600MiB` or `0.5`.
static AMOUNT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"[0-9][0-9.]*(?:e\+[0-9]+|[kKmMgGT]i?[bB]?)?").expect("the pattern is valid"));

/// Names the field at which two renders of a workload differ, if it is a follower. No name has a value, which may be
/// secret.
pub(crate) fn name(old: &Value, new: &Value, path: &[Segment]) -> Option<String> {
    let Some((container_path, container)) = json::containers(new).find(|(own, _)| path.starts_with(own)) else {
        return checksum(path);
    };
    let before = json::get(old, &container_path);
    let name = string(&container["name"]);
    if before["name"] != name {
        return None;
    }

    let inside = &path[container_path.len()..];
    let is_init = container_path.contains(&json::key("initContainers")) && container["restartPolicy"] != "Always";
    match (last_key(inside.get(..1)?), &inside[1..]) {
        ("resources", _) if is_init => Some(format!("the resources of init container {name}")),
        ("args" | "command", [_]) if is_recomputed(json::get(before, inside), json::get(container, inside)) => {
            Some(format!("an argument of container {name}"))
        }
        ("env", [Segment::Index(index), ..]) => {
            let variables = derived_variables(items(&before["env"]), items(&container["env"]), *index)?;
            Some(format!("{variables} of container {name}"))
        }
        _ => None,
    }
}

/// A chart may hash its values into an annotation, so that any change of them replaces the pods.
fn checksum(path: &[Segment]) -> Option<String> {
    let (_, parent) = path.split_last()?;
    let annotation = last_key(path);
    let is_of_pods = parent.ends_with(&["template", "metadata", "annotations"].map(json::key));
    let is_checksum = ["checksum", "hash"].iter().any(|word| annotation.to_lowercase().contains(word));
    (is_of_pods && is_checksum).then(|| format!("the annotation {annotation}"))
}

/// The variables that explain a difference at `index`, if they are all derived.
fn derived_variables(old: &[Value], new: &[Value], index: usize) -> Option<String> {
    if old.len() == new.len() {
        let is_derived =
            old[index]["name"] == new[index]["name"] && is_recomputed(&old[index]["value"], &new[index]["value"]);
        return is_derived.then(|| string(&new[index]["name"]).to_owned());
    }

    // A variable that exists only beside a limit shifts the later ones.
    let mut names = Vec::new();
    for (own, others) in [(old, new), (new, old)] {
        for variable in own.iter().filter(|variable| !others.contains(variable)) {
            let is_derived = match others.iter().find(|other| other["name"] == variable["name"]) {
                Some(other) => is_recomputed(&variable["value"], &other["value"]),
                None => is_amount(variable),
            };
            if !is_derived {
                return None;
            }
            names.push(string(&variable["name"]));
        }
    }
    names.sort_unstable();
    names.dedup();
    (!names.is_empty()).then(|| names.join(" and "))
}

fn is_amount(variable: &Value) -> bool {
    without_amounts(&variable["value"]) == "0" || variable["valueFrom"]["resourceFieldRef"].is_object()
}

/// Whether two texts differ only in their amounts.
fn is_recomputed(old: &Value, new: &Value) -> bool {
    !old.is_null() && !new.is_null() && without_amounts(old) == without_amounts(new)
}

fn without_amounts(value: &Value) -> String {
    AMOUNT.replace_all(&json::scalar_text(value), "0").into_owned()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::manifest::path::json_documents;

    #[rstest]
    #[case(
        "{containers: [{name: app, env: [{name: HEAP, value: X}]}]}",
        "1Gi",
        "600MiB",
        Some("HEAP of container app")
    )]
    #[case("{containers: [{name: app, env: [{name: SIZE, value: X}]}]}", "small", "custom", None)]
    #[case("{containers: [{name: app, args: [-XmxX]}]}", "1g", "512m", Some("an argument of container app"))]
    #[case(
        "{containers: [{name: app, env: [X {name: A, value: b}]}]}",
        "",
        "{name: PROCS, value: '2'},",
        Some("PROCS of container app")
    )]
    #[case("{containers: [{name: app, env: [X {name: A, value: b}]}]}", "", "{name: MODE, value: fast},", None)]
    #[case("{containers: [{name: app, image: 'web:X'}]}", "1", "2", None)]
    #[case("{containers: [{name: log, resources: {requests: {cpu: X}}}]}", "1", "2", None)]
    #[case(
        "{initContainers: [{name: db, resources: {requests: {cpu: X}}}]}",
        "1",
        "2",
        Some("the resources of init container db")
    )]
    #[case("{initContainers: [{name: db, restartPolicy: Always, resources: {requests: {cpu: X}}}]}", "1", "2", None)]
    #[case("{nodeSelector: {size: X}}", "1", "2", None)]
    fn only_init_resources_and_computed_amounts_follow(
        #[case] pod: &str,
        #[case] before: &str,
        #[case] after: &str,
        #[case] want: Option<&str>,
    ) {
        let workload = |text: &str| {
            let (start, end) = pod.rsplit_once('X').unwrap();
            json!({"spec": {"template": {"spec": json_documents(&[start, text, end].concat())[0]}}})
        };
        let [old, new] = [before, after].map(workload);
        let paths = json::differences(&old, &new);
        assert!(!paths.is_empty());
        for path in paths {
            assert_eq!(name(&old, &new, &path).as_deref(), want, "{path:?}");
        }
    }
}
