//! Makes one commit through the user's git hooks, which may change files or fail.

use super::choice::Chooser;
use super::selection::workload_label;
use crate::cli::ui::streams::{warn, write_stderr};
use crate::core::model::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::sanitize;
use crate::repository::Placement;
use crate::repository::files::Edits;
use crate::repository::git_aside::SetAside;
use crate::repository::git_change::{ForeignChanges, PendingChange};

const MESSAGE_HINT: &str = "if a hook has rejected the message, see --subject-prefix and --signoff";

const NO_COMMIT_HINT: &str = "to make the commit yourself, pass --no-commit, which leaves the verified edits staged";

/// The most times that `git commit` runs for one workload. Each of two hooks may fail twice to change a file.
const MAX_ATTEMPTS: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct PlannedCommit<'a> {
    pub workload: &'a WorkloadRef,
    pub placement: &'a Placement,
    pub message: &'a str,
}

/// A commit, with the contents that its files have in the work tree.
pub(super) struct Commit {
    pub id: String,
    pub files: Edits,
}

impl Chooser<'_> {
    pub(super) async fn commit_or_undo(&self, item: PlannedCommit<'_>) -> CommandResult<Commit> {
        let mut change =
            self.git.write(&item.placement.files, &item.placement.original_files, &self.planner.marked).await?;
        let mut aside = SetAside::default();
        let result = self.commit_through_hooks(item, &mut change, &mut aside).await;
        for (file, copy) in change.put_back(aside) {
            warn(&[saved_copy(&file, &copy)]);
        }

        let error = match result {
            Ok(commit) => {
                change.finish().await;
                return Ok(commit);
            }
            Err(error) => error,
        };

        let ForeignChanges { copies, patch } = change.undo().await;
        let of_copies = copies.into_iter().map(|(file, copy)| match copy {
            Some(copy) => saved_copy(&file, &copy),
            None => format!("{file} was changed during the commit, so it still has that change and kapr's edit"),
        });
        let of_patch =
            patch.map(|patch| format!("the changes to other files were undone, and saved in {}", patch.display()));
        Err(of_copies.chain(of_patch).fold(error, CommandError::hint))
    }

    /// A hook that fails after changing files expects them to be staged, and the commit to be repeated.
    async fn commit_through_hooks(
        &self,
        item: PlannedCommit<'_>,
        change: &mut PendingChange<'_>,
        aside: &mut SetAside,
    ) -> CommandResult<Commit> {
        let mut verified = item.placement.files.clone();
        let mut attempts = 1;
        let id = loop {
            let error = match change.commit(&verified, item.message, self.args.signoff).await {
                Ok(id) => break id,
                Err(error) => CommandError::from(error).hint(MESSAGE_HINT).hint(NO_COMMIT_HINT),
            };
            let actual = change.in_work_tree().await?;
            if actual == verified || attempts == MAX_ATTEMPTS {
                return Err(error);
            }

            let repeated = change.set_aside(aside, &verified, &actual).await?;
            if !repeated.is_empty() {
                verified.extend(repeated);
                if let Err(problem) = self.verify_hook(item, change, &verified).await? {
                    return Err(error.hint(problem));
                }
            }
            attempts += 1;
        };
        let files = change.in_work_tree().await?;
        let in_commit = change.in_commit().await?;
        if in_commit != verified {
            let verdict = self.verify_hook(item, change, &in_commit).await?;
            verdict.map_err(|problem| CommandError::refused(problem).hint(NO_COMMIT_HINT))?;
        }
        // The user may have saved a file while a hook ran, so only the commit's own contents can undo it.
        if files != in_commit && self.verify_hook(item, change, &files).await?.is_err() {
            warn(&["files have changed during the commit; those changes are neither committed nor staged".to_owned()]);
            return Ok(Commit { id, files: in_commit });
        }
        let name = workload_label(item.workload);
        let by_hook = changed_by_hook(item, &in_commit);
        if !by_hook.is_empty() {
            write_stderr(&format!("{name}: the commit includes a hook's changes to {}\n", sanitize(&by_hook)));
        }
        let leftovers = Vec::from_iter(change.stage_leftovers().await?).join(", ");
        if !leftovers.is_empty() {
            warn(&[format!("{name}: a hook's changes to {leftovers} are staged, but not part of the commit")]);
        }
        Ok(Commit { id, files })
    }

    /// The inner error describes a change that the edit must not include.
    async fn verify_hook(
        &self,
        item: PlannedCommit<'_>,
        change: &PendingChange<'_>,
        actual: &Edits,
    ) -> CommandResult<Result<(), String>> {
        let mut planned = change.before(&actual.keys().cloned().collect()).await;
        planned.extend(item.placement.files.clone());
        let workload = item.workload;
        let placement = item.placement.clone();
        let verdict =
            self.planner.verify_hook(self.session, workload, placement, planned, actual.clone(), self.signals).await?;
        Ok(verdict
            .map_err(|problem| format!("a git hook has changed {}, and {problem}", changed_by_hook(item, actual))))
    }
}

/// Lists the files that do not have the planned contents.
fn changed_by_hook(item: PlannedCommit<'_>, actual: &Edits) -> String {
    let changed = actual.iter().filter(|(file, text)| item.placement.files.get(*file) != Some(text));
    changed.map(|(file, _)| file.as_str()).collect::<Vec<_>>().join(", ")
}

fn saved_copy(file: &str, copy: &std::path::Path) -> String {
    format!("{file} was changed during the commit, and that content is saved in {}", copy.display())
}
