//! A kapr process: a real command line, run through the same entry point as `main`, in a simulated environment.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Cursor, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use futures::channel::mpsc;
use futures::future::{BoxFuture, LocalBoxFuture};
use futures::stream::{BoxStream, StreamExt as _};
use jiff::{SignedDuration, Timestamp};
use kapr::cli::environment::{Environment, ProcessIdentity, Stream};
use kapr::clock::{Clock, TokioClock};
use kapr::cluster::client::environment::Transport;
use kapr::sandbox::Sandbox;
use serde_json::Value;
use tower::ServiceExt as _;

use crate::environment::{NAMESPACE, START};

/// Prefix of the user names, user agents and field managers of kapr processes.
pub const ACTOR_PREFIX: &str = "actor-";
/// The contexts of the kubeconfig. The first is the current one.
pub const CONTEXTS: [&str; 2] = ["live", "staging"];
pub const SIGINT: u8 = 2;
pub const SIGTERM: u8 = 15;

pub const KUBECONFIG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/kubeconfig.yaml");

/// A wall clock that can jump.
#[derive(Clone, Debug)]
pub struct WallClock {
    base: TokioClock,
    offset_seconds: Arc<AtomicI64>,
}

impl WallClock {
    pub fn new() -> Self {
        Self { base: TokioClock::starting_at(START.parse().unwrap()), offset_seconds: Arc::default() }
    }

    pub fn jump(&self, seconds: i64) {
        self.offset_seconds.fetch_add(seconds, Ordering::Relaxed);
    }

    pub fn now(&self) -> Timestamp {
        self.base.now() + SignedDuration::from_secs(self.offset_seconds.load(Ordering::Relaxed))
    }
}

/// Receives each line of stdout that is a JSON object, as it is written.
pub type EventHook = Arc<dyn Fn(&Value) + Send + Sync>;

/// Stands in for the command of `adopt -- COMMAND`, and returns whether it succeeded.
pub type Program = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// What a process is started with.
pub struct Launch {
    /// Unique in a scenario.
    pub number: usize,
    pub clock: WallClock,
    /// In the order of [`CONTEXTS`].
    pub clusters: Vec<Sandbox>,
    pub stdin: String,
    /// What the user types at the controlling terminal while stdin is a pipe.
    pub typed: Option<String>,
    pub variables: BTreeMap<String, String>,
    pub on_event: Option<EventHook>,
    pub program: Option<Program>,
    pub working_directory: Option<PathBuf>,
    /// The streams that are a terminal of 80 by 24.
    pub terminals: Vec<Stream>,
}

impl Launch {
    pub fn new(number: usize, clock: &WallClock, clusters: &[Sandbox]) -> Self {
        let (clock, clusters) = (clock.clone(), clusters.to_vec());
        Self {
            number,
            clock,
            clusters,
            stdin: String::new(),
            typed: None,
            variables: BTreeMap::new(),
            on_event: None,
            program: None,
            working_directory: None,
            terminals: Vec::new(),
        }
    }

    /// Starts `kubectl kapr LINE`. Words are separated by spaces.
    pub fn start(self, line: &str) -> Process {
        let line = format!("--field-manager={ACTOR_PREFIX}{} {line}", self.number);
        self.start_words(line.split_whitespace().map(str::to_owned))
    }

    /// Starts `kubectl kapr LINE` with kapr's own field manager. The line is split as a shell would split it.
    pub fn spawn(self, line: &str) -> Process {
        self.start_words(shlex::split(line).unwrap().into_iter())
    }

    /// The command gets a terminal, and the user types this.
    pub fn answering(self, input: &str) -> Self {
        Self { terminals: vec![Stream::Stdin, Stream::Stdout, Stream::Stderr], ..self.reading(input) }
    }

    /// The command gets this from a pipe.
    pub fn reading(self, input: &str) -> Self {
        Self { stdin: input.to_owned(), ..self }
    }

    pub fn start_words(self, words: impl Iterator<Item = String>) -> Process {
        let words = words.collect::<Vec<_>>();
        let line = words.join(" ");
        let name = format!("{ACTOR_PREFIX}{}", self.number);
        let words = ["kubectl-kapr", "--progress=quiet"].map(str::to_owned).into_iter().chain(words);
        let state = Arc::new(Mutex::new(State { stdin: Cursor::new(self.stdin.clone()), ..State::default() }));
        let environment = Arc::new(Simulated { name: name.clone(), launch: self, state: state.clone() });
        let work = kapr::commands::run(words.map(OsString::from).collect(), environment);
        Process { name, line, handle: Handle(state), work: Box::pin(work) }
    }
}

