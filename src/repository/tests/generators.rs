//! The template and the selector of an `ApplicationSet`'s generator.

use rstest::rstest;

use super::helm::{BLOCK, chart};
use super::*;

const READS_PROD: &str = "{spec: {project: '', source: {repoURL: '', helm: {valueFiles: [values-prod.yaml]}}}}";

/// `web-prod` owns the workload. `generator` adds further Applications, and `file` is the values file of each.
fn set(file: &str, generator: &str) -> WorkTree {
    let set = format!(
        "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {{name: web}}\nspec:\n  generators:\n  \
         - list: {{elements: [{{env: prod}}]}}\n  - {generator}\n  template:\n    metadata: {{name: 'web-{{{{env}}}}'}}\n    \
         spec:\n      destination: {{name: '{{{{env}}}}', namespace: shop}}\n      \
         source: {{path: chart, helm: {{releaseName: web, valueFiles: ['{file}']}}}}\n"
    );
    chart(BLOCK, "").argo("web-prod").with(&[("argo/set.yaml", &set), ("chart/values-prod.yaml", RESOURCES)])
}

#[rstest]
#[case::own_file("values-{{env}}.yaml", "list: {elements: [{env: standby}]}", false)]
#[case::template("values-{{env}}.yaml", "list: {elements: [{env: standby}], template: TEMPLATE}", true)]
#[case::deselected("values-prod.yaml", "{list: {elements: [{env: old}]}, selector: {matchLabels: {env: new}}}", false)]
#[case::selected("values-prod.yaml", "{list: {elements: [{env: new}]}, selector: {matchLabels: {env: new}}}", true)]
#[ignore = "needs helm"]
fn a_file_is_shared_with_what_the_set_really_generates(
    #[case] file: &str,
    #[case] generator: &str,
    #[case] is_shared: bool,
) {
    let result = set(file, &generator.replace("TEMPLATE", READS_PROD)).place();
    match result {
        Ok(placement) => assert!(!is_shared && placement.unverified().is_none(), "{placement:?}"),
        Err(error) => assert!(is_shared && matches!(error, PlacementError::Shared { .. }), "{error}"),
    }
}
