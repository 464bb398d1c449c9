//! Sets up kubectl and helm, and lets a signal interrupt them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cli::environment::signals::Signals;
use crate::cli::session::Session;
use crate::cluster::discovery;
use crate::core::model::suggestion::Hint;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::repository::{Capabilities, Tools};

pub(crate) fn interrupted(signal: i32, message: impl Into<Hint>) -> CommandError {
    CommandError::from_message(ErrorKind::from_signal(signal), message)
}

/// The renderers, with what charts may ask about the session's cluster.
pub(crate) async fn tools_for(session: &Session) -> Tools {
    let api_versions = discovery::api_versions(&session.connection.read).await.unwrap_or_else(|error| {
        session.warn(&[format!("charts are rendered without the cluster's API versions: {error}")]);
        BTreeSet::new()
    });
    let capabilities = Capabilities { kube_version: Some(session.version.git_version.clone()), api_versions };
    Tools { capabilities: Arc::new(capabilities), ..Tools::default() }
}

/// Runs blocking work. A signal stops the renderer and waits for the work, so that the scratch directory is removed.
pub(crate) async fn blocking<T: Send + 'static>(
    tools: &Tools,
    signals: &Signals,
    work: impl FnOnce() -> T + Send + 'static,
) -> CommandResult<T> {
    let mut task = tokio::task::spawn_blocking(work);
    tokio::select! {
        // Ctrl-C also kills the renderer, which must not count as a failed render.
        biased;
        signal = signals.first() => {
            tools.cancelled.store(true, Ordering::Relaxed);
            drop(task.await);
            Err(interrupted(signal, "interrupted while rendering"))
        }
        result = &mut task => result.map_err(|error| CommandError::new(ErrorKind::Unexpected, error)),
    }
}
