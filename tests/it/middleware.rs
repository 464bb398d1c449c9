//! The Kubernetes client's headers, retries, deadlines, warnings, proxy support and credential refresh, tested against
//! a real HTTP server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kapr::cluster::client::connection::{ConnectError, ConnectOptions, Connection, Impersonation, Invocation};
use kapr::cluster::client::environment::Environment;
use kapr::cluster::client::middleware::Hooks;
use kapr::cluster::errors::{format_error, request_error};
use kube::Api;
use kube::api::{ListParams, PostParams};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use wiremock::matchers::{header, method, path};
use wiremock::{Mock, MockServer, ResponseTemplate};

use crate::support::tls::TlsTerminator;

fn options(server: &str) -> ConnectOptions {
    ConnectOptions { server: Some(server.to_owned()), ..ConnectOptions::default() }
}

async fn open(options: ConnectOptions, invocation: Invocation) -> Connection {
    Connection::open(options, Environment::default(), invocation).await.unwrap()
}

async fn mock_server(template: ResponseTemplate) -> MockServer {
    let server = MockServer::start().await;
    Mock::given(wiremock::matchers::any()).respond_with(template).mount(&server).await;
    server
}

fn pods(client: &kube::Client) -> Api<Pod> {
    Api::namespaced(client.clone(), "shop")
}

fn pod() -> serde_json::Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web-0"}})
}

fn too_many_requests() -> ResponseTemplate {
    ResponseTemplate::new(429).set_body_json(json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 429,
        "reason": "TooManyRequests", "message": "too busy"
    }))
}

#[tokio::test]
async fn requests_carry_identity_and_audit_headers() {
    let server = mock_server(ResponseTemplate::new(200).set_body_json(pod())).await;
    let invocation =
        Invocation { command: "kubectl kapr rollout".to_owned(), session: "first".to_owned(), hooks: Hooks::default() };
    let tls = TlsTerminator::start(*server.address()).await;
    let dir = tempfile::tempdir().unwrap();
    let authority = dir.path().join("ca.crt");
    std::fs::write(&authority, tls.authority.pem()).unwrap();
    let mut options = options(&format!("https://{}", tls.address));
    options.certificate_authority = Some(authority);
    options.token = Some("s3cret".to_owned());
    options.impersonate = Impersonation {
        user: Some("bob".to_owned()),
        groups: vec!["a".to_owned(), "b".to_owned()],
        uid: Some("7".to_owned()),
        extras: vec![("scope".to_owned(), "x".to_owned())],
    };
    let connection = open(options, invocation).await;
    pods(&connection.read).get("web-0").await.unwrap();
    pods(&connection.write).get("web-0").await.unwrap();

    let received = server.received_requests().await.unwrap();
    let values = |index: usize, name: &str| -> Vec<String> {
        received[index].headers.get_all(name).iter().map(|value| value.to_str().unwrap().to_owned()).collect()
    };
    assert_eq!(values(0, "user-agent"), [concat!("kubectl-kapr/", env!("CARGO_PKG_VERSION"))]);
    assert_eq!(values(0, "kubectl-command"), ["kubectl kapr rollout"]);
    assert_eq!(values(0, "kubectl-session"), ["first"]);
    assert_eq!(values(1, "kubectl-session"), ["first"]);
    assert_eq!(values(0, "authorization"), ["Bearer s3cret"]);
    assert_eq!(values(0, "impersonate-user"), ["bob"]);
    assert_eq!(values(0, "impersonate-group"), ["a", "b"]);
    assert_eq!(values(0, "impersonate-uid"), ["7"]);
    assert_eq!(values(0, "impersonate-extra-scope"), ["x"]);
    assert_eq!(connection.user, "the bearer of --token as bob");
}

