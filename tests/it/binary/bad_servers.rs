//! Invalid or unreachable server addresses, endpoints that are not API servers, and malformed responses. The secrets in
//! these inputs (`hunter2`, `hun/ter2`) must never be printed.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};

use rstest::rstest;

use super::process::TestDir;

/// Serves these bytes on every connection, then closes it.
fn serve_bytes(bytes: Vec<u8>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { return };
            // The request is ignored, and the client may disconnect at any time.
            let mut request = [0; 4096];
            let _ = stream.read(&mut request);
            let _ = stream.write_all(&bytes);
        }
    });
    address
}

fn http(status: &str, header: &str, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\n{header}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
        .into_bytes()
}

/// A short timeout, because a broken connection is retried until the deadline.
const SHORT_TIMEOUT: &str = "--request-timeout=3s";

const JSON: &str = "Content-Type: application/json";

#[rstest]
#[case::login_page(
    http("200 OK", "Content-Type: text/html; charset=utf-8", "<html>\x1b[2J"),
    "answered GET /version with a web page (HTTP 200 OK): a proxy or login page intercepted the request"
)]
#[case::login_page_in_capitals(
    http("502 Bad Gateway", "Content-Type: Text/HTML", "<html>"),
    "with a web page (HTTP 502 Bad Gateway)"
)]
#[case::login_page_without_type(http("200 OK", "X: y", "\n <!DOCTYPE html>"), "with a web page (HTTP 200 OK)")]
#[case::redirect(
    http("302 Found", "Location: https://login.example/?session=hunter2", ""),
    "with a redirect (HTTP 302): a login page intercepted the request, or this is not an API server"
)]
#[case::other_json(http("200 OK", JSON, "{\"hello\":1}"), "is this the address of an API server?")]
#[case::truncated(http("200 OK", JSON, "{\"major\":\"1"), "the response is truncated")]
#[case::control_characters(
    http("200 OK", JSON, "{\"major\":\"\\u001b[2J\",\"minor\":\"\u{202e}\",\"gitVersion\":\"x\"}"),
    "not a Kubernetes version"
)]
#[case::another_protocol(b"SSH-2.0-OpenSSH_9.9\r\n".to_vec(), "the connection to the API server")]
#[case::empty_response(Vec::new(), "the connection to the API server")]
#[case::unauthorized(
    http("401 Unauthorized", JSON, "{\"kind\":\"Status\",\"message\":\"Unauthorized\",\"code\":401}"),
    "does not accept the credentials"
)]
#[case::forged_message(
    http(
        "403 Forbidden",
        JSON,
        "{\"kind\":\"Status\",\"status\":\"Failure\",\"code\":403,\"message\":\"a\\u001b[2J\\r\\nerror: \\u202eforged\\u200b\"}"
    ),
    "cannot read the server version: a"
)]
fn not_an_api_server(#[case] response: Vec<u8>, #[case] expected: &str) {
    let workdir = TestDir::new();
    let server = format!("http://{}", serve_bytes(response));
    for command in [&["status"][..], &["plan", "deploy/web", "--set=a=requests.cpu=1"], &["resume", "deploy/web"]] {
        let output = workdir.run(&[command, &["--server", &server, SHORT_TIMEOUT]].concat());
        let hint = format!("hint: run `kubectl cluster-info --server {server}`");
        output.assert_error(1, &["cannot read the server version", expected, &hint]);
        assert!(!output.stderr.contains("hunter"), "{}", output.stderr);
    }
    let checked = workdir.run(&["check", "--server", &server, SHORT_TIMEOUT]);
    assert_eq!(checked.code, Some(7));
    assert!(checked.stdout.contains(expected), "{}", checked.stdout);
    super::process::assert_printable(&checked.stdout);
}

#[rstest]
#[case::connection_refused(
    "http://127.0.0.1:1",
    1,
    "cannot reach the API server http://127.0.0.1:1: connection refused"
)]
#[case::no_such_host("http://nowhere.invalid", 1, "cannot reach the API server http://nowhere.invalid")]
#[case::another_scheme("ftp://ann:hunter2@127.0.0.1", 2, "server address \"ftp://127.0.0.1\" is not a URL")]
#[case::slash_in_the_password(
    "https://ann:hun/ter2@127.0.0.1:1",
    2,
    "server address \"https://127.0.0.1:1\" is not a URL"
)]
#[case::credentials("http://ann:hunter2@127.0.0.1:1", 1, "cannot reach the API server http://127.0.0.1:1")]
fn bad_addresses_are_reported_without_credentials(#[case] server: &str, #[case] code: i32, #[case] expected: &str) {
    let workdir = TestDir::new();
    let output = workdir.run(&["status", "-v=9", "--server", server]);
    assert_eq!(output.code, Some(code), "{output:?}");
    assert!(output.stderr.contains(expected), "{}", output.stderr);
    assert!(!output.stderr.contains("hunter") && !output.stderr.contains("hun/ter"), "{}", output.stderr);
}

#[test]
fn the_server_version_is_sanitized() {
    let workdir = TestDir::new();
    let body = r#"{"major":"1","minor":"37","gitVersion":"v1.37.2\u001b[2J\nforged\u202e","platform":"x"}"#;
    let server = format!("http://{}", serve_bytes(http("200 OK", JSON, body)));
    let checked = workdir.run(&["check", "--server", &server]);
    assert!(checked.stdout.contains("server version v1.37.2\n"), "{}", checked.stdout);
    super::process::assert_printable(&checked.stdout);
    // A response that is not an access review must not be reported as a denial.
    assert!(!checked.stdout.contains("no permission to"), "{}", checked.stdout);
}
