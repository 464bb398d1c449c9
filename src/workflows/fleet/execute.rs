//! Runs the workloads of a fleet in waves, with one signal handler and one live view.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::time::Instant;

use super::survey::{Surveyed, failed, not_tried, nothing_to_do, unchanged, unhealthy};
use super::{Options, planned_duration, schedule_slots};
use crate::cli::args::recommendation::SourceArgs;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::signals;
use crate::clock::Clock as _;
use crate::core::base::exit::Exit;
use crate::core::base::level::Level;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::event::Event as RunEvent;
use crate::core::rollout::fleet::overlaps::Overlaps;
use crate::core::rollout::fleet::promotion::WaveGate;
use crate::core::rollout::fleet::{
    FleetEvent, FleetItem, FleetMember, FleetScheduler, FleetTotals, RequestsDelta, WorkloadOutcome,
};
use crate::core::rollout::outcome::Outcome;
use crate::engine::{DeployGate, Shutdown};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::text::{plural, sanitize};
use crate::render::{Reporter, fleet};
use crate::workflows::pipeline::execute::{RunEnvironment, execute_run_in};
use crate::workflows::pipeline::{Preflight, Prepared, recheck};

/// Forwards the events of one run to the fleet's view.
struct MemberReporter {
    /// The workload's index in the fleet.
    member: usize,
    screen: Screen<FleetEvent>,
}

impl Reporter for MemberReporter {
    fn event(&mut self, at: Timestamp, event: &RunEvent) {
        self.screen.event(at, &FleetEvent::Run { member: self.member, event: event.clone() });
    }

    fn finish(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs the pending workloads, unless this is a dry run, and reports the outcome of every workload.
/// The result has the exit code of the process, so a dry run must bring its outcome.
pub(super) async fn execute(
    workloads: Vec<Surveyed<'_>>,
    options: Options<'_>,
    of_dry_run: CommandOutcome,
) -> CommandResult<CommandOutcome> {
    let (start_event, is_dry_run) = (options.start_event(&workloads), options.is_dry_run);
    let Some(session) = workloads.first().map(|surveyed| surveyed.target.session) else {
        return Err(CommandError::refused("none of the workloads exists in these clusters"));
    };
    let (began, screen) = (session.clock.now(), session.screen(fleet::reporter));
    let slots = schedule_slots(&workloads.iter().collect::<Vec<_>>(), options.waves);
    let wave_by_member = slots.iter().map(|slot| slot.wave).collect::<Vec<_>>();
    let mut scheduler = FleetScheduler::new(slots, start_event.parallel, options.max_failed.resolve(workloads.len()))
        .growing_as(options.parallel)
        .counting_idle(options.counts_idle);
    screen.report_now(&FleetEvent::Started(start_event));
    let mut outcomes = workloads.iter().map(|surveyed| surveyed.outcome.clone()).collect::<Vec<_>>();
    for (member, outcome) in outcomes.iter().enumerate() {
        if let Some(outcome) = outcome {
            scheduler.ended(member, outcome.outcome.clone());
            screen.report_now(&FleetEvent::Ended { member, outcome: Box::new(outcome.clone()) });
        }
    }
    if !is_dry_run {
        let (signals, notice) = (signals::current()?, FleetEvent::Notice(signals::STOPPING_NOTICE.to_owned()));
        let fleet = Fleet { workloads: &workloads, wave_by_member: &wave_by_member, gate: options.gate() };
        let run = Box::pin(schedule(fleet, &mut scheduler, &screen, &signals.shutdown, &mut outcomes));
        let exit_message = "stopped at once; run the same command again to resume";
        screen.during(signals.graceful(&screen, notice, exit_message, run)).await;
    }
    let items = workloads.iter().zip(outcomes).map(|(surveyed, outcome)| {
        if is_dry_run {
            return surveyed.planned_item();
        }
        let outcome = outcome.unwrap_or_else(|| WorkloadOutcome::new(Outcome::NotTried, ""));
        let requests_delta =
            if outcome.is_success() { surveyed.member.requests_delta } else { RequestsDelta::default() };
        FleetItem { member: FleetMember { requests_delta, ..surveyed.member.clone() }, outcome }
    });
    let planned_duration = is_dry_run.then(|| planned_duration(&workloads, options.parallel, options.waves));
    let items = items.collect::<Vec<_>>();
    let requests_delta = items.iter().fold(RequestsDelta::default(), |sum, item| sum.plus(item.member.requests_delta));
    let of_runs = CommandOutcome::Reported(scheduler.exit()).partial_if(options.is_partial);
    let outcome = if is_dry_run { of_dry_run } else { of_runs };
    let exit = outcome.exit();
    // The file of a demo is gone when it ends.
    let files = options.source.filter(|_| !screen.is_embedded()).and_then(SourceArgs::reusable_flags);
    screen.report_now(&FleetEvent::Total(FleetTotals { exit, began, items, planned_duration, files, requests_delta }));
    screen.finish()?;
    Ok(outcome)
}

/// The workloads and their waves.
#[derive(Clone, Copy)]
struct Fleet<'a> {
    workloads: &'a [Surveyed<'a>],
    wave_by_member: &'a [usize],
    gate: WaveGate<'a>,
}