#[derive(Default)]
struct State {
    typed_bytes: usize,
    stdin: Cursor<String>,
    output: Output,
    /// `None` until the process installs its signal handlers.
    listeners: Option<Vec<mpsc::UnboundedSender<i32>>>,
    /// Set if the process has ended without returning.
    exit_code: Option<u8>,
    waker: Option<Waker>,
}

impl State {
    fn end(&mut self, code: u8) {
        self.exit_code.get_or_insert(code);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[derive(Clone, Default, Debug)]
pub struct Output {
    pub stdout: String,
    pub stderr: String,
    /// What the terminal shows, including the answers to prompts.
    pub screen: String,
}

impl Output {
    /// The single document of a read-only command, or null.
    pub fn document(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_default()
    }

    /// Those that a run prints with `-o json`.
    pub fn events(&self) -> Vec<Value> {
        serde_json::Deserializer::from_str(&self.stdout).into_iter().map(|event| event.expect(&self.stdout)).collect()
    }

    pub fn events_of(&self, kind: &str) -> Vec<Value> {
        self.events().into_iter().filter(|event| event["kind"] == kind).collect()
    }

    /// The last event of the kind `Result`.
    #[track_caller]
    pub fn result(&self) -> Value {
        self.events_of("Result").pop().unwrap_or_else(|| panic!("no result: {self:#?}"))
    }
}

/// Signals a process and reads its output, from anywhere.
#[derive(Clone)]
pub struct Handle(Arc<Mutex<State>>);

impl Handle {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// As in Unix: without a handler the signal ends the process, and with one it reaches the current listeners.
    pub fn signal(&self, number: u8) {
        let mut state = self.lock();
        match &mut state.listeners {
            None => state.end(128 + number),
            Some(listeners) => listeners.retain(|listener| listener.unbounded_send(number.into()).is_ok()),
        }
    }

    pub fn output(&self) -> Output {
        self.lock().output.clone()
    }
}

/// Resolves to the exit code. Dropping it kills the process.
pub struct Process {
    /// Also its user agent.
    pub name: String,
    pub(super) line: String,
    pub handle: Handle,
    work: LocalBoxFuture<'static, u8>,
}

impl Process {
    pub async fn finish(mut self) -> (u8, Output) {
        ((&mut self).await, self.handle.output())
    }
}

/// The payload with which [`Environment::exit`] unwinds.
struct Exited(u8);

impl Future for Process {
    type Output = u8;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<u8> {
        {
            let mut state = self.handle.lock();
            if let Some(code) = state.exit_code {
                return Poll::Ready(code);
            }
            state.waker = Some(context.waker().clone());
        }
        catch_unwind(AssertUnwindSafe(|| self.work.as_mut().poll(context))).unwrap_or_else(|panic| {
            panic.downcast::<Exited>().map_or_else(|panic| resume_unwind(panic), |exited| Poll::Ready(exited.0))
        })
    }
}

struct Simulated {
    name: String,
    launch: Launch,
    state: Arc<Mutex<State>>,
}

impl Simulated {
    fn writer(&self, stream: Stream) -> Box<dyn Write + Send> {
        Box::new(Writer {
            state: self.state.clone(),
            stream,
            is_terminal: self.is_terminal(stream),
            on_event: self.launch.on_event.clone(),
        })
    }
}

impl Clock for Simulated {
    fn now(&self) -> Timestamp {
        self.launch.clock.now()
    }
}

impl Environment for Simulated {
    fn stdin(&self) -> Box<dyn Read> {
        Box::new(Stdin { state: self.state.clone(), is_terminal: self.is_terminal(Stream::Stdin) })
    }

    fn terminal(&self) -> Option<Box<dyn Read>> {
        let typed = self.launch.typed.clone()?;
        Some(Box::new(Typed { state: self.state.clone(), typed }))
    }

    fn stdout(&self) -> Box<dyn Write + Send> {
        self.writer(Stream::Stdout)
    }

    fn stderr(&self) -> Box<dyn Write + Send> {
        self.writer(Stream::Stderr)
    }

    fn is_terminal(&self, stream: Stream) -> bool {
        self.launch.terminals.contains(&stream)
    }

    fn terminal_size(&self, stream: Stream) -> Option<(u16, u16)> {
        self.is_terminal(stream).then_some((80, 24))
    }

    fn variable(&self, name: &str) -> Option<OsString> {
        self.launch.variables.get(name).map(Into::into).or_else(|| (name == "KUBECONFIG").then(|| KUBECONFIG.into()))
    }

    /// Never that of the tests, which is kapr's own repository.
    fn working_directory(&self) -> Option<PathBuf> {
        self.launch.working_directory.clone()
    }

    fn home(&self) -> Option<PathBuf> {
        None
    }

    fn identity(&self) -> ProcessIdentity {
        let user = self.launch.variables.get("USER");
        let operator = user.map_or_else(|| format!("{}@test", self.name), |user| format!("{user}@{}", self.name));
        ProcessIdentity { identity: format!("{operator}:1:{}", self.launch.number), operator }
    }

    fn signals(&self) -> io::Result<BoxStream<'static, i32>> {
        let (sender, receiver) = mpsc::unbounded();
        self.state.lock().unwrap().listeners.get_or_insert_default().push(sender);
        Ok(receiver.boxed())
    }

    /// The `User-Agent` is the process name, so that a fault injector can attribute every request.
    fn transport(&self) -> Option<Transport> {
        let urls = CONTEXTS.iter().map(|context| format!("http://{context}.invalid"));
        let clusters = urls.zip(self.launch.clusters.clone()).collect::<BTreeMap<_, _>>();
        let agent = http::HeaderValue::from_str(&self.name).unwrap();
        Some(Transport(Arc::new(move |server| {
            let agent = agent.clone();
            let service = clusters[server.trim_end_matches('/')].service();
            let service = service.map_request(move |mut request: http::Request<kube::client::Body>| {
                request.headers_mut().insert(http::header::USER_AGENT, agent.clone());
                request
            });
            kube::Client::new(service, NAMESPACE)
        })))
    }

    fn run_program(&self, _: &str, _: &[String], _: Stream) -> BoxFuture<'static, io::Result<ExitStatus>> {
        // A task, because a child process outlives its parent.
        let child = tokio::spawn(self.launch.program.as_ref().expect("the scenario supplies the program")());
        Box::pin(async move { Ok(exit_status(child.await?)) })
    }

