//! When kapr knows the source, when it asks, and which flags it objects to.

use rstest::rstest;

use super::history::{AFTER, BEFORE, DEPLOYED_AT, LONG_BEFORE, commit, git, publish, shallow};
use super::*;
use crate::core::model::resources::ResourceKey;
use crate::repository::identify::unknown::Candidate;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const VALUES: &str = "site: www\nresources:\n  requests:\n    cpu: 100m\n";

fn with_level(level: &str) -> String {
    WEB.replace("image: log", &format!("image: log\n        env: [{{name: LEVEL, value: {level}}}]"))
}

/// The live workload has the level `info`.
fn manifests(files: &[(&str, &str)]) -> WorkTree {
    let mut tree = WorkTree::new(files).without_tools();
    tree.live.workload = json_documents(&with_level("info")).remove(0);
    tree.live.workload["metadata"]["creationTimestamp"] = json!(DEPLOYED_AT);
    tree
}

/// It was installed with [`VALUES`].
fn release(files: &[(&str, &str)]) -> WorkTree {
    let mut tree = manifests(files);
    tree.live.workload["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("web");
    let chart = json!({"metadata": {"name": "web"}});
    tree.live.release =
        Some(json!({"config": json_documents(VALUES).pop(), "deployedAt": DEPLOYED_AT, "chart": chart}));
    tree
}

fn outcome(tree: &WorkTree) -> String {
    match tree.identify() {
        Ok(source) => source.pipeline.label(),
        Err(PlacementError::UnknownSource(_)) => format!("asks: {}", tree.choices().join(", ")),
        Err(PlacementError::Absent { .. }) => "absent".to_owned(),
        Err(other) => panic!("{other}"),
    }
}

fn is_refuted(tree: &WorkTree, answer: &Answer) -> bool {
    matches!(tree.request().0.judge(&tree.query(answer.naming())).verdict, Verdict::Refuted(_))
}

#[rstest]
#[case::equal("", "", "web.yaml")]
#[case::another_image("image: web", "image: other", "web.yaml")]
#[case::a_further_setting("value: info}", "value: info}, {name: NEW, value: a}", "web.yaml")]
#[case::a_variable("info", "$LEVEL", "web.yaml")]
#[case::a_variable_amount("100m", "'${CPU}'", "web.yaml")]
#[case::an_added_amount("memory: 128Mi", "{}", "web.yaml")]
#[case::another_setting("info", "debug", "asks: web.yaml")]
#[case::another_amount("100m", "900m", "asks: web.yaml")]
#[case::another_selector("{app: web}", "{app: other}", "absent")]
#[case::another_namespace("name: web", "name: web\n  namespace: test", "absent")]
fn the_only_manifest_is_known_unless_it_is_contradicted(#[case] live: &str, #[case] own: &str, #[case] want: &str) {
    assert_eq!(outcome(&manifests(&[("web.yaml", &with_level("info").replace(live, own))])), want);
}

#[rstest]
fn a_hand_edit_is_no_contradiction(#[values(false, true)] is_server_side: bool) {
    let deployed = with_level("debug").replace("100m", "900m");
    let mut tree = manifests(&[("web.yaml", &deployed)]);
    let metadata = &mut tree.live.workload["metadata"];
    if is_server_side {
        let containers = json!({
            r#"k:{"name":"log"}"#: {"f:env": {r#"k:{"name":"LEVEL"}"#: {"f:value": {}}}},
            r#"k:{"name":"app"}"#: {"f:resources": {"f:requests": {"f:cpu": {}}}},
        });
        metadata["managedFields"] = json!([
            {"manager": "kubectl", "operation": "Apply", "fieldsV1": {"f:spec": {"f:selector": {}}}},
            {"manager": "kubectl-set", "fieldsV1": {"f:spec": {"f:template": {"f:spec": {"f:containers": containers}}}}},
        ]);
    } else {
        metadata["annotations"][LAST_APPLIED] = json!(json_documents(&deployed)[0].to_string());
    }
    assert_eq!(outcome(&tree), "web.yaml");

    tree.put("web.yaml", &deployed.replace("128Mi", "1Gi"));
    assert_eq!(outcome(&tree), "asks: web.yaml");
}

#[test]
fn an_amount_from_a_run_is_no_contradiction() {
    let mut tree = manifests(&[("web.yaml", &with_level("info").replace("100m", "900m"))]);
    tree.live.amounts_of_runs.insert((ResourceKey::ALL[0], 100));
    assert_eq!(outcome(&tree), "web.yaml");
}

#[rstest]
#[case::a_setting_awaits_its_deploy("info", "debug", AFTER, false, "web.yaml")]
#[case::a_slow_pipeline("info", "debug", BEFORE, false, "web.yaml")]
#[case::an_amount_awaits_its_deploy("100m", "900m", AFTER, false, "web.yaml")]
#[case::an_old_amount("100m", "900m", LONG_BEFORE, false, "asks: web.yaml")]
#[case::missing_history("100m", "900m", AFTER, true, "web.yaml")]
#[case::another_setting_in_a_shallow_clone("info", "debug", AFTER, true, "asks: web.yaml")]
fn each_revision_that_may_have_been_deployed_counts(
    #[case] old: &str,
    #[case] new: &str,
    #[case] date: &str,
    #[case] is_shallow: bool,
    #[case] want: &str,
) {
    let mut tree = manifests(&[]);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "web.yaml", &with_level("info"));
    commit(&mut tree, date, "web.yaml", &with_level("info").replace(old, new));

    assert_eq!(outcome(&if is_shallow { shallow(tree) } else { tree }), want);
}

