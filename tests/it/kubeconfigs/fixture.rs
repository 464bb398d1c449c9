//! Credentials in a directory, and loopback servers that echo who sent each request and also act as an OIDC issuer.

use std::convert::Infallible;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::support::tls::{Authority, Identity};

/// Prints a token that shows a variable, the number of arguments, and whether the cluster was described.
const LOGIN: &str = r#"#!/bin/sh
case $KUBERNETES_EXEC_INFO in *'"server":"https://127.0.0.1'*) cluster=-with-cluster ;; esac
echo '{"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential", "spec": {},
  "status": {"expirationTimestamp": "2100-01-01T00:00:00Z", "token": "'"login-$AWS_PROFILE-$#$cluster"'"}}'
"#;

pub struct Fixture {
    dir: tempfile::TempDir,
    pub http: String,
    pub https: String,
}

fn id_token(expiry: u64) -> String {
    format!("e30.{}.x", URL_SAFE_NO_PAD.encode(json!({"exp": expiry}).to_string()))
}

fn fresh_id_token() -> String {
    id_token(4_000_000_000)
}

fn exec_credential(status: &Value) -> String {
    json!({"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential", "status": status})
        .to_string()
}

/// A DER element.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    let length = match content.len() {
        0..128 => vec![length[1]],
        128..256 => vec![0x81, length[1]],
        _ => vec![0x82, length[0], length[1]],
    };
    [&[tag][..], &length, content].concat()
}

/// A self-signed X.509 version 1 certificate, which rcgen cannot issue.
fn version_1_identity() -> Identity {
    use rcgen::{PublicKeyData as _, SigningKey as _};
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let sequence = |parts: &[&[u8]]| der(0x30, &parts.concat());
    let ecdsa_with_sha256 = sequence(&[&der(6, &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2])]);
    let name = sequence(&[&der(0x31, &sequence(&[&der(6, &[0x55, 4, 3]), &der(0x0c, b"old")]))]);
    let validity = sequence(&[&der(0x17, b"200101000000Z"), &der(0x17, b"490101000000Z")]);
    let body = sequence(&[&der(2, &[1]), &ecdsa_with_sha256, &name, &validity, &name, &key.subject_public_key_info()]);
    let signature = der(3, &[&[0][..], &key.sign(&body).unwrap()].concat());
    let encoded = STANDARD.encode(sequence(&[&body, &ecdsa_with_sha256, &signature]));
    let certificate = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
    Identity { certificate, key: key.serialize_pem() }
}

impl Fixture {
    pub async fn open() -> Self {
        let (plain, secure) = (listen().await, listen().await);
        let http = format!("http://{}", plain.local_addr().unwrap());
        let https = format!("https://{}", secure.local_addr().unwrap());
        let fixture = Self { dir: tempfile::tempdir().unwrap(), http, https };
        let authority = Authority::new("authority");
        let server = authority.issue("server", &["127.0.0.1", "inside"]);
        let clients =
            [("ann", authority.issue("ann", &[])), ("bob", authority.issue("bob", &[])), ("old", version_1_identity())];
        fixture.write_files(&authority, &server, &clients);
        let known = clients
            .map(|(name, client)| (CertificateDer::from_pem_slice(client.certificate.as_bytes()).unwrap(), name));
        tokio::spawn(async move {
            while let Ok((socket, _)) = plain.accept().await {
                tokio::spawn(serve(socket, "http".to_owned()));
            }
        });
        let (acceptor, known) = (acceptor(&server), Arc::new(known));
        tokio::spawn(async move {
            while let Ok((socket, _)) = secure.accept().await {
                let (acceptor, known) = (acceptor.clone(), known.clone());
                tokio::spawn(async move {
                    let Ok(socket) = acceptor.accept(socket).await else { return };
                    let peer_certificate = socket.get_ref().1.peer_certificates().and_then(<[_]>::first);
                    let name = known.iter().find(|(certificate, _)| Some(certificate) == peer_certificate);
                    let name = name.map_or_else(String::new, |(_, name)| format!(" {name}"));
                    serve(socket, format!("https{name}")).await;
                });
            }
        });
        fixture
    }

