//! `kubectl kapr abort`: ends a run, and leaves its pods as they are.

use clap::Args;

use crate::cli::args::control::ControlArgs;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::control::ControlAction;
use crate::error::CommandResult;
use crate::workflows::pipeline::control::ControlRequest;

/// End a run and leave its pods as they are
///
/// Resized pods keep the new values until they are replaced. Pending resizes are cancelled.
#[derive(Args, Clone, Debug)]
pub struct AbortArgs {
    #[command(flatten)]
    pub common: ControlArgs,
}

pub(crate) async fn run(args: &AbortArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
    ControlRequest::new(ControlAction::Abort, &args.common).resolve_and_execute(kube, output).await
}
