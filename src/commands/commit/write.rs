//! Writes the planned edits: as one commit each, through the user's hooks, or only to the index.

use super::choice::Chooser;
use super::output::CommitItem;
use super::selection::workload_label;
use crate::cli::ui::streams::{warn, write_stderr};
use crate::core::model::suggestion::Hint;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::commit_message::{EditSummary, prefixed};
use crate::render::term::text::{plural, sanitize, shell_quote};
use crate::repository::Repository;
use crate::repository::files::Edits;
use crate::repository::git_change::{PendingChange, Undone};
use crate::workflows::renderers::interrupted;

/// The file in the git directory that has the message for the edits of `--no-commit`.
const MESSAGE_FILE: &str = "KAPR_MSG";

const MESSAGE_HINT: &str = "if a hook has rejected the message, see --subject-prefix and --signoff";

const NO_COMMIT_HINT: &str = "to make the commit yourself, pass --no-commit, which leaves the verified edits staged";

/// The most times that `git commit` runs for one workload. Each of several hooks may fail once to change a file.
const MAX_ATTEMPTS: usize = 3;

/// A commit, with the contents that its files have in the work tree.
struct Commit {
    id: String,
    files: Edits,
}

impl Chooser<'_> {
    fn message(&self, item: &CommitItem) -> String {
        let placement = &item.placement;
        let changes = placement.changes.iter().map(|change| format!("{}: {}", change.container, change.describe()));
        let edit = EditSummary {
            changes: changes.collect(),
            unverified: placement.unverified(),
            custom_resource: placement.custom_resource.clone(),
            shared_with: placement
                .shared_with
                .iter()
                .map(Hint::to_data)
                .chain(item.sharers.iter().map(ToString::to_string))
                .collect(),
            followers: placement.followers.clone(),
            unread: placement.notes(),
            unsynced: placement.unsynced.iter().cloned().collect(),
        };
        item.evidence.message(&self.args.subject_prefix, &edit, self.session.connection.context.as_deref())
    }

    /// Stages all edits, and returns the command that commits them.
    pub(super) async fn stage_all(&self, items: &mut [CommitItem]) -> CommandResult<String> {
        let git = self.git;
        let changed = items.iter().filter(|item| !item.placement.files.is_empty()).collect::<Vec<_>>();
        let mut files = Edits::new();
        let mut originals = Edits::new();
        // Later edits of a file include the earlier ones.
        for placement in changed.iter().map(|item| &item.placement) {
            originals
                .extend(placement.original_files.clone().into_iter().filter(|(file, _)| !files.contains_key(file)));
            files.extend(placement.files.clone());
        }
        let mut messages = changed.iter().map(|item| self.message(item)).collect::<Vec<_>>();
        if messages.len() > 1 {
            let subject = format!("Set resources of {}", plural(messages.len(), "workload"));
            messages.insert(0, prefixed(&self.args.subject_prefix, &subject) + "\n");
        }
        // Uncommitted changes may be those of an earlier `--no-commit`, which still needs its message.
        let file_name = match changed.first() {
            Some(first) if !self.planner.dirty.is_empty() => {
                format!("{MESSAGE_FILE}.{}", first.recommendation.workload.name)
            }
            Some(_) | None => MESSAGE_FILE.to_owned(),
        };
        let message_file = git.save(&file_name, &messages.join("\n")).await?;
        let change = git.write(&files, &originals, &self.planner.marked).await?;
        if let Err(error) = change.stage().await {
            change.undo().await;
            return Err(error.into());
        }
        // With its mark, a file would be left out of the user's commit.
        for file in change.marked_files() {
            let marks = file.marks().collect::<Vec<_>>().join(" and ");
            warn(&[format!("{} is no longer marked {marks}, so that you can commit it", file.path)]);
        }
        for item in items {
            item.is_staged = !item.placement.files.is_empty();
        }
        let signoff = if self.args.signoff { " --signoff" } else { "" };
        let [root, message_file] = [&git.root, &message_file].map(|path| shell_quote(&path.to_string_lossy()));
        // Without the paths, the command would also commit what the user has staged.
        let paths = files.keys().map(|file| shell_quote(file)).collect::<Vec<_>>().join(" ");
        Ok(format!("git -C {root} commit{signoff} --file {message_file} -- {paths}"))
    }

    /// Commits each workload in turn, and stops at the first failure.
    pub(super) async fn commit_all(&self, items: &mut [CommitItem]) -> CommandResult<()> {
        let Self { session, git, planner, signals, .. } = *self;
        // Planning applied every edit in memory. From here on, only committed edits are applied.
        planner.update(Repository::reset);
        let mut commits = 0;
        for item in items.iter_mut().filter(|item| !item.placement.changes.is_empty()) {
            let name = workload_label(&item.recommendation.workload);
            let failed = move |error: CommandError| {
                let kind = if commits == 0 { error.kind } else { ErrorKind::PartiallyDone };
                CommandError { kind, ..error }.hint(format!("the edit of {name} was undone"))
            };
            // Plan again if a file differs from what the edit expects: a git hook may have reformatted it in an earlier
            // commit.
            let is_outdated = |(file, text): (&String, &String)| git.read(file).as_ref() != Some(text);
            if commits > 0 && item.placement.original_files.iter().any(is_outdated) {
                let planner = planner.allowing_followers(!item.placement.also_changes().is_empty());
                let planner = planner.sharing(item.sharers.clone(), self.args.allow_shared);
                let placement = planner.place(session, &item.recommendation, signals).await?;
                item.placement = placement.map_err(|refusal| failed(refusal.error.into()))?;
            }
            if item.placement.files.is_empty() {
                continue;
            }
            let (result, signal) = self.commit_despite_signal(item).await;
            commits += usize::from(result.is_ok());
            if let Some(signal) = signal {
                item.commit = result.ok().map(|commit| commit.id);
                return Err(interrupted(signal, format!("stopped after {}", plural(commits, "commit"))));
            }
            let commit = result.map_err(failed)?;
            item.commit = Some(commit.id);
            planner.update(|repository| repository.apply(commit.files));
        }
        Ok(())
    }

    /// Runs one commit to completion, and returns any signal that arrived meanwhile.
    async fn commit_despite_signal(&self, item: &CommitItem) -> (CommandResult<Commit>, Option<i32>) {
        let mut work = Box::pin(self.commit_or_undo(item));
        tokio::select! {
            // If the signal also killed git, report the signal.
            biased;
            signal = self.signals.first() => {
                write_stderr("stopping after this commit\n");
                (work.await, Some(signal))
            }
            result = &mut work => (result, None),
        }
    }

    async fn commit_or_undo(&self, item: &CommitItem) -> CommandResult<Commit> {
        let mut change =
            self.git.write(&item.placement.files, &item.placement.original_files, &self.planner.marked).await?;
        let error = match self.commit_through_hooks(item, &mut change).await {
            Ok(commit) => {
                change.finish().await;
                return Ok(commit);
            }
            Err(error) => error,
        };

        let Undone { copies, patch } = change.undo().await;
        let of_copies = copies.into_iter().map(|(file, copy)| match copy {
            Some(copy) => {
                format!("{file} was changed during the commit, and that content is saved in {}", copy.display())
            }
            None => format!("{file} was changed during the commit, so it still has that change and kapr's edit"),
        });
        let of_patch =
            patch.map(|patch| format!("the changes to other files were undone, and saved in {}", patch.display()));
        Err(of_copies.chain(of_patch).fold(error, CommandError::hint))
    }

    /// A hook that fails after changing files expects them to be staged, and the commit to be repeated.
    async fn commit_through_hooks(&self, item: &CommitItem, change: &mut PendingChange<'_>) -> CommandResult<Commit> {
        let message = self.message(item);
        let mut verified = item.placement.files.clone();
        let mut attempts = 1;
        let id = loop {
            let error = match change.commit(&verified, &message, self.args.signoff).await {
                Ok(id) => break id,
                Err(error) => CommandError::from(error).hint(MESSAGE_HINT).hint(NO_COMMIT_HINT),
            };
            let actual = change.in_work_tree().await?;
            if actual == verified || attempts == MAX_ATTEMPTS {
                return Err(error);
            }
            if let Err(problem) = self.verify_hook(item, change, &actual).await? {
                return Err(error.hint(problem));
            }
            verified = actual;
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
        let name = workload_label(&item.recommendation.workload);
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
        item: &CommitItem,
        change: &PendingChange<'_>,
        actual: &Edits,
    ) -> CommandResult<Result<(), String>> {
        let mut planned = change.before(&actual.keys().cloned().collect()).await;
        planned.extend(item.placement.files.clone());
        let workload = &item.recommendation.workload;
        let placement = item.placement.clone();
        let verdict =
            self.planner.verify_hook(self.session, workload, placement, planned, actual.clone(), self.signals).await?;
        Ok(verdict
            .map_err(|problem| format!("a git hook has changed {}, and {problem}", changed_by_hook(item, actual))))
    }
}

/// Lists the files that do not have the planned contents.
fn changed_by_hook(item: &CommitItem, actual: &Edits) -> String {
    let changed = actual.iter().filter(|(file, text)| item.placement.files.get(*file) != Some(text));
    changed.map(|(file, _)| file.as_str()).collect::<Vec<_>>().join(", ")
}
