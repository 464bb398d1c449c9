//! Placement in Helm charts, verified with the real `helm template`.

use base64::Engine as _;
use rstest::rstest;

use super::*;

/// The usual template expression for a container's resources.
pub(super) const BLOCK: &str = "{{ toJson .Values.resources }}";
const PROD: &str = "helm template web chart -f chart/values-prod.yaml";
const TEST: &str = "helm template web chart -f chart/values-test.yaml";

pub(super) fn template(resources: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: {{{{ .Release.Name }}}}\nspec:\n  template:\n    spec:\n      \
         containers:\n      - name: app\n        resources: {resources}\n"
    )
}

/// A chart with `resources` as the template expression for the container's resources, and `defaults` as `values.yaml`.
pub(super) fn chart(resources: &str, defaults: &str) -> WorkTree {
    WorkTree::new(&[
        ("chart/Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.0.0\n"),
        ("chart/values.yaml", defaults),
        ("chart/templates/web.yaml", &template(resources)),
    ])
}

/// A chart with the Applications `web-test` and `web-prod`, each with its own values file that contains `values`.
/// `web-prod` owns the workload.
pub(super) fn environments(resources: &str, defaults: &str, values: &str) -> WorkTree {
    let mut tree = chart(resources, defaults).argo("web-prod");
    for name in ["test", "prod"] {
        let source = format!("{{path: chart, helm: {{releaseName: web, valueFiles: [values-{name}.yaml]}}}}");
        tree.put(&format!("argo/{name}.yaml"), &application(&format!("web-{name}"), &source));
        tree.put(&format!("chart/values-{name}.yaml"), values);
    }
    tree
}

#[rstest]
#[case::own_block(BLOCK, "", RESOURCES)]
#[case::shared_default(BLOCK, RESOURCES, "zone: a\n")]
#[case::no_default("{{ toJson .Values.api.podResources }}", "api: {}\n", RESOURCES)]
#[case::flat_key("{requests: {cpu: {{ .Values.cpuRequests }} } }", "cpuRequests: 50m\n", "")]
#[case::list_item("{{ toJson (index .Values.pods 1).size }}", "", "pods:\n- size: {}\n- size: {requests: {cpu: 1m}}\n")]
#[case::key_like_a_boolean("{{ toJson (index .Values \"yes\").resources }}", "'yes': {resources: {}}\n", "")]
#[case::key_like_a_number("{{ toJson (index .Values \"007\").resources }}", "'007': {resources: {}}\n", "")]
#[case::key_with_a_comment("{{ toJson (index .Values \"@a: b #c\").resources }}", "'@a: b #c': {resources: {}}\n", "")]
#[case::replaced_default(
    "{{ .Values.resources | default .Values.fallback | toJson }}",
    "fallback: {requests: {cpu: 1m, memory: 1Gi}}\n",
    ""
)]
#[case::preset(
    "{{ .Values.resources | default .Values.small | toJson }}",
    "small: {requests: {cpu: 1m, ephemeral-storage: 50Mi}, limits: {cpu: '1.0', memory: 1024Mi, example.com/gpu: 1}}\n",
    ""
)]
#[ignore = "needs helm"]
fn probing_finds_the_key(#[case] resources: &str, #[case] defaults: &str, #[case] values: &str) {
    environments(resources, defaults, values).assert_edit(
        &["chart/values-prod.yaml"],
        |tree| tree.render(PROD),
        &[TEST],
    );
}

#[test]
#[ignore = "needs helm"]
fn random_output_is_ignored() {
    let secret =
        "apiVersion: v1\nkind: Secret\nmetadata: {name: key-{{ . }} }\nstringData: {key: a{{ randAlphaNum 20 }} }\n";
    let secret = format!("{{{{ range shuffle \"abcdef\" | splitList \"\" }}}}\n---\n{secret}{{{{ end }}}}");
    let mut tree = environments(BLOCK, "", RESOURCES).with(&[("chart/templates/secret.yaml", &secret)]);
    tree.assert_edit(&["chart/values-prod.yaml"], |tree| tree.render(&format!("{PROD} -s templates/web.yaml")), &[]);
}

