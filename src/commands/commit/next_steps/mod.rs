//! The next steps that `commit` prints: commands that deploy the commits without replacing pods. The push, merge or
//! apply that changes a pod template must run while `adopt` holds the workload.
//!
//! On a review branch, `commit` suggests `rollout --from git`, because only the branch has a reviewer's edits. That
//! needs a merge base with the deployed branch. Otherwise it repeats `-f`, or gives the values with
//! `--set` if they came from standard input or a URL.

mod branch;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::CommitArgs;
use super::output::CommitItem;
use crate::cli::session::Session;
use crate::core::model::resources::{ContainerResources, format_set_flags};
use crate::core::model::suggestion::files::Files;
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::workload::WorkloadRef;
use crate::core::review::proposal::Proposal;
use crate::core::rollout::undo::Undo;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::shell::Shell;
use crate::render::term::text::{sanitize, shell_quote};
use crate::repository::deploy::{DeployMethod, HEAD};
use crate::repository::git::Git;
use crate::repository::git_commits::USUAL_DEFAULT_BRANCHES;
use crate::repository::git_history::LogEntry;
use crate::workflows::branch::steps::{DEPLOY_PLACEHOLDER, DeployStep, WorkTree, explain_placeholder};
use crate::workflows::recommendations::reusable_files;
use crate::workflows::validated_values::WorkloadState;

/// The branch that has the commits.
pub(super) struct CommitBranch {
    pub tree: WorkTree,
    /// `None` for a detached HEAD.
    pub branch: Option<String>,
    pub default_branch: Option<String>,
    /// All known branches. If Argo CD or Flux syncs any other git revision, it may be a tag or a commit, which no push
    /// or merge changes.
    pub branches: Vec<String>,
    pub has_remote: bool,

    /// Those of `-f`, unless they cannot be read again.
    pub files: Option<Files>,
    /// It is a review branch that `--from git` can read.
    pub is_readable: bool,
    /// It is such a branch, and has no commit that would need a review before it is pushed to the deployed one.
    pub has_only_reverts: bool,
}

/// A workload whose values were committed.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a commit")]
pub(super) struct CommittedWorkload<'a> {
    workload: &'a WorkloadRef,
    commit: &'a str,
    deploy: &'a DeployMethod,
    health_check: Option<Duration>,
    /// Deploying the commit would replace the pods.
    needs_adopt: bool,
    /// Only new pods can get the values, so it is deployed without a hold.
    needs_new_pods: bool,
    /// It undoes a pull request, so the deployed branch may take no push.
    was_reviewed: bool,
    /// It comes from `--revert`.
    is_revert: bool,
    /// The values, if they need a canary first.
    proposed: Option<&'a ContainerResources>,
    /// The last step of its undo.
    eviction: Option<Suggestion>,
}

impl<'a> CommittedWorkload<'a> {
    /// `None` if nothing was committed for the workload.
    pub(super) fn of(item: &'a CommitItem) -> Option<Self> {
        // The values of an earlier `commit -f` are deployed with this one.
        (item.commit.is_some() || item.is_staged || item.evidence.review.is_some() || item.undo.is_some())
            .then(|| Self::in_git(item))
    }

    const fn awaits_deploy(&self) -> bool {
        self.needs_adopt || self.needs_new_pods
    }

    /// A workload whose values git has, from this command or an earlier commit.
    pub(super) fn in_git(item: &'a CommitItem) -> Self {
        let workload = &item.recommendation.workload;
        let can_get_canary = item.evidence.new_pods().is_none();
        let needs_new_pods = !can_get_canary || !item.placement.followers.is_empty();
        Self {
            workload,
            commit: item.short_commit().unwrap_or_default(),
            deploy: &item.placement.deploy,
            health_check: item.placement.health_check,
            needs_new_pods,
            needs_adopt: !needs_new_pods
                && !item.is_adopted
                && item.owner.is_none()
                && workload.kind.rolls_out_template(),
            was_reviewed: item
                .evidence
                .undone
                .as_ref()
                .is_some_and(|run| run.started.is_from_git() || !run.started.task.is_rollout()),
            is_revert: item.evidence.review.as_ref().is_some_and(|review| review.reverts.is_some()),
            proposed: (can_get_canary && item.evidence.needs_branch()).then(|| item.recommendation.containers()),
            eviction: item.undo.as_ref().and_then(Undo::eviction).filter(|_| !needs_new_pods),
        }
    }
}

impl CommitBranch {
    /// Like [`Self::read`], with the files of `-f`, which only the next steps need.
    pub(super) async fn read_with_files(git: &Git, session: &Session, args: &CommitArgs, items: &[CommitItem]) -> Self {
        let checkout = Self::read(git, session.connection_flags.clone(), items).await;
        Self { files: reusable_files(&args.selection, session).await, ..checkout }
    }

