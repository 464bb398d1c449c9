//! Fleet output: the board, the log, the JSON lines and the summary.

use jiff::{SignedDuration, Timestamp};

use super::board::Board;
use super::json::Json;
use super::plain::Plain;
use super::summary::Summary;
use crate::core::base::exit::Exit;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::rollout::event::Event as RunEvent;
use crate::core::rollout::fleet::{
    FleetEvent, FleetItem, FleetMember, FleetStarted, FleetTotals, MaxFailed, RequestsDelta, WorkloadOutcome,
};
use crate::core::rollout::outcome::{Goal, Outcome};
use crate::core::rollout::wait_reason::{WaitReason, WaitingOn};
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::event_fixtures::{EventScript, SharedBuffer};
use crate::render::format::json::FailureSource;
use crate::render::term::live::LiveView as _;
use crate::render::term::sink::Sink;

fn member(index: usize) -> FleetMember {
    let workload =
        WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: format!("web-{index}") };
    let changes = vec!["app: requests.cpu 100m → 50m".to_owned()];
    let requests_delta = RequestsDelta { millicores: -200, bytes: 0 };
    FleetMember {
        pods: 4,
        changes,
        short_changes: vec!["cpu 100m→50m".to_owned()],
        requests_delta,
        ..FleetMember::new(workload, Some("prod".to_owned()))
    }
}

fn done() -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::Done(Goal::Validated), "")
}

fn failed() -> WorkloadOutcome {
    WorkloadOutcome::new(Outcome::Failed, "pod web-1-x: at target but not ready after 5m")
}

/// `count` workloads: three finished (one of them failed), two running, the rest pending. Each event is paired
/// with its time in seconds.
fn fleet_events(count: usize) -> Vec<(i64, FleetEvent)> {
    let fleet = FleetStarted {
        members: (0..count).map(member).collect(),
        parallel: 2,
        grows: false,
        max_failed: MaxFailed::Percent(5),
    };
    let step = |member, step| {
        let event =
            RunEvent::StepStarted { step, share: "50%".parse().unwrap(), wanted: 2, eligible: 4, pods: Vec::new() };
        FleetEvent::Run { member, event }
    };
    let started = |member| FleetEvent::Run { member, event: EventScript::begin(4, "50%,100%").events.remove(0).1 };
    let mut events = vec![(0, FleetEvent::Started(fleet))];
    events.extend((0..5).map(|member| (1, started(member))));
    events.extend((0..5).map(|member| (2, step(member, 1))));
    events.extend(
        [(31, 0, done()), (41, 1, failed()), (61, 2, done())]
            .map(|(at, member, outcome)| (at, FleetEvent::Ended { member, outcome: Box::new(outcome) })),
    );
    events
}

fn replay(reporter: &mut dyn Reporter<FleetEvent>, events: &[(i64, FleetEvent)]) {
    for (at, event) in events {
        reporter.event(Timestamp::from_second(*at).unwrap(), event);
    }
    reporter.finish().unwrap();
}

fn totals_event(count: usize) -> (i64, FleetEvent) {
    let outcome = |index: usize| match index {
        1 => failed(),
        0 | 2 => done(),
        _ => WorkloadOutcome::new(Outcome::NotTried, ""),
    };
    let items = (0..count).map(|index| FleetItem { member: member(index), outcome: outcome(index) }).collect();
    let requests_delta = RequestsDelta { millicores: -400, bytes: 0 };
    (
        62,
        FleetEvent::Total(Box::new(FleetTotals {
            exit: Exit::RolledBack,
            began: Timestamp::UNIX_EPOCH,
            items,
            planned_duration: None,
            again: crate::core::rollout::fleet::Reselection::default(),
            requests_delta,
        })),
    )
}

#[test]
fn the_board_shows_running_and_failed_workloads() {
    let mut board = Board::default();
    for (at, event) in fleet_events(6) {
        board.apply(Timestamp::from_second(at).unwrap(), &event);
    }
    let now = Timestamp::UNIX_EPOCH + SignedDuration::from_secs(70);
    insta::assert_snapshot!(board.lines(79, 23, now, false).join("\n"));
}

