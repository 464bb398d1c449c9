//! Placement without the real kubectl and helm: plain manifests, shared and generated files, `.kapr.yaml`, Argo CD
//! plugins, renderer failures and the unverified fallbacks.

use rstest::rstest;

use super::*;

const OVERLAYS: [(&str, &str); 2] = [
    ("dev/kustomization.yaml", "resources: [../base]\nnamespace: dev\n"),
    ("prod/kustomization.yaml", "resources: [../base]\nnamespace: shop\n"),
];

fn tree(files: &[(&str, &str)]) -> WorkTree {
    WorkTree::new(files).without_tools()
}

#[test]
fn a_plain_manifest_is_found_by_kind_name_and_namespace() {
    let shop = WEB.replace("name: web\n", "name: web\n  namespace: shop\n");
    let other = shop.replace("namespace: shop", "namespace: other");
    let decoy = WEB.replace("Deployment", "StatefulSet");
    let stream = format!("{decoy}---\n{shop}");
    let placement = tree(&[("a.yaml", &stream), ("b.yaml", &other), ("c.txt", WEB), ("d.yaml", WEB)]).edit(&["a.yaml"]);
    assert_eq!(placement.files["a.yaml"], format!("{decoy}---\n{}", shop.replace("100m", "250m")));
    assert_eq!((placement.changes[0].describe().as_str(), placement.unverified()), ("requests.cpu 100m -> 250m", None));
    assert_eq!(
        tree(&[("b.yaml", &other)]).refusal(),
        "no tracked file produces deployment/web in namespace shop: b.yaml renders without it"
    );
}

#[test]
fn a_manifest_that_is_nested_too_deeply_is_named() {
    let deep = format!("{WEB}extra: {}{}\n", "[".repeat(201), "]".repeat(201));
    let refusal = tree(&[("web.yaml", &deep)]).refusal();
    assert!(
        refusal.ends_with("web.yaml may have it, but cannot be read: nested more than 200 levels deep"),
        "{refusal}"
    );
}

#[test]
fn identical_candidates_need_a_flag_or_an_owner() {
    let files = [("a/web.yaml", WEB), ("b/web.yaml", WEB), ("argo/b.yaml", &application("web-b", "{path: b}"))];
    let mut named = tree(&files[..2]);
    assert_eq!(named.choices(), ["a/web.yaml", "b/web.yaml"]);
    named.options.naming.file = Some("b/web.yaml".to_owned());
    named.edit(&[CONFIG_FILE, "b/web.yaml"]);
    tree(&files).argo("web-b").edit(&["b/web.yaml"]);
}

#[test]
fn the_live_owner_overrides_a_stale_declaration() {
    let mut tree =
        tree(&[("a/web.yaml", WEB), ("b/web.yaml", WEB), ("argo/web.yaml", &application("web", "{path: a}"))])
            .argo("web");
    tree.live.owners = json_documents(&application("web", "{path: b}"));
    tree.edit(&["b/web.yaml"]);
    tree.options.naming.file = Some("a/web.yaml".to_owned());
    assert!(tree.refusal().starts_with("a/web.yaml is not a source of deployment/web"));
}

#[test]
fn a_directory_that_two_clusters_deploy_needs_allow_shared() {
    let (eu, us) = (flux_kustomization("eu", "apps"), flux_kustomization("us", "apps"));
    let mut tree =
        tree(&[("apps/web.yaml", WEB), ("clusters/eu.yaml", &eu), ("clusters/us.yaml", &us)]).flux("kustomize", "eu");
    assert_eq!(tree.refusal(), "editing apps/web.yaml would also change Kustomization us (clusters/us.yaml)");
    tree.options.allow_shared = true;
    assert_eq!(tree.edit(&["apps/web.yaml"]).shared_with.len(), 1);
}

#[test]
fn an_application_set_declares_its_environments() {
    let set = "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {name: web}\nspec:\n  generators:\n  \
        - git: {directories: [{path: envs/*}]}\n  template:\n    metadata: {name: 'web-{{ .path.basename }}'}\n    \
        spec: {source: {path: '{{ .path.path }}'}}\n";
    tree(&[("envs/eu/web.yaml", WEB), ("envs/us/web.yaml", WEB), ("set.yaml", set)])
        .argo("web-us")
        .edit(&["envs/us/web.yaml"]);
}

