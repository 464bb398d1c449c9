//! The client certificate. kube's loader is not used, because it refuses X.509 version 1, which Go accepts.

use std::path::Path;

use base64::Engine as _;
use kube::config::AuthInfo;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use super::config::{bad_data, read_file};
use super::error::ConnectError;
use super::{credentials, tls};

/// Loads the user's certificate and key, and removes them from `user`.
pub(super) fn take(user: &mut AuthInfo, owner: &str) -> Result<Option<CertifiedKey>, ConnectError> {
    if !credentials::has_certificate(user) {
        return Ok(None);
    }
    let load = |field, data: Option<String>, path: Option<String>| match (data, path) {
        (Some(data), _) => {
            base64::engine::general_purpose::STANDARD.decode(data).map_err(|_| bad_data(field, owner, "is not base64"))
        }
        (None, Some(path)) => read_file(field, Path::new(&path)),
        (None, None) => Err(bad_data(field, owner, "is missing")),
    };
    let chain = load("client certificate", user.client_certificate_data.take(), user.client_certificate.take())?;
    let key = load("client key", credentials::secret(user, "client-key-data"), user.client_key.take())?;
    user.client_key_data = None;
    let chain =
        tls::certificates(&chain).ok_or_else(|| bad_data("client certificate", owner, "holds no PEM certificate"))?;
    let bad_key = |reason| bad_data("client key", owner, reason);
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| bad_key("holds no unencrypted PEM key"))?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| {
        bad_key("is not supported: use RSA with 2048 to 4096 bits, Ed25519, or P-256 or P-384 with its public key")
    })?;
    let identity = CertifiedKey::new(chain, key);
    match identity.keys_match() {
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(bad_key("does not match its certificate")),
        // The server judges a certificate that rustls cannot parse.
        _ => Ok(Some(identity)),
    }
}
