//! `kubectl kapr rollback`: undoes the last change.

use std::path::PathBuf;

use clap::Args;

use crate::cli::args::control::{ControlArgs, PreviewArg};
use crate::cli::args::git::GitArgs;
use crate::cli::args::global::{DEFAULT_HEADING, KubeFlags, OutputFlags};
use crate::cli::args::selection::only_git;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::control::ControlAction;
use crate::error::{CommandError, CommandResult};
use crate::workflows::pipeline::control::ControlRequest;

const FROM_HELP: &str = "With git: undo the unmerged decreases of the checked-out branch";
const FROM_DETAILS: &str =
    "You can retry these decreases without `allow`. A run that only raised values is not undone.";

/// Undo the last change of a workload's requests and limits
///
/// The last change is the last run, or a later deploy that lowered a value. The running pods get their previous values
/// in place. The result lists what you must still change in git and the pod template.
#[derive(Args, Clone, Debug)]
#[command(after_help = crate::cli::args::examples::ROLLBACK, mut_arg("from", |arg| only_git(arg, FROM_HELP, FROM_DETAILS)))]
pub struct RollbackArgs {
    #[command(flatten)]
    pub common: ControlArgs,
    /// Restore the values from after this run; with 0, those from before the first recorded run
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "N")]
    pub to_run: Option<u32>,
    #[command(flatten)]
    pub preview: PreviewArg,
    /// Restore requests even if the scheduler preempts lower-priority pods for them (Kubernetes 1.38)
    #[arg(long)]
    pub allow_preemption: bool,
    /// With --from git: a directory in the git work tree
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DIR", requires = "from", value_hint = clap::ValueHint::DirPath, hide_short_help = true)]
    pub repo: Option<PathBuf>,
    /// With --from git: do not download charts or remote kustomize bases
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from", hide_short_help = true)]
    pub offline: bool,
}

pub(crate) async fn run(args: RollbackArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
    let RollbackArgs { common, to_run, preview, allow_preemption, repo, offline } = args;
    if to_run.is_some() && common.is_fleet() {
        return Err(CommandError::usage(
            "--to-run takes one workload in one context, because each counts its own runs",
        )
        .hint("name the workload as TYPE/NAME"));
    }

    let branch = common.selection.is_git().then_some(GitArgs { repo, offline, require_canary: false });
    let request = ControlRequest::new(ControlAction::RollBack, &common);
    ControlRequest { allow_preemption, to_run, is_dry_run: preview.is_set(), branch: branch.as_ref(), ..request }
        .resolve_and_execute(kube, output)
        .await
}