#[test]
fn a_path_that_a_cluster_generator_deploys_everywhere_is_shared() {
    let set = "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {name: web}\nspec:\n  generators: [{clusters: {}}]\n  \
        template: {metadata: {name: 'web-{{name}}'}, spec: {source: {path: apps}}}\n";
    let mut tree = tree(&[("apps/web.yaml", WEB), ("set.yaml", set)]).argo("web-eu");
    tree.live.owners = json_documents(&application("web-eu", "{path: apps}"));
    assert_eq!(tree.refusal(), "editing apps/web.yaml would also change Application web-OTHER-CLUSTER (set.yaml)");
}

#[rstest]
#[case::missing_container("name: app", "name: api", "has no container \"app\" in web.yaml; it has log, api")]
#[case::above_limit("memory: 128Mi", "cpu: 200m", "requests.cpu 250m would exceed limits.cpu 200m")]
#[case::header("apiVersion", "# Code generated. DO NOT EDIT.\napiVersion", "web.yaml is generated")]
#[case::helm_output(
    "apiVersion",
    "# Source: shop/templates/web.yaml\napiVersion",
    "by `helm template` from chart shop"
)]
fn an_unsuitable_manifest_is_refused(#[case] from: &str, #[case] to: &str, #[case] want: &str) {
    let refusal = tree(&[("web.yaml", &WEB.replace(from, to))]).refusal();
    assert!(refusal.contains(want), "{refusal}");
}

#[test]
fn the_output_of_a_script_is_refused() {
    let files = [("out/web.yaml", WEB), ("Makefile", "all:\n\tjsonnet web.jsonnet > out/web.yaml\n")];
    assert_eq!(tree(&files).refusal(), "out/web.yaml is generated by line 2 of Makefile");
}

#[rstest]
#[case::directory("cd \"$1\"\nkustomize build src > \"$DIR/all.yaml\"\n")]
#[case::variable("TARGET=$(dirname \"$DIR\")/all.yaml\nkustomize build \"$DIR\" >\"$TARGET\"\n")]
fn output_in_a_computed_directory_is_refused(#[case] script: &str) {
    let stream = format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: shop}}\n---\n{WEB}");
    let refusal = tree(&[("prod/all.yaml", &stream), ("generate.sh", script)]).refusal();
    assert_eq!(refusal, "prod/all.yaml is generated by line 2 of generate.sh");
    // A file of the same name with a single object does not count as generated.
    tree(&[("prod/all.yaml", WEB), ("generate.sh", script)]).edit(&["prod/all.yaml"]);
}

#[rstest]
#[case::stem_and_extension("yq -P $NAME.patch.json > $NAME.patch.$EXTENSION", true)]
#[case::quoted("envsubst < \"$f\" > \"${f%.*}.patch.yaml\"", true)]
#[case::no_fixed_part("yq -P $NAME.json > $NAME.yaml", false)]
#[case::other_directory("yq . \"$f\" > /tmp/$NAME.patch.yaml", false)]
#[case::appended("yq . \"$f\" >> $NAME.patch.yaml", false)]
#[case::scaffolding("cat > $NAME.patch.yaml", false)]
fn output_with_a_computed_name_is_refused(#[case] command: &str, #[case] is_generated: bool) {
    let result = tree(&[("apps/web.patch.yaml", WEB), ("inject.sh", command)]).place();
    let want = "apps/web.patch.yaml is generated by line 1 of inject.sh";
    assert_eq!(result.err().map(|error| error.to_string()).as_deref(), is_generated.then_some(want));
}

#[rstest]
#[case::notice("# WARNING: This file is autogenerated.", true)]
#[case::description("# The password is auto-generated.", false)]
fn a_notice_after_a_license_marks_a_generated_file(#[case] comment: &str, #[case] is_generated: bool) {
    // The license is longer than the header in which any marker counts.
    let text = format!("{}\n{comment}\n---\n{WEB}", "# License\n".repeat(13));
    let refusal = tree(&[("web.yaml", &text)]).place().err().map(|error| error.to_string());
    assert_eq!(refusal.as_deref(), is_generated.then_some("web.yaml is generated"));
}

