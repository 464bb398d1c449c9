//! HTTP connections inside port-forwards, and a pool that keeps them open between requests.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kube::api::Portforwarder;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use super::service_client::{ServiceError, ServiceResponse, service_response};

/// A load balancer in front of the API server may drop a connection that was idle for longer, without notice.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

/// TLS inside a port-forward.
pub(super) struct ForwardTls {
    pub config: ClientConfig,
    /// The name that the certificate must have.
    pub host: String,
}

/// An HTTP/1.1 connection to a pod's port. Dropping it closes the port-forward.
pub(super) struct ForwardedConnection {
    sender: SendRequest<Full<Bytes>>,
    pod: String,
    port: u16,
}

impl ForwardedConnection {
    pub(super) async fn open(
        mut forward: Portforwarder,
        pod: String,
        port: u16,
        tls: Option<ForwardTls>,
    ) -> Result<Self, ServiceError> {
        let stream = forward
            .take_stream(port)
            .ok_or_else(|| ServiceError::Unreachable("the port-forward opened no stream".to_owned()))?;
        let stream = match tls {
            Some(tls) => start_tls(tls, stream).await?,
            None => Box::new(stream),
        };
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(|error| unreachable_error(&pod, port, &error))?;
        tokio::spawn(async move {
            // Connection errors surface when the body is read.
            let _ = connection.await;
            // The task owns the port-forward to keep it open until the connection ends.
            drop(forward);
        });
        Ok(Self { sender, pod, port })
    }
}

struct IdleConnection {
    connection: ForwardedConnection,
    since: Instant,
}

/// The idle connections to one Service. There are never more than there were concurrent requests.
#[derive(Clone, Default)]
pub(super) struct ForwardPool(Arc<Mutex<Vec<IdleConnection>>>);

impl ForwardPool {
    /// The connection that was used last, if any is still open.
    pub(super) fn take(&self) -> Option<ForwardedConnection> {
        let mut pool = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pool.retain(|idle| idle.since.elapsed() < MAX_IDLE_TIME && !idle.connection.sender.is_closed());
        pool.pop().map(|idle| idle.connection)
    }

    /// Sends a request. The connection joins the pool when the whole response has been read.
    pub(super) async fn send(
        &self,
        mut connection: ForwardedConnection,
        mut request: http::Request<Vec<u8>>,
    ) -> Result<ServiceResponse, ServiceError> {
        let ForwardedConnection { sender, pod, port } = &mut connection;
        let host = http::HeaderValue::from_str(&format!("localhost:{port}"));
        request.headers_mut().extend(host.ok().map(|host| (http::header::HOST, host)));
        let failed = |error| unreachable_error(pod, *port, &error);
        sender.ready().await.map_err(failed)?;
        let response = sender.send_request(request.map(|body| Full::new(Bytes::from(body)))).await.map_err(failed)?;
        let response = service_response(response);
        let pool = Arc::clone(&self.0);
        let release = stream::once(async move {
            let idle = IdleConnection { connection, since: Instant::now() };
            pool.lock().unwrap_or_else(PoisonError::into_inner).push(idle);
            Ok(Bytes::new())
        });
        Ok(ServiceResponse { body: response.body.chain(release).boxed(), ..response })
    }
}

fn unreachable_error(pod: &str, port: u16, error: &hyper::Error) -> ServiceError {
    ServiceError::Unreachable(format!("pod {pod}, port {port}: {error}"))
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

async fn start_tls(
    ForwardTls { config, host }: ForwardTls,
    stream: impl Stream + 'static,
) -> Result<Box<dyn Stream>, ServiceError> {
    let failed = |error: &dyn std::fmt::Display| ServiceError::Unreachable(format!("TLS to {host}: {error}"));
    let name = ServerName::try_from(host.clone()).map_err(|error| failed(&error))?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| failed(&error))?;
    Ok(Box::new(stream))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::TryStreamExt as _;

    use super::*;

    async fn connection() -> ForwardedConnection {
        let (client, server) = tokio::io::duplex(1024);
        let respond = hyper::service::service_fn(|_| async {
            Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from("ok"))))
        });
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), respond));
        let (sender, connection) = http1::handshake(TokioIo::new(client)).await.unwrap();
        tokio::spawn(connection);
        ForwardedConnection { sender, pod: "prometheus-0".to_owned(), port: 9090 }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_reused_after_its_response_until_it_was_idle_for_too_long() {
        let pool = ForwardPool::default();
        let exchange = async |connection| {
            let response = pool.send(connection, http::Request::default()).await.unwrap();
            assert!(pool.take().is_none());
            assert_eq!(response.body.try_collect::<Vec<_>>().await.unwrap().concat(), b"ok");
        };
        exchange(connection().await).await;
        exchange(pool.take().unwrap()).await;
        tokio::time::advance(MAX_IDLE_TIME).await;
        assert!(pool.take().is_none());
    }
}
