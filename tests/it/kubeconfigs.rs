//! Parity of kubeconfig and flag handling with kubectl. kubectl is compared only if it is available
//! (`$KAPR_TEST_KUBECTL`, or on the PATH).

use std::io::{ErrorKind, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use clap::{Args as _, FromArgMatches as _};
use http::{HeaderMap, Request, Response};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kapr::cluster::client::connection::{Connection, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::cluster::errors::format_error;
use kapr::commands::args::global::KubeFlags;
use rstest::rstest;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

use crate::support::tls::Authority;

/// A directory with certificates and a credential plugin, plus an HTTP and an HTTPS server. Both echo the scheme,
/// client certificate, credentials and impersonation headers of each request.
struct EchoFixture {
    dir: tempfile::TempDir,
    http: String,
    https: String,
}

const CLIENTS: [&str; 2] = ["ann", "bob"];

impl EchoFixture {
    async fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let write_file = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        let authority = Authority::new("authority");
        let server = authority.issue("server", &["127.0.0.1", "inside"]);
        write_file("ca.crt", &authority.pem());
        write_file("other.crt", &Authority::new("other").pem());
        write_file("server.crt", &server.certificate);
        write_file("token", "of-the-file\n");
        // The plugin leaves the marker file `ran` and prints its argument.
        write_file("plugin", "#!/bin/sh\ntouch \"$(dirname \"$0\")/ran\"\necho \"$1\"\n");
        let mut known = Vec::new();
        for name in CLIENTS {
            let client = authority.issue(name, &[]);
            write_file(&format!("{name}.crt"), &client.certificate);
            write_file(&format!("{name}.key"), &client.key);
            known.push((CertificateDer::from_pem_slice(client.certificate.as_bytes()).unwrap(), name));
        }
        let (plain, secure) = (listen().await, listen().await);
        let http = format!("http://{}", plain.local_addr().unwrap());
        let https = format!("https://{}", secure.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((socket, _)) = plain.accept().await {
                tokio::spawn(serve_echo(socket, "http".to_owned()));
            }
        });
        let (acceptor, known) = (authority.acceptor(&server), Arc::new(known));
        tokio::spawn(async move {
            while let Ok((socket, _)) = secure.accept().await {
                let (acceptor, known) = (acceptor.clone(), known.clone());
                tokio::spawn(async move {
                    let Ok(socket) = acceptor.accept(socket).await else { return };
                    let peer_certificate = socket.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    let name = known.iter().find(|(certificate, _)| Some(certificate) == peer_certificate);
                    let name = name.map_or_else(String::new, |(_, name)| format!(" {name}"));
                    serve_echo(socket, format!("https{name}")).await;
                });
            }
        });
        Self { dir, http, https }
    }

    /// Replaces the placeholders: `HTTP` and `HTTPS` (server URLs), `BARE` (the HTTP address without a scheme), `DIR`
    /// (the fixture's directory) and `PLUGIN` (an `exec` entry that returns the token `of-the-plugin`).
    fn fill(&self, text: &str) -> String {
        let plugin = "{apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: sh, args: [DIR/plugin, \
                      '{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\"status\":{\"token\":\"of-the-plugin\"}}']}";
        text.replace("PLUGIN", plugin)
            .replace("BARE", self.http.trim_start_matches("http://"))
            .replace("HTTPS", &self.https)
            .replace("HTTP", &self.http)
            .replace("DIR", &self.dir.path().display().to_string())
    }

    /// Whether the credential plugin ran since the last call.
    fn take_plugin_ran(&self) -> bool {
        std::fs::remove_file(self.dir.path().join("ran")).is_ok()
    }
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

async fn serve_echo(socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, client: String) {
    let service = service_fn(move |request: Request<hyper::body::Incoming>| {
        let summary = format!("{client}{}", summarize(request.headers()));
        async move { Ok::<_, std::convert::Infallible>(Response::new(Full::new(Bytes::from(summary)))) }
    });
    // A client disconnect is not an error.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service).await;
}

fn summarize(headers: &HeaderMap) -> String {
    let mut summary = String::new();
    for (name, label) in [
        ("authorization", " "),
        ("impersonate-user", " as "),
        ("impersonate-group", " in "),
        ("impersonate-extra-k", " k="),
        ("impersonate-extra-l", " l="),
    ] {
        for value in headers.get_all(name) {
            summary.push_str(label);
            summary.push_str(value.to_str().unwrap());
        }
    }
    summary
}

/// The server's echo of kapr's request, or kapr's error.
async fn run_kapr(files: &[std::path::PathBuf], args: &str) -> Result<String, String> {
    let command = KubeFlags::augment_args(clap::Command::new("kapr"));
    let matches = command.try_get_matches_from(std::iter::once("kapr").chain(args.split_whitespace())).unwrap();
    let options = KubeFlags::from_arg_matches(&matches).unwrap().connect_options();
    let environment = Environment { kubeconfig: Some(files.to_vec()), ..Environment::default() };
    let connection = Connection::open(options, environment, Invocation::default()).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let request = Request::get("/who").body(Vec::new()).unwrap();
    connection.write.request_text(request).await.map_err(|error| format_error(&error))
}

/// The server's echo of kubectl's request, or kubectl's error. `None` if kubectl is missing or too old.
fn run_kubectl(dir: &Path, files: &[std::path::PathBuf], args: &str) -> Option<Result<String, String>> {
    let kubectl = std::env::var_os("KAPR_TEST_KUBECTL").unwrap_or_else(|| "kubectl".into());
    let mut command = Command::new(kubectl);
    command.args(["get", "--raw", "/who"]).args(args.split_whitespace()).current_dir(dir).stdin(Stdio::null());
    command.env("HOME", dir).env("KUBECONFIG", std::env::join_paths(files).unwrap());
    let skipped = |reason: &str| {
        writeln!(std::io::stderr(), "skipped: {reason} (set KAPR_TEST_KUBECTL to choose a kubectl)").unwrap();
        None
    };
    let output = match command.output() {
        Err(error) if error.kind() == ErrorKind::NotFound => return skipped("no kubectl"),
        output => output.unwrap(),
    };
    let text = |bytes| String::from_utf8(bytes).unwrap();
    match text(output.stderr) {
        _ if output.status.success() => Some(Ok(text(output.stdout))),
        stderr if stderr.contains("unknown flag") => skipped("this kubectl is too old for the flag"),
        stderr => Some(Err(stderr)),
    }
}

/// Expects the same result from kapr and kubectl. `refused: TEXT` expects both to fail, and kapr's error to contain
/// TEXT.
async fn assert_parity(contents: &[&str], args: &str, expected: &str) {
    let fixture = EchoFixture::open().await;
    let write_file = |(i, content): (usize, &&str)| {
        let path = fixture.dir.path().join(format!("config-{i}"));
        std::fs::write(&path, fixture.fill(content)).unwrap();
        path
    };
    let files: Vec<_> = contents.iter().enumerate().map(write_file).collect();
    let args = fixture.fill(args);
    let assert_expected = |client: &str, got: &Result<String, String>| match (expected.strip_prefix("refused: "), got) {
        (None, Ok(actual)) => assert_eq!(actual, expected, "{client}"),
        (Some(fragment), Err(output)) => {
            assert!(client == "kubectl" || output.contains(fragment), "{client}: {output}");
        }
        _ => panic!("{client}: {got:?} instead of {expected}"),
    };
    let runs_plugin = expected.contains("of-the-plugin");
    assert_expected("kapr", &run_kapr(&files, &args).await);
    assert_eq!(fixture.take_plugin_ran(), runs_plugin, "whether kapr ran the plugin");
    let dir = fixture.dir.path().to_owned();
    let kubectl_result = tokio::task::spawn_blocking(move || run_kubectl(&dir, &files, &args)).await.unwrap();
    if let Some(got) = kubectl_result {
        assert_expected("kubectl", &got);
        assert_eq!(fixture.take_plugin_ran(), runs_plugin, "whether kubectl ran the plugin");
    }
}

const TLS: &str = "server: HTTPS, certificate-authority: ca.crt";
const PLAIN: &str = "server: HTTP";
const CERTIFICATE: &str = "client-certificate: ann.crt, client-key: ann.key";

/// `cluster` and `user` are the fields of the kubeconfig's entries. `expected` is the server's echo:
/// `SCHEME [CLIENT CERTIFICATE] [AUTHORIZATION] [as USER] [in GROUP] [EXTRA=VALUE]`.
#[rstest]
#[case::token(TLS, "token: t", "", "https Bearer t")]
#[case::password(TLS, "username: u, password: p", "", "https Basic dTpw")]
#[case::user_name_alone(TLS, "username: u", "", "https Basic dTo=")]
#[case::certificate(TLS, CERTIFICATE, "", "https ann")]
#[case::plugin(TLS, "exec: PLUGIN", "", "https Bearer of-the-plugin")]
#[case::token_file(TLS, "tokenFile: token", "", "https Bearer of-the-file")]
#[case::token_file_before_token(TLS, "tokenFile: token, token: t", "", "https Bearer of-the-file")]
#[case::token_where_the_file_is_missing(TLS, "tokenFile: none, token: t", "", "https Bearer t")]
#[case::no_plugin_with_a_token(TLS, "exec: PLUGIN, token: t", "", "https Bearer t")]
#[case::no_plugin_with_a_certificate(
    TLS,
    "exec: PLUGIN, client-certificate: ann.crt, client-key: ann.key",
    "",
    "https ann"
)]
#[case::no_plugin_with_a_password(TLS, "exec: PLUGIN, username: u, password: p", "", "https Basic dTpw")]
#[case::key_without_certificate(TLS, "client-key: ann.key, token: t", "", "https Bearer t")]
#[case::certificate_without_key(
    TLS,
    "client-certificate: ann.crt",
    "",
    "refused: the client key of user \"ann\" is missing"
)]
#[case::token_and_password(
    TLS,
    "token: t, username: u, password: p",
    "",
    "refused: user \"ann\" has both a token and a user name"
)]
#[case::plugin_and_provider(
    TLS,
    "exec: PLUGIN, auth-provider: {name: oidc}",
    "",
    "refused: both a credential plugin and"
)]
#[case::impersonation(
    TLS,
    "token: t, as: eve, as-groups: [g], as-user-extra: {k: [v]}",
    "",
    "https Bearer t as eve in g k=v"
)]
#[case::groups_without_a_user(TLS, "token: t, as-groups: [g]", "", "refused: names no user (--as)")]
// Without TLS.
#[case::http_token(PLAIN, "token: t", "", "http")]
#[case::http_password(PLAIN, "username: u, password: p", "", "http")]
#[case::http_plugin(PLAIN, "exec: PLUGIN", "", "http")]
#[case::http_missing_token_file(PLAIN, "tokenFile: none", "", "http")]
#[case::http_token_flag(PLAIN, "", "--token x", "http")]
#[case::http_server_flag(TLS, "token: t", "--server HTTP", "http")]
#[case::http_impersonation(PLAIN, "token: t, as: eve", "", "http as eve")]
#[case::no_scheme_is_http("server: BARE, insecure-skip-tls-verify: true", "token: t", "", "http")]
// Flags that override the user.
#[case::token_flag(TLS, "token: t", "--token x", "https Bearer x")]
#[case::token_flag_and_plugin(TLS, "exec: PLUGIN", "--token x", "https Bearer x")]
#[case::token_flag_and_certificate(TLS, CERTIFICATE, "--token x", "https ann Bearer x")]
#[case::token_flag_and_token_file(TLS, "tokenFile: token", "--token x", "https Bearer of-the-file")]
#[case::token_flag_and_password(TLS, "username: u, password: p", "--token x", "refused: both a token and a user name")]
#[case::certificate_flags(TLS, CERTIFICATE, "--client-certificate DIR/bob.crt --client-key DIR/bob.key", "https bob")]
#[case::certificate_flags_and_token(
    TLS,
    "token: t",
    "--client-certificate DIR/bob.crt --client-key DIR/bob.key",
    "https bob Bearer t"
)]
#[case::certificate_flags_and_plugin(
    TLS,
    "exec: PLUGIN",
    "--client-certificate DIR/bob.crt --client-key DIR/bob.key",
    "https bob"
)]
#[case::as_flag(
    TLS,
    "token: t, as: bob, as-groups: [g], as-user-extra: {k: [v]}",
    "--as eve --as-user-extra l=w",
    "https Bearer t as eve in g k=v l=w"
)]
#[case::as_group_flag_alone(TLS, "token: t", "--as-group g", "refused: names no user (--as)")]
#[case::user_flag(TLS, "token: t", "--user eve", "https Bearer of-eve")]
#[case::unknown_user_flag(TLS, "token: t", "--user eva", "refused: user \"eva\" does not exist; known users: ann, eve")]
#[case::empty_flags(
    TLS,
    "token: t",
    "--context= --cluster= --user= --server= --token= --tls-server-name=",
    "https Bearer t"
)]
// Server certificate verification.
#[case::system_roots("server: HTTPS", "token: t", "", "refused: certificate")]
#[case::server_certificate_as_ca("server: HTTPS, certificate-authority: server.crt", "token: t", "", "https Bearer t")]
#[case::other_authority("server: HTTPS, certificate-authority: other.crt", "token: t", "", "refused: certificate")]
#[case::insecure("server: HTTPS, insecure-skip-tls-verify: true", "token: t", "", "https Bearer t")]
#[case::insecure_with_authority(
    "server: HTTPS, certificate-authority: ca.crt, insecure-skip-tls-verify: true",
    "token: t",
    "",
    "refused: both a certificate authority and insecure"
)]
#[case::authority_flag_over_insecure(
    "server: HTTPS, insecure-skip-tls-verify: true",
    "token: t",
    "--certificate-authority DIR/other.crt",
    "refused: certificate"
)]
#[case::good_authority_flag(
    "server: HTTPS, insecure-skip-tls-verify: true",
    "token: t",
    "--certificate-authority DIR/ca.crt",
    "https Bearer t"
)]
#[case::insecure_flag_over_authority(
    "server: HTTPS, certificate-authority: none.crt",
    "token: t",
    "--insecure-skip-tls-verify",
    "https Bearer t"
)]
#[case::both_flags(
    "server: HTTPS",
    "token: t",
    "--insecure-skip-tls-verify --certificate-authority DIR/ca.crt",
    "refused: both a certificate authority and insecure"
)]
#[case::other_name(
    "server: HTTPS, certificate-authority: ca.crt, tls-server-name: outside",
    "token: t",
    "",
    "refused: certificate"
)]
#[case::name_flag(
    "server: HTTPS, certificate-authority: ca.crt, tls-server-name: outside",
    "token: t",
    "--tls-server-name inside",
    "https Bearer t"
)]
#[case::server_flag_drops_the_name(
    "server: HTTPS, certificate-authority: ca.crt, tls-server-name: outside",
    "token: t",
    "--server HTTPS",
    "https Bearer t"
)]
#[case::cluster_flag(TLS, "token: t", "--cluster plain", "http")]
#[tokio::test(flavor = "multi_thread")]
async fn credentials_match_kubectl(
    #[case] cluster: &str,
    #[case] user: &str,
    #[case] args: &str,
    #[case] expected: &str,
) {
    let user = format!("{{{user}}}");
    let config = format!(
        "{{apiVersion: v1, kind: Config, current-context: c, contexts: [{{name: c, context: {{cluster: one, user: ann}}}}],
        clusters: [{{name: one, cluster: {{{cluster}}}}}, {{name: plain, cluster: {{server: HTTP}}}}],
        users: [{{name: ann, user: {user}}}, {{name: eve, user: {{token: of-eve}}}}]}}"
    );
    assert_parity(&[&config], args, expected).await;
}

