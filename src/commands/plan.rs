//! `kubectl kapr plan`: the verdict for each pod, the steps, what cannot be undone; nothing is changed.

use std::time::Duration;

use clap::Args;

use super::document::show;
use super::fleet::FleetArgs;
use super::formats;
use super::progress;
use super::session::{Session, print, warn};
use super::wanted_args::WantedArgs;
use crate::core::before::{Decided, Facts};
use crate::core::exit::Exit;
use crate::engine::before::Depth;
use crate::error::CommandResult;
use crate::render::plan_view;

/// Show what a rollout would do, without changing anything
///
/// A verdict for each pod, the pods of each step, and what could not be undone in place. The API server is asked with a
/// dry run of the resize, once for each distinct kind of pod.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::examples::PLAN)]
pub struct PlanArgs {
    #[command(flatten)]
    pub wanted: WantedArgs,
    /// Exit with 10 when there is something to change
    ///
    /// With 7 when a rollout would be refused, as for a revision that is denied or where no pod is eligible.
    #[arg(long, help_heading = super::flags::OWN)]
    pub exit_code: bool,
    /// Also show what the containers used in this time, beside the new values; asks the Prometheus of --prometheus-url or
    /// --prometheus-service
    #[arg(long, help_heading = super::flags::OWN, value_name = "DURATION", value_parser = crate::core::policy::parse_timeout)]
    pub history: Option<Duration>,
    #[command(flatten)]
    pub fleet: FleetArgs,
}

impl PlanArgs {
    pub const fn exit(&self, refused: bool, changes: bool) -> Exit {
        match self.exit_code {
            true if refused => Exit::RefusedBefore,
            true if changes => Exit::ChangesPending,
            _ => Exit::Done,
        }
    }
}

pub async fn run(args: &PlanArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "plan")?;
    session.expect_resize()?;
    let (mut changes, mut refused) = (false, false);
    for (index, decided) in args.wanted.read(&session.here(), Some(session)).await?.into_iter().enumerate() {
        let mut facts =
            progress::during(session.mode(), "planning", None, session.before().ask(&decided, Depth::Plan)).await?;
        progress::during(
            session.mode(),
            "querying usage history",
            None,
            session.before().add_past(&mut facts, &decided, args.history),
        )
        .await?;
        warn(&facts.warnings);
        // A pipeline must not take a refusal for nothing to do.
        refused |= !facts.objections(&decided).is_empty();
        changes |= facts.plan.to_change() + facts.plan.waiting() > 0;
        if index > 0 && session.output.output.name() == "yaml" {
            print("---\n")?;
        }
        print_plan(session, &decided, &facts)?;
    }
    Ok(args.exit(refused, changes))
}

/// The plan on stdout, in the format that was asked for.
pub fn print_plan(session: &Session, decided: &Decided, facts: &Facts) -> CommandResult {
    let view = plan_view::PlanView { context: session.connection.context.as_deref(), decided, facts };
    show(session, || plan_view::json(&view), |wide, columns| plan_view::table(&view, wide, columns))
}
