//! `kubectl kapr rollout`: chooses how its targets run, and `pipeline` or `fleet` runs them.

pub(crate) mod follow;

use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::error::{CommandError, CommandResult};
use crate::workflows::branch::rollout::print_review;
use crate::workflows::fleet;
use crate::workflows::pipeline::{Clusters, Coverage, Operation, Target, run_in_sequence};
use crate::workflows::plans::print_plan;

pub(crate) async fn run(args: &RolloutArgs, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
    formats::validate(&output.output, "rollout")?;
    if args.follow && args.fleet.is_set() {
        return Err(CommandError::usage("--follow takes one workload and no fleet flags"));
    }
    if args.follow && args.recommendation.source.is_git() {
        return Err(CommandError::usage(
            "--follow cannot be used with --from git: it would roll out unreviewed commits",
        ));
    }
    run_in(args, &Clusters::connect(args.fleet(), kube, output, "rollout").await?).await
}

/// Like [`run`], for clusters that are already connected.
pub(crate) async fn run_in(args: &RolloutArgs, clusters: &Clusters) -> CommandResult<CommandOutcome> {
    let (targets, coverage) = args.resolve(clusters).await?;
    if args.report_unchanged_branch(&targets, clusters, &coverage)? {
        return Ok(CommandOutcome::NothingToDo);
    }
    let outcome = Box::pin(run_targets(args, targets, clusters, &coverage)).await?;
    Ok(outcome.partial_if(args.has_unread_values(&coverage)))
}

async fn run_targets(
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
    if let Some(implied) = args.with_implied_fleet(targets.iter().filter_map(Target::spec)) {
        let targets = targets.iter().filter_map(|target| Some(implied.target(target.session, target.spec()?.clone())));
        let mut options = fleet::Options::rollout(&implied, coverage);
        options.is_implied = !args.fleet.is_set();
        return Box::pin(fleet::run(targets.collect(), clusters, options)).await;
    }
    let options = fleet::Options::rollout(args, coverage);
    match &targets[..] {
        _ if args.fleet.is_set() => Box::pin(fleet::run(targets, clusters, options)).await,
        [_, _, ..] => Box::pin(fleet::sequence::run(targets, clusters, options)).await,
        [Target { session, operation: Operation::Rollout(_, spec), .. }] if args.follow => {
            follow::run(args, session, (**spec).clone()).await
        }
        _ => run_in_sequence(&targets).await,
    }
}
