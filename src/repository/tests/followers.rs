//! Charts in which an init container or a setting follows the resources.

use rstest::rstest;

use super::helm::{BLOCK, environments};
use super::*;

const INIT: &str = "\n      initContainers: [{name: db, resources: {{ toJson .Values.resources }} }]";
const VARIABLE: &str = "\n        env: [{name: CPU, value: {{ .Values.resources.requests.cpu }} }]";

const LIMITED_INIT: &str = "\n      initContainers: [{name: db, resources: {limits: {cpu: 200m}, requests: {{ toJson .Values.resources.requests }} }}]";

/// `more` follows the container's resources in the template.
fn chart(more: &str) -> WorkTree {
    environments(&format!("{BLOCK}{more}"), RESOURCES, "zone: a\n")
}

#[rstest]
#[case(INIT, "the resources of init container db")]
#[case(VARIABLE, "CPU of container app")]
#[ignore = "needs helm"]
fn a_follower_is_named_and_needs_consent(#[case] more: &str, #[case] want: &str) {
    let mut tree = chart(more);
    assert_eq!(
        tree.refusal(),
        format!("editing chart/values-prod.yaml would also change {want}, which replaces the pods")
    );
    assert_eq!(tree.advice().shared_with, Some([want.to_owned()].into()));

    tree.options.allow_followers = true;
    let placement = tree.edit(&["chart/values-prod.yaml"]);
    assert_eq!(placement.followers, [want.to_owned()].into());
    assert!(placement.shared_with.is_empty());
}

#[rstest]
#[case("\n      - {name: log, resources: {{ toJson .Values.resources }} }")]
#[case("\n      nodeSelector: {size: {{ .Values.resources.requests.cpu }} }")]
#[case(
    "\n---\n{kind: ConfigMap, apiVersion: v1, metadata: {name: web}, immutable: true, data: {{ toJson .Values.resources.requests }} }"
)]
#[case(
    "\n---\n{kind: ConfigMap, apiVersion: v1, metadata: {name: web}, data: {heap: -Xmx{{ ternary 512 0 (eq .Values.resources.requests.cpu \"100m\") }}m}}"
)]
#[ignore = "needs helm"]
fn any_other_change_is_refused(#[case] more: &str) {
    let mut tree = chart(more);
    tree.options.allow_followers = true;
    assert!(matches!(tree.place(), Err(PlacementError::SideEffect { .. } | PlacementError::Shared { .. })));
}

#[rstest]
#[case::checksum("{{ toJson .Values | sha256sum }}", "restarts")]
#[case::with_a_generated_password("{{ randAlpha 9 | sha256sum }}", "may restart")]
#[ignore = "needs helm"]
fn a_copy_in_a_secret_follows_and_names_what_restarts(#[case] checksum: &str, #[case] effect: &str) {
    let more = "\n---\n{kind: Secret, apiVersion: v1, metadata: {name: all}, data: {all: {{ toJson .Values | b64enc }} }}\n\
        ---\n{kind: Deployment, apiVersion: apps/v1, metadata: {name: hub}, spec: {template: {\
        metadata: {annotations: {config: CHECKSUM }}, spec: {volumes: [{secret: {secretName: all}}]}}}}";
    let mut tree = chart(&more.replace("CHECKSUM", checksum));
    assert!(tree.place().is_err());

    tree.options.allow_followers = true;
    assert_eq!(
        Vec::from_iter(tree.edit(&["chart/values-prod.yaml"]).also_changes()),
        ["Secret all", &format!("the pod template of Deployment hub, which {effect}")]
    );
}

#[test]
#[ignore = "needs helm"]
fn the_requests_of_a_hook_follow() {
    let mut tree = chart(
        "\n---\n{kind: Job, apiVersion: batch/v1, metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}, \
         spec: {template: {spec: {containers: [{name: db, resources: {{ toJson .Values.resources }} }]}}}}",
    );
    tree.options.allow_followers = true;
    let placement = tree.edit(&["chart/values-prod.yaml"]);
    assert_eq!(Vec::from_iter(placement.also_changes()), ["the requests of the hook Job migrate"]);
}

#[test]
#[ignore = "needs helm"]
fn a_value_with_a_follower_can_be_taken_out_again() {
    let mut tree = chart(INIT);
    tree.put("chart/values-prod.yaml", "zone: a\nresources:\n  requests:\n    cpu: 20m\n");
    let base = containers(&[("app", "requests.cpu=100m")]);
    tree.options.take_out = Some(TakeOut {
        rejected: containers(&[("app", "requests.cpu=20m")]),
        base: base.clone(),
        base_files: Arc::new([("chart/values-prod.yaml".to_owned(), "zone: a\n".to_owned())].into()),
    });

    let (repository, workload, _) = tree.request();
    let placement = repository.place(&workload, &tree.live, &base, &tree.options).unwrap();
    assert_eq!(placement.files["chart/values-prod.yaml"], "zone: a\n");
}

#[test]
#[ignore = "needs helm"]
fn an_init_container_does_not_follow_beyond_its_limit() {
    let mut tree = chart(LIMITED_INIT);
    tree.options.allow_shared = true;
    let refusal = tree.refusal();
    assert!(refusal.contains("a request of container db of ") && refusal.ends_with("more than its limit"), "{refusal}");
}

#[rstest]
#[case::quota("kind: ResourceQuota, spec: {hard: {cpu: AMOUNT }}", true)]
#[case::scope_of_a_quota("kind: ResourceQuota, spec: {scopes: [ AMOUNT ]}", false)]
#[case::other_kind("kind: LimitRange, spec: {hard: {cpu: AMOUNT }}", false)]
#[ignore = "needs helm"]
fn allow_shared_accepts_only_the_amounts_of_a_quota(#[case] fields: &str, #[case] is_accepted: bool) {
    let fields = fields.replace("AMOUNT", "{{ .Values.resources.requests.cpu }}");
    let object = format!("{{apiVersion: v1, metadata: {{name: web}}, {fields} }}\n");
    let mut tree = super::helm::environments(super::helm::BLOCK, RESOURCES, RESOURCES)
        .with(&[("chart/templates/quota.yaml", &object)]);
    tree.options.allow_followers = true;
    assert!(matches!(tree.place(), Err(PlacementError::SideEffect { .. })));

    tree.options.allow_shared = true;
    let named = tree.place().ok().map(|placement| Vec::from_iter(placement.also_changes()));
    assert_eq!(named, is_accepted.then(|| vec!["spec.hard of ResourceQuota web".to_owned()]));
}
