//! `kubectl kapr rollout`: validate a recommendation on the running pods, step by step.

use std::time::Duration;

use clap::{Args, ValueEnum};
use tokio::time::Instant;

use super::conduct::{Beside, Task, conduct};
use super::confirm::agree;
use super::flags::OWN;
use super::fleet::FleetArgs;
use super::follow::{Newer, expect_followable, follow};
use super::formats;
use super::plan::print_plan;
use super::progress;
use super::session::{Session, print, tell, warn};
use super::wanted_args::WantedArgs;
use super::workload_arg::full_name;
use crate::core::admission::Admission;
use crate::core::before::{Decided, Facts, first_entries};
use crate::core::consent::{Agreed, Consent};
use crate::core::exit::Exit;
use crate::core::persist::Persist;
use crate::core::startup::preflight::description;
use crate::engine::before::Depth;
use crate::error::{CommandError, CommandResult};
use crate::metrics::Metrics;
use crate::render::plan_view;
use crate::store::{Stored, Version};

/// Validate a recommendation on the running pods of a workload, step by step
///
/// Resizes a few pods in place, waits until pod status says that it happened, checks readiness, pauses, and goes on with
/// more. Any failure puts every pod back to what it had, seen pod by pod. If the change was at fault, the recommendation is
/// denied. Running it again with the same recommendation goes on where it stopped, from any machine.
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = super::examples::ROLLOUT)]
pub struct RolloutArgs {
    #[command(flatten)]
    pub wanted: WantedArgs,
    /// Take over from an operator who is working on the workload
    #[arg(long, help_heading = OWN)]
    pub supersede: bool,
    /// Look at the source while the run is in flight, and begin again when it recommends something else
    #[arg(long, help_heading = OWN)]
    pub follow: bool,
    /// Why, for the record
    #[arg(long, help_heading = OWN, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Stop after this long; the run can be resumed
    #[arg(long, help_heading = OWN, value_name = "DURATION", value_parser = crate::core::policy::parse_timeout)]
    pub timeout: Option<Duration>,
    /// Do not ask
    #[arg(short, long, help_heading = OWN)]
    pub yes: bool,
    #[command(flatten)]
    pub fleet: FleetArgs,
    /// Only show what would be done: client or server
    ///
    /// Without the API server, or with its admission.
    #[arg(long, help_heading = OWN, value_name = "MODE", value_enum, default_value_t, hide_default_value = true, hide_possible_values = true)]
    pub dry_run: DryRun,
}

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DryRun {
    #[default]
    None,
    Client,
    Server,
}

/// Several workloads are validated one after the other; the first that does not end well ends the command.
pub async fn run(args: &RolloutArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "rollout")?;
    session.expect_resize()?;
    let mut all = args.wanted.read(&session.here(), Some(session)).await?;
    if args.follow {
        expect_followable(args, all.len())?;
        if let Some(decided) = all.pop() {
            return followed(args, session, decided).await;
        }
    }
    let mut worst = Exit::Done;
    for decided in &all {
        let exit = Box::pin(one(args, session, decided, None)).await?;
        worst = worst.max(exit);
        if !matches!(exit, Exit::Done | Exit::DoneExcept) {
            break;
        }
    }
    Ok(worst)
}

/// One run after the other, as long as the source changes while one is in flight. Who agreed to the first agreed to all.
async fn followed(args: &RolloutArgs, session: &Session, mut decided: Decided) -> CommandResult {
    let mut args = args.clone();
    loop {
        let newer = Newer::default();
        let exit = Box::pin(one(&args, session, &decided, Some(&newer))).await?;
        let newer = newer.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
        match newer {
            Some(next) if matches!(exit, Exit::Done | Exit::DoneExcept | Exit::HeldByAnother) => decided = next,
            _ => return Ok(exit),
        }
        args.yes = true;
    }
}

