//! Runs the workloads of a fleet in waves, with one signal handler and one live view.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use tokio::time::Instant;

use super::rollbacks::RollbackWatch;
use super::survey::{Surveyed, failed, none_exists, not_tried, nothing_to_do, unchanged, unhealthy};
use super::{Options, planned_duration, schedule_slots};
use crate::cli::environment::Scope;
use crate::cli::session::Session;
use crate::cli::ui::screen::Screen;
use crate::cli::ui::signals;
use crate::cli::ui::streams::warn;
use crate::clock::Clock as _;
use crate::core::base::exit::Exit;
use crate::core::base::level::Level;
use crate::core::model::suggestion::{Hint, Suggestion, drop_blocked, hint};
use crate::core::model::workload::spans_namespaces;
use crate::core::record::evidence::cuts::CutEvidence;
use crate::core::rollout::command_outcome::CommandOutcome;
use crate::core::rollout::event::Event as RunEvent;
use crate::core::rollout::fleet::mode::{AfterFailure, Order, View};
use crate::core::rollout::fleet::overlaps::Overlaps;
use crate::core::rollout::fleet::{
    FleetEvent, FleetItem, FleetMember, FleetScheduler, FleetTotals, MaxFailed, RequestsDelta, Reselection, StopRule,
    WorkloadOutcome,
};
use crate::core::rollout::outcome::Outcome;
use crate::engine::{DeployGate, Shutdown};
use crate::error::{CommandError, CommandResult, ErrorKind};
use crate::render::term::text::plural;
use crate::render::{Reporter, fleet};
use crate::workflows::pipeline::execute::{RunEnvironment, execute_request};
use crate::workflows::pipeline::{Preflight, Prepared, recheck};
use crate::workflows::recommendations::reusable_files;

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
    let Some(session) = workloads.first().map(|surveyed| surveyed.target.session) else {
        return Err(none_exists());
    };
    let began = session.clock.now();
    let shows_each_run = options.mode.view == View::EachRun;
    let screen = session.screen(if shows_each_run { fleet::summary_reporter } else { fleet::reporter });
    let mut fleet = Fleet::start(&workloads, options, &screen);
    if !options.is_dry_run {
        let signals = signals::current()?;
        let scheduling = Box::pin(fleet.schedule(&signals.shutdown));
        if shows_each_run {
            // Each run handles signals with its own view.
            scheduling.await;
        } else {
            let notice = FleetEvent::Notice(signals::STOPPING_NOTICE.to_owned());
            let exit_message = "stopped at once; run the same command again to resume";
            screen.during(signals.graceful(&screen, notice, exit_message, scheduling)).await;
        }
    }

    let items = fleet.items();
    let planned_duration = options.is_dry_run.then(|| planned_duration(&workloads, options));
    let requests_delta = items.iter().fold(RequestsDelta::default(), |sum, item| sum.plus(item.member.requests_delta));
    let of_runs = CommandOutcome::Reported(fleet.scheduler.exit()).partial_if(options.is_partial);
    let outcome = if options.is_dry_run { of_dry_run } else { of_runs };
    let exit = fleet.error.as_ref().map_or_else(|| outcome.exit(), CommandError::exit);
    // The file of a demo is gone when it ends.
    let again = if screen.is_embedded() { Reselection::default() } else { fleet.reselection(session).await };
    let totals = FleetTotals { exit, began, items, planned_duration, again, requests_delta };
    screen.report_now(&FleetEvent::Total(Box::new(totals)));
    screen.finish()?;
    fleet.error.map_or(Ok(outcome), Err)
}

/// The workloads, and what has become of them.
struct Fleet<'a> {
    workloads: &'a [Surveyed<'a>],
    options: Options<'a>,
    screen: &'a Screen<FleetEvent>,
    wave_by_member: Vec<usize>,
    scheduler: FleetScheduler,
    outcomes: Vec<Option<WorkloadOutcome>>,
    /// The error that has stopped a sequence.
    error: Option<CommandError>,
    /// The member whose rollback by someone else has stopped the fleet.
    rolled_back: Option<usize>,
}

