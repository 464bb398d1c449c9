//! Points a command's kubectl at the responder's cluster and namespace.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempPath;

/// Called for each start of a command, because credentials and the current context change while a responder runs.
pub type KubeconfigSource = Arc<dyn Fn() -> Kubeconfig + Send + Sync>;

/// The kubeconfig that a command gets.
#[derive(Clone)]
pub struct Kubeconfig {
    /// The name of the responder's context, if it has one.
    pub context: Option<String>,
    /// A complete kubeconfig, with credentials, to use instead of `files`.
    pub copy: Option<Value>,
    /// The user's files, if they select the responder's cluster and user.
    pub files: Option<Vec<PathBuf>>,
}

impl Kubeconfig {
    /// Sets the command's variables. Returns the private file of the copy, which is removed when it is dropped.
    pub(super) fn apply(&self, command: &mut tokio::process::Command) -> io::Result<Option<TempPath>> {
        command.env("KAPR_CONTEXT", self.context.as_deref().unwrap_or_default());
        let copy = match self.copy.as_ref().map(write_private).transpose() {
            // A pod may have no writable directory.
            Err(_) if self.files.is_some() => None,
            written => written?,
        };
        if let Some(path) = &copy {
            command.env("KUBECONFIG", path);
        } else if let Some(files) = self.files.as_ref().filter(|files| !files.is_empty()) {
            command.env("KUBECONFIG", std::env::join_paths(files).map_err(io::Error::other)?);
        }
        Ok(copy)
    }
}

fn write_private(document: &Value) -> io::Result<TempPath> {
    let mut file = tempfile::NamedTempFile::with_prefix("kapr-kubeconfig-")?;
    file.write_all(document.to_string().as_bytes())?;
    Ok(file.into_temp_path())
}
