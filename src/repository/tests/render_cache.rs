//! The cache key of Helm renders. These tests need no helm: a failed render is cached too, and counts in
//! `Renderer::runs`.

use rstest::rstest;

use super::*;
use crate::repository::render::build::{
    Build, ChartSource, ChartValuesFile, HelmBuild, HelmfileEnvironment, HelmfileRelease,
};

const FILES: [(&str, &str); 8] = [
    ("chart/Chart.yaml", "name: web\ndependencies: [{name: common, repository: 'file://../common'}]\n"),
    ("chart/values.yaml", RESOURCES),
    ("chart/values-prod.yaml", RESOURCES),
    ("chart/values-dev.yaml", RESOURCES),
    ("chart/templates/web.yaml", WEB),
    ("common/Chart.yaml", "name: common\n"),
    ("common/values.yaml", RESOURCES),
    ("env/eu.yaml", RESOURCES),
];

/// The arguments of `Renderer::render`.
struct RenderInput {
    helm: HelmBuild,
    installed_release: Value,
    edits: Edits,
}

impl RenderInput {
    fn edit(&mut self, file: &str) {
        self.edits.entry(file.to_owned()).or_default().push_str("replicas: 2\n");
    }
}

/// Whether a render is repeated after `change`, instead of being served from the cache.
fn renders_again_after(change: impl FnOnce(&mut RenderInput)) -> bool {
    let tree = WorkTree::new(&FILES).without_tools();
    let files = Files::read(tree.directory.path(), tree.names.clone());
    let renderer = Renderer::new(tree.tools.clone()).unwrap();
    let render = |input: &RenderInput| {
        let snapshot = Snapshot { files: &files, edits: &input.edits };
        renderer.render(snapshot, &Build::Helm(input.helm.clone()), Some(&input.installed_release));
    };
    // Every field is listed, so that a new one is a compile error here and gets a case below.
    let helm = HelmBuild {
        unknown_chart: None,
        chart: ChartSource::Local("chart".to_owned()),
        release_name: "web".to_owned(),
        namespace: "shop".to_owned(),
        uses_release_values: true,
        files: vec!["chart/values-prod.yaml".to_owned(), "env/eu.yaml".to_owned()],
        chart_files: Vec::new(),
        values: json!({"replicas": 1}),
        parameters: [("tag".to_owned(), json!("v1"))].into(),
        capabilities: Capabilities::default(),
        skips_schema: false,
        unread_parameters: Vec::new(),
        helmfile: None,
    };
    let installed_release = json!({"config": {"replicas": 1}, "chart": {"values": {"replicas": 1}}});
    let mut input = RenderInput { helm, installed_release, edits: Edits::new() };
    // Start with one edit, so that a case can check that its content is in the key, not only its file name.
    input.edit("env/eu.yaml");
    render(&input);
    assert_eq!(renderer.runs(), 1);
    change(&mut input);
    render(&input);
    renderer.runs() == 2
}

#[test]
fn every_field_of_the_build_is_in_the_key() {
    assert!(renders_again_after(|input| input.helm.chart = ChartSource::Local("common".to_owned())));
    assert!(renders_again_after(|input| input.helm.release_name.push('2')));
    assert!(renders_again_after(|input| input.helm.namespace.push('2')));
    assert!(renders_again_after(|input| input.helm.uses_release_values = false));
    assert!(renders_again_after(|input| input.helm.files.reverse()));
    assert!(renders_again_after(|input| input.helm.files[0] = "chart/values-dev.yaml".to_owned()));
    assert!(renders_again_after(|input| input
        .helm
        .chart_files
        .push(ChartValuesFile { path: "a".into(), position: 0 })));
    assert!(renders_again_after(|input| input.helm.values["replicas"] = json!(2)));
    assert!(renders_again_after(|input| input.helm.parameters.extend([("tag".to_owned(), json!("v2"))])));
    assert!(renders_again_after(|input| input.helm.capabilities.kube_version = Some("1.30.0".into())));
    assert!(renders_again_after(|input| input.helm.skips_schema = true));
    let environment = HelmfileEnvironment { root: "helmfile.yaml".into(), name: "prod".into(), variable: None };
    let release =
        HelmfileRelease { environment, index: 0, inputs: BTreeSet::new(), unknown_reason: None, knows_resources: true };
    assert!(renders_again_after(|input| input.helm.helmfile = Some(release)));
}

#[test]
fn the_installed_release_is_in_the_key() {
    assert!(renders_again_after(|input| input.installed_release["config"]["replicas"] = json!(2)));
    assert!(renders_again_after(|input| input.installed_release["chart"]["values"]["replicas"] = json!(2)));
}

#[rstest]
#[case::default_values("chart/values.yaml")]
#[case::template("chart/templates/web.yaml")]
#[case::local_dependency("common/values.yaml")]
#[case::values_file("chart/values-prod.yaml")]
#[case::second_edit_of_a_values_file("env/eu.yaml")]
fn an_edit_of_an_input_file_is_in_the_key(#[case] file: &str) {
    assert!(renders_again_after(|input| input.edit(file)));
}

#[test]
fn a_render_with_the_same_inputs_is_cached() {
    assert!(!renders_again_after(|_| {}));
    assert!(!renders_again_after(|input| input.edit("chart/values-dev.yaml")));
}
