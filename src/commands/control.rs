//! `kubectl kapr resume`, `rollback` and `abort`.

use std::path::PathBuf;

use clap::Args;

use crate::cli::args::control::ControlArgs;
use crate::cli::args::formats;
use crate::cli::args::git::FROM_GIT;
use crate::cli::args::global::{DEFAULT_HEADING, KubeFlags, OutputFlags};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::args::workload::{names_other_type, parse, parse_all};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::core::base::exit::Exit;
use crate::core::rollout::control::ControlAction;
use crate::error::{CommandError, CommandResult};
use crate::source::LoadedRecommendation;
use crate::workflows::branch::runs::unmerged_cuts;
use crate::workflows::fleet;
use crate::workflows::pipeline::control::{ControlRequest, ControlTarget};
use crate::workflows::pipeline::{Clusters, Operation, Target};

/// Resume an interrupted run, or approve its next step
///
/// Works from any machine that can reach the cluster. Steps that have passed are not repeated. For a run that waits for
/// approval (--pause manual), checks the resized pods again and then runs the next step.
#[derive(Args, Clone, Debug)]
pub struct ResumeArgs {
    #[command(flatten)]
    pub common: ControlArgs,
    /// Treat the step under analysis as passed and continue with the next one
    #[arg(long, help_heading = DEFAULT_HEADING)]
    pub skip_analysis: bool,
    #[command(flatten)]
    pub prometheus: PrometheusFlags,
}

/// Undo the last change of a workload's requests and limits
///
/// That is its last run, or a later cut by a release. The running pods get their previous values in place, and the result lists what is left for git and the template.
#[derive(Args, Clone, Debug)]
#[command(after_help = crate::cli::args::examples::ROLLBACK, mut_arg("workload", |arg| arg.required_unless_present("from")))]
pub struct RollbackArgs {
    #[command(flatten)]
    pub common: ControlArgs,
    /// Restore requests even if the scheduler preempts lower-priority pods for them (Kubernetes 1.38)
    #[arg(long)]
    pub allow_preemption: bool,
    /// With git: the cuts of the checked-out branch that are not merged
    ///
    /// They can be tried again without `allow`. A run that only raised values stays.
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "SOURCE", value_parser = [FROM_GIT], conflicts_with_all = ["workload", "filename"])]
    pub from: Option<String>,
    /// With --from git: a directory in the git work tree
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "DIR", requires = "from", value_hint = clap::ValueHint::DirPath, hide_short_help = true)]
    pub repo: Option<PathBuf>,
    /// With --from git: do not download charts or remote kustomize bases
    #[arg(long, help_heading = DEFAULT_HEADING, requires = "from", hide_short_help = true)]
    pub offline: bool,
}

/// End a run and leave its pods as they are
///
/// Resized pods keep the new values until they are replaced. Pending resizes are cancelled.
#[derive(Args, Clone, Debug)]
pub struct AbortArgs {
    #[command(flatten)]
    pub common: ControlArgs,
}

impl ControlArgs {
    async fn resolve(&self, session: &Session) -> CommandResult<Vec<ControlTarget>> {
        if !self.is_fleet() {
            return Ok(vec![parse(&self.workload, &session.connection.namespace)?.into()]);
        }
        if self.filename.is_empty() {
            return Ok(parse_all(&self.workload, &session.connection.namespace)?.into_iter().map(Into::into).collect());
        }
        let source = SourceArgs {
            workload: self.workload.clone(),
            filename: self.filename.clone(),
            recursive: self.recursive,
            validates_containers: true,
            ..SourceArgs::default()
        };
        let scope = session.source_scope();
        let loaded =
            progress::during(session.mode(), "reading recommendations", None, source.read(&scope, None)).await?;
        let target = |entry: LoadedRecommendation| ControlTarget {
            workload: entry.recommendation.workload.clone(),
            recommendation: Some(Box::new(entry)),
        };
        Ok(loaded.into_iter().map(target).collect())
    }
}

impl ControlRequest<'_> {
    pub async fn run(self, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
        let (args, verb) = (self.args, self.action.subcommand());
        formats::validate(&output.output, verb)?;
        let fleet = (args.is_fleet() || self.branch.is_some()).then_some(&args.fleet);
        let clusters = Clusters::connect(fleet, kube, output, verb).await?;
        let mut coverage = clusters.coverage();
        let mut targets = Vec::new();
        for session in &clusters.sessions {
            let workloads = if let Some(branch) = self.branch {
                let cuts = Box::pin(unmerged_cuts(branch, session)).await?;
                coverage.is_partial |= cuts.is_partial;
                cuts.to_roll_back.into_iter().map(ControlTarget::from).collect()
            } else {
                args.resolve(session).await.map_err(|error| self.with_edit_hint(error))?
            };
            targets
                .extend(workloads.into_iter().map(|workload| Target::new(session, Operation::Control(self, workload))));
        }
        if targets.is_empty() && self.branch.is_some() {
            let notice = if coverage.is_partial { "nothing was rolled back" } else { "nothing to roll back" };
            clusters.sessions[0].print_notice(notice)?;
            return Ok(if coverage.is_partial { Exit::PartiallyDone } else { Exit::Done });
        }
        match fleet {
            Some(fleet) => {
                Box::pin(fleet::run(targets, &clusters, fleet::Options::control(fleet, self, &coverage))).await
            }
            None => crate::workflows::pipeline::run_in_sequence(&targets).await,
        }
    }

    fn with_edit_hint(self, error: CommandError) -> CommandError {
        if self.action != ControlAction::RollBack || !names_other_type(&self.args.workload) {
            return error;
        }
        error
            .hint("to undo a change of a CronJob or a custom resource, put the old values back in git, and deploy them")
    }
}
