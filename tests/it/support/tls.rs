//! TLS for test servers, with a CA generated per test. Clients send credentials only over TLS. Must not depend on the
//! `kapr` crate.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// A self-signed certificate authority.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, as PEM.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

fn params(name: &str, addresses: &[&str]) -> CertificateParams {
    let addresses = addresses.iter().map(|address| (*address).to_owned()).collect::<Vec<_>>();
    let mut params = CertificateParams::new(addresses).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl Authority {
    pub fn new(name: &str) -> Self {
        kapr::crypto::install();
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// The certificate as base64, for `certificate-authority-data`.
    pub fn base64_pem(&self) -> String {
        base64::engine::general_purpose::STANDARD.encode(self.pem())
    }

    /// Issues a server certificate for `addresses`, or a client certificate if there are none.
    pub fn issue(&self, name: &str, addresses: &[&str]) -> Identity {
        let key = KeyPair::generate().unwrap();
        let certificate = params(name, addresses).signed_by(&key, &self.0).unwrap();
        Identity { certificate: certificate.pem(), key: key.serialize_pem() }
    }

    /// A TLS acceptor that accepts, but does not require, client certificates from this CA.
    pub fn acceptor(&self, server: &Identity) -> TlsAcceptor {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), kapr::crypto::provider());
        let verifier = clients.allow_unauthenticated().build().unwrap();
        let chain = vec![CertificateDer::from_pem_slice(server.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(server.key.as_bytes()).unwrap();
        let builder = ServerConfig::builder_with_provider(kapr::crypto::provider())
            .with_safe_default_protocol_versions()
            .unwrap();
        let config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key).unwrap();
        TlsAcceptor::from(Arc::new(config))
    }
}

/// A TLS terminator for a plain HTTP server. It runs until the test's runtime ends.
pub struct TlsTerminator {
    pub address: SocketAddr,
    pub authority: Authority,
    /// The server certificate, as PEM.
    pub certificate: String,
}

impl TlsTerminator {
    pub async fn start(server: SocketAddr) -> Self {
        let authority = Authority::new("front");
        let identity = authority.issue("server", &["127.0.0.1"]);
        let acceptor = authority.acceptor(&identity);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    let Ok(mut secure) = acceptor.accept(socket).await else { return };
                    let mut plain = TcpStream::connect(server).await.unwrap();
                    let _ = copy_bidirectional(&mut secure, &mut plain).await;
                });
            }
        });
        Self { address, authority, certificate: identity.certificate }
    }
}
