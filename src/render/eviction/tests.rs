//! Tests for the eviction views.

use jiff::{SignedDuration, Timestamp};

use super::{Plain, Summary, Tree};
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::event::{Blocked, Event, PodEvent, Started};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{ResponderState, ResponderView};
use crate::core::eviction::order::{EVICTOR, EVICTOR_PRIORITY, Responder};
use crate::core::eviction::outcome::{EvictResult, EvictStopReason, Outcome, PodEvictionOutcome, PodResult};
use crate::core::eviction::pod_state::PodState;
use crate::core::model::pod::PodUid;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::render::Reporter;
use crate::render::connection_flags::ConnectionFlags;
use crate::render::event_fixtures::SharedBuffer;
use crate::render::term::live::LiveView as _;
use crate::render::term::sink::Sink;

fn at(seconds: i64) -> Timestamp {
    "2026-12-01T10:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_secs(seconds)
}

fn responder(name: &str, priority: i32, state: ResponderState, message: &str) -> ResponderView {
    let mut view = ResponderView::new(Responder { name: name.into(), priority });
    (view.state, view.message) = (state, message.into());
    if state != ResponderState::Inactive {
        (view.started_at, view.heartbeat_at) = (Some(at(0)), Some(at(60)));
    }
    view
}

fn pod(name: &str, state: PodState, since: i64, responders: Vec<ResponderView>) -> PodEvent {
    PodEvent {
        namespace: None,
        name: name.into(),
        uid: PodUid::new(name),
        node: Some("node-a".into()),
        state,
        since: at(since),
        responders,
        blocked: None,
        message: String::new(),
    }
}

const EVENTS_BEFORE_RESULT: usize = 5;

fn three_started() -> Started {
    Started {
        node: None,
        context: Some("prod".to_owned()),
        namespace: "shop".to_owned(),
        operator: "ann@laptop".to_owned(),
        mode: Mode::Request,
        pods: ["db-0", "web-1", "web-2"].map(Into::into).to_vec(),
        max_unavailable: 2,
    }
}

/// An eviction that is interrupted while `db-0` has an active responder, a PDB blocks `web-1`, and `web-2` is queued.
fn eviction_events() -> Vec<(Timestamp, Event)> {
    let started = three_started();
    let mut moving = responder("b.example.com/move", 1000, ResponderState::Active, "copied 3 of 10 shards");
    moving.expected_at = Some(at(600));
    let evictor = |state| responder(EVICTOR, EVICTOR_PRIORITY, state, "");
    let drain = responder("a.example.com/drain", 2000, ResponderState::Completed, "no more traffic");
    let db = pod("db-0", PodState::Responding, 5, vec![drain, moving, evictor(ResponderState::Inactive)]);
    let mut web = pod("web-1", PodState::Blocked, 10, vec![evictor(ResponderState::Active)]);
    web.blocked = Some(Blocked {
        attempts: 4,
        by_unhealthy_pod_policy: false,
        since: at(10),
        next_try: at(102),
        message: "Cannot evict pod as it would violate the pod's disruption budget.".to_owned(),
        budgets: vec![BudgetView {
            name: "web".to_owned(),
            healthy: 3,
            needed: 3,
            allowed: 0,
            expected: 3,
            ..BudgetView::default()
        }],
    });
    let mode_message = "no eviction controller responds: switching to drive mode".to_owned();
    let pods = [
        ("db-0", PodEvictionOutcome::Evicted),
        ("web-1", PodEvictionOutcome::NotEvicted { message: "the eviction was withdrawn".into() }),
    ];
    let result = EvictResult {
        nodes: Vec::new(),
        next: Vec::new(),
        outcome: Outcome::PartlyEvicted,
        exit_code: 130,
        namespace: "shop".to_owned(),
        mode: Mode::Drive,
        warnings: Vec::new(),
        stopped: Some(EvictStopReason::Interrupted { signal: 2 }),
        pods: pods
            .map(|(name, outcome)| PodResult {
                is_irreplaceable: false,
                is_stranded: false,
                responder_failure: None,
                namespace: None,
                name: name.into(),
                uid: PodUid::new(name),
                node: None,
                outcome,
                responders: Vec::new(),
            })
            .to_vec(),
    };
    vec![
        (at(0), Event::Started(started)),
        (at(0), Event::Pod(Box::new(pod("web-2", PodState::Queued, 0, Vec::new())))),
        (at(5), Event::Mode { mode: Mode::Drive, message: mode_message }),
        (at(5), Event::Pod(Box::new(db))),
        (at(10), Event::Pod(Box::new(web))),
        (at(90), Event::Result(Box::new(result))),
    ]
}

