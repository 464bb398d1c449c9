//! `kubectl kapr evict --mode drive`, run in this process with the client and the clock of a contract case.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};

use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt as _};
use http::{Request, Response};
use kapr::cli::environment::{Environment, ProcessIdentity, Stream};
use kapr::clock::Clock;
use kapr::cluster::client::environment::Transport;
use kube::client::Body;
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::contract::cluster::{Cluster, TIMEOUT};

const SIGINT: i32 = 2;
const UID_OF_A_DELETED_POD: &str = "11111111-1111-4111-8111-111111111111";

/// A running `evict`.
pub struct Driver {
    process: Arc<Process>,
    task: JoinHandle<u8>,
}

impl Driver {
    /// With `replaced_uid`, kapr selects a predecessor of that pod, which is gone by the time that the plan is printed.
    pub fn start(cluster: &Cluster, clock: Arc<dyn Clock>, pod: &str, replaced_uid: Option<String>) -> Self {
        let server = ApiServer {
            client: cluster.client.clone(),
            replaced_uid,
            stdout: Buffer::default(),
            refused_writes: Arc::default(),
        };
        let process = Arc::new(Process { server, clock, stderr: Buffer::default(), listeners: Mutex::default() });

        let namespace = &cluster.namespace;
        let line = format!("kubectl-kapr evict pod/{pod} -n {namespace} -s http://api.invalid --mode drive -y -o json");
        let words = line.split(' ').map(OsString::from).collect();
        let task = tokio::task::spawn_local(kapr::commands::run(words, process.clone()));
        Self { process, task }
    }

    pub fn interrupt(&self) {
        let mut listeners = self.process.listeners.lock().unwrap();
        listeners.retain(|listener| listener.unbounded_send(SIGINT).is_ok());
        assert!(!listeners.is_empty(), "kapr does not handle signals: {}", self.process.stderr.text());
    }

    /// Waits for the `Result` event, and asserts that the API server has refused no write.
    pub async fn end(self) -> Value {
        let ended = tokio::time::timeout(TIMEOUT, self.task).await.expect("kapr ends in time");
        ended.expect("kapr does not panic");
        assert_eq!(*self.process.server.refused_writes.lock().unwrap(), Vec::<String>::new());

        let stdout = self.process.server.stdout.text();
        let mut events = stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("an event"));
        let result = events.rfind(|event| event["kind"] == "Result");
        result.unwrap_or_else(|| panic!("no result: {stdout}{}", self.process.stderr.text()))
    }
}

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Buffer {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes kapr's requests on to the cluster of the case.
#[derive(Clone)]
struct ApiServer {
    client: kube::Client,
    replaced_uid: Option<String>,
    stdout: Buffer,
    refused_writes: Arc<Mutex<Vec<String>>>,
}

impl ApiServer {
    async fn answer(self, request: Request<Body>) -> kube::Result<Response<Body>> {
        let summary = format!("{} {}", request.method(), request.uri());
        let is_write = request.method() != http::Method::GET;
        let is_selection = self.stdout.text().is_empty() && !summary.contains("watch=true");

        let (mut head, mut body) = self.client.send(request).await?.into_parts();

        if is_write && matches!(head.status.as_u16(), 400 | 401 | 403 | 413 | 422) {
            self.refused_writes.lock().unwrap().push(format!("{summary}: {}", head.status));
        }
        if let Some(uid) = self.replaced_uid.filter(|_| is_selection) {
            let text = String::from_utf8_lossy(&body.collect_bytes().await?).replace(&uid, UID_OF_A_DELETED_POD);
            head.headers.remove(http::header::CONTENT_LENGTH);
            body = text.into_bytes().into();
        }
        Ok(Response::from_parts(head, body))
    }
}

struct Process {
    server: ApiServer,
    clock: Arc<dyn Clock>,
    stderr: Buffer,
    listeners: Mutex<Vec<mpsc::UnboundedSender<i32>>>,
}

impl Clock for Process {
    fn now(&self) -> jiff::Timestamp {
        self.clock.now()
    }
}

impl Environment for Process {
    fn stdin(&self) -> Box<dyn Read> {
        Box::new(io::empty())
    }

    fn stdout(&self) -> Box<dyn Write + Send> {
        Box::new(self.server.stdout.clone())
    }

    fn stderr(&self) -> Box<dyn Write + Send> {
        Box::new(self.stderr.clone())
    }

    fn is_terminal(&self, _: Stream) -> bool {
        false
    }

    fn terminal_size(&self, _: Stream) -> Option<(u16, u16)> {
        None
    }

    fn variable(&self, _: &str) -> Option<OsString> {
        None
    }

    fn home(&self) -> Option<PathBuf> {
        None
    }

    fn working_directory(&self) -> Option<PathBuf> {
        None
    }

    fn identity(&self) -> ProcessIdentity {
        ProcessIdentity::new("user", "host")
    }

    fn signals(&self) -> io::Result<BoxStream<'static, i32>> {
        let (sender, receiver) = mpsc::unbounded();
        self.listeners.lock().unwrap().push(sender);
        Ok(receiver.boxed())
    }

    fn transport(&self) -> Option<Transport> {
        let server = self.server.clone();
        let service = tower::service_fn(move |request| server.clone().answer(request));
        Some(Transport(Arc::new(move |_| kube::Client::new(service.clone(), "default"))))
    }

    fn run_program(&self, program: &str, _: &[String], _: Stream) -> BoxFuture<'static, io::Result<ExitStatus>> {
        panic!("evict runs {program}")
    }

    fn exit(&self, code: u8) -> ! {
        panic!("kapr ends with {code} and without cleanup: {}", self.stderr.text())
    }
}
