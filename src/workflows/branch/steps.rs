//! The commands for the steps that `core::review::steps` plans.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cli::environment::working_directory;
use crate::core::model::suggestion::{Suggestion, from_git};
use crate::core::model::workload::WorkloadRef;
use crate::core::review::steps::{LoopFacts, LoopStep, Route};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::term::shell::Shell;
use crate::render::term::text::{refspec_word, shell_quote};
use crate::repository::committed::Delivery;
use crate::repository::deploy::{DeployMethod, HEAD};
use crate::repository::forge::can_be_github;
use crate::repository::git::Git;

/// The default of `--hold-timeout`. After a health check, the deploy gets as long again.
const HOLD_TIMEOUT: Duration = Duration::from_mins(10);

/// What stands for the user's deploy command in a suggestion. `adopt` refuses to run it.
pub(crate) const DEPLOY_PLACEHOLDER: &str = "YOUR_DEPLOY_COMMAND";

/// The work tree that has the commits, and the directory from which the user runs the commands.
pub(crate) struct WorkTree {
    pub root: PathBuf,
    pub current_dir: PathBuf,
    pub remote: String,
    pub can_be_github: bool,
    pub flags: ConnectionFlags,
}

/// What the user must do to deploy a commit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DeployStep {
    Command(String),
    /// Their own command, which kapr does not know.
    Usual,
    /// A description of what is no command.
    Instruction(String),
}

impl DeployStep {
    pub(crate) fn of(method: &DeployMethod) -> Self {
        let DeployMethod::Sync(revisions) = method else { return Self::Usual };
        let revisions = revisions.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        Self::Instruction(format!("make the cluster sync the commit; it syncs {revisions}"))
    }

    /// The step as it is taken without `adopt`.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Command(text) | Self::Instruction(text) => text.clone(),
            Self::Usual => "deploy the commit with your usual command".to_owned(),
        }
    }
}

/// `duty`: what the command does.
pub(crate) fn explain_placeholder(duty: &str) -> [String; 2] {
    [
        format!("Replace {DEPLOY_PLACEHOLDER} with the command that {duty},"),
        "including all variables and images that your pipeline sets.".to_owned(),
    ]
}

/// The commands that select the workloads of a branch.
pub(crate) struct BranchCommands {
    /// `None` if `--from git` cannot read the branch.
    pub scope: Option<Scope>,
    pub canary: Vec<Suggestion>,
    /// `None` if no workload can keep its pods.
    pub adopt: Option<Suggestion>,
}

pub(crate) enum Scope {
    Namespace(String),
    AllNamespaces,
}

pub(crate) struct StepPrinter<'a> {
    pub tree: &'a WorkTree,
    pub facts: LoopFacts,
    pub commands: BranchCommands,
    pub branch: String,
    /// HEAD is detached, and `branch` is a new name for it.
    pub is_detached: bool,
    /// The deployed branch, if it is known.
    pub base: Option<String>,
    pub deliveries: Vec<(WorkloadRef, Delivery)>,
    /// The lines of [`LoopStep::StartOver`].
    pub start_over: Vec<String>,
}

impl Scope {
    pub(crate) fn of(namespace: Option<&str>) -> Self {
        namespace.map_or(Self::AllNamespaces, |namespace| Self::Namespace(namespace.to_owned()))
    }

    fn command(&self, verb: &str) -> Suggestion {
        match self {
            Self::Namespace(namespace) => from_git(verb, namespace),
            Self::AllNamespaces => Suggestion::kapr(verb).reading_git().in_all_namespaces(),
        }
    }
}

impl BranchCommands {
    pub(crate) fn from_git(scope: Scope) -> Self {
        let canary = vec![scope.command("rollout").with_flags(" --verify --keep-going")];
        Self { canary, adopt: Some(scope.command("adopt")), scope: Some(scope) }
    }
}

impl WorkTree {
    pub(crate) async fn read(git: &Git, flags: ConnectionFlags) -> Self {
        Self {
            root: git.root.clone(),
            current_dir: working_directory(),
            remote: git.main_remote(&BTreeSet::new()).await.unwrap_or_default(),
            can_be_github: git.remotes().await.iter().any(|url| can_be_github(url)),
            flags,
        }
    }

    pub(crate) fn git(&self) -> String {
        if self.current_dir == self.root { "git".to_owned() } else { format!("git -C {}", self.shell_path("")) }
    }