impl<'a> Fleet<'a> {
    /// Reports the workloads, and ends those that the survey has decided on.
    fn start(workloads: &'a [Surveyed<'a>], options: Options<'a>, screen: &'a Screen<FleetEvent>) -> Self {
        let start_event = options.start_event(workloads);
        let mut slots = schedule_slots(&workloads.iter().collect::<Vec<_>>(), options.waves);
        if options.mode.order == Order::Given {
            for slot in &mut slots {
                slot.awaits_room = false;
            }
        }
        let after_failure = options.mode.after_failure;
        let rule = match after_failure {
            AfterFailure::EndCommand => {
                StopRule::FirstFailure { prompts_for_approval: workloads[0].target.prompts_for_approval() }
            }
            AfterFailure::Tolerate { budget: MaxFailed::UntilCommonCause, .. } => StopRule::CommonCause,
            AfterFailure::StopStarting | AfterFailure::Tolerate { .. } => StopRule::Budget,
        };
        let wave_by_member = slots.iter().map(|slot| slot.wave).collect();
        let scheduler =
            FleetScheduler::new(slots, start_event.parallel, after_failure.budget().resolve(workloads.len()))
                .growing_as(options.mode.parallel)
                .counting_idle(matches!(after_failure, AfterFailure::Tolerate { counts_idle: true, .. }))
                .stopping_by(rule);
        let outcomes = vec![None; workloads.len()];
        let mut fleet =
            Self { workloads, options, screen, wave_by_member, scheduler, outcomes, error: None, rolled_back: None };

        screen.report_now(&FleetEvent::Started(start_event));
        for (member, surveyed) in workloads.iter().enumerate() {
            let Some(outcome) = &surveyed.outcome else { continue };
            if fleet.shows_each_run() && !options.is_dry_run {
                // One that needs no change says so in its turn.
                if surveyed.error.is_none() {
                    continue;
                }
                warn(&[hint![format!("{} is left out: ", fleet.label(member)), &outcome.reason]]);
            }
            fleet.end(member, outcome.clone());
        }
        fleet
    }

    fn shows_each_run(&self) -> bool {
        self.options.mode.view == View::EachRun
    }

    fn label(&self, member: usize) -> String {
        let has_namespaces = spans_namespaces(self.workloads.iter().map(|surveyed| &surveyed.member.workload));
        self.workloads[member].member.workload.label(has_namespaces)
    }

    fn end(&mut self, member: usize, outcome: WorkloadOutcome) {
        self.scheduler.ended(member, outcome.outcome.clone());
        self.screen.report_now(&FleetEvent::Ended { member, outcome: Box::new(outcome.clone()) });
        self.outcomes[member] = Some(outcome);
    }

    /// Starts workloads as the scheduler allows, until none is running.
    async fn schedule(&mut self, shutdown: &Shutdown) {
        let rollbacks = &RollbackWatch::new(self.workloads);
        let (mut running, mut is_budget_reported, mut current_wave) = (FuturesUnordered::new(), false, None);
        let mut last_ended = None;
        let mut overlaps = Overlaps::default();
        let shows_each_run = self.shows_each_run();
        loop {
            // The next preflight of a sequence reports the signal itself.
            if let Some(reason) = shutdown.reason().filter(|_| !shows_each_run) {
                self.scheduler.stop(Outcome::Unfinished(reason).exit());
            }
            while let Some(member) = self.scheduler.start_next() {
                let wave = self.wave_by_member[member];
                if current_wave.replace(wave) != Some(wave) {
                    self.announce_wave(wave);
                }
                let reporter = MemberReporter { member, screen: self.screen.clone() };
                let surveyed = &self.workloads[member];
                let blocker = self.blocker(member);
                if blocker.is_none() {
                    overlaps.start(member);
                }
                running.push(async move {
                    let confirmed = surveyed.is_pending().then_some(&surveyed.member);
                    let result = match blocker {
                        Some(outcome) => Ok(outcome),
                        None if Box::pin(rollbacks.stops(member)).await => {
                            Ok(WorkloadOutcome::new(Outcome::NotTried, ""))
                        }
                        None if shows_each_run => {
                            Box::pin(surveyed.target.execute_with_approvals(None, confirmed)).await
                        }
                        None => execute_member(surveyed, reporter, shutdown).await,
                    };
                    (member, result)
                });
            }

            let Some((member, result)) = running.next().await else { break };
            let mut outcome = result.unwrap_or_else(|error| self.note_error(error));
            let has_run = |other: &usize| self.outcomes[*other].as_ref().is_none_or(|ended| ended.run.is_some());
            let others = overlaps.end(member).into_iter().filter(has_run);
            outcome.name_other_changes(&others.map(|other| self.label(other)).collect::<Vec<_>>());
            rollbacks.add(member, &outcome);
            if let Some(undone) = rollbacks.found().filter(|_| self.rolled_back.is_none()) {
                self.stop_after_rollback(undone);
            }
            self.end(member, outcome);
            last_ended = Some(member);
            if self.scheduler.is_budget_exceeded() && !is_budget_reported {
                is_budget_reported = true;
                self.screen.report_now(&FleetEvent::BudgetExceeded);
            }
        }
        Box::pin(self.check_finished(last_ended)).await;
    }

    fn stop_after_rollback(&mut self, member: usize) {
        let notice = format!("someone has rolled back {}, so no further workload starts", self.label(member));
        self.screen.report_now(&FleetEvent::Notice(notice));
        self.scheduler.stop(Exit::PartiallyDone);
        self.rolled_back = Some(member);
    }

    fn announce_wave(&self, wave: usize) {
        let last_wave = self.wave_by_member.iter().max().copied().unwrap_or_default();
        if last_wave > 0 {
            let size = plural(self.wave_by_member.iter().filter(|other| **other == wave).count(), "workload");
            let notice = format!("wave {} of {} begins: {size}", wave + 1, last_wave + 1);
            self.screen.report_now(&FleetEvent::Notice(notice));
        }
    }

    /// The outcome of a workload that an earlier wave rules out.
    fn blocker(&self, member: usize) -> Option<WorkloadOutcome> {
        let fleet = self.workloads.iter().zip(&self.outcomes);
        let fleet = fleet.map(|(other, ended)| (&other.member, ended.as_ref().map(|ended| &ended.outcome)));
        self.options.gate().blocker(&self.workloads[member].member, &fleet)
    }

    /// The workload's outcome. In a sequence, its error becomes that of the command.
    fn note_error(&mut self, error: CommandError) -> WorkloadOutcome {
        let outcome = failed(&error);
        if self.options.mode.after_failure == AfterFailure::EndCommand {
            let has_changed = self.outcomes.iter().flatten().any(|ended| ended.run.is_some());
            // Exit code 7 would say that nothing changed.
            self.error = Some(if has_changed && error.kind == ErrorKind::Refused {
                CommandError { kind: ErrorKind::PartiallyDone, ..error }.hint("the workloads before it were changed")
            } else {
                error
            });
        }
        outcome
    }

    /// The `last` one has just had its own final check.
    async fn check_finished(&mut self, last: Option<usize>) {
        let earlier = self.outcomes.iter().enumerate().filter(|(member, _)| Some(*member) != last);
        let earlier = earlier
            .filter_map(|(member, ended)| Some((member, (&self.workloads[member].target, &ended.as_ref()?.outcome))));
        for (member, outcome, problem) in recheck::check_finished(earlier).await {
            if self.shows_each_run() {
                warn(&[format!("since its run ended, {} has changed: {problem}", self.label(member))]);
                self.scheduler.ended(member, outcome.clone());
            }
            self.scheduler.stop(Exit::PartiallyDone);
            self.outcomes[member] = Some(WorkloadOutcome::new(outcome, format!("since its run ended: {problem}")));
        }
    }

    fn items(&self) -> Vec<FleetItem> {
        let items = self.workloads.iter().zip(&self.outcomes).map(|(surveyed, outcome)| {
            if self.options.is_dry_run {
                return surveyed.planned_item();
            }
            let outcome = outcome.as_ref().or(surveyed.outcome.as_ref()).cloned();
            let outcome = outcome.unwrap_or_else(|| WorkloadOutcome::new(Outcome::NotTried, ""));
            let has_new_values = outcome.is_success() && (surveyed.is_pending() || !self.shows_each_run());
            let requests_delta = if has_new_values { surveyed.member.requests_delta } else { RequestsDelta::default() };
            FleetItem { member: FleetMember { requests_delta, ..surveyed.member.clone() }, outcome }
        });
        items.collect()
    }

    /// Whether the workloads are all that a branch changes in one cluster.
    fn is_whole_branch(&self, session: &Session) -> bool {
        let is_one_cluster = self.workloads.iter().all(|surveyed| std::ptr::eq(surveyed.target.session, session));
        let selection = self.options.selection.filter(|selection| selection.is_git());
        is_one_cluster
            && selection.is_some_and(|selection| selection.names().is_empty() && selection.selector.is_none())
    }

    fn drop_blocked(&self, session: &Session) -> Option<Suggestion> {
        let passed = self.outcomes.iter().flatten().filter(|ended| ended.is_success()).count();
        let has_blocked = self.options.is_partial || passed < self.outcomes.len();
        let commit = drop_blocked(&session.connection.namespace, self.options.require_canary);
        (self.options.keeps_going() && self.is_whole_branch(session) && passed > 0 && has_blocked).then_some(commit)
    }

    fn drop_unmeasured(&self, session: &Session) -> Option<Suggestion> {
        let items = self.items();
        let passed = items.iter().filter(|item| item.outcome.is_success()).count();
        let without_data = items.iter().filter(|item| item.cut_evidence() == Some(CutEvidence::NoData)).count();
        let require_canary = true;
        (self.is_whole_branch(session) && (1..passed).contains(&without_data))
            .then(|| drop_blocked(&session.connection.namespace, require_canary))
    }

    async fn reselection(&self, session: &Session) -> Reselection {
        let selection = self.options.selection;
        // A sequence would be refused as a whole, or stop at the same workload again.
        let is_stuck = self.error.as_ref().is_some_and(|error| !matches!(error.kind, ErrorKind::Stopped(_)));
        let has_failure = self.outcomes.iter().flatten().any(|ended| ended.outcome.counts_as_failure());
        let lacks_budget = !matches!(self.options.mode.after_failure, AfterFailure::Tolerate { .. });
        let remedy = if lacks_budget && (has_failure || is_stuck) { " --keep-going" } else { "" };
        let command_line = Scope::current().command_line().map(|line| line + remedy);
        let reads_stdin = selection.is_some_and(|selection| selection.filename.iter().any(|file| file == "-"));

        // The files or labels may also select workloads that were left out before the survey.
        let files = match selection.filter(|_| !self.options.is_dry_run) {
            Some(selection) => reusable_files(selection, session).await,
            None => None,
        };
        let members = self.workloads.iter().map(|surveyed| &surveyed.member.workload);
        let labels = selection.and_then(|selection| selection.label_flags(&session.connection.namespace));

        // The same command would give that workload the values again.
        let without_undone =
            self.rolled_back.map(|member| format!("rerun the same command without {}", self.label(member)));

        Reselection {
            files: files.filter(|files| files.select_exactly(members)).map(|files| files.flags),
            lacks_changes: self.options.is_unread,
            labels: labels.filter(|_| !self.options.is_partial),
            command_line: without_undone.or(command_line.filter(|_| !reads_stdin)),
            added_flag: remedy,
            drop_blocked: self.drop_blocked(session),
            drop_unmeasured: self.drop_unmeasured(session),
        }
    }
}

