//! A change that has bypassed git can make a workload look like another environment's.

use rstest::rstest;

use super::deployed::{BEFORE, LONG_BEFORE, commit, manifests, with_level};
use super::followed::{Outcome, doubted, outcome, verified};
use super::*;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// `eu/web.yaml` has the level `debug`. The live workload and `us/web.yaml` have `info`.
fn environments() -> WorkTree {
    manifests(LONG_BEFORE)
}

pub(super) fn applied(mut tree: WorkTree, manifest: &str) -> WorkTree {
    tree.live.workload["metadata"]["annotations"][LAST_APPLIED] = json!(json_documents(manifest)[0].to_string());
    tree
}

pub(super) fn deployer(operation: &str) -> Value {
    json!({"manager": "kubectl", "operation": operation, "fieldsV1": {"f:spec": {"f:selector": {}}}})
}

/// The entry of `managedFields` for an update of these fields of a container.
fn update(manager: &str, container: &str, fields: &Value) -> Value {
    let containers = json!({format!("k:{}", json!({"name": container})): fields});
    let fields = json!({"f:spec": {"f:template": {"f:spec": {"f:containers": containers}}}});
    json!({"manager": manager, "operation": "Update", "fieldsV1": fields})
}

pub(super) fn update_of_variable(manager: &str, name: &str) -> Value {
    update(manager, "log", &json!({"f:env": {format!("k:{}", json!({"name": name})): {"f:value": {}}}}))
}

pub(super) fn resize(manager: &str) -> Value {
    update(manager, "app", &json!({"f:resources": {"f:requests": {"f:cpu": {}}}}))
}

fn larger(manifest: &str) -> String {
    manifest.replace("100m", "900m")
}

#[rstest]
#[case::from_the_other_file("debug", doubted("us"))]
#[case::from_the_same_file("info", verified("us"))]
#[case::from_neither("error", verified("us"))]
fn a_setting_counts_as_it_was_applied_too(#[case] level: &str, #[case] want: Outcome) {
    assert_eq!(outcome(&applied(environments(), &with_level(level))), want);
}

#[rstest]
#[case::added(WEB, &with_level("info"))]
#[case::removed(&with_level("debug"), WEB)]
fn a_setting_that_only_one_side_has_chooses_nothing(#[case] eu: &str, #[case] us: &str) {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "eu/web.yaml", &format!("# eu\n{eu}"));
    commit(&mut tree, BEFORE, "us/web.yaml", &format!("# us\n{us}"));
    tree.live.workload["spec"] = json_documents(us)[0]["spec"].clone();
    assert_eq!(outcome(&tree), verified("us"));

    assert_eq!(outcome(&applied(tree, eu)), doubted("us"));
}

#[rstest]
#[case::after_a_server_side_apply("Apply", update_of_variable("kubectl-set", "LEVEL"), doubted("us"))]
#[case::after_a_create("Update", update_of_variable("kubectl-edit", "LEVEL"), doubted("us"))]
#[case::of_another_variable("Apply", update_of_variable("kubectl-set", "OTHER"), verified("us"))]
#[case::by_a_replace("Update", update_of_variable("kubectl-replace", "LEVEL"), verified("us"))]
#[case::by_an_apply("Apply", update_of_variable("kubectl-client-side-apply", "LEVEL"), verified("us"))]
fn an_updated_setting_chooses_nothing(#[case] operation: &str, #[case] update: Value, #[case] want: Outcome) {
    let mut tree = environments();
    tree.live.workload["metadata"]["managedFields"] = json!([deployer(operation), update]);
    assert_eq!(outcome(&tree), want);
}

#[test]
fn a_server_side_apply_outdates_the_annotation() {
    let mut tree = applied(environments(), &with_level("debug"));
    tree.live.workload["metadata"]["managedFields"] = json!([deployer("Apply")]);
    assert_eq!(outcome(&tree), verified("us"));
}