/// Starts workloads as the scheduler allows, until none is running.
async fn schedule(
    Fleet { workloads, wave_by_member, gate }: Fleet<'_>,
    scheduler: &mut FleetScheduler,
    screen: &Screen<FleetEvent>,
    shutdown: &Shutdown,
    outcomes: &mut [Option<WorkloadOutcome>],
) {
    let (mut running, mut is_budget_reported, mut current_wave) = (FuturesUnordered::new(), false, None);
    let mut last_ended = None;
    let mut overlaps = Overlaps::default();
    let last_wave = wave_by_member.iter().max().copied().unwrap_or_default();
    loop {
        if let Some(reason) = shutdown.reason() {
            scheduler.stop(Outcome::Unfinished(reason).exit());
        }
        while let Some(member) = scheduler.start_next() {
            let wave = wave_by_member[member];
            let starts_wave = current_wave.replace(wave) != Some(wave);
            if starts_wave && last_wave > 0 {
                let size = plural(wave_by_member.iter().filter(|other| **other == wave).count(), "workload");
                let notice = format!("wave {} of {} begins: {size}", wave + 1, last_wave + 1);
                screen.report_now(&FleetEvent::Notice(notice));
            }
            let reporter = MemberReporter { member, screen: screen.clone() };
            let fleet = workloads.iter().zip(&*outcomes);
            let fleet = fleet.map(|(other, ended)| (&other.member, ended.as_ref().map(|ended| &ended.outcome)));
            let blocker = gate.blocker(&workloads[member].member, &fleet);
            if blocker.is_none() {
                overlaps.start(member);
            }
            running.push(async move {
                let outcome = match blocker {
                    Some(outcome) => Ok(outcome),
                    None => run_member(&workloads[member], reporter, shutdown).await,
                };
                (member, outcome.unwrap_or_else(|error| failed(&error)))
            });
        }
        let Some((member, mut outcome)) = running.next().await else { break };
        let has_run = |other: &usize| outcomes[*other].as_ref().is_none_or(|ended| ended.run.is_some());
        let others = overlaps.end(member).into_iter().filter(has_run);
        outcome
            .name_other_changes(&others.map(|other| workloads[other].member.workload.to_string()).collect::<Vec<_>>());
        scheduler.ended(member, outcome.outcome.clone());
        screen.report_now(&FleetEvent::Ended { member, outcome: Box::new(outcome.clone()) });
        (outcomes[member], last_ended) = (Some(outcome), Some(member));
        if scheduler.is_budget_exceeded() && !is_budget_reported {
            is_budget_reported = true;
            screen.report_now(&FleetEvent::BudgetExceeded);
        }
    }
    // The last one has just had its own final check.
    let earlier = outcomes.iter().enumerate().filter(|(member, _)| Some(*member) != last_ended);
    let earlier =
        earlier.filter_map(|(member, ended)| Some((member, (&workloads[member].target, &ended.as_ref()?.outcome))));
    for (member, outcome, problem) in recheck::run(earlier).await {
        let outcome = WorkloadOutcome::new(outcome, format!("since its run ended: {problem}"));
        scheduler.stop(Exit::PartiallyDone);
        outcomes[member] = Some(outcome);
    }
}

