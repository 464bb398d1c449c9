//! Refusals that no declaration can mend, and the change of the repository that does.

use super::*;

const CHART: &str = "apiVersion: v2\nname: web\nversion: 1.0.0\n";

/// A release whose values are in no single file, because CI adds `--set`.
fn installed_with_a_flag(template: &str) -> WorkTree {
    let files = [("chart/Chart.yaml", CHART), ("chart/templates/web.yaml", template), ("prod.yaml", "site: www\n")];
    let mut tree = WorkTree::new(&files).with(&[("test.yaml", "site: test\n")]).without_tools();
    tree.live.workload = json_documents(WEB).remove(0);
    tree.live.workload["metadata"] = json!({"annotations": {"meta.helm.sh/release-name": "web"}});
    tree.live.release = Some(json!({"chart": {"metadata": {"name": "web"}}, "config": {"site": "www", "build": "7"}}));
    tree
}

fn with_values() -> String {
    format!("{}resources: {{{{ toJson .Values.resources }}}}\n", WEB.split("resources:").next().unwrap())
}

#[test]
fn a_chart_that_hard_codes_its_resources_gets_no_declaration() {
    assert!(installed_with_a_flag(WEB).first_advice().setup.is_some());
    assert_eq!(installed_with_a_flag(&with_values()).choices()[0], "prod.yaml");
}

#[test]
fn an_entry_for_another_namespace_is_pointed_out_and_is_no_helmfile() {
    let mut tree = installed_with_a_flag(&with_values());
    tree.put(CONFIG_FILE, "releases:\n- name: web\n  namespace: shpo\n  chart: chart\n  valuesFiles: [prod.yaml]\n");

    assert!(tree.request().0.catalog.helmfiles.releases.is_empty());
    assert_eq!(
        tree.first_advice().unmatched_entries,
        ["the entry for release shpo/web in .kapr.yaml does not apply, because this release is shop/web"]
    );
}

fn application_set(helm: &str) -> String {
    format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: web}}\nspec:\n  \
         generators: [{{list: {{elements: [{{env: prod}}, {{env: test}}]}}}}]\n  template:\n    \
         metadata: {{name: 'web-{{{{env}}}}'}}\n    spec:\n      destination: {{name: '{{{{env}}}}', namespace: shop}}\n      \
         source: {{path: chart, helm: {helm}}}\n"
    )
}

/// The live Application is that of `prod`.
fn sync(tree: &mut WorkTree, helm: &str) {
    tree.put("set.yaml", &application_set(helm));
    let source = format!("{{path: chart, helm: {}}}", helm.replace("{{env}}", "prod"));
    tree.live.owners = json_documents(&application("web-prod", &source));
}

#[test]
#[ignore = "needs kubectl and helm"]
fn the_printed_line_gives_each_environment_of_an_application_set_its_own_file() {
    let files =
        [("chart/Chart.yaml", CHART), ("chart/templates/web.yaml", &with_values()), ("env/all.yaml", RESOURCES)];
    let mut tree = WorkTree::new(&files).argo("web-prod");
    assert!(
        Command::new("git").args(["init", "--quiet"]).current_dir(tree.directory.path()).status().unwrap().success()
    );
    sync(&mut tree, "{valueFiles: [../env/all.yaml]}");

    let setup = tree.advice().setup.unwrap();
    let line = setup.split('`').nth(1).unwrap().trim_start_matches("- ");
    sync(&mut tree, &format!("{{valueFiles: [../env/all.yaml, {line}], ignoreMissingValueFiles: true}}"));

    assert_eq!(tree.edit(&["env/values-web-prod.yaml"]).unverified(), None);
}
