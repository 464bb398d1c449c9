//! Having nothing to write is a success only if the cluster and the remote agree: rejected values in either need an
//! undo commit.
//!
//! Without GitOps, a rollback restores the template too. So if one of the last two runs has passed and was then rolled
//! back, and there is nothing to write, kapr asks the remote for the current branch, or for the default branch if the
//! current one is not pushed. If commits that you have not pulled bring the rolled-back values, the workload is
//! refused. This downloads those commits, and changes no ref. With `--offline`, or if a request fails or takes 20
//! seconds, kapr uses the last fetch and warns.

use std::collections::BTreeSet;
use std::time::Duration;

use super::choice::{Choice, Chooser, evidence, undone_by_rollback};
use crate::core::model::resources::{format_values, restrict_to_keys};
use crate::core::model::suggestion::{command, hint, shell};
use crate::core::review::Retraction;
use crate::core::review::history::undo_marker;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::{refspec_word, shell_quote};
use crate::repository::git_commits::RemoteBranch;
use crate::repository::git_remote::RemoteTip;
use crate::workflows::validated_values::WorkloadState;

const PATIENCE: Duration = Duration::from_secs(20);

impl Chooser<'_> {
    pub(super) async fn require_current_clone(&self, present: &WorkloadState) -> CommandResult<()> {
        self.require_deployed_commit(present).await?;
        self.require_pushed_commit(present).await
    }

    /// Without GitOps, a rollback restores the template too. Only the remote then shows that git has the values.
    async fn require_pushed_commit(&self, present: &WorkloadState) -> CommandResult<()> {
        let Some(live) = &present.workload else { return Ok(()) };
        let retraction = Retraction::find(&present.record, &present.standing.values(), &live.template);
        let Some(retraction) = retraction else { return Ok(()) };
        let Some(branch) = self.branch_to_pull().await? else { return Ok(()) };

        let tip = self.tip_of(&branch, present).await;
        let Some(head) = self.git.commit_of("HEAD").await? else { return Ok(()) };
        let base = self.git.merge_base(&tip, &head).await?.unwrap_or_else(|| head.clone());
        if base == tip {
            return Ok(());
        }

        let at_base = self.reader.values_at(&present.reference, &base).await?.unwrap_or_default();
        let at_tip = self.reader.values_at(&present.reference, &tip).await?.unwrap_or_default();
        let unpulled = retraction.unpulled(&at_base, &at_tip);
        if unpulled.is_empty() {
            return Ok(());
        }

        let message = format!(
            "{} has the rolled-back values of run {} ({}), but this checkout lacks their commit",
            branch.name(),
            retraction.run.started.run,
            format_values(&unpulled)
        );
        let rebase = if base == head { "" } else { " --rebase" };
        let pull = format!("git pull{rebase} {} {}", shell_quote(&branch.remote), refspec_word(&branch.branch));
        Err(CommandError::refused(message).hint(format!("run `{pull}`, then commit again")))
    }

    /// The pushed branch, or the default one if this branch is new.
    async fn branch_to_pull(&self) -> CommandResult<Option<RemoteBranch>> {
        if let Some(pushed) = self.git.pushed_branch().await? {
            return Ok(Some(pushed));
        }
        let remote = self.git.main_remote(&BTreeSet::new()).await?;
        Ok(self.git.remote_default(&remote).await?)
    }

    async fn tip_of(&self, branch: &RemoteBranch, present: &WorkloadState) -> String {
        if !self.args.offline
            && let Ok(Some(RemoteTip::At(tip))) = tokio::time::timeout(PATIENCE, self.git.current_tip(branch)).await
        {
            return tip;
        }
        present.warn([format!("{} was checked for rolled-back values only as of the last fetch", branch.name())]);
        branch.commit.clone()
    }

    /// Refuses if the template has rejected values that the checkout has not had. If it has had them, it has the commit
    /// that takes them out, and that only awaits its deploy.
    async fn require_deployed_commit(&self, present: &WorkloadState) -> CommandResult<()> {
        let (Some(restored), Some(live)) = (&present.standing.restored, &present.workload) else { return Ok(()) };
        let Some(run) = present.record.summary_of(restored.run) else { return Ok(()) };
        if self.git.remotes().await.is_empty() {
            return Ok(());
        }
        let rejected = restrict_to_keys(&live.template, &restored.values);
        let evidence = evidence(present, &present.standing, Some(restored));
        let undoer = Chooser { planner: &self.planner.undoing(undone_by_rollback(present)), ..*self };
        let Choice::Placed(item) = undoer.place(present, restored.values.clone(), evidence).await? else {
            return Ok(());
        };
        if rejected.settings().any(|setting| item.placement.current.has(&setting))
            || self.source_history(present, &item, run.at).await?.has_had(&run, &rejected)
        {
            return Ok(());
        }
        // A shallow clone may have the undo commit without its parent.
        let inputs = item.placement.inputs.iter().map(String::as_str).collect::<Vec<_>>();
        if !self.git.messages("HEAD", &undo_marker(&run.started), &inputs).await?.is_empty() {
            return Ok(());
        }
        let message = format!(
            "the template has the rolled-back values of run {} ({}), but this checkout lacks the commit that deployed them",
            restored.run,
            format_values(&rejected)
        );
        let pull = if self.git.is_shallow().await { "git pull --unshallow" } else { "git pull" };
        Err(CommandError::refused(message)
            .hint(format!("run `{pull}` on the deployed branch, then commit again"))
            .hint(hint![
                "if git never had them, deploy it as it is: ",
                command("adopt", &present.reference),
                shell(" -- COMMAND")
            ]))
    }
}
