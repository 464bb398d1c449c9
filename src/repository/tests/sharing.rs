//! The evidence that a manifest is shared, each beside its nearest harmless case.

use rstest::rstest;

use super::*;

const FILE: &str = "k8s/web.yaml";

fn live_in(namespace: &str, manifest: &str) -> LiveSource {
    let mut workload = json_documents(manifest).remove(0);
    workload["metadata"]["namespace"] = json!(namespace);
    workload["metadata"]["uid"] = json!("workload");
    LiveSource {
        workload,
        cluster: "eu".to_owned(),
        namespace_uid: Some(namespace.to_owned()),
        ..LiveSource::default()
    }
}

/// The cluster `eu` deploys `FILE` to the namespace `shop`.
fn tree(files: &[(&str, &str)]) -> WorkTree {
    let tree = WorkTree::new(&[(FILE, WEB)]).with(files).without_tools().lowering();
    WorkTree { live: live_in("shop", WEB), ..tree }
}

fn with_namesake(mut tree: WorkTree, namespace: &str, manifest: &str) -> WorkTree {
    let (repository, workload, _) = tree.request();
    let namesake = WorkloadRef { namespace: namespace.to_owned(), ..workload };
    repository.add_namesake(&mut tree.live, &namesake, &live_in(namespace, manifest));
    tree
}

fn with_variable(text: &str) -> String {
    WEB.replace("  name: web\n", &format!("  name: web\n  namespace: {text}\n"))
}

#[rstest]
#[case::the_same("", "", true)]
#[case::another_tag("image: web", "image: web:edge", true)]
#[case::another_repository("image: web", "image: other", false)]
#[case::another_selector("{app: web}", "{app: other}", false)]
#[case::an_owner("  name: web\n", "  name: web\n  labels: {kustomize.toolkit.fluxcd.io/name: x}\n", false)]
fn a_namesake_that_the_manifest_renders_keeps_its_values(
    #[case] old: &str,
    #[case] new: &str,
    #[case] is_shared: bool,
) {
    let result = with_namesake(tree(&[]), "test", &WEB.replacen(old, new, 1)).place();
    let refusal = is_shared.then(|| format!("editing {FILE} would also change deployment/web in namespace test"));
    assert_eq!(result.err().map(|error| error.to_string()), refusal);
}

#[rstest]
#[case::that_is_declared(WEB, "overlays: [{namespace: test, path: test}]\n")]
#[case::that_names_its_namespace(&with_variable("test"), "{}")]
fn a_namesake_may_have_a_manifest_of_its_own(#[case] manifest: &str, #[case] config: &str) {
    let mut tree = with_namesake(tree(&[("test/web.yaml", manifest), (CONFIG_FILE, config)]), "test", WEB);
    tree.options.naming.file = Some(FILE.to_owned());
    assert!(tree.place().unwrap().also_changes().is_empty());
}

#[rstest]
#[case::increase(|tree: &mut WorkTree| tree.desired = "requests.cpu=250m")]
#[case::undo(|tree: &mut WorkTree| tree.options.undone = Some(Undone::default()))]
#[case::accepted(|tree: &mut WorkTree| tree.options.allow_shared = true)]
fn only_an_unasked_decrease_is_stopped(#[case] change: fn(&mut WorkTree)) {
    for mut tree in [with_namesake(tree(&[]), "test", WEB), tree(&[(FILE, &with_variable("$NS"))])] {
        change(&mut tree);
        let placement = tree.place().unwrap();
        assert_eq!((placement.also_changes().len(), &placement.question, placement.unverified()), (1, &None, None));
    }
}

#[rstest]
#[case::by_name("shop", "pr-7", true)]
#[case::by_pattern("shop", "pr-*", true)]
#[case::another_pattern("shop", "test-*", false)]
#[case::of_another_namespace("mail", "pr-*", false)]
fn a_following_namespace_gets_the_values_too(#[case] leader: &str, #[case] pattern: &str, #[case] follows: bool) {
    let config = format!("overlays: [{{namespace: {leader}, path: k8s, followingNamespaces: ['{pattern}']}}]\n");
    assert_eq!(with_namesake(tree(&[(CONFIG_FILE, &config)]), "pr-7", WEB).place().is_ok(), follows);
}

