//! Selects the workloads of `resume`, `rollback` or `abort`, and runs them.

use crate::cli::args::control::ControlArgs;
use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::args::workload::{names_other_type, parse, parse_all};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::control::ControlAction;
use crate::error::{CommandError, CommandResult};
use crate::source::LoadedRecommendation;
use crate::workflows::branch::runs::unmerged_cuts;
use crate::workflows::fleet;
use crate::workflows::pipeline::control::{ControlRequest, ControlTarget};
use crate::workflows::pipeline::{Clusters, Operation, Target};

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
    pub(crate) async fn run(self, kube: &KubeFlags, output: &OutputFlags) -> CommandResult<CommandOutcome> {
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
            return Ok(CommandOutcome::NothingToDo.partial_if(coverage.is_partial));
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
