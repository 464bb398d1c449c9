//! The recommendation flags `-f`, `--set` and `--from`.

use clap::Args;

use super::policy::PolicyFlags;
use super::resources::ResourceFlags;
use super::selection::SelectionArgs;
use crate::core::preflight::recommender::Delivery;

/// The source of the recommendations.
#[derive(Args, Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct SourceArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// New values: requests.cpu=250m,limits.memory=256Mi
    ///
    /// If the workload has several containers, prefix the container name: app=requests.cpu=250m. Repeat the flag for
    /// each container.
    #[arg(long, value_name = "VALUES", add = clap_complete::ArgValueCompleter::new(crate::cli::args::candidates::set_values))]
    pub set: Vec<String>,
    #[command(flatten)]
    pub resources: ResourceFlags,
    /// Take only the requests from a file or a VPA, and keep the limits
    ///
    /// Without it, kapr scales the limits with the requests of a VPA, unless its controlledValues is `RequestsOnly`.
    #[arg(long, conflicts_with_all = ["set", "limits"])]
    pub requests_only: bool,
    /// Fail instead of skipping unusable entries of a report or list
    #[arg(long)]
    pub strict: bool,
    /// Whether the caller validates container names against the workload.
    #[arg(skip)]
    pub validates_containers: bool,
    /// Suppresses notices about skipped entries, which were already printed.
    #[arg(skip)]
    pub quiet: bool,
    /// What a recommender's values are fitted to.
    #[arg(skip)]
    pub delivery: Delivery,
}

#[derive(Args, Clone, Debug, Default)]
pub struct RecommendationArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    #[command(flatten)]
    pub policy: PolicyFlags,
}

impl SourceArgs {
    /// For a command that only takes workloads and values from files.
    pub(crate) fn of(selection: &SelectionArgs) -> Self {
        Self { selection: selection.clone(), ..Self::default() }
    }

    /// Whether no source was given.
    pub fn is_empty(&self) -> bool {
        self.selection.filename.is_empty() && self.selection.from.is_none() && !self.has_values()
    }

    /// Whether the values are on the command line.
    pub(crate) fn has_values(&self) -> bool {
        !self.set.is_empty() || self.resources.is_set()
    }
}
