//! `status` and `history` with `--contexts`. A cluster that fails is reported and skipped.

use super::StatusArgs;
use super::history::{self, HistoryArgs};
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::session::Session;
use crate::cli::ui::streams::print;
use crate::core::base::exit::Exit;
use crate::error::{CommandError, CommandResult};
use crate::workflows::contexts::{open, show_each};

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