    pub(super) async fn read(git: &Git, flags: ConnectionFlags, items: &[CommitItem]) -> Self {
        let tree = WorkTree::read(git, flags).await;
        let mut checkout = Self {
            branch: git.branch().await,
            default_branch: git.remote_default(&tree.remote).await.ok().flatten().map(|default| default.branch),
            branches: git.branches(&tree.remote).await,
            has_remote: !git.remotes().await.is_empty(),
            files: None,
            is_readable: false,
            has_only_reverts: false,

            tree,
        };
        if let Some(base) = checkout.base_branch(items) {
            let log = git.log(&format!("refs/remotes/{}/{base}..HEAD", checkout.tree.remote)).await;
            checkout.is_readable = git.shares_history_with(&checkout.tree.remote, base).await;
            checkout.has_only_reverts = checkout.is_readable && log.is_ok_and(|log| log.iter().all(only_restores));
        }
        checkout
    }

    /// The deployed branch of all of the workloads, unless it is the current one.
    fn base_branch<'a>(&'a self, items: &'a [CommitItem]) -> Option<&'a str> {
        let mut bases = BTreeSet::new();
        for item in items {
            let DeployMethod::Sync(revisions) = &item.placement.deploy else {
                let is_for_review = item.evidence.review.is_some();
                bases.insert(self.default_branch.as_deref().filter(|_| is_for_review)?);
                continue;
            };
            for revision in revisions {
                bases.insert(if revision == HEAD { self.default_branch.as_deref()? } else { revision });
            }
        }
        let base = bases.pop_first()?;
        (bases.is_empty() && self.branch.as_deref() != Some(base)).then_some(base)
    }

