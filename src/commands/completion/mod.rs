//! `kubectl kapr completion`: shell completion scripts and the kubectl completion shim.
//!
//! kubectl gets plugin completions from an executable named `kubectl_complete-kapr`. krew installs only one executable,
//! so this command writes the shim next to `kubectl-kapr`.

pub(crate) mod shells;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use clap_complete::CompleteEnv;

use self::shells::SHELLS;

/// The plugin's executable name.
pub(crate) const BINARY: &str = "kubectl-kapr";
/// What kubectl runs to complete the arguments of `kubectl kapr`.
pub(crate) const SHIM: &str = "kubectl_complete-kapr";
/// The environment variable that puts the binary in completion mode.
const COMPLETE_VARIABLE: &str = "COMPLETE";
/// The contents of the shim. It discards stderr, which would garble the command line. On failure it prints `:4`, the
/// cobra directive that disables file completion.
pub(crate) const SHIM_SCRIPT: &str = "#!/bin/sh\n\
    # Written by `kubectl kapr completion install`; `kubectl kapr completion install --uninstall` removes it.\n\
    COMPLETE=kubectl kubectl-kapr -- kubectl-kapr \"$@\" 2>/dev/null || echo :4\n";

/// Print a completion script, or set up completion for `kubectl kapr`
#[derive(Args, Clone, Debug)]
pub struct CompletionArgs {
    #[command(subcommand)]
    pub action: CompletionAction,
}

/// The completion subcommands.
#[derive(Subcommand, Clone, Debug, PartialEq, Eq)]
pub enum CompletionAction {
    /// Print the script for `kubectl-kapr` in bash: source <(kubectl kapr completion bash)
    Bash,
    /// Print the script for `kubectl-kapr` in zsh: source <(kubectl kapr completion zsh)
    Zsh,
    /// Print the script for `kubectl-kapr` in fish: kubectl kapr completion fish | source
    Fish,
    /// Print the script for `kubectl-kapr` in PowerShell
    Powershell,
    /// Install `kubectl_complete-kapr` next to `kubectl-kapr`, so that kubectl completes `kubectl kapr`
    Install {
        /// Remove the file instead
        #[arg(long)]
        uninstall: bool,
    },
}

/// Why completion could not be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CompletionError {
    #[error("kubectl-kapr is not on PATH, so kubectl would not find kubectl_complete-kapr next to it")]
    NotOnPath,
    #[error("{} was not written by kapr; refusing to change it", path.display())]
    Foreign { path: PathBuf },
    #[error("kubectl cannot run a shell script as a completion on Windows; use kubectl kapr completion powershell")]
    Windows,
    #[error("cannot {verb} {}", path.display())]
    File { verb: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot write the script")]
    Output(#[source] io::Error),
}

/// Prints a script or sets completion up.
pub(crate) fn run(args: &CompletionArgs, out: &mut dyn Write) -> Result<(), CompletionError> {
    match args.action {
        CompletionAction::Bash => print_script("bash", out),
        CompletionAction::Zsh => print_script("zsh", out),
        CompletionAction::Fish => print_script("fish", out),
        CompletionAction::Powershell => print_script("powershell", out),
        CompletionAction::Install { .. } if cfg!(windows) => Err(CompletionError::Windows),
        CompletionAction::Install { uninstall } => {
            let path = crate::cli::environment::current().variable("PATH").unwrap_or_default();
            let folder = std::env::split_paths(&path)
                .find(|folder| folder.join(BINARY).is_file())
                .ok_or(CompletionError::NotOnPath)?;
            let message = if uninstall { remove_shim(&folder)? } else { write_shim(&folder)? };
            writeln!(out, "{message}").map_err(CompletionError::Output)
        }
    }
}

/// Handles a shell's completion request, if any, and exits. Call it first in `main`, before starting threads.
pub(crate) fn complete_if_requested(command: impl Fn() -> clap::Command) {
    CompleteEnv::with_factory(command).bin(BINARY).completer(BINARY).shells(SHELLS).complete();
}

fn print_script(shell: &str, out: &mut dyn Write) -> Result<(), CompletionError> {
    let text = registration(shell).map_err(CompletionError::Output)?;
    out.write_all(text.as_bytes()).map_err(CompletionError::Output)
}

/// The registration script for bash, zsh, fish or powershell. It calls the binary for each completion.
pub(crate) fn registration(shell: &str) -> io::Result<String> {
    let mut text = Vec::new();
    let shell = SHELLS.completer(shell).expect("the shell is supported");
    // The script's name, the command that it completes, and the program that it calls are all the binary.
    shell.write_registration(COMPLETE_VARIABLE, BINARY, BINARY, BINARY, &mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Whether the shim exists. Fails if a file of that name was not written by kapr.
fn shim_exists(path: &Path) -> Result<bool, CompletionError> {
    match std::fs::read_to_string(path) {
        Ok(content) if content.contains("kubectl kapr completion install") => Ok(true),
        Ok(_) => Err(CompletionError::Foreign { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(CompletionError::File { verb: "read", path: path.to_owned(), source }),
    }
}

fn write_shim(folder: &Path) -> Result<String, CompletionError> {
    let path = folder.join(SHIM);
    // Refuses to overwrite a foreign file.
    shim_exists(&path)?;
    let failed = |source| CompletionError::File { verb: "write", path: path.clone(), source };
    std::fs::write(&path, SHIM_SCRIPT).map_err(failed)?;
    make_executable(&path).map_err(failed)?;
    Ok(format!("{} written; kubectl completes \"kubectl kapr\" now", path.display()))
}

fn remove_shim(folder: &Path) -> Result<String, CompletionError> {
    let path = folder.join(SHIM);
    if !shim_exists(&path)? {
        return Ok(format!("{} does not exist", path.display()));
    }
    let failed = |source| CompletionError::File { verb: "remove", path: path.clone(), source };
    std::fs::remove_file(&path).map_err(failed)?;
    Ok(format!("{} removed", path.display()))
}

/// Makes a file executable for all users.
#[cfg(unix)]
pub(crate) fn make_executable(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
}

#[cfg(not(unix))]
#[expect(clippy::unnecessary_wraps, reason = "it can fail on Unix")]
pub(crate) fn make_executable(_path: &Path) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shell_has_a_script_that_calls_the_binary() {
        for action in
            [CompletionAction::Bash, CompletionAction::Zsh, CompletionAction::Fish, CompletionAction::Powershell]
        {
            let mut out = Vec::new();
            run(&CompletionArgs { action: action.clone() }, &mut out).unwrap();
            let text = String::from_utf8(out).unwrap();
            assert!(text.contains(BINARY) && text.contains(COMPLETE_VARIABLE), "{action:?}: {text}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn the_shim_is_written_replaced_and_removed() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(SHIM);
        write_shim(dir.path()).unwrap();
        write_shim(dir.path()).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o755);
        remove_shim(dir.path()).unwrap();
        assert!(!path.exists());
        assert!(remove_shim(dir.path()).unwrap().ends_with("does not exist"));
    }

    #[test]
    fn a_foreign_file_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(SHIM);
        std::fs::write(&path, "#!/bin/sh\necho mine\n").unwrap();
        assert!(matches!(write_shim(dir.path()), Err(CompletionError::Foreign { .. })));
        assert!(matches!(remove_shim(dir.path()), Err(CompletionError::Foreign { .. })));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "#!/bin/sh\necho mine\n");
    }
}