#[test]
fn the_branch_under_review_contradicts_nothing() {
    let mut tree = manifests(&[]);
    git(&tree, LONG_BEFORE, &["init", "--quiet"]);
    commit(&mut tree, LONG_BEFORE, "web.yaml", &with_level("info"));
    publish(&mut tree);
    commit(&mut tree, AFTER, "web.yaml", &with_level("debug"));

    assert_eq!(outcome(&tree), "web.yaml");
}

#[test]
fn resemblance_only_orders_the_answers_and_objects_to_a_flag() {
    let tree = manifests(&[("a/web.yaml", &with_level("debug")), ("b/web.yaml", &with_level("info"))]);

    assert_eq!(outcome(&tree), "asks: b/web.yaml, a/web.yaml");
    assert!(is_refuted(&tree, &Answer::File("a".into())));
    assert!(!is_refuted(&tree, &Answer::File("b".into())));
}

#[test]
fn a_saved_answer_is_followed_whatever_fits_better() {
    let tree = manifests(&[
        ("a/web.yaml", &with_level("debug")),
        ("b/web.yaml", &with_level("info")),
        (CONFIG_FILE, "overlays: [{namespace: shop, workload: deployment/web, path: a}]\n"),
    ]);

    assert_eq!(outcome(&tree), "a/web.yaml");
    assert!(!is_refuted(&tree, &Answer::File("a".into())));
}