#[tokio::test]
async fn a_write_is_not_retried() {
    let server = mock_server(too_many_requests().insert_header("Retry-After", "86400")).await;
    let connection = open(options(&server.uri()), Invocation::default()).await;
    let config_maps: Api<ConfigMap> = Api::namespaced(connection.write, "shop");
    let error = config_maps.create(&PostParams::default(), &ConfigMap::default()).await.unwrap_err();
    assert_eq!(format_error(&error), "too busy");
    assert_eq!(server.received_requests().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_read_is_retried_while_the_server_is_busy() {
    let server = MockServer::start().await;
    Mock::given(method("GET")).respond_with(too_many_requests()).up_to_n_times(2).mount(&server).await;
    Mock::given(method("GET")).respond_with(ResponseTemplate::new(200).set_body_json(pod())).mount(&server).await;
    let connection = open(options(&server.uri()), Invocation::default()).await;
    pods(&connection.read).get("web-0").await.unwrap();
    assert_eq!(server.received_requests().await.unwrap().len(), 3);
}

/// A restarted API server rejects non-admins until it has synced its roles.
#[tokio::test]
async fn a_403_right_after_a_restart_is_transient() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let connection = open(options(&format!("http://{}", socket.local_addr().unwrap())), Invocation::default()).await;
    // The port is bound but not listening yet, so the client sees an outage.
    pods(&connection.read).get("web-0").await.unwrap_err();
    let server = MockServer::builder().listener(socket.listen(8).unwrap().into_std().unwrap()).start().await;
    Mock::given(wiremock::matchers::any())
        .respond_with(ResponseTemplate::new(403))
        .up_to_n_times(2)
        .mount(&server)
        .await;
    Mock::given(method("GET")).respond_with(ResponseTemplate::new(200).set_body_json(pod())).mount(&server).await;
    let config_maps: Api<ConfigMap> = Api::namespaced(connection.write, "shop");
    let error = config_maps.create(&PostParams::default(), &ConfigMap::default()).await.unwrap_err();
    // The write gets the first 403 and is reported as not applied. The read gets the second and is retried.
    assert!(!request_error(&error).unwrap().may_have_applied(), "{error}");
    pods(&connection.read).get("web-0").await.unwrap();
}

#[tokio::test]
async fn a_retry_after_beyond_the_deadline_returns_the_response_at_once() {
    let server = mock_server(too_many_requests().insert_header("Retry-After", "86400")).await;
    let mut options = options(&server.uri());
    options.request_timeout = Some(Duration::from_secs(2));
    let connection = open(options, Invocation::default()).await;
    let error = pods(&connection.read).get("web-0").await.unwrap_err();
    assert_eq!(format_error(&error), "too busy");
    assert_eq!(server.received_requests().await.unwrap().len(), 1);
}

#[tokio::test]
async fn an_unresponsive_server_times_out() {
    let server = mock_server(ResponseTemplate::new(200).set_delay(Duration::from_mins(1))).await;
    let mut options = options(&server.uri());
    options.request_timeout = Some(Duration::from_millis(100));
    let connection = open(options, Invocation::default()).await;
    for client in [&connection.read, &connection.write] {
        let error = pods(client).get("web-0").await.unwrap_err();
        let expected = format!(
            "the API server {} did not answer GET /api/v1/namespaces/shop/pods/web-0 within 100ms",
            server.uri()
        );
        assert_eq!(format_error(&error), expected);
        assert!(request_error(&error).unwrap().may_have_applied());
    }
}

#[tokio::test]
async fn a_stalled_body_times_out() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 1]).await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n{").await.unwrap();
        std::future::pending::<()>().await;
    });
    let mut options = options(&format!("http://{address}"));
    options.request_timeout = Some(Duration::from_millis(100));
    let connection = open(options, Invocation::default()).await;
    let error = pods(&connection.read).get("web-0").await.unwrap_err();
    assert!(format_error(&error).ends_with("within 100ms"), "{}", format_error(&error));
    serving.abort();
}

#[tokio::test]
async fn a_broken_connection_differs_from_an_unreachable_server() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connection = open(options(&format!("http://{address}")), Invocation::default()).await;
    let serving = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_exact(&mut [0; 1]).await.unwrap();
    });
    let error = pods(&connection.write).get("web-0").await.unwrap_err();
    assert!(request_error(&error).unwrap().may_have_applied(), "{}", format_error(&error));
    serving.await.unwrap();

    // A closed listener would not do: another test may take its port, or a child process may inherit it until it execs.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    let connection = open(options(&format!("http://{address}")), Invocation::default()).await;
    let error = pods(&connection.write).get("web-0").await.unwrap_err();
    assert_eq!(format_error(&error), format!("cannot reach the API server http://{address}: connection refused"));
    assert!(!request_error(&error).unwrap().may_have_applied());
}

