//! Which of many small values files a release was installed with.

use rstest::rstest;

use super::*;

const EMPTY: &str = "# No values yet.\n";
const OTHER: &str = "resources: {requests: {cpu: 2}}\n";

/// The source of release `web`, or why it has none.
fn source(installed: &str, files: &[(&str, &str)]) -> String {
    let mut tree = WorkTree::new(files).without_tools();
    tree.live.workload["metadata"] = json!({"annotations": {"meta.helm.sh/release-name": "web"}});
    tree.live.release = Some(json!({"config": json_documents(installed).pop()}));

    let selected = tree.identify();
    selected.map_or_else(|error| error.to_string(), |selected| format!("source: {}", selected.pipeline.label()))
}

#[rstest]
#[case::lookalikes(RESOURCES, [("v/staging.yaml", RESOURCES), ("v/web.yaml", RESOURCES)], "several sources")]
#[case::empty(EMPTY, [("dex/values.yaml", EMPTY), ("web/values.yaml", EMPTY)], "source: web/values.yaml")]
#[case::empty_and_unnamed(EMPTY, [("web-db/values.yaml", EMPTY), ("web/todo.yaml", EMPTY)], "web has no values")]
#[case::set_flag("zone: a", [("web.yaml", EMPTY), ("dex.yaml", OTHER)], "come from --set")]
fn only_an_empty_file_is_found_by_its_name(
    #[case] installed: &str,
    #[case] files: [(&str, &str); 2],
    #[case] want: &str,
) {
    let found = source(installed, &files);
    assert!(found.contains(want), "{found}");
}

#[rstest]
#[case("shop/charts/cache/templates/web.yaml", Some("cache"))]
#[case("shop/templates/web.yaml", None)]
fn the_release_tells_whose_values_a_workload_sees(#[case] template: &str, #[case] want: Option<&str>) {
    let service = "# Source: shop/charts/mesh/templates/web.yaml\n{kind: Service, metadata: {name: web}}";
    let release = json!({"installed": {"manifest": format!("---\n{service}\n---\n# Source: {template}\n{WEB}")}});
    let live = LiveSource { workload: json_documents(WEB).remove(0), release: Some(release), ..LiveSource::default() };
    assert_eq!(live.subchart(), want);
}
