//! Suggested commands, and the hints that contain them.
//!
//! They have no connection flags, which only the command layer knows. They therefore do not implement `Display`:
//! `render::connection_flags` formats them for a person. Only data, such as JSON and records, omits the flags.

pub(crate) mod files;
pub(crate) mod keeping;
mod sentence;
pub(crate) mod template_change;
mod verb;

use std::fmt::{self, Write as _};

use serde::{Serialize, Serializer};

pub(crate) use self::sentence::Hint;
pub(crate) use self::sentence::{hint, shell};
pub(crate) use self::verb::Verb;
use crate::core::model::workload::managed_by::{Deployer, ManagedBy};
use crate::core::model::workload::{WorkloadRef, spans_namespaces};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    Kapr,
    Kubectl,
    ArgoRollouts,
    ArgoCd,
    Flux,
    Git,
    Helm,
}

/// A command to run next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Suggestion {
    pub program: Program,
    /// The words before the operands, such as `persist status`.
    pub verb: Verb,
    operands: Vec<Operand>,
    scope: Scope,
    /// Set with `--from git`, to the flags that name the checkout.
    checkout: Option<String>,
    /// The other flags, each with a leading space. They are only printed.
    pub flags: String,
    /// The deploy command that follows `--`.
    deploys_with: Option<Box<Self>>,
    /// The tool that deploys its workloads.
    managed_by: Option<ManagedBy>,
    /// For a `commit`, the upgrade that gives a Helm release the values without git.
    helm_upgrade: Option<Box<Self>>,
    pub(crate) purpose: Purpose,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Operand {
    Word(String),
    Workload(WorkloadRef),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Scope {
    Unnamed,
    Namespace(String),
    AllNamespaces,
}

/// Why a command is suggested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    OfVerb,
    /// A `commit` that has something to do only if the rolled-back values were committed.
    IfCommitted,
    Retry,
    FinishUndo,
    /// A `status` that checks whether lowered values have held up.
    FollowUp,
    /// The same `status`, before values are kept that had no analysis.
    Measure,
    /// A `rollout` that also adopts its values.
    Adopt,
    /// A `rollout` of values that the pods already have.
    Validate,
    /// A `rollout` of the template's values.
    ReturnToTemplate,
    /// It keeps the values of an earlier run than the last.
    KeepEarlier,
    /// A `history` that has the cause of a failure.
    Explain,
    /// A `helm upgrade` whose values file the user must name.
    DeployFile,
    /// An `adopt` that waits while the user merges.
    HoldForMerge,
    /// An `evict` of pods for which no surge is possible.
    WithoutSurge,
    /// It repeats the user's command with `--force`, for workloads that a hazard has stopped.
    Force,
}

impl Suggestion {
    pub fn of(program: Program, verb: &str) -> Self {
        let verb = verb.into();
        Self {
            program,
            verb,
            operands: Vec::new(),
            scope: Scope::Unnamed,
            checkout: None,
            flags: String::new(),
            deploys_with: None,
            managed_by: None,
            helm_upgrade: None,
            purpose: Purpose::OfVerb,
        }
    }

    pub fn kapr(verb: &str) -> Self {
        Self::of(Program::Kapr, verb)
    }

    pub fn kubectl(verb: &str) -> Self {
        Self::of(Program::Kubectl, verb)
    }

    /// `kubectl get` for the objects of one type in a namespace.
    pub fn list(resource: &str, namespace: &str) -> Self {
        Self::kubectl("get").operand(resource).in_namespace(namespace)
    }

