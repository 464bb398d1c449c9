//! Tokens, passwords, keys and certificates never appear in output at any verbosity, in errors, or in the record.

use std::fmt::Write as _;
use std::time::Duration;

use jiff::Timestamp;
use kapr::metrics::Metrics as _;
use rstest::rstest;
use serde_json::Value;
use wiremock::matchers::header;
use wiremock::{Mock, MockServer, ResponseTemplate};

use super::process::{Cluster, CommandOutput, TestDir};
use crate::metrics::prometheus_client;
use crate::support::eventually::eventually;
use crate::support::tls::TlsTerminator;

/// Occurs in every secret in this file, and nowhere else.
const SECRET_MARKER: &str = "hunter2";

#[track_caller]
fn assert_no_secret(output: &CommandOutput) {
    for text in [&output.stdout, &output.stderr] {
        assert!(!text.contains(SECRET_MARKER), "{text}");
        // The base64 forms that a header would carry.
        assert!(!text.contains("aHVudGVyMg") && !text.contains("h1bnRlcj"), "{text}");
    }
}

/// A kubeconfig with one cluster and one user. `cluster` holds flow-style YAML fields, and `user` indented YAML lines.
fn kubeconfig(cluster: &str, user: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: dev\n\
         contexts: [{{name: dev, context: {{cluster: one, user: ann, namespace: shop}}}}]\n\
         clusters: [{{name: one, cluster: {{{cluster}}}}}]\n\
         users:\n- name: ann\n  user:\n{user}"
    )
}

/// The `user` lines for an exec credential plugin that runs this shell script.
fn plugin(script: &str) -> String {
    let mut text =
        String::from("    exec:\n      apiVersion: client.authentication.k8s.io/v1\n      interactiveMode: Never\n");
    writeln!(text, "      command: sh\n      args: [-c, {}]", Value::from(script)).unwrap();
    text
}

const BEARER: &str = "    token: hunter2-token\n";
const BASIC: &str = "    username: ann\n    password: hunter2-password\n";

#[rstest]
#[case::token(BEARER, &[])]
#[case::basic(BASIC, &[])]
#[case::plugin(&plugin("echo '{\"kind\":\"ExecCredential\",\"status\":{\"token\":\"hunter2-plugin\"}}'"), &[])]
#[case::flag("    {}\n", &["--token=hunter2-flag"])]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: whole runs in real time"]
async fn a_run_neither_prints_nor_records_credentials(#[case] user: &str, #[case] flags: &[&str]) {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    let tls = TlsTerminator::start(cluster.served.address()).await;
    let (address, authority) = (tls.address, tls.authority.base64_pem());
    let cluster_fields = format!("server: 'https://{address}', certificate-authority-data: {authority}");
    workdir.put("config", kubeconfig(&cluster_fields, user));
    workdir.put(
        "web.yaml",
        "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  workload: {kind: Deployment, name: web}\n  \
         containers: [{name: app, requests: {cpu: 150m}}]\n",
    );
    let rollout = ["rollout", "-f", "web.yaml", "--yes", "--pause=0s", "--min-ready=0s", "--steps=100%", "-v=9"];
    let output = workdir.run(&[&rollout[..], flags].concat());
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stderr.contains("PATCH https://"), "the requests are logged: {}", output.stderr);
    assert_no_secret(&output);
    for verbosity in 0..=9 {
        let level = format!("-v={verbosity}");
        for line in [
            &["status"][..],
            &["status", "-o", "json"],
            &["history", "deploy/web", "-o", "yaml"],
            &["check"],
            &["plan", "deploy/web", "--set=app=requests.cpu=160m", "-o", "json"],
        ] {
            // The intermediate levels are checked with `status` only.
            if (1..9).contains(&verbosity) && line[0] != "status" {
                continue;
            }
            let output = workdir.run(&[line, &[&level], flags].concat());
            assert_eq!(output.code, Some(0), "{output:?}");
            assert_no_secret(&output);
        }
    }
    assert_no_stored_secret(&cluster);
}

#[track_caller]
fn assert_no_stored_secret(cluster: &Cluster) {
    let view = cluster.sandbox.view();
    for plural in ["configmaps", "leases", "pods", "events"] {
        for object in view.list(plural, "shop") {
            assert!(!decompressed(object).contains(SECRET_MARKER), "{object}");
        }
    }
}

/// An object as text, including its decompressed `binaryData`.
fn decompressed(object: &Value) -> String {
    use base64::Engine as _;
    let mut text = object.to_string();
    for encoded in object["binaryData"].as_object().into_iter().flatten().filter_map(|(_, value)| value.as_str()) {
        let bytes = base64::engine::general_purpose::STANDARD.decode(encoded).unwrap();
        std::io::Read::read_to_string(&mut flate2::read::GzDecoder::new(bytes.as_slice()), &mut text).unwrap();
    }
    text
}

