//! The HTTP transport. It replaces kube's, which supports only HTTP/1.1: with HTTP/2, all patches share one connection
//! and watches share others. kube's layers still add the credentials and headers.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _};
use http::{HeaderValue, Request, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::rt::{Read, Write};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connection, HttpConnector};
use hyper_util::client::legacy::{Client as HyperClient, Error as HyperError};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service, ServiceBuilder, ServiceExt as _};
use tower_http::decompression::DecompressionLayer;

use super::middleware::is_stream;
use super::watch_connections::WatchConnections;
use super::{proxy, tls};

/// HTTP/2 keep-alive interval and timeout. A dead connection is detected within their sum.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Flow-control windows. A busy watch must not use up the window of other streams.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;

/// Builds a client from a config with resolved credentials. Blocks on file reads and on a legacy auth provider's
/// command.
pub(crate) fn client(config: &Config, identity: Option<CertifiedKey>, http2: bool) -> kube::Result<Client> {
    let identity = identity.map(Arc::new);
    let tls = if config.cluster_url.scheme_str() == Some("http") {
        // Plain HTTP must also work on a machine without CA certificates.
        rustls::ClientConfig::builder_with_provider(crate::crypto::provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions of TLS")
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth()
    } else {
        tls_config_for(config, identity.clone())?
    };
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    direct.set_nodelay(true);
    direct.set_connect_timeout(config.connect_timeout);
    match &config.proxy_url {
        None => client_with_connector(over_tcp(direct), &tls, config, http2),
        Some(proxy) => match proxy.scheme_str() {
            Some("socks5") => client_with_connector(over_tcp(socks(proxy, direct)), &tls, config, http2),
            Some("http") => client_with_connector(over_tcp(tunnel(proxy, direct)), &tls, config, http2),
            Some("https") => {
                let https =
                    HttpsConnectorBuilder::new().with_tls_config(tls_config_for(config, identity)?).https_or_http();
                client_with_connector(tunnel(proxy, https.enable_http1().wrap_connector(direct)), &tls, config, http2)
            }
            _ => Err(kube::Error::ProxyProtocolUnsupported { proxy_url: Box::new(proxy.clone()) }),
        },
    }
}

/// Erases the connector's type, because the whole HTTP stack is compiled once for each.
fn over_tcp<C>(connector: C) -> BoxCloneSyncService<Uri, TokioIo<TcpStream>, BoxError>
where
    C: Service<Uri, Response = TokioIo<TcpStream>> + Clone + Send + Sync + 'static,
    C::Future: Send + 'static,
    C::Error: Into<BoxError>,
{
    BoxCloneSyncService::new(connector.map_err(Into::into))
}

fn socks<C>(proxy: &Uri, connector: C) -> SocksV5<C> {
    let socks = SocksV5::new(proxy.clone(), connector);
    match proxy::socks_credentials(proxy) {
        Some((user, password)) => socks.with_auth(user, password),
        None => socks,
    }
}

fn tunnel<C>(proxy: &Uri, connector: C) -> Tunnel<C> {
    let tunnel = Tunnel::new(proxy.clone(), connector);
    match proxy::basic_credentials(proxy)
        .and_then(|pair| HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(pair))).ok())
    {
        Some(header) => tunnel.with_auth(header),
        None => tunnel,
    }
}

fn client_with_connector<C>(
    connector: C,
    tls: &rustls::ClientConfig,
    config: &Config,
    http2: bool,
) -> kube::Result<Client>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + Read + Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: Into<BoxError>,
{
    let http1_client = pooled_client(connector.clone(), tls, config, /* http2 */ false)?;
    let default_client =
        if http2 { pooled_client(connector.clone(), tls, config, http2)? } else { http1_client.clone() };
    // Watches get their own connections. Queued behind many responses, a watch falls behind and the server closes it.
    let watch_connections = Arc::new(WatchConnections::new({
        let http1_client = &http1_client;
        move || if http2 { pooled_client(connector.clone(), tls, config, http2) } else { Ok(http1_client.clone()) }
    })?);
    let send = tower::service_fn(move |request: Request<Body>| {
        // WebSocket upgrades require HTTP/1.1.
        let is_upgrade = request.headers().contains_key(http::header::UPGRADE);
        let reserved = (is_stream(&request) && !is_upgrade).then(|| watch_connections.reserve());
        let client = if is_upgrade { &http1_client } else { reserved.as_deref().unwrap_or(&default_client) };
        client.clone().oneshot(request).map_ok(|response| response.map(|body| holding(body, reserved)))
    });
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .layer(DecompressionLayer::new().gzip(!config.disable_compression))
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(send);
    Ok(Client::new(service, config.default_namespace.clone()))
}

/// A body that keeps `value` until it is dropped.
fn holding<T: Send + 'static>(body: Incoming, value: T) -> impl hyper::body::Body<Data = Bytes, Error = hyper::Error> {
    body.map_frame(move |frame| {
        let _held = &value;
        frame
    })
}

/// kube's TLS config, with kapr's client certificate and server certificate verifier.
fn tls_config_for(config: &Config, identity: Option<Arc<CertifiedKey>>) -> kube::Result<rustls::ClientConfig> {
    let mut tls = config.rustls_client_config()?;
    if let Some(identity) = identity {
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    }
    // Keep kube's verifier for system roots, and for the in-cluster CA file, which kube reloads.
    if let Some(trusted) = &config.root_cert
        && config.root_cert_file.is_none()
        && !config.accept_invalid_certs
    {
        let trusted = trusted.iter().map(|der| der.clone().into()).collect();
        let verifier = tls::verifier(trusted).map_err(|error| kube::Error::Service(Box::new(error)))?;
        tls.dangerous().set_certificate_verifier(verifier);
    }
    Ok(tls)
}

/// Builds a connection pool that negotiates HTTP/2, or uses only HTTP/1.1.
fn pooled_client<C>(
    connector: C,
    tls: &rustls::ClientConfig,
    config: &Config,
    http2: bool,
) -> kube::Result<
    impl Service<Request<Body>, Response = http::Response<Incoming>, Error = HyperError, Future: Send>
    + Clone
    + Send
    + Sync
    + 'static,
>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + Read + Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: Into<BoxError>,
{
    let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http();
    if let Some(name) = &config.tls_server_name {
        let name = name.clone().try_into().map_err(|error| kube::Error::Service(Box::new(error)))?;
        builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    let builder = builder.enable_http1();
    let https =
        if http2 { builder.enable_http2().wrap_connector(connector) } else { builder.wrap_connector(connector) };
    let connect_timeout = config.connect_timeout.unwrap_or(Duration::MAX);
    // The connect timeout includes the proxy and TLS handshakes.
    let with_timeout = https.map_future(move |connecting| {
        let timed = tokio::time::timeout(connect_timeout, connecting);
        timed.map(|outcome| outcome.unwrap_or_else(|elapsed| Err(BoxError::from(elapsed)))).boxed()
    });
    Ok(HyperClient::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .http2_keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .http2_keep_alive_while_idle(false)
        .http2_initial_stream_window_size(STREAM_WINDOW)
        .http2_initial_connection_window_size(CONNECTION_WINDOW)
        .build(with_timeout))
}