    #[must_use]
    pub(crate) fn operand(mut self, word: impl fmt::Display) -> Self {
        self.operands.push(Operand::Word(word.to_string()));
        self
    }

    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self { scope: Scope::Namespace(namespace.to_owned()), ..self }
    }

    #[must_use]
    pub(crate) fn in_all_namespaces(self) -> Self {
        Self { scope: Scope::AllNamespaces, ..self }
    }

    /// Takes the values from the current branch.
    #[must_use]
    pub(crate) fn reading_git(self) -> Self {
        Self { checkout: Some(String::new()), ..self }
    }

    pub(crate) const fn reads_git(&self) -> bool {
        self.checkout.is_some()
    }

    /// Whether it only names its subjects.
    pub(crate) const fn is_plain(&self) -> bool {
        self.flags.is_empty() && !self.reads_git() && !self.deploys()
    }

    /// For a `rollout`.
    #[must_use]
    pub(crate) fn adopting(self) -> Self {
        self.with_flags(" --persist=adopt").with_purpose(Purpose::Adopt)
    }

    /// Its name in a list, without its subjects and values.
    pub(crate) fn subcommand(&self) -> String {
        match self.program {
            Program::Kapr if self.reads_git() => format!("{}{FROM_GIT}", self.verb),
            Program::Kapr if self.verb == Verb::Status => format!("{}{}", self.verb, self.flags),
            Program::Kapr => self.verb.to_string(),
            // It prints the other program's command.
            Program::Kubectl
            | Program::ArgoRollouts
            | Program::ArgoCd
            | Program::Flux
            | Program::Git
            | Program::Helm => Verb::Status.to_string(),
        }
    }

    /// Names a workload and its namespace.
    #[must_use]
    pub fn on(mut self, workload: &WorkloadRef) -> Self {
        if !self.workloads().any(|known| known == workload) {
            self.operands.push(Operand::Workload(workload.clone()));
        }
        self.in_namespace(&workload.namespace)
    }

    /// Names exactly these workloads: with `-n` if they share a namespace, and otherwise as `NAMESPACE/TYPE/NAME`.
    /// `None` if there is none, because a command without names may select everything.
    pub(crate) fn on_each<'a>(self, workloads: impl IntoIterator<Item = &'a WorkloadRef>) -> Option<Self> {
        Some(workloads.into_iter().fold(self, Self::on)).filter(Self::has_operands)
    }

    /// The workloads that it names.
    pub(crate) fn workloads(&self) -> impl Iterator<Item = &WorkloadRef> {
        self.operands.iter().filter_map(|operand| match operand {
            Operand::Workload(workload) => Some(workload),
            Operand::Word(_) => None,
        })
    }

    /// Appends flags, each with a leading space.
    #[must_use]
    pub(crate) fn with_flags(mut self, flags: &str) -> Self {
        self.flags.push_str(flags);
        self
    }

    /// Ends with `-- COMMAND`, which deploys what `commit` has written. A sync would not see an unpushed commit.
    #[must_use]
    pub(crate) fn deploying_with(self, deployer: Option<&Deployer>) -> Self {
        let command = deployer.map(|deployer| match deployer.tool {
            ManagedBy::ArgoCd | ManagedBy::Flux => Self::of(Program::Git, "push"),
            ManagedBy::Helm => {
                deploy_command(deployer).with_flags(" --reuse-values -f FILE").with_purpose(Purpose::DeployFile)
            }
        });
        command.into_iter().fold(self, Self::running)
    }

    /// Ends with `-- COMMAND`.
    #[must_use]
    pub fn running(self, command: Self) -> Self {
        Self { deploys_with: Some(Box::new(command)), ..self }
    }

    #[must_use]
    pub(crate) fn managed_by(self, tool: Option<ManagedBy>) -> Self {
        let needs_format = self.verb == Verb::Export && self.flags.is_empty() && self.operands.len() == 1;
        let kind = self.workloads().next().map(|workload| workload.kind);
        let format = match kind.filter(|_| needs_format) {
            Some(kind) if !kind.merges_containers() => " --format json6902",
            // The default is a component of Kustomize.
            Some(_) if tool.is_none() => " --format strategic",
            Some(_) | None => "",
        };
        Self { managed_by: tool, ..self }.with_flags(format)
    }

    #[must_use]
    pub(crate) fn with_purpose(self, purpose: Purpose) -> Self {
        Self { purpose, ..self }
    }

    /// What stands in for a `commit` without a repository.
    pub(crate) fn without_git(&self) -> Option<Self> {
        if self.verb != Verb::Commit || !self.has_operands() || self.purpose != Purpose::OfVerb {
            return None;
        }
        if self.is_for_helm() {
            return Some(Self { verb: Verb::Adopt, ..self.clone() }.running(*self.helm_upgrade.clone()?));
        }
        Some(Self { verb: Verb::Export, ..self.clone() }.managed_by(self.managed_by))
    }

    /// What the user must fill in.
    pub(crate) fn placeholders(&self) -> Option<&'static str> {
        let upgrade = self.deploys_with.as_ref().filter(|deploy| deploy.program == Program::Helm)?;
        Some(if upgrade.purpose == Purpose::DeployFile {
            "CHART is the installed chart version; FILE sets the values"
        } else {
            "CHART is the chart at its installed version"
        })
    }

    pub(crate) const fn is_managed(&self) -> bool {
        self.managed_by.is_some()
    }

    /// Whether it keeps values in a plain Helm release.
    pub(crate) fn is_for_helm(&self) -> bool {
        self.managed_by == Some(ManagedBy::Helm) && matches!(self.verb, Verb::Adopt | Verb::Commit)
    }

    /// Whether the branch selects its workloads.
    pub(crate) fn reads_branch(&self) -> bool {
        self.reads_git() && !self.has_operands()
    }

    pub(crate) const fn deploys(&self) -> bool {
        self.deploys_with.is_some()
    }

    pub(crate) fn measures(&self) -> bool {
        self.purpose == Purpose::Measure
    }

    pub(crate) fn is_follow_up(&self) -> bool {
        self.purpose == Purpose::FollowUp
    }

    pub(crate) const fn has_operands(&self) -> bool {
        !self.operands.is_empty()
    }

    /// The same command for the workloads that these flags select.
    #[must_use]
    pub(crate) fn selecting(self, flags: &str) -> Self {
        Self { operands: Vec::new(), scope: Scope::Unnamed, helm_upgrade: None, ..self }.with_flags(flags)
    }

    /// Adds the workloads of `other`, if one command can do both.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        if self == other {
            return true;
        }
        let takes_several = |one: &Self| {
            matches!(one.verb, Verb::Adopt | Verb::Commit | Verb::Resume)
                && one.workloads().next().is_some()
                && one.is_plain()
        };
        let force_alike =
            self.purpose == Purpose::Force && other.purpose == Purpose::Force && self.flags == other.flags;
        let can_merge = (force_alike || (takes_several(self) && takes_several(other))) && self.verb == other.verb;
        if can_merge {
            self.helm_upgrade = None;
            self.operands.extend(other.operands.iter().cloned());
            if self.purpose != other.purpose {
                self.purpose = Purpose::OfVerb;
            }
        }
        can_merge
    }

    /// Without connection flags, for data such as JSON and commit messages. Nothing adds them to the text later.
    pub fn to_data(&self) -> String {
        self.format(&|_| String::new())
    }

    /// The command line. `connection` gives a program's connection flags, each with a leading space.
    pub(crate) fn format(&self, connection: &dyn Fn(Program) -> String) -> String {
        let (verb, flags) = (&self.verb, connection(self.program));
        let mut line = match self.program {
            // kubectl accepts no flag before the name of a plugin.
            Program::Kapr => format!("kubectl kapr{flags} {verb}"),
            Program::ArgoRollouts => format!("kubectl argo rollouts{flags} {verb}"),
            Program::Kubectl => format!("kubectl {verb}{flags}"),
            Program::ArgoCd => format!("argocd {verb}{flags}"),
            Program::Flux => format!("flux {verb}{flags}"),
            Program::Git => format!("git {verb}"),
            Program::Helm => format!("helm {verb}{flags}"),
        };
        let is_qualified = spans_namespaces(self.workloads());
        for operand in &self.operands {
            let _ = match operand {
                Operand::Word(word) => write!(line, " {word}"),
                Operand::Workload(workload) if is_qualified => write!(line, " {}/{workload}", workload.namespace),
                Operand::Workload(workload) => write!(line, " {workload}"),
            };
        }
        match &self.scope {
            Scope::Namespace(namespace) if !is_qualified => line.extend([" -n ", namespace]),
            Scope::AllNamespaces => line.push_str(" -A"),
            Scope::Namespace(_) | Scope::Unnamed => {}
        }
        line.extend(self.checkout.iter().flat_map(|checkout| [FROM_GIT, checkout]));
        line.push_str(&self.flags);
        if let Some(deploy) = &self.deploys_with {
            let _ = write!(line, " -- {}", deploy.format(connection));
        }
        line
    }
}

