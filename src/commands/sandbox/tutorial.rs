//! `sandbox --tutorial`: the directory of docs/getting-started.md, with a repository and stand-ins for Argo CD and GitHub.

use std::io;
use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::program;
use crate::render::term::shell::Shell;

const SET_UP: &str = include_str!("tutorial.sh");

/// The user's settings are for another cluster.
const UNSET_VARIABLES: &str = "eval \"$(env | sed -n 's/^\\(KAPR_[A-Z0-9_]*\\)=.*/unset \\1/p')\"\n";

/// Each with arguments that need no cluster.
const PROGRAMS: [(&str, &[&str]); 3] =
    [("sh", &["-c", ":"]), ("git", &["--version"]), ("kubectl", &["version", "--client"])];

pub(super) struct Tutorial {
    /// Absolute, because another terminal enters it.
    directory: PathBuf,
}

impl Tutorial {
    /// Writes nothing.
    pub(super) async fn check(directory: &Path) -> CommandResult<Self> {
        let unusable = |problem: &dyn std::fmt::Display| {
            CommandError::usage(format!("{}: {problem}", directory.display()))
                .hint("give --tutorial a new or empty directory")
        };
        match std::fs::read_dir(directory).map(Iterator::count) {
            Ok(0) => {}
            Ok(_) => return Err(unusable(&"the directory is not empty")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(unusable(&error)),
        }
        let absolute = std::path::absolute(directory).map_err(|error| unusable(&error))?;
        // The real `gh` would run in place of the stand-in.
        if std::env::join_paths([&absolute]).is_err() {
            return Err(unusable(&"its path has a character that PATH cannot hold, such as `:`"));
        }

        for (name, arguments) in PROGRAMS {
            if let Err(error) = Command::from(program::command(name)).args(arguments).output().await {
                let message = format!("the tutorial needs {name}: {error}");
                return Err(CommandError::usage(message).hint(format!("install {name}, or try `kubectl kapr demo`")));
            }
        }
        Ok(Self { directory: absolute })
    }

    /// Returns where the kubeconfig belongs.
    pub(super) fn create_directory(&self) -> CommandResult<PathBuf> {
        let failed = |error| {
            CommandError::usage(format!("cannot create {}: {error}", self.directory.display()))
                .hint("give --tutorial another directory")
        };
        std::fs::create_dir_all(&self.directory).map_err(failed)?;
        Ok(self.directory.join("kubeconfig.yaml"))
    }

    /// Deploys the repository once, so the sandbox must be serving. Returns the command that enters the tutorial.
    pub(super) async fn set_up(&self) -> CommandResult<String> {
        let mut shell = Command::from(program::command("sh"));
        let output = shell.args(["-c", SET_UP]).current_dir(&self.directory).output().await?;
        if !output.status.success() {
            let message = format!("cannot set up the tutorial: {}", String::from_utf8_lossy(&output.stderr).trim());
            let hint = format!("remove {} before you try again", self.directory.display());
            return Err(CommandError::from_message(ErrorKind::Unexpected, message).hint(hint));
        }

        let enter = self.directory.join("enter.sh");
        let directory = Shell::Posix.quote(&self.directory.to_string_lossy());
        let script = format!(
            "cd {directory} && export KUBECONFIG=\"$PWD/kubeconfig.yaml\" PATH=\"$PWD/bin:$PATH\" && cd manifests\n{UNSET_VARIABLES}"
        );
        std::fs::write(&enter, script)?;
        Ok(format!(". {}", Shell::Posix.quote(&enter.to_string_lossy())))
    }
}
