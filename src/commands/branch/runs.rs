//! The runs of a branch: for its pull request, and for `rollback --from git`.

use super::{BranchReader, GitArgs, Reading, Survey};
use crate::commands::commit::proposal::Proposal;
use crate::commands::session::Session;
use crate::commands::validated_values::Present;
use crate::core::model::resources::{format_set_flags, restrict_to_keys};
use crate::core::model::suggestion::{command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::review::{OwnRuns, Undo};
use crate::error::{CommandError, CommandResult};
use crate::render::commit_message::reasons_in;
use crate::render::review::{BranchReview, BranchRun};
use crate::repository::git::Git;
use crate::store::Store as _;

#[derive(Default)]
pub(crate) struct Cuts {
    pub to_roll_back: Vec<WorkloadRef>,
    /// Another cut stays, or may.
    pub is_partial: bool,
}

/// Selects the workloads whose pods have a cut of this branch that is not merged, and names the runs that stay.
pub(crate) async fn unmerged_cuts(args: &GitArgs, session: &Session) -> CommandResult<Cuts> {
    let (git, reader) = args.open(session).await?;
    let mut cuts = Cuts::default();
    for (owner, stored) in session.store.list(Some(&session.connection.namespace)).await? {
        let workload = owner.workload;
        let Ok(stored) = stored else {
            session.warn(&[format!("{workload} is skipped: its record cannot be read")]);
            cuts.is_partial = true;
            continue;
        };
        if !stored.record.all_runs().iter().any(|run| run.started.is_from_git()) {
            continue;
        }
        let present = Box::pin(Present::read(session, &workload, stored.record, false)).await?;
        if let Some(error) = present.pods_error {
            return Err(error.into());
        }
        let Some(live) = &present.workload else { continue };
        let (deployed, values) = match Box::pin(read_for_rollback(&reader, &workload)).await? {
            Reading::Read(source) => (Some(source.deployed), Some(source.values)),
            Reading::Untouched(deployed) | Reading::Removed(deployed) => (Some(deployed), None),
            Reading::Absent | Reading::Unreadable(_) => (reader.default_deployed().await?, None),
        };
        let deployed = deployed.ok_or_else(|| {
            CommandError::refused("HEAD has no known merge base with the deployed branch, so its runs are unknown")
                .hint(hint!["fetch the whole history, or name the workload: ", command("rollback", &workload)])
        })?;
        let own = OwnRuns { commits: &git.commits_after(&deployed.base, &reader.head).await?, values: values.as_ref() };
        for undo in own.undo(deployed.checkout, &present.record, &present.standing, &live.template, &present.pods) {
            match undo {
                Undo::RollBack => cuts.to_roll_back.push(workload.clone()),
                Undo::OnlyRaised { run } => {
                    session.print_notice(&format!("{workload}: run {run} only raised values, and stays"))?;
                }
                Undo::Merged { run } => session.print_notice(&format!("{workload}: run {run} is merged, and stays"))?,
                Undo::Stays { run, cut } => {
                    let old = format_set_flags(&restrict_to_keys(&live.template, &cut));
                    let restore = command("rollout", &workload).with_flags(&old);
                    present.warn([format!(
                        "the cut of run {run} stays, because it is not the last run, or may be of another branch; to undo it: {}",
                        session.connection_flags.show(restore)
                    )]);
                    cuts.is_partial = true;
                }
            }
        }
    }
    Ok(cuts)
}

/// On the deployed branch, an untouched source is rendered too, because it may have a cut that is not synced yet.
async fn read_for_rollback(reader: &BranchReader<'_>, workload: &WorkloadRef) -> CommandResult<Reading> {
    match reader.read_with_owners(workload).await?.reading {
        Reading::Untouched(deployed) if deployed.checkout.is_deployed_branch() => reader.read(workload, true).await,
        reading => Ok(reading),
    }
}

impl Survey {
    /// The decisions, with all that a reviewer needs besides.
    pub(super) async fn for_reviewer(&self, session: &Session, git: &Git, head: &str) -> CommandResult<BranchReview> {
        let mut review = BranchReview { warnings: self.branch_warnings(session, git, head).await?, ..self.decisions() };
        let namespace = &session.connection.namespace;
        let mut commits = Vec::new();
        for deployed in &self.deployed {
            commits.extend(git.commits_after(&deployed.base, head).await?);
            for (id, message) in git.messages(&format!("{}..{head}", deployed.base), "", &[]).await? {
                // A commit for several workloads does not say whose reasons they are.
                if let [proposal] = &Proposal::in_message(&id, &message)[..]
                    && proposal.workload.namespace == *namespace
                {
                    review.reasons.entry(proposal.workload.to_string()).or_default().extend(reasons_in(&message));
                }
            }
        }
        let records = session.store.list(Some(namespace)).await;
        review.warnings.extend(records.as_ref().err().map(|error| format!("its runs are unknown: {error}")));
        for (owner, stored) in records.unwrap_or_default() {
            let Ok(stored) = stored else { continue };
            let touched = self.touched.iter().find(|touched| touched.workload == owner.workload);
            let own = OwnRuns { commits: &commits, values: touched.map(|touched| &touched.source.values) };
            let unfinished = stored.record.run.as_ref().filter(|run| !run.is_ended()).map(|run| run.started.run);
            for summary in stored.record.all_runs().into_iter().filter(|run| own.contains(&run.started)) {
                let is_finished = unfinished != Some(summary.started.run);
                review.runs.push(BranchRun { workload: owner.workload.clone(), summary, is_finished });
            }
        }
        Ok(review)
    }
}
