//! `--from git`: the workloads of a namespace whose values the checked-out branch changes. `core::review` decides what
//! may happen to each.

mod deployed;
pub(crate) mod merge;
pub(crate) mod reader;
pub(crate) mod rollout;
mod warnings;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, ValueHint};

use self::deployed::{Deployed, Problem};
pub(crate) use self::reader::{BranchReader, BranchSource, Reading};
use super::args::global::DEFAULT_HEADING;
use super::session::Session;
use super::validated_values::Present;
use crate::core::model::workload::WorkloadRef;
use crate::core::name_list::name_list;
use crate::core::review::Review;
use crate::error::{CommandError, CommandResult};
use crate::repository::Tools;
use crate::repository::git::Git;

/// The value of `--from` that selects the checked-out branch.
pub(crate) const FROM_GIT: &str = "git";

/// The most files or fields that a message lists.
const MAX_NAMES: usize = 3;

// The flags of `--from git`.
#[derive(Args, Clone, Debug, Default)]
pub struct GitArgs {
    /// With --from git: a directory in the git work tree
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DIR", requires = "from", value_hint = ValueHint::DirPath)]
    pub repo: Option<PathBuf>,
    /// With --from git: do not download charts or remote kustomize bases
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from")]
    pub offline: bool,
}

impl GitArgs {
    pub(crate) const fn is_set(&self) -> bool {
        self.repo.is_some() || self.offline
    }

    async fn open<'a>(&self, session: &'a Session) -> CommandResult<(Git, BranchReader<'a>)> {
        let directory = self.repo.clone().unwrap_or_else(|| ".".into());
        let git = Git::open(&directory).await.map_err(|error| {
            CommandError::from(error).hint("set --repo to a directory in the git work tree with the manifests")
        })?;
        let reader = BranchReader::open(session, &git, Tools { is_offline: self.offline, ..Tools::default() }).await?;
        Ok((git, reader))
    }
}

/// A workload whose source the branch touches.
pub(crate) struct Touched {
    pub workload: WorkloadRef,
    pub source: Box<BranchSource>,
    pub review: Review,
}

/// What a branch does to some workloads.
#[derive(Default)]
pub(crate) struct Survey {
    pub touched: Vec<Touched>,
    unreadable: Vec<(WorkloadRef, Problem)>,
    /// The workloads whose source is in the repository and unchanged.
    pub untouched: Vec<WorkloadRef>,
    /// The distinct deployed branches of all of them.
    pub deployed: Vec<Arc<Deployed>>,
}

/// The workloads that have a pod template in the namespace.
pub(crate) async fn workloads_in(session: &Session, namespace: &str) -> CommandResult<Vec<WorkloadRef>> {
    let mut workloads = session.cluster.list_workloads(Some(namespace), "").await?;
    workloads.extend(session.cluster.list_rollouts(Some(namespace), "").await);
    workloads.sort();
    Ok(workloads)
}

impl Survey {
    pub(crate) async fn read(
        session: &Session,
        reader: &BranchReader<'_>,
        workloads: Vec<WorkloadRef>,
    ) -> CommandResult<Self> {
        let mut survey = Self::default();
        for workload in workloads {
            match Box::pin(reader.read(&workload)).await? {
                Reading::Absent => {}
                Reading::Unreadable(problem) => survey.unreadable.push((workload, problem)),
                Reading::Untouched(deployed) => {
                    survey.add_deployed(&deployed);
                    survey.untouched.push(workload);
                }
                Reading::Read(source) => {
                    survey.add_deployed(&source.deployed);
                    let review = review(session, &workload, &source).await?;
                    survey.touched.push(Touched { workload, source, review });
                }
            }
        }
        Ok(survey)
    }

    fn add_deployed(&mut self, deployed: &Arc<Deployed>) {
        if !self.deployed.contains(deployed) {
            self.deployed.push(deployed.clone());
        }
    }

    /// Fails if the repository has no source of any workload, as with the wrong `--repo` or namespace.
    fn require_a_source(&self, namespace: &str, git: &Git) -> CommandResult<()> {
        if !self.deployed.is_empty() || !self.unreadable.is_empty() {
            return Ok(());
        }
        let message = format!("{} has no source of these workloads in namespace {namespace}", git.root.display());
        Err(CommandError::refused(message).hint("check -n and --repo, or pass the values with -f FILE"))
    }

    /// Names the workloads whose source cannot be read, grouped by the reason.
    fn unreadable_error(&self) -> Option<CommandError> {
        let mut problems = Vec::<&Problem>::new();
        for (_, problem) in &self.unreadable {
            if !problems.contains(&problem) {
                problems.push(problem);
            }
        }
        let describe = |problem: &&Problem| {
            let affected = self.unreadable.iter().filter(|(_, own)| own == *problem);
            let names = affected.map(|(workload, _)| workload.to_string()).collect::<Vec<_>>();
            format!("cannot read the values of {} from git: {}", name_list(&names, MAX_NAMES), problem.message)
        };
        let message = problems.iter().map(describe).reduce(|all, next| format!("{all}; {next}"))?;
        let hints = problems.iter().map(|problem| problem.hint.as_str()).collect::<BTreeSet<_>>();
        Some(hints.into_iter().fold(CommandError::refused(message), CommandError::hint))
    }
}

/// The record and the pods are read only if the branch changes a value.
async fn review(session: &Session, workload: &WorkloadRef, source: &BranchSource) -> CommandResult<Review> {
    if !source.values.has_changes() {
        return Ok(Review::default());
    }
    let present = Present::find(session, workload).await?;
    if let Some(error) = present.pods_error {
        return Err(error.into());
    }
    let review = |live| Review::of(&source.values, live, &present.pods, &present.record);
    Ok(present.workload.as_ref().map(review).unwrap_or_default())
}
