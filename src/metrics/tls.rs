//! The TLS settings for Prometheus, shared by URLs and port-forwards.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::error::MetricsErrorKind;
use crate::cluster::client::tls::{certificates, config_with, verifier};
use crate::core::analysis::source::PrometheusSource;
use crate::crypto;

/// A client certificate and its key, in PEM.
type Identity = (Vec<u8>, Vec<u8>);

pub(super) fn identity(source: &PrometheusSource) -> Result<Option<Identity>, MetricsErrorKind> {
    match (&source.client_certificate_file, &source.client_key_file) {
        (Some(certificate), Some(key)) => Ok(Some((file_bytes(certificate)?, file_bytes(key)?))),
        (None, None) => Ok(None),
        (Some(_), None) | (None, Some(_)) => {
            Err(MetricsErrorKind::Settings("a client certificate and key must be given together".to_owned()))
        }
    }
}

/// The configuration for a CA file, or for no verification; `None` if the system's CAs apply. As in a kubeconfig, the
/// file may hold a CA or the server's own certificate.
pub(super) fn config(source: &PrometheusSource) -> Result<Option<ClientConfig>, MetricsErrorKind> {
    let tls_error = |error: Error| MetricsErrorKind::Settings(format!("TLS cannot be set up: {error}"));
    let missing = |what: &str| MetricsErrorKind::Settings(format!("no {what}"));
    let verifier: Arc<dyn ServerCertVerifier> = match &source.ca_file {
        _ if source.insecure_skip_tls_verify => Arc::new(AnyCertificate),
        Some(file) => {
            let trusted = certificates(&file_bytes(file)?).ok_or_else(|| missing(&format!("certificate in {file}")))?;
            verifier(trusted).map_err(tls_error)?
        }
        None => return Ok(None),
    };
    let builder = config_with(verifier).map_err(tls_error)?;
    let Some((certificate, key)) = identity(source)? else { return Ok(Some(builder.with_no_client_auth())) };
    let chain = certificates(&certificate).ok_or_else(|| missing("certificate in the client certificate file"))?;
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| missing("private key in the client key file"))?;
    builder.with_client_auth_cert(chain, key).map(Some).map_err(tls_error)
}

fn file_bytes(file: &str) -> Result<Vec<u8>, MetricsErrorKind> {
    std::fs::read(file).map_err(|error| MetricsErrorKind::Settings(format!("cannot read {file}: {error}")))
}

/// For `--prometheus-insecure-skip-tls-verify`. A signature by an unverified key proves nothing, and checking it would
/// refuse the X.509 v1 certificates that rustls cannot parse.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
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
        crypto::provider().signature_verification_algorithms.supported_schemes()
    }
}
