//! Finds the commits that a merged branch has brought, apart from those that the deployed branch had received meanwhile.

use std::collections::BTreeSet;

use crate::core::review::merge_side::{MergeFacts, MergeSubject, Origin, WorkSide};
use crate::core::review::proposal::Proposal;
use crate::repository::git::{Git, GitError};
use crate::repository::git_commits::RemoteBranch;
use crate::repository::git_revert::{AuthoredCommit, CommitRange, Merge};
use crate::repository::remote_url::UrlMatch;

const MAX_COMMITS_OF_PROPOSAL: usize = 2000;

/// One `commit -f` makes its commits one after the other, even if each waits for a hook.
const MAX_SECONDS_BETWEEN_COMMITS: u64 = 600;

pub(crate) async fn work_side(git: &Git, merge: &Merge, deployed: &[RemoteBranch]) -> Result<WorkSide, GitError> {
    let mut with_merge = Vec::new();
    for branch in deployed {
        if git.is_ancestor(&merge.id, &branch.commit).await? {
            with_merge.push(branch.branch.as_str());
        }
    }

    let subject = MergeSubject::parse(&merge.subject);
    let is_own_origin = match subject {
        Some(MergeSubject::Branches { origin: Origin::Url(url), .. }) => {
            UrlMatch::best(url, &git.remotes().await) == UrlMatch::WholePath
        }
        Some(MergeSubject::Branches { origin: Origin::Remote(remote), .. }) => {
            deployed.iter().any(|branch| branch.remote == remote)
        }
        _ => true,
    };

    let facts = MergeFacts {
        subject,
        deployed: with_merge,
        is_own_origin,
        first_has_trailers: has_trailers(git, &CommitRange::new(&merge.second, &merge.first)).await?,
        second_has_trailers: has_trailers(git, &CommitRange::new(&merge.first, &merge.second)).await?,
    };
    Ok(facts.work_side())
}

async fn has_trailers(git: &Git, range: &CommitRange) -> Result<bool, GitError> {
    Ok(!Proposal::all(git, &range.exact()).await?.is_empty())
}

/// The commit at which a merged branch has begun. `None` after a fast-forward that this clone has not seen happen.
pub(super) async fn start_of_merged(
    git: &Git,
    head: &str,
    deployed: &RemoteBranch,
) -> Result<Option<String>, GitError> {
    if let Some(base) = git.base_before(head, &deployed.commit).await? {
        return Ok(Some(base));
    }

    let mut merges = git.later_merges(&CommitRange::new(head, &deployed.commit)).await?;
    merges.retain(|merge| merge.first == head || merge.second == head);
    for merge in merges.iter().rev() {
        let is_swapped = work_side(git, merge, std::slice::from_ref(deployed)).await? == WorkSide::First;
        let (work, mainline) = if is_swapped { (&merge.first, &merge.second) } else { (&merge.second, &merge.first) };
        if work == head
            && let Some(base) = git.base_before(head, mainline).await?
        {
            return Ok(Some(base));
        }
    }

    for position in git.earlier_positions(deployed).await? {
        if let Some(base) = git.base_before(head, &position).await? {
            return after_last_update(git, base, head, deployed).await.map(Some);
        }
    }
    start_of_updated(git, head, deployed).await
}

/// An update of the branch may have brought commits that this clone has never seen on the deployed one.
async fn after_last_update(git: &Git, base: String, head: &str, deployed: &RemoteBranch) -> Result<String, GitError> {
    for merge in git.mainline_merges(&CommitRange::new(&base, head)).await? {
        if git.is_ancestor(&base, &merge.second).await?
            && work_side(git, &merge, std::slice::from_ref(deployed)).await? == WorkSide::First
        {
            return Ok(merge.second);
        }
    }
    Ok(base)
}

/// The start of a branch whose last commit is an update from the deployed one.
async fn start_of_updated(git: &Git, head: &str, deployed: &RemoteBranch) -> Result<Option<String>, GitError> {
    let Some(parent) = git.commit_of(&format!("{head}^1")).await? else { return Ok(None) };
    let Some(merge) = git.mainline_merges(&CommitRange::new(&parent, head)).await?.pop() else { return Ok(None) };

    // A new branch from the deployed one may end with the update of another.
    let Some(MergeSubject::Branches { target, .. }) = MergeSubject::parse(&merge.subject) else { return Ok(None) };
    let is_own = git.branch().await.is_none_or(|own| Some(own.as_str()) == target);
    let is_swapped = work_side(git, &merge, std::slice::from_ref(deployed)).await? == WorkSide::First;
    Ok((is_own && is_swapped).then_some(merge.second))
}

/// The first commit of the proposal that ends with `last`, unless that is its only one.
pub(crate) async fn start_of_proposal(git: &Git, last: &str) -> Result<Option<String>, GitError> {
    let commits = git.ancestors(last, MAX_COMMITS_OF_PROPOSAL).await?;
    let Some(newest) = commits.first().and_then(only_proposal) else { return Ok(None) };

    let mut first = None;
    let mut workloads = BTreeSet::from([newest.workload]);
    for (later, earlier) in commits.iter().zip(&commits[1..]) {
        let Some(proposal) = only_proposal(earlier) else { break };
        let is_right_before = later.authored_at.abs_diff(earlier.authored_at) <= MAX_SECONDS_BETWEEN_COMMITS;
        let is_same_command = is_right_before && later.author == earlier.author && proposal.from == newest.from;
        if !is_same_command || !workloads.insert(proposal.workload) {
            break;
        }
        first = Some(earlier.id.clone());
    }
    Ok(first)
}

/// `None` for a squashed commit, which has several, or ends its subject with the number of its pull request.
fn only_proposal(commit: &AuthoredCommit) -> Option<Proposal> {
    let is_squashed = commit.message.lines().next()?.ends_with(')');
    let [proposal] = Proposal::in_message(&commit.id, &commit.message).try_into().ok()?;
    (!commit.is_merge && !is_squashed).then_some(proposal)
}
