//! Whether the checked-out branch may be merged, for `adopt --from git`. It never looks at the merge command.

use super::{GitArgs, MAX_NAMES, Survey, Touched, workloads_in};
use crate::commands::session::Session;
use crate::core::model::resources::{contains_values, format_values};
use crate::core::model::workload::WorkloadRef;
use crate::core::name_list::name_list;
use crate::core::preflight::error::PreflightError;
use crate::core::suggestion::{Suggestion, hint};
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;

/// Returns the workloads to hold, or refuses the merge.
pub(crate) async fn check(args: &GitArgs, session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let namespace = &session.connection.namespace;
    let (git, reader) = args.open(session).await?;
    require_pushed(&git, &reader.head).await?;
    let survey = Survey::read(session, &reader, workloads_in(session, namespace).await?).await?;
    survey.require_a_source(namespace, &git)?;
    if let Some(error) = survey.unreadable_error().or_else(|| refusal(&survey.touched, namespace)) {
        return Err(error);
    }
    let mut warnings = survey.warnings(session, &git, &reader.head).await?;
    let mut to_hold = Vec::new();
    for Touched { workload, source, review } in survey.touched {
        let untested = review.untested.iter();
        warnings.extend(
            untested.map(|what| format!("{workload}: the merge replaces its pods, with untested values: {what}")),
        );
        if !source.other_changes.is_empty() {
            let fields = name_list(&source.other_changes, MAX_NAMES);
            warnings.push(format!("{workload}: the branch also changes {fields}, so the merge replaces its pods"));
        }
        if review.target.is_empty() || source.deployed.pinned.is_some() {
            continue;
        }
        if review.untested.is_empty() {
            to_hold.push(workload);
        } else {
            // A hold would wait for a manifest with only the validated values.
            session.preflight().require_admitted(&workload).await?;
        }
    }
    session.warn(&warnings);
    Ok(to_hold)
}

/// A forge merges the pushed branch, which must therefore be the one that was read.
async fn require_pushed(git: &Git, head: &str) -> CommandResult<()> {
    let problem = match git.branch().await {
        None if git.is_remote_tip(head).await? => return Ok(()),
        None => "HEAD is detached, and is not the tip of a remote-tracking branch".to_owned(),
        Some(branch) => match git.pushed_branch(&branch).await? {
            Some(pushed) if pushed.commit == head => return Ok(()),
            Some(pushed) => format!("HEAD is not the tip of {}", pushed.name()),
            None => format!("branch {branch} is not pushed"),
        },
    };
    Err(CommandError::refused(format!("{problem}, so a merge could deploy other values than those that were read"))
        .hint("pull, or push to the branch of the pull request; a push to the deployed branch would deploy it untested")
        .hint(r#"kapr does not fetch; to merge only this commit: gh pr merge --match-head-commit "$(git rev-parse HEAD)""#))
}

/// Names every workload that keeps the branch from being merged.
fn refusal(touched: &[Touched], namespace: &str) -> Option<CommandError> {
    let mut problems = Vec::new();
    let mut hints = Vec::new();
    let mut needs_canary = false;
    for Touched { workload, source, review } in touched {
        if let Some(objection) = review.objection.clone() {
            let error = CommandError::from(PreflightError::Branch { workload: workload.clone(), objection });
            problems.push(error.error.to_string());
            let new_hints = error.hints.into_iter().filter(|hint| !hints.contains(hint)).collect::<Vec<_>>();
            hints.extend(new_hints);
        } else if !review.unvalidated.is_empty() && review.is_scaled_to_zero {
            let values = format_values(&review.unvalidated);
            problems.push(format!("{workload}: it has no pods on which a run could validate {values}"));
            hints.push(hint![format!("scale {workload} up for the canary, or take its values out of the branch")]);
        } else if !review.unvalidated.is_empty() {
            let values = format_values(&review.unvalidated);
            problems.push(if contains_values(&source.values.base, &review.unvalidated) {
                format!("{workload}: its pods have values that the branch no longer has, and must go back to {values}")
            } else {
                format!("{workload}: no run has validated {values}")
            });
            needs_canary = true;
        }
    }
    if needs_canary {
        let rollout = Suggestion::kapr("rollout").in_namespace(namespace).with_flags(" --from git --verify");
        hints.push(hint!["to validate them: ", rollout]);
    }
    let message = format!("the branch may not be merged: {}", problems.join("; "));
    (!problems.is_empty()).then(|| CommandError { hints, ..CommandError::refused(message) })
}
