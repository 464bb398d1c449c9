//! The next steps that `commit` prints: commands that deploy the commits without replacing pods. The push, merge or
//! apply that changes a pod template must run while `adopt` holds the workload.
//!
//! On a review branch, `commit` suggests `rollout --from git`, because only the branch has a reviewer's edits. That
//! needs a merge base with the deployed branch, and no `--file`. Otherwise it repeats `-f`, or gives the values with
//! `--set` if they came from standard input or a URL.

mod branch;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::CommitArgs;
use super::output::CommitItem;
use crate::cli::environment::working_directory;
use crate::cli::session::Session;
use crate::core::model::resources::{ContainerResources, format_set_flags};
use crate::core::model::suggestion::files::Files;
use crate::core::model::suggestion::{Program, Suggestion, from_git};
use crate::core::model::workload::WorkloadRef;
use crate::core::model::workload::spans_namespaces;
use crate::core::rollout::undo::Undo;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::shell::Shell;
use crate::render::term::text::{sanitize, shell_quote};
use crate::repository::deploy::{DeployMethod, HEAD};
use crate::repository::forge::can_be_github;
use crate::repository::git::Git;
use crate::repository::git_commits::USUAL_DEFAULT_BRANCHES;
use crate::workflows::recommendations::reusable_files;
use crate::workflows::validated_values::WorkloadState;

/// The work tree that has the commits, and the directory from which the user runs the commands.
pub(super) struct Checkout {
    pub root: PathBuf,
    pub current_dir: PathBuf,
    /// `None` for a detached HEAD.
    pub branch: Option<String>,
    pub default_branch: Option<String>,
    /// All known branches. If Argo CD or Flux syncs any other git revision, it may be a tag or a commit, which no push
    /// or merge changes.
    pub branches: Vec<String>,
    pub has_remote: bool,
    pub can_be_github: bool,
    pub remote: String,
    pub flags: ConnectionFlags,
    /// Those of `-f`, unless they cannot be read again.
    pub files: Option<Files>,
    /// The flags that go with `--from git`, if this is a review branch that it can read.
    pub git_flags: Option<String>,
    /// The commits also change workloads that share a key with a selected one.
    pub has_sharers: bool,
}

/// A workload whose values were committed.
pub(super) struct Committed<'a> {
    workload: &'a WorkloadRef,
    commit: &'a str,
    deploy: &'a DeployMethod,
    /// Deploying the commit would replace the pods.
    needs_adopt: bool,
    /// Only new pods can get the values, so it is deployed without a hold.
    needs_new_pods: bool,
    /// It undoes a pull request, so the deployed branch may take no push.
    was_reviewed: bool,
    /// The values, if they need a canary first.
    proposed: Option<&'a ContainerResources>,
    /// The last step of its undo.
    eviction: Option<Suggestion>,
}

impl<'a> Committed<'a> {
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
            proposed: (can_get_canary && item.evidence.is_proposal()).then(|| item.recommendation.containers()),
            eviction: item.undo.as_ref().and_then(Undo::eviction).filter(|_| !needs_new_pods),
        }
    }
}

/// What the user must do to deploy a commit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum DeployStep {
    Command(String),
    /// A description, if the command is not known.
    Instruction(String),
}

impl Checkout {
    /// Like [`Self::read`], with the files of `-f`, which only the next steps need.
    pub(super) async fn read_with_files(git: &Git, session: &Session, args: &CommitArgs, items: &[CommitItem]) -> Self {
        let checkout = Self::read(git, session.connection_flags.clone(), args, items).await;
        Self { files: reusable_files(&args.selection, session).await, ..checkout }
    }

    pub(super) async fn read(git: &Git, flags: ConnectionFlags, args: &CommitArgs, items: &[CommitItem]) -> Self {
        let remote = git.main_remote(&BTreeSet::new()).await.unwrap_or_default();
        let mut checkout = Self {
            root: git.root.clone(),
            current_dir: working_directory(),
            branch: git.branch().await,
            default_branch: git.remote_default(&remote).await.ok().flatten().map(|default| default.branch),
            branches: git.branches(&remote).await,
            remote,
            has_remote: !git.remotes().await.is_empty(),
            can_be_github: git.remotes().await.iter().any(|url| can_be_github(url)),
            flags,
            files: None,
            git_flags: None,
            has_sharers: items.iter().any(|item| !item.sharers.is_empty()),
        };
        // `--from git` has no `--file`.
        if args.file.is_none()
            && let Some(base) = checkout.base_branch(items)
            && git.shares_history_with(&checkout.remote, base).await
        {
            checkout.git_flags = Some(checkout.read_flags(args));
        }
        checkout
    }

