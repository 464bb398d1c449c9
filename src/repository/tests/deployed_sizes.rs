//! The sizes of the last deploy point to its source, even if the workload or the files have other sizes by now.

use rstest::rstest;

use super::by_hand::{deployer, resize, update_of_variable, with_sizes_of_eu};
use super::deployed::{AFTER, BEFORE, DEPLOYED_AT, LONG_BEFORE, commit, manifests, with_level};
use super::earlier_templates::deployed;
use super::followed::{Outcome, doubted, outcome, verified};
use super::guessed_sources::{created_in_shop, with_overlay};
use super::*;
use crate::core::model::workload::template_revision::KeptTemplate;

fn scale() -> Value {
    json!({"manager": "kubectl", "operation": "Update", "subresource": "scale", "fieldsV1": {"f:spec": {"f:replicas": {}}}})
}

fn with_request(request: &str) -> String {
    with_level("info").replace("100m", request)
}

/// `eu/web.yaml` has 900m and another setting than the workload. `us/web.yaml` has 100m.
fn after_server_side_apply(update: &Value, live_request: &str) -> WorkTree {
    let mut tree = with_sizes_of_eu();
    tree.live.workload["spec"] = json_documents(&with_request(live_request))[0]["spec"].clone();
    tree.live.workload["metadata"]["managedFields"] = json!([deployer("Apply"), update]);
    tree
}

#[rstest]
#[case::of_the_other_file("900m", doubted("us"))]
#[case::of_the_chosen_file("100m", verified("us"))]
#[case::of_neither("300m", verified("us"))]
fn a_scaled_workload_keeps_the_deployed_resources(#[case] request: &str, #[case] want: Outcome) {
    let mut tree = after_server_side_apply(&scale(), request);
    tree.live.workload["spec"]["replicas"] = json!(7);

    assert_eq!(outcome(&tree), want);
}

/// The last revision has the live request, which was set by hand.
#[rstest]
#[case::of_the_other_file(&[(DEPLOYED_AT, "900m"), (AFTER, "300m")], doubted("us"))]
#[case::resized_to_the_chosen_file(&[(DEPLOYED_AT, "900m"), (AFTER, "100m")], doubted("us"))]
#[case::resized_twice(&[(DEPLOYED_AT, "900m"), (AFTER, "200m"), (AFTER, "300m")], doubted("us"))]
#[case::resized_to_the_other_file(&[(DEPLOYED_AT, "100m"), (AFTER, "900m")], verified("us"))]
#[case::resized_by_way_of_the_other_file(&[(DEPLOYED_AT, "100m"), (AFTER, "900m"), (AFTER, "300m")], verified("us"))]
#[case::replaced_by_the_last_deploy(&[(BEFORE, "900m"), (DEPLOYED_AT, "100m"), (AFTER, "300m")], verified("us"))]
#[case::set_by_hand_before_the_deploy(&[(LONG_BEFORE, "100m"), (BEFORE, "900m"), (AFTER, "300m")], verified("us"))]
#[case::pruned(&[(AFTER, "900m"), (AFTER, "300m")], verified("us"))]
fn a_revision_keeps_the_deployed_resources(#[case] revisions: &[(&str, &str)], #[case] want: Outcome) {
    let (_, live_request) = revisions[revisions.len() - 1];
    let mut tree = after_server_side_apply(&resize("kubectl-set"), live_request);
    for (date, request) in revisions {
        tree = deployed(tree, date, &with_request(request));
    }

    assert_eq!(outcome(&tree), want);
}

/// The workload had 900m at the deploy, as only `eu/web.yaml` has.
fn after_a_resize_to(request: &str) -> WorkTree {
    deployed(after_server_side_apply(&resize("kubectl-set"), request), DEPLOYED_AT, &with_request("900m"))
}

#[test]
fn a_resize_that_was_undone_hides_nothing() {
    assert_eq!(outcome(&deployed(after_a_resize_to("900m"), AFTER, &with_request("300m"))), doubted("us"));
}

#[test]
fn a_revision_that_adopt_has_rewritten_proves_nothing() {
    let mut tree = after_a_resize_to("300m");
    tree.live.templates = [KeptTemplate { is_rewritten: true, ..tree.live.templates[0].clone() }].into();

    assert_eq!(outcome(&tree), verified("us"));
}

