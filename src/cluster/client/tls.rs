//! TLS server certificate verification.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

use crate::crypto;

/// Parses the certificates in a PEM file, up to a damaged block. `None` if there are none.
pub(crate) fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let certificates = CertificateDer::pem_slice_iter(pem).map_while(Result::ok).collect::<Vec<_>>();
    Some(certificates).filter(|certificates| !certificates.is_empty())
}

/// A client configuration that lacks only the client certificate.
pub(crate) fn config_with(
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let builder = ClientConfig::builder_with_provider(crypto::provider());
    Ok(builder.with_safe_default_protocol_versions()?.dangerous().with_custom_certificate_verifier(verifier))
}

/// The usual cause of a handshake failure that kubectl would not have. rustls names it only in its own terms.
pub(crate) fn likely_cause(mut error: &(dyn std::error::Error + 'static)) -> Option<&'static str> {
    while let Some(inner) = error.downcast_ref().and_then(std::io::Error::get_ref) {
        error = inner;
    }
    match error.downcast_ref()? {
        Error::InvalidCertificate(CertificateError::Other(_)) => Some(
            "a server certificate must be X.509 v3, and may be a CA only if it is the certificate-authority itself",
        ),
        Error::AlertReceived(AlertDescription::HandshakeFailure)
        | Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => Some("check the server's certificates: P-521 keys and ECDSA with SHA-512 are not supported"),
        _ => None,
    }
}

/// Accepts a server certificate that is signed by one of `trusted` or, as in Go, is itself one of them.
pub(crate) fn verifier(trusted: Vec<CertificateDer<'static>>) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let ca_verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto::provider()).build();
    let ca_verifier = ca_verifier.map_err(|error| Error::General(error.to_string()))?;
    Ok(Arc::new(TrustVerifier { ca_verifier, trusted }))
}

#[derive(Debug)]
struct TrustVerifier {
    ca_verifier: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for TrustVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |intermediates| {
            self.ca_verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        };
        let result = verify(intermediates);
        let is_trusted_directly = || self.trusted.iter().any(|trusted| trusted == end_entity);
        if result.is_ok() || !is_trusted_directly() {
            return result;
        }
        // Verify again without the intermediates, which are irrelevant to a directly trusted certificate.
        match verify(&[]) {
            // Accept an unknown issuer or a CA flag (`Other`). The verifier checks the validity period before either,
            // so only the server name remains to be checked.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_))) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca_verifier.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca_verifier.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca_verifier.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case::no_common_algorithm(Error::AlertReceived(AlertDescription::HandshakeFailure), "P-521")]
    #[case::unusable_certificate(CertificateError::Other(rustls::OtherError(Arc::new(std::fmt::Error))).into(), "a CA")]
    fn a_failure_that_kubectl_would_not_have_is_explained(#[case] error: Error, #[case] want: &str) {
        assert!(likely_cause(&std::io::Error::other(error)).unwrap().contains(want));
    }
}