/// Runs a kapr subcommand, which is a verb and its flags, on a workload.
pub(crate) fn command(subcommand: &str, workload: &WorkloadRef) -> Suggestion {
    let (verb, flags) = subcommand.split_at(subcommand.find(" -").unwrap_or(subcommand.len()));
    // The default format of `export` would replace the whole container list of a custom resource.
    let needs_json_patch = subcommand == "export" && !workload.kind.merges_containers();
    Suggestion::kapr(verb).on(workload).with_flags(if needs_json_patch { " --format json6902" } else { flags })
}

/// Gives the upgrade to the `adopt` among a workload's commands, or else to the `commit`.
pub(crate) fn add_helm_upgrade(commands: &mut [Suggestion], upgrade: &Suggestion) {
    let upgrade = Some(Box::new(upgrade.clone()));
    if let Some(adopt) = commands.iter_mut().find(|command| command.is_for_helm() && command.deploys()) {
        adopt.deploys_with = upgrade;
    } else if let Some(commit) = commands.iter_mut().find(|command| command.is_for_helm()) {
        commit.helm_upgrade = upgrade;
    }
}

/// Checks whether lowered values have held up since their runs.
pub(crate) fn follow_up() -> Suggestion {
    Suggestion::kapr("status").with_flags(" --verify").with_purpose(Purpose::FollowUp)
}

