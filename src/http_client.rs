//! Settings shared by the HTTP clients for Prometheus, recommendations, responder hooks and OIDC issuers.

use reqwest::{Client, ClientBuilder};

/// A client builder with kapr's user agent. `is_plain_http` says that the server's URL starts with `http://`.
pub(crate) fn builder(is_plain_http: bool) -> ClientBuilder {
    // The builder panics without a crypto provider. This is a no-op if the binary has already installed one.
    crate::crypto::install();
    let builder = Client::builder().user_agent(concat!("kubectl-kapr/", env!("CARGO_PKG_VERSION")));
    // kapr's container image has no system CA certificates. Building then fails, although plain HTTP needs none.
    if is_plain_http && Client::builder().build().is_err() { builder.tls_certs_only([]) } else { builder }
}

pub(crate) fn is_loopback(url: &reqwest::Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}