    /// The known branches that the cluster syncs, and `HEAD`.
    fn synced<'a>(&self, methods: impl IntoIterator<Item = &'a DeployMethod>) -> BTreeSet<&'a str> {
        let revisions = methods
            .into_iter()
            .filter_map(|method| if let DeployMethod::Sync(all) = method { Some(all) } else { None });
        revisions
            .flatten()
            .filter(|revision| *revision == HEAD || self.branches.contains(revision))
            .map(String::as_str)
            .collect()
    }

    /// The current branch, if a push of it is deployed. The default branch is assumed to be, unless the cluster syncs only
    /// other branches.
    pub(super) fn deployed_branch<'a>(&self, methods: impl IntoIterator<Item = &'a DeployMethod>) -> Option<&str> {
        let (synced, branch) = (self.synced(methods), self.branch.as_deref()?);
        (synced.contains(branch) || (self.is_default(branch) && (synced.is_empty() || synced.contains(HEAD))))
            .then_some(branch)
    }

    /// The canary that proposed values need, without `--from git`.
    fn canary(&self, items: &[CommittedWorkload<'_>]) -> Vec<Suggestion> {
        let proposals = items.iter().filter_map(|item| Some((item.workload, item.proposed?)));
        let by_name = Suggestion::kapr("rollout").on_each(proposals.clone().map(|(workload, _)| workload));
        let rollouts = match by_name.and_then(|rollout| self.files.as_ref()?.read_by(rollout)) {
            Some(of_files) => vec![of_files],
            None => proposals
                .map(|(workload, values)| command("rollout", workload).with_flags(&format_set_flags(values)))
                .collect(),
        };
        rollouts.into_iter().map(|rollout| rollout.with_flags(" --verify")).collect()
    }

    pub(super) fn next_steps(&self, items: &[CommittedWorkload<'_>]) -> String {
        self.with_evictions(self.deploy_steps(items), items)
    }

    fn with_evictions(&self, mut steps: Vec<String>, items: &[CommittedWorkload<'_>]) -> String {
        let evictions = items.iter().filter_map(|item| item.eviction.clone()).collect::<Vec<_>>();
        if !evictions.is_empty() {
            steps.push("After the deploy, move the pods that do not fit. They need a node with room:".to_owned());
            steps.extend(evictions.into_iter().map(|eviction| self.tree.flags.show(eviction)));
        }
        format_steps(&steps)
    }

    fn deploy_steps(&self, items: &[CommittedWorkload<'_>]) -> Vec<String> {
        if !self.has_remote {
            let mut steps = vec!["the repository has no remote, so the commits are only local".to_owned()];
            steps.extend(self.canary(items).into_iter().map(|rollout| self.tree.flags.show(rollout)));
            steps.extend(self.direct_steps(items.iter().filter(|item| item.awaits_deploy())));
            return steps;
        }
        let git = self.tree.git();
        let Some(branch) = self.deployed_branch(items.iter().map(|item| item.deploy)) else {
            return self.steps_of_commits(items);
        };
        let mut steps = self.publish_then_direct_steps(items, &DeployStep::Command(format!("{git} push")), branch);
        if items.iter().any(|item| item.was_reviewed) {
            let reset = format!(
                "{git} branch -f {} {}",
                shell_quote(branch),
                shell_quote(&format!("{}/{branch}", self.tree.remote))
            );
            steps.push(format!("If {branch} is protected, move the commits to a branch, and run commit again:"));
            let switch = format!("{git} switch -c {}", branch_name(items));
            steps.push(Shell::NATIVE.chain(&switch, &reset));
        }
        steps
    }

    fn is_default(&self, branch: &str) -> bool {
        match &self.default_branch {
            Some(default) => default == branch,
            None => USUAL_DEFAULT_BRANCHES.contains(&branch),
        }
    }

    /// First `publish`, the push or merge that updates `branch`, then the commands for the workloads that do not sync
    /// that branch.
    fn publish_then_direct_steps(
        &self,
        items: &[CommittedWorkload<'_>],
        publish: &DeployStep,
        branch: &str,
    ) -> Vec<String> {
        let is_published = |revision: &String| revision == branch || (revision == HEAD && self.is_default(branch));
        let (mut published, mut others) = (Vec::new(), Vec::new());
        for item in items.iter().filter(|item| item.awaits_deploy()) {
            match item.deploy {
                DeployMethod::Sync(revisions) if revisions.iter().any(is_published) => {
                    published.extend(item.needs_adopt.then_some(item.workload));
                }
                _ => others.push(item),
            }
        }
        let publish_steps = self.adopt_steps(&published, publish, others.is_empty());
        [publish_steps, self.direct_steps(others.into_iter())].concat()
    }

    /// The steps for workloads that no push or merge deploys.
    fn direct_steps<'a>(&self, items: impl Iterator<Item = &'a CommittedWorkload<'a>>) -> Vec<String> {
        let mut by_deploy = BTreeMap::<_, Vec<_>>::new();
        for item in items {
            by_deploy.entry(DeployStep::of(item.deploy)).or_default().extend(item.needs_adopt.then_some(item.workload));
        }
        let steps =
            by_deploy.iter().flat_map(|(deploy, workloads)| self.adopt_steps(workloads, deploy, by_deploy.len() == 1));
        steps.collect()
    }

    /// `is_all`: this step deploys every commit, so the branch or the files can say what to hold and to check.
    fn adopt_steps(&self, workloads: &[&WorkloadRef], deploy: &DeployStep, is_all: bool) -> Vec<String> {
        held_steps(self.adopt(workloads, is_all).map(|adopt| self.tree.flags.show(adopt)).as_deref(), deploy)
    }

    fn adopt(&self, workloads: &[&WorkloadRef], is_all: bool) -> Option<Suggestion> {
        let by_name = Suggestion::kapr("adopt").on_each(workloads.iter().copied())?;
        let of_files = self.files.as_ref().filter(|_| is_all).and_then(|files| files.read_by(by_name.clone()));
        Some(of_files.unwrap_or(by_name))
    }
}

/// The evictions that remain of undos with nothing to deploy.
pub(super) fn other_evictions(selected: &[WorkloadState], items: &[CommitItem], flags: &ConnectionFlags) -> String {
    let listed =
        items.iter().filter(|item| item.undo.is_some()).map(|item| &item.recommendation.workload).collect::<Vec<_>>();
    let others =
        selected.iter().filter(|present| present.standing.restored.is_none() && !listed.contains(&&present.reference));
    let steps = others.filter_map(|present| Some(flags.show(present.undo.as_ref()?.eviction()?))).collect::<Vec<_>>();
    format_steps(&steps)
}

fn only_restores(commit: &LogEntry) -> bool {
    let proposals = Proposal::in_message(&commit.id, &commit.message);
    !proposals.is_empty() && proposals.iter().all(|proposal| proposal.values.is_empty())
}

/// A new name for a branch with these commits.
fn branch_name(items: &[CommittedWorkload<'_>]) -> String {
    format!("kapr-{}", items.iter().map(|item| item.commit).rfind(|id| !id.is_empty()).unwrap_or("resize"))
}

/// The steps that deploy while this `adopt` holds the workloads.
fn held_steps(adopt: Option<&str>, deploy: &DeployStep) -> Vec<String> {
    match (deploy, adopt) {
        (_, None) => vec![deploy.text()],
        (DeployStep::Command(text), Some(adopt)) => vec![format!("{adopt} -- {text}")],
        (DeployStep::Usual, Some(adopt)) => {
            let held = format!("{adopt} -- {DEPLOY_PLACEHOLDER}");
            [held].into_iter().chain(explain_placeholder("deploys this checkout")).collect()
        }
        // `adopt --hold` blocks until the hold ends, so the deploy command must run in another terminal.
        (DeployStep::Instruction(text), Some(adopt)) => vec![
            "in a separate terminal:".to_owned(),
            format!("  {adopt} --hold"),
            "while the workloads are held:".to_owned(),
            format!("  {text}"),
        ],
    }
}

fn format_steps(steps: &[String]) -> String {
    if steps.is_empty() {
        return String::new();
    }
    format!("next  {}\n", steps.iter().map(|step| sanitize(step)).collect::<Vec<_>>().join("\n      "))
}

#[cfg(test)]
mod tests;
