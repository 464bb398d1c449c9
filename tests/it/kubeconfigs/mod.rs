//! Parity with kubectl: both get the same kubeconfigs, variables and flags, and must reach the same server as the same
//! user in the same namespace. Every address is one of the fixture's, including kubectl's default server.

mod fixture;
mod table;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::Stdio;

use clap::{Args as _, FromArgMatches as _};
use http::Request;
use kapr::cli::args::global::KubeFlags;
use kapr::cluster::client::connection::{Connection, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::cluster::errors::format_error;
use rstest::rstest;
use serde_json::Value;

use self::fixture::Fixture;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Kapr,
    Kubectl,
}

/// A row of the table, with its files in place.
struct Call {
    fixture: Fixture,
    variables: BTreeMap<String, OsString>,
    arguments: Vec<String>,
}

/// Runs its arguments with the service account of `$0`, in a mount namespace of its own.
const MOUNT_SERVICE_ACCOUNT: &str = r#"mount -t tmpfs tmpfs /var/run/ && mkdir -p /var/run/secrets/kubernetes.io &&
    cp -r "$0" /var/run/secrets/kubernetes.io/ && exec "$@""#;

impl Call {
    async fn prepare(files: &[String], line: &str) -> Self {
        let fixture = Fixture::open().await;
        let write = |(index, text): (usize, &String)| fixture.write(&format!("config-{index}"), &fixture.fill(text));
        let paths = files.iter().enumerate().map(write).collect::<Vec<_>>();
        let mut variables = BTreeMap::from([("KUBECONFIG".to_owned(), std::env::join_paths(paths).unwrap())]);
        let mut arguments = Vec::new();
        for word in fixture.fill(line).split_whitespace() {
            match word.split_once('=').filter(|_| arguments.is_empty() && !word.starts_with('-')) {
                Some(("HOME", _)) => drop(fixture.write(".kube/config", &fixture.fill(&files[0]))),
                Some(("POD", _)) => {
                    variables.insert("KUBERNETES_SERVICE_HOST".to_owned(), "127.0.0.1".into());
                    let port = fixture.https.rsplit(':').next().unwrap();
                    variables.insert("KUBERNETES_SERVICE_PORT".to_owned(), port.into());
                }
                Some((name, value)) => drop(variables.insert(name.to_owned(), value.into())),
                None => arguments.push(word.to_owned()),
            }
        }
        Self { fixture, variables, arguments }
    }

    async fn connect(&self) -> Result<Connection, String> {
        let command = KubeFlags::augment_args(clap::Command::new("kapr").no_binary_name(true));
        let matches = command.try_get_matches_from(&self.arguments).map_err(|error| error.to_string())?;
        let options = KubeFlags::from_arg_matches(&matches).unwrap().connect_options();
        let mut environment =
            Environment::read(|name| self.variables.get(name).cloned(), Some(self.fixture.path("")), false);
        if let Some(pod) = &mut environment.pod {
            pod.service_account = self.fixture.path("serviceaccount");
        }
        Connection::open(options, environment, Invocation::default()).await.map_err(|error| error.to_string())
    }

