//! The cryptography behind every TLS connection.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// ring, which builds for every platform of a release with only a C compiler.
#[expect(deprecated, reason = "ring has no post-quantum key exchange; servers then agree on a classical one")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Makes [`provider`] the default of the process, which kube and reqwest use. A program that embeds kapr keeps the
/// default that it has installed.
pub fn install() {
    let _ = Arc::unwrap_or_clone(provider()).install_default();
}