#[test]
#[ignore = "needs helm"]
fn a_key_that_another_workload_reads_is_refused() {
    let worker = template(BLOCK).replace("{{ .Release.Name }}", "worker");
    let mut tree = environments(BLOCK, "", RESOURCES).with(&[("chart/templates/worker.yaml", &worker)]);
    let refusal = tree.refusal();
    assert!(refusal.ends_with("resources.requests.cpu of Deployment worker"), "{refusal}");
    tree.options.allow_shared = true;
    assert_eq!(tree.edit(&["chart/values-prod.yaml"]).shared_with.len(), 1);
}

#[rstest]
#[case::unread_path("chart/values-prod.yaml", "api.resources", "no key in api.resources of")]
#[case::other_environment("chart/values-test.yaml", "resources", "chart/values-test.yaml is not a source")]
#[case::shared_defaults(
    "chart/values.yaml",
    "resources",
    "editing chart/values.yaml would also change Application web-test"
)]
#[ignore = "needs helm"]
fn wrong_flags_are_refused(#[case] file: &str, #[case] path: &str, #[case] want: &str) {
    let refusal = environments(BLOCK, RESOURCES, "").values(file, path).refusal();
    assert!(refusal.starts_with(want), "{refusal}");
}

#[test]
#[ignore = "needs helm"]
fn one_of_several_generated_workloads_is_edited_despite_a_missing_dependency() {
    let worker = template("{{ toJson (default $.Values.resources $queue.resources) }}")
        .replace(".Release.Name", "print \"web-\" $name");
    let workers = format!("{{{{ range $name, $queue := .Values.queues }}}}\n---\n{worker}{{{{ end }}}}\n");
    let chart =
        "apiVersion: v2\nname: web\nversion: 1.0.0\ndependencies:\n- {name: db, alias: cache, version: ^4.1.0}\n";
    let mut tree = environments(BLOCK, RESOURCES, "queues:\n  mail:\n    size: 1\n  pdf:\n    size: 1\n").with(&[
        ("chart/templates/workers.yaml", &workers),
        ("chart/Chart.yaml", chart),
        ("chart/charts/db-admin/Chart.yaml", "apiVersion: v2\nname: db-admin\nversion: 1.0.0\n"),
    ]);
    tree.workload_name = "web-mail";
    let placement = tree.edit(&["chart/values-prod.yaml"]);
    let want = json!({"queues": {"mail": {"size": 1, "resources": {"requests": {"cpu": "250m"}}}, "pdf": {"size": 1}}});
    assert_eq!(json_documents(&placement.files["chart/values-prod.yaml"]), [want]);
    assert_eq!(placement.unverified().unwrap(), "chart db is remote, and --offline is set");
}

#[test]
#[ignore = "needs helm"]
fn a_saved_entry_without_a_cluster_is_ignored_if_the_owner_reads_another_file() {
    let config = "charts:\n- {namespace: shop, workload: deployment/web, valuesFile: chart/values-test.yaml}\n";
    let mut tree = environments(BLOCK, "", RESOURCES).with(&[(CONFIG_FILE, config)]);
    tree.assert_edit(&["chart/values-prod.yaml"], |tree| tree.render(PROD), &[TEST]);
}

#[test]
#[ignore = "needs helm"]
fn an_app_of_apps_entry_is_edited() {
    let source = "{path: chart, helm: {valuesObject: {{ toJson .settings }} } }";
    let applications =
        format!("{{{{ range .Values.apps }}}}\n---\n{}{{{{ end }}}}\n", application("{{ .name }}", source));
    let values = |cpu| {
        format!(
            "apps:\n- {{name: api, settings: {{a: 1}}}}\n- name: web\n  settings: {{resources: {{requests: {{cpu: {cpu}}}}}}}\n"
        )
    };
    let mut tree = chart(BLOCK, RESOURCES).argo("web").with(&[
        ("root/Chart.yaml", "apiVersion: v2\nname: root\nversion: 1.0.0\n"),
        ("root/templates/apps.yaml", &applications),
        ("root/values.yaml", &values("90m")),
    ]);
    let placement = tree.edit(&["root/values.yaml"]);
    assert_eq!((placement.files["root/values.yaml"].clone(), placement.unverified()), (values("250m"), None));
}

/// A decoded release Secret with the chart, and `config` as the user-supplied values.
pub(super) fn stored_release(config: &Value) -> Value {
    let data = base64::engine::general_purpose::STANDARD.encode(template(BLOCK));
    let metadata = json!({"apiVersion": "v2", "name": "web", "version": "1.0.0"});
    json!({"chart": {"metadata": metadata, "values": {}, "templates": [{"name": "templates/web.yaml", "data": data}]}, "config": config})
}