    async fn run_kubectl(&self) -> Result<String, String> {
        let kubectl = std::env::var_os("KAPR_TEST_KUBECTL").unwrap_or_else(|| "kubectl".into());
        let mut command = tokio::process::Command::new(&kubectl);
        if self.variables.contains_key("KUBERNETES_SERVICE_HOST") {
            command = tokio::process::Command::new("unshare");
            command.args(["--map-root-user", "--mount", "sh", "-c", MOUNT_SERVICE_ACCOUNT]);
            command.arg(self.fixture.path("serviceaccount")).arg(kubectl);
        }
        command
            .args(["create", "configmap", "who", "--validate=false", "-o", "jsonpath={.data.who}"])
            .args(&self.arguments);
        command.env_clear().envs(&self.variables).env("PATH", std::env::var_os("PATH").unwrap());
        // Without this variable, kubectl's default server is localhost:8080.
        command.env("KUBERNETES_MASTER", format!("{}/default-server", self.fixture.http));
        command.env("HOME", self.fixture.path("")).current_dir(self.fixture.path("")).stdin(Stdio::null());
        let output = command.output().await.expect("kubectl and unshare are installed");
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    /// How the client's result differs from the expected one.
    async fn difference(&self, client: Client, expected: &str) -> Option<String> {
        let (of_kapr, of_kubectl) = expected.split_once(" | kubectl: ").unwrap_or((expected, expected));
        let (expected, result) = match client {
            Client::Kapr => (of_kapr, async { who(&self.connect().await?).await }.await),
            Client::Kubectl => (of_kubectl, self.run_kubectl().await),
        };
        let is_expected = match (expected.strip_prefix("refused: "), &result) {
            (None, Ok(actual)) => *actual == self.fixture.fill(expected),
            (Some(fragment), Err(error)) => client == Client::Kubectl || error.contains(fragment),
            _ => false,
        };
        let kubeconfig = std::fs::read_to_string(self.fixture.path("config-0")).unwrap_or_default();
        if !is_expected {
            Some(format!("{result:?} instead of {expected}"))
        } else if self.fixture.path("ran").exists() != expected.contains("of-the-plugin") {
            Some("the plugin must run only for its token".to_owned())
        } else {
            kubeconfig.contains("refresh-token: first").then(|| "the new refresh token was not saved".to_owned())
        }
    }
}

async fn who(connection: &Connection) -> Result<String, String> {
    let request = Request::post(format!("/api/v1/namespaces/{}/configmaps", connection.namespace)).body(Vec::new());
    let echo = connection.write.request::<Value>(request.unwrap()).await.map_err(|error| format_error(&error))?;
    Ok(echo["data"]["who"].as_str().unwrap().to_owned())
}

fn kubeconfig(cluster: &str, user: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Config, current-context: c,
        contexts: [{{name: c, context: {{cluster: one, user: ann}}}}],
        clusters: [{{name: one, cluster: {{{cluster}}}}}, {{name: plain, cluster: {{server: HTTP}}}}],
        users: [{{name: ann, user: {{{user}}}}}, {{name: eve, user: {{token: of-eve}}}}]}}"
    )
}

fn needs_kubectl_1_35(line: &str) -> bool {
    line.contains("--as-user-extra")
}