/// Invalid credentials, each with its secret where an error message might quote it.
#[rstest]
#[case::token_is_not_a_header_value("    token: \"hunter2\\ntoken\"\n")]
#[case::key_is_not_base64("    client-certificate-data: hunter2!\n    client-key-data: hunter2!\n")]
#[case::key_is_not_pem("    client-certificate-data: aHVudGVyMg==\n    client-key-data: aHVudGVyMg==\n")]
#[case::password_without_a_user("    password: hunter2\n")]
#[case::user_is_a_string("    hunter2-token\n")]
#[case::token_is_a_list("    token: [hunter2]\n")]
#[case::token_is_a_map("    token: {hunter2: x}\n")]
#[case::invalid_yaml("    token: hunter2: x: y\n")]
#[case::unknown_alias("    token: *hunter2\n")]
#[case::key_is_a_map("    client-key-data: {a: hunter2}\n")]
#[case::plugin_prints_something_else(&plugin("echo hunter2"))]
#[case::plugin_prints_a_list(&plugin("echo '{\"status\":{\"token\":[\"hunter2\"]}}'"))]
#[case::plugin_with_a_bad_expiry(&plugin("echo '{\"status\":{\"token\":\"hunter2\",\"expirationTimestamp\":\"hunter2\"}}'"))]
#[case::plugin_with_a_wrong_certificate(&plugin("echo '{\"status\":{\"clientCertificateData\":\"hunter2\",\"clientKeyData\":\"hunter2\"}}'"))]
fn invalid_credentials_are_not_quoted_in_errors(#[case] user: &str) {
    let workdir = TestDir::new();
    workdir.put("config", kubeconfig("server: 'https://127.0.0.1:1'", user));
    for verbosity in [0, 6, 9] {
        let level = format!("-v={verbosity}");
        let output = workdir.run(&["status", &level]);
        assert!(matches!(output.code, Some(1 | 2)), "{output:?}");
        assert!(output.stderr.contains("error: "), "{}", output.stderr);
        assert_no_secret(&output);
    }
}

#[rstest]
#[case::server("http://ann:hunter2@127.0.0.1:1")]
#[case::server_with_a_query("http://127.0.0.1:1/?token=hunter2")]
#[case::slash_in_the_password("http://ann:hunt/er2hunter2@127.0.0.1:1")]
fn an_address_is_shown_without_its_secrets(#[case] server: &str) {
    let workdir = TestDir::new();
    workdir.put("config", kubeconfig(&format!("server: '{server}'"), BEARER));
    for line in [&["status", "-v=9"][..], &["check", "-v=9"], &["check", "-o", "json"]] {
        assert_no_secret(&workdir.run(line));
    }
    workdir.put("proxied", kubeconfig("server: 'http://one.invalid'", BEARER));
    let mut command = workdir.command(&["status", "-v=9", "--kubeconfig=proxied", "--server=https://one.invalid"]);
    assert_no_secret(&command.env("HTTPS_PROXY", "http://ann:hunter2@127.0.0.1:1").output().unwrap().into());
    let mut command = workdir.command(&["status", "-v=9", "--kubeconfig=proxied", "--server=https://one.invalid"]);
    assert_no_secret(&command.env("HTTPS_PROXY", "gopher://ann:hunt/er2hunter2@127.0.0.1:1").output().unwrap().into());
}

/// These commands print the Prometheus settings.
#[tokio::test(flavor = "multi_thread")]
async fn printed_settings_have_no_secrets() {
    let workdir = TestDir::new();
    let _cluster = Cluster::start(&workdir).await;
    let settings = ["-n=shop", "--set=app=requests.cpu=150m", "--prometheus-url=http://ann:hunter2@127.0.0.1:1"];
    for line in [&["plan", "deploy/web", "-o=json"][..], &["job", "deploy/web"]] {
        let output = workdir.run(&[line, &settings[..]].concat());
        assert_eq!(output.code, Some(0), "{output:?}");
        // A Job cannot use that address.
        assert_eq!(output.stdout.contains("127.0.0.1:1"), line[0] == "plan", "{output:?}");
        assert_no_secret(&output);
    }
}

/// Serves a recommendation behind basic authentication.
async fn basic_auth_server() -> MockServer {
    let recommendation = "apiVersion: kapr.dev/v1alpha1\nkind: Recommendation\nspec:\n  \
        workload: {kind: Deployment, name: web}\n  containers: [{name: app, requests: {cpu: 150m}}]\n";
    let source = MockServer::start().await;
    let response = ResponseTemplate::new(200).set_body_string(recommendation);
    Mock::given(header("authorization", "Basic YW5uOmh1bnRlcjI=")).respond_with(response).mount(&source).await;
    source
}

