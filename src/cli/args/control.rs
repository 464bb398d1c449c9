//! The arguments of the commands that act on a recorded run.

use std::time::Duration;

use clap::Args;

use super::fleet::FleetArgs;
use super::selection::SelectionArgs;
use crate::cli::args::global::DEFAULT_HEADING;
use crate::cli::args::rollout::DryRun;

// The arguments that `resume`, `rollback` and `abort` share.
#[derive(Args, Clone, Debug, Default)]
// These commands keep going anyway.
#[command(mut_arg("keep_going", |arg| arg.hide(true)))]
pub struct ControlArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// Take over from another process that holds the workload's lease
    #[arg(long)]
    pub supersede: bool,
    /// Stop after this long; the run can be resumed
    #[arg(long, value_name = "DURATION", value_parser = crate::core::record::run::policy::parse_timeout)]
    pub timeout: Option<Duration>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub fleet: FleetArgs,
}

impl ControlArgs {
    /// Whether the arguments can select more than one workload.
    pub(crate) fn is_fleet(&self) -> bool {
        self.fleet.is_set() || self.selection.is_git() || self.selection.may_select_several()
    }
}

// `--dry-run` of the commands that have no plan.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct PreviewArg {
    /// Only print what the prompt would show
    #[arg(long, help_heading = DEFAULT_HEADING, value_name = "MODE", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "client", hide_possible_values = true)]
    dry_run: Option<DryRun>,
}

impl PreviewArg {
    pub(crate) fn is_set(self) -> bool {
        self.dry_run.is_some_and(|mode| mode != DryRun::None)
    }
}
