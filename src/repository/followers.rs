//! What follows a request or limit inside its own workload: the resources of an init container that reads the same key,
//! and settings that a chart computes from the amount. No resize can apply them, so the merge replaces the pods.
//!
//! A chart may derive other fields from a request or limit. These are accepted:
//!
//! | field | condition |
//! |---|---|
//! | the resources of an init container | it is not a sidecar, and stays within its limits |
//! | a variable or an argument | only amounts change, by at most four times the factor of a request or limit, and not to zero |
//! | a variable that comes or goes with the value | it has an amount |
//! | an annotation of a pod template in the release | it is a checksum |
//! | the content or name of a ConfigMap or Secret in the release | it is not immutable; if only amounts change in a ConfigMap, the rule for variables applies |
//! | the requests of a hook, such as a migration Job | they stay within its limits |

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::json::{self, items, last_key, string};
use crate::core::model::resources::ResourceKey;
use crate::manifest::path::Segment;

/// An amount as a chart may write it: `2`, `750Mi`, `600MiB` or `0.5`.
static AMOUNT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"[0-9][0-9.]*(?:e\+[0-9]+|[kKmMgGT]i?[bB]?)?").expect("the pattern is valid"));

/// How much further than any request or limit a derived amount may move, as by rounding or a fixed reserve.
const LEEWAY: u128 = 4;

const MIN_DIGEST_LENGTH: usize = 16;

/// Names the field at which two renders of a workload differ, if it is a follower. No name has a value, which may be
/// secret.
pub(crate) fn name(old: &Value, new: &Value, path: &[Segment]) -> Option<String> {
    let Some((container_path, container)) = json::containers(new).find(|(own, _)| path.starts_with(own)) else {
        return checksum(old, new, path);
    };
    let before = json::get(old, &container_path);
    let name = string(&container["name"]);
    if before["name"] != name {
        return None;
    }

    let inside = &path[container_path.len()..];
    let is_init = container_path.contains(&json::key("initContainers")) && container["restartPolicy"] != "Always";
    let scale = Scale::between(old, new);
    match (last_key(inside.get(..1)?), &inside[1..]) {
        ("resources", _) if is_init => Some(format!("the resources of init container {name}")),
        ("args" | "command", [_]) if scale.explains(json::get(before, inside), json::get(container, inside)) => {
            Some(format!("an argument of container {name}"))
        }
        ("env", [Segment::Index(index), ..]) => {
            let variables = derived_variables(items(&before["env"]), items(&container["env"]), *index, scale)?;
            Some(format!("{variables} of container {name}"))
        }
        _ => None,
    }
}

/// A chart may hash its values into an annotation, so that any change of them replaces the pods.
pub(super) fn checksum(old: &Value, new: &Value, path: &[Segment]) -> Option<String> {
    let (_, parent) = path.split_last()?;
    let annotation = last_key(path);
    let is_of_pods = parent.ends_with(&["template", "metadata", "annotations"].map(json::key));
    let has_name = ["checksum", "hash"].iter().any(|word| annotation.to_lowercase().contains(word));
    let has_digests = [old, new].iter().all(|workload| is_digest(string(json::get(workload, path))));
    (is_of_pods && (has_name || has_digests)).then(|| format!("the annotation {annotation}"))
}

fn is_digest(text: &str) -> bool {
    text.len() >= MIN_DIGEST_LENGTH && text.chars().all(|digit| digit.is_ascii_hexdigit())
}

/// Whether a text differs only in amounts, and these do not move with the resources of the `old` and `new` workload.
pub(super) fn is_miscomputed(old: &Value, new: &Value, before: &Value, after: &Value) -> bool {
    without_amounts(before) == without_amounts(after) && !Scale::between(old, new).explains(before, after)
}

/// The variables that explain a difference at `index`, if they are all derived.
fn derived_variables(old: &[Value], new: &[Value], index: usize, scale: Scale) -> Option<String> {
    if old.len() == new.len() {
        let is_derived =
            old[index]["name"] == new[index]["name"] && scale.explains(&old[index]["value"], &new[index]["value"]);
        return is_derived.then(|| string(&new[index]["name"]).to_owned());
    }

    // A variable that exists only beside a limit shifts the later ones.
    let mut names = Vec::new();
    for (own, others) in [(old, new), (new, old)] {
        for variable in own.iter().filter(|variable| !others.contains(variable)) {
            let versions = [old, new].map(|all| all.iter().find(|other| other["name"] == variable["name"]));
            let is_derived = match versions {
                [Some(before), Some(after)] => scale.explains(&before["value"], &after["value"]),
                _ => is_amount(variable),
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

/// The greatest factors, rounded up, by which a request or limit of the workload falls and rises.
#[derive(Clone, Copy)]
struct Scale {
    down: u128,
    up: u128,
}

impl Scale {
    fn between(old: &Value, new: &Value) -> Self {
        let mut scale = Self { down: 1, up: 1 };
        for (path, container) in json::containers(new) {
            let [before, after] = [json::get(old, &path), container].map(|one| json::resources(&one["resources"]));
            for (before, after) in ResourceKey::ALL.into_iter().filter_map(|key| before.get(key).zip(after.get(key))) {
                scale.down = scale.down.max(before.div_ceil(after.max(1)).into());
                scale.up = scale.up.max(after.div_ceil(before.max(1)).into());
            }
        }
        scale
    }

    /// Whether two texts differ only in amounts that move with the resources. A chart that expects `1024Mi` may make
    /// 0 or 1 of `1Gi`.
    fn explains(self, old: &Value, new: &Value) -> bool {
        if old.is_null() || new.is_null() || without_amounts(old) != without_amounts(new) {
            return false;
        }
        let [old, new] = [old, new].map(json::scalar_text);
        let mut pairs = AMOUNT.find_iter(&old).zip(AMOUNT.find_iter(&new));
        pairs.all(|(before, after)| self.is_plausible(before.as_str(), after.as_str()))
    }

    fn is_plausible(self, before: &str, after: &str) -> bool {
        let [before_number, after_number] = [before, after].map(|text| text.trim_end_matches(char::is_alphabetic));
        let has_same_unit = before[before_number.len()..] == after[after_number.len()..];
        match (before_number.parse::<u128>(), after_number.parse::<u128>()) {
            (Ok(1..), Ok(0)) => false,
            (Ok(before @ 1..), Ok(after)) if has_same_unit => {
                before <= after.saturating_mul(self.down * LEEWAY) && after <= before.saturating_mul(self.up * LEEWAY)
            }
            _ => true,
        }
    }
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
    #[case("{containers: [{name: app, env: [{name: HEAP, value: X}]}]}", "1800MiB", "0MiB", None)]
    #[case("{containers: [{name: app, args: [-XmxX]}]}", "3072m", "2m", None)]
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