    fn exit(&self, code: u8) -> ! {
        self.state.lock().unwrap().end(code);
        // Unlike a panic, this prints nothing.
        resume_unwind(Box::new(Exited(code)))
    }
}

fn exit_status(is_success: bool) -> ExitStatus {
    #[cfg(unix)]
    use std::os::unix::process::ExitStatusExt as _;
    #[cfg(windows)]
    use std::os::windows::process::ExitStatusExt as _;
    // On Unix, the exit code is the second byte.
    ExitStatus::from_raw(if is_success { 0 } else { 1 << 8 })
}

struct Stdin {
    state: Arc<Mutex<State>>,
    is_terminal: bool,
}

impl Read for Stdin {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state.lock().unwrap();
        let count = state.stdin.read(into)?;
        if self.is_terminal {
            state.output.screen += &String::from_utf8_lossy(&into[..count]);
        }
        Ok(count)
    }
}

struct Typed {
    state: Arc<Mutex<State>>,
    typed: String,
}

impl Read for Typed {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let position = &mut self.state.lock().unwrap().typed_bytes;
        let count = (&self.typed.as_bytes()[*position..]).read(into)?;
        *position += count;
        Ok(count)
    }
}

struct Writer {
    state: Arc<Mutex<State>>,
    stream: Stream,
    is_terminal: bool,
    on_event: Option<EventHook>,
}

/// kapr writes whole lines.
impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = str::from_utf8(bytes).map_err(io::Error::other)?;
        {
            let output = &mut self.state.lock().unwrap().output;
            if self.stream == Stream::Stdout { &mut output.stdout } else { &mut output.stderr }.push_str(text);
            if self.is_terminal {
                output.screen += text;
            }
        }
        if let Some(on_event) = self.on_event.as_ref().filter(|_| self.stream == Stream::Stdout) {
            let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            events.filter(Value::is_object).for_each(|event| on_event(&event));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
