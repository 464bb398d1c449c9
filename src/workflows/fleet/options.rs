//! The fleet flags with the defaults of the command.

use super::survey::Surveyed;
use crate::cli::args::fleet::FleetArgs;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::args::selection::SelectionArgs;
use crate::core::rollout::control::ControlAction;
use crate::core::rollout::fleet::mode::RunMode;
use crate::core::rollout::fleet::promotion::WaveGate;
use crate::core::rollout::fleet::{FleetStarted, MaxFailed, Parallel, Waves};
use crate::engine::preflight::PreflightDepth;
use crate::workflows::pipeline::control::ControlRequest;
use crate::workflows::pipeline::{Coverage, Target};

#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(crate) struct Options<'a> {
    pub mode: RunMode,
    pub(super) waves: Option<&'a Waves>,
    /// The first words of the prompt.
    pub(super) action: &'static str,
    /// The prompt's description of workloads that need no change.
    pub(super) unchanged_label: &'static str,
    pub(super) yes: bool,
    pub(super) is_dry_run: bool,
    /// The contexts whose workloads are known.
    reached: &'a [String],
    /// Exit with `PartiallyDone` even if every workload succeeds, for example because a cluster was skipped.
    pub(super) is_partial: bool,
    /// A branch may have changes that were not read, which even a dry run reports.
    pub(super) is_unread: bool,
    /// A plan precedes the prompt.
    pub(super) has_plan: bool,
    /// The depth of the survey.
    pub(super) depth: PreflightDepth,
    /// How the workloads of a rollout were selected.
    pub(super) selection: Option<&'a SelectionArgs>,
    pub(super) require_canary: bool,
}

impl<'a> Options<'a> {
    pub(crate) fn rollout(args: &'a RolloutArgs, targets: &[Target<'_>], coverage: &'a Coverage) -> Self {
        let request = args.mode_request(targets.iter().filter_map(Target::spec));
        Self {
            mode: RunMode::of_rollout(request),
            waves: args.fleet.waves.as_ref(),
            action: "Resize",
            unchanged_label: "already at the values",
            yes: args.yes,
            is_dry_run: args.dry_run != DryRun::None,
            reached: &coverage.reached,
            is_partial: coverage.is_partial,
            is_unread: coverage.has_unread_values,
            has_plan: true,
            depth: args.survey_depth(),
            selection: Some(args.selection()),
            require_canary: args.git.require_canary,
        }
    }

    pub(crate) fn control(fleet: &'a FleetArgs, request: ControlRequest<'_>, coverage: &'a Coverage) -> Self {
        Self {
            mode: RunMode::of_control(fleet.parallel, fleet.max_failed),
            waves: fleet.waves.as_ref(),
            action: match request.action {
                ControlAction::Resume => "Resume the runs on",
                ControlAction::RollBack => "Roll back",
                ControlAction::Abort => "Abort the runs on",
            },
            unchanged_label: "with nothing to do",
            yes: request.args.yes,
            is_dry_run: request.is_dry_run,
            reached: &coverage.reached,
            is_partial: coverage.is_partial,
            is_unread: false,
            has_plan: false,
            depth: PreflightDepth::Client,
            selection: None,
            require_canary: false,
        }
    }

    pub(super) const fn partial_if(self, is_partial: bool) -> Self {
        Self { is_partial: self.is_partial || is_partial, ..self }
    }

    /// Each hold of a killed `adopt` waits for its lease and its manifest. In turns, the last would stay paused for an hour.
    pub(super) fn releasing_at_once(self, workloads: &[Surveyed<'_>]) -> Self {
        let parallel = self.mode.parallel;
        let pending = workloads.iter().filter(|surveyed| surveyed.is_pending()).collect::<Vec<_>>();
        let others = pending.iter().filter(|surveyed| !surveyed.member.is_adopting).count();
        if parallel == Parallel::Auto && others < pending.len() && others <= parallel.resolve(pending.len()) {
            return Self { mode: RunMode { parallel: Parallel::Count(pending.len()), ..self.mode }, ..self };
        }
        self
    }

    pub(super) fn keeps_going(self) -> bool {
        self.mode.after_failure.budget() == MaxFailed::UntilCommonCause
    }

    /// Blocks nothing unless `--waves` lists contexts.
    pub(super) fn gate(self) -> WaveGate<'a> {
        let waves = if let Some(Waves::Contexts(contexts)) = self.waves { &contexts[..] } else { &[] };
        WaveGate { waves, reached: self.reached }
    }

    pub(super) fn start_event(self, workloads: &[Surveyed<'_>]) -> FleetStarted {
        FleetStarted {
            members: workloads.iter().map(|surveyed| surveyed.member.clone()).collect(),
            parallel: self.mode.parallel.resolve(workloads.iter().filter(|surveyed| surveyed.is_pending()).count()),
            grows: self.mode.parallel == Parallel::Growing,
            max_failed: self.mode.after_failure.budget(),
        }
    }
}