#[rstest]
#[case::the_only_file(&[("prod.yaml", VALUES)], "prod.yaml")]
#[case::beside_a_flag(&[("prod.yaml", "site: www\n")], "prod.yaml")]
#[case::contradicted(&[("test.yaml", "site: test\n")], "asks: test.yaml")]
#[case::two_files(&[("a.yaml", "site: test\n"), ("b.yaml", VALUES)], "asks: b.yaml, a.yaml")]
#[case::layers(&[("common.yaml", RESOURCES), ("prod.yaml", "site: www\n")], "asks: common.yaml + prod.yaml, prod.yaml + common.yaml")]
#[case::no_installed_key(&[("prod.yaml", VALUES), ("other.yaml", "zone: a\n")], "prod.yaml")]
#[case::another_chart(&[("prod.yaml", VALUES), ("db/Chart.yaml", "name: db\n"), ("db/a.yaml", VALUES)], "prod.yaml")]
#[case::another_application(&[("db.yaml", "site: www\na: 1\nb: 2\n")], "absent")]
#[case::another_release(
    &[("prod.yaml", VALUES), ("db.yaml", RESOURCES), (CONFIG_FILE, "releases: [{name: db, valuesFiles: [db.yaml]}]")],
    "prod.yaml"
)]
fn a_file_with_an_installed_key_is_a_candidate(#[case] files: &[(&str, &str)], #[case] want: &str) {
    assert_eq!(outcome(&release(files)), want);
}

const PATCH: &str = "resources: [../base]\npatches: [{path: web.yaml}]\n";
const LABELED: &str = "resources: [../base]\nlabels: [{pairs: {env: a}, includeSelectors: true}]\n";

#[rstest]
#[case::a_root_over_one_folder(&[("kustomization.yaml", "resources: [base]\n")], ".", "kustomization.yaml")]
#[case::a_patch_of_equal_resources(&[("a/kustomization.yaml", PATCH), ("a/web.yaml", WEB)], "base", "asks: a, base")]
#[case::an_overridden_base(&[("a/kustomization.yaml", PATCH), ("a/web.yaml", &with_level("info"))], "a", "asks: a")]
#[case::an_overridden_environment(
    &[
        ("production/kustomization.yaml", "resources: [../base]\n"),
        ("staging/kustomization.yaml", &PATCH.replace("base", "production")),
        ("staging/web.yaml", &with_level("info")),
    ],
    "staging",
    "asks: staging, production"
)]
#[case::a_base_of_two(
    &[("a/kustomization.yaml", "{resources: [../base], namespace: shop}"), ("b/kustomization.yaml", "{resources: [../base], namespace: b}")],
    "a",
    "asks: a, base"
)]
#[case::other_selectors(
    &[("a/kustomization.yaml", LABELED), ("b/kustomization.yaml", &LABELED.replace("env: a", "env: b"))],
    "a",
    "a/kustomization.yaml"
)]
#[ignore = "needs kubectl"]
fn a_base_is_a_candidate(#[case] files: &[(&str, &str)], #[case] deployed: &str, #[case] want: &str) {
    let mut tree = WorkTree::new(&BASE).with(files);
    tree.live.workload = tree.render(&format!("kubectl kustomize {deployed}")).remove(0);
    assert_eq!(outcome(&tree), want);
}

#[test]
fn a_release_with_only_a_tag_may_have_no_values_file() {
    let chart = "apiVersion: v2\nname: web\nversion: 1.0.0\n";
    let files =
        [("web/Chart.yaml", chart), ("web/values.yaml", "{}"), ("web/values-staging.yaml", "image: {tag: new}")];
    let mut tree = release(&files);
    tree.live.release.as_mut().unwrap()["config"] = json!({"image": {"tag": "v1"}});

    assert!(matches!(tree.identify(), Err(PlacementError::UnknownSource(_))));
}

#[rstest]
#[case::nothing_in_common("shop", "900m", true)]
#[case::the_same_amounts("shop", "100m", false)]
#[case::the_same_setting("www", "900m", false)]
fn a_file_that_only_has_the_keys_of_a_release_is_foreign(#[case] site: &str, #[case] cpu: &str, #[case] want: bool) {
    let values = VALUES.replace("www", site).replace("100m", cpu);
    let tree = release(&[("env/prod.yaml", &values), ("env/staging.yaml", &values)]);

    let Err(PlacementError::UnknownSource(question)) = tree.identify() else { panic!("it does not ask") };
    assert_eq!(question.candidates.iter().map(Candidate::is_foreign).collect::<Vec<_>>(), [want; 2]);
}
