//! Points a command's kubectl at the cluster and the namespace of its pod.

use std::io::{self, Write as _};
use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempPath;

/// The kubeconfig that a command gets.
#[derive(Clone)]
pub struct Kubeconfig {
    /// The name of the responder's context, if it has one.
    pub context: Option<String>,
    /// A kubeconfig with one context, which takes precedence over `files`. It may hold credentials.
    pub overlay: Value,
    pub files: Vec<PathBuf>,
    /// Whether `files` alone select another cluster or user.
    pub is_required: bool,
}

impl Kubeconfig {
    /// Sets the command's variables. Returns the private file of the overlay, which is removed when it is dropped.
    pub(super) fn apply(&self, command: &mut tokio::process::Command, namespace: &str) -> io::Result<Option<TempPath>> {
        let overlay = match self.write_overlay(namespace) {
            Ok(path) => Some(path),
            Err(error) if self.is_required => return Err(error),
            // A pod may have no writable directory.
            Err(_) => None,
        };
        let paths = overlay.as_deref().into_iter().chain(self.files.iter().map(PathBuf::as_path));
        command.env("KUBECONFIG", std::env::join_paths(paths).map_err(io::Error::other)?);
        command.env("KAPR_CONTEXT", self.context.as_deref().unwrap_or_default());
        Ok(overlay)
    }

    fn write_overlay(&self, namespace: &str) -> io::Result<TempPath> {
        let mut overlay = self.overlay.clone();
        overlay["contexts"][0]["context"]["namespace"] = namespace.into();
        let mut file = tempfile::NamedTempFile::with_prefix("kapr-kubeconfig-")?;
        file.write_all(overlay.to_string().as_bytes())?;
        Ok(file.into_temp_path())
    }
}
