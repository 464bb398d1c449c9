//! Selects the workloads of `resume`, `rollback` or `abort`, and runs them.

use crate::cli::args::formats;
use crate::cli::args::global::{KubeFlags, OutputFlags};
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::args::workload::{names_other_type, parse};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::core::model::workload::WorkloadRef;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::control::ControlAction;
use crate::error::{CommandError, CommandResult};
use crate::source::LoadedRecommendation;
use crate::workflows::branch::runs::unmerged_cuts;
use crate::workflows::fleet;
use crate::workflows::pipeline::control::{ControlRequest, ControlTarget};
use crate::workflows::pipeline::{Clusters, Operation, Target};
use crate::workflows::recommendations::Loaded;
use crate::workflows::selection::{recorded, scope_name, workloads};

impl ControlRequest<'_> {
    pub(crate) async fn resolve_and_execute(
        self,
        kube: &KubeFlags,
        output: &OutputFlags,
    ) -> CommandResult<CommandOutcome> {
        let (args, verb) = (self.args, self.action.subcommand());
        formats::validate(&output.output, verb)?;
        let fleet = args.is_fleet().then_some(&args.fleet);
        let clusters = Clusters::connect(fleet, kube, output, verb).await?;

        let mut coverage = clusters.coverage();
        let mut targets = Vec::new();
        let mut is_merged = false;
        for session in &clusters.sessions {
            let Loaded { items, is_partial } = if let Some(git) = self.branch {
                let cuts = Box::pin(unmerged_cuts(git, &args.selection, session))
                    .await
                    .map_err(|error| self.with_edit_hint(error))?;
                is_merged |= cuts.is_merged;
                without_values(cuts.to_roll_back, cuts.is_partial)
            } else {
                Box::pin(self.resolve(session)).await.map_err(|error| self.with_edit_hint(error))?
            };
            coverage.is_partial |= is_partial;
            targets.extend(items.into_iter().map(|workload| Target::new(session, Operation::Control(self, workload))));
        }

        match (&targets[..], fleet) {
            ([], _) if is_merged => Ok(CommandOutcome::NothingToDo.partial_if(coverage.is_partial)),
            ([], _) => {
                clusters.sessions[0]
                    .print_notice(&self.nothing_selected(&clusters.sessions[0], coverage.is_partial))?;
                Ok(CommandOutcome::NothingToDo.partial_if(coverage.is_partial))
            }
            ([only], None) => {
                Ok(CommandOutcome::Reported(only.execute_with_approvals(None, None).await?.outcome.exit()))
            }
            _ => {
                let options = fleet::Options::control(&args.fleet, self, &coverage);
                Box::pin(fleet::confirm_and_execute(targets, &clusters, options)).await
            }
        }
    }

    async fn resolve(self, session: &Session) -> CommandResult<Loaded<ControlTarget>> {
        let args = &self.args.selection;
        if !self.args.is_fleet() {
            return Ok(without_values(vec![parse(&args.workload, &session.connection.namespace)?], false));
        }
        if args.all {
            let unfinished = recorded(args, session, |record| record.active().is_some()).await?;
            return Ok(without_values(unfinished.items, !unfinished.unread.is_empty()));
        }
        if args.filename.is_empty() {
            let listed = workloads(args, session).await?;
            return Ok(without_values(listed.items, !listed.unread.is_empty()));
        }

        let source = SourceArgs { validates_containers: true, ..SourceArgs::of(args) };
        let scope = session.source_scope();
        let loaded =
            progress::during(session.mode(), "reading recommendations", None, source.read(&scope, None)).await?;
        let target = |entry: LoadedRecommendation| ControlTarget {
            workload: entry.recommendation.workload.clone(),
            recommendation: Some(Box::new(entry)),
        };
        Ok(Loaded { items: loaded.into_iter().map(target).collect(), is_partial: false })
    }

    fn nothing_selected(self, session: &Session, is_partial: bool) -> String {
        match (self.branch, is_partial) {
            (Some(_), true) => "nothing was rolled back".to_owned(),
            (Some(_), false) if !self.args.selection.names().is_empty() => {
                "nothing to roll back: to undo merged values, omit --from git".to_owned()
            }
            (Some(_), false) => "nothing to roll back: no pod has a decrease from this branch".to_owned(),
            (None, true) => "no run is unfinished, as far as kapr could read".to_owned(),
            (None, false) => {
                let selection = &self.args.selection;
                let of_type = selection.workload.first().map_or_default(|types| format!(" of type {types}"));
                format!("no workload{of_type} has an unfinished run in {}", scope_name(selection, session))
            }
        }
    }

    fn with_edit_hint(self, error: CommandError) -> CommandError {
        if self.action != ControlAction::RollBack || !names_other_type(&self.args.selection.workload) {
            return error;
        }
        error
            .hint("to undo a change of a CronJob or a custom resource, put the old values back in git, and deploy them")
    }
}

fn without_values(selected: Vec<WorkloadRef>, is_partial: bool) -> Loaded<ControlTarget> {
    Loaded { items: selected.into_iter().map(ControlTarget::from).collect(), is_partial }
}
