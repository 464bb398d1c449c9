//! The arguments of `rollout`, which `plan`, `job` and `demo` also build.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::fleet::FleetArgs;
use super::git::GitArgs;
use super::global::DEFAULT_HEADING;
use super::recommendation::RecommendationArgs;
use super::selection::SelectionArgs;
use crate::core::preflight::RunSpec;
use crate::core::rollout::fleet::mode::ModeRequest;
use crate::engine::preflight::PreflightDepth;

/// Roll out a recommendation to the running pods of a workload as a canary
///
/// Resizes a few pods in place, waits until pod status shows the new values, checks readiness, pauses, and continues with
/// more pods. Any failure rolls back every resized pod. If the values caused the failure, the revision is denied. Running
/// the command again with the same recommendation resumes the run, from any machine.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = crate::cli::args::examples::ROLLOUT)]
pub struct RolloutArgs {
    #[command(flatten)]
    pub recommendation: RecommendationArgs,
    #[command(flatten)]
    pub git: GitArgs,
    #[command(flatten)]
    pub force: ForceArg,
    /// Take over from another process that holds the workload's lease
    #[arg(long, help_heading = "Run options")]
    pub supersede: bool,
    /// Poll the source during the run, and restart when its recommendation changes
    #[arg(long, help_heading = "Run options")]
    pub follow: bool,
    /// A reason to store with the run
    #[arg(long, help_heading = "Run options", value_name = "TEXT")]
    pub reason: Option<String>,
    /// Stop after this long; the run can be resumed
    #[arg(long, help_heading = "Run options", value_name = "DURATION", value_parser = crate::core::record::run::policy::parse_timeout)]
    pub timeout: Option<Duration>,
    /// Skip the confirmation prompt
    #[arg(short, long, help_heading = DEFAULT_HEADING)]
    pub yes: bool,
    #[command(flatten)]
    pub fleet: FleetArgs,
    /// Only print the plan: client or server
    ///
    /// With server, the resize also passes through the API server's admission control.
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "MODE", value_enum, default_value_t, num_args = 0..=1, require_equals = true, default_missing_value = "client", hide_default_value = true, hide_possible_values = true)]
    pub dry_run: DryRun,
    /// The period of usage history to check. Only `plan --history` sets it.
    #[arg(skip)]
    pub history: Option<Duration>,
}

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct ForceArg {
    /// Go on despite the harm that kapr knows of now, and without the default checks
    #[arg(long, help_heading = DEFAULT_HEADING)]
    pub force: bool,
}

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DryRun {
    #[default]
    None,
    Client,
    Server,
}

impl RolloutArgs {
    pub(crate) const fn selection(&self) -> &SelectionArgs {
        &self.recommendation.source.selection
    }

    pub(crate) fn mode_request<'a>(&self, mut specs: impl Iterator<Item = &'a RunSpec> + Clone) -> ModeRequest {
        ModeRequest {
            workloads: specs.clone().count(),
            parallel: self.fleet.parallel,
            budget: self.fleet.budget(),
            has_fleet_flag: self.fleet.is_set(),
            is_listed: self.selection().is_listed(),
            verifies: specs.any(|spec| spec.policy.verify),
        }
    }

    /// Whether the workloads that an earlier attempt has finished get no preflight.
    pub(crate) fn skips_finished(&self) -> bool {
        self.fleet.keep_going && self.dry_run == DryRun::None
    }

    /// How far a plan or a survey checks.
    pub(crate) const fn survey_depth(&self) -> PreflightDepth {
        match self.dry_run {
            DryRun::None => PreflightDepth::Run,
            DryRun::Client => PreflightDepth::Client,
            DryRun::Server => PreflightDepth::Plan,
        }
    }

    /// The fleet flags, if any was given.
    pub fn fleet(&self) -> Option<&FleetArgs> {
        self.fleet.is_set().then_some(&self.fleet)
    }
}
