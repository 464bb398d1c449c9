//! Starts other programs as kubectl and the user's shell would, on each platform.

use std::ffi::OsStr;
use std::process::{Child, Command, Stdio};

/// On Windows, the program may have any extension in `PATHEXT`; the standard library only tries `.exe`.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    #[cfg(windows)]
    if let Ok(path) = which::which(&program) {
        return Command::new(path);
    }
    Command::new(program)
}

/// A command line for `sh`.
#[cfg(not(windows))]
pub(crate) fn shell(line: &str) -> Command {
    let mut shell = command("sh");
    shell.args(["-c", line]);
    shell
}

/// A command line for `cmd`, which knows no escaped quotes. With `/S`, it removes the outer pair and keeps the rest.
/// `/D` skips the registry's startup commands, whose output would precede the line's.
#[cfg(windows)]
pub(crate) fn shell(line: &str) -> Command {
    use std::os::windows::process::CommandExt as _;
    let mut shell = command("cmd");
    shell.args(["/D", "/S", "/C"]).raw_arg(format!("\"{line}\""));
    shell
}

/// Gives the program its own process group, which the terminal's Ctrl-C does not reach.
pub(crate) fn shield_from_interrupt(command: &mut Command) {
    #[cfg(windows)]
    const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
    #[cfg(windows)]
    std::os::windows::process::CommandExt::creation_flags(command, CREATE_NEW_PROCESS_GROUP);
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(command, 0);
}

/// Whether a program in the foreground could prompt the user, as ssh does even if its input is a pipe.
pub(crate) fn has_terminal() -> bool {
    cfg!(windows) || std::fs::File::open("/dev/tty").is_ok()
}

/// Ends a program when this is dropped, or when kapr ends, even by SIGKILL. If the program is shielded, its children end
/// too. It does nothing on Windows.
///
/// A shell waits for its input to be closed, which the kernel does when this process is gone.
pub(crate) struct Tie(Option<Child>);

impl Tie {
    pub(crate) fn to(pid: Option<u32>) -> Self {
        Self(pid.filter(|_| cfg!(unix)).and_then(|pid| {
            let mut shell = command("/bin/sh");
            shell.args(["-c", r#"read -r line || kill -s TERM -- "-$0" || kill -s TERM "$0""#, &pid.to_string()]);
            shell.current_dir("/").stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            shield_from_interrupt(&mut shell);
            shell.spawn().ok()
        }))
    }

    /// For a program that has ended. What it has left running on purpose stays, such as git's credential cache.
    pub(crate) fn release(mut self) {
        if let Some(shell) = &mut self.0 {
            let _ = shell.kill();
        }
    }
}

impl Drop for Tie {
    fn drop(&mut self) {
        // This also closes its input.
        let _ = self.0.as_mut().map(Child::wait);
    }
}

/// Waits for another program. A paused clock would jump to the next timeout meanwhile, but it stands still while a blocking
/// task runs.
pub(crate) async fn wait_for<T>(program: impl Future<Output = T>) -> T {
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());
    program.await
}
