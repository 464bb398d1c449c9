//! Everything that a command line takes from its process, like kubectl's `IOStreams` and `Factory`.
//!
//! `commands::run` makes its [`Environment`] the current one of its task, so several command lines can run in one
//! process. Commands must start tasks with `spawn` and threads with `inherit`, which pass it on.

mod process;
#[cfg(unix)]
mod recording;
mod shutdown;
pub(crate) mod signals;
mod windows_home;

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinHandle};

pub use self::process::ProcessEnvironment;
pub(crate) use self::shutdown::shut_down;
use self::signals::Signals;
use super::environment;
use crate::clock::Clock;
use crate::cluster::client::environment as client;
use crate::cluster::client::environment::Transport;
use crate::cluster::failure_log::FailureLog;
use crate::core::preflight::request::Repetition;
pub use crate::engine::ProcessIdentity;
use crate::engine::query_permits;
use crate::metrics::trust::TrustStore;
use crate::metrics::{AwsKeys, PrometheusClients};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::diagnostic::Said;
use std::sync::OnceLock;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stream {
    Stdin,
    Stdout,
    Stderr,
}

/// The streams, variables, clock, signals and transport of one command line.
pub trait Environment: Clock {
    fn stdin(&self) -> Box<dyn Read>;
    /// The input of the controlling terminal, if there is one.
    fn terminal(&self) -> Option<Box<dyn Read>> {
        None
    }
    fn stdout(&self) -> Box<dyn Write + Send>;
    fn stderr(&self) -> Box<dyn Write + Send>;
    /// Whether the stream is this process's own, and a terminal. Progress bars and colored help use that directly.
    fn is_terminal(&self, stream: Stream) -> bool;
    /// The columns and rows of a stream that is a terminal, if they are known.
    fn terminal_size(&self, stream: Stream) -> Option<(u16, u16)>;

    fn variable(&self, name: &str) -> Option<OsString>;
    fn home(&self) -> Option<PathBuf>;
    /// Where the checkout is looked for without `--repo`, and where the paths of `-f` start.
    fn working_directory(&self) -> Option<PathBuf>;
    /// A new identity for leases and records.
    fn identity(&self) -> ProcessIdentity;
    /// The numbers of the termination signals from now on. Before the first call, a signal ends the process. After it,
    /// a signal that no stream receives is lost.
    fn signals(&self) -> io::Result<BoxStream<'static, i32>>;
    /// Replaces the network connection to API servers.
    fn transport(&self) -> Option<Transport>;
    /// Runs a program of the user with our stdin and stderr, and its output on `stdout`. Dropping the future does not kill it.
    fn run_program(
        &self,
        program: &str,
        arguments: &[String],
        stdout: Stream,
    ) -> BoxFuture<'static, io::Result<ExitStatus>>;
    /// Like [`Self::run_program`], and keeps the end of the output if the environment can.
    fn run_recorded(
        &self,
        program: &str,
        arguments: &[String],
        stdout: Stream,
    ) -> BoxFuture<'static, io::Result<ProgramEnd>> {
        let running = self.run_program(program, arguments, stdout);
        Box::pin(async move { Ok(ProgramEnd { status: running.await?, tails: Vec::new() }) })
    }
    /// Ends the command line at once, without cleanup.
    fn exit(&self, code: u8) -> !;
}

/// How a program of the user has ended.
#[derive(Debug)]
pub struct ProgramEnd {
    pub status: ExitStatus,
    /// The end of each stream that was recorded, stdout first.
    pub tails: Vec<String>,
}

/// An environment, and the state that all tasks of its command line share.
pub(crate) struct Scope {
    pub environment: Arc<dyn Environment>,
    /// What has been read from stdin.
    pub stdin: Mutex<Vec<u8>>,
    /// Set once the command line handles signals.
    pub signals: Mutex<Option<Signals>>,
    pub query_permits: Arc<Semaphore>,
    pub prometheus: Arc<PrometheusClients>,
    pub trusted: TrustStore,
    /// Set once the command line is parsed.
    pub invocation: OnceLock<Invocation>,
    pub said: Said,
    pub failures: FailureLog,
    tasks: Mutex<Vec<AbortHandle>>,
}

