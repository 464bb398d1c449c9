//! `export` of several recommendations, which needs no cluster.

use super::process::TestDir;

fn recommendation(namespace: &str, memory: &str) -> String {
    format!(
        "---\napiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nmetadata: {{namespace: {namespace}}}\n\
         spec: {{workload: {{kind: Deployment, name: web}}, containers: [{{name: app, limits: {{memory: {memory}}}}}]}}\n"
    )
}

fn manifest(namespace: &str, containers: &str) -> String {
    format!(
        "---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web, namespace: {namespace}}}\n\
         spec: {{template: {{spec: {{containers: {containers}}}}}}}\n"
    )
}

#[test]
fn a_patch_names_the_namespace_if_names_collide() {
    let workdir = TestDir::new();
    workdir.put("one.yaml", recommendation("prod", "4Gi"));
    workdir.put("two.yaml", recommendation("prod", "4Gi") + &recommendation("staging", "1Gi"));
    workdir.put("all.yaml", manifest("staging", "[{name: app}]") + &manifest("prod", "[{name: log}, {name: app}]"));
    workdir.put("base.yaml", manifest("", "[{name: app}]"));
    let export = |args: &[&str]| workdir.run(&[&["export", "-f"], args].concat());
    assert!(!export(&["one.yaml"]).stdout.contains("namespace:"));
    let both = export(&["two.yaml"]).stdout;
    let lines =
        both.lines().map(str::trim).filter(|line| line.starts_with("memory:") || line.starts_with("namespace:"));
    assert_eq!(lines.collect::<Vec<_>>(), ["memory: 4Gi", "namespace: prod", "memory: 1Gi", "namespace: staging"]);
    let one = export(&["one.yaml", "--manifest=all.yaml"]).stdout;
    assert!(one.contains("namespace: prod") && one.contains("- name: log"), "{one}");
    export(&["two.yaml", "--manifest=base.yaml"]).assert_error(2, &["with the namespace prod"]);
}

#[test]
fn without_the_live_workload_ssa_prints_a_patch_command() {
    let workdir = TestDir::new();
    workdir.put("one.yaml", recommendation("prod", "4Gi"));
    workdir.put("web.yaml", manifest("prod", "[{name: app}]"));
    for flags in [&[][..], &["--manifest=web.yaml"]] {
        let output = workdir.run(&[&["export", "-f", "one.yaml", "--format=ssa"], flags].concat()).stdout;
        assert!(output.contains("# kubectl patch deployment/web -n prod --field-manager=kapr-export-"), "{output}");
        assert!(!output.contains("# kubectl apply"), "{output}");
    }
}

#[test]
fn a_values_path_for_an_unknown_container_is_a_usage_error() {
    let args =
        ["export", "deploy/web", "--set=log=limits.memory=32Mi", "--format=helm-values", "--values-path=logs=a.b"];
    TestDir::new().run(&args).assert_error(2, &["no recommendation has a container \"logs\""]);
}

#[test]
fn a_patch_without_the_template_says_that_it_knows_no_sidecars() {
    let workdir = TestDir::new();
    let line = "export deploy/web --format=strategic --set=app=requests.cpu=1 --set=proxy=requests.cpu=1";
    let output = workdir.run(&line.split(' ').collect::<Vec<_>>());
    assert!(output.stderr.contains("native sidecars are patched as regular containers"), "{output:?}");
}