#[test]
fn a_sample_is_not_the_source_of_a_helm_release() {
    let mut tree = tree(&[("samples/web.yaml", WEB)]);
    tree.live.workload["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("web");
    assert!(tree.refusal().starts_with("no tracked file produces"));
}

#[test]
fn without_kubectl_an_overlay_is_patched_but_not_verified() {
    let mut tree = tree(&BASE).with(&OVERLAYS);
    tree.options.strict = true;
    assert_eq!(tree.refusal(), "deployment/web cannot be verified: kubectl is not installed");
    tree.options.strict = false;
    let placement = tree.edit(&["prod/kustomization.yaml", "prod/web-resources.yaml"]);
    assert_eq!(placement.unverified().as_deref(), Some("kubectl is not installed"));
    let operation = "- op: add\n  path: /spec/template/spec/containers/1/resources/requests/cpu\n  value: 250m\n";
    assert!(placement.files["prod/web-resources.yaml"].ends_with(operation), "{placement:?}");
}

#[test]
fn without_kubectl_a_json_patch_is_refused() {
    let patch = "resources: [web.yaml]\npatches:\n- target: {kind: Deployment}\n  patch: |\n    - op: remove\n      \
        path: /spec/template/spec/containers/1/resources\n";
    let refusal = tree(&[("kustomization.yaml", patch), ("web.yaml", WEB)]).refusal();
    assert_eq!(refusal, "cannot render deployment/web: kubectl is not installed");
}

#[cfg(unix)]
#[test]
fn a_hanging_renderer_times_out() {
    let mut tree = tree(&BASE).fake_kubectl("#!/bin/sh\nexec tail -f /dev/null\n");
    tree.tools.timeout = std::time::Duration::from_millis(20);
    assert_eq!(tree.place().unwrap().unverified().unwrap(), "kubectl kustomize timed out or was interrupted");
}

#[test]
fn without_the_chart_only_a_block_that_matches_the_live_container_is_edited() {
    let release = |cpu: &str| {
        helm_release(&format!(
            "  values:\n    api: {{resources: {{requests: {{cpu: {cpu}}}}}}}\n    db: {{resources: {{requests: {{cpu: 2}}}}}}\n"
        ))
    };
    let placement = tree(&[("web.yaml", &release("100m"))]).flux("helm", "web").edit(&["web.yaml"]);
    assert_eq!(placement.files["web.yaml"], release("250m"));
    assert!(placement.unverified().is_some());
    let unknown = || tree(&[("web.yaml", &release("1"))]).flux("helm", "web");
    assert!(unknown().refusal().starts_with("cannot find the values key for container \"app\""));
    assert!(unknown().values("web.yaml", "resources").refusal().starts_with("no key in resources of"));
    unknown().values("web.yaml", "spec.values.api.resources").edit(&[".kapr.yaml", "web.yaml"]);
}

#[test]
fn without_the_chart_a_block_that_other_workloads_may_read_is_not_edited() {
    let release =
        helm_release("  values:\n    workers: {resources: {requests: {cpu: 100m}}, queues: {mail: {}, pdf: {}}}\n");
    let mut tree = tree(&[("web.yaml", &release)]).flux("helm", "web");
    tree.workload_name = "web-workers-mail";
    assert!(tree.refusal().starts_with("cannot find the values key"));
    tree.workload_name = "web-workers";
    tree.edit(&["web.yaml"]);
}

#[rstest]
#[case::one_key("{cpuRequests: 100m, memoryLimits: 128Mi}", "api.cpuRequests")]
#[case::two_keys("{cpu: {request: 100m}}", "api")]
fn without_the_chart_flat_keys_are_matched_by_the_live_quantities(#[case] keys: &str, #[case] path: &str) {
    let release = |keys: &str| helm_release(&format!("  values:\n    api: {keys}\n    db: {{cpuRequests: 2}}\n"));
    let placement = tree(&[("web.yaml", &release(keys))]).flux("helm", "web").edit(&["web.yaml"]);
    assert_eq!(placement.files["web.yaml"], release(&keys.replace("100m", "250m")));
    let other = tree(&[("web.yaml", &release(&keys.replace("100m", "1m")))]).flux("helm", "web");
    assert!(other.refusal().starts_with("cannot find the values key"));
    let named = other.values("web.yaml", &format!("spec.values.{path}")).edit(&[CONFIG_FILE, "web.yaml"]);
    assert_eq!(named.files["web.yaml"], placement.files["web.yaml"]);
}

#[test]
fn an_alias_as_a_key_is_followed() {
    let release = |cpu| {
        helm_release(&format!(
            "  values:\n    name: &app web\n    *app :\n      resources: {{requests: {{cpu: {cpu}}}}}\n"
        ))
    };
    let placement = tree(&[("web.yaml", &release("100m"))]).flux("helm", "web").edit(&["web.yaml"]);
    assert_eq!(placement.files["web.yaml"], release("250m"));
}

#[test]
fn every_copy_that_no_fact_contradicts_is_advised() {
    let older = WEB.replace("image: web", "image: web:old");
    let copies = ["a.yaml", "b.yaml", "c.yaml", "d.yaml"].map(|file| (file, older.as_str()));
    let mut tree = tree(&copies).with(&[("e.yaml", WEB), ("f.yaml", &WEB.replace("app: web", "app: test"))]);
    tree.live.workload = json_documents(WEB).remove(0);
    assert_eq!(tree.choices(), ["e.yaml", "a.yaml", "b.yaml", "c.yaml", "d.yaml"]);
}

#[test]
fn allow_shared_is_advised_only_if_it_permits_an_edit() {
    assert_eq!(tree(&[("web.yaml", &format!("# Do not edit.\n{WEB}"))]).advice(), Advice::default());
}

#[test]
fn a_saved_entry_belongs_to_one_cluster() {
    let mut tree = tree(&[("test.yaml", RESOURCES), ("prod.yaml", RESOURCES)]).values("test.yaml", "resources");
    tree.live.cluster = "test-uid".to_owned();
    tree.edit(&[".kapr.yaml", "test.yaml"]);
    // Undo the edit. Without flags, the saved entry must lead to the same file.
    tree.put("test.yaml", RESOURCES);
    tree.options = PlacementOptions::default();
    tree.edit(&["test.yaml"]);
    tree.live.cluster = "prod-uid".to_owned();
    assert!(tree.refusal().starts_with("no tracked file produces"));
    let placement = tree.values("prod.yaml", "resources").edit(&[".kapr.yaml", "prod.yaml"]);
    assert_eq!(config::RepositoryConfig::read(&placement.files[CONFIG_FILE]).unwrap().charts.len(), 2);
}

#[test]
fn an_entry_without_a_cluster_still_loads() {
    let config = "charts:\n- namespace: shop\n  workload: deployment/web\n  valuesFile: values.yaml\n  valuesPaths:\n    app: resources\n";
    assert!(tree(&[("values.yaml", RESOURCES), (CONFIG_FILE, config)]).edit(&["values.yaml"]).unverified().is_some());
}

#[test]
fn a_values_path_for_an_unknown_container_is_refused() {
    let mut tree = tree(&[("values.yaml", RESOURCES)]).values("values.yaml", "resources");
    tree.options.naming.values_paths.insert("nope".to_owned(), "resources".to_owned());
    assert_eq!(tree.refusal(), "--values-path: deployment/web has no container \"nope\"; it has app");
}

#[test]
fn an_owner_that_cannot_be_rendered_reports_the_renderer_error() {
    let kustomization = "resources: [web.yaml]\npatches:\n- target: {kind: HelmRelease}\n  patch: |\n    \
        - {op: add, path: /spec/values/env, value: prod}\n";
    let tree = tree(&[("kustomization.yaml", kustomization), ("web.yaml", &helm_release(""))]).flux("helm", "web");
    assert_eq!(tree.refusal(), "cannot render deployment/web: kubectl is not installed");
}

#[test]
fn a_helm_release_may_be_its_own_owner() {
    let mut tree = tree(&[("release.yaml", &helm_release(""))]).flux("helm", "web");
    tree.live.owners = json_documents(&helm_release(""));
    let without_owner_label = tree.refusal();
    tree.live.owners[0]["metadata"]["labels"] = json!({"helm.toolkit.fluxcd.io/name": "web"});
    assert_eq!(tree.refusal(), without_owner_label);
}

#[test]
fn a_placement_without_changes_lists_its_inputs() {
    let mut tree = tree(&BASE).with(&[("other.yaml", "a: 1\n")]);
    tree.edit(&["base/web.yaml"]);
    assert_eq!(tree.place().unwrap().inputs.iter().collect::<Vec<_>>(), BASE.map(|(file, _)| file));
}

#[cfg(unix)]
#[test]
fn cyclic_links_are_tolerated() {
    tree(&[("apps/web.yaml", WEB)]).link("a", "b").link("b", "a").link("apps/root", "..").edit(&["apps/web.yaml"]);
}

#[test]
fn an_uneditable_line_is_located_but_not_quoted() {
    let manifest = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {template: {spec: {containers: [\n  \
        {name: app, args: [hunter2], resources: small},\n  {name: log}]}}}}\n";
    let refusal = tree(&[("web.yaml", manifest)]).refusal();
    assert!(refusal.starts_with("web.yaml:2:") && !refusal.contains("hunter2"), "{refusal}");
}

