//! `kubectl kapr resume`: continues a recorded run.

use clap::Args;

use crate::cli::args::control::ControlArgs;
use crate::cli::args::global::{DEFAULT_HEADING, KubeFlags, OutputFlags};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::control::ControlAction;
use crate::error::CommandResult;
use crate::workflows::pipeline::control::ControlRequest;

/// Resume an interrupted run, or approve its next step
///
/// Works from any machine that can reach the cluster. Steps that have passed are not repeated. For a run that waits for
/// approval (--pause manual), checks the resized pods again and then runs the next step.
#[derive(Args, Clone, Debug)]
pub struct ResumeArgs {
    #[command(flatten)]
    pub common: ControlArgs,
    /// Treat the step under analysis as passed and continue with the next one
    #[arg(long, help_heading = DEFAULT_HEADING)]
    pub skip_analysis: bool,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

pub(crate) async fn run(args: &ResumeArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
    let request = ControlRequest::new(ControlAction::Resume, &args.common);
    let request = ControlRequest { prometheus: Some(&args.prometheus), skip_analysis: args.skip_analysis, ..request };
    request.resolve_and_execute(kube, output).await
}
