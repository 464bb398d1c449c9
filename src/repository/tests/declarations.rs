//! Releases and helmfile environments that the user declares.

use rstest::rstest;

use super::helm::{BLOCK, chart, installed};
use super::lineage::{committed, query};
use super::*;

const PROD: &str = "helm template web chart -f env/common.yaml -f env/prod.yaml";
const TEST: &str = "helm template web chart -f env/common.yaml -f env/test.yaml";

/// Production of a chart that an Argo CD in another cluster deploys.
pub(super) fn central(prod: &str, test: &str) -> WorkTree {
    let container = format!(
        "{BLOCK}\n        env: [{{{{ range $k, $v := .Values.env }}}}{{name: {{{{ $k }}}}, value: {{{{ $v }}}} }},{{{{ end }}}}]"
    );
    let files = [("env/common.yaml", RESOURCES), ("env/prod.yaml", prod), ("env/test.yaml", test)];
    let mut tree = chart(&container, "").with(&files).argo("shop-prod");
    tree.live.workload["spec"] = tree.render(PROD)[0]["spec"].clone();
    tree.live.cluster = "prod-uid".to_owned();
    tree
}

pub(super) fn declare(tree: &mut WorkTree, last_file: &str) {
    let values_files = vec!["env/common.yaml".to_owned(), last_file.to_owned()];
    let release = DeclaredRelease { name: None, chart: Some("chart".to_owned()), values_files };
    tree.options.naming = Naming::default().with_release(release);
}

#[test]
#[ignore = "needs helm"]
fn a_release_is_declared_once_for_all_commands() {
    let mut tree = central("env: {SITE: www}\n", "env: {SITE: test}\n");
    let question = Question::Release { release: "shop-prod".into(), charts: vec!["chart".into()] };
    assert_eq!(tree.advice().question, Some(question));
    let base = committed(&tree);

    declare(&mut tree, "env/prod.yaml");
    tree.assert_edit(&[CONFIG_FILE, "env/prod.yaml"], |tree| tree.render(PROD), &[TEST]);
    insta::assert_snapshot!(std::fs::read_to_string(tree.directory.path().join(CONFIG_FILE)).unwrap(), @"
    # The Helm values that `kubectl kapr commit` edits in each environment.
    releases:
    - name: shop-prod
      cluster: prod-uid
      chart: chart
      valuesFiles:
      - env/common.yaml
      - env/prod.yaml
    ");

    tree.options = PlacementOptions::default();
    let head = committed(&tree);
    let mut query = query(&tree);
    query.options = head.named_options(&query).unwrap();
    assert!(head.footprint(&query).differs_from(&base.footprint(&query), &["env/prod.yaml".to_owned()].into()));
    let before = base.read(&query, None).unwrap();
    assert_eq!(head.read(&query, Some(&before)).unwrap().values, tree.request().2);

    tree.live.cluster = "test-uid".to_owned();
    assert!(matches!(tree.place(), Err(PlacementError::Absent { .. })));
}

#[rstest]
#[case::another_value("env: {SITE: www}\n", "env: {SITE: test}\n", "env/prod.yaml")]
#[case::a_missing_value("env: {SITE: www}\n", "{}\n", "env/prod.yaml")]
#[case::a_further_value("{}\n", "env: {SITE: test}\n", "env/prod.yaml")]
#[ignore = "needs helm"]
fn another_environment_is_refused(#[case] prod: &str, #[case] test: &str, #[case] rival: &str) {
    let mut tree = central(prod, test);
    declare(&mut tree, "env/test.yaml");
    let refusal = tree.refusal();
    assert!(refusal.starts_with("env/test.yaml may be another") && refusal.contains("env[SITE]"), "{refusal}");
    assert!(refusal.ends_with(&format!("and fits {rival}")), "{refusal}");
}

#[test]
#[ignore = "needs helm"]
fn a_hotfix_a_secret_and_a_pending_deploy_prove_nothing() {
    let hotfix = "resources: {requests: {cpu: 2}}\n";
    let mut tree = central(&format!("env: {{SITE: www, KEY: x}}\n{hotfix}"), &format!("env: {{SITE: test}}\n{hotfix}"));
    tree.put("env/prod.yaml", "env: {SITE: www, NEW: a}\n");
    declare(&mut tree, "env/prod.yaml");
    tree.assert_edit(&[CONFIG_FILE, "env/prod.yaml"], |tree| tree.render(PROD), &[TEST]);
}

#[test]
#[ignore = "needs helm"]
fn a_declared_release_that_builds_on_this_one_is_another_environment() {
    let config =
        "releases:\n- {name: shop-test, chart: chart, valuesFiles: [env/common.yaml, env/prod.yaml, env/test.yaml]}\n";
    let mut tree = central("env: {SITE: www}\n", "env: {SITE: test}\n").with(&[(CONFIG_FILE, config)]);
    declare(&mut tree, "env/prod.yaml");
    assert_eq!(tree.lowering().refusal(), "editing env/prod.yaml would also change release shop-test (.kapr.yaml)");
}

/// A helmfile with an optional file of secrets, and an optional file for each environment.
pub(super) fn helmfile(files: &[(&str, &str)], config: &str) -> WorkTree {
    let helmfile = "environments: {test: {}, prod: {}}\n---\nreleases:\n- name: web\n  namespace: shop\n  chart: ./chart\n  \
        missingFileHandler: Warn\n  values: [common.yaml, /etc/private.yaml, '{{ .Environment.Name }}.yaml']\n";
    installed(&[("helmfile.yaml.gotmpl", helmfile), ("common.yaml", "key: unset\n")], config).with(files)
}

#[test]
#[ignore = "needs helm"]
fn values_from_outside_git_hide_no_difference() {
    let mut tree =
        helmfile(&[("prod.yaml", "site: www\n"), ("test.yaml", "site: test\n")], "{site: www, key: a, mail: b}");
    assert_eq!(tree.choices()[0], "helmfile environment prod");

    tree.options.naming.declaration = Some(Declaration::Environment("test".to_owned()));
    assert!(matches!(tree.place(), Err(PlacementError::OtherEnvironment { .. })));
    tree.options.naming.declaration = Some(Declaration::Environment("live".to_owned()));
    assert!(matches!(tree.place(), Err(PlacementError::UnknownEnvironment { .. })));
}

#[test]
#[ignore = "needs helm"]
fn an_environment_is_declared_once() {
    let mut tree = helmfile(&[("prod.yaml", "{}\n"), ("test.yaml", "{}\n")], "key: a\n");
    assert_eq!(tree.choices()[..2], ["helmfile environment prod", "helmfile environment test"]);
    tree.options.naming.declaration = Some(Declaration::Environment("prod".to_owned()));
    tree.edit(&[CONFIG_FILE, "prod.yaml"]);

    tree.put("prod.yaml", "{}\n");
    tree.options = PlacementOptions::default();
    assert_eq!(tree.edit(&["prod.yaml"]).unverified(), None);
}
