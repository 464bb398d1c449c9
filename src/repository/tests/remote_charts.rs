//! Charts that the real helm downloads from a chart repository on loopback.

use rstest::rstest;
use wiremock::matchers::path;
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::helm::{BLOCK, template};
use super::*;
use crate::manifest::path::segments;
use crate::repository::render::archive::tests::pack;

const ARCHIVE: &str = "/web-1.0.0.tgz";

const SERVER_BLOCK: &str = "{{ toJson .Values.server.resources }}";

async fn answer(server: &MockServer, at: &str, response: ResponseTemplate) {
    Mock::given(path(at)).respond_with(response).mount(server).await;
}

async fn serve(archive: ResponseTemplate) -> MockServer {
    let server = MockServer::start().await;
    let entry = json!({"apiVersion": "v2", "name": "web", "version": "1.0.0", "urls": [server.uri() + ARCHIVE]});
    let index = json!({"apiVersion": "v1", "entries": {"web": [entry]}});
    answer(&server, "/index.yaml", ResponseTemplate::new(200).set_body_json(index)).await;
    answer(&server, ARCHIVE, archive).await;
    server
}

/// The chart `web` with these further files.
fn archive(files: &[(&str, &str)]) -> ResponseTemplate {
    let metadata = ("web/Chart.yaml", "apiVersion: v2\nname: web\nversion: 1.0.0\n");
    let files = files.iter().chain([&metadata]).map(|(path, text)| (*path, text.as_bytes()));
    ResponseTemplate::new(200).set_body_bytes(pack(&files.collect::<Vec<_>>()))
}

/// An Application that installs the chart with these values files. `prod.yaml` sets no resources.
fn installation(server: &MockServer, values_files: &str) -> WorkTree {
    let sources = format!(
        "[{{repoURL: '{}', chart: web, targetRevision: 1.0.0, helm: {{valueFiles: [{values_files}]}}}}, \
         {{repoURL: x/shop, ref: own}}]",
        server.uri()
    );
    let owner = application("web", &sources).replace("source:", "sources:");
    let mut tree = WorkTree::new(&[("argo.yaml", &owner), ("prod.yaml", "zone: a\n")]).argo("web");
    tree.tools.is_offline = false;
    tree
}

async fn requests(server: &MockServer, at: &str) -> usize {
    server.received_requests().await.unwrap().iter().filter(|request| request.url.path() == at).count()
}

#[rstest]
#[case::default("web", "server: {resources: {}}", "server")]
#[case::only_in_a_template("web", "server: {port: 80}", "server")]
#[case::subchart("web/charts/api", "server: {port: 80}", "api.server")]
#[tokio::test]
#[ignore = "needs helm"]
async fn the_key_is_found_in_a_downloaded_chart(#[case] chart: &str, #[case] defaults: &str, #[case] want: &str) {
    let server = serve(archive(&[
        ("web/charts/api/Chart.yaml", "apiVersion: v2\nname: api\nversion: 1.0.0\n"),
        (&format!("{chart}/values.yaml"), defaults),
        (&format!("{chart}/templates/web.yaml"), &template(SERVER_BLOCK)),
    ]))
    .await;

    let placement = installation(&server, "$own/prod.yaml").edit(&["prod.yaml"]);
    let values = json_documents(&placement.files["prod.yaml"]).remove(0);
    assert_eq!(*json::get(&values, &segments(want)), json!({"resources": {"requests": {"cpu": "250m"}}}));
    assert_eq!(placement.unverified(), None);
    assert_eq!(requests(&server, ARCHIVE).await, 1, "two renderers share the download");
}

#[tokio::test]
#[ignore = "needs helm"]
async fn a_values_file_of_the_chart_applies() {
    let server = serve(archive(&[
        ("web/large.yaml", "server: {resources: {requests: {cpu: 2}}}"),
        ("web/templates/web.yaml", &template(SERVER_BLOCK)),
    ]))
    .await;

    let placement = installation(&server, "large.yaml, $own/prod.yaml").edit(&["prod.yaml"]);
    assert_eq!(placement.changes[0].describe(), "requests.cpu 2 -> 250m");
}

#[rstest]
#[case(401, "401 Unauthorized; log in")]
#[case(403, "403 Forbidden; check its address")]
#[case(404, "404 Not Found; check its repository")]
#[case(429, "429 Too Many Requests; retry later")]
#[tokio::test]
#[ignore = "needs helm"]
async fn a_failed_download_names_its_cause(#[case] status: u16, #[case] want: &str) {
    let server = serve(ResponseTemplate::new(status)).await;
    let refusal = installation(&server, "$own/prod.yaml").refusal();
    assert!(refusal.contains(&format!("helm could not download chart web: {want}")), "{refusal}");
}

#[tokio::test]
#[ignore = "needs helm"]
async fn a_chart_sees_the_api_versions_of_the_cluster() {
    let guard = r#"{{ if not (.Capabilities.APIVersions.Has "a.io/v1/Monitor") }}{{ fail "no monitors" }}{{ end }}"#;
    let server =
        serve(archive(&[("web/templates/guard.yaml", guard), ("web/templates/web.yaml", &template(BLOCK))])).await;
    let mut tree = installation(&server, "$own/prod.yaml");
    assert!(tree.refusal().contains("a template rejects the values"));

    tree.tools.capabilities =
        Capabilities { kube_version: None, api_versions: ["a.io/v1/Monitor".into()].into() }.into();
    assert_eq!(tree.edit(&["prod.yaml"]).unverified(), None);
}

