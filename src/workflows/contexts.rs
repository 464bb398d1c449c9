//! `status` and `history` with `--contexts`. A cluster that fails is reported and skipped.

use super::pipeline::Clusters;
use crate::cli::session::Session;
use crate::cli::ui::streams::print;
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::hint;
use crate::error::{CommandError, CommandResult};

pub(crate) async fn show_each(clusters: &Clusters, show: impl AsyncFn(&Session) -> CommandResult) -> CommandResult {
    let (mut failed, mut worst) = (Vec::new(), if clusters.is_partial { Exit::PartiallyDone } else { Exit::Done });
    for (index, session) in clusters.sessions.iter().enumerate() {
        if index > 0 {
            print(if session.output.output.name() == "yaml" { "---\n" } else { "\n" })?;
        }
        match show(session).await {
            Ok(exit) => worst = worst.max(exit),
            Err(error) => {
                if clusters.sessions.len() > 1 {
                    warn_failed(session, &error);
                }
                failed.push(error);
            }
        }
    }
    Ok(combined_exit(failed, &clusters.sessions)?.max(worst))
}

pub(crate) fn warn_failed(session: &Session, error: &CommandError) {
    let context = session.connection.context.as_deref().unwrap_or_default();
    session.warn(&[hint![format!("context {context}: "), error.message()]]);
}

/// Fails only if every cluster failed.
pub(crate) fn combined_exit(mut failed: Vec<CommandError>, sessions: &[Session]) -> CommandResult {
    let all_failed = failed.len() == sessions.len();
    match failed.pop() {
        None => Ok(Exit::Done),
        Some(last) if all_failed => Err(last),
        Some(_) => Ok(Exit::PartiallyDone),
    }
}
