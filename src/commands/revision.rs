//! `kubectl kapr revision`: a recommendation's content hash, computed offline.

use clap::Args;

use crate::cli::args::recommendation::RecommendationArgs;
use crate::cli::ui::progress;
use crate::cli::ui::streams::print;
use crate::core::base::exit::Exit;
use crate::core::model::recommendation::revision::{Revision, canonical};
use crate::error::CommandResult;
use crate::render::term::mode::Mode;
use crate::source::SourceScope;

/// Print the hash that identifies a recommendation's values
///
/// The revision is a hash of the recommendation, so it is the same on every machine.
#[derive(Args, Clone, Debug, Default)]
pub struct RevisionArgs {
    #[command(flatten)]
    pub recommendation: RecommendationArgs,
    /// Print the canonical text whose SHA-256 is the revision
    #[arg(long, help_heading = crate::cli::args::global::DEFAULT_HEADING)]
    pub canonical: bool,
}

pub(crate) async fn run(args: &RevisionArgs, scope: &SourceScope, mode: Mode) -> CommandResult {
    for spec in
        progress::during(mode, "reading recommendations", None, args.recommendation.read(scope, None)).await?.items
    {
        if args.canonical {
            print(&canonical(&spec.recommendation))?;
        } else {
            let workload = &spec.recommendation.workload;
            let revision = Revision::of(&spec.recommendation);
            print(&format!("{revision}  {}  {}/{workload}\n", revision.full(), workload.namespace))?;
        }
    }
    Ok(Exit::Done)
}
