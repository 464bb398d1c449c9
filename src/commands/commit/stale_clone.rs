//! Having nothing to write is a success only if the cluster agrees: a template with rejected values needs an undo commit.

use super::choice::{Choice, Chooser, evidence};
use crate::commands::validated_values::Present;
use crate::core::model::resources::{format_values, restrict_to_keys};
use crate::core::model::suggestion::{command, hint};
use crate::error::{CommandError, CommandResult};
use crate::render::commit_message::undo_marker;

impl Chooser<'_> {
    /// Refuses if the template has rejected values that the checkout has not had. If it has had them, it has the commit
    /// that takes them out, and that only awaits its deploy.
    pub(super) async fn require_current_clone(&self, present: &Present) -> CommandResult<()> {
        let (Some(restored), Some(live)) = (&present.standing.restored, &present.workload) else { return Ok(()) };
        let Some(run) = present.record.summary_of(restored.run) else { return Ok(()) };
        if self.git.remotes().await.is_empty() {
            return Ok(());
        }
        let rejected = restrict_to_keys(&live.template, &restored.values);
        let evidence = evidence(present, &present.standing, Some(restored));
        let Choice::Placed(item) = self.place(present, restored.values.clone(), evidence).await? else { return Ok(()) };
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
                " -- COMMAND"
            ]))
    }
}
