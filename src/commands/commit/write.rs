//! Writes the planned edits: as one commit each, or only to the index.

use super::choice::Chooser;
use super::hooks::{Commit, PlannedCommit};
use super::output::CommitItem;
use super::selection::workload_label;
use crate::cli::ui::streams::{warn, write_stderr};
use crate::core::model::suggestion::Hint;
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::commit_message::{EditSummary, prefixed};
use crate::render::term::text::{plural, shell_quote};
use crate::repository::Repository;
use crate::repository::files::Edits;
use crate::workflows::renderers::interrupted;

/// The file in the git directory that has the message for the edits of `--no-commit`.
const MESSAGE_FILE: &str = "KAPR_MSG";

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
            unread: placement.unread.clone(),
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
                let mut planner = planner.sharing(item.sharers.clone(), self.args.allow_shared);
                if let Some(undone) = &item.placement.undone {
                    planner = planner.undoing(undone.clone());
                }
                let placement = planner.place(session, &item.recommendation, signals).await?;
                item.placement = placement.map_err(|refusal| failed(refusal.error.into()))?;
            }
            if item.placement.files.is_empty() {
                continue;
            }
            let workload = &item.recommendation.workload;
            let planned = PlannedCommit { workload, placement: &item.placement, message: &self.message(item) };
            let (result, signal) = self.commit_despite_signal(planned).await;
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
    pub(super) async fn commit_despite_signal(
        &self,
        planned: PlannedCommit<'_>,
    ) -> (CommandResult<Commit>, Option<i32>) {
        let mut work = Box::pin(self.commit_or_undo(planned));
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
}
