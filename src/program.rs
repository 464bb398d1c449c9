//! Starts other programs as kubectl and the user's shell would, on each platform.

use std::ffi::OsStr;
use std::process::Command;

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

/// Like [`shield_from_interrupt`], and ends the program and its children when kapr ends, even by SIGKILL. On Windows, it
/// only shields the program.
pub(crate) fn tie_to_this_process(command: &mut Command) {
    shield_from_interrupt(command);
    #[cfg(unix)]
    if let Some(group) = GROUP_LEADER.as_ref().and_then(|leader| i32::try_from(leader.id()).ok()) {
        std::os::unix::process::CommandExt::process_group(command, group);
    }
}

/// A shell that ends its process group once its input is closed, which the kernel does when this process is gone.
#[cfg(unix)]
static GROUP_LEADER: std::sync::LazyLock<Option<std::process::Child>> = std::sync::LazyLock::new(|| {
    use std::process::Stdio;

    let mut leader = command("/bin/sh");
    leader.args(["-c", "read -r line; kill -s TERM 0"]).current_dir("/");
    leader.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    shield_from_interrupt(&mut leader);
    leader.spawn().ok()
});

/// Waits for another program. A paused clock would jump to the next timeout meanwhile, but it stands still while a blocking
/// task runs.
pub(crate) async fn wait_for<T>(program: impl Future<Output = T>) -> T {
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());
    program.await
}