const NO_CURRENT_CONTEXT: &str = "{apiVersion: v1, kind: Config, preferences: {}, current-context: '', users: [],
    clusters: [{name: one, cluster: {server: 'http://127.0.0.1:1'}}], contexts: [{name: dev, context: {cluster: one, user: ''}}]}";
const VALID: &str = "{apiVersion: v1, kind: Config, current-context: prod, users: [{name: ann, user: {token: t}}],
    clusters: [{name: two, cluster: {server: HTTPS, certificate-authority: ca.crt}}, {name: one, cluster: {server: HTTP}}],
    contexts: [{name: prod, context: {cluster: two, user: ann}}, {name: dev, context: {cluster: two, user: ann}}]}";
/// Invalid and dangling entries.
const BROKEN: &str = "{apiVersion: v1, kind: Config, current-context: nowhere,
    contexts: [{name: nowhere, context: {cluster: gone, user: gone}}, {name: bare, context: {user: gone}}, {name: nothing},
        {name: plain, context: {cluster: plain, user: gone}}],
    clusters: [{name: plain, cluster: {server: HTTP}}, {name: bad, cluster: {server: 'x:y:z', certificate-authority: none}}],
    users: [{name: bad, user: {client-certificate: none, exec: {interactiveMode: Sometimes, args: null}}}]}";

#[rstest]
#[case::empty_current_context_is_skipped(&[NO_CURRENT_CONTEXT, VALID], "", "https Bearer t")]
#[case::first_current_context_wins(&[VALID, BROKEN], "", "https Bearer t")]
#[case::first_entry_wins_without_merging(&[VALID, NO_CURRENT_CONTEXT], "--context dev", "https Bearer t")]
#[case::unused_broken_entries(&[BROKEN, VALID], "--context prod", "https Bearer t")]
#[case::missing_user_is_ignored_over_http(&[BROKEN], "--context plain", "http")]
#[case::missing_cluster_is_ignored_with_a_server_flag(&[BROKEN], "--server HTTP", "http")]
#[case::unknown_context(&[BROKEN, VALID], "--context prd", "refused: context \"prd\" does not exist; known contexts: bare, dev, nothing, nowhere, plain, prod")]
#[case::unknown_cluster(&[VALID], "--cluster three", "refused: cluster \"three\" does not exist; known clusters: one, two")]
#[tokio::test(flavor = "multi_thread")]
async fn merging_matches_kubectl(#[case] contents: &[&str], #[case] args: &str, #[case] expected: &str) {
    assert_parity(contents, args, expected).await;
}
