//! The gate for `adopt --from git`. It never looks at the merge command.

use std::collections::BTreeMap;

use super::deployed::Deployed;
use super::reach::DeployReach;
use super::{BranchReader, Survey};
use crate::cli::args::git::GitArgs;
use crate::cli::args::selection::SelectionArgs;
use crate::cli::session::Session;
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{drop_blocked, hint, shell};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::record::journal::{Record, Run};
use crate::core::review::{Action, Gate, Passage};
use crate::core::rollout::adopt::options::AdoptOptions;
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;
use crate::workflows::branch::remote_tip::PendingMerge;

/// A merge that may go ahead.
pub(crate) struct AllowedMerge {
    pub to_hold: Vec<WorkloadRef>,
    /// The workloads that get new values without a hold, so that the merge replaces their pods, with those values.
    pub not_held: BTreeMap<WorkloadRef, ContainerResources>,
    pub pending: PendingMerge,
    pub reach: DeployReach,
    pub git: Git,
    pub reader: BranchReader,
    /// On the deployed branch, a line for each workload whose validated values wait on another one.
    pub waiting: Vec<String>,
    /// Those whose hold an earlier command has not ended. The preflight of `to_hold` reports such a hold itself.
    pub still_held: Vec<WorkloadRef>,
    /// A namespace that the branch may change could not be read.
    pub is_partial: bool,
}

pub(crate) async fn check(
    selection: &SelectionArgs,
    args: &GitArgs,
    session: &Session,
    options: AdoptOptions,
) -> CommandResult<AllowedMerge> {
    let session = &session.snapshot();
    let gate = Gate::Merge { require_canary: args.require_canary };
    let (git, reader) = args.open(session).await?;
    let mut survey = Survey::new(gate, options.allow_unhealthy);
    survey.force = options.force;
    Box::pin(survey.read_selection(selection, session, &git, &reader)).await?;
    let mut waiting = Vec::new();
    for deployed in &survey.deployed {
        match gate.passage(deployed.checkout) {
            Passage::Open => {}
            Passage::AskIfValuesWait => {
                waiting = survey.waiting(session).await?.iter().map(ToString::to_string).collect();
            }
            Passage::NotPushed => return Err(not_pushed(&git, deployed).await),
        }
    }
    if let Some(error) = survey.refusal("the merge is refused") {
        let has_passed = survey.reviews().any(|(_, review)| gate.action(review) == Action::Hold);
        let commit = drop_blocked(&session.connection.namespace, args.require_canary);
        return Err(if has_passed { error.hint(hint!["to merge only what has passed: ", commit]) } else { error });
    }
    let pending = Box::pin(PendingMerge::check(&survey, &reader, selection, args.offline)).await?;
    session.warn(&survey.warnings(session, &git, &reader.head).await?);
    survey.print_start_over(session, &reader).await?;
    let held = survey.reviews().filter(|(_, review)| gate.action(review) == Action::Hold);
    let not_held = survey.reviews().filter(|(_, review)| review.is_deployed_unheld());
    let not_held = not_held.map(|(workload, review)| (workload.clone(), review.changes.clone())).collect();
    let to_hold = held.map(|(workload, _)| workload.clone()).collect::<Vec<_>>();

    let records = survey.records(session).await;
    let mut still_held = find_still_held(session, &records, &survey);
    still_held.retain(|one| !to_hold.contains(one));

    let reach = survey.reach();
    Ok(AllowedMerge {
        to_hold,
        not_held,
        pending,
        reach,
        git,
        reader,
        waiting,
        still_held,
        is_partial: survey.is_partial,
    })
}

/// Those that the branch changes, or may have changed if it is merged already. Any other hold may be another team's, and
/// is only named.
fn find_still_held(session: &Session, records: &BTreeMap<WorkloadRef, Record>, survey: &Survey) -> Vec<WorkloadRef> {
    let is_ahead = survey.deployed.iter().any(|deployed| matches!(deployed.checkout, Checkout::Ahead { .. }));

    let mut still_held = Vec::new();
    for (workload, _) in records.iter().filter(|(_, record)| record.active().is_some_and(Run::may_hold_workload)) {
        if !is_ahead || survey.reviews().any(|(changed, _)| changed == workload) {
            still_held.push(workload.clone());
        } else {
            let name = workload.label(survey.has_namespaces());
            session.warn(&[format!("{name} is still held by an adoption that has not finished")]);
        }
    }
    still_held
}

async fn not_pushed(git: &Git, deployed: &Deployed) -> CommandError {
    let problem = match (&deployed.upstream, git.branch().await) {
        (Some(upstream), _) => format!("HEAD is not the tip of {}", upstream.name()),
        (None, Some(branch)) => format!("branch {branch} is not pushed"),
        (None, None) => "HEAD is detached, and is not the tip of a remote-tracking branch".to_owned(),
    };
    let remedy = match deployed.checkout {
        Checkout::BehindUpstream | Checkout::Diverged => hint!["to get its commits: ", shell("git pull --rebase")],
        Checkout::Ahead { .. } => "push to the branch of the pull request".into(),
        Checkout::Merged { .. } => {
            "a merge of HEAD would change nothing; push it if it takes values out of a pull request, or else start a \
             new branch from the deployed one"
                .into()
        }
        Checkout::OnDeployedBranch { .. } => {
            "pull, or move your commits to another branch; a push to the deployed branch would deploy them untested"
                .into()
        }
    };
    CommandError::refused(format!("{problem}, so a merge could deploy other values than those that were read"))
        .hint(remedy)
}
