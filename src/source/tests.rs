//! Loading from files, directories, standard input and URLs.

use std::fs;

use insta::assert_snapshot;
use rstest::rstest;
use tempfile::TempDir;
use wiremock::matchers::path;
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::*;

fn recommendation_yaml(name: &str) -> String {
    format!(
        "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {{kind: Deployment, name: {name}}}\n  containers: [{{name: app, limits: {{cpu: 1}}}}]\n"
    )
}

async fn load_with_stdin(arguments: &[&str], mut stdin: &[u8]) -> Result<Vec<LoadedRecommendation>, SourceError> {
    let files = arguments.iter().map(ToString::to_string).collect::<Vec<_>>();
    load(&sources(&files, &shop_scope()), &mut stdin).await
}

fn shop_scope() -> SourceScope {
    SourceScope { namespace: "shop".into(), ..SourceScope::default() }
}

fn sources<'a>(files: &'a [String], scope: &'a SourceScope) -> Sources<'a> {
    Sources {
        directory: "".as_ref(),
        files,
        recursive: false,
        notice: |_| {},
        scope,
        validates_containers: true,
        takes_all_values: false,
        strict: false,
        named: &[],
    }
}

/// The names of the loaded workloads, or the error.
fn show(result: Result<Vec<LoadedRecommendation>, SourceError>) -> String {
    match result {
        Ok(all) => all.iter().map(|loaded| loaded.recommendation.workload.name.clone()).collect::<Vec<_>>().join(" "),
        Err(error) => error.to_string(),
    }
}

async fn load_and_show(argument: &str) -> String {
    show(load_with_stdin(&[argument], b"").await)
}

/// A directory with supported files, an ignored file and a subdirectory. Returns its guard and its path.
fn sample_directory() -> (TempDir, String) {
    let temp_dir = TempDir::new().unwrap();
    for (name, text) in [
        ("b.yaml", recommendation_yaml("b")),
        ("a.yml", recommendation_yaml("a")),
        ("c.json", recommendation_yaml("c")),
        ("d.txt", "{".into()),
    ] {
        fs::write(temp_dir.path().join(name), text).unwrap();
    }
    fs::create_dir(temp_dir.path().join("more")).unwrap();
    fs::write(temp_dir.path().join("more/z.yaml"), recommendation_yaml("z")).unwrap();
    let dir = temp_dir.path().to_str().unwrap().to_owned();
    (temp_dir, dir)
}

async fn load_from_sample_directory(argument: &str) -> String {
    let (_temp_dir, dir) = sample_directory();
    load_and_show(&format!("{dir}/{argument}")).await.replace(&dir, "DIR")
}

#[tokio::test]
async fn files_are_sorted_and_recursion_is_opt_in() {
    let (_temp_dir, dir) = sample_directory();
    assert_eq!(load_and_show(&dir).await, "a b c");
    let (files, scope) = ([dir], shop_scope());
    let recursive = Sources { recursive: true, ..sources(&files, &scope) };
    assert_eq!(show(load(&recursive, &mut io::empty()).await), "a b c z");
}

#[tokio::test]
async fn arguments_are_read_in_order_whatever_their_extension() {
    let (_temp_dir, dir) = sample_directory();
    let (yaml, txt) = (format!("{dir}/b.yaml"), format!("{dir}/d.txt"));
    fs::write(&txt, recommendation_yaml("d")).unwrap();
    assert_eq!(show(load_with_stdin(&[&txt, "-", &yaml], recommendation_yaml("s").as_bytes()).await), "d s b");
}

#[tokio::test]
async fn a_missing_namespace_defaults_to_the_current_one() {
    let loaded = load_with_stdin(&["-"], recommendation_yaml("web").as_bytes()).await.unwrap().remove(0);
    assert_eq!(loaded.recommendation.workload.namespace, "shop");
    assert_eq!(loaded.origin.to_string(), "standard input:1");
}

#[tokio::test]
async fn unreadable_empty_and_duplicate_sources_give_one_line_errors() {
    assert_snapshot!(load_from_sample_directory("missing.yaml").await, @"DIR/missing.yaml does not exist");
    assert_snapshot!(load_from_sample_directory("b.yaml/x").await, @"cannot read DIR/b.yaml/x");
    let (_temp_dir, dir) = sample_directory();
    fs::create_dir(format!("{dir}/empty")).unwrap();
    assert_snapshot!(load_and_show(&format!("{dir}/empty")).await.replace(&dir, "DIR"), @"directory DIR/empty has no .yaml, .yml or .json file");
    assert_snapshot!(show(load_with_stdin(&["-"], b"# nothing\n").await), @"standard input contains no recommendation: expected kind Recommendation, apiVersion kapr.dev/v1alpha1");
    assert_snapshot!(show(load_with_stdin(&["-"], b"a: 1\nb: \xff\xfe\n").await), @"standard input is not a text file: line 2 is neither UTF-8 nor UTF-16; save it as UTF-8");
    assert_snapshot!(show(load_with_stdin(&["-", "-"], recommendation_yaml("a").as_bytes()).await), @"-f - is given twice: standard input can be read only once");
    let twice = format!("{}---\n{}", recommendation_yaml("web"), recommendation_yaml("web"));
    assert_snapshot!(show(load_with_stdin(&["-"], twice.as_bytes()).await), @"deployment/web in namespace shop has two recommendations: standard input:1 and standard input:7");
}

