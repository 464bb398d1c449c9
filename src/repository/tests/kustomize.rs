//! Placement in kustomizations, verified with the real `kubectl kustomize`.

use rstest::rstest;

use super::*;

const DEV: (&str, &str) = ("dev/kustomization.yaml", "resources: [../base]\nnamespace: dev\n");
const NEW_PATCH_FILES: &[&str] = &["prod/kustomization.yaml", "prod/web-resources.yaml"];
const PATCH: &str = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n\
    spec: {template: {spec: {containers: [{name: app, resources: {requests: {cpu: 200m}}}]}}}\n";
const JSON_PATCH: &str =
    "- {op: replace, path: /spec/template/spec/containers/1/resources/requests/cpu, value: 200m}\n";

fn render_prod(tree: &WorkTree) -> Vec<Value> {
    tree.render("kubectl kustomize prod")
}

/// A base with the overlays `dev` and `prod`. `fields` is appended to the kustomization of `prod`.
fn overlay(fields: &str) -> WorkTree {
    let kustomization = format!("resources: [../base]\nnamespace: shop\n{fields}");
    WorkTree::new(&BASE).with(&[DEV, ("prod/kustomization.yaml", &kustomization)])
}

/// A `patches` field with this patch inline.
fn inline(patch: &str) -> String {
    format!("patches:\n- target: {{kind: Deployment}}\n  patch: |-\n    {}\n", patch.trim_end().replace('\n', "\n    "))
}

