//! The output formats of `export`.

use insta::assert_snapshot;

use super::*;
use crate::core::model::workload::WorkloadKind;
use crate::source::{document, set};

fn recommendation(values: &[&str]) -> Recommendation {
    let values = values.iter().map(ToString::to_string).collect::<Vec<_>>();
    let web = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: "web".into() };
    Recommendation::new(web, set::parse_all(&values).unwrap()).unwrap()
}

/// The sidecar is named `1` to check that a name that looks like a number stays a string.
const MANIFEST: &str = r#"{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"}, "spec": {"template": {"spec":
  {"initContainers": [{"name": "setup"}, {"name": "1", "restartPolicy": "Always"}],
   "containers": [{"name": "log", "resources": {}}, {"name": "app", "resources": {"requests": {"cpu": "1"}}}]}}}}"#;

fn find_layout(recommendation: &Recommendation) -> Option<TemplateLayout> {
    let any_namespace = false;
    TemplateLayout::find(MANIFEST, recommendation, any_namespace).unwrap()
}

#[test]
fn a_component_names_the_preceding_containers() {
    let recommendation = recommendation(&["app=requests.cpu=2,limits.memory=96Mi", "1=requests.cpu=1"]);
    let template = find_layout(&recommendation);
    let export = Export { recommendation: &recommendation, template: template.as_ref(), header_lines: &[] };
    assert_snapshot!(yaml(&component(&[export], &BTreeSet::new())), @r#"
    apiVersion: kustomize.config.k8s.io/v1alpha1
    kind: Component
    patches:
    - patch: |
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: web
        spec:
          template:
            spec:
              containers:
              - name: log
              - name: app
                resources:
                  limits:
                    memory: 96Mi
                  requests:
                    cpu: "2"
              initContainers:
              - name: setup
              - name: "1"
                resources:
                  requests:
                    cpu: "1"
      target:
        group: apps
        kind: Deployment
        name: web
        version: v1
    "#);
}

#[test]
fn a_json_patch_tests_names_and_adds_missing_maps() {
    let recommendation =
        recommendation(&["app=requests.cpu=2,limits.memory=96Mi", "log=requests.cpu=1", "1=requests.cpu=1"]);
    let template = find_layout(&recommendation).unwrap();
    let export = Export { recommendation: &recommendation, template: Some(&template), header_lines: &[] };
    let operations = export.json_patch(&template);
    let lines = operations.as_array().unwrap().iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    assert_snapshot!(lines, @r#"
    {"op":"test","path":"/spec/template/spec/initContainers/1/name","value":"1"}
    {"op":"add","path":"/spec/template/spec/initContainers/1/resources","value":{"requests":{"cpu":"1"}}}
    {"op":"test","path":"/spec/template/spec/containers/1/name","value":"app"}
    {"op":"add","path":"/spec/template/spec/containers/1/resources/requests/cpu","value":"2"}
    {"op":"add","path":"/spec/template/spec/containers/1/resources/limits","value":{"memory":"96Mi"}}
    {"op":"test","path":"/spec/template/spec/containers/0/name","value":"log"}
    {"op":"add","path":"/spec/template/spec/containers/0/resources/requests","value":{"cpu":"1"}}
    "#);
}

#[test]
fn helm_values_use_default_or_given_paths() {
    let single = recommendation(&["app=requests.cpu=2,limits.memory=96Mi"]);
    let two = recommendation(&["app=requests.cpu=2", "log=requests.cpu=1"]);
    let paths = BTreeMap::from([("log".to_owned(), "app.sidecars.log.resources".to_owned())]);
    let export = |recommendation, paths: &BTreeMap<String, String>| {
        yaml(&Export { recommendation, template: None, header_lines: &[] }.helm_values(paths))
    };
    assert_snapshot!(export(&single, &BTreeMap::new()), @r#"
    resources:
      limits:
        memory: 96Mi
      requests:
        cpu: "2"
    "#);
    assert_snapshot!(export(&two, &paths), @r#"
    app:
      resources:
        requests:
          cpu: "2"
      sidecars:
        log:
          resources:
            requests:
              cpu: "1"
    "#);
}

/// The exported recommendation is valid input for the other commands.
#[test]
fn a_recommendation_round_trips() {
    let recommendation = recommendation(&["app=requests.cpu=250m,limits.memory=96Mi", "1=requests.memory=48M"]);
    let export = Export { recommendation: &recommendation, template: None, header_lines: &[] };
    let read = document::read("web.yaml", &yaml(&export.recommendation_file()), "default").unwrap();
    assert_eq!(read.recommendations.iter().map(|loaded| &loaded.recommendation).collect::<Vec<_>>(), [&recommendation]);
}

#[test]
fn a_component_targets_the_api_version_of_the_kind() {
    let rollout = WorkloadRef { kind: WorkloadKind::Rollout, namespace: "shop".into(), name: "web".into() };
    let recommendation =
        Recommendation::new(rollout, set::parse_all(&["app=requests.cpu=2".to_owned()]).unwrap()).unwrap();
    let export = Export { recommendation: &recommendation, template: None, header_lines: &[] };
    assert_eq!(component(&[export], &BTreeSet::new())["patches"][0]["target"]["version"], "v1alpha1");
}

#[rstest::rstest]
#[case::server_side("{}", true)]
#[case::client_side(r#"{"kubectl.kubernetes.io/last-applied-configuration": "{}"}"#, false)]
#[case::unreadable("{", false)]
fn a_partial_apply_needs_a_workload_without_a_client_side_apply(#[case] annotations: &str, #[case] want: bool) {
    assert_eq!(accepts_partial_apply(&format!(r#"{{"metadata": {{"annotations": {annotations}}}}}"#)), want);
}

#[rstest::rstest]
#[case::same_values("app=requests.cpu=2", true)]
#[case::other_values("app=limits.memory=96Mi", false)]
fn each_set_of_values_has_its_own_field_manager(#[case] values: &str, #[case] is_same: bool) {
    let manager = |values| {
        field_manager(&[Export { recommendation: &recommendation(&[values]), template: None, header_lines: &[] }])
    };
    assert_eq!(manager(values) == manager("app=requests.cpu=2"), is_same);
}