#[tokio::test]
async fn a_watch_outlives_the_deadline() {
    let events = format!("{}\n", json!({"type": "ADDED", "object": pod()}));
    let template =
        ResponseTemplate::new(200).set_body_raw(events, "application/json").set_delay(Duration::from_millis(300));
    let server = mock_server(template).await;
    let mut options = options(&server.uri());
    options.request_timeout = Some(Duration::from_millis(50));
    let connection = open(options, Invocation::default()).await;
    // The watch client has no deadline, and the read client recognizes a watch by its query.
    for client in [&connection.watch, &connection.read] {
        let stream = pods(client).watch(&kube::api::WatchParams::default(), "0").await.unwrap();
        let events: Vec<_> = stream.try_collect().await.unwrap();
        assert_eq!(events.len(), 1);
    }
}

#[tokio::test]
async fn each_warning_is_reported_once_and_each_request_is_traced() {
    let template = ResponseTemplate::new(200)
        .set_body_json(pod())
        .append_header("Warning", r#"299 - "unknown field \"x\"""#)
        .append_header("Warning", r#"299 - "v1 Old is deprecated", 299 - "and another""#);
    let server = mock_server(template).await;
    let warnings = Arc::new(Mutex::new(Vec::new()));
    let traced = Arc::new(Mutex::new(Vec::new()));
    let (warning_sink, trace_sink) = (Arc::clone(&warnings), Arc::clone(&traced));
    let hooks = Hooks {
        warning: Some(Arc::new(move |text: &str| warning_sink.lock().unwrap().push(text.to_owned()))),
        request: Some(Arc::new(move |request: &kapr::cluster::client::middleware::RequestTrace| {
            trace_sink.lock().unwrap().push(request.to_string());
        })),
        ..Hooks::default()
    };
    let mut options = options(&server.uri());
    options.token = Some("s3cret".to_owned());
    let connection = open(options, Invocation { hooks, ..Invocation::default() }).await;
    pods(&connection.read).get("web-0").await.unwrap();
    pods(&connection.write).get("web-0").await.unwrap();
    assert_eq!(*warnings.lock().unwrap(), ["unknown field \"x\"", "v1 Old is deprecated", "and another"]);
    let traced = traced.lock().unwrap();
    assert_eq!(traced.len(), 2);
    let start = format!("GET {}/api/v1/namespaces/shop/pods/web-0 200 OK in ", server.uri());
    assert!(traced[0].starts_with(&start) && traced[0].ends_with(" milliseconds"), "{}", traced[0]);
    assert!(!traced.join(" ").contains("s3cret"));
}

#[tokio::test]
async fn an_html_response_is_reported_as_a_web_page() {
    let page = "<html><title>Please log in</title></html>".repeat(1000);
    for status in [200, 502] {
        let server =
            mock_server(ResponseTemplate::new(status).set_body_raw(page.clone(), "text/html; charset=utf-8")).await;
        let connection = open(options(&server.uri()), Invocation::default()).await;
        let error = pods(&connection.read).list(&ListParams::default()).await.unwrap_err();
        let text = format_error(&error);
        assert!(text.contains("answered GET /api/v1/namespaces/shop/pods with a web page (HTTP"), "{text}");
        assert!(text.len() < 250, "{text}");
        assert_eq!(request_error(&error).unwrap().may_have_applied(), status == 502);
    }
}

#[tokio::test]
async fn a_read_is_retried_after_a_load_balancers_error_page() {
    let server = MockServer::start().await;
    let page = ResponseTemplate::new(502).set_body_raw("<html>Bad Gateway</html>", "text/html");
    Mock::given(method("GET")).respond_with(page).up_to_n_times(1).expect(1).mount(&server).await;
    Mock::given(method("GET")).respond_with(ResponseTemplate::new(200).set_body_json(pod())).mount(&server).await;
    let connection = open(options(&server.uri()), Invocation::default()).await;
    pods(&connection.read).get("web-0").await.unwrap();
}

#[tokio::test]
async fn clock_skew_comes_from_the_date_header() {
    let server_time = jiff::Timestamp::now() + jiff::SignedDuration::from_mins(5);
    let date = jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&server_time).unwrap();
    let server = mock_server(ResponseTemplate::new(200).set_body_json(pod()).insert_header("Date", date)).await;
    let connection = open(options(&server.uri()), Invocation::default()).await;
    assert_eq!(connection.clock_skew(), None);
    pods(&connection.read).get("web-0").await.unwrap();
    let skew = connection.clock_skew().unwrap();
    assert!((skew - jiff::SignedDuration::from_mins(5)).abs() < jiff::SignedDuration::from_secs(3), "{skew}");
}

fn write_tls_kubeconfig(dir: &std::path::Path, tls: &TlsTerminator, user: &serde_json::Value) -> std::path::PathBuf {
    write_kubeconfig(
        dir,
        &json!({"server": format!("https://{}", tls.address), "certificate-authority-data": tls.authority.base64_pem()}),
        user,
    )
}

fn write_kubeconfig(
    dir: &std::path::Path,
    cluster: &serde_json::Value,
    user: &serde_json::Value,
) -> std::path::PathBuf {
    let file = dir.join("config");
    let text = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "one", "user": "ann"}}],
        "clusters": [{"name": "one", "cluster": cluster}],
        "users": [{"name": "ann", "user": user}],
    });
    std::fs::write(&file, text.to_string()).unwrap();
    file
}