#[rstest]
#[case::shared_base(String::new(), NEW_PATCH_FILES)]
#[case::patch_file("patches:\n- path: size.yaml\n".to_owned(), &["prod/size.yaml"])]
#[case::legacy_field("patchesStrategicMerge:\n- size.yaml\n".to_owned(), &["prod/size.yaml"])]
#[case::inline_patch(inline(PATCH), &["prod/kustomization.yaml"])]
#[case::image_patch(inline(&PATCH.replace("resources: {requests: {cpu: 200m}}", "image: v2")), NEW_PATCH_FILES)]
#[case::inline_json_patch(inline(JSON_PATCH), &["prod/kustomization.yaml"])]
#[case::json_patch_file("patches:\n- {path: ops.yaml, target: {name: web}}\n".to_owned(), &["prod/ops.yaml"])]
#[ignore = "needs kubectl"]
fn the_winning_layer_of_this_overlay_is_edited(#[case] fields: String, #[case] files: &[&str]) {
    let patches =
        [("size.yaml", PATCH), ("ops.yaml", JSON_PATCH)].into_iter().filter(|(file, _)| fields.contains(file));
    let mut tree = overlay(&fields);
    patches.for_each(|(file, text)| tree.put(&format!("prod/{file}"), text));
    tree.assert_edit(files, render_prod, &["kubectl kustomize dev"]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_base_with_one_overlay_is_edited_in_place() {
    let mut tree = WorkTree::new(&BASE).with(&[("prod/kustomization.yaml", "resources: [../base]\nnamePrefix: eu-\n")]);
    tree.workload_name = "eu-web";
    tree.assert_edit(&["base/web.yaml"], render_prod, &[]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_new_patch_targets_one_of_two_copies_of_a_base() {
    let mut tree = WorkTree::new(&BASE).with(&[
        ("us/kustomization.yaml", "resources: [../base]\nnamePrefix: us-\n"),
        ("eu/kustomization.yaml", "resources: [../base]\nnamePrefix: eu-\n"),
        ("prod/kustomization.yaml", "resources: [../us, ../eu]\nnamePrefix: shop-\n"),
    ]);
    tree.workload_name = "shop-eu-web";
    tree.assert_edit(&["prod/eu-web-resources.yaml", "prod/kustomization.yaml"], render_prod, &[]);
}

#[test]
#[ignore = "needs kubectl"]
fn the_owner_selects_an_overlay_that_another_includes() {
    let owner = flux_kustomization("apps", "./prod");
    let files = [
        ("clusters/prod.yaml", owner.as_str()),
        ("drill/kustomization.yaml", "resources: [../prod]\nnamePrefix: x-\n"),
    ];
    let mut tree = overlay("").with(&files).flux("kustomize", "apps");
    tree.assert_edit(NEW_PATCH_FILES, render_prod, &["kubectl kustomize dev"]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_named_base_is_refused_while_another_overlay_reads_it() {
    let mut tree = overlay("");
    tree.options.naming.file = Some("base/web.yaml".to_owned());
    assert_eq!(tree.refusal(), "editing base/web.yaml would also change dev/kustomization.yaml");
}

#[test]
#[ignore = "needs kubectl"]
fn a_value_that_a_replacement_overwrites_is_refused() {
    let replacement = "configMapGenerator:\n- {name: size, literals: [cpu=120m]}\nreplacements:\n\
        - source: {kind: ConfigMap, name: size, fieldPath: data.cpu}\n  targets:\n  - select: {kind: Deployment}\n    \
        fieldPaths: ['spec.template.spec.containers.[name=app].resources.requests.cpu']\n";
    assert_eq!(
        overlay(replacement).refusal(),
        "no key in prod/kustomization.yaml sets the resources of container \"app\""
    );
}

#[test]
#[ignore = "needs kubectl"]
fn a_patch_in_the_flux_kustomization_wins() {
    let owner = flux_kustomization("apps", "./prod") + "  " + inline(PATCH).replace('\n', "\n  ").trim_end() + "\n";
    let placement =
        overlay("").with(&[("clusters/prod.yaml", &owner)]).flux("kustomize", "apps").edit(&["clusters/prod.yaml"]);
    assert_eq!(
        (placement.files["clusters/prod.yaml"].clone(), placement.unverified()),
        (owner.replace("200m", "250m"), None)
    );
}

#[rstest]
#[case::labels("labels: [{pairs: {env: prod}, includeTemplates: true}]\n")]
#[case::image("images: [{name: web, newTag: v2}]\n")]
#[ignore = "needs kubectl"]
fn a_base_that_was_applied_directly_is_not_mistaken_for_its_overlay(#[case] fields: &str) {
    let kustomization = format!("resources: [../base]\n{fields}");
    let mut tree = WorkTree::new(&BASE).with(&[("prod/kustomization.yaml", &kustomization)]);
    tree.live.workload = tree.render("kubectl kustomize base").remove(0);
    assert_eq!(tree.choices(), ["prod", "base"]);
    tree.options.naming.file = Some("base".to_owned());
    assert!(tree.refusal().ends_with("would also change prod/kustomization.yaml"));
    (tree.live.workload, tree.options.naming.file) = (render_prod(&tree).remove(0), None);
    tree.assert_edit(&["base/web.yaml"], render_prod, &[]);
}

#[cfg(unix)]
#[rstest]
#[case::declared_file("test/kustomization.yaml", "../prod/kustomization.yaml", true)]
#[case::undeclared_file("test/kustomization.yaml", "../prod/kustomization.yaml", false)]
#[case::directory("test", "prod", true)]
#[ignore = "needs kubectl"]
fn a_linked_kustomization_is_another_environment(#[case] link: &str, #[case] target: &str, #[case] is_declared: bool) {
    let mut tree = WorkTree::new(&BASE).link(link, target).argo("web-prod").with(&[
        ("prod/kustomization.yaml", "resources: [../base]\n"),
        ("argo/prod.yaml", &application("web-prod", "{path: prod}")),
    ]);
    if is_declared {
        tree.put("argo/test.yaml", &application("web-test", "{path: test}"));
    }
    assert_eq!(tree.place().unwrap().files.keys().collect::<Vec<_>>(), ["argo/prod.yaml"]);
    tree.options.naming.file = Some("base/web.yaml".to_owned());
    let refusal = tree.refusal();
    assert!(refusal.starts_with("editing base/web.yaml would also change") && refusal.contains("test"), "{refusal}");
    tree.options.allow_shared = true;
    tree.assert_edit(
        &["base/web.yaml"],
        |tree| tree.render("kubectl kustomize test --load-restrictor=LoadRestrictionsNone"),
        &[],
    );
}

#[test]
#[ignore = "needs kubectl"]
fn a_kustomize_error_is_not_quoted() {
    let kustomization = "resources: [web.yaml]\nsecretGenerator:\n- {name: db, literals: ['password:hunter2']}\n";
    let tree = WorkTree::new(&[("kustomization.yaml", kustomization), ("web.yaml", WEB)]);
    let reason = tree.place().unwrap().unverified().unwrap();
    assert!(reason.contains("Secret generator") && !reason.contains("hunter2"), "{reason}");
}

#[rstest]
#[case::omitted_from_the_approximation(inline(JSON_PATCH))]
#[case::approximated("labels: [{pairs: {env: prod, tier: web}, includeTemplates: true}]\n".to_owned())]
#[ignore = "needs kubectl"]
fn an_overlay_that_fails_to_render_is_not_ruled_out(#[case] fields: String) {
    let test_overlay =
        "resources: [../base]\nnamespace: shop\nlabels: [{pairs: {tier: web}, includeTemplates: true}]\n";
    let mut tree = WorkTree::new(&BASE).with(&[("test/kustomization.yaml", test_overlay)]);
    let kustomization = format!("resources: [../base]\n{fields}");
    tree.put("prod/kustomization.yaml", &kustomization);
    tree.live.workload = render_prod(&tree).remove(0);
    // The generator's file is missing, so the render fails.
    tree.put("prod/kustomization.yaml", &format!("{kustomization}secretGenerator: [{{name: db, envs: [.env]}}]\n"));
    assert!(tree.choices().contains(&"prod".to_owned()));
    tree.put(CONFIG_FILE, "overlays: [{namespace: shop, path: test}]\n");
    assert_eq!(tree.place().unwrap().unverified(), None);
}

#[test]
#[ignore = "needs kubectl"]
fn an_overlay_behind_a_plugin_gets_its_own_patch() {
    let owner = application("web", "{path: prod, plugin: {name: secrets}}");
    let mut tree = overlay("").with(&[("argo.yaml", &owner)]).argo("web");
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    assert_eq!(tree.edit(NEW_PATCH_FILES).unverified(), None);
    let rendered = render_prod(&tree);
    assert_eq!(rendered[0]["spec"]["template"]["spec"]["containers"][1]["resources"]["requests"]["cpu"], "250m");
}

#[test]
#[ignore = "needs kubectl"]
fn a_base_that_may_have_been_applied_directly_is_advised() {
    let overlay = "resources: [../base]\nimages: [{name: web, newTag: v2}]\n";
    let mut tree = WorkTree::new(&BASE).with(&[("eu/kustomization.yaml", overlay), ("us/kustomization.yaml", overlay)]);
    tree.live.workload = json_documents(WEB).remove(0);
    tree.options.naming.file = tree.choices().pop();
    assert_eq!((tree.options.naming.file.as_deref(), tree.options.allow_shared), (Some("base"), false));
    assert_eq!(Vec::from_iter(tree.advice().shared_with.unwrap()), ["eu/kustomization.yaml", "us/kustomization.yaml"]);
}

/// `prod` has two copies of a base, each with a new name for the Deployment and for its container.
#[rstest]
#[case::only_the_renaming_patch("", "web/kustomization.yaml")]
#[case::a_patch_under_the_old_names("- path: size.yaml\n", "web/size.yaml")]
#[ignore = "needs kubectl"]
fn a_renamed_workload_is_edited_beside_its_new_name(#[case] first_patch: &str, #[case] file: &str) {
    let mut tree = WorkTree::new(&BASE).with(&[("prod/kustomization.yaml", "resources: [../web, ../api]\n")]);
    for (file, text) in [("base/web.yaml", WEB), ("web/size.yaml", PATCH), ("api/size.yaml", PATCH)] {
        tree.put(file, &text.replace("name: web", "name: template").replace("name: app", "name: main"));
    }
    for name in ["web", "api"] {
        // A strategic merge moves its container to the front.
        let position = usize::from(first_patch.is_empty());
        let renaming = inline(&format!(
            "- {{op: replace, path: /metadata/name, value: {name}}}\n\
             - {{op: replace, path: /spec/template/spec/containers/{position}/name, value: app}}"
        ));
        let patches = renaming.replace("patches:\n", &format!("patches:\n{first_patch}"));
        tree.put(&format!("{name}/kustomization.yaml"), &format!("resources: [../base]\n{patches}"));
    }

    tree.assert_edit(&[file], render_prod, &[]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_stage_on_which_another_builds_is_an_environment_of_its_own() {
    let overlays = [
        ("prod/kustomization.yaml", "resources: [../base]\n"),
        ("staging/kustomization.yaml", "resources: [../prod]\n"),
    ];
    let mut tree = WorkTree::new(&BASE).with(&overlays).argo("web");
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    assert_eq!(tree.choices(), ["staging", "prod"]);

    tree.options.naming.file = Some("prod".to_owned());
    assert!(matches!(tree.place(), Err(PlacementError::Shared { .. })));
    tree.options.naming.file = Some("staging".to_owned());
    tree.edit(&[CONFIG_FILE, "staging/kustomization.yaml", "staging/web-resources.yaml"]);
}

#[test]
#[ignore = "needs kubectl"]
fn a_base_is_left_alone_although_the_other_overlay_hides_it() {
    let hiding = format!("resources: [../base]\nnamespace: live\n{}", inline(JSON_PATCH));
    let mut tree = WorkTree::new(&BASE).with(&[
        ("live/kustomization.yaml", &hiding),
        ("test/kustomization.yaml", "resources: [../base]\nnamespace: shop\n"),
    ]);
    assert_eq!(tree.edit(&["test/kustomization.yaml", "test/web-resources.yaml"]).unverified(), None);
}

#[cfg(unix)]
#[rstest]
#[case::this_environment("[ -f repo/prod/web-resources.yaml ] && exit 1", true)]
#[case::other_environment("[ -d repo/dev ] && exit 1", false)]
fn only_a_failed_render_of_its_own_source_stops_a_workload(#[case] failure: &str, #[case] is_stopped: bool) {
    let overlay = |namespace| format!("resources: [../base]\nnamespace: {namespace}\n");
    let script = format!(
        "#!/bin/sh\n{failure}\n[ -f repo/prod/web-resources.yaml ] && exec sed s/100m/250m/ repo/base/web.yaml\ncat repo/base/web.yaml\n"
    );
    let owner = application("web", "{path: prod}");
    let files = [
        ("prod/kustomization.yaml", &*overlay("shop")),
        ("dev/kustomization.yaml", &*(overlay("dev") + "patches: [{path: own.yaml}]\n")),
        ("dev/own.yaml", WEB),
        ("argo.yaml", &owner),
    ];
    match WorkTree::new(&BASE).with(&files).argo("web").fake_kubectl(&script).place() {
        Ok(placement) => assert!(!is_stopped && placement.files.contains_key("prod/web-resources.yaml")),
        Err(error) => assert!(is_stopped && matches!(error, PlacementError::IncompleteSearch { .. }), "{error}"),
    }
}
