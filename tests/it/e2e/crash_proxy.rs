//! A proxy to a real API server that hangs at a chosen write, either before forwarding it or before responding. A test
//! kills kapr there to simulate a crash. Requests are forwarded to `kubectl proxy`, which handles TLS and credentials.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::TestNamespace;

/// The write to hang at, counted from 1.
#[derive(Clone, Copy, Debug)]
pub enum WriteCrashPoint {
    Before(usize),
    After(usize),
}

pub struct CrashProxy {
    pub kubeconfig: PathBuf,
    /// Receives a message when the proxy reaches the crash point.
    pub reached: mpsc::Receiver<()>,
    _folder: TempDir,
    _runtime: tokio::runtime::Runtime,
    kubectl_proxy: Child,
}

impl CrashProxy {
    pub fn open(ns: &TestNamespace, crash_point: WriteCrashPoint) -> Self {
        let mut kubectl_proxy = Command::new(ns.kubectl_path())
            .arg("--kubeconfig")
            .arg(&ns.kubeconfig)
            .args(["proxy", "--port=0"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        // kubectl prints "Starting to serve on 127.0.0.1:40123".
        let mut line = String::new();
        let mut stdout = std::io::BufReader::new(kubectl_proxy.stdout.take().unwrap());
        std::io::BufRead::read_line(&mut stdout, &mut line).unwrap();
        let upstream = line.trim().rsplit(' ').next().unwrap().to_owned();
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let kubeconfig = folder.path().join("kubeconfig");
        let address = listener.local_addr().unwrap();
        std::fs::write(&kubeconfig, kapr::sandbox::kubeconfig(address)).unwrap();
        let (sender, reached) = mpsc::channel();
        let state = Arc::new(CrashProxyState { upstream, crash_point, writes: AtomicUsize::new(0), reached: sender });
        runtime.spawn(serve(listener, state));
        Self { kubeconfig, reached, _folder: folder, _runtime: runtime, kubectl_proxy }
    }
}

impl Drop for CrashProxy {
    fn drop(&mut self) {
        let _ = self.kubectl_proxy.kill();
        let _ = self.kubectl_proxy.wait();
    }
}

struct CrashProxyState {
    upstream: String,
    crash_point: WriteCrashPoint,
    writes: AtomicUsize,
    reached: mpsc::Sender<()>,
}

async fn serve(listener: TcpListener, state: Arc<CrashProxyState>) {
    let client = Client::builder(TokioExecutor::new()).build(HttpConnector::new());
    while let Ok((stream, _)) = listener.accept().await {
        let (state, client) = (Arc::clone(&state), client.clone());
        let service = service_fn(move |request| forward(Arc::clone(&state), client.clone(), request));
        tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn forward(
    state: Arc<CrashProxyState>,
    client: Client<HttpConnector, Incoming>,
    mut request: Request<Incoming>,
) -> Result<Response<http_body_util::combinators::BoxBody<bytes::Bytes, hyper::Error>>, hyper_util::client::legacy::Error>
{
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str()).to_owned();
    // Access reviews and dry runs are not writes. Events are sent in the background, so they have no fixed position.
    let is_ignored = ["authorization.k8s.io", "dryRun=All", "/events"].iter().any(|part| path.contains(part));
    let is_write = request.method() != "GET" && !is_ignored;
    let write_number = is_write.then(|| state.writes.fetch_add(1, Ordering::SeqCst) + 1);
    if matches!(state.crash_point, WriteCrashPoint::Before(at) if write_number == Some(at)) {
        return signal_and_hang(&state).await;
    }
    *request.uri_mut() = format!("http://{}{path}", state.upstream).parse().expect("the upstream URL is valid");
    let response = client.request(request).await?;
    if matches!(state.crash_point, WriteCrashPoint::After(at) if write_number == Some(at)) {
        return signal_and_hang(&state).await;
    }
    Ok(response.map(BodyExt::boxed))
}

async fn signal_and_hang<T>(state: &CrashProxyState) -> T {
    let _ = state.reached.send(());
    std::future::pending().await
}
