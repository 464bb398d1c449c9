//! Which of several possible files is edited, how the new lines look, and what is reported about the edit.

use rstest::rstest;

use super::helm::{BLOCK, chart, environments, template};
use super::own_layer::{NEW_PATCH, render_prod, stages};
use super::*;
use crate::repository::deploy::DeployMethod;

#[test]
#[ignore = "needs kubectl"]
fn the_unshared_base_that_sets_the_value_wins_over_a_patch_with_other_resources() {
    let patch = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n\
        spec: {template: {spec: {containers: [{name: app, resources: {limits: {memory: 1Gi}}}]}}}\n";
    let files = [("prod/limits.yaml", patch), ("test/kustomization.yaml", "resources: []\n")];
    stages("patches: [{path: limits.yaml}]", &files).assert_edit(&["base/web.yaml"], render_prod, &[]);
}

#[rstest]
#[case::own("sizes.yaml", "chart/sizes.yaml")]
#[case::common("common.yaml", "chart/image.yaml")]
#[ignore = "needs helm"]
fn a_lower_values_file_that_sets_the_value_is_edited_if_it_is_unshared(#[case] lower: &str, #[case] edited: &str) {
    let source = format!("{{path: chart, helm: {{valueFiles: [{lower}, image.yaml]}}}}");
    let files = [
        (&*format!("chart/{lower}"), RESOURCES),
        ("chart/image.yaml", "tag: a\n"),
        ("argo.yaml", &application("web", &source)),
    ];
    chart(BLOCK, "").argo("web").with(&files).edit(&[edited]);
}

#[test]
#[ignore = "needs helm"]
fn a_synced_file_wins_over_the_application() {
    let mut tree = chart(BLOCK, "zone: a\n").argo("web").with(&[("argo.yaml", &application("web", "{path: chart}"))]);
    assert_eq!(tree.edit(&["chart/values.yaml"]).unsynced, [].into());
}

#[rstest]
#[case::applied_by_hand("other", true)]
#[case::synced("apps", false)]
#[ignore = "needs helm"]
fn an_application_that_nothing_syncs_must_be_applied(#[case] synced: &str, #[case] is_unsynced: bool) {
    let owner = application("web", "{path: chart, helm: {valuesObject: {resources: {requests: {cpu: 1m}}}}}")
        .replace("metadata:\n", "metadata:\n  namespace: argocd\n");
    let root = application("root", &format!("{{path: {synced}}}"));
    let mut tree = chart(BLOCK, "").argo("web").with(&[("apps/web.yaml", &owner), ("root.yaml", &root)]);
    tree.live.owners = json_documents(&owner);
    let placement = tree.edit(&["apps/web.yaml"]);
    assert_eq!(placement.unsynced.contains("apps/web.yaml"), is_unsynced);
    assert_eq!(placement.deploy == DeployMethod::Unknown, is_unsynced);
}

#[test]
#[ignore = "needs helm"]
fn allow_shared_lists_every_workload_in_every_environment() {
    let other = |name| template(BLOCK).replace("{{ .Release.Name }}", name);
    let eu = application("web-eu", "{path: chart, helm: {releaseName: web, valueFiles: [values-prod.yaml]}}");
    let files = [
        ("chart/templates/mail.yaml", &*other("mail")),
        ("chart/templates/pdf.yaml", &other("pdf")),
        ("argo/eu.yaml", &eu),
    ];
    let mut tree = environments(BLOCK, "", RESOURCES).with(&files);
    tree.options.allow_shared = true;
    tree.options.naming.values_file = Some("chart/values-prod.yaml".to_owned());
    let want = [
        "Deployment mail (app: requests.cpu 100m -> 250m)",
        "Deployment mail of Application web-eu (argo/eu.yaml)",
        "Deployment pdf (app: requests.cpu 100m -> 250m)",
        "Deployment pdf of Application web-eu (argo/eu.yaml)",
        "Deployment web of Application web-eu (argo/eu.yaml)",
    ];
    assert_eq!(Vec::from_iter(tree.place().unwrap().shared_with), want);
}

#[rstest]
#[case::object("valuesObject:")]
#[case::string("values: |")]
#[ignore = "needs helm"]
fn literal_values_in_an_app_of_apps_template_are_edited(#[case] field: &str) {
    let source = format!(
        "\n    path: {{{{ .Values.path }}}}\n    helm:\n      releaseName: web\n      {field}\n        resources:\n          requests:\n            cpu: 100m"
    );
    let owner =
        format!("{{{{- if .Values.path }}}}\n{}{{{{- end }}}}\n", application("web-{{ .Values.stage }}", &source));
    let mut tree = chart(BLOCK, "").argo("web-prod").with(&[
        ("root/Chart.yaml", "apiVersion: v2\nname: root\nversion: 1.0.0\n"),
        ("root/values.yaml", "path: chart\nstage: prod\n"),
        ("root/templates/web.yaml", &owner),
    ]);
    let placement = tree.edit(&["root/templates/web.yaml"]);
    assert_eq!(placement.files["root/templates/web.yaml"], owner.replace("100m", "250m"));
    assert_eq!(placement.unverified(), None);
}

#[rstest]
#[case::merge_patch("app", "      containers:\r\n        - name: app\r\n          resources:\r\n")]
#[case::json_patch("log", "---\r\n- op: test\r\n  path: ")]
fn a_new_patch_has_the_layout_of_its_kustomization(#[case] first_container: &str, #[case] want: &str) {
    let web = if first_container == "app" {
        WEB.replace("      - name: log\n        image: log\n", "")
    } else {
        WEB.to_owned()
    };
    let files = [("prod/kustomization.yaml", "---\r\nresources:\r\n  - ../base\r\n"), ("base/web.yaml", &web)];
    let placement = stages("", &files).without_tools().edit(&NEW_PATCH);
    assert!(placement.files[NEW_PATCH[0]].contains("patches:\r\n  - path: web-resources.yaml\r\n"), "{placement:?}");
    let patch = &placement.files[NEW_PATCH[1]];
    assert!(patch.starts_with("---\r\n") && patch.contains(want), "{patch}");
    assert!(!patch.replace("\r\n", "").contains('\n'), "{patch:?}");
}
