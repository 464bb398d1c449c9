//! `kubectl kapr adopt`: the template of a workload gets the values that its pods have proven, and no pod is replaced.

use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::bring::Bringer;
use super::conduct::{Stage, Task, conduct_on, exit_of};
use super::confirm::confirm;
use super::formats;
use super::policy_flags::startup_mode;
use super::screen::Screen;
use super::session::{Session, print, warn};
use super::workload_arg::{full_name, parse_all};
use crate::clock::Clock as _;
use crate::core::adopt::fit::{self, Proven};
use crate::core::adopt::request::AdoptRequest;
use crate::core::consent::Agreed;
use crate::core::exit::Exit;
use crate::core::journal::{Record, Run};
use crate::core::lock::readable;
use crate::core::startup::StartupMode;
use crate::core::startup::preflight::description;
use crate::core::status::{Operator, command};
use crate::core::workload::{WorkloadRef, WorkloadView};
use crate::engine::{Door, at_work};
use crate::error::{CommandError, CommandResult};
use crate::render::adopt::Adopted;
use crate::render::mode::OutputFlag;
use crate::render::wording::changes;
use crate::store::{Store as _, Subject};

/// Put proven values into the template of a workload, without replacing its pods
///
/// For a run that was validated. The pods keep running, and later ones are born with the values. Where git, Argo CD, Flux or Helm
/// owns the manifest, the values have to come from there: the command after `--` brings them, while the workloads are held.
#[derive(Args, Clone, Debug)]
#[command(after_help = super::examples::ADOPT)]
pub struct AdoptArgs {
    /// The workloads, as TYPE/NAME or TYPE NAME
    #[arg(value_name = "TYPE/NAME", add = clap_complete::ArgValueCompleter::new(super::candidates::workloads))]
    pub workload: Vec<String>,
    /// Those of the namespace that have a validated run and these labels
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "workload")]
    pub selector: Option<String>,
    /// Hold the workloads until somebody else has delivered their manifests
    #[arg(long, conflicts_with = "command")]
    pub hold: bool,
    /// How long to hold them at most
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = crate::core::policy::parse_timeout)]
    pub hold_timeout: Duration,
    /// Check that a new pod can start with the values
    ///
    /// If it cannot, the run is rolled back. The pod must become ready within the run's --resize-timeout and stay ready for its
    /// --min-ready. Without MODE: pod.
    #[arg(long, num_args = 0..=1, default_missing_value = "pod", require_equals = true, value_name = "MODE", value_parser = startup_mode())]
    pub verify_startup: Option<StartupMode>,
    /// Keep the values even if pods have been OOM-killed or are crash-looping at them
    #[arg(long)]
    pub allow_unhealthy: bool,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
    /// What delivers the manifests, such as `argocd app sync shop`
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// A workload that is to be adopted.
struct Ready {
    workload: WorkloadView,
    proven: Proven,
}

pub async fn run(args: &AdoptArgs, session: &Session) -> CommandResult {
    formats::expect(&session.output.output, "adopt")?;
    if args.command.is_empty() && std::env::args_os().next_back().is_some_and(|last| last == "--") {
        return Err(CommandError::usage("nothing follows --: write the command that brings the manifests there"));
    }
    let is_brought = args.hold || !args.command.is_empty();
    let timeout = args.hold_timeout;
    let request = |now: Timestamp| {
        let until = now.checked_add(SignedDuration::try_from(timeout).unwrap_or(SignedDuration::MAX));
        AdoptRequest {
            until: is_brought.then(|| until.unwrap_or(Timestamp::MAX)),
            verify_startup: args.verify_startup,
            allow_unhealthy: args.allow_unhealthy,
        }
    };
    let (mut ready, mut settled) = (Vec::new(), Vec::new());
    for reference in named(args, session).await? {
        let asked = session.before().ask_to_adopt(&reference, request(session.clock.now())).await;
        if asked.is_err() {
            expect_nobody(session, &reference).await?;
        }
        let (workload, proven, warnings) = asked?;
        warn(&warnings.iter().map(|warning| format!("{reference}: {warning}")).collect::<Vec<_>>());
        warn(&fit::doubts(&workload, &session.cluster.workload_manager));
        let is_adopted = workload.new_pods_have(&proven.target) && (proven.is_persisted || proven.start.is_some());
        if is_adopted && args.verify_startup.is_none() {
            let free = if is_brought { ", and nobody holds it" } else { "" };
            print(&format!("{} unchanged: the template has the values of its pods{free}\n", full_name(&reference)))?;
            settled.push((reference, proven.target));
        } else {
            ready.push(Ready { workload, proven });
        }
    }
    // Whoever gave a command wants it run, also when there is nobody to hold.
    let goes_on = if ready.is_empty() {
        !args.command.is_empty()
    } else {
        confirm(&question(args, session, &ready, timeout), args.yes)?
    };
    if !goes_on {
        return Ok(Exit::Done);
    }
    let request = request(session.clock.now());
    let doors = ready.iter().map(|_| Door::default()).collect::<Vec<_>>();
    let bringer = Bringer::new(&args.command);
    let work = ready.into_iter().zip(&doors).map(|(one, door)| adopt(session, one, door, request, bringer.stopped()));
    let (ends, brought) = bringer.beside(join_all(work), &doors).await;
    // Said first: whoever reads of a workload that failed has to know whether the command was run.
    let brought = bringer.result(brought, session, &settled).await;
    let worst = ends.into_iter().collect::<CommandResult<Vec<_>>>()?.into_iter().max().unwrap_or(Exit::Done);
    Ok(worst.max(brought?))
}