/// What suggested commands repeat of the command line.
pub(crate) struct Invocation {
    pub flags: ConnectionFlags,
    /// The whole line without its secrets, if the command can be continued by repeating it.
    pub line: Option<String>,
    pub repetition: Option<Arc<Repetition>>,
}

tokio::task_local! {
    static SCOPE: Arc<Scope>;
}

impl Scope {
    fn new(environment: Arc<dyn Environment>) -> Arc<Self> {
        let (stdin, signals, invocation, said, failures, tasks) = Default::default();
        let (query_permits, trusted) = (Arc::new(query_permits()), TrustStore::new(environment.home()));
        let prometheus = Arc::new(PrometheusClients::new(AwsKeys::new(|name| environment.variable(name))));
        Arc::new(Self {
            environment,
            stdin,
            signals,
            query_permits,
            prometheus,
            trusted,
            invocation,
            said,
            failures,
            tasks,
        })
    }

    /// The scope of the running command line. Outside of one, as in shell completion, that of the process.
    pub(crate) fn current() -> Arc<Self> {
        static PROCESS: LazyLock<Arc<Scope>> = LazyLock::new(|| Scope::new(Arc::new(ProcessEnvironment)));
        SCOPE.try_with(Arc::clone).unwrap_or_else(|_| Arc::clone(&PROCESS))
    }

    /// The command line that continues this command.
    pub(crate) fn command_line(&self) -> Option<String> {
        self.invocation.get()?.line.clone()
    }

    /// Calls `work` in this scope, for a callback that any task may call.
    pub(crate) fn enter<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        SCOPE.sync_scope(Arc::clone(self), work)
    }
}

/// Ends a scope's tasks with their command line.
struct AbortTasks(Arc<Scope>);

impl Drop for AbortTasks {
    fn drop(&mut self) {
        self.0.tasks.lock().unwrap_or_else(PoisonError::into_inner).drain(..).for_each(|task| task.abort());
    }
}

/// Runs `work` with `environment` as the current one.
pub(crate) async fn scope<T>(environment: Arc<dyn Environment>, work: impl Future<Output = T>) -> T {
    let guard = AbortTasks(Scope::new(environment));
    SCOPE.scope(Arc::clone(&guard.0), work).await
}

pub(crate) fn current() -> Arc<dyn Environment> {
    Arc::clone(&Scope::current().environment)
}

/// Starts a task that has the current environment, and ends with the command line at the latest.
pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let scope = Scope::current();
    let task = tokio::task::spawn(SCOPE.scope(Arc::clone(&scope), work));
    let mut tasks = scope.tasks.lock().unwrap_or_else(PoisonError::into_inner);
    tasks.retain(|task| !task.is_finished());
    tasks.push(task.abort_handle());
    task
}

/// Gives `work` the current environment on another thread.
pub(crate) fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let scope = Scope::current();
    move || scope.enter(work)
}

/// Empty if the environment has none.
pub(crate) fn working_directory() -> PathBuf {
    current().working_directory().and_then(|directory| std::path::absolute(directory).ok()).unwrap_or_default()
}

pub(crate) fn is_terminal(stream: Stream) -> bool {
    current().is_terminal(stream)
}

/// The part of the current environment that affects connections.
pub(crate) fn for_connections() -> client::Environment {
    let environment = current();
    let variable = |name: &str| environment.variable(name);
    let read = client::Environment::read(variable, environment.home(), environment.is_terminal(Stream::Stdin));
    client::Environment { transport: environment.transport(), ..read }
}

/// Whether the variable is set to anything but `false` or an empty string.
pub(crate) fn is_env_set(name: &str) -> bool {
    environment::current().variable(name).is_some_and(|value| !value.is_empty() && value != "false")
}