/// How long a workload that has not started waits for an unreachable API server.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(2);
const OUTAGE_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long freed quota may take to show, in the quota's status and in cached responses.
const QUOTA_UPDATE_TIME: Duration = Duration::from_secs(20);

/// Runs one workload. Preflight is repeated first, because the survey may be hours old.
async fn execute_member(
    surveyed: &Surveyed<'_>,
    reporter: MemberReporter,
    shutdown: &Shutdown,
) -> CommandResult<WorkloadOutcome> {
    let Surveyed { target, member, .. } = surveyed;
    let patience = target.timeout().map_or(OUTAGE_TIMEOUT, |timeout| timeout.min(OUTAGE_TIMEOUT));
    let (session, deadline) = (target.session, Instant::now() + patience);
    let screen = Screen::new(Box::new(reporter), session.clock.clone());
    let warn = |warnings: &[Hint]| {
        // The fleet's plan has shown these, once for all workloads that have them.
        for warning in warnings.iter().filter(|warning| !member.notes.contains(warning)) {
            screen.report_now(&RunEvent::Notice { level: Level::Warning, message: warning.clone() });
        }
    };
    let room_deadline = Instant::now() + if surveyed.lacks_room() { QUOTA_UPDATE_TIME } else { Duration::ZERO };
    let preflight_shutdown = target.preflight_shutdown(shutdown);
    let Prepared { request, metrics, warnings, .. } = loop {
        let Ok(preflight) = preflight_shutdown.unless_requested(Box::pin(target.preflight(&warn))).await else {
            let reason = if shutdown.reason().is_some() { "" } else { "--timeout expired during its preflight" };
            return Ok(WorkloadOutcome::new(Outcome::NotTried, reason));
        };
        match preflight {
            Ok(Preflight::Ready(prepared)) => break prepared.into_planned(Some(member))?,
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
    let result = Box::pin(execute_request(session, request, &consent, environment)).await;
    // The run has ended, so it has no resizes in flight.
    session.in_flight.set(target.workload(), BTreeMap::new());
    Ok(WorkloadOutcome::of(&result?))
}