    /// A path in the work tree as a shell word. It is relative if it is below the current directory.
    pub(crate) fn shell_path(&self, path: &str) -> String {
        let absolute = self.root.join(path);
        let path = match absolute.strip_prefix(&self.current_dir) {
            Ok(relative) => Path::new(".").join(relative),
            Err(_) => absolute.clone(),
        };
        shell_quote(&path.components().as_path().to_string_lossy())
    }
}

impl StepPrinter<'_> {
    pub(crate) fn lines(&self) -> Vec<String> {
        self.facts.steps().iter().flat_map(|step| self.lines_of(step)).collect()
    }

    fn lines_of(&self, step: &LoopStep) -> Vec<String> {
        let flags = &self.tree.flags;
        match step {
            LoopStep::RollBack(workloads) => {
                Vec::from_iter(Suggestion::kapr("rollback").on_each(workloads).map(|one| flags.show(one.reading_git())))
            }
            LoopStep::StartOver => self.start_over.clone(),
            LoopStep::Push => vec![self.push()],
            LoopStep::Close => vec!["the branch has no changes left, so close its pull request".to_owned()],
            LoopStep::OpenPullRequest => self.open_pull_request(),
            LoopStep::AwaitApproval => {
                vec!["once its pull request is approved:".to_owned(), self.switch_and_pull(&self.branch)]
            }
            LoopStep::Canary => self.commands.canary.iter().map(|rollout| flags.show(rollout.clone())).collect(),
            LoopStep::DropBlocked => Vec::from_iter(self.on_branch("commit", " --drop-blocked")),
            LoopStep::AwaitUnblocked => vec!["once no workload blocks the merge:".to_owned()],
            LoopStep::Merge if self.facts.route == Route::Push => self.merge_by_push(),
            LoopStep::Merge => self.merge_pull_request(),
        }
    }

    fn on_branch(&self, verb: &str, flags: &str) -> Option<String> {
        Some(self.tree.flags.show(self.commands.scope.as_ref()?.command(verb).with_flags(flags)))
    }

    fn push(&self) -> String {
        let git = self.tree.git();
        let remote = shell_quote(&self.tree.remote);
        let branch = shell_quote(&self.branch);
        match (self.is_detached, self.facts.route) {
            (false, _) => format!("{git} push -u {remote} {}", refspec_word(&self.branch)),
            (true, Route::NewPullRequest | Route::Push) => format!("{git} push {remote} HEAD:refs/heads/{branch}"),
            (true, _) => "push HEAD to the branch of the pull request".to_owned(),
        }
    }

    fn open_pull_request(&self) -> Vec<String> {
        let is_named = |base: &&String| {
            let mut methods = self.deliveries.iter().map(|(_, delivery)| &delivery.method);
            methods.any(|method| matches!(method, DeployMethod::Sync(revisions) if revisions.contains(*base)))
        };
        let base = self.base.as_ref().filter(is_named);
        let against = base.map_or_else(String::new, |base| format!(" against {base}, which the cluster syncs"));

        match self.on_branch("plan", " --verify -o markdown") {
            Some(plan) => vec![format!("open a pull request{against}, with the text that this prints:"), plan],
            None => vec![format!("open a pull request{against}")],
        }
    }

    /// The other branch may move on at any time, so each deploy first pulls it, within the same command.
    fn merge_pull_request(&self) -> Vec<String> {
        let deploys = self.unsynced_deploys();
        let update = self.base.as_ref().map(|base| self.switch_and_pull(base));
        let merge = self.merge_command();
        let needs_only_command = deploys == [DeployStep::Usual];

        let mut lines = match (self.adopt(), merge, &update) {
            (None, merge, _) => vec![merge.unwrap_or_else(|| "merge the pull request".to_owned())],
            (Some(adopt), Some(merge), _) if deploys.is_empty() => vec![format!("{adopt} -- {merge}")],
            (Some(adopt), Some(merge), Some(update)) if needs_only_command => {
                let script = Shell::NATIVE.chain(&Shell::NATIVE.chain(&merge, update), DEPLOY_PLACEHOLDER);
                let held = format!("{adopt} -- {}", Shell::NATIVE.script(&script));
                return [held].into_iter().chain(explain_placeholder("deploys this checkout")).collect();
            }
            (Some(adopt), ..) if needs_only_command => {
                let held = format!("{adopt} -- {DEPLOY_PLACEHOLDER}");
                return [held].into_iter().chain(explain_placeholder("merges and deploys")).collect();
            }
            (Some(adopt), ..) => {
                let then = match (deploys.is_empty(), &update) {
                    (true, None) => "",
                    (true, Some(_)) => "; then:",
                    (false, _) => " and deploy in another terminal:",
                };
                vec![format!("{adopt} --hold"), format!("while that waits, merge the pull request{then}")]
            }
        };
        lines.extend(update);
        lines.extend(deploys.iter().map(DeployStep::text));
        lines
    }

    /// A rebase, because the merge of a pull would have the deployed branch as its second parent.
    fn merge_by_push(&self) -> Vec<String> {
        let git = self.tree.git();
        let remote = shell_quote(&self.tree.remote);
        let base = refspec_word(self.base.as_deref().unwrap_or(HEAD));
        let adopt = self.adopt();
        let mut deploys = self.unsynced_deploys();
        let has_placeholder = adopt.is_some() && deploys.contains(&DeployStep::Usual);
        deploys.retain(|step| !has_placeholder || *step != DeployStep::Usual);
        let then = if has_placeholder { format!(", and deploy from {base}") } else { String::new() };

        // If the last push is refused, the pushed branch must still be the one that `adopt` reads.
        let update = format!("{git} push --force-with-lease {remote} {}", refspec_word(&self.branch));
        let merge = [
            Some(format!("{git} pull --rebase --autostash {remote} {base}")),
            (!self.is_detached).then_some(update),
            Some(format!("{git} push {remote} HEAD:{base}")),
            has_placeholder.then(|| DEPLOY_PLACEHOLDER.to_owned()),
        ];
        let script = merge.into_iter().flatten().reduce(|first, next| Shell::NATIVE.chain(&first, &next));
        let script = script.unwrap_or_default();

        let when = if adopt.is_some() { "while that waits," } else { "then" };
        let held = adopt.map(|adopt| format!("{adopt} -- {}", Shell::NATIVE.script(&script)));
        let explanation = has_placeholder.then(|| explain_placeholder("deploys this checkout")).into_iter().flatten();
        let others = explanation.chain(deploys.iter().map(|step| format!("{when} {}", step.text())));
        let if_protected = [
            format!("If {base} is protected, open a pull request, and let adopt run the"),
            format!("command that merges it instead{then}."),
        ];
        [held.unwrap_or(script)].into_iter().chain(others).chain(if_protected).collect()
    }

    fn adopt(&self) -> Option<String> {
        let longest = self.deliveries.iter().filter_map(|(_, delivery)| delivery.health_check).max();
        let timeout = longest.filter(|check| *check > HOLD_TIMEOUT / 2).map(|check| check + HOLD_TIMEOUT);
        let flag =
            timeout.map_or_else(String::new, |timeout| format!(" --hold-timeout {}m", timeout.as_secs().div_ceil(60)));
        Some(self.tree.flags.show(self.commands.adopt.clone()?.with_flags(&flag)))
    }

    /// `None` for another forge than GitHub.
    fn merge_command(&self) -> Option<String> {
        let tree = self.tree;
        let knows_branch = !self.is_detached || self.facts.route == Route::NewPullRequest;
        // `adopt -f` also reads the commit messages, which a squash may drop.
        let method = if self.commands.scope.is_some() { "--squash" } else { "--merge" };
        let head = Shell::NATIVE.output_of("git rev-parse HEAD");

        // The merge fails if the pull request has moved on from the commit that kapr has checked.
        let merge = format!("gh pr merge {} {method} --match-head-commit {head}", shell_quote(&self.branch));
        // gh has no flag for the directory.
        let merge = if tree.current_dir == tree.root {
            merge
        } else {
            Shell::NATIVE.in_directory(&tree.shell_path(""), &merge)
        };
        (tree.can_be_github && knows_branch).then_some(merge)
    }

    /// What deploys the workloads that the merge does not reach by itself.
    fn unsynced_deploys(&self) -> Vec<DeployStep> {
        let is_merged = |revision: &String| revision == HEAD || Some(revision) == self.base.as_ref();
        let unsynced = self.deliveries.iter().filter(|(_, delivery)| {
            !matches!(&delivery.method, DeployMethod::Sync(revisions) if revisions.iter().any(is_merged))
        });
        Vec::from_iter(unsynced.map(|(_, delivery)| DeployStep::of(&delivery.method)).collect::<BTreeSet<_>>())
    }

    fn switch_and_pull(&self, branch: &str) -> String {
        let git = self.tree.git();
        Shell::NATIVE.chain(&format!("{git} switch {}", shell_quote(branch)), &format!("{git} pull --ff-only"))
    }
}
