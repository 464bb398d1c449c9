//! What `--file` has chosen is saved for the cluster.

use rstest::rstest;

use super::*;

fn twins() -> WorkTree {
    let api = WEB.replace("name: web", "name: api");
    let both = format!("{WEB}---\n{api}");
    let mut tree = WorkTree::new(&[("eu/all.yaml", &both), ("us/all.yaml", &both)]).without_tools();
    tree.live.workload = json_documents(WEB).remove(0);
    tree.live.cluster = "eu-1".to_owned();
    tree
}

fn after_choosing_eu() -> WorkTree {
    let mut tree = twins();
    tree.options.naming.file = Some("eu".to_owned());
    tree.edit(&[CONFIG_FILE, "eu/all.yaml"]);
    tree.options.naming.file = None;
    tree
}

#[test]
fn the_next_command_needs_no_flag() {
    let mut tree = after_choosing_eu();
    insta::assert_snapshot!(std::fs::read_to_string(tree.directory.path().join(CONFIG_FILE)).unwrap(), @r"
    # The sources that `kubectl kapr commit` edits in each environment.
    overlays:
    - namespace: shop
      workload: deployment/web
      cluster: eu-1
      path: eu
    ");

    tree.put("eu/all.yaml", WEB);
    assert_eq!(tree.edit(&["eu/all.yaml"]).unverified(), None);
}

#[test]
fn another_workload_of_the_namespace_needs_no_entry() {
    let mut tree = after_choosing_eu();
    tree.workload_name = "api";
    tree.live.workload["metadata"]["name"] = json!("api");
    assert_eq!(tree.identify().unwrap().pipeline.label(), "eu/all.yaml");
}

#[test]
fn another_cluster_is_asked_and_told_about_the_entry() {
    let mut tree = after_choosing_eu();
    tree.live.cluster = "us-1".to_owned();

    assert_eq!(tree.choices(), ["us/all.yaml", "eu/all.yaml"]);
    assert_eq!(
        tree.first_advice().unmatched_entries,
        ["the entry for eu in .kapr.yaml is for another cluster than this one"]
    );
}

#[test]
fn an_entry_that_is_out_of_date_leads_to_the_question() {
    let mut tree = twins();
    tree.put(CONFIG_FILE, "overlays: [{namespace: shop, workload: deployment/web, path: gone}]\n");

    assert_eq!(tree.choices(), ["eu/all.yaml", "us/all.yaml"]);
    assert_eq!(
        tree.first_advice().unmatched_entries,
        ["the entry for gone in .kapr.yaml does not lead to deployment/web"]
    );
}

#[test]
fn the_only_candidate_is_saved_too() {
    let mut tree = WorkTree::new(&[("eu/web.yaml", WEB)]).without_tools();
    tree.options.naming.file = Some("eu".to_owned());
    tree.edit(&[CONFIG_FILE, "eu/web.yaml"]);
}

#[test]
fn a_saved_path_must_stay_in_the_repository() {
    let mut tree = twins();
    tree.put(CONFIG_FILE, "overlays: [{namespace: shop, workload: deployment/web, path: ../eu}]\n");
    assert!(matches!(tree.place(), Err(PlacementError::Uneditable(_))));
}

#[rstest]
#[case::mistyped("ue", &["the entry for ue in .kapr.yaml does not lead to deployment/web, so kapr has chosen us/web.yaml"])]
#[case::correct("us", &[])]
fn an_entry_that_kapr_cannot_follow_is_named(#[case] path: &str, #[case] notes: &[&str]) {
    let mut tree = WorkTree::new(&[("us/web.yaml", WEB)]).without_tools();
    tree.put(CONFIG_FILE, &format!("overlays: [{{namespace: shop, workload: deployment/web, path: {path}}}]\n"));

    assert_eq!(tree.place().unwrap().unread, notes);
}

#[test]
fn a_repeated_answer_adds_the_namespace_to_an_older_entry() {
    let mut tree = after_choosing_eu();
    tree.live.namespace_uid = Some("shop-1".to_owned());
    tree.options.naming.file = Some("eu".to_owned());
    tree.edit(&[CONFIG_FILE]);

    (tree.options.naming.file, tree.live.cluster) = (None, "unreadable".to_owned());
    assert_eq!(tree.identify().unwrap().pipeline.label(), "eu/all.yaml");
}

#[rstest]
#[case::the_same_path("eu", &["eu"], 1)]
#[case::another_path("us", &[], 2)]
fn an_answer_may_replace_the_entry_of_a_former_cluster(#[case] path: &str, #[case] want: &[&str], #[case] left: usize) {
    let mut tree = after_choosing_eu();
    tree.live.cluster = "eu-2".to_owned();
    let repository = tree.request().0;

    let mut config = repository.config().unwrap();
    repository.declare(&mut config, &tree.query(Answer::File(path.into()).naming()), false);
    assert_eq!(config.take_repeated(&repository.config().unwrap()), want);
    assert_eq!(config.overlays.len(), left);
}
