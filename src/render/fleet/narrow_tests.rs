//! The plan, result and rollback of five workloads at 80 columns. They have a sidecar, single replicas and names of 30
//! characters, and Prometheus has neither request metrics nor PSI.

use std::time::Duration;

use jiff::Timestamp;
use rstest::rstest;

use super::*;
use crate::core::analysis::caveat::{Gap, GapReason, Remark};
use crate::core::analysis::series::metric_names::{CPU_WAITING, MEMORY_STALLED};
use crate::core::base::exit::Exit;
use crate::core::model::suggestion::command;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::evidence::scope::{CheckScope, PlannedChecks};
use crate::core::record::evidence::{CheckResult, Checks};
use crate::core::rollout::fleet::Reselection;
use crate::core::rollout::fleet::{FleetItem, FleetTotals};
use crate::render::connection_flags::ConnectionFlags;
use crate::render::event_fixtures::SharedBuffer;
use crate::render::term::sink::Sink;

const WORKLOADS: [(&str, usize, &str); 5] = [
    ("redis", 1, "cpu 200m→100m;memory 512Mi→128Mi;cpu limit 200m→100m;memory limit 512Mi→128Mi"),
    ("postgres", 1, "cpu 250m→25m;memory 1Gi→116Mi"),
    ("order-confirmation-mail-worker", 2, "cpu 100m→65m;memory 512Mi→80Mi;memory limit 512Mi→80Mi"),
    (
        "customer-recommendations-proxy",
        3,
        "api: cpu 120m→25m;log-shipper: cpu 50m→15m;log-shipper: memory limit 128Mi→64Mi",
    ),
    ("web", 4, "cpu 100m→25m;memory 256Mi→32Mi"),
];

fn gaps() -> Vec<Gap> {
    let mut requests = Gap::of_metrics("latency", GapReason::NoRequestMetrics);
    requests.subject.push("errors");
    vec![
        Gap::of_metrics("CPU contention", GapReason::NoSeries(CPU_WAITING.to_owned())),
        Gap::of_metrics("memory thrashing", GapReason::NoSeries(MEMORY_STALLED.to_owned())),
        requests,
    ]
}

fn item((name, pods, changes): (&str, usize, &str), outcome: &Outcome) -> FleetItem {
    let workload = WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: name.into() };
    let (is_judged, startup, restores) =
        (name != "postgres", changes.contains("limit"), *outcome == Outcome::Done(Goal::Undone));
    let reversed = |change: &str| {
        let (label, (old, new)) =
            change.rsplit_once(' ').map(|(label, pair)| (label, pair.split_once('→').unwrap())).unwrap();
        format!("{label} {new}→{old}")
    };
    let evaluators = vec![if is_judged { "memory-headroom" } else { "restarts" }.to_owned()];
    let member = FleetMember {
        pods,
        short_changes: changes
            .split(';')
            .map(|change| if restores { reversed(change) } else { change.to_owned() })
            .collect(),
        checks: PlannedChecks { evaluators: evaluators.clone(), startup, not_checked: gaps() },
        is_single: pods == 1,
        is_judged_by_metrics: is_judged,
        restores,
        ..FleetMember::new(workload.clone(), None)
    };
    let (passed, startup) = (CheckResult::Passed, if startup { CheckResult::Passed } else { CheckResult::NotChecked });
    let checks = Checks { resize_applied: passed, readiness: passed, metrics: passed, startup };
    let remarks = vec![Remark::UnknownContention];
    let checks = (*outcome != Outcome::Planned)
        .then(|| Box::new((checks, CheckScope { evaluators, not_checked: gaps(), remarks })));
    let next = Some(command("commit", &workload));
    FleetItem { member, outcome: WorkloadOutcome { next, checks, ..WorkloadOutcome::new(outcome.clone(), "") } }
}

#[rstest]
#[case::plan("plan", Outcome::Planned)]
#[case::result("result", Outcome::Done(Goal::Validated))]
#[case::rollback("rollback", Outcome::Done(Goal::Undone))]
fn five_workloads_fit_with_all_names_and_values(#[case] name: &str, #[case] outcome: Outcome) {
    let totals = FleetTotals {
        exit: Exit::Done,
        began: Timestamp::UNIX_EPOCH,
        items: WORKLOADS.map(|workload| item(workload, &outcome)).into(),
        planned_duration: (outcome == Outcome::Planned).then_some(Duration::from_mins(17)),
        again: Reselection { files: Some(" -f shop.yaml".to_owned()), ..Reselection::default() },
        requests_delta: RequestsDelta::default(),
    };
    let buffer = SharedBuffer::default();
    Summary::new(Sink::new(Box::new(buffer.clone())), 80, false, ConnectionFlags::default())
        .event(Timestamp::UNIX_EPOCH, &FleetEvent::Total(Box::new(totals)));
    let screen = buffer.text();
    // A command stays on one line, so that it can be copied.
    let mut prose = screen.lines().filter(|line| !line.contains("kubectl kapr"));
    assert!(prose.all(|line| text::width(line) <= 80) && !screen.contains(text::ELLIPSIS), "{screen}");
    assert!(screen.split_once("\n\n").unwrap().1.lines().count() <= 8, "{screen}");
    insta::assert_snapshot!(format!("narrow_{name}"), screen);
}
