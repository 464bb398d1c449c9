//! The sandbox's plain HTTP listener and its kubeconfig, for kubectl, the demo and binary tests.

use std::net::SocketAddr;
use std::path::Path;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::interceptor::ConnectionLost;
use crate::sandbox::Sandbox;

/// A running listener, stopped on drop.
#[derive(Debug)]
pub struct SandboxServer {
    address: SocketAddr,
    task: tokio::task::JoinHandle<()>,
}

impl SandboxServer {
    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A kubeconfig for this listener.
    pub fn kubeconfig(&self) -> String {
        kubeconfig(self.address)
    }

    /// Writes the kubeconfig to a file.
    pub fn write_kubeconfig(&self, path: &Path) -> std::io::Result<()> {
        std::fs::write(path, self.kubeconfig())
    }
}

impl Drop for SandboxServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A kubeconfig with one context named `kapr-sandbox`.
pub fn kubeconfig(address: SocketAddr) -> String {
    format!(
        "apiVersion: v1\nkind: Config\n\
         clusters:\n- name: kapr-sandbox\n  cluster:\n    server: http://{address}\n\
         users:\n- name: sandbox\n  user: {{}}\n\
         contexts:\n- name: kapr-sandbox\n  context:\n    cluster: kapr-sandbox\n    user: sandbox\n    namespace: default\n\
         current-context: kapr-sandbox\n"
    )
}

/// Serves on `address` until the result is dropped. Port 0 picks a free port.
pub(crate) async fn serve(sandbox: Sandbox, address: SocketAddr) -> std::io::Result<SandboxServer> {
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?;
    let task = tokio::spawn(async move {
        let mut connections = tokio::task::JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    if let Ok((socket, _)) = accepted {
                        connections.spawn(connection(sandbox.clone(), socket));
                    }
                }
                Some(_) = connections.join_next() => {}
            }
        }
    });
    Ok(SandboxServer { address, task })
}

async fn connection(sandbox: Sandbox, socket: tokio::net::TcpStream) {
    // Disable Nagle's algorithm, which delays small responses. A failure only costs latency.
    let _ = socket.set_nodelay(true);
    let service = service_fn(move |request: http::Request<Incoming>| {
        let sandbox = sandbox.clone();
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await.map_err(|_| ConnectionLost)?.to_bytes();
            sandbox.handle(http::Request::from_parts(parts, body)).await
        }
    });
    // An error means that the client disconnected or an interceptor dropped the connection.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service).await;
}
