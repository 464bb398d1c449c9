//! Charts that a kustomization inflates, compared with `kubectl kustomize --enable-helm`.

use rstest::rstest;

use super::helm::{BLOCK, template};
use super::lineage::{committed, query};
use super::*;
use crate::repository::error::Absence;

const REAL: &str = "kubectl kustomize --enable-helm --load-restrictor=LoadRestrictionsNone prod";

/// kubectl 1.34 and Helm 3, which `.ci/run` installs.
const OLD_TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/packages/old-tools/bin");

const SETTINGS: &str = "apiVersion: v1
kind: ConfigMap
metadata: {name: '{{ .Release.Name }}', namespace: '{{ .Values.place | default .Release.Namespace }}'}
data:
  values: {{ toJson .Values | quote }}
  namespace: {{ .Release.Namespace }}
  has: {{ .Capabilities.APIVersions.Has \"example.com/v1\" | quote }}
  old: {{ eq .Capabilities.KubeVersion.Minor \"20\" | quote }}
";

fn hook(name: &str, kind: &str) -> String {
    format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}, annotations: {{helm.sh/hook: {kind}}}}}\n")
}

/// The Application `shop` deploys `prod`, which has this kustomization.
fn overlay(kustomization: &str) -> WorkTree {
    let definition =
        "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata:\n  name: a.example.com\n";
    let mut tree = WorkTree::new(&[
        ("argo/shop.yaml", &application("shop", "{path: prod}")),
        ("prod/kustomization.yaml", kustomization),
        ("prod/values.yaml", &format!("{RESOURCES}a: file\nb: file\nlist: [{{name: x}}]\n")),
        ("prod/more.yaml", "b: more\n"),
        ("prod/plain.yaml", &WEB.replace("web", "plain")),
        (
            "base/kustomization.yaml",
            "helmGlobals: {chartHome: ../charts}\nhelmCharts: [{name: app, releaseName: web}]\n",
        ),
    ]);
    for home in ["prod/charts/app", "charts/app", "prod/charts/app-1.0.0/app"] {
        tree = tree.with(&[
            (&format!("{home}/Chart.yaml"), "apiVersion: v2\nname: app\nversion: 1.0.0\n"),
            (&format!("{home}/values.yaml"), &format!("home: {home}\na: default\n{RESOURCES}")),
            (&format!("{home}/crds/a.yaml"), definition),
            (&format!("{home}/templates/web.yaml"), &template(BLOCK)),
            (&format!("{home}/templates/settings.yaml"), SETTINGS),
            (
                &format!("{home}/templates/hooks.yaml"),
                &[hook("install", "pre-install"), hook("test", "test")]
                    .join("---\n")
                    .replace("name: ", "name: {{ .Release.Name }}-"),
            ),
        ]);
    }
    tree.argo("shop")
}

fn with_entry(fields: &str) -> String {
    format!("namespace: shop\nhelmCharts:\n- {{name: app, releaseName: web, {fields}}}\n")
}

fn rendered(tree: &WorkTree) -> Arc<render::Output> {
    let (repository, ..) = tree.request();
    repository.catalog.renderer.render(repository.snapshot(), &Build::of_file("prod/kustomization.yaml"), None)
}

#[rstest]
#[case::defaults(&with_entry(""))]
#[case::values_file(&with_entry("valuesFile: values.yaml"))]
#[case::three_layers(&with_entry("valuesFile: values.yaml, valuesInline: {a: inline, b: inline, list: [{name: z}]}, additionalValuesFiles: [more.yaml]"))]
#[case::inline_null(&with_entry("valuesFile: values.yaml, valuesInline: {a: null, b: null, home: null}"))]
#[case::inline_null_without_a_file(&with_entry("valuesInline: {resources: {requests: {cpu: null}}}"))]
#[case::explicit_mode(&with_entry("valuesInline: {a: inline}, valuesMerge: override"))]
#[case::own_namespace(&with_entry("namespace: other"))]
#[case::namespace_in_a_template(&with_entry("valuesInline: {place: monitoring}"))]
#[case::definitions(&with_entry("includeCRDs: true"))]
#[case::definitions_in_another_case(&with_entry("includeCrds: true"))]
#[case::without_hooks(&with_entry("skipHooks: true"))]
#[case::without_tests(&with_entry("skipTests: true"))]
#[case::capabilities(&with_entry("apiVersions: [example.com/v1], kubeVersion: 1.20.0"))]
#[case::vendored(&with_entry("repo: 'https://charts.invalid', version: 1.0.0"))]
#[case::no_release_name("helmCharts: [{name: app}]\n")]
#[case::two_releases(&(with_entry("") + "- {name: app, releaseName: api}\nresources: [plain.yaml]\nnamePrefix: eu-\n"))]
#[case::in_a_base("resources: [../base]\nlabels: [{pairs: {team: a}}]\n")]
#[case::in_a_base_with_a_namespace("resources: [../base]\nnamespace: shop\n")]
#[ignore = "needs kubectl and helm"]
fn the_render_equals_that_of_kubectl_1_35(#[case] kustomization: &str) {
    let tree = overlay(kustomization);
    let output = rendered(&tree);
    assert_eq!(output.incomplete_reason, None);
    assert_eq!(output.objects, tree.render(REAL));
}

/// The chart writes the namespace that Helm gets.
#[rstest]
#[ignore = "needs kubectl and helm"]
fn the_edit_builds_before_and_after_kustomize_5_8(
    #[values(
        "helmCharts: [{name: app, releaseName: web}]\n",
        &with_entry("valuesFile: values.yaml"),
        &with_entry("namespace: shop"),
        &(with_entry("") + "resources: [plain.yaml]\n"),
        "resources: [../base]\nnamespace: shop\n"
    )]
    kustomization: &str,
    #[values(false, true)] has_namespace_of_owner: bool,
) {
    let mut tree = overlay(kustomization);
    for home in ["prod/charts/app", "charts/app"] {
        let web = template(BLOCK).replacen("metadata:\n", "metadata:\n  namespace: {{ .Release.Namespace }}\n", 1);
        assert!(web.contains(".Release.Namespace"));
        tree.put(&format!("{home}/templates/web.yaml"), &web);
    }
    if has_namespace_of_owner {
        tree.put("argo/shop.yaml", &application("shop", "{path: prod, kustomize: {namespace: shop}}"));
    } else if !kustomization.contains("namespace: shop") {
        tree.put("prod/kustomization.yaml", &format!("namespace: shop\n{kustomization}"));
    }

    let placement = tree.edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]);
    assert_eq!(placement.unverified(), None);
    let edited = &placement.files["prod/kustomization.yaml"];
    if !edited.lines().any(|line| line == "namespace: shop") {
        tree.put("prod/kustomization.yaml", &format!("namespace: shop\n{edited}"));
    }

    let old =
        std::path::Path::new(OLD_TOOLS).exists().then(|| format!("{OLD_TOOLS}/{REAL} --helm-command={OLD_TOOLS}/helm"));
    for command in old.as_deref().into_iter().chain([REAL]) {
        let objects = tree.render(command);
        let web = objects.iter().find(|object| object["kind"] == "Deployment" && json::name(object) == "web").unwrap();
        assert_eq!(json::container_resources(web, "app"), Some(tree.request().2["app"]), "{command}");
    }
}