/// Checks the rows whose command lines are selected.
async fn assert_table(client: Client, is_selected: fn(&str) -> bool) {
    let entries = table::ENTRIES
        .iter()
        .map(|(name, cluster, user, line, expected)| (name, vec![kubeconfig(cluster, user)], line, expected));
    let files = table::FILES.iter().map(|(name, files, line, expected)| {
        (name, files.iter().map(|file| format!("---\n{file}")).collect(), line, expected)
    });
    let mut differences = Vec::new();
    for (name, files, line, expected) in entries.chain(files).filter(|(_, _, line, _)| is_selected(line)) {
        let difference = Call::prepare(&files, line).await.difference(client, expected).await;
        differences.extend(difference.map(|difference| format!("{name}: {difference}")));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn kapr_matches_the_table() {
    assert_table(Client::Kapr, |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl 1.34 or newer (PATH or KAPR_TEST_KUBECTL), and unshare"]
async fn kubectl_matches_the_table() {
    assert_table(Client::Kubectl, |line| !needs_kubectl_1_35(line)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kubectl 1.35 or newer (PATH or KAPR_TEST_KUBECTL)"]
async fn kubectl_1_35_matches_the_rest_of_the_table() {
    assert_table(Client::Kubectl, needs_kubectl_1_35).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_runs_again_after_its_kubeconfig_is_removed() {
    let file = kubeconfig("server: HTTPS, certificate-authority: ca.crt", "exec: PLUGIN");
    let call = Call::prepare(&[file], "").await;
    let connection = call.connect().await.unwrap();
    for name in ["config-0", "ran"] {
        std::fs::remove_file(call.fixture.path(name)).unwrap();
    }
    connection.reconnect().await.unwrap();
    assert!(call.fixture.path("ran").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_piped_kubeconfig_can_be_loaded_again() {
    use std::io::Write as _;
    use std::os::fd::AsRawFd as _;
    let (reader, mut writer) = std::io::pipe().unwrap();
    let call = Call::prepare(&[], &format!("--kubeconfig /dev/fd/{}", reader.as_raw_fd())).await;
    let file = kubeconfig("server: HTTPS, certificate-authority: DIR/ca.crt", "token: t");
    writer.write_all(call.fixture.fill(&file).as_bytes()).unwrap();
    drop(writer);
    let connection = call.connect().await.unwrap();
    connection.reconnect().await.unwrap();
    assert_eq!(who(&connection).await.unwrap(), "https Bearer t");
}

#[rstest]
#[case::new_token("token: t", "token: u", "https Bearer u")]
#[case::other_user("user: ann", "user: eve", "https Bearer t")]
#[case::deleted_context("name: c,", "name: d,", "https Bearer t")]
#[tokio::test(flavor = "multi_thread")]
async fn a_reconnect_keeps_the_user(#[case] old: &str, #[case] new: &str, #[case] expected: &str) {
    let file = kubeconfig("server: HTTPS, certificate-authority: ca.crt", "token: t");
    let edited = file.replace(old, new);
    let call = Call::prepare(&[file], "").await;
    let connection = call.connect().await.unwrap();
    call.fixture.write("config-0", &call.fixture.fill(&edited));
    connection.reconnect().await.unwrap();
    assert_eq!(who(&connection).await.unwrap(), expected);
}

async fn with_expired_oidc_token(issuer: &str) -> Call {
    let user = format!("auth-provider: {{name: oidc, config: {{{issuer}, id-token: EXPIRED, refresh-token: first}}}}");
    Call::prepare(&[kubeconfig("server: HTTPS, certificate-authority: ca.crt", &user)], "").await
}

/// A signal would leave the file behind, and kubectl could no longer write the kubeconfig.
#[tokio::test(flavor = "multi_thread")]
async fn no_lock_file_exists_while_the_issuer_is_slow() {
    let issuer = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let call =
        with_expired_oidc_token(&format!("client-id: a, idp-issuer-url: 'http://{}'", issuer.local_addr().unwrap()))
            .await;
    let mut connecting = Box::pin(call.connect());
    tokio::select! {
        result = &mut connecting => panic!("the issuer has not answered: {result:?}"),
        _ = issuer.accept() => assert!(!call.fixture.path("config-0.lock").exists()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refreshed_tokens_reach_every_link_of_the_kubeconfig() {
    let call = with_expired_oidc_token("ISSUER").await;
    std::fs::hard_link(call.fixture.path("config-0"), call.fixture.path("link")).unwrap();
    call.connect().await.unwrap();
    assert!(std::fs::read_to_string(call.fixture.path("link")).unwrap().contains("refresh-token: second"));
}

#[tokio::test]
async fn a_service_account_without_its_authority_is_refused() {
    let call = Call::prepare(&[], "POD=1").await;
    std::fs::remove_file(call.fixture.path("serviceaccount/ca.crt")).unwrap();
    assert_eq!(call.difference(Client::Kapr, "refused: serviceaccount/ca.crt").await, None);
}

#[tokio::test]
async fn an_unsupported_client_key_is_refused_with_the_supported_ones() {
    let user = "client-certificate: ann.crt, client-key: ann.key";
    let call = Call::prepare(&[kubeconfig("server: HTTPS, certificate-authority: ca.crt", user)], "").await;
    // The key is not in the format that its label names.
    let key = std::fs::read_to_string(call.fixture.path("ann.key")).unwrap();
    call.fixture.write("ann.key", &key.replace("PRIVATE", "RSA PRIVATE"));
    assert_eq!(call.difference(Client::Kapr, "refused: use RSA with 2048 to 4096 bits").await, None);
}
