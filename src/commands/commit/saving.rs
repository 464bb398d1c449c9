//! Saves the answers of a command in `.kapr.yaml`: with its first edit, or else in a commit of their own.

use super::answers::Unsaved;
use super::choice::Chooser;
use super::hooks::PlannedCommit;
use super::output::{self, CommitItem};
use crate::cli::ui::confirm::confirm_interruptibly;
use crate::cli::ui::streams::{write_stderr, write_stderr_verbatim};
use crate::error::CommandResult;
use crate::render::commit_message::prefixed;
use crate::render::prompt::Prompt;
use crate::render::term::text::{plural, sanitize};
use crate::repository::CONFIG_FILE;

impl Unsaved {
    /// Returns itself if no item has an edit.
    pub(super) fn attach(self, items: &mut [CommitItem]) -> Option<Self> {
        let Some(first) = items.iter_mut().find(|item| !item.placement.changes.is_empty()) else { return Some(self) };
        first.placement.files.extend(self.placement.files);
        first.placement.original_files.extend(self.placement.original_files);
        None
    }

    fn subject(&self) -> String {
        match &self.workloads[..] {
            [only] => format!("Declare the source of {only} in {}", only.namespace),
            all => format!("Declare the sources of {}", plural(all.len(), "workload")),
        }
    }
}

impl Chooser<'_> {
    /// Returns whether the user has agreed.
    pub(super) async fn save(&self, unsaved: &Unsaved) -> CommandResult<bool> {
        let Self { args, git, planner, .. } = *self;
        let placement = &unsaved.placement;
        if !args.yes {
            let diff = output::diff_of(&[placement]);
            write_stderr_verbatim(&diff.lines().fold(String::new(), |text, line| text + &sanitize(line) + "\n"));
            if !confirm_interruptibly(Prompt::new(format!("This saves the source in {CONFIG_FILE}."))).await? {
                return Ok(false);
            }
        }

        if args.no_commit {
            let change = git.write(&placement.files, &placement.original_files, &planner.marked).await?;
            if let Err(error) = change.stage().await {
                change.undo().await;
                return Err(error.into());
            }
            write_stderr(&format!("{CONFIG_FILE} is staged; commit it\n"));
            return Ok(true);
        }

        let message = prefixed(&args.subject_prefix, &unsaved.subject());
        let planned = PlannedCommit { workload: &unsaved.workloads[0], placement, message: &message };
        let commit = self.commit_despite_signal(planned).await.0?;
        write_stderr(&format!("saved in {CONFIG_FILE}: {:.10} {message}\n", commit.id));
        Ok(true)
    }
}
