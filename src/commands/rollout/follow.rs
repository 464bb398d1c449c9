//! `rollout --follow`: polls the recommendation source during a run, and supersedes the run when it changes.

use std::sync::OnceLock;
use std::time::Duration;

use crate::cli::args::rollout::RolloutArgs;
use crate::cli::environment::Scope;
use crate::cli::session::Session;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::preflight::RunSpec;
use crate::core::record::run::outcome::StopReason;
use crate::core::record::run::pause::Pause;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::outcome::Outcome;
use crate::engine::preflight::PreflightDepth;
use crate::error::{CommandError, CommandResult};
use crate::workflows::pipeline::Target;
use crate::workflows::pipeline::execute::{BackgroundTask, RunHandle};
use crate::workflows::targets::load_specs;

/// The polling interval. Recommenders write at most once a minute.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A recommendation that is newer than the one being rolled out.
type NewerRecommendation = OnceLock<RunSpec>;

/// Rejects sources that cannot change, cannot be read twice, or are not for exactly one workload.
pub(crate) fn expect_followable(args: &RolloutArgs, workload_count: usize) -> CommandResult<()> {
    let source = &args.recommendation.source;
    if source.has_values() || source.selection.filename.iter().any(|file| file == "-") {
        return Err(CommandError::usage("--follow requires a source that can change: a file, a URL, or --from"));
    }
    if workload_count != 1 {
        let message = format!("--follow requires one workload, but there are recommendations for {workload_count}");
        return Err(CommandError::usage(message).hint("name it as TYPE/NAME"));
    }
    Ok(())
}

/// Polls the source. When it changes, stores the recommendation in `newer`, tells the run to stop, and returns.
async fn supersede_on_change(
    args: &RolloutArgs,
    session: &Session,
    current: &RunSpec,
    newer: &NewerRecommendation,
    run: RunHandle,
) {
    let mut last_error = Hint::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match poll_source(args, session, current).await {
            Ok(None) => last_error = Hint::default(),
            Ok(Some(next)) => {
                let (origin, revision) = (&next.origin, next.revision());
                run.notice(format!("{origin} now recommends revision {revision}: superseding this run").into());
                newer.get_or_init(|| next);
                run.stop(StopReason::SupersedeRequested { by: session.process.operator.clone() });
                return;
            }
            // The source may be half written or briefly missing, so the run continues.
            Err(error) => {
                let text = hint!["cannot follow the recommendation: ", error.message()];
                if text != last_error {
                    run.notice(text.clone());
                    last_error = text;
                }
            }
        }
    }
}

/// The workload's recommendation, if it has changed and passes preflight.
async fn poll_source(args: &RolloutArgs, session: &Session, current: &RunSpec) -> CommandResult<Option<RunSpec>> {
    // No prompt may interrupt the run.
    let mut args = RolloutArgs { yes: true, ..args.clone() };
    // The user has seen only the hazards of the first recommendation.
    args.force.force = false;
    args.recommendation.source.quiet = true;
    let specs = load_specs(&args, session).await?.items;
    let workload = &current.recommendation.workload;
    let next = specs.into_iter().find(|spec| spec.recommendation.workload == *workload);
    let Some(next) = next.filter(|next| next.recommendation != current.recommendation) else { return Ok(None) };
    // Do not stop a healthy run for a recommendation that would be rejected.
    let report = session.preflight().check(&next, PreflightDepth::Run).await?;
    match report.errors(&next).into_iter().next() {
        Some(first) => Err(first.into()),
        None => Ok(Some(next)),
    }
}

/// Starts a new run whenever the source changes during the current one. The first confirmation covers all of them.
pub(crate) async fn run(args: &RolloutArgs, session: &Session, mut spec: RunSpec) -> CommandResult<CommandOutcome> {
    if spec.policy.pause == Pause::Manual {
        return Err(CommandError::usage("--follow cannot be used with --pause manual")
            .hint("omit --follow: a rollout of a newer recommendation supersedes the paused run"));
    }
    let mut args = args.clone();
    loop {
        Scope::current().said.forget();
        let newer = NewerRecommendation::default();
        let poll: BackgroundTask<'_> =
            Box::new(|run| Box::pin(supersede_on_change(&args, session, &spec, &newer, run)));
        let result =
            Box::pin(Target::rollout(session, &args, spec.clone()).execute_with_approvals(Some(poll), None)).await;
        let result = result.map(|ended| ended.outcome);
        let outcome = result.as_ref().map_or_else(CommandError::outcome, Clone::clone);
        let may_continue = outcome.is_success()
            || matches!(
                outcome,
                Outcome::Partial(_)
                    | Outcome::Unchecked(_)
                    | Outcome::Outgrown
                    | Outcome::Busy
                    | Outcome::Unfinished(StopReason::SupersedeRequested { .. })
                    | Outcome::StoppedWhilePersisting(StopReason::SupersedeRequested { .. })
            );
        match newer.into_inner() {
            Some(next) if may_continue => spec = next,
            _ => return result.map(|outcome| CommandOutcome::Reported(outcome.exit())),
        }
        args.yes = true;
    }
}