/// How a command has read its branch. Every `--from git` command that it suggests repeats that.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BranchArgs {
    /// `--repo` and `--offline`, each with a leading space.
    pub checkout: String,
    pub require_canary: bool,
    pub all_namespaces: bool,
}

const REQUIRE_CANARY: &str = " --require-canary";

/// The flag that takes a command's values from the current branch.
const FROM_GIT: &str = " --from git";

/// Runs a kapr subcommand on the values that the current branch changes in a namespace.
pub(crate) fn from_git(verb: &str, namespace: &str) -> Suggestion {
    Suggestion::kapr(verb).in_namespace(namespace).reading_git()
}

/// Holds the workloads of a namespace while the user merges the current branch. A record does not know the forge.
pub(crate) fn merge_branch(namespace: &str) -> Suggestion {
    from_git("adopt", namespace).with_flags(" --hold").with_purpose(Purpose::HoldForMerge)
}

/// Takes the workloads out of the branch that keep the others from being merged.
pub(crate) fn drop_blocked(namespace: &str, require_canary: bool) -> Suggestion {
    let strictness = if require_canary { REQUIRE_CANARY } else { "" };
    from_git("commit", namespace).with_flags(strictness).with_flags(" --drop-blocked")
}

/// Starts a branch whose name no earlier pull request has used.
pub(crate) fn new_branch(now: jiff::Timestamp) -> Suggestion {
    Suggestion::of(Program::Git, "switch").with_flags(&format!(" -c resize-{}", now.strftime("%Y%m%d%H%M")))
}

/// The command that makes the tool apply its manifests now.
pub(crate) fn deploy_command(Deployer { tool, kind, name, namespace }: &Deployer) -> Suggestion {
    let name = |placeholder| name.as_deref().unwrap_or(placeholder);
    let command = match tool {
        ManagedBy::Flux => {
            let reconcile = Suggestion::of(Program::Flux, "reconcile").operand(kind.to_lowercase());
            reconcile.operand(name("NAME")).with_flags(" --with-source")
        }
        ManagedBy::ArgoCd => {
            let scope = namespace.as_ref().map_or_else(String::new, |namespace| format!("{namespace}/"));
            return Suggestion::of(Program::ArgoCd, "app sync").operand(scope + name("NAME"));
        }
        ManagedBy::Helm => Suggestion::of(Program::Helm, "upgrade").operand(name("RELEASE")).operand("CHART"),
    };
    Suggestion { scope: namespace.clone().map_or(Scope::Unnamed, Scope::Namespace), ..command }
}

impl Serialize for Suggestion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_data())
    }
}