    /// The flags with which `--from git` reads this work tree.
    fn read_flags(&self, args: &CommitArgs) -> String {
        let is_outside = !self.current_dir.starts_with(&self.root);
        let repo = if is_outside { format!(" --repo {}", self.shell_path("")) } else { String::new() };
        repo + if args.offline { " --offline" } else { "" }
    }

    fn git(&self) -> String {
        if self.current_dir == self.root { "git".to_owned() } else { format!("git -C {}", self.shell_path("")) }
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

    /// The canary that proposed values need before they are deployed.
    fn canary(&self, items: &[Committed<'_>]) -> Vec<String> {
        let proposals = items.iter().filter_map(|item| Some((item.workload, item.proposed?)));
        let by_name = Suggestion::kapr("rollout").on_each(proposals.clone().map(|(workload, _)| workload));
        let of_files = by_name.and_then(|rollout| self.files.as_ref()?.read_by(rollout));
        let rollouts = proposals.map(|(workload, values)| match (&self.git_flags, &of_files) {
            (Some(flags), _) => on_branch("rollout", workload, items).with_flags(flags),
            (None, Some(rollout)) => rollout.clone(),
            (None, None) => Suggestion::kapr("rollout").on(workload).with_flags(&format_set_flags(values)),
        });
        let checks = if items.len() > 1 && self.git_flags.is_some() { " --verify --keep-going" } else { " --verify" };
        let lines = rollouts.map(|rollout| self.flags.show(rollout.with_flags(checks)));
        lines.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// The `plan` that describes a proposal, if it can read the branch.
    fn plan_branch(&self, items: &[Committed<'_>]) -> Option<String> {
        let proposal = items.iter().find(|item| item.proposed.is_some())?;
        let plan = on_branch("plan", proposal.workload, items).with_flags(self.git_flags.as_ref()?);
        Some(self.flags.show(plan.with_flags(" --verify -o markdown")))
    }

    /// The `adopt` that holds whatever the branch changes, if it can read the branch.
    fn adopt_branch(&self, items: &[Committed<'_>]) -> Option<String> {
        Some(self.flags.show(on_branch("adopt", items.first()?.workload, items).with_flags(self.git_flags.as_ref()?)))
    }

    pub(super) fn next_steps(&self, items: &[Committed<'_>]) -> String {
        self.with_evictions(self.deploy_steps(items), items)
    }

    fn with_evictions(&self, mut steps: Vec<String>, items: &[Committed<'_>]) -> String {
        let evictions = items.iter().filter_map(|item| item.eviction.clone()).collect::<Vec<_>>();
        if !evictions.is_empty() {
            steps.push("After the deploy, move the pods that do not fit. They need a node with room:".to_owned());
            steps.extend(evictions.into_iter().map(|eviction| self.flags.show(eviction)));
        }
        format_steps(&steps)
    }

    fn deploy_steps(&self, items: &[Committed<'_>]) -> Vec<String> {
        if !self.has_remote {
            let mut steps = vec!["the repository has no remote, so the commits are only local".to_owned()];
            steps.extend(self.canary(items));
            steps.extend(self.direct_steps(items.iter().filter(|item| item.awaits_deploy())));
            return steps;
        }
        let git = self.git();
        let Some(branch) = self.deployed_branch(items.iter().map(|item| item.deploy)) else {
            return self.pull_request_steps(items, &git);
        };
        let mut steps = self.publish_then_direct_steps(items, &DeployStep::Command(format!("{git} push")), branch);
        if items.iter().any(|item| item.was_reviewed) {
            let reset = format!(
                "{git} branch -f {} {}",
                shell_quote(branch),
                shell_quote(&format!("{}/{branch}", self.remote))
            );
            steps.push(format!("If {branch} is protected, move the commits to a branch, and run commit again:"));
            let switch = format!("{git} switch -c {}", branch_name(items));
            steps.push(Shell::NATIVE.chain(&switch, &reset));
        }
        steps
    }

    /// A push alone deploys nothing, so the commits go through a pull request.
    fn pull_request_steps(&self, items: &[Committed<'_>], git: &str) -> Vec<String> {
        let branch = shell_quote(&self.branch.clone().unwrap_or_else(|| branch_name(items)));
        let remote = shell_quote(&self.remote);
        let push_args =
            if self.branch.is_some() { format!("-u {remote} ") } else { format!("{remote} HEAD:refs/heads/") };
        let base = self.synced(items.iter().map(|item| item.deploy)).into_iter().find(|revision| *revision != HEAD);
        let against = base.map_or_else(String::new, |base| format!(" against {base}, which the cluster syncs"));
        let mut steps = vec![format!("{git} push {push_args}{branch}")];
        if let Some(plan) = self.plan_branch(items) {
            steps.push(format!("open a pull request{against}, with the text that this prints:"));
            steps.extend([plan, "once it is approved:".to_owned()]);
        } else {
            steps.push(format!("open a pull request{against}; once it is approved:"));
        }
        steps.push(switch_and_pull(git, &branch));
        let merged_into = base.or(self.default_branch.as_deref());
        steps.extend(self.canary(items));
        if let Some(adopt) = self.adopt_branch(items) {
            // These go first, because a pipeline may deploy the merge too.
            let is_synced = |item: &&Committed<'_>| matches!(item.deploy, DeployMethod::Sync(_));
            steps.extend(self.direct_steps(items.iter().filter(|item| item.awaits_deploy() && !is_synced(item))));
            steps.extend(match self.merge_step(&branch, "--squash") {
                DeployStep::Command(merge) | DeployStep::Instruction(merge)
                    if !items.iter().any(|item| is_synced(&item)) =>
                {
                    vec![merge]
                }
                DeployStep::Command(merge) => vec![format!("{adopt} -- {merge}")],
                DeployStep::Instruction(merge) => {
                    vec![format!("{adopt} --hold"), format!("while that waits, {merge}; then:")]
                }
            });
        } else {
            // `adopt -f` also reads the commit messages, which a squash may drop.
            steps.extend(self.publish_then_direct_steps(
                items,
                &self.merge_step(&branch, "--merge"),
                merged_into.unwrap_or(HEAD),
            ));
            if self.files.is_some() && !self.current_dir.starts_with(&self.root) {
                steps.push(format!("Run adopt in {}, so that it can check these commits.", self.shell_path("")));
            }
        }
        steps.extend(merged_into.map(|base| switch_and_pull(git, &shell_quote(base))));
        if items.iter().any(|item| item.needs_adopt) {
            steps.push("Without adopt, the merge is deployed as an ordinary rolling update.".to_owned());
        }
        steps
    }

    fn merge_step(&self, branch: &str, method: &str) -> DeployStep {
        let head = Shell::NATIVE.output_of("git rev-parse HEAD");
        // The merge fails if the pull request has moved on from the commit that kapr has checked.
        let merge = format!("gh pr merge {branch} {method} --match-head-commit {head}");
        if !self.can_be_github {
            DeployStep::Instruction("merge the pull request".to_owned())
        } else if self.current_dir == self.root {
            DeployStep::Command(merge)
        } else {
            // gh has no flag for the directory.
            DeployStep::Command(Shell::NATIVE.in_directory(&self.shell_path(""), &merge))
        }
    }

    fn is_default(&self, branch: &str) -> bool {
        match &self.default_branch {
            Some(default) => default == branch,
            None => USUAL_DEFAULT_BRANCHES.contains(&branch),
        }
    }

    /// First `publish`, the push or merge that updates `branch`, then the commands for the workloads that do not sync
    /// that branch.
    fn publish_then_direct_steps(&self, items: &[Committed<'_>], publish: &DeployStep, branch: &str) -> Vec<String> {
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
    fn direct_steps<'a>(&self, items: impl Iterator<Item = &'a Committed<'a>>) -> Vec<String> {
        let mut by_deploy = BTreeMap::<_, Vec<_>>::new();
        for item in items {
            by_deploy.entry(self.deploy_step(item)).or_default().extend(item.needs_adopt.then_some(item.workload));
        }
        let steps =
            by_deploy.iter().flat_map(|(deploy, workloads)| self.adopt_steps(workloads, deploy, by_deploy.len() == 1));
        steps.collect()
    }

    /// `is_all`: this step deploys every commit, so the branch or the files can say what to hold and to check.
    fn adopt_steps(&self, workloads: &[&WorkloadRef], deploy: &DeployStep, is_all: bool) -> Vec<String> {
        let Some(by_name) = Suggestion::kapr("adopt").on_each(workloads.iter().copied()) else {
            return held_steps(None, deploy);
        };

        let has_namespaces = spans_namespaces(by_name.workloads());
        let needs_branch = self.has_sharers || (has_namespaces && self.files.is_none());
        let adopt = match (&self.git_flags, &self.files) {
            (Some(flags), _) if is_all && needs_branch => {
                let adopt = from_git("adopt", &workloads[0].namespace).with_flags(flags);
                if has_namespaces { adopt.in_all_namespaces() } else { adopt }
            }
            (_, Some(files)) if is_all => files.read_by(by_name.clone()).unwrap_or(by_name),
            _ => by_name,
        };
        held_steps(Some(&self.flags.show(adopt)), deploy)
    }

    fn deploy_step(&self, item: &Committed<'_>) -> DeployStep {
        match item.deploy {
            DeployMethod::KubectlApply { path, is_kustomization, needs_namespace } => {
                let flag = if *is_kustomization { "-k" } else { "-f" };
                let apply = Suggestion::kubectl("apply").operand(flag).operand(self.shell_path(path));
                let apply = if *needs_namespace { apply.in_namespace(&item.workload.namespace) } else { apply };
                DeployStep::Command(self.flags.show(apply))
            }
            DeployMethod::HelmUpgrade { release, namespace, chart, values_files } => {
                let (release, namespace) = (shell_quote(release), shell_quote(namespace));
                let chart = self.shell_path(chart);
                let files: Vec<_> = values_files.iter().map(|file| format!(" -f {}", self.shell_path(file))).collect();
                let upgrade = Suggestion::of(Program::Helm, "upgrade").operand(release).operand(chart);
                // `--reset-then-reuse-values` merges values in the order that the edit was verified with: the chart's
                // defaults, the installed values, then the files.
                let upgrade = upgrade.in_namespace(&namespace).with_flags(" --reset-then-reuse-values");
                DeployStep::Command(self.flags.show(upgrade.with_flags(&files.concat())))
            }
            DeployMethod::Sync(revisions) => {
                let revisions = revisions.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
                DeployStep::Instruction(format!("make the cluster sync the commit; it syncs {revisions}"))
            }
            DeployMethod::Unknown => DeployStep::Instruction("deploy the commit with your usual command".to_owned()),
        }
    }

    /// A path in the work tree as a shell word: relative if it is below the current directory.
    fn shell_path(&self, path: &str) -> String {
        let absolute = self.root.join(path);
        let path = match absolute.strip_prefix(&self.current_dir) {
            Ok(relative) => Path::new(".").join(relative),
            Err(_) => absolute.clone(),
        };
        shell_quote(&path.components().as_path().to_string_lossy())
    }
}

/// The evictions that remain of undos with nothing to deploy.
pub(super) fn other_evictions(selected: &[WorkloadState], items: &[CommitItem], flags: &ConnectionFlags) -> String {
    let listed =
        items.iter().filter(|item| item.undo.is_some()).map(|item| &item.recommendation.workload).collect::<Vec<_>>();
    let others =
        selected.iter().filter(|present| present.standing.restored.is_none() && !listed.contains(&&present.reference));
    let steps = others.filter_map(|present| Some(flags.show(present.undo.as_ref()?.eviction()?))).collect::<Vec<_>>();
    if steps.is_empty() { String::new() } else { format_steps(&steps) }
}

/// A command that reads the branch for one of the `items`, and with `-A` for those of other namespaces too.
fn on_branch(verb: &str, workload: &WorkloadRef, items: &[Committed<'_>]) -> Suggestion {
    let command = from_git(verb, &workload.namespace);
    if spans_namespaces(items.iter().map(|item| item.workload)) { command.in_all_namespaces() } else { command }
}

/// `branch` is already quoted.
fn switch_and_pull(git: &str, branch: &str) -> String {
    Shell::NATIVE.chain(&format!("{git} switch {branch}"), &format!("{git} pull --ff-only"))
}

/// A new name for a branch with these commits.
fn branch_name(items: &[Committed<'_>]) -> String {
    format!("kapr-{}", items.iter().map(|item| item.commit).rfind(|id| !id.is_empty()).unwrap_or("resize"))
}

/// The steps that deploy while this `adopt` holds the workloads.
fn held_steps(adopt: Option<&str>, deploy: &DeployStep) -> Vec<String> {
    let (DeployStep::Command(text) | DeployStep::Instruction(text)) = deploy;
    match (deploy, adopt) {
        (_, None) => vec![text.clone()],
        (DeployStep::Command(_), Some(adopt)) => vec![format!("{adopt} -- {text}")],
        // `adopt --hold` blocks until the hold ends, so the deploy command must run in another terminal.
        (DeployStep::Instruction(_), Some(adopt)) => vec![
            "in a separate terminal:".to_owned(),
            format!("  {adopt} --hold"),
            "while the workloads are held:".to_owned(),
            format!("  {text}"),
        ],
    }
}

fn format_steps(steps: &[String]) -> String {
    format!("next  {}\n", steps.iter().map(|step| sanitize(step)).collect::<Vec<_>>().join("\n      "))
}

#[cfg(test)]
mod tests;