/// Waits until Prometheus has several samples for each pod.
pub async fn wait_for_samples(prometheus: &str) {
    let prometheus = prometheus_client(prometheus, |_| {});
    let query = "container_memory_working_set_bytes{namespace=\"shop\"}[1m]";
    eventually("several samples per pod", async || {
        let series = prometheus.instant_query(query, Timestamp::now()).await.unwrap().series;
        (series.len() == 3 && series.iter().all(|series| series.summary.samples > 3)).then_some(())
    })
    .await;
}

/// Puts a secret in every Prometheus and recommendation setting that accepts one, then checks the run, its resumes and
/// all later output.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: an analysis in real time"]
async fn prometheus_credentials_are_used_but_never_stored() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    cluster.sandbox.prometheus(|prometheus| prometheus.interval = Duration::from_secs(1));
    let address = cluster.served.address().to_string();
    workdir.put("config", kubeconfig(&format!("server: 'http://{address}'"), BEARER));
    workdir.put("key", "hunter2-file\n");
    let source = basic_auth_server().await;
    let source_url = source.uri().replace("http://", "http://ann:hunter2@") + "/web.yaml?token=hunter2";
    let url_flag = format!("--prometheus-url=http://ann:hunter2-url@{address}/prometheus?token=hunter2-query");
    let run = |args: &[&str]| {
        let output = workdir.run(args);
        assert_no_secret(&output);
        output
    };
    wait_for_samples(&format!("http://{address}/prometheus")).await;
    let rollout: [&[&str]; 3] = [
        &["rollout", "-f", &source_url, "--yes", "--steps=100%", "--pause=20s", "--min-ready=0s", "--timeout=6s"],
        &["--analyze=memory-headroom", "--lookback=4s", "--collection-lag=1s", &url_flag, "-v=9"],
        &["--prometheus-header=X-Api-Key=hunter2-header", "--prometheus-header-file=X-Other-Key=key"],
    ];
    let output = run(&rollout.concat());
    assert_eq!(output.code, Some(5), "--timeout leaves the run unfinished: {output:?}");
    let warning = "the Prometheus password or token is not stored with the run; to read it from a file, use \
        --prometheus-user USER with --prometheus-password-file FILE, ";
    assert!(output.stderr.contains(warning), "{}", output.stderr);
    assert!(output.stderr.contains("--prometheus-header-file X-Api-Key=FILE"), "{}", output.stderr);

    // `resume` is refused (exit code 7) until it is given every secret again. Then it runs until its timeout (5).
    let resume = ["resume", "deploy/web", "--yes", "--timeout=1s"];
    let expected = ["its password or token was not stored with the run: pass --prometheus-user USER", "X-Api-Key=FILE"];
    run(&resume).assert_error(7, &expected);
    let flags = [url_flag.as_str(), "--prometheus-header-file=x-api-key=key"];
    assert_eq!(run(&[&resume[..], &flags, &["-v=9"]].concat()).code, Some(5));
    let from_files =
        ["--prometheus-user=ann", "--prometheus-password-file=key", "--prometheus-header-file=x-api-key=key"];
    run(&[&resume[..], &from_files].concat()).assert_error(7, &["--prometheus-url with its full query string"]);
    let full_url = format!("--prometheus-url=http://{address}/prometheus?token=hunter2-query");
    assert_eq!(run(&[&resume[..], &from_files, &[full_url.as_str()]].concat()).code, Some(5));
    run(&["resume", "deploy/web", "--yes", "--prometheus-header=hunter2"]).assert_error(2, &["expected NAME=VALUE"]);
    run(&["check", "--prometheus-service=http://ann:hunter2@p"]).assert_error(2, &["expected NAMESPACE/NAME:PORT"]);
    // A token passed as a file name is not printed either. `run` asserts that; the exit code does not matter.
    run(&["check", &format!("--prometheus-url=http://{address}/prometheus"), "--prometheus-token-file=hunter2"]);

    for line in [
        &["status", "deploy/web", "-v=9"][..],
        &["status", "-o", "json"],
        &["history", "deploy/web", "--run=1"],
        &["history", "deploy/web", "-o", "json"],
        &["check", &url_flag, "--prometheus-header=X-Api-Key=hunter2", "-v=9"],
        &["check", "--prometheus-url=http://ann:hunt/er2hunter2@127.0.0.1:1", "-v=9"],
        &["check", "--prometheus-url=http://ann:hunter2@127.0.0.1:1/x?token=hunter2", "-o", "json"],
        &["rollback", "deploy/web", "--yes", "-v=9"],
    ] {
        let output = run(line);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
    let mut proxied = workdir.command(&["check", "--prometheus-url=http://p.invalid", "-v=9"]);
    assert_no_secret(&proxied.env("HTTP_PROXY", "http://ann:hunter2@127.0.0.1:1").output().unwrap().into());
    let view = cluster.sandbox.view();
    assert!(view.list("configmaps", "shop").iter().any(|object| decompressed(object).contains("REDACTED")));
    assert_no_stored_secret(&cluster);
}