#[test]
fn the_tree_shows_active_responders_and_blockers() {
    let mut tree = Tree::default();
    eviction_events().iter().take(EVENTS_BEFORE_RESULT).for_each(|(at, event)| tree.apply(*at, event));
    insta::assert_snapshot!("tree", tree.lines(140, 20, at(90), false).join("\n"));
    insta::assert_snapshot!("tree_80", tree.lines(80, 20, at(90), false).join("\n"));
    insta::assert_snapshot!("tree_small", tree.lines(60, 7, at(90), false).join("\n"));
}

#[test]
fn rows_keep_their_order_when_states_change() {
    let mut tree = Tree::default();
    eviction_events().iter().take(EVENTS_BEFORE_RESULT).for_each(|(at, event)| tree.apply(*at, event));
    let names = |tree: &Tree, height| {
        let lines = tree.lines(140, height, at(95), false);
        let name =
            |line: &String| ["db-0", "web-1", "web-2"].into_iter().find(|name| line.contains(&format!(" {name} ")));
        lines.iter().filter_map(name).collect::<Vec<_>>()
    };
    assert_eq!(names(&tree, 20), ["db-0", "web-1", "web-2"]);
    tree.apply(at(95), &Event::Pod(Box::new(pod("db-0", PodState::Evicted, 95, Vec::new()))));
    assert_eq!(names(&tree, 20), ["db-0", "web-1", "web-2"]);
    // Evicted pods are hidden first when the terminal is too short.
    assert_eq!(names(&tree, 6), ["web-1", "web-2"]);
}

#[test]
fn the_log_shows_changes_and_long_waits() {
    let buffer = SharedBuffer::default();
    let mut plain = Plain::new(Sink::new(Box::new(buffer.clone())), ConnectionFlags::default());
    for (at, event) in eviction_events() {
        plain.tick(at);
        plain.event(at, &event);
    }
    insta::assert_snapshot!("plain", buffer.text());
}

#[test]
fn the_summary_shows_each_pods_outcome() {
    let buffer = SharedBuffer::default();
    let mut summary = Summary::new(Sink::new(Box::new(buffer.clone())), false, ConnectionFlags::default());
    for (at, event) in &eviction_events() {
        summary.event(*at, event);
    }
    insta::assert_snapshot!("summary", buffer.text());
}

#[test]
fn a_pod_that_a_finalizer_keeps_is_listed() {
    let buffer = SharedBuffer::default();
    let mut summary = Summary::new(Sink::new(Box::new(buffer.clone())), false, ConnectionFlags::default());
    for (at, mut event) in eviction_events() {
        if let Event::Result(result) = &mut event {
            result.pods[0].outcome = PodEvictionOutcome::Terminated { message: "it has finalizers".to_owned() };
        }
        summary.event(at, &event);
    }
    insta::assert_snapshot!("summary_finalizer", buffer.text());
}

/// The API server rejects the eviction of a pod with two PDBs, even if both allow disruptions.
#[test]
fn multiple_budgets_are_reported_as_the_blocker() {
    let budget = |name: &str| BudgetView {
        name: name.to_owned(),
        healthy: 3,
        needed: 1,
        allowed: 2,
        expected: 3,
        ..BudgetView::default()
    };
    let blocked = Blocked {
        attempts: 1,
        by_unhealthy_pod_policy: false,
        since: at(0),
        next_try: at(5),
        message: "This pod has more than one PodDisruptionBudget".to_owned(),
        budgets: vec![budget("a"), budget("b")],
    };
    let message = "cannot evict a pod with more than one PodDisruptionBudget: a, b";
    assert_eq!(super::wording::blocker(&blocked), message);
    assert_eq!(super::wording::short_blocker(&blocked), message);
}