    fn write_files(&self, authority: &Authority, server: &Identity, clients: &[(&str, Identity)]) {
        self.write("ca.crt", &authority.pem());
        self.write("other.crt", &Authority::new("other").pem());
        self.write("server.crt", &server.certificate);
        self.write("token", "of-the-file\n");
        // The plugin leaves the marker file `ran` and prints its argument.
        self.write("plugin", "#!/bin/sh\ntouch \"$(dirname \"$0\")/ran\"\necho \"$1\"\n");
        std::fs::set_permissions(self.write("login", LOGIN), std::fs::Permissions::from_mode(0o755)).unwrap();
        for (name, client) in clients {
            self.write(&format!("{name}.crt"), &client.certificate);
            self.write(&format!("{name}.key"), &client.key);
        }
        let (empty, ann) = (json!({"token": "t", "clientCertificateData": "", "clientKeyData": ""}), &clients[0].1);
        self.write("empty-fields.json", &exec_credential(&empty));
        let certificate = json!({"clientCertificateData": ann.certificate, "clientKeyData": ann.key});
        self.write("certificate.json", &exec_credential(&certificate));
        self.write("serviceaccount/ca.crt", &authority.pem());
        self.write("serviceaccount/token", "of-the-pod\n");
        self.write("serviceaccount/namespace", "runners");
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Replaces the placeholders: `HTTP` and `HTTPS` (server URLs), `BARE` (the HTTP address without a scheme), `DIR`
    /// (the fixture's directory), `PLUGIN` (an `exec` entry that returns the token `of-the-plugin`), `V1BETA1` (a
    /// plugin's API version), `ISSUER` (the settings of the OIDC issuer), `FRESH` and `EXPIRED` (ID tokens), and
    /// `BASE64(FILE)` and `WRAPPED(FILE)` (a file's content in one line or several).
    pub fn fill(&self, text: &str) -> String {
        let plugin = "{apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: sh, args: [DIR/plugin, \
                      '{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\"status\":{\"token\":\"of-the-plugin\"}}']}";
        let issuer =
            "idp-issuer-url: 'HTTPS', idp-certificate-authority: DIR/ca.crt, client-id: id, client-secret: secret";
        let mut text = text
            .replace("PLUGIN", plugin)
            .replace("ISSUER", issuer)
            .replace("V1BETA1", "apiVersion: client.authentication.k8s.io/v1beta1")
            .replace("FRESH", &fresh_id_token())
            .replace("EXPIRED", &id_token(1000))
            .replace("BARE", self.http.trim_start_matches("http://"))
            .replace("HTTPS", &self.https)
            .replace("HTTP", &self.http)
            .replace("DIR", &self.dir.path().display().to_string());
        for name in ["ca.crt", "ann.crt", "ann.key"] {
            let encoded = STANDARD.encode(std::fs::read(self.path(name)).unwrap());
            let lines = encoded.as_bytes().chunks(76).map(String::from_utf8_lossy).collect::<Vec<_>>();
            text = text.replace(&format!("BASE64({name})"), &encoded);
            text = text.replace(&format!("WRAPPED({name})"), &format!("\"{}\\n\"", lines.join("\\n")));
        }
        text
    }
}

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// Asks for a client certificate and takes any, because rustls cannot verify one of version 1.
#[derive(Debug)]
struct AnyClient;

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        kapr::crypto::provider().signature_verification_algorithms.supported_schemes()
    }
}

fn acceptor(server: &Identity) -> TlsAcceptor {
    let chain = vec![CertificateDer::from_pem_slice(server.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(server.key.as_bytes()).unwrap();
    let builder =
        ServerConfig::builder_with_provider(kapr::crypto::provider()).with_safe_default_protocol_versions().unwrap();
    let config = builder.with_client_cert_verifier(Arc::new(AnyClient)).with_single_cert(chain, key);
    TlsAcceptor::from(Arc::new(config.unwrap()))
}

async fn serve(socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, client: String) {
    let service = service_fn(move |request: Request<Incoming>| {
        let client = client.clone();
        async move {
            let (status, body) = answer(request, &client).await;
            let response = Response::builder().status(status).header("content-type", "application/json");
            Ok::<_, Infallible>(response.body(Full::new(Bytes::from(body.to_string()))).unwrap())
        }
    });
    // A client disconnect is not an error.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service).await;
}

/// The echo is a `ConfigMap`, because `kubectl create configmap` shows its namespace without discovery.
async fn answer(request: Request<Incoming>, client: &str) -> (u16, Value) {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let headers =
        |name: &str| head.headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect::<Vec<_>>();
    let Some((prefix, rest)) = head.uri.path().split_once("/api/v1/namespaces/") else {
        let may_refresh = String::from_utf8_lossy(&body).contains("refresh_token=first");
        return match head.uri.path() {
            "/.well-known/openid-configuration" => {
                (200, json!({"token_endpoint": format!("https://{}/token", headers("host")[0])}))
            }
            "/token" if may_refresh => {
                (200, json!({"access_token": "a", "id_token": fresh_id_token(), "refresh_token": "second"}))
            }
            "/token" => (400, json!({"error": "invalid_grant"})),
            _ => (404, json!({})),
        };
    };
    let namespace = rest.split('/').next().filter(|name| *name != "default");
    let parts = [
        (" ", headers("authorization")),
        (" as ", headers("impersonate-user")),
        (" in ", headers("impersonate-group")),
        (" k=", headers("impersonate-extra-k")),
        (" l=", headers("impersonate-extra-l")),
        (" at ", Vec::from_iter(Some(prefix).filter(|path| !path.is_empty()))),
        (" -n ", Vec::from_iter(namespace)),
    ];
    let parts = parts.iter().flat_map(|(label, values)| values.iter().flat_map(move |value| [*label, *value]));
    let who = std::iter::once(client).chain(parts).collect::<String>();
    (201, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "who"}, "data": {"who": who}}))
}