#[test]
fn the_warnings_of_runs_outlast_the_board() {
    let mut board = Board::default();
    let warning =
        RunEvent::Notice { level: crate::core::base::level::Level::Warning, message: "its heap has grown".into() };
    let warnings = [3, 4].map(|member| FleetEvent::Run { member, event: warning.clone() });

    for event in fleet_events(6).into_iter().map(|(_, event)| event).chain(warnings) {
        board.apply(Timestamp::UNIX_EPOCH, &event);
    }

    let warnings = board.lasting_warnings().iter().map(|warning| warning.wrap(80)).collect::<String>();
    assert_eq!(warnings, "Warning: deployment/web-3, deployment/web-4: its heap has grown\n");
}

#[test]
fn the_board_shows_a_wait_only_until_it_ends() {
    let now = Timestamp::from_second(70).unwrap();
    let mut board = Board::default();
    for (_, event) in fleet_events(6) {
        board.apply(now, &event);
    }
    let mut line_after = |event: RunEvent| {
        board.apply(now, &FleetEvent::Run { member: 3, event });
        board.lines(120, 23, now, false).into_iter().find(|line| line.contains("web-3")).unwrap()
    };
    let outage = WaitingOn { reason: WaitReason::ApiServer { message: String::new() }, since: now, until: None };
    let wait = RunEvent::Waiting { on: Some(outage) };
    assert!(line_after(wait.clone()).contains("waiting for the API server"));
    assert!(line_after(RunEvent::Waiting { on: None }).ends_with("2/4 pods"));

    line_after(RunEvent::StepAtTarget { step: 1, pods: 2 });
    assert!(line_after(wait).contains("waiting for the API server"));
    assert!(line_after(RunEvent::Waiting { on: None }).ends_with("2/4 pods  pausing"));
}

#[test]
fn five_hundred_workloads_fit_a_screen() {
    let mut board = Board::default();
    for (at, event) in fleet_events(500) {
        board.apply(Timestamp::from_second(at).unwrap(), &event);
    }
    let outcome = failed();
    for member in 10..60 {
        board.apply(
            Timestamp::from_second(70).unwrap(),
            &FleetEvent::Ended { member, outcome: Box::new(outcome.clone()) },
        );
    }
    let lines = board.lines(79, 23, Timestamp::from_second(71).unwrap(), false);
    assert_eq!(lines.len(), 23);
    assert!(lines.iter().all(|line| crate::render::term::text::width(line) <= 79), "{lines:#?}");
}

#[test]
fn a_log_has_a_line_for_each_change_of_a_workload() {
    let buffer = SharedBuffer::default();
    replay(&mut Plain::new(Sink::new(Box::new(buffer.clone())), ConnectionFlags::default()), &fleet_events(6));
    insta::assert_snapshot!(buffer.text());
}

#[test]
fn the_summary_lists_failures_last() {
    let buffer = SharedBuffer::default();
    let (width, colored) = (100, false);
    let mut summary = Summary::new(Sink::new(Box::new(buffer.clone())), width, colored, ConnectionFlags::default());
    replay(&mut summary, &[totals_event(5)]);
    insta::assert_snapshot!(buffer.text());
}

#[test]
fn json_lines_between_start_and_result_name_their_workload() {
    let buffer = SharedBuffer::default();
    let mut events = fleet_events(6);
    events.push(totals_event(6));
    replay(&mut Json::new(Sink::new(Box::new(buffer.clone())), FailureSource::default()), &events);
    let lines =
        buffer.text().lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()).collect::<Vec<_>>();
    let (first, rest) = lines.split_first().unwrap();
    let (last, rest) = rest.split_last().unwrap();
    assert_eq!((&first["kind"], &last["kind"], &last["exitCode"]), (&"Fleet".into(), &"FleetResult".into(), &3.into()));
    assert!(rest.iter().all(|line| line["workload"]["name"].is_string() && line["at"].is_string()), "{rest:?}");
}

#[test]
fn an_outage_is_logged_once_per_context() {
    let on = Some(WaitingOn {
        reason: WaitReason::ApiServer { message: String::new() },
        since: Timestamp::UNIX_EPOCH,
        until: None,
    });
    let mut events = fleet_events(6);
    events.extend([3, 4].map(|member| (70, FleetEvent::Run { member, event: RunEvent::Waiting { on: on.clone() } })));
    let buffer = SharedBuffer::default();
    replay(&mut Plain::new(Sink::new(Box::new(buffer.clone())), ConnectionFlags::default()), &events);
    assert_eq!(buffer.text().matches("waiting for the API server").count(), 1);
}
