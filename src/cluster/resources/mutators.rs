//! Lookup of the mutating admission policies and webhooks whose rules match a resize. Those the user cannot list are
//! omitted.

use kube::Client;
use kube::api::ListParams;
use kube::core::Request;
use serde_json::Value;

const ADMISSION_API: &str = "/apis/admissionregistration.k8s.io/v1";

/// A phrase for messages that names everything that may mutate a resize, such as `MutatingAdmissionPolicy cpu-floor`.
/// `an admission controller` if nothing matches.
pub(crate) async fn resize_mutators(client: &Client) -> String {
    let list = async |plural: &str| {
        let request = Request::new(format!("{ADMISSION_API}/{plural}")).list(&ListParams::default()).ok()?;
        client.request::<Value>(request).await.ok()
    };
    let (policies, webhooks) = tokio::join!(list("mutatingadmissionpolicies"), list("mutatingwebhookconfigurations"));
    mutator_names(&policies.unwrap_or_default(), &webhooks.unwrap_or_default())
}

fn mutator_names(policies: &Value, webhooks: &Value) -> String {
    let policy_matches = |object: &Value| matches_resize(&object["spec"]["matchConstraints"]["resourceRules"]);
    let webhook_matches =
        |object: &Value| elements(&object["webhooks"]).any(|webhook| matches_resize(&webhook["rules"]));
    let name = |kind: &str, object: &Value| format!("{kind} {}", object["metadata"]["name"].as_str().unwrap_or("?"));
    let policies = elements(&policies["items"]).filter(|object| policy_matches(object));
    let policies = policies.map(|object| name("MutatingAdmissionPolicy", object));
    let webhooks = elements(&webhooks["items"]).filter(|object| webhook_matches(object));
    let webhooks = webhooks.map(|object| name("MutatingWebhookConfiguration", object));
    let names = policies.chain(webhooks).collect::<Vec<_>>();
    if names.is_empty() { "an admission controller".to_owned() } else { names.join(" or ") }
}

fn matches_resize(rules: &Value) -> bool {
    let contains_any =
        |array: &Value, names: &[&str]| elements(array).any(|item| item.as_str().is_some_and(|n| names.contains(&n)));
    elements(rules).any(|rule| {
        contains_any(&rule["apiGroups"], &["", "*"])
            && contains_any(&rule["operations"], &["UPDATE", "*"])
            && contains_any(&rule["resources"], &["pods/resize", "pods/*", "*/resize", "*/*"])
    })
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;

    #[rstest]
    #[case::by_name("pods/resize", "UPDATE", "MutatingAdmissionPolicy one or MutatingWebhookConfiguration two")]
    #[case::by_wildcards("*/*", "*", "MutatingAdmissionPolicy one or MutatingWebhookConfiguration two")]
    #[case::only_new_pods("pods/resize", "CREATE", "an admission controller")]
    #[case::only_the_pod_itself("pods", "UPDATE", "an admission controller")]
    fn names_mutators_whose_rules_match_a_resize(#[case] resource: &str, #[case] operation: &str, #[case] want: &str) {
        let rules = json!([{"apiGroups": [""], "operations": [operation], "resources": [resource]}]);
        let policy = json!({"metadata": {"name": "one"}, "spec": {"matchConstraints": {"resourceRules": rules}}});
        let webhook = json!({"metadata": {"name": "two"}, "webhooks": [{"rules": rules}]});
        assert_eq!(mutator_names(&json!({"items": [policy]}), &json!({"items": [webhook]})), want);
    }
}