#[test]
fn a_paused_workload_may_have_no_revision_of_its_deploy() {
    let mut tree = after_a_resize_to("300m");
    tree.live.workload["spec"]["paused"] = json!(true);

    assert_eq!(outcome(&tree), verified("us"));
}

#[rstest]
#[case::below_the_limit(2, doubted("us"))]
#[case::at_the_limit(1, verified("us"))]
fn the_revision_of_the_deploy_may_have_been_pruned(#[case] limit: u64, #[case] want: Outcome) {
    let mut tree = deployed(after_a_resize_to("300m"), AFTER, &with_request("300m"));
    tree.live.workload["spec"]["revisionHistoryLimit"] = json!(limit);

    assert_eq!(outcome(&tree), want);
}

/// Only `us/web.yaml` has the revision's request. The level that tells it from `eu/web.yaml` was set by hand.
#[test]
fn a_revision_does_not_outweigh_a_change_by_hand() {
    let mut tree =
        deployed(after_server_side_apply(&resize("kubectl-set"), "300m"), DEPLOYED_AT, &with_request("100m"));
    tree.live.workload["metadata"]["managedFields"] =
        json!([deployer("Apply"), resize("kubectl-set"), update_of_variable("kubectl-edit", "LEVEL")]);

    assert_eq!(outcome(&tree), doubted("us"));
}

/// Both files had 100m, until `eu/web.yaml` changed. Its level is `debug`, and a change by hand has set that of `us/web.yaml`.
#[rstest]
#[case::the_deployed_file_has_changed("debug", AFTER, doubted("us"))]
#[case::it_had_changed_before_the_deploy("debug", BEFORE, verified("us"))]
#[case::the_other_file_has_changed("info", AFTER, verified("us"))]
fn a_later_commit_does_not_rule_out_the_deployed_file(#[case] level: &str, #[case] date: &str, #[case] want: Outcome) {
    let mut tree = deployed(manifests(LONG_BEFORE), DEPLOYED_AT, &with_level(level));
    tree.live.workload["metadata"]["managedFields"] =
        json!([deployer("Apply"), update_of_variable("kubectl-set", "LEVEL")]);
    commit(&mut tree, date, "eu/web.yaml", &with_level("debug").replace("100m", "600m"));

    assert_eq!(outcome(&tree), want);
}

/// The overlay sets two replicas and inherits the request. The deploy has set five replicas.
#[test]
#[ignore = "needs kubectl"]
fn replicas_do_not_speak_for_a_base_that_has_changed() {
    let overlay = "resources: [../base]\nnamespace: shop\nreplicas: [{name: web, count: 2}]\n";
    let files = WorkTree::new(&BASE).with(&[("large/kustomization.yaml", overlay)]);
    let mut tree = created_in_shop(files, DEPLOYED_AT, WEB);
    tree.live.workload["spec"]["replicas"] = json!(5);

    commit(&mut tree, AFTER, "base/web.yaml", &WEB.replace("100m", "150m"));

    assert_eq!(tree.identify().unwrap().doubts.text(), None);
}

#[rstest]
#[case::after_the_deploy(AFTER, doubted("us"))]
#[case::before_the_deploy(BEFORE, verified("us"))]
fn another_file_may_have_lost_the_deployed_sizes(#[case] date: &str, #[case] want: Outcome) {
    let mut tree = with_sizes_of_eu();
    commit(&mut tree, date, "eu/web.yaml", &with_level("debug").replace("100m", "700m"));

    assert_eq!(outcome(&tree), want);
}

/// The base had 100m at the deploy, and the overlay 50m. Both have changed since.
#[rstest]
#[case::the_base("100m", false)]
#[case::the_overlay("50m", true)]
#[case::neither("70m", true)]
#[ignore = "needs kubectl"]
fn a_base_may_have_lost_the_deployed_resources(#[case] request: &str, #[case] is_verified: bool) {
    let mut tree = created_in_shop(with_overlay("namespace: shop", "50m"), DEPLOYED_AT, &WEB.replace("100m", request));

    commit(&mut tree, AFTER, "base/web.yaml", &WEB.replace("100m", "120m"));
    commit(&mut tree, AFTER, "large/size.yaml", &WEB.replace("100m", "60m"));

    assert_eq!(tree.identify().unwrap().doubts.is_empty(), is_verified);
}
