//! The environment of the operating system's process.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Read, Write};
use std::path::PathBuf;
use std::process::ExitStatus;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use jiff::Timestamp;

use super::{Environment, Stream};
use crate::clock::Clock;
use crate::cluster::client::environment::Transport;
use crate::core::base::exit::SIGINT;
use crate::engine::ProcessIdentity;

#[derive(Clone, Copy, Debug)]
pub struct ProcessEnvironment;

impl Clock for ProcessEnvironment {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

impl Environment for ProcessEnvironment {
    fn stdin(&self) -> Box<dyn Read> {
        Box::new(io::stdin())
    }

    fn terminal(&self) -> Option<Box<dyn Read>> {
        let device = if cfg!(windows) { "CONIN$" } else { "/dev/tty" };
        Some(Box::new(std::fs::File::open(device).ok()?))
    }

    fn stdout(&self) -> Box<dyn Write + Send> {
        Box::new(io::stdout())
    }

    fn stderr(&self) -> Box<dyn Write + Send> {
        Box::new(io::stderr())
    }

    fn is_terminal(&self, stream: Stream) -> bool {
        match stream {
            Stream::Stdin => io::stdin().is_terminal(),
            Stream::Stdout => io::stdout().is_terminal(),
            Stream::Stderr => io::stderr().is_terminal(),
        }
    }

    fn terminal_size(&self, stream: Stream) -> Option<(u16, u16)> {
        let size = match stream {
            Stream::Stdin => terminal_size::terminal_size_of(io::stdin()),
            Stream::Stdout => terminal_size::terminal_size_of(io::stdout()),
            Stream::Stderr => terminal_size::terminal_size_of(io::stderr()),
        };
        size.map(|(columns, rows)| (columns.0, rows.0))
    }

    fn variable(&self, name: &str) -> Option<OsString> {
        std::env::var_os(name)
    }

    fn working_directory(&self) -> Option<PathBuf> {
        Some(".".into())
    }

    fn home(&self) -> Option<PathBuf> {
        let like_kubectl = if cfg!(windows) { super::windows_home::find(|name| self.variable(name)) } else { None };
        like_kubectl.or_else(std::env::home_dir)
    }

    fn identity(&self) -> ProcessIdentity {
        let unknown = || "unknown".to_owned();
        // A container often has no passwd entry.
        let user = whoami::username().ok().or_else(|| std::env::var("USER").ok()).unwrap_or_else(unknown);
        ProcessIdentity::new(&user, &whoami::hostname().unwrap_or_else(|_| unknown()))
    }

    #[cfg(unix)]
    fn signals(&self) -> io::Result<BoxStream<'static, i32>> {
        use tokio::signal::unix::{SignalKind, signal};

        use crate::cli::environment::signals::SIGHUP;
        use crate::core::base::exit::SIGTERM;
        let listen = |number| {
            let mut listener = signal(SignalKind::from_raw(number))?;
            io::Result::Ok(stream::poll_fn(move |context| listener.poll_recv(context)).map(move |()| number))
        };
        // A listener would undo nohup.
        let numbers = [SIGINT, SIGTERM].into_iter().chain((!is_sighup_ignored()).then_some(SIGHUP));
        Ok(stream::select_all(numbers.map(listen).collect::<io::Result<Vec<_>>>()?).boxed())
    }

    /// After its console is closed, Windows gives a process about five seconds.
    #[cfg(windows)]
    fn signals(&self) -> io::Result<BoxStream<'static, i32>> {
        use tokio::signal::windows;
        let mut ctrl_c = windows::ctrl_c()?;
        let mut ctrl_break = windows::ctrl_break()?;
        let mut close = windows::ctrl_close()?;
        let events = [
            stream::poll_fn(move |context| ctrl_c.poll_recv(context)).boxed(),
            stream::poll_fn(move |context| ctrl_break.poll_recv(context)).boxed(),
            stream::poll_fn(move |context| close.poll_recv(context)).boxed(),
        ];
        Ok(stream::select_all(events).map(|()| SIGINT).boxed())
    }

    fn transport(&self) -> Option<Transport> {
        None
    }

    fn run_program(
        &self,
        program: &str,
        arguments: &[String],
        stdout: Stream,
    ) -> BoxFuture<'static, io::Result<ExitStatus>> {
        let mut command = command_for(program, arguments, stdout);
        Box::pin(async move { command.status().await })
    }

    #[cfg(unix)]
    fn run_recorded(
        &self,
        program: &str,
        arguments: &[String],
        stdout: Stream,
    ) -> BoxFuture<'static, io::Result<super::ProgramEnd>> {
        Box::pin(super::recording::run(command_for(program, arguments, stdout), stdout))
    }

    fn exit(&self, code: u8) -> ! {
        std::process::exit(code.into())
    }
}

fn command_for(program: &str, arguments: &[String], stdout: Stream) -> tokio::process::Command {
    let mut command = tokio::process::Command::from(crate::program::command(program));
    command.args(arguments);
    if stdout == Stream::Stderr {
        command.stdout(io::stderr());
    }
    command
}

/// Whether this process ignores SIGHUP. Without procfs, a child shows it by surviving the signal, because it inherits
/// the disposition; `sigaction` would need unsafe code.
#[cfg(unix)]
fn is_sighup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    match status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok()) {
        Some(mask) => mask & 1 != 0,
        None => crate::program::shell("kill -HUP $$").status().is_ok_and(|end| end.success()),
    }
}
