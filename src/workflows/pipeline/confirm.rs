//! Takes one target through its stages with its own prompt and live view.

use super::control::ControlRequest;
use super::execute::{BackgroundTask, execute_with_view};
use super::takeover::confirm_takeover;
use super::{Operation, Preflight, Setting, Target};
use crate::cli::args::control::ControlArgs;
use crate::cli::environment::is_env_set;
use crate::cli::ui::confirm::can_prompt;
use crate::cli::ui::streams::{has_said, say, write_stderr};
use crate::cli::ui::{progress, signals};
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::preflight::consent::ConsentDecision;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::fleet::{FleetMember, WorkloadOutcome};
use crate::core::rollout::outcome::Outcome;
use crate::error::CommandResult;
use crate::render::term::mode::OutputFlag;

impl Target<'_> {
    /// On a terminal, also prompts for each manual approval. `confirmed` is its part of a plan that the user has
    /// already agreed to.
    pub(crate) async fn execute_with_approvals(
        &self,
        background: Option<BackgroundTask<'_>>,
        confirmed: Option<&FleetMember>,
    ) -> CommandResult<WorkloadOutcome> {
        let Some(mut ended) = Box::pin(self.preflight_and_confirm(background, confirmed)).await? else {
            return Ok(WorkloadOutcome::new(Outcome::NothingToDo, "not confirmed"));
        };

        while ended.outcome.awaits_approval() && self.prompts_for_approval() {
            write_stderr("\n");
            let Some(next) = Box::pin(self.ask_for_approval()).await? else {
                write_stderr("the run stays paused, and its resized pods keep the new values\n");
                break;
            };
            ended = next;
        }
        Ok(ended)
    }

    /// Resumes the run, unless the user leaves it paused.
    async fn ask_for_approval(&self) -> CommandResult<Option<WorkloadOutcome>> {
        let prometheus = match &self.operation {
            Operation::Rollout(args, _) => Some(&args.recommendation.policy.analysis.prometheus),
            Operation::Control(request, _) => request.prometheus,
        };
        let args = ControlArgs { timeout: self.timeout(), ..ControlArgs::default() };
        let request = ControlRequest { prometheus, ..ControlRequest::new(ControlAction::Resume, &args) };
        let operation = Operation::Control(request, self.workload().clone().into());
        let resume = Target { setting: self.setting, ..Target::new(self.session, operation) };
        Box::pin(resume.preflight_and_confirm(None, None)).await
    }

    /// Leaves out what the `confirmed` plan has warned of.
    fn warn(&self, warnings: &[Hint], confirmed: Option<&FleetMember>) {
        let name = matches!(self.setting, Setting::InSequence(_)).then(|| self.workload().label(true));
        let new = warnings.iter().filter(|warning| confirmed.is_none_or(|member| !self.was_shown(warning, member)));
        say(new.map(|warning| self.session.warning(warning).about(name.clone())));
    }

    /// The plan of a large fleet has room for only some of its warnings. A run of a sequence says the others.
    fn was_shown(&self, warning: &Hint, confirmed: &FleetMember) -> bool {
        let is_in_sequence = matches!(self.setting, Setting::InSequence(_));
        confirmed.notes.contains(warning) && (!is_in_sequence || has_said(&self.session.warning(warning)))
    }

    /// No prompt with JSON output, which must end with its result, or in CI, where a terminal may be unattended.
    pub(crate) fn prompts_for_approval(&self) -> bool {
        can_prompt() && self.session.mode().output == OutputFlag::Text && !is_env_set("CI")
    }

    /// Executes the target if both stages allow it. Returns `None` if the user declined, and after a dry run.
    async fn preflight_and_confirm(
        &self,
        background: Option<BackgroundTask<'_>>,
        confirmed: Option<&FleetMember>,
    ) -> CommandResult<Option<WorkloadOutcome>> {
        let (session, consent) = (self.session, self.consent());
        let shutdown = self.preflight_shutdown(&signals::current()?.shutdown);
        let warn = |warnings: &[Hint]| self.warn(warnings, confirmed);
        let preflight = shutdown.unless_requested(Box::pin(self.preflight(&warn)));
        let stopped = |reason| self.stopped_in_preflight(reason);
        let name = self.workload();
        let mut prepared =
            match progress::during(session.mode(), "planning", None, preflight).await.map_err(stopped)?? {
                Preflight::Ready(prepared) => prepared.into_planned(confirmed)?,
                Preflight::NothingToDo(reason) => return Err(reason),
                Preflight::Unhealthy(problem) => {
                    session.print_notice(&format!("{name} unchanged, but {problem}"))?;
                    session.suggest(hint!["to inspect: ", command("status", self.workload())]);
                    return Ok(Some(WorkloadOutcome::new(Outcome::Unhealthy, problem.to_string())));
                }
                Preflight::LeftOut(reason) => {
                    session.print_notice(&format!("{name} is left out: {reason}"))?;
                    return Ok(Some(WorkloadOutcome::new(Outcome::NothingToDo, reason)));
                }
                Preflight::Unchanged => {
                    session.print_notice(&format!("{name} unchanged: every eligible pod has these values"))?;
                    return Ok(Some(WorkloadOutcome::new(Outcome::Unchanged, "")));
                }
            };

        let prompt = prepared
            .prompt
            .clone()
            .warnings(prepared.warnings.iter().map(|warning| session.connection_flags.line(warning)));
        if matches!(self.operation, Operation::Control(ControlRequest { is_dry_run: true, .. }, _)) {
            session.print_preview(&prompt)?;
            return Ok(None);
        }

        if consent.yes || confirmed.is_some() {
            warn(&prepared.warnings);
        }

        let is_confirmed = confirmed.is_some() || prepared.changes_nothing;
        prepared.request.is_confirmed_at_prompt = !consent.yes && confirmed.is_none();
        match confirm_takeover(session, &prepared.request.workload, prompt, consent, is_confirmed).await? {
            ConsentDecision::No => Ok(None),
            consent => Ok(Some(WorkloadOutcome::of(&execute_with_view(self, prepared, &consent, background).await?))),
        }
    }
}
