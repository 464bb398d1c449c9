//! What happens to the planned edits: a preview, or the prompt, the commits and the next steps.

use super::answers::Unsaved;
use super::choice::Chooser;
use super::edits::Edits;
use super::next_steps::{CommitBranch, CommittedWorkload};
use super::output::{CommitItem, Refused};
use super::{admission, output};
use crate::cli::ui::confirm::confirm_interruptibly;
use crate::cli::ui::streams::write_stderr;
use crate::clock::Clock as _;
use crate::core::model::suggestion::{hint, new_branch};
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::error::{CommandError, CommandResult};
use crate::render::prompt::Prompt;
use crate::render::term::text::plural;

/// Shows or commits the planned edits. `unread`: the workloads that were refused before planning.
pub(super) async fn finish(
    chooser: &Chooser<'_>,
    edits: Edits,
    unread: Vec<Refused>,
    unsaved: Option<Unsaved>,
) -> CommandResult<CommandOutcome> {
    let Chooser { args, session, git, .. } = *chooser;
    let Edits { mut items, refused, absent } = edits;
    let some_not_planned = !refused.is_empty();
    let has_left_out = some_not_planned || !unread.is_empty();
    let refused = [unread, refused, absent].into_iter().flatten().collect::<Vec<_>>();
    let unsaved = unsaved.and_then(|unsaved| unsaved.attach(&mut items));

    let has_nothing = items.is_empty() && unsaved.is_none();
    if args.drop_blocked && has_nothing && !has_left_out {
        write_stderr("nothing to commit: none of the selected workloads is blocked\n");
    } else if args.selection.from.is_some() && !args.drop_blocked && has_nothing && !some_not_planned {
        write_stderr("nothing to commit: the branch has no rejected values\n");
    }
    if let Some(reverted) = chooser.reverted {
        reverted.name_commits(git, &items).await?;
    }
    warn_if_shallow(chooser, &items).await;
    output::note_schemas(&items);
    output::note_operators(&items);
    if items.is_empty() && some_not_planned {
        output::print(session, git, &items, &refused, None, String::new)?;
        write_stderr("nothing was committed: every workload with values to commit was refused\n");
        return Ok(CommandOutcome::Refused);
    }

    let outcome = if args.dry_run {
        output::note_unread_inputs(&items);
        let placements = items.iter().map(|item| &item.placement).chain(unsaved.iter().map(|one| &one.placement));
        output::print(session, git, &items, &refused, None, || output::diff_of(&placements.collect::<Vec<_>>()))?;
        CommandOutcome::Previewed
    } else if let Some(unsaved) = &unsaved {
        if !Box::pin(chooser.save(unsaved)).await? {
            return Ok(CommandOutcome::Cancelled);
        }
        Box::pin(report_unchanged(chooser, &items, &refused, args.drop_blocked)).await?;
        CommandOutcome::Written
    } else if items.iter().all(|item| item.placement.changes.is_empty()) {
        Box::pin(report_unchanged(chooser, &items, &refused, args.selection.is_git())).await?;
        CommandOutcome::NothingToDo
    } else if confirm_and_commit(chooser, &mut items, &refused).await? {
        CommandOutcome::Written
    } else {
        return Ok(CommandOutcome::Cancelled);
    };
    Ok(outcome.partial_if(has_left_out))
}

async fn warn_if_shallow(Chooser { args, session, git, .. }: &Chooser<'_>, items: &[CommitItem]) {
    let writes_run = |item: &CommitItem| item.evidence.run().is_some() && !item.placement.changes.is_empty();
    if args.selection.workload.is_empty() && items.iter().any(writes_run) && git.is_shallow().await {
        let warning =
            "a shallow clone may hide that these values were reverted; to check, run `git fetch --unshallow` first";
        session.warn(&[warning.to_owned()]);
    }
}

/// After the rollout, the earlier commits of `commit -f`, of a review branch or of an undo still have to be deployed.
async fn report_unchanged(
    chooser: &Chooser<'_>,
    items: &[CommitItem],
    refused: &[Refused],
    is_about_branch: bool,
) -> CommandResult<()> {
    let Chooser { args, session, git, .. } = *chooser;
    let checkout = CommitBranch::read_with_files(git, session, args, items).await;
    let is_reviewed = |item: &CommitItem| item.evidence.review.is_some() || checkout.is_readable;
    let waiting = items.iter().filter(|item| {
        (!item.is_adopted && is_reviewed(item)) || item.undo.as_ref().is_some_and(|undo| !undo.steps.is_empty())
    });
    let waiting = waiting.map(CommittedWorkload::in_git).collect::<Vec<_>>();
    let has_steps = !waiting.is_empty() || is_about_branch;

    let branch = if has_steps { Box::pin(chooser.whole_branch(&checkout, items)).await? } else { None };
    output::print(session, git, items, refused, branch.as_ref(), String::new)?;
    if has_steps {
        write_stderr(&admission::unless_objected(items, checkout.steps_for(branch.as_ref(), &waiting, args)));
    }
    Ok(())
}

/// Returns whether the user has agreed.
async fn confirm_and_commit(
    chooser: &Chooser<'_>,
    items: &mut [CommitItem],
    refused: &[Refused],
) -> CommandResult<bool> {
    let Chooser { args, session, git, .. } = *chooser;
    let checkout = CommitBranch::read_with_files(git, session, args, items).await;
    let changed = items.iter().filter(|item| !item.placement.changes.is_empty()).collect::<Vec<_>>();
    let mut unvalidated = changed.iter().filter(|item| item.evidence.needs_branch());
    if let Some(branch) = unvalidated.find_map(|item| checkout.deployed_branch([&item.placement.deploy])) {
        let message = format!("no canary has validated these values, and branch {branch} is deployed");
        return Err(CommandError::refused(message)
            .hint(hint!["commit them on a branch for a pull request: ", new_branch(session.clock.now())]));
    }
    if !args.yes {
        crate::cli::ui::streams::write_stderr_verbatim(&output::preview(items));
    }
    output::note_unread_inputs(items);

    if !args.yes {
        let branch =
            checkout.branch.as_ref().map_or_else(|| "a detached HEAD".to_owned(), |name| format!("branch {name}"));
        let action = if args.no_commit {
            format!("stages the edits of {}", plural(changed.len(), "workload"))
        } else {
            format!("makes {}", plural(changed.len(), "commit"))
        };
        let question = format!("This {action} on {branch} of {}.", git.root.display());
        if !confirm_interruptibly(Prompt::new(question).warnings(output::unverified_reminder(&changed))).await? {
            return Ok(false);
        }
    }
    let mut branch = None;
    if args.no_commit {
        let command = chooser.stage_all(items).await?;
        output::print(session, git, items, refused, None, String::new)?;
        crate::cli::ui::streams::write_stderr_verbatim(&format!(
            "the edits are staged; commit them first:\n  {command}\n"
        ));
    } else {
        let commit_result = Box::pin(chooser.commit_all(items)).await;
        let state = match commit_result {
            Ok(()) => Box::pin(chooser.whole_branch(&checkout, items)).await,
            Err(error) => Err(error),
        };
        // The commits that were made are listed even if a later one failed.
        let known = state.as_ref().ok().and_then(Option::as_ref);
        output::print(session, git, items, refused, known, || output::oneline_log(items, &args.subject_prefix))?;
        branch = state?;
    }
    let committed = items.iter().filter_map(CommittedWorkload::of).collect::<Vec<_>>();
    write_stderr(&admission::unless_objected(items, checkout.steps_for(branch.as_ref(), &committed, args)));
    Ok(true)
}
