//! Reads what `core::review::deploy` needs to decide whether the deploy command of `adopt -f` may run.
//!
//! On a review branch, `core::review` judges what the branch changes. The trailers of `commit -f` add what that cannot
//! see: the deployed branch itself, shallow clones, uncommitted changes, and sources that cannot be rendered.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cli::session::Session;
use crate::cli::ui::signals;
use crate::cli::ui::streams::warn;
use crate::core::model::resources::format_values;
use crate::core::model::suggestion::{Suggestion, from_git, hint};
use crate::core::model::workload::spans_namespaces;
use crate::core::preflight::branch::checkout::Upstream;
use crate::core::review::Gate;
use crate::core::review::deploy::{Deploy, Doubt, Proposal};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::repository::git::{Git, GitError};
use crate::repository::git_commits::RemoteBranch;
use crate::repository::{PlacementOptions, Tools};
use crate::source::LoadedRecommendation;
use crate::workflows::branch::{BranchReader, Survey};
use crate::workflows::live_source::workloads_in;
use crate::workflows::planner::Planner;
use crate::workflows::renderers::tools_for;
use crate::workflows::validated_values::WorkloadState;

const REFUSAL: &str = "the command was not run, because it could deploy values that no canary has validated";

/// Refuses if the current directory's checkout has such values, and otherwise names the workloads whose values in the files
/// are not validated. `files`: the flags that select them.
pub(crate) async fn check_deploy(
    session: &Session,
    loaded: &[LoadedRecommendation],
    files: &str,
    command: &[String],
) -> CommandResult<()> {
    let session = &session.snapshot();
    session.start_namespace_informers(loaded.iter().map(|loaded| &loaded.recommendation.workload));

    // Outside a work tree, or in one without commits, there are no proposals.
    if let Ok(git) = Git::open(Path::new(".")).await {
        let mut proposals = Proposal::all(&git, "HEAD").await.unwrap_or_default();
        // A reviewer may have edited the values of a proposal, and a shallow clone may lack its commit.
        let is_shallow = git.is_shallow().await;
        let is_reviewed = |own: &Proposal| is_shallow || proposals.iter().any(|other| other.workload == own.workload);
        let of_files = loaded.iter().map(Proposal::of).filter(is_reviewed).collect::<Vec<_>>();
        proposals.extend(of_files);
        let tools = tools_for(session).await;
        let on_branch = check_branch(session, &git, &tools, loaded).await?;
        let problems = if on_branch.is_empty() {
            Box::pin(unvalidated(session, &git, &tools, &proposals, loaded)).await?
        } else {
            on_branch.iter().map(|problem| problem.message.clone()).collect()
        };
        if !problems.is_empty() {
            let suggest = |verb| Suggestion::kapr(verb).with_flags(files);
            let error = CommandError::refused(format!("{REFUSAL}: {}", problems.join("; ")));
            let namespaces = on_branch.iter().map(|problem| problem.namespace.as_str()).collect::<BTreeSet<_>>();
            let error = namespaces.into_iter().fold(error, |error, namespace| {
                error.hint(hint![
                    "to validate what the branch has: ",
                    from_git("rollout", namespace).with_flags(" --verify")
                ])
            });
            return Err(error
                .hint(hint![
                    "to validate the values that have not failed: ",
                    suggest("rollout").with_flags(" --verify")
                ])
                .hint(hint![
                    "to take out failed values, and those that you remove from the file: ",
                    suggest("commit")
                ]));
        }
        check_pushed(session, &git, command).await?;
    }
    for loaded in loaded.iter().filter(|loaded| loaded.recommender_options.is_none()) {
        let present = WorkloadState::find(session, &loaded.recommendation.workload).await?;
        // `adopt` itself names those for which no values stand.
        let Some(live) = present.workload.as_ref().filter(|_| !present.standing.values().is_empty()) else { continue };
        let mut values = present.standing.unproven(&live.template, loaded.recommendation.containers());
        values.retain(|name, _| live.template.contains_key(name));
        present
            .warn((!values.is_empty()).then(|| format!("not validated, and not held for: {}", format_values(&values))));
    }
    Ok(())
}

struct BranchProblem {
    namespace: String,
    message: String,
}