/// Serves one connection as a SOCKS5 proxy that requires a password (RFC 1929), and relays it to `server` whatever
/// destination it requests. Returns the user and the password that it received.
async fn socks_proxy(listener: tokio::net::TcpListener, server: std::net::SocketAddr) -> [String; 2] {
    async fn read_length_prefixed(stream: &mut tokio::net::TcpStream) -> Vec<u8> {
        let mut bytes = vec![0; stream.read_u8().await.unwrap().into()];
        stream.read_exact(&mut bytes).await.unwrap();
        bytes
    }
    const PASSWORD_METHOD: u8 = 2;
    let (mut client, _) = listener.accept().await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 5, "the SOCKS version");
    assert!(read_length_prefixed(&mut client).await.contains(&PASSWORD_METHOD), "no password was offered");
    client.write_all(&[5, PASSWORD_METHOD]).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 1, "the version of the password exchange");
    let credentials = [read_length_prefixed(&mut client).await, read_length_prefixed(&mut client).await];
    client.write_all(&[1, 0]).await.unwrap();
    // The CONNECT request for an IPv4 address, and its success reply.
    client.read_exact(&mut [0; 10]).await.unwrap();
    client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.unwrap();
    let mut upstream = tokio::net::TcpStream::connect(server).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut upstream).await });
    credentials.map(|bytes| String::from_utf8(bytes).unwrap())
}

#[tokio::test]
async fn a_socks_proxy_receives_the_credentials_of_its_url() {
    let server = mock_server(ResponseTemplate::new(200).set_body_json(pod())).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_url = format!("socks5://corp%3Aann:p%40ss:word@{}", listener.local_addr().unwrap());
    let proxy = tokio::spawn(socks_proxy(listener, *server.address()));
    let dir = tempfile::tempdir().unwrap();
    let file = write_kubeconfig(dir.path(), &json!({"server": server.uri(), "proxy-url": proxy_url}), &json!({}));
    let connection =
        open(ConnectOptions { kubeconfig: Some(file), ..ConnectOptions::default() }, Invocation::default()).await;
    pods(&connection.write).get("web-0").await.unwrap();
    assert_eq!(proxy.await.unwrap(), ["corp:ann", "p@ss:word"]);
}

/// A TLS server that responds with 401 to every bearer token but this one.
async fn server_accepting(token: &str) -> (MockServer, TlsTerminator) {
    let server = MockServer::start().await;
    Mock::given(header("authorization", format!("Bearer {token}").as_str()))
        .respond_with(ResponseTemplate::new(200).set_body_json(pod()))
        .with_priority(1)
        .mount(&server)
        .await;
    let unauthorized = json!({"kind": "Status", "code": 401, "reason": "Unauthorized", "message": "Unauthorized"});
    Mock::given(path("/api/v1/namespaces/shop/pods/web-0"))
        .respond_with(ResponseTemplate::new(401).set_body_json(unauthorized))
        .mount(&server)
        .await;
    let tls = TlsTerminator::start(*server.address()).await;
    (server, tls)
}

#[tokio::test]
async fn a_401_refreshes_the_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tls) = server_accepting("new").await;
    let file = write_tls_kubeconfig(dir.path(), &tls, &json!({"token": "old"}));
    let options = ConnectOptions { kubeconfig: Some(file), ..ConnectOptions::default() };
    let connection = open(options, Invocation::default()).await;
    // Simulate a new login in another terminal.
    write_tls_kubeconfig(dir.path(), &tls, &json!({"token": "new"}));
    pods(&connection.write).get("web-0").await.unwrap();
    pods(&connection.read).get("web-0").await.unwrap();
    assert_eq!(server.received_requests().await.unwrap().len(), 3, "two requests and one retry");
}