#[tokio::test]
async fn oversized_input_is_rejected() {
    let (_temp_dir, dir) = sample_directory();
    let large = fs::File::create(format!("{dir}/large.yaml")).unwrap();
    large.set_len(257 << 20).unwrap();
    assert_snapshot!(load_and_show(&format!("{dir}/large.yaml")).await.replace(&dir, "DIR"), @"DIR/large.yaml is 257.0 MiB: a recommendation file may be at most 256 MiB");
    let files = ["-".to_owned()];
    let scope = SourceScope::default();
    assert_snapshot!(load(&sources(&files, &scope), &mut io::repeat(b'#')).await.unwrap_err(), @"standard input is more than 256.0 MiB: a recommendation file may be at most 256 MiB");
}

#[cfg(unix)]
#[tokio::test]
async fn an_endless_stream_stops_at_the_size_limit() {
    assert_snapshot!(load_and_show("/dev/zero").await, @"/dev/zero is more than 256.0 MiB: a recommendation file may be at most 256 MiB");
}

#[test]
fn set_makes_a_recommendation() {
    let workload = || WorkloadRef {
        kind: crate::core::model::workload::WorkloadKind::Deployment,
        namespace: "shop".into(),
        name: "web".into(),
    };
    let make = |text: &str| from_set(&[text.to_owned()], workload());
    assert_eq!(make("app=limits.cpu=1").unwrap().origin.to_string(), "--set");
    assert_snapshot!(make("app=requests.cpu=2,limits.cpu=1").unwrap_err(), @r#"--set: container "app": requests.cpu 2 is above limits.cpu 1"#);
    assert_snapshot!(make("a b=requests.cpu=2").unwrap_err(), @r#"--set: container name "a b" is not a valid name: lower-case letters, digits, '-' and '.' only, at most 63 characters"#);
    assert_snapshot!(from_set(&[], workload()).unwrap_err(), @"--set: recommendation for deployment/web names no container: write at least one under spec.containers, or use --set");
}

/// Loads from a mock server that returns `response`. The server's address is masked in the result.
async fn from_server(response: ResponseTemplate) -> String {
    let server = MockServer::start().await;
    Mock::given(path("/file")).respond_with(response).mount(&server).await;
    Mock::given(path("/moved"))
        .respond_with(ResponseTemplate::new(200).set_body_string(recommendation_yaml("moved")))
        .mount(&server)
        .await;
    let argument = format!("{}/file?token=secret", server.uri());
    load_and_show(&argument).await.replace(&server.uri(), "SERVER")
}

#[tokio::test]
async fn a_url_is_downloaded() {
    assert_eq!(from_server(ResponseTemplate::new(200).set_body_string(recommendation_yaml("web"))).await, "web");
    assert_eq!(from_server(ResponseTemplate::new(302).insert_header("location", "/moved")).await, "moved");
}

#[tokio::test]
async fn bad_responses_give_clear_errors() {
    let ok = || ResponseTemplate::new(200);
    assert_snapshot!(from_server(ResponseTemplate::new(404)).await, @"SERVER/file?... returned 404 Not Found: check the URL, and whether it requires authentication");
    assert_snapshot!(from_server(ok().set_body_raw("hello", "text/html; charset=utf-8")).await, @"SERVER/file?... returned a web page, not a recommendation: use the URL of the raw file");
    assert_snapshot!(from_server(ok().set_body_string("\n<!DOCTYPE html>")).await, @"SERVER/file?... returned a web page, not a recommendation: use the URL of the raw file");
    assert_snapshot!(from_server(ok().set_body_bytes(vec![b'#'; 257 << 20])).await, @"SERVER/file?... is more than 256.0 MiB: a recommendation file may be at most 256 MiB");
    assert_snapshot!(from_server(ok().set_body_string("spec: {")).await, @r"
    SERVER/file?...:1:7: not valid YAML: unclosed bracket '{'
      |
    1 | spec: {
      |       ^
    ");
    assert_snapshot!(from_server(ResponseTemplate::new(302).insert_header("location", "http://example.com/x")).await, @"cannot get SERVER/file?... (too many redirects, or a redirect to a non-https URL)");
    assert_snapshot!(from_server(ResponseTemplate::new(302).insert_header("location", "/file")).await, @"cannot get SERVER/file?... (too many redirects, or a redirect to a non-https URL)");
}

#[rstest]
#[case(
    "http://example.com/web.yaml",
    "http://example.com/web.yaml is not allowed: use https, or http for localhost only"
)]
#[case(
    "ftp://example.com/web.yaml",
    "ftp://example.com/web.yaml is not allowed: use https, or http for localhost only"
)]
#[case(
    "http://127.0.0.1.example.com/x",
    "http://127.0.0.1.example.com/x is not allowed: use https, or http for localhost only"
)]
#[case("https://", "https:// is not a valid URL: empty host")]
#[case("http://user:secret@127.0.0.1:1/x", "cannot get http://127.0.0.1:1/x (connection failed)")]
#[tokio::test]
async fn disallowed_invalid_and_unreachable_urls_are_errors(#[case] argument: &str, #[case] want: &str) {
    assert_eq!(load_and_show(argument).await, want);
}