#[rstest]
#[case::unknown_field(&with_entry("nameTemplate: x"), "field \"nameTemplate\"")]
#[case::other_mode(&with_entry("valuesMerge: replace"), "field \"valuesMerge\"")]
#[case::plugins(&(with_entry("") + "helmGlobals: {configHome: .}\n"), "helmGlobals")]
#[case::absolute_home(&(with_entry("") + "helmGlobals: {chartHome: /etc}\n"), "outside the repository")]
#[case::home_above(&(with_entry("") + "helmGlobals: {chartHome: ../..}\n"), "outside the repository")]
#[case::values_above(&with_entry("valuesFile: ../../values.yaml"), "outside the repository")]
#[case::missing_values(&with_entry("valuesFile: none.yaml"), "does not track")]
#[case::flag_as_name("helmCharts: [{name: --post-renderer=x}]\n", "invalid name")]
#[case::plugin_scheme("helmCharts: [{name: other, repo: 's3://charts'}]\n", "HTTP or OCI")]
#[case::offline("helmCharts: [{name: other, repo: 'https://charts.invalid'}]\n", "--offline")]
fn an_entry_that_kapr_does_not_implement_runs_nothing(#[case] kustomization: &str, #[case] cause: &str) {
    let tree = overlay(kustomization).without_tools();
    let reason = rendered(&tree).incomplete_reason.clone().unwrap();
    assert!(reason.contains(cause), "{reason}");
    assert_eq!(tree.tools.runs.load(std::sync::atomic::Ordering::Relaxed), 0);
}

#[test]
#[ignore = "needs kubectl and helm"]
fn a_workload_of_a_chart_gets_a_patch_that_a_branch_shows() {
    let mut tree = overlay(&with_entry("valuesFile: values.yaml"));
    let base = committed(&tree);
    assert_eq!(tree.edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]).unverified(), None);

    let before = base.read(&query(&tree), None).unwrap();
    let after = committed(&tree).read(&query(&tree), Some(&before)).unwrap();
    assert_eq!([before.values, after.values], [containers(&[("app", "requests.cpu=100m")]), tree.request().2]);
}

#[test]
#[ignore = "needs kubectl and helm"]
fn a_plain_manifest_beside_a_chart_is_verified() {
    let mut tree = overlay(&(with_entry("") + "resources: [plain.yaml]\n"));
    tree.workload_name = "plain";
    assert_eq!(tree.edit(&["prod/plain.yaml"]).unverified(), None);
}

#[test]
#[ignore = "needs kubectl and helm"]
fn an_overlay_without_an_owner_is_found_by_its_chart() {
    let mut tree = overlay(&with_entry("valuesFile: values.yaml"));
    tree.names.remove("argo/shop.yaml");
    tree.live.workload = json!({"metadata": {"labels": {"helm.sh/chart": "app-1.0.0"}}});
    tree.names.retain(|name| !name.starts_with("charts/") && !name.contains("app-1.0.0"));
    tree.edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]);
}

#[test]
#[ignore = "needs kubectl and helm"]
fn an_overlay_that_nothing_points_to_can_be_named() {
    let mut tree = overlay(&with_entry("valuesFile: values.yaml"));
    tree.names.retain(|name| name != "argo/shop.yaml" && !name.starts_with("charts/") && !name.contains("app-1.0.0"));
    tree.live.workload = json!({"metadata": {}});
    assert!(matches!(tree.place(), Err(PlacementError::Absent { cause: Absence::MayBeInflated, .. })));

    tree.options.naming.file = Some("prod".to_owned());
    assert_eq!(tree.edit(&[CONFIG_FILE, "prod/kustomization.yaml", "prod/web-resources.yaml"]).unverified(), None);
}
