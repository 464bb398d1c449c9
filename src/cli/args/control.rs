//! The arguments of the commands that act on a recorded run.

use std::time::Duration;

use clap::Args;

use super::fleet::FleetArgs;
use super::workload::parse;

// The arguments that `resume`, `rollback` and `abort` share.
#[derive(Args, Clone, Debug, Default)]
pub struct ControlArgs {
    /// One or more workloads, as TYPE/NAME or TYPE NAME; types are deployment, statefulset, daemonset, replicaset, job and rollout
    #[arg(value_name = "TYPE/NAME", required_unless_present = "filename", add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::workloads))]
    pub workload: Vec<String>,
    /// Select workloads from the recommendations in this file, directory or URL (- for stdin); may be repeated
    #[arg(short, long, value_name = "FILE")]
    pub filename: Vec<String>,
    /// Process the directory used in -f recursively
    #[arg(short = 'R', long, requires = "filename")]
    pub recursive: bool,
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
        // `TYPE NAME` is two words, but one workload. Only the syntax matters here, so any namespace will do.
        let names_several = self.workload.len() > 1 && parse(&self.workload, "default").is_err();
        self.fleet.is_set() || !self.filename.is_empty() || names_several
    }
}