#[rstest]
#[case::another_cluster("namespace: shop, cluster: us, path: k8s", true, true)]
#[case::by_a_pattern("namespace: store, cluster: us, path: 'k8s/{name}.yaml'", true, true)]
#[case::by_its_namespace("namespace: shop, cluster: us, namespaceUIDs: [x], path: k8s", false, true)]
#[case::another_namespace("namespace: test, workload: deployment/web, cluster: eu, path: k8s", false, true)]
#[case::another_path("namespace: shop, cluster: us, path: us", true, false)]
#[case::a_second_entry("namespace: shop, cluster: eu, path: k8s", true, false)]
#[case::another_service("namespace: mail, cluster: eu, path: 'k8s/{name}.yaml'", true, false)]
#[case::another_service_elsewhere("namespace: mail, cluster: us, path: 'k8s/{name}.yaml'", true, false)]
#[case::uid_of_a_neighbor("namespace: shop, workload: deployment/mail, cluster: x, path: k8s/web.yaml", true, false)]
#[case::that_cannot_be_checked("namespace: shop, cluster: us, path: k8s", false, false)]
fn a_declaration_shows_another_environment(#[case] entry: &str, #[case] knows_cluster: bool, #[case] is_shared: bool) {
    let mut tree = tree(&[(CONFIG_FILE, &format!("overlays: [{{{entry}}}]\n")), ("k8s/mail.yaml", "{}")]);
    if !knows_cluster {
        "workload".clone_into(&mut tree.live.cluster);
    }
    assert_eq!(tree.place().is_err(), is_shared);
}

#[rstest]
#[case::another_cluster("us", true)]
#[case::another_service("eu", false)]
fn a_pattern_for_releases_is_shared_only_with_another_cluster(#[case] cluster: &str, #[case] is_shared: bool) {
    let config = format!(
        "releases: [{{name: '{{name}}', namespace: mail, cluster: {cluster}, valuesFiles: ['{{name}}.yaml']}}]\n"
    );
    let mut tree = helm::installed(&[("web.yaml", RESOURCES), (CONFIG_FILE, &config)], RESOURCES);
    "eu".clone_into(&mut tree.live.cluster);
    tree.options.naming.values_file = Some("web.yaml".to_owned());

    let refusal = tree.without_tools().lowering().place().err();
    assert_eq!(matches!(refusal, Some(PlacementError::Shared { .. })), is_shared, "{refusal:?}");
    assert_eq!(refusal.is_some(), is_shared, "{refusal:?}");
}

#[rstest]
fn a_variable_namespace_needs_one_answer(#[values("$NS", "${NS}", "shop-${STAGE}")] namespace: &str) {
    let mut tree = tree(&[(FILE, &with_variable(namespace))]);
    tree.options.naming.file = Some(FILE.to_owned());
    let question = tree.place().unwrap().question.unwrap();

    tree.options.naming = offers(&[&question])[0].naming();
    tree.put(CONFIG_FILE, &tree.place().unwrap().files[CONFIG_FILE]);

    tree.options.naming = Naming::default();
    let placement = tree.place().unwrap();
    assert_eq!((placement.also_changes().len(), &placement.question, placement.unverified()), (0, &None, None));
}

#[rstest]
#[case::a_variable_elsewhere(&[(FILE, &*WEB.replace("image: web", "image: web:$TAG"))])]
#[case::a_file_for_each_environment(&[(FILE, &*with_variable("$NS")), ("test/web.yaml", &with_variable("$NS"))])]
fn other_variables_need_no_answer(#[case] files: &[(&str, &str)]) {
    let mut tree = tree(files);
    tree.options.naming.file = Some(FILE.to_owned());
    assert_eq!(tree.place().unwrap().question, None);
}

#[rstest]
#[case::its_directory("k8s", true)]
#[case::another_directory("other", false)]
#[case::a_parameter("'{{path}}'", false)]
#[case::a_file_from_the_root("other\n        helm: {valueFiles: [/k8s/web.yaml]}", true)]
#[case::a_file_beside_the_chart("other\n        helm: {valueFiles: [k8s/web.yaml]}", false)]
fn an_application_set_that_cannot_be_expanded_is_a_possible_reader(#[case] path: &str, #[case] is_reader: bool) {
    let set = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: web}}\nspec:\n  \
         generators: [{{pullRequest: {{}}}}]\n  template:\n    spec:\n      source:\n        path: {path}\n"
    );
    let mut tree = tree(&[("set.yaml", &set)]);
    assert_eq!(tree.place().is_err(), is_reader);

    tree.options.allow_shared = true;
    let reason = tree.place().unwrap().unverified();
    assert_eq!(reason.is_some_and(|reason| reason.contains("ApplicationSet web (set.yaml)")), is_reader);
}
