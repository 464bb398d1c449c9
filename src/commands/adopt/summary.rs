//! The end of an `adopt` command: every workload's error, one summary, and the worst outcome as the exit code.

use crate::cli::environment::Scope;
use crate::cli::ui::streams::{print, stderr_columns, stdout_columns, write_stderr_verbatim};
use crate::core::base::exit::Exit;
use crate::core::rollout::adopt::summary::worst_exit;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::outcome::Outcome;
use crate::error::{CommandError, CommandResult};
use crate::render::adopt::{Row, SharedNotes};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::text::sanitize;

/// `results` are by the workloads' labels. `deployed` is what the deploy command contributes. There are no `notes`
/// with JSON output.
pub(super) fn finish(
    results: Vec<(String, CommandResult<Outcome>)>,
    deployed: CommandResult<CommandOutcome>,
    was_command_skipped: bool,
    notes: Option<&SharedNotes>,
    flags: &ConnectionFlags,
) -> CommandResult<CommandOutcome> {
    let has_several = results.len() > 1;
    let (mut rows, mut errors) = (Vec::new(), Vec::new());
    for (label, result) in results {
        let outcome = result.unwrap_or_else(|error| {
            let outcome = error.outcome();
            errors.push(if has_several {
                CommandError { error: error.error.context(label.clone()), ..error }
            } else {
                error
            });
            outcome
        });
        rows.push(Row { label, outcome });
    }
    let has_workload_error = !errors.is_empty();
    let outcomes = rows.iter().map(|row| row.outcome.clone()).collect::<Vec<_>>();
    let deploy_exit = deployed.as_ref().map_or_else(CommandError::exit, |outcome| outcome.exit());
    errors.extend(deployed.err());
    let worst = worst_exit(&outcomes, was_command_skipped).max(deploy_exit);
    let exit = errors.iter().map(CommandError::exit).fold(worst, Exit::max);
    // Only an error that decides the exit code can be the command's own.
    let last = errors.iter().rposition(|error| error.exit() == exit).map(|index| errors.remove(index));
    for error in errors {
        write_stderr_verbatim(&error.render(stderr_columns(), flags));
    }
    // The error of a command's only workload is its result.
    let has_result = has_several || (!rows.is_empty() && !has_workload_error);
    if has_result && let Some(notes) = notes {
        print(&notes.summary(&rows, stdout_columns()))?;
        // The same line adopts the others, and runs a deploy command that was withheld.
        let is_unfinished = |row: &Row| {
            matches!(row.outcome, Outcome::NotTried | Outcome::Unfinished(_) | Outcome::StoppedWhilePersisting(_))
        };
        if let Some(line) = Scope::current().command_line().filter(|_| has_several && rows.iter().any(is_unfinished)) {
            print(&format!("{:<12}  {}\n", "to continue", sanitize(&line)))?;
        }
    }
    last.map_or(Ok(CommandOutcome::Reported(exit)), Err)
}