/// Whoever is working on the workload is the reason why it cannot be adopted now.
async fn expect_nobody(session: &Session, reference: &WorkloadRef) -> CommandResult<()> {
    let workload = session.workload(reference).await?;
    let operator = at_work(session.store.read_lease(&Subject::of(&workload)).await, session.clock.now());
    let Operator::Held { identity, silent: None, .. } = operator else { return Ok(()) };
    Err(CommandError::say(Exit::HeldByAnother, format!("{reference} is held by {}", readable(&identity)))
        .hint(format!("to follow it: {}", command("status -w", reference)))
        .hint(format!("if that process is no more, this goes on within a minute: {}", command("resume", reference))))
}

async fn named(args: &AdoptArgs, session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let namespace = &session.connection.namespace;
    let Some(selector) = &args.selector else {
        if args.workload.is_empty() {
            return Err(CommandError::usage("name a workload, or several with -l SELECTOR"));
        }
        return parse_all(&args.workload, namespace);
    };
    let labelled = session.cluster.labelled(namespace, selector).await?;
    let records = super::status::listed(session, false).await?;
    let is_proven = |record: &Record| record.run.as_ref().is_some_and(Run::is_ended) && record.validated().is_some();
    let found = records.into_iter().filter(|one| one.record.as_ref().is_ok_and(is_proven));
    let found = found.map(|one| one.workload).filter(|workload| labelled.contains(workload)).collect::<Vec<_>>();
    if found.is_empty() {
        let sentence = format!("no workload in namespace {namespace:?} has the labels {selector} and a validated run");
        return Err(CommandError::refused(sentence).hint(format!("kubectl kapr status -n {namespace}")));
    }
    Ok(found)
}

fn question(args: &AdoptArgs, session: &Session, ready: &[Ready], timeout: Duration) -> String {
    let one = |Ready { workload, proven }: &Ready| {
        let template = [workload.template.clone()];
        format!("{}: {}", workload.reference, changes(&proven.target, &template, "→").join("; "))
    };
    let all = ready.iter().map(one).collect::<Vec<_>>().join(". ");
    let (namespace, context) = (&session.connection.namespace, session.connection.context.as_deref().unwrap_or("none"));
    let held = humantime::format_duration(timeout);
    let how = if args.hold {
        format!(" They are held for at most {held} until somebody has delivered their manifests.")
    } else if let Some(program) = args.command.first() {
        format!(" They are held while {program} brings their manifests, for at most {held}.")
    } else {
        String::new()
    };
    let startup = args.verify_startup.map_or(String::new(), |mode| format!(" Startup check: {}.", description(mode)));
    format!(
        "Put proven values into the templates in namespace {namespace} of context {context}, without replacing a pod. {all}.{how}{startup}"
    )
}

async fn adopt(
    session: &Session,
    one: Ready,
    door: &Door,
    request: AdoptRequest,
    stop: watch::Receiver<Option<i32>>,
) -> CommandResult {
    let (reference, number) = (one.workload.reference.clone(), one.proven.run);
    let screen = match session.mode().output {
        OutputFlag::Json => session.screen(crate::render::reporter),
        OutputFlag::Text => {
            Screen::new(Box::new(Adopted::new(full_name(&reference), session.streams())), session.clock)
        }
    };
    let is_in_template = one.workload.new_pods_have(&one.proven.target);
    let decide = move |record: &Record| {
        let proven = fit::proven(record, &reference)?;
        if proven.run != number {
            let sentence = format!("run {} of {reference} was begun since the question", proven.run);
            return Err(CommandError::refused(sentence));
        }
        Ok(request.entries(record, proven, is_in_template))
    };
    let task = Task {
        revision: one.proven.revision.clone(),
        workload: one.workload,
        read_at: None,
        known: None,
        agreed: Agreed::Yes,
        decide: Box::new(decide),
        command: None,
        timeout: None,
        metrics: None,
        beside: None,
    };
    let end = conduct_on(session, task, Stage { screen, door, traffic: None, stop: Some(stop) }).await;
    let end = end.map(|result| exit_of(result.exit_code));
    // One that has the values already does not have to be held.
    let is_done = matches!(end, Ok(Exit::Done));
    door.answer(is_done);
    if !is_done {
        door.let_go();
    }
    end
}
