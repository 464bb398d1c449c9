//! The resolve stage of `rollout`, `plan` and `job`: turns their arguments into a target for each workload and cluster.

use super::branch;
use super::branch::rollout::{Resolved, print_review};
use super::credentials::CredentialGuard;
use super::pipeline::rollout::add_request;
use super::pipeline::{Clusters, Coverage, Target, warn_skipped};
use super::recommendations::Loaded;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::warn;
use crate::core::preflight::RunSpec;
use crate::error::{CommandError, CommandResult, ErrorKind};

/// Loads the recommendations for each cluster.
pub(crate) async fn resolve<'a>(
    args: &'a RolloutArgs,
    clusters: &'a Clusters,
) -> CommandResult<(Vec<Target<'a>>, Coverage)> {
    let (mut targets, mut coverage) = (Vec::new(), clusters.coverage());
    if args.git.require_canary && clusters.is_partial {
        return Err(CommandError::refused("--require-canary refuses the branch: a context is unreachable")
            .hint("retry, or remove it from --contexts"));
    }
    for session in &clusters.sessions {
        // Among several clusters, one that fails is skipped. A usage error always ends the command.
        match progress::during(session.mode(), "reading recommendations", None, resolve_in(args, session)).await {
            Ok(Resolved { specs: Loaded { items, is_partial }, review }) => {
                if let Some(mut review) = review
                    && args.dry_run != DryRun::None
                {
                    if clusters.sessions.len() > 1 {
                        review.context.clone_from(&session.connection.context);
                    }
                    coverage.reviews.push(review);
                }
                targets.extend(items.into_iter().map(|spec| Target::rollout(session, args, spec)));
                coverage.is_partial |= is_partial;
                coverage.has_unread_values |= is_partial;
                if is_partial {
                    // A later wave must not take a workload that was not read for one that needs no change.
                    coverage.reached.retain(|context| Some(context) != session.connection.context.as_ref());
                }
            }
            Err(error) if args.git.require_canary => return Err(error),
            Err(error) if clusters.sessions.len() > 1 && (error.kind == ErrorKind::Refused || error.is_failure()) => {
                warn_skipped(session.connection.context.as_deref(), &error);
                coverage.is_partial = true;
                if !args.recommendation.source.selects_only_missing_workloads(session).await {
                    coverage.reached.retain(|context| Some(context) != session.connection.context.as_ref());
                }
            }
            Err(error) => return Err(error),
        }
    }

    coverage.has_unread_values |= coverage.is_partial && args.selection().is_git();
    Ok((targets, coverage))
}

async fn resolve_in(args: &RolloutArgs, session: &Session) -> CommandResult<Resolved> {
    if args.selection().is_git() && args.recommendation.source.requests_only {
        return Err(CommandError::usage(
            "--requests-only cannot be used with --from git, because the merge deploys the limits too",
        )
        .hint("pass it to `commit -f` instead"));
    }
    if args.selection().is_git() {
        return Box::pin(branch::rollout::resolve(args, session)).await;
    }
    if args.git.is_set() {
        return Err(CommandError::usage("--repo, --offline and --require-canary require --from git"));
    }
    Ok(Resolved { specs: load_specs(args, session).await?, review: None })
}

/// Says so if a branch changes nothing that a run could test, and returns whether it did.
pub(crate) fn report_unchanged_branch(
    args: &RolloutArgs,
    targets: &[Target<'_>],
    clusters: &Clusters,
    coverage: &Coverage,
) -> CommandResult<bool> {
    if !args.selection().is_git() || !targets.is_empty() {
        return Ok(false);
    }
    if coverage.is_partial && !args.selection().all_namespaces {
        return Err(CommandError::refused("no context that could be read has anything to roll out"));
    }
    let message = if coverage.is_partial {
        "nothing to roll out in the namespaces that could be read"
    } else {
        "nothing to roll out: kapr found no changed value that can be resized"
    };
    if coverage.reviews.is_empty() {
        clusters.sessions[0].print_notice(message)?;
    }
    for review in &coverage.reviews {
        print_review(&clusters.sessions[0], review, Some(message))?;
    }
    Ok(true)
}

/// Loads the recommendations for one cluster. A downloaded one may only use credentials that the user confirms.
pub(crate) async fn load_specs(args: &RolloutArgs, session: &Session) -> CommandResult<Loaded<RunSpec>> {
    let mut specs = args.recommendation.read(&session.source_scope(), Some(session)).await?;
    for spec in specs.items.iter().filter(|spec| spec.policy.queries_prometheus() || args.history.is_some()) {
        let guard = CredentialGuard::of_rollout(session, args, spec, &warn);
        if guard.trusted_source.is_none() {
            guard.authorize(&spec.policy.analysis.prometheus, &spec.origin)?;
        }
    }
    add_request(args, session, &mut specs.items);
    Ok(specs)
}