#[test]
fn an_unresponsive_responder_is_reported() {
    let started = Started {
        node: None,
        context: None,
        namespace: "shop".to_owned(),
        operator: "ann@laptop".to_owned(),
        mode: Mode::Drive,
        pods: vec!["db-0".into()],
        max_unavailable: 1,
    };
    let mut backup = responder("acme.io/backup", 1000, ResponderState::Active, "");
    backup.heartbeat_at = None;
    let responding = pod(
        "db-0",
        PodState::Responding,
        0,
        vec![backup, responder(EVICTOR, EVICTOR_PRIORITY, ResponderState::Inactive, "")],
    );
    let outcome = PodEvictionOutcome::NotEvicted { message: "the eviction was withdrawn".into() };
    let result = EvictResult {
        nodes: Vec::new(),
        next: Vec::new(),
        outcome: Outcome::NotEvicted,
        exit_code: 8,
        namespace: "shop".to_owned(),
        mode: Mode::Drive,
        warnings: Vec::new(),
        stopped: Some(EvictStopReason::TimedOut),
        pods: vec![PodResult {
            is_irreplaceable: false,
            is_stranded: false,
            responder_failure: None,
            namespace: None,
            name: "db-0".into(),
            uid: PodUid::new("db-0"),
            node: None,
            outcome,
            responders: Vec::new(),
        }],
    };
    let events = [Event::Started(started), Event::Pod(Box::new(responding)), Event::Result(Box::new(result))];
    let (log_output, summary_output) = (SharedBuffer::default(), SharedBuffer::default());
    let mut plain = Plain::new(Sink::new(Box::new(log_output.clone())), ConnectionFlags::default());
    let mut summary = Summary::new(Sink::new(Box::new(summary_output.clone())), false, ConnectionFlags::default());
    let mut tree = Tree::default();
    for (second, event) in [0, 0, 45].into_iter().zip(&events) {
        plain.tick(at(second));
        plain.event(at(second), event);
        summary.event(at(second), event);
        if second == 0 {
            tree.apply(at(second), event);
        }
    }
    let live = [20, 45].map(|second| tree.lines(80, 10, at(second), false).join("\n"));
    insta::assert_snapshot!("unanswered", [live.join("\n\n"), log_output.text(), summary_output.text()].join("\n\n"));
}

#[rstest::rstest]
#[case(PodEvictionOutcome::Evicted, "2 pods evicted, 1 still terminating: stopped waiting after --timeout")]
#[case(PodEvictionOutcome::NotEvicted { message: "".into() }, "1 of 2 pods evicted, 1 still terminating: the rest withdrawn after --timeout")]
fn a_terminating_pod_is_reported_as_evicted(#[case] other: PodEvictionOutcome, #[case] headline: &str) {
    let Some((_, Event::Result(mut result))) = eviction_events().pop() else { panic!("the result is the last event") };
    result.stopped = Some(EvictStopReason::TimedOut);
    result.pods[0].outcome = PodEvictionOutcome::Terminating { deadline: Some(at(1800)) };
    result.pods[1].outcome = other;
    assert_eq!(super::summary::headline(&result), headline);
    let buffer = SharedBuffer::default();
    Summary::new(Sink::new(Box::new(buffer.clone())), false, ConnectionFlags::default())
        .event(at(15), &Event::Result(result));
    assert!(buffer.text().contains("db-0  Terminating: grace period until 2026-12-01T10:30:00Z"), "{}", buffer.text());
}

#[test]
fn a_blocked_unhealthy_pod_names_the_policy() {
    let (_, Event::Pod(pod)) = eviction_events().remove(4) else { panic!("the blocked pod is the fifth event") };
    let blocked = Blocked { by_unhealthy_pod_policy: true, ..pod.blocked.unwrap() };
    assert!(super::wording::blocker(&blocked).ends_with("set its unhealthyPodEvictionPolicy to AlwaysAllow"));
    assert!(super::wording::short_blocker(&blocked).contains("unhealthyPodEvictionPolicy"));
}

#[test]
fn the_summary_keeps_failed_responders_and_warnings() {
    let Some((now, Event::Result(mut result))) = eviction_events().pop() else { panic!("the result is last") };
    result.pods.truncate(1);
    result.pods[0].responders = vec![
        responder("acme.io/backup", 2000, ResponderState::Completed, "done"),
        responder("acme.io/drain", 1000, ResponderState::Interrupted, "half way"),
    ];
    (result.outcome, result.warnings) = (Outcome::Evicted, vec!["cannot schedule db-0: no node fits".to_owned()]);
    let output = SharedBuffer::default();
    Summary::new(Sink::new(Box::new(output.clone())), false, ConnectionFlags::default())
        .event(now, &Event::Result(result));
    insta::assert_snapshot!(output.text());
}

#[test]
fn a_command_in_the_live_view_can_be_pasted() {
    let evict = Suggestion::kapr("evict").operand("pod/web-1").in_namespace("shop");
    let lines = super::tree::notice_lines(ConnectionFlags::default().line(hint!["to finish, run: ", evict]), 33, 3);

    let shown = lines.iter().map(|line| line.render(33, false)).collect::<Vec<_>>();
    assert_eq!(shown, ["⚠ to finish, run:", "  kubectl kapr evict pod/web-1 \\", "  -n shop"]);
}