#[test]
fn a_release_with_several_values_files_lists_them() {
    let mut tree = tree(&[("common.yaml", "team: a\n"), ("prod.yaml", "env: prod\n"), ("test.yaml", "env: test\n")]);
    tree.live.workload["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("web");
    tree.live.release = Some(json!({"config": {"team": "a", "env": "prod"}}));
    assert_eq!(tree.choices(), ["common.yaml + prod.yaml", "common.yaml + test.yaml", "prod.yaml + common.yaml"]);
}

#[cfg(unix)]
#[test]
fn a_failed_second_render_does_not_excuse_a_side_effect() {
    // The edit changes `extra`. The third run, which checks whether that field is random, fails.
    let script = "#!/bin/sh\necho >>\"$0.runs\"\ncase $(wc -l <\"$0.runs\") in\n\
        *1) cat repo/base/web.yaml; echo 'extra: 1' ;;\n*2) cat repo/base/web.yaml; echo 'extra: 2' ;;\n*) exit 1 ;;\nesac\n";
    assert_eq!(
        tree(&BASE).fake_kubectl(script).refusal(),
        "editing base/web.yaml would also change extra of Deployment web"
    );
}

#[cfg(unix)]
#[rstest]
#[case::before_the_edit(1)]
#[case::after_the_edit(2)]
fn a_transient_renderer_failure_is_not_reported_as_a_missing_key(#[case] failing_run: usize) {
    let script = format!(
        "#!/bin/sh\necho >>\"$0.runs\"\n[ $(wc -l <\"$0.runs\") -ne {failing_run} ] && cat repo/base/web.yaml\n"
    );
    let refusal = tree(&BASE).fake_kubectl(&script).refusal();
    let expected = "the search for the resources of container \"app\" in base/kustomization.yaml is incomplete: \
        kubectl kustomize failed: exit status: 1";
    assert!(refusal.starts_with(expected), "{refusal}");
}

#[test]
fn an_environment_that_cannot_be_rendered_is_reported_with_the_reason() {
    let mut tree = tree(&BASE).with(&OVERLAYS);
    tree.options.naming.file = Some("base/web.yaml".to_owned());
    assert_eq!(
        tree.refusal(),
        "editing base/web.yaml would also change an input of dev/kustomization.yaml, which cannot be rendered: \
         kubectl is not installed"
    );
}

#[rstest]
#[case::base("resources: [web.yaml, 'https://example.invalid/a.yaml']\n")]
#[case::patch("resources: [web.yaml]\npatches: [{path: 'https://example.invalid/a.yaml'}]\n")]
#[case::generator("resources: [web.yaml]\nconfigMapGenerator: [{name: a, files: ['a=https://example.invalid/a']}]\n")]
fn offline_skips_a_kustomization_with_a_remote_file(#[case] kustomization: &str) {
    let placement = tree(&[("kustomization.yaml", kustomization), ("web.yaml", WEB)]).edit(&["web.yaml"]);
    assert!(placement.unverified().unwrap().ends_with("and --offline is set"));
}

/// A directory that an Argo CD plugin renders, and a live workload with the resources of `WEB`.
fn with_plugin(files: &[(&str, &str)]) -> WorkTree {
    let owner = application("web", "{path: app, plugin: {name: secrets}}");
    let mut tree = tree(files).with(&[("argo.yaml", &owner)]).argo("web");
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    tree
}

#[test]
fn a_manifest_behind_a_plugin_is_verified_if_it_has_the_live_resources() {
    let placement = with_plugin(&[("app/web.yaml", WEB)]).edit(&["app/web.yaml"]);
    assert_eq!(placement.files["app/web.yaml"], WEB.replace("100m", "250m"));
    assert_eq!(placement.unverified(), None);
    assert_eq!(placement.path_behind_plugin.as_deref(), Some("app"));
}

#[rstest]
#[case::other_resources("app/web.yaml", WEB.replace("100m", "50m"))]
#[case::placeholder("app/web.yaml", WEB.replace("100m", "$CPU"))]
#[case::chart("app/Chart.yaml", "name: web\n".to_owned())]
#[case::no_manifest("app/helmfile.yaml", "releases: []\n".to_owned())]
fn a_plugin_that_may_set_the_resources_is_refused(#[case] file: &str, #[case] text: String) {
    let refusal = with_plugin(&[(file, &text)]).refusal();
    assert!(refusal.starts_with("cannot render deployment/web: ") && refusal.contains("Argo CD plugin"), "{refusal}");
}

#[rstest]
#[case::default_path("{clusters: {values: {size: small}}}", "small", true)]
#[case::path_of_two_clusters("{clusters: {values: {size: small}}}", "large", true)]
#[case::path_of_one_cluster("{clusters: {values: {size: small}}}", "huge", false)]
#[case::listed_clusters("{list: {elements: [{name: a}, {name: b}, {name: c}]}}", "large", true)]
#[case::override_without_a_cluster("{list: {elements: [{name: a}, {name: c}]}}", "large", false)]
fn a_merge_generator_declares_shared_paths(#[case] base: &str, #[case] path: &str, #[case] is_shared: bool) {
    let overrides = "[{name: a, values.size: large}, {name: b, values.size: large}, {name: c, values.size: huge}]";
    let set = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: web}}\nspec:\n  generators:\n  \
         - merge: {{mergeKeys: [name], generators: [{base}, {{list: {{elements: {overrides}}}}}]}}\n  template:\n    \
         metadata: {{name: 'web-{{{{name}}}}'}}\n    spec: {{source: {{path: '{{{{values.size}}}}'}}}}\n"
    );
    let mut tree = tree(&[("set.yaml", &set), (&format!("{path}/web.yaml"), WEB)]).argo("web-a");
    tree.live.owners = json_documents(&application("web-a", &format!("{{path: {path}}}")));
    match tree.place() {
        Ok(placement) => assert!(!is_shared && placement.files.len() == 1, "{placement:?}"),
        Err(error) => assert!(is_shared && matches!(error, PlacementError::Shared { .. }), "{error}"),
    }
}

#[rstest]
#[case::own_key("hooks", true)]
#[case::with_a_suffix("hooksServer", true)]
#[case::of_another_workload("externalHooks", false)]
fn an_unrendered_block_must_be_named_after_its_workload(#[case] key: &str, #[case] is_own: bool) {
    let values = format!("{key}: {{resources: {{requests: {{cpu: 250m}}}}}}\n");
    let mut tree = tree(&[("values.yaml", &values)]);
    tree.workload_name = "web-hooks";
    tree.live.workload = json_documents(WEB).remove(0);
    tree.live.workload["metadata"]["labels"] = json!({"app.kubernetes.io/instance": "web"});
    tree.options.naming.values_file = Some("values.yaml".to_owned());
    assert_eq!(tree.place().is_ok(), is_own, "{:?}", tree.place());
}