#[test]
#[ignore = "needs kubectl and helm"]
fn the_release_secret_supplies_the_chart_and_orders_the_answers() {
    let base = helm_release("  values: {resources: {requests: {cpu: 100m}}}\n");
    let mut tree = WorkTree::new(&[BASE[0], ("base/web.yaml", &base)]).flux("helm", "web");
    for name in ["test", "prod"] {
        tree.put(&format!("{name}/kustomization.yaml"), "resources: [../base]\npatches:\n- path: host.yaml\n");
        tree.put(&format!("{name}/host.yaml"), &helm_release(&format!("  values:\n    host: {name}\n")));
    }
    assert!(tree.refusal().contains("matches several sources"));
    tree.live.release = Some(stored_release(&json!({"host": "prod"})));
    tree.options.naming.file = Some(tree.choices().remove(0));
    assert_eq!(tree.edit(&[CONFIG_FILE, "prod/host.yaml"]).unverified(), None);
    let cpu = |overlay| {
        tree.render(&format!("kubectl kustomize {overlay}"))[0]["spec"]["values"]["resources"]["requests"]["cpu"]
            .clone()
    };
    assert_eq!([cpu("prod"), cpu("test")], ["250m", "100m"]);
}

#[test]
#[ignore = "needs kubectl and helm"]
fn values_from_a_generated_config_map_are_edited() {
    let kustomization = "namespace: shop\nresources: [web.yaml]\nconfigMapGenerator:\n\
        - {name: size, files: [values.yaml=size.yaml], options: {disableNameSuffixHash: true}}\n";
    let release = helm_release("  valuesFrom: [{kind: ConfigMap, name: size}]\n");
    let files = [("kustomization.yaml", kustomization), ("web.yaml", &release), ("size.yaml", RESOURCES)];
    let mut tree = WorkTree::new(&files).flux("helm", "web");
    tree.live.release = Some(stored_release(&Value::Null));
    let placement = tree.edit(&["size.yaml"]);
    assert_eq!(
        (placement.files["size.yaml"].clone(), placement.unverified()),
        (RESOURCES.replace("100m", "250m"), None)
    );
}

