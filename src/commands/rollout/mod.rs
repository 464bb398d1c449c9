//! `kubectl kapr rollout`: chooses how its targets run, and `pipeline` or `fleet` runs them.

pub(crate) mod follow;

use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::fleet::mode::View;
use crate::error::{CommandError, CommandResult};
use crate::workflows::branch::rollout::print_review;
use crate::workflows::fleet;
use crate::workflows::pipeline::{Clusters, Coverage, Operation, Target};
use crate::workflows::plans::print_plan;
use crate::workflows::targets::{report_unchanged_branch, resolve};

pub(crate) async fn run(args: &RolloutArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
    formats::validate(&output.output, "rollout")?;
    if args.follow && args.fleet.is_set() {
        return Err(CommandError::usage("--follow takes one workload and no fleet flags"));
    }
    if args.follow && args.selection().is_git() {
        return Err(CommandError::usage(
            "--follow cannot be used with --from git: it would roll out unreviewed commits",
        ));
    }
    resolve_and_execute(args, &Clusters::connect(args.fleet(), kube, output, "rollout").await?).await
}

/// Like [`run`], for clusters that are already connected.
pub(crate) async fn resolve_and_execute(args: &RolloutArgs, clusters: &Clusters) -> CommandResult<CommandOutcome> {
    let (targets, coverage) = Box::pin(resolve(args, clusters)).await?;
    let outcome = if report_unchanged_branch(args, &targets, clusters, &coverage)? {
        CommandOutcome::NothingToDo
    } else {
        Box::pin(execute(args, targets, clusters, &coverage)).await?
    };
    Ok(outcome.partial_if(coverage.has_unread_values))
}

async fn execute(
    args: &RolloutArgs,
    targets: Vec<Target<'_>>,
    clusters: &Clusters,
    coverage: &Coverage,
) -> CommandResult<CommandOutcome> {
    if args.follow {
        follow::expect_followable(args, targets.len())?;
    }
    if args.dry_run != DryRun::None && !args.fleet.is_set() {
        let exit_code = false;
        return Box::pin(print_plan(args, targets, clusters, coverage, exit_code))
            .await
            .map(|_| CommandOutcome::Previewed);
    }
    for review in &coverage.reviews {
        print_review(&clusters.sessions[0], review, None)?;
    }
    let options = fleet::Options::rollout(args, &targets, coverage);
    match &targets[..] {
        [Target { session, operation: Operation::Rollout(_, spec), .. }] if args.follow => {
            follow::run(args, session, (**spec).clone()).await
        }
        [only] if options.mode.view == View::EachRun => {
            Ok(CommandOutcome::Reported(only.execute_with_approvals(None, None).await?.outcome.exit()))
        }
        _ => Box::pin(fleet::confirm_and_execute(targets, clusters, options)).await,
    }
}
