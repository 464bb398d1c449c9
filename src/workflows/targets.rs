//! Turns the arguments of `rollout`, `plan` or `job` into a target for each workload and cluster.

use super::branch;
use super::branch::rollout::{Loaded, print_review};
use super::pipeline::{Clusters, Coverage, Target, warn_skipped};
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::warn;
use crate::core::preflight::RunSpec;
use crate::error::{CommandError, CommandResult, ErrorKind};

impl RolloutArgs {
    /// Loads the recommendations for each cluster.
    pub(crate) async fn resolve<'a>(&'a self, clusters: &'a Clusters) -> CommandResult<(Vec<Target<'a>>, Coverage)> {
        let (mut targets, mut coverage) = (Vec::new(), clusters.coverage());
        if self.git.require_canary && clusters.is_partial {
            return Err(CommandError::refused("--require-canary refuses the branch: a context is unreachable")
                .hint("retry, or remove it from --contexts"));
        }
        for session in &clusters.sessions {
            // Among several clusters, one that fails is skipped. A usage error always ends the command.
            match progress::during(session.mode(), "reading recommendations", None, self.load_any(session)).await {
                Ok(Loaded { specs, is_partial, review }) => {
                    if let Some(mut review) = review
                        && self.dry_run != DryRun::None
                    {
                        if clusters.sessions.len() > 1 {
                            review.context.clone_from(&session.connection.context);
                        }
                        coverage.reviews.push(review);
                    }
                    targets.extend(specs.into_iter().map(|spec| self.target(session, spec)));
                    coverage.is_partial |= is_partial;
                    if is_partial {
                        // A later wave must not take a workload that was not read for one that needs no change.
                        coverage.reached.retain(|context| Some(context) != session.connection.context.as_ref());
                    }
                }
                Err(error) if self.git.require_canary => return Err(error),
                Err(error)
                    if clusters.sessions.len() > 1 && (error.kind == ErrorKind::Refused || error.is_failure()) =>
                {
                    warn_skipped(session.connection.context.as_deref(), &error);
                    coverage.is_partial = true;
                    if !self.recommendation.source.selects_only_missing_workloads(session).await {
                        coverage.reached.retain(|context| Some(context) != session.connection.context.as_ref());
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok((targets, coverage))
    }

    async fn load_any(&self, session: &Session) -> CommandResult<Loaded> {
        if self.recommendation.source.is_git() {
            return Box::pin(branch::rollout::load(self, session)).await;
        }
        if self.git.is_set() {
            return Err(CommandError::usage("--repo, --offline and --require-canary require --from git"));
        }
        Ok(Loaded { specs: self.load(session).await?, is_partial: false, review: None })
    }

    /// Says so if a branch changes nothing that a run could test, and returns whether it did.
    pub(crate) fn report_unchanged_branch(
        &self,
        targets: &[Target<'_>],
        clusters: &Clusters,
        coverage: &Coverage,
    ) -> CommandResult<bool> {
        if !self.recommendation.source.is_git() || !targets.is_empty() {
            return Ok(false);
        }
        if coverage.is_partial {
            return Err(CommandError::refused("no context that could be read has anything to roll out"));
        }
        let message = "nothing to roll out: kapr found no changed value that can be resized";
        if coverage.reviews.is_empty() {
            clusters.sessions[0].print_notice(message)?;
        }
        for review in &coverage.reviews {
            print_review(&clusters.sessions[0], review, Some(message))?;
        }
        Ok(true)
    }

    /// Loads the recommendations for one cluster. A downloaded one may only use credentials that the user confirms.
    pub async fn load(&self, session: &Session) -> CommandResult<Vec<RunSpec>> {
        let specs = self.recommendation.read(&session.source_scope(), Some(session)).await?;
        for spec in specs.iter().filter(|spec| spec.policy.queries_prometheus() || self.history.is_some()) {
            let guard = self.credential_guard(session, spec, &warn);
            if guard.trusted_source.is_none() {
                guard.authorize(&spec.policy.analysis.prometheus, &spec.origin)?;
            }
        }
        Ok(specs)
    }
}
