//! `status` and `history` with `--contexts`. A cluster that fails is reported and skipped.

use super::StatusArgs;
use super::history::{self, HistoryArgs};
use crate::cli::args::fleet::ContextsArg;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::session::Session;
use crate::cli::ui::streams::print;
use crate::commands::pipeline::Clusters;
use crate::core::base::exit::Exit;
use crate::error::{CommandError, CommandResult};

pub(crate) async fn status(args: &StatusArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    if args.watch {
        return Err(CommandError::usage("-w follows one cluster at a time: use --context"));
    }
    let clusters = open(&args.contexts_arg, kube, output, "status").await?;
    if args.is_list()? {
        let exit = super::list::list(args, &clusters.sessions).await?;
        return Ok(if clusters.is_partial { exit.max(Exit::PartiallyDone) } else { exit });
    }
    show_each(&clusters, async |session| super::run(args, session).await).await
}

pub(crate) async fn history(args: &HistoryArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    let clusters = open(&args.contexts_arg, kube, output, "history").await?;
    let show = async |session: &Session| {
        if let "table" | "wide" = session.output.output.name() {
            print(&format!("context {}\n", session.connection.context.as_deref().unwrap_or("none")))?;
        }
        history::run(args, session).await
    };
    show_each(&clusters, show).await
}

async fn open(
    contexts_arg: &ContextsArg,
    kube: &KubeFlags,
    output: &OutputFlags,
    verb: &str,
) -> CommandResult<Clusters> {
    Clusters::connect_contexts(&contexts_arg.contexts.iter().cloned().map(Some).collect::<Vec<_>>(), kube, output, verb)
        .await
}

async fn show_each(clusters: &Clusters, show: impl AsyncFn(&Session) -> CommandResult) -> CommandResult {
    let (mut failed, mut worst) = (Vec::new(), if clusters.is_partial { Exit::PartiallyDone } else { Exit::Done });
    for (index, session) in clusters.sessions.iter().enumerate() {
        if index > 0 {
            print(if session.output.output.name() == "yaml" { "---\n" } else { "\n" })?;
        }
        match show(session).await {
            Ok(exit) => worst = worst.max(exit),
            Err(error) => {
                warn_failed(session, &error);
                failed.push(error);
            }
        }
    }
    Ok(combined_exit(failed, &clusters.sessions)?.max(worst))
}

pub(crate) fn warn_failed(session: &Session, error: &CommandError) {
    let context = session.connection.context.as_deref().unwrap_or_default();
    session.warn(&[format!("context {context}: {:#}", error.error)]);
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