#[test]
#[ignore = "needs helm"]
fn a_helm_release_is_matched_to_its_values_file() {
    let values = |zone| format!("zone: {zone}\n{RESOURCES}");
    let mut tree = chart(BLOCK, "").with(&[("a.yaml", &values("a")), ("b.yaml", &values("b"))]);
    tree.live.workload["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("web");
    tree.live.release = Some(stored_release(&json_documents(&values("b"))[0]));
    tree.assert_edit(
        &["b.yaml"],
        |tree| tree.render("helm template web chart -f b.yaml"),
        &["helm template web chart -f a.yaml"],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs helm"]
async fn a_remote_chart_is_downloaded_unless_offline() {
    use wiremock::{Mock, MockServer, ResponseTemplate, matchers};
    let (packaged, server) = (chart(BLOCK, RESOURCES), MockServer::start().await);
    packaged.render("helm package chart");
    packaged.render("helm repo index .");
    for file in ["index.yaml", "web-1.0.0.tgz"] {
        let response =
            ResponseTemplate::new(200).set_body_bytes(std::fs::read(packaged.directory.path().join(file)).unwrap());
        Mock::given(matchers::path(format!("/{file}"))).respond_with(response).mount(&server).await;
    }
    let source = format!("{{repoURL: '{}', chart: web, targetRevision: 1.0.0}}", server.uri());
    let mut tree = WorkTree::new(&[("web.yaml", &application("web", &source))]).argo("web");
    assert!(tree.refusal().ends_with("chart web is remote, and --offline is set"));
    assert_eq!(server.received_requests().await.unwrap().len(), 0);
    tree.tools.is_offline = false;
    let placement = tree.edit(&["web.yaml"]);
    let helm = &json_documents(&placement.files["web.yaml"])[0]["spec"]["source"]["helm"];
    assert_eq!((&helm["valuesObject"]["resources"]["requests"]["cpu"], placement.unverified()), (&json!("250m"), None));
}

const LARGER_RESOURCES: &str = "resources: {requests: {cpu: 150m}}\n";

/// A chart and `files`, with a live release whose user-supplied values are `config`.
pub(super) fn installed(files: &[(&str, &str)], config: &str) -> WorkTree {
    let mut tree = chart(BLOCK, RESOURCES).with(files);
    tree.live.workload["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("web");
    tree.live.release = Some(stored_release(&json_documents(config).pop().unwrap_or_default()));
    tree
}

#[test]
#[ignore = "needs helm"]
fn a_tag_from_the_command_line_does_not_select_the_file_that_pins_one() {
    let files = [
        ("chart/values-prod.yaml", "image: {tag: v1}\nresources: {requests: {cpu: 2}}\n"),
        ("chart/values-test.yaml", LARGER_RESOURCES),
    ];
    let mut tree = installed(&files, &format!("{LARGER_RESOURCES}image: {{tag: abc}}\n"));
    assert_eq!(tree.choices()[..2], ["chart/values-test.yaml", "chart/values-prod.yaml"]);
    tree.options.naming.values_file = Some("chart/values-test.yaml".to_owned());
    tree.assert_edit(&[CONFIG_FILE, "chart/values-test.yaml"], |tree| tree.render(TEST), &[PROD]);
}

#[rstest]
#[case::image("image: {repository: api}\nresources: {requests: {cpu: 150m}}\n")]
#[case::resources("image: {repository: web}\nresources: {requests: {cpu: 1}}\n")]
#[ignore = "needs helm"]
fn the_file_that_equals_the_installed_values_is_offered_first(#[case] other: &str) {
    let values = format!("image: {{repository: web}}\n{LARGER_RESOURCES}");
    installed(&[("a.yaml", other), ("b.yaml", &values)], &values).edit(&["b.yaml"]);
}

#[test]
#[ignore = "needs helm"]
fn a_values_file_is_matched_despite_a_tag_from_the_command_line() {
    let files =
        [("chart/values-prod.yaml", "env: prod\nimage: {tag: v1}\n"), ("chart/values-test.yaml", "env: test\n")];
    let mut tree = installed(&files, "env: test\nimage: {tag: abc}\n");
    tree.assert_edit(&["chart/values-test.yaml"], |tree| tree.render(TEST), &[PROD]);
}

#[test]
#[ignore = "needs helm"]
fn the_only_file_is_refused_if_a_flag_has_set_the_resources() {
    let refusal = installed(&[("a.yaml", "env: a\n")], "env: a\nresources: {requests: {cpu: 1}}\n").refusal();
    assert!(refusal.ends_with("the resources of the installed release differ from a.yaml"), "{refusal}");
}

#[rstest]
#[case::overridden("team: a\nreplicas: 9\n", "a.yaml + b.yaml")]
#[case::side_by_side("team: a\n", "b.yaml + a.yaml")]
fn the_layers_of_a_release_are_offered_together(#[case] first: &str, #[case] want: &str) {
    let tree = installed(&[("a.yaml", first), ("b.yaml", "replicas: 2\n")], "team: a\nreplicas: 2\n").without_tools();
    assert_eq!(tree.choices()[0], want);
    assert!(tree.choices().contains(&"a.yaml + b.yaml".to_owned()));
}

#[test]
#[ignore = "needs helm"]
fn a_named_file_that_a_later_file_overrides_is_refused() {
    let (common, prod) = (format!("team: shop\n{RESOURCES}"), format!("env: prod\n{LARGER_RESOURCES}"));
    let mut tree = installed(&[("common.yaml", &common), ("prod.yaml", &prod)], &format!("team: shop\n{prod}"));
    tree.options.naming.values_file = Some("common.yaml".to_owned());
    assert!(tree.refusal().ends_with("and fits prod.yaml"), "{}", tree.refusal());
    tree.options.naming.values_file = Some("prod.yaml".to_owned());
    assert_eq!(tree.edit(&[CONFIG_FILE, "prod.yaml"]).unverified(), None);
    let rendered = tree.render("helm template web chart -f common.yaml -f prod.yaml");
    assert_eq!(rendered[0]["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"], "250m");
}

#[rstest]
#[case::in_the_chart("chart/env/prod.yaml")]
#[case::outside_the_chart("envs/prod/values.yaml")]
#[ignore = "needs helm"]
fn chart_defaults_are_edited_only_if_other_values_files_override_them(#[case] file: &str) {
    let mut tree = installed(&[(file, "resources: {}\nenv: prod\n")], "");
    assert_eq!(tree.refusal(), format!("editing chart/values.yaml would also change {file}"));
    tree.put(file, LARGER_RESOURCES);
    let other = format!("helm template web chart -f {file}");
    tree.assert_edit(&["chart/values.yaml"], |tree| tree.render("helm template web chart"), &[&other]);
}

#[cfg(unix)]
#[rstest]
#[case::directory("prod")]
#[case::chain("current")]
#[ignore = "needs helm"]
fn values_behind_a_linked_directory_are_shared(#[case] target: &str) {
    let tree = chart(BLOCK, RESOURCES).argo("web-prod").with(&[("envs/prod/values.yaml", LARGER_RESOURCES)]);
    let mut tree = tree.link("envs/current", "prod").link("envs/dr", target);
    for name in ["prod", "dr"] {
        let source = format!("{{path: chart, helm: {{releaseName: web, valueFiles: [../envs/{name}/values.yaml]}}}}");
        tree.put(&format!("argo/{name}.yaml"), &application(&format!("web-{name}"), &source));
    }
    tree.options.naming.values_file = Some("envs/prod/values.yaml".to_owned());
    assert_eq!(tree.refusal(), "editing envs/prod/values.yaml would also change Application web-dr (argo/dr.yaml)");
    tree.options.naming.values_file = None;
    let before = tree.render("helm template web chart -f envs/dr/values.yaml");
    tree.edit(&["argo/prod.yaml"]);
    assert_eq!(tree.render("helm template web chart -f envs/dr/values.yaml"), before);
}

#[rstest]
#[case::all_applications("chart/.argocd-source.yaml")]
#[case::one_application("chart/.argocd-source-web-prod.yaml")]
#[ignore = "needs helm"]
fn an_argo_cd_parameter_override_wins(#[case] file: &str) {
    let parameter = "helm: {parameters: [{name: resources.requests.cpu, value: 120m}]}\n";
    let mut tree = environments(BLOCK, "", RESOURCES).with(&[(file, parameter)]);
    assert_eq!(tree.refusal(), format!("{file} overrides the resources of container \"app\""));
    tree.put(file, "helm: {parameters: [{name: image.tag, value: v2}]}\n");
    tree.put("chart/.argocd-source-web-test.yaml", parameter);
    tree.assert_edit(&["chart/values-prod.yaml"], |tree| tree.render(PROD), &[TEST]);
}

#[test]
#[ignore = "needs helm"]
fn a_helm_error_is_not_quoted() {
    let refusal = environments("{{ fail .Values.password }}", "", "password: hunter2\n").refusal();
    assert!(refusal.contains("a template rejects the values") && !refusal.contains("hunter2"), "{refusal}");
}

#[test]
#[ignore = "needs helm"]
fn a_failed_probe_is_not_reported_as_a_missing_key() {
    let resources = "{{ if .Values.resources }}{{ .Values.missing.key }}{{ end }}{}";
    let refusal = environments(resources, "", "").refusal();
    assert!(refusal.contains("is incomplete: helm template failed"), "{refusal}");
}

#[test]
#[ignore = "needs helm"]
fn a_values_file_that_fails_to_render_is_not_ruled_out() {
    let resources = "{{ if .Values.invalid }}{{ fail \"no\" }}{{ end }}{{ toJson .Values.resources }}";
    let mut tree = environments(resources, "", RESOURCES).argo("web");
    for name in ["test", "prod"] {
        let source = format!("{{path: chart, helm: {{valueFiles: [values-{name}.yaml]}}}}");
        tree.put(&format!("argo/{name}.yaml"), &application("web", &source));
    }
    tree.put("chart/values-prod.yaml", "invalid: true\n");
    assert_eq!(tree.choices(), ["chart/values-test.yaml", "argo/prod.yaml"]);
}

#[test]
#[ignore = "needs helm"]
fn an_app_of_apps_environment_that_fails_to_render_is_not_ruled_out() {
    let source = "{path: chart, helm: {valuesObject: {{ required \"web\" .Values.web.values | toJson }} } }";
    let values = "web:\n  values: {resources: {requests: {cpu: 90m}}}\n";
    let mut tree = chart(BLOCK, RESOURCES).argo("web").with(&[
        ("root/Chart.yaml", "apiVersion: v2\nname: root\nversion: 1.0.0\n"),
        ("root/templates/web.yaml", &application("web", source)),
        ("root/values-test.yaml", values),
        ("root/values-prod.yaml", "web: {}\n"),
    ]);
    assert_eq!(tree.choices().pop().unwrap(), "root/values-prod.yaml");
    tree.options.naming.file = Some("root/values-test.yaml".to_owned());
    assert_eq!(tree.edit(&[CONFIG_FILE, "root/values-test.yaml"]).unverified(), None);
}

#[rstest]
#[case::values("deploy/values.yaml", "deploy/values-test.yaml")]
#[case::common("deploy/common.yaml", "deploy/test.yaml")]
#[ignore = "needs helm"]
fn a_lower_layer_is_edited_only_if_the_files_beside_it_override_it(#[case] lower: &str, #[case] upper: &str) {
    let mut tree = installed(&[(lower, "team: a\n"), (upper, "resources: {}\n")], "team: a\n");
    assert_eq!(tree.refusal(), format!("editing {lower} would also change {upper}"));
    tree.put(upper, LARGER_RESOURCES);
    let ours = format!("helm template web chart -f {lower}");
    tree.assert_edit(&[lower], |tree| tree.render(&ours), &[&format!("{ours} -f {upper}")]);
}

#[cfg(unix)]
#[test]
#[ignore = "needs helm"]
fn a_link_for_chart_testing_is_not_an_environment() {
    let mut tree =
        environments(BLOCK, RESOURCES, LARGER_RESOURCES).link("chart/ci/prod-values.yaml", "../values-prod.yaml");
    tree = tree.link("chart/ci/test-values.yaml", "../values-test.yaml");
    assert!(!tree.edit(&["chart/values-prod.yaml"]).inputs.contains("chart/values-test.yaml"));
}

/// Hard-coded resources, indented to follow `resources:` in `template`.
const LITERAL: &str = "\n          requests:\n            cpu: 100m";

#[test]
#[ignore = "needs helm"]
fn hard_coded_resources_are_edited_if_the_chart_has_one_release() {
    let owner = application("web", "{path: chart}");
    let other = template(LITERAL).replace("{{ .Release.Name }}", "api");
    let mut tree = chart(LITERAL, "").with(&[("argo.yaml", &owner), ("chart/templates/api.yaml", &other)]).argo("web");
    tree.assert_edit(&["chart/templates/web.yaml"], |tree| tree.render("helm template web chart"), &[]);
}

#[rstest]
#[case::declared(environments(LITERAL, "", ""), "Application web-test")]
#[case::undeclared(environments(LITERAL, "", "").with(&[("argo/test.yaml", "")]), "chart/values-test.yaml")]
#[ignore = "needs helm"]
fn hard_coded_resources_are_refused_if_the_chart_has_other_releases(#[case] tree: WorkTree, #[case] other: &str) {
    let refusal = tree.refusal();
    assert!(refusal.starts_with(&format!("editing chart/templates/web.yaml would also change {other}")), "{refusal}");
}

#[test]
#[ignore = "needs helm"]
fn a_chart_that_may_have_other_releases_is_reported_as_hard_coding_the_resources() {
    let tree = installed(&[("prod.yaml", "zone: a\n"), ("chart/templates/web.yaml", &template(LITERAL))], "zone: a\n");
    let refusal = tree.refusal();
    assert!(refusal.contains("the chart hard-codes them"), "{refusal}");
}

#[rstest]
#[case::outdated("1.0.0", true)]
#[case::below_a_range("^1.0", true)]
#[case::asked_for("0.9.0", false)]
#[case::within_a_range(">=0.1.0", false)]
fn an_archive_of_a_local_subchart_counts_only_in_a_wanted_version(#[case] version: &str, #[case] is_outdated: bool) {
    let umbrella =
        format!("name: shop\ndependencies: [{{name: web, version: '{version}', repository: 'file://../web'}}]\n");
    let tree = WorkTree::new(&[("shop/Chart.yaml", &umbrella), ("web/Chart.yaml", "name: web\n")]);
    let (repository, ..) = tree.request();

    let dependencies = render::build::dependencies(&repository.catalog.files, "shop");

    assert_eq!(dependencies[0].outdates("shop", "shop/charts/web-0.9.0.tgz"), is_outdated);
    assert!(!dependencies[0].outdates("shop", "shop/charts/web-api-0.1.0.tgz"));
}
