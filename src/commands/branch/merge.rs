//! The gate for `adopt --from git`. It never looks at the merge command.

use super::{GitArgs, Survey, workloads_in};
use crate::commands::session::Session;
use crate::core::model::workload::WorkloadRef;
use crate::core::review::{Action, Gate, Passage};
use crate::error::{CommandError, CommandResult};
use crate::repository::git::Git;
use crate::repository::git_commits::RemoteBranch;

/// A merge that may go ahead.
pub(crate) struct Merge {
    pub to_hold: Vec<WorkloadRef>,
    /// On the deployed branch, a line for each workload whose validated values wait on another one.
    pub waiting: Vec<String>,
}

pub(crate) async fn check(args: &GitArgs, session: &Session, allow_unhealthy: bool) -> CommandResult<Merge> {
    let gate = Gate::Merge { require_canary: args.require_canary };
    let namespace = &session.connection.namespace;
    let (git, reader) = args.open(session).await?;
    let mut survey = Survey::new(gate, allow_unhealthy);
    survey.read_all(session, &reader, workloads_in(session, namespace).await?).await?;
    survey.require_a_source(namespace, &git)?;
    let mut waiting = Vec::new();
    for deployed in &survey.deployed {
        match gate.passage(deployed.checkout) {
            Passage::Open => {}
            Passage::AskIfValuesWait => {
                waiting = survey.waiting(session).await?.iter().map(ToString::to_string).collect();
            }
            Passage::NotPushed => return Err(not_pushed(&git, deployed.upstream.as_ref()).await),
        }
    }
    if let Some(error) = survey.refusal("the branch may not be merged") {
        return Err(error);
    }
    session.warn(&survey.warnings(session, &git, &reader.head).await?);
    let held = survey.reviews().filter(|(_, review)| gate.action(review) == Action::Hold);
    Ok(Merge { to_hold: held.map(|(workload, _)| workload.clone()).collect(), waiting })
}

async fn not_pushed(git: &Git, upstream: Option<&RemoteBranch>) -> CommandError {
    let problem = match (upstream, git.branch().await) {
        (Some(upstream), _) => format!("HEAD is not the tip of {}", upstream.name()),
        (None, Some(branch)) => format!("branch {branch} is not pushed"),
        (None, None) => "HEAD is detached, and is not the tip of a remote-tracking branch".to_owned(),
    };
    CommandError::refused(format!("{problem}, so a merge could deploy other values than those that were read"))
        .hint("pull, or push to the branch of the pull request; a push to the deployed branch would deploy it untested")
        .hint(r#"kapr does not fetch; to merge only this commit: gh pr merge --match-head-commit "$(git rev-parse HEAD)""#)
}
