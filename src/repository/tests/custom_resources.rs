//! Values for a workload whose resources an operator takes from a custom resource.

use rstest::rstest;

use super::*;
use crate::repository::error::Sharer;
use crate::repository::operated::Operated;

const ONE_CORE: &str = "{requests: {cpu: 1}}";
const CACHE: &str = "store.example.com/v1/Cache";

fn stateful_set(name: &str, container: &str, resources: &str) -> Value {
    let template = format!("{{spec: {{containers: [{{name: {container}, resources: {resources}}}]}}}}");
    json_documents(&format!("{{kind: StatefulSet, metadata: {{name: {name}}}, spec: {{template: {template}}}}}"))
        .remove(0)
}

/// The custom resource `db` is in git as in the cluster. The first of `workloads` is to get `requests.cpu=250m`.
fn operated(kind: &str, spec: &str, workloads: &[Value]) -> WorkTree {
    let (api_version, kind) = kind.rsplit_once('/').unwrap();
    let text = format!("apiVersion: {api_version}\nkind: {kind}\nmetadata: {{name: db}}\nspec: {spec}\n");
    let mut tree = WorkTree::new(&[("db.yaml", &text)]);
    let kind = WorkloadKind::custom(api_version, kind).unwrap();
    let owner = WorkloadRef { kind, namespace: "shop".into(), name: "db".into() };
    tree.live.workload = json_documents(&text).remove(0);
    tree.live.operated = Some(Operated { owner, workload: workloads[0].clone(), workloads: workloads.to_vec() });
    tree
}

fn new_spec(tree: &WorkTree) -> Result<Value, PlacementError> {
    let operated = tree.live.operated.as_ref().unwrap();
    let container = operated.workload["spec"]["template"]["spec"]["containers"][0]["name"].as_str().unwrap();
    let desired = containers(&[(container, "requests.cpu=250m")]);
    let placement = tree.request().0.place(&operated.owner, &tree.live, &desired, &tree.options)?;
    Ok(json_documents(&placement.files["db.yaml"])[0]["spec"].clone())
}

#[rstest]
#[case::equal_block(
    CACHE,
    stateful_set("db", "main", ONE_CORE),
    "{log: {resources: {requests: {cpu: 2}}}, server: {resources: {requests: {cpu: 1}}}}",
    "{log: {resources: {requests: {cpu: 2}}}, server: {resources: {requests: {cpu: 250m}}}}"
)]
#[case::known_field(
    "postgresql.cnpg.io/v1/Cluster",
    stateful_set("db", "postgres", "{}"),
    "{instances: 3}",
    "{instances: 3, resources: {requests: {cpu: 250m}}}"
)]
#[case::defaults_are_kept_in_a_new_item(
    "elasticsearch.k8s.elastic.co/v1/Elasticsearch",
    stateful_set("db-es-hot", "elasticsearch", "{requests: {memory: 2Gi}}"),
    "{nodeSets: [{name: cold}, {name: hot}]}",
    "{nodeSets: [{name: cold}, {name: hot, podTemplate: {spec: {containers: [
      {name: elasticsearch, resources: {requests: {cpu: 250m, memory: 2Gi}}}]}}}]}"
)]
fn the_block_of_the_container_is_edited(
    #[case] kind: &str,
    #[case] workload: Value,
    #[case] before: &str,
    #[case] after: &str,
) {
    assert_eq!(new_spec(&operated(kind, before, &[workload])).unwrap(), json_documents(after)[0]);
}

#[rstest]
#[case(
    "{a: {resources: {requests: {cpu: 1}}}, b: {resources: {requests: {cpu: 1}}}}",
    "spec.a.resources, spec.b.resources"
)]
#[case("{a: {resources: {requests: {cpu: 2}}}}", "no resources block of cache/db equals")]
#[case("{containers: [{name: log, resources: {requests: {cpu: 1}}}]}", "no resources block of cache/db equals")]
fn a_block_is_not_guessed(#[case] spec: &str, #[case] want: &str) {
    let error = new_spec(&operated(CACHE, spec, &[stateful_set("db", "main", ONE_CORE)])).unwrap_err();
    assert!(error.to_string().contains(want), "{error}");
}

#[test]
fn a_shared_block_needs_values_for_all_its_containers() {
    let workloads = ["db-0", "db-1"].map(|name| stateful_set(name, "main", ONE_CORE));
    let mut tree = operated(CACHE, &format!("{{resources: {ONE_CORE}}}"), &workloads);
    let Err(PlacementError::SideEffect { shared: Some(shared), .. }) = new_spec(&tree) else { panic!("a refusal") };
    tree.options.sharers = shared.sharers.into_keys().collect();
    assert_eq!(tree.options.sharers, [Sharer::of(&workloads[1], "main")].into());

    assert_eq!(new_spec(&tree).unwrap()["resources"]["requests"]["cpu"], "250m");
}

#[test]
fn an_item_without_a_name_is_found_after_git_has_moved_it() {
    let replica = format!("{{role: replica, resources: {ONE_CORE}}}");
    let both = format!("{{nodes: [{{role: primary, resources: {{requests: {{cpu: 8}}}}}}, {replica}]}}");
    let mut tree = operated(CACHE, &both, &[stateful_set("db", "main", ONE_CORE)]);
    tree.live.workload["spec"]["nodes"] = json_documents(&replica).into();
    tree.options.naming.file = Some("db.yaml".to_owned());
    let nodes = &new_spec(&tree).unwrap()["nodes"];
    assert_eq!([0, 1].map(|index| nodes[index]["resources"]["requests"]["cpu"].clone()), [json!(8), json!("250m")]);
}

#[rstest]
#[case::readable(true)]
#[case::only_in_git(false)]
fn an_edit_is_verified_only_against_the_live_custom_resource(#[case] is_readable: bool) {
    let mut tree = operated(CACHE, &format!("{{resources: {ONE_CORE}}}"), &[stateful_set("db", "app", ONE_CORE)]);
    if !is_readable {
        tree.live.workload["spec"] = Value::Null;
    }
    let (repository, _, desired) = tree.request();
    let owner = &tree.live.operated.as_ref().unwrap().owner;
    let placement = repository.place(owner, &tree.live, &desired, &tree.options).unwrap();
    assert_eq!(placement.unverified().is_none(), is_readable);
}