/// How long a workload that has not started waits for an unreachable API server.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(2);
const OUTAGE_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long freed quota may take to show, in the quota's status and in cached responses.
const QUOTA_UPDATE_TIME: Duration = Duration::from_secs(20);

/// Runs one workload. Preflight is repeated first, because the survey may be hours old.
async fn run_member(
    Surveyed { target, member, lacks_room, .. }: &Surveyed<'_>,
    reporter: MemberReporter,
    shutdown: &Shutdown,
) -> CommandResult<WorkloadOutcome> {
    let patience = target.timeout().map_or(OUTAGE_TIMEOUT, |timeout| timeout.min(OUTAGE_TIMEOUT));
    let (session, deadline) = (target.session, Instant::now() + patience);
    let screen = Screen::new(Box::new(reporter), session.clock.clone());
    let warn = |warnings: &[String]| {
        for warning in warnings {
            screen.report_now(&RunEvent::Notice { level: Level::Warning, message: sanitize(warning).into_owned() });
        }
    };
    let room_deadline = Instant::now() + if *lacks_room { QUOTA_UPDATE_TIME } else { Duration::ZERO };
    let preflight_shutdown = target.preflight_shutdown(shutdown);
    let Prepared { request, metrics, warnings, .. } = loop {
        let Ok(preflight) = preflight_shutdown.unless_requested(Box::pin(target.preflight(&warn))).await else {
            let reason = if shutdown.reason().is_some() { "" } else { "--timeout expired during its preflight" };
            return Ok(WorkloadOutcome::new(Outcome::NotTried, reason));
        };
        match preflight {
            Ok(Preflight::Ready(prepared)) => break prepared.into_planned(&member.checks)?,
            Ok(Preflight::Unchanged) => return Ok(unchanged()),
            Ok(Preflight::LeftOut(reason)) => return Ok(WorkloadOutcome::new(Outcome::NothingToDo, reason)),
            Ok(Preflight::Unhealthy(problem)) => return Ok(unhealthy(&problem)),
            Ok(Preflight::NothingToDo(reason)) => return Ok(nothing_to_do(&reason)),
            Err(error) if error.is_lack_of_room() && Instant::now() < room_deadline => {
                tokio::time::sleep(OUTAGE_RETRY_INTERVAL).await;
            }
            Err(error) if error.kind == ErrorKind::Unreachable && Instant::now() < deadline => {
                tokio::time::sleep(OUTAGE_RETRY_INTERVAL).await;
            }
            Err(error) if error.is_failure() => return Ok(not_tried(&error)),
            Err(error) => return Err(error),
        }
    };
    warn(&warnings);
    // The fleet's prompt does not show lease holders, so taking over another run requires --supersede.
    let (is_confirmed, named_holder) = (true, None);
    let consent = target.consent().resolve(is_confirmed, named_holder);
    let environment = RunEnvironment {
        screen,
        deploy_gate: &DeployGate::default(),
        in_flight: Some(&session.in_flight),
        metrics: metrics.as_deref(),
        shutdown: &shutdown.child(target.timeout()),
    };
    let result = Box::pin(execute_run_in(session, request, &consent, environment)).await;
    // The run has ended, so it has no resizes in flight.
    session.in_flight.set(target.workload(), BTreeMap::new());
    Ok(WorkloadOutcome::of(&result?))
}