#[tokio::test]
async fn rejected_credentials_are_refreshed_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tls) = server_accepting("never").await;
    let file = write_tls_kubeconfig(dir.path(), &tls, &json!({"token": "old"}));
    let options = ConnectOptions { kubeconfig: Some(file), ..ConnectOptions::default() };
    let connection = open(options, Invocation::default()).await;
    for _ in 0..3 {
        let error = pods(&connection.write).get("web-0").await.unwrap_err();
        assert_eq!(format_error(&error), "the API server does not accept the credentials (Unauthorized)");
    }
    assert_eq!(server.received_requests().await.unwrap().len(), 4, "three requests and one retry");
}

#[tokio::test]
async fn a_refresh_rejects_a_changed_server() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, tls) = server_accepting("new").await;
    let file = write_tls_kubeconfig(dir.path(), &tls, &json!({"token": "old"}));
    let options = ConnectOptions { kubeconfig: Some(file), ..ConnectOptions::default() };
    let connection = open(options, Invocation::default()).await;
    write_kubeconfig(dir.path(), &json!({"server": "https://other:6443"}), &json!({"token": "new"}));
    let error = connection.reconnect().await.unwrap_err();
    assert!(matches!(error, ConnectError::ServerChanged { .. }));
    let error = pods(&connection.write).get("web-0").await.unwrap_err();
    assert!(format_error(&error).contains("now points to https://other:6443"), "{}", format_error(&error));
}

/// Connects with `script` as the credential plugin.
async fn connect_with_plugin(dir: &std::path::Path, tls: &TlsTerminator, script: &str) -> Connection {
    let user = json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script],
    }});
    let kubeconfig = Some(write_tls_kubeconfig(dir, tls, &user));
    open(ConnectOptions { kubeconfig, ..ConnectOptions::default() }, Invocation::default()).await
}

#[tokio::test]
async fn a_credential_plugin_reruns_only_after_a_401_or_expiry() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tls) = server_accepting("t3").await;
    let count = dir.path().join("count");
    // The first token is expired, the second is rejected and the third is valid.
    let script = format!(
        r#"echo run >> {count}
        n=$(wc -l < {count} | tr -d ' ')
        case $n in 1) end='"2020-01-01T00:00:00Z"' ;; *) end='"2999-01-01T00:00:00Z"' ;; esac
        echo "{{\"status\": {{\"token\": \"t$n\", \"expirationTimestamp\": $end}}}}""#,
        count = count.display(),
    );
    let connection = connect_with_plugin(dir.path(), &tls, &script).await;
    let runs = || std::fs::read_to_string(&count).unwrap().lines().count();
    assert_eq!(runs(), 1);
    for _ in 0..3 {
        pods(&connection.write).get("web-0").await.unwrap();
    }
    assert_eq!(runs(), 3);
    assert_eq!(server.received_requests().await.unwrap().len(), 4, "three requests and one retry");
    assert_eq!(connection.valid_until(), Some("2999-01-01T00:00:00Z".parse().unwrap()));
}

#[tokio::test]
async fn a_token_valid_for_under_a_minute_is_used_until_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, tls) = server_accepting("t1").await;
    let count = dir.path().join("count");
    let expiry = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(50);
    let script = format!(
        r#"echo run >> {count}
        echo "{{\"status\": {{\"token\": \"t$(wc -l < {count} | tr -d ' ')\", \"expirationTimestamp\": \"{expiry}\"}}}}""#,
        count = count.display(),
    );
    let connection = connect_with_plugin(dir.path(), &tls, &script).await;
    pods(&connection.write).get("web-0").await.unwrap();
    assert_eq!(std::fs::read_to_string(&count).unwrap().lines().count(), 1);
}

#[tokio::test]
async fn an_existing_client_gets_the_middleware_but_cannot_reconnect() {
    let server = mock_server(ResponseTemplate::new(200).set_body_json(pod())).await;
    let client = kube::Client::try_from(kube::Config::new(server.uri().parse().unwrap())).unwrap();
    let connection = Connection::from_client(client, "shop");
    pods(&connection.read).get("web-0").await.unwrap();
    let received = server.received_requests().await.unwrap();
    assert!(received[0].headers.contains_key("user-agent"));
    assert!(matches!(connection.reconnect().await, Err(ConnectError::NotRebuildable)));
}