/// A line for each workload in the namespaces of the files for which the branch has unvalidated values, at HEAD or at
/// a newer pushed commit. What cannot be read is no reason to refuse.
async fn check_branch(
    session: &Session,
    git: &Git,
    tools: &Tools,
    loaded: &[LoadedRecommendation],
) -> CommandResult<Vec<BranchProblem>> {
    let Ok(Some(head)) = git.commit_of("HEAD").await else { return Ok(Vec::new()) };
    let mut workloads = loaded.iter().map(|loaded| loaded.recommendation.workload.clone()).collect::<BTreeSet<_>>();
    for namespace in workloads.iter().map(|workload| workload.namespace.clone()).collect::<BTreeSet<_>>() {
        workloads.extend(unless_stopped(workloads_in(session, &namespace).await)?);
    }
    let workloads = workloads.into_iter().filter(|workload| workload.kind.is_resizable()).collect::<Vec<_>>();
    let pushed = newer_push(git, &head).await.unwrap_or_default().map(|pushed| (pushed.name(), pushed.commit));
    let mut problems = Vec::new();
    for (name, commit) in [("HEAD".to_owned(), head)].into_iter().chain(pushed) {
        let reader = BranchReader::open_at(session, git, tools.clone(), commit).await?;
        let mut survey = Survey::new(Gate::Deploy, false);
        Box::pin(survey.read(session, &reader, &workloads)).await?;
        unless_stopped(survey.read_outside(&reader).await)?;
        warn(&survey.object_warnings());
        for (workload, review) in survey.reviews() {
            if let Deploy::Refuse(reason) = Deploy::of_branch(review) {
                let message = format!("{}, at {name}: {reason}", workload.label(spans_namespaces(&workloads)));
                problems.push(BranchProblem { namespace: workload.namespace.clone(), message });
            }
        }
    }
    Ok(problems)
}

/// Only names an error, except for an interruption.
fn unless_stopped<T: Default>(result: CommandResult<T>) -> CommandResult<T> {
    match result {
        Err(failure) if !matches!(failure.kind, ErrorKind::Stopped(_)) => {
            warn(&[format!("the other objects of the branch are not checked: {:#}", failure.error)]);
            Ok(T::default())
        }
        result => result,
    }
}

/// The pushed branch, if it has commits that HEAD lacks. One that the user has rewritten since does not count.
async fn newer_push(git: &Git, head: &str) -> Result<Option<RemoteBranch>, GitError> {
    let pushed = git.pushed_branch().await?;
    Ok(match git.compare_upstream(pushed.as_ref(), head).await? {
        Upstream::Newer | Upstream::Diverged => pushed,
        Upstream::Same | Upstream::Outdated => None,
    })
}

/// A merge on the server deploys the pushed branch, which lacks the commits that replace failed values until they are pushed.
async fn check_pushed(session: &Session, git: &Git, command: &[String]) -> CommandResult<()> {
    let Ok(Some(RemoteBranch { commit: pushed, .. })) = git.pushed_branch().await else { return Ok(()) };
    let unpushed = Proposal::all(git, &format!("{pushed}..HEAD")).await.unwrap_or_default();
    let mut seen = BTreeSet::new();
    for proposal in Proposal::all(git, &pushed).await.unwrap_or_default() {
        if !seen.insert(proposal.workload.clone()) || unpushed.iter().all(|own| own.workload != proposal.workload) {
            continue;
        }
        let present = WorkloadState::find(session, &proposal.workload).await?;
        let Some(live) = &present.workload else { continue };
        match Deploy::of_pushed(&proposal, &present.standing, live, command) {
            Deploy::Run => {}
            Deploy::Warn(problem) => {
                warn(&[format!("some values are not validated, and {problem}; a merge must follow a push")]);
            }
            Deploy::Refuse(problem) => {
                return Err(CommandError::refused(format!("{REFUSAL}: {problem}")).hint("git push"));
            }
        }
    }
    Ok(())
}

/// A line for each workload for which git still has the unproven values of a proposal.
async fn unvalidated(
    session: &Session,
    git: &Git,
    tools: &Tools,
    proposals: &[Proposal],
    loaded: &[LoadedRecommendation],
) -> CommandResult<Vec<String>> {
    let (mut problems, mut opened) = (Vec::new(), None);
    for workload in proposals.iter().map(|proposal| &proposal.workload).collect::<BTreeSet<_>>() {
        let present = match WorkloadState::find(session, workload).await {
            // The history may have the proposals of other teams.
            Err(_) if loaded.iter().all(|own| own.recommendation.workload.namespace != workload.namespace) => continue,
            present => present?,
        };
        let Some(live) = &present.workload else { continue };
        let own = proposals.iter().filter(|proposal| proposal.workload == *workload).collect::<Vec<_>>();
        for doubt in Doubt::all(&own, &present.standing, live, &present.pods) {
            let signals = signals::current()?;
            let planner = match &mut opened {
                Some(planner) => planner,
                None => opened
                    .insert(Planner::open(session, git, PlacementOptions::default(), tools.clone(), &signals).await?),
            };
            let in_git = planner.still_in_git(session, (doubt.proposal, live), &doubt.unproven, &signals).await?;
            if let Deploy::Refuse(reason) = doubt.decide(in_git.as_ref()) {
                problems.push(format!("{workload}, {reason}"));
                break;
            }
        }
    }
    Ok(problems)
}
