//! `kubectl kapr denied`: the deny-list of a workload.

use clap::Args;

use crate::cli::args::formats;
use crate::cli::args::workload::WorkloadArg;
use crate::cli::session::{Session, show};
use crate::clock::Clock;
use crate::error::CommandResult;
use crate::render::status::history;
use crate::render::status::withdrawn::Liftable;
use crate::workflows::deny_list::DenyList;

/// List the recommendations that failed on a workload
///
/// A recommendation whose run failed is denied on that workload until you allow it. Values that were rolled back
/// by hand or reverted are listed apart: only `--from git` refuses them. So are those that `recommend` does not
/// lower, because they were raised after a cut or by a reviewer. This command changes nothing.
#[derive(Args, Clone, Debug)]
pub struct DeniedArgs {
    #[command(flatten)]
    pub workload: WorkloadArg,
}

pub(crate) async fn run(args: &DeniedArgs, session: &Session) -> CommandResult {
    formats::validate(&session.output.output, "denied")?;
    let reference = args.workload.resolve(&session.connection.namespace)?;
    let list = DenyList::read(session, &reference).await?;
    let json = || history::denied_json(&reference, &list.record, &Liftable::of(&list.timelines, session.clock.now()));
    show(session, json, |wide, columns| list.text(session, &reference, wide, columns))
}