async fn one(args: &RolloutArgs, session: &Session, decided: &Decided, newer: Option<&Newer>) -> CommandResult {
    let reference = &decided.recommendation.workload;
    let depth = match args.dry_run {
        DryRun::None => Depth::Run,
        DryRun::Client => Depth::Client,
        DryRun::Server => Depth::Plan,
    };
    let read_at = Some(Instant::now());
    let (facts, version) =
        progress::during(session.mode(), "planning", None, session.before().ask_to_write(decided, depth)).await?;
    warn(&facts.warnings);
    if args.dry_run != DryRun::None {
        return print_plan(session, decided, &facts);
    }
    if let Some(first) = facts.objections(decided).into_iter().next() {
        return Err(first.into());
    }
    if !facts.has_work(decided) {
        print(&format!("{} unchanged: every eligible pod has these values\n", full_name(reference)))?;
        return Ok(Exit::Done);
    }
    let metrics = metrics(session, decided, &facts)?;
    let sentence = sentence(session, decided, &facts);
    if args.yes {
        warn(&facts.doubts(decided));
    }
    let consent = Consent { yes: args.yes, supersede: args.supersede };
    let agreed = agree(session, &facts.workload, &sentence, consent).await?;
    if agreed == Agreed::No {
        return Ok(Exit::Done);
    }
    let beside =
        newer.map(|newer| -> Beside<'_> { Box::new(move |run| Box::pin(follow(args, session, decided, newer, run))) });
    conduct(session, Task { read_at, metrics, beside, ..task(args, decided, (facts, version), agreed) }).await
}

/// The way to the Prometheus that judges the run, if one does.
pub(super) fn metrics(session: &Session, decided: &Decided, facts: &Facts) -> CommandResult<Option<Box<dyn Metrics>>> {
    let analysis = facts.analysis(decided);
    let metrics = session.before().metrics(&analysis, &decided.recommendation.workload.namespace);
    let metrics = metrics.map_err(|error| CommandError::refused(error.to_string()))?;
    warn(analysis.prometheus.warning().as_slice());
    Ok(metrics)
}

/// A run that was agreed to.
pub(super) fn task<'a>(
    args: &RolloutArgs,
    decided: &'a Decided,
    (facts, version): (Facts, Version),
    agreed: Agreed,
) -> Task<'a> {
    let start = facts.start(decided, args.reason.clone(), env!("CARGO_PKG_VERSION"));
    let reference = &decided.recommendation.workload;
    Task {
        workload: facts.workload,
        read_at: None,
        known: Some(Stored { record: facts.record, version }),
        agreed,
        revision: decided.revision(),
        decide: Box::new(move |record| Ok(first_entries(record, reference, &start)?)),
        command: None,
        timeout: args.timeout,
        metrics: None,
        beside: None,
    }
}

/// What is to be agreed to.
fn sentence(session: &Session, decided: &Decided, facts: &Facts) -> String {
    let question = match facts.admission(decided) {
        Admission::Continue(run) => {
            if run.started.policy != facts.policy(decided).kept() {
                tell(&format!("Warning: run {} keeps the settings it was started with\n", run.started.run));
            }
            format!("Go on with run {} of", run.started.run)
        }
        Admission::Supersede(run) => format!("Supersede run {} of", run.started.run),
        Admission::Fresh | Admission::Denied(_) => "Resize pods of".to_owned(),
    };
    let context = session.connection.context.as_deref().unwrap_or("none");
    let (workload, plan) = (&decided.recommendation.workload, &facts.plan);
    let steps = plan.steps.iter().map(|step| step.pods.to_string()).collect::<Vec<_>>().join(", ");
    let changes = plan_view::changes(decided.recommendation.containers(), plan);
    let kept = match decided.policy.persist {
        Persist::None => "",
        Persist::Adopt => " Then the template gets them, without replacing a pod.",
        Persist::AdmissionOnNextPodTemplateChange | Persist::Pods => {
            " Then an admission policy of the cluster keeps them."
        }
    };
    let startup =
        decided.policy.verify_startup.map_or(String::new(), |mode| format!(" Startup check: {}.", description(mode)));
    let least = plan.least_time(&decided.policy);
    let time = if least.is_zero() {
        String::new()
    } else {
        format!(" That takes at least {}.", humantime::format_duration(least))
    };
    let doubts = facts.doubts(decided);
    let doubts = doubts.iter().map(|doubt| format!(" Note: {doubt}{}", if doubt.ends_with('?') { "" } else { "." }));
    let doubts = doubts.collect::<String>();
    format!(
        "{question} {workload} in namespace {} of context {context}: {} on {} of {} pods (after each step: {steps}).{kept}{startup}{time}{doubts}",
        workload.namespace,
        changes.join("; "),
        plan.to_change(),
        plan.pods.len(),
    )
}