#[rstest]
#[case::a_list("args", json!(["--debug"]))]
#[case::a_reference("configMapRef", json!({"name": "debug"}))]
fn an_atomic_value_is_updated_as_a_whole(#[case] key: &str, #[case] value: Value) {
    let mut workload = json_documents(WEB).remove(0);
    workload["spec"]["template"]["spec"]["containers"][0][key] = value;
    let update = update("kubectl-edit", "log", &json!({format!("f:{key}"): {}}));
    workload["metadata"]["managedFields"] = json!([deployer("Apply"), update]);

    assert_eq!(hand_edits::Managers::of(&workload).edited_paths().count(), 1);
}

#[test]
fn a_cron_job_is_deployed_with_its_schedule() {
    let mut tree = environments();
    let deployer = json!({"manager": "kubectl", "operation": "Apply", "fieldsV1": {"f:spec": {"f:schedule": {}}}});
    tree.live.workload["metadata"]["managedFields"] = json!([deployer, update_of_variable("kubectl-set", "LEVEL")]);
    assert_eq!(outcome(&tree), doubted("us"));
}

/// `eu/web.yaml` was applied, and then the workload has got the setting and the resources of `us/web.yaml`.
#[rstest]
#[case::by_an_undo("kubectl", verified("us"))]
#[case::by_hand("kubectl-set", doubted("us"))]
fn only_restored_resources_outweigh_the_last_deploy(#[case] manager: &str, #[case] want: Outcome) {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "eu/web.yaml", &larger(&with_level("debug")));

    // The apply still owns the map, but no longer the value in it.
    let deployer = update("kubectl-client-side-apply", "app", &json!({"f:resources": {"f:requests": {}}}));
    tree.live.workload["metadata"]["managedFields"] = json!([deployer, resize(manager)]);
    assert_eq!(outcome(&applied(tree, &larger(&with_level("debug")))), want);
}

/// Only `eu/web.yaml` has the live resources.
pub(super) fn with_sizes_of_eu() -> WorkTree {
    let mut tree = environments();
    commit(&mut tree, LONG_BEFORE, "eu/web.yaml", &larger(&with_level("debug")));
    tree.live.workload["spec"] = json_documents(&larger(&with_level("info")))[0]["spec"].clone();
    tree
}

#[test]
fn a_deploy_with_the_sizes_of_another_file_raises_a_doubt() {
    assert_eq!(outcome(&with_sizes_of_eu()), doubted("us"));

    let mut tree = applied(with_sizes_of_eu(), &larger(&with_level("info")));
    assert_eq!(outcome(&tree), doubted("us"));

    tree.options.naming.file = Some("us/web.yaml".to_owned());
    assert_eq!(outcome(&tree), verified("us"));
}

#[test]
fn a_resize_after_the_deploy_raises_no_doubt() {
    assert_eq!(outcome(&applied(with_sizes_of_eu(), &with_level("info"))), verified("us"));

    let mut tree = with_sizes_of_eu();
    tree.live.workload["metadata"]["managedFields"] = json!([deployer("Apply"), resize("kubectl-kapr")]);
    assert_eq!(outcome(&tree), verified("us"));
}

#[rstest]
#[case::just_before_the_deploy(BEFORE, verified("us"))]
#[case::a_week_before("2026-02-22T12:00:00Z", verified("us"))]
#[case::long_before(LONG_BEFORE, doubted("us"))]
fn a_file_may_have_had_the_sizes(#[case] until: &str, #[case] want: Outcome) {
    let mut tree = with_sizes_of_eu();
    commit(&mut tree, LONG_BEFORE, "us/web.yaml", &larger(&with_level("info")));
    commit(&mut tree, until, "us/web.yaml", &with_level("info"));
    assert_eq!(outcome(&tree), want);
}

#[test]
fn a_setting_that_names_the_file_outweighs_the_sizes() {
    let mut tree = with_sizes_of_eu();
    commit(&mut tree, LONG_BEFORE, "us/web.yaml", &with_level("us"));
    tree.live.workload["spec"] = json_documents(&larger(&with_level("us")))[0]["spec"].clone();
    assert_eq!(outcome(&tree), verified("us"));
}
