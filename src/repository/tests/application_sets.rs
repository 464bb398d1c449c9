//! Which Applications an `ApplicationSet` has, and so who reads a file.

use rstest::rstest;

use super::*;

/// The live Application `web-east` deploys `shared`.
fn with_set(generators: &str, path: &str) -> WorkTree {
    let set = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: web}}\nspec:\n  goTemplate: true\n  \
         generators: {generators}\n  template:\n    metadata: {{name: 'web-{{{{.name}}}}'}}\n    \
         spec: {{source: {{path: '{path}'}}}}\n"
    );
    let mut tree = WorkTree::new(&[("set.yaml", &set), ("shared/web.yaml", WEB)]).without_tools().argo("web-east");
    tree.live.owners = json_documents(&application("web-east", "{path: shared}"));
    tree.lowering()
}

#[track_caller]
fn assert_shared(tree: &WorkTree, is_shared: bool) {
    match tree.place() {
        Ok(placement) => assert!(!is_shared && placement.unverified().is_none(), "{placement:?}"),
        Err(error) => assert!(is_shared && matches!(error, PlacementError::Shared { .. }), "{error}"),
    }
}

#[rstest]
#[case::the_first_child_wins("{name: west, stage: shared}", "", true)]
#[case::the_second_has_defaults("{name: west}", "", false)]
#[case::a_child_has_a_selector("{name: west, stage: shared}", ", selector: {matchLabels: {name: east}}", false)]
fn a_matrix_combines_its_children(#[case] element: &str, #[case] selector: &str, #[case] is_shared: bool) {
    let clusters = format!("{{list: {{elements: [{{name: east, stage: shared}}, {element}]}}{selector}}}");
    let matrix = format!("[{{matrix: {{generators: [{clusters}, {{list: {{elements: [{{stage: other}}]}}}}]}}}}]");
    assert_shared(&with_set(&matrix, "{{.stage}}"), is_shared);
}

#[rstest]
#[case::nothing_else("{list: {elements: []}}", false)]
#[case::pull_requests("{pullRequest: {gitea: {}}}", true)]
#[case::in_a_matrix("{matrix: {generators: [{list: {elements: [{a: b}]}}, {plugin: {}}]}}", true)]
#[case::elements_as_text("{list: {elementsYaml: '[{name: west}]'}}", true)]
#[case::no_elements_as_text("{list: {elementsYaml: '[]'}}", false)]
#[case::computed_elements("{list: {elementsYaml: '{{ .all | toJson }}'}}", true)]
#[case::an_application_that_needs_a_function("{list: {elements: [{name: '{{ lower .x }}'}]}}", true)]
fn an_unknown_generator_is_never_empty(#[case] generator: &str, #[case] is_shared: bool) {
    assert_shared(&with_set(&format!("[{{list: {{elements: [{{name: east}}]}}}}, {generator}]"), "shared"), is_shared);
}