/// A schema that limits the length of the CPU request.
fn schema(max_length: usize) -> Value {
    let mut schema = json!({});
    let path = segments("properties.resources.properties.requests.properties.cpu.maxLength");
    json::set(&mut schema, &path, max_length.into());
    schema
}

async fn with_remote_schema(schemas: &MockServer, schema: Value) -> MockServer {
    answer(schemas, "/schema.json", ResponseTemplate::new(200).set_body_json(schema)).await;
    let reference = json!({"$ref": format!("{}/schema.json", schemas.uri())}).to_string();
    serve(archive(&[("web/values.schema.json", &reference), ("web/templates/web.yaml", &template(BLOCK))])).await
}

#[tokio::test]
#[ignore = "needs helm"]
async fn a_remote_schema_is_checked_once_for_each_chart() {
    let schemas = MockServer::start().await;
    let server = with_remote_schema(&schemas, schema(4)).await;
    let tree = installation(&server, "$own/prod.yaml");
    let (mut repository, workload, _) = tree.request();
    let mut check = |values| {
        let placement =
            repository.place(&workload, &tree.live, &containers(&[("app", values)]), &tree.options).unwrap();
        assert!(placement.is_schema_unchecked);
        repository.apply(placement.files.clone());
        repository.check_schema_once(&placement, &tree.live)
    };

    assert_eq!(check("requests.cpu=1250m"), SchemaCheck::Failed);
    assert_eq!(check("requests.cpu=300m"), SchemaCheck::NotChecked);
    assert_eq!(requests(&schemas, "/schema.json").await, 1);
}

#[tokio::test]
#[ignore = "needs helm"]
async fn an_edit_that_a_schema_rejects_is_refused() {
    let schemas = MockServer::start().await;
    let remote = with_remote_schema(&schemas, schema(3)).await;
    let tree = installation(&remote, "$own/prod.yaml");
    let (mut repository, workload, desired) = tree.request();
    repository.check_each_edit([]);
    let result = repository.place(&workload, &tree.live, &desired, &tree.options);
    assert!(matches!(result, Err(PlacementError::SchemaMismatch { .. })), "{result:?}");

    let files = [("web/values.schema.json", &*schema(3).to_string()), ("web/templates/web.yaml", &template(BLOCK))];
    let local = serve(archive(&files)).await;
    assert!(installation(&local, "$own/prod.yaml").refusal().ends_with("do not match the chart's schema"));
}

/// An Application with two charts, of which only the second has the workload.
fn two_charts(server: &MockServer) -> WorkTree {
    let source = |name| {
        let uri = server.uri();
        format!("{{repoURL: '{uri}', chart: {name}, targetRevision: 1.0.0, helm: {{valueFiles: [$own/{name}.yaml]}}}}")
    };
    let sources = format!("[{}, {}, {{repoURL: x/shop, ref: own}}]", source("cache"), source("web"));
    let owner = application("web", &sources).replace("source:", "sources:");
    let mut tree =
        WorkTree::new(&[("argo.yaml", &owner), ("cache.yaml", RESOURCES), ("web.yaml", RESOURCES)]).argo("web");
    tree.live.workload["spec"] = json_documents(WEB)[0]["spec"].clone();
    tree
}

#[tokio::test]
#[ignore = "needs helm"]
async fn the_render_picks_one_of_several_charts() {
    let server = serve(archive(&[("web/templates/web.yaml", &template(BLOCK))])).await;
    let mut tree = two_charts(&server);
    tree.tools.is_offline = false;
    assert_eq!(tree.edit(&["web.yaml"]).unverified(), None);
}

#[tokio::test]
async fn the_label_picks_one_of_several_charts_that_cannot_be_rendered() {
    let mut tree = two_charts(&MockServer::start().await);
    assert!(tree.refusal().contains("matches several sources"));

    tree.live.workload["metadata"]["labels"] = json!({"helm.sh/chart": "web-1.0.0"});
    tree.edit(&["web.yaml"]);
}

/// A release of the chart `shop`, whose workload comes from its dependency `web`. It was installed with this container.
fn release_with_dependency(server: &MockServer, container: &str) -> WorkTree {
    let dependencies = json!([{"name": "web", "version": "1.x", "repository": server.uri()}]);
    let metadata = json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies});
    let manifest = template("{}").replace("{{ .Release.Name }}", "web").replace("name: app", container);
    let installed = json!({"name": "web", "namespace": "shop", "values": {"zone": "a"}, "manifest": manifest});

    let mut tree = WorkTree::new(&[("prod.yaml", "zone: a\n")]);
    tree.live.release = Some(json!({"chart": {"metadata": metadata}, "config": {"zone": "a"}, "installed": installed}));
    tree.tools.is_offline = false;
    tree
}

#[tokio::test]
#[ignore = "needs helm"]
async fn the_dependency_of_a_release_counts_only_if_it_renders_what_is_installed() {
    let server = serve(archive(&[("web/templates/web.yaml", &template(BLOCK))])).await;
    assert_eq!(release_with_dependency(&server, "name: app").edit(&["prod.yaml"]).unverified(), None);

    let refusal = release_with_dependency(&server, "name: other").refusal();
    assert!(refusal.contains("does not render the installed Deployment web"), "{refusal}");
}
