//! The overview of many workloads.

use std::collections::BTreeMap;

use super::*;
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::usage::UsageSummary;
use crate::core::recommend::{Candidate, Rule};
use crate::core::testing::{self, parse_resources};

/// Ten workloads with long names. Each has a cut, a risk, a note, a warning, and a rule of its own.
fn overview() -> RecommendView {
    let rules = [
        Rule::EqualLimit,
        Rule::Guaranteed,
        Rule::Operator,
        Rule::HpaUtilization,
        Rule::Heap,
        Rule::PageCache,
        Rule::HigherUsage,
        Rule::Idle,
        Rule::PastRun,
        Rule::PodRequest,
    ];
    let workloads = rules.into_iter().enumerate().map(|(index, rule)| {
        let mut workload = WorkloadRecommendation::new(&Candidate::new(testing::workload(""), Vec::new()), None);
        workload.workload.name = format!("payments-reconciliation-worker-for-the-european-region-{index}");
        workload.is_synced_from_git = index == 0;
        workload.containers.push(ContainerRecommendation {
            name: "app".to_owned(),
            usage: UsageSummary::default(),
            current: parse_resources("requests.cpu=2"),
            recommended: parse_resources("requests.cpu=1"),
            not_resizable: None,
            unrounded: parse_resources(""),
            reasons: BTreeMap::new(),
            risks: vec!["was OOM-killed".to_owned()],
            bases: BTreeMap::new(),
            overcommit: None,
        });
        workload.notes = vec![
            NoteKind::SlowStart.note(format!("detail {index}")),
            NoteKind::Warning.note(format!("danger {index}")),
        ];
        workload.balance.reserved = Capacity { millicores: 123_456, bytes: 750 << 30 };
        workload.balance.held.insert(rule, workload.balance.reserved);
        workload
    });
    let workloads = workloads.collect::<Vec<_>>();
    RecommendView {
        is_partial: false,
        arguments: " -A".to_owned(),
        sizing_flags: String::new(),
        prometheus_flags: " --prometheus-url=https://prometheus.monitoring.example.com".to_owned(),
        flags: ConnectionFlags::default(),
        span: Duration::ZERO,
        until: Timestamp::UNIX_EPOCH,
        totals: Totals::of(&workloads, &BTreeMap::new()),
        workloads,
        nodes: None,
        pools: None,
        notes: Vec::new(),
        prices: Some(Prices { cpu: Some(Decimal::millionths(20_000_000)), memory: None, currency: None }),
        usage_histories: Vec::new(),
        all_namespaces: true,
        has_names: false,
        has_prometheus_flags: true,
    }
}

#[test]
fn only_wide_output_has_the_balance() {
    let output = text(&overview(), false, 80);
    assert!(output.contains("not freed") && !output.contains("BALANCE"), "{output}");
    assert!(text(&overview(), true, 80).contains("pod's request  "));
}

#[test]
fn notes_are_folded_and_risks_are_not() {
    let counts = |output: &str| ["detail ", "danger ", "OOM-killed"].map(|part| output.matches(part).count());
    let folded = text(&overview(), false, usize::MAX);
    assert!(folded.contains("10 workloads: on a busy node"), "{folded}");
    assert_eq!(counts(&folded), [0, 10, 10]);
    assert_eq!(counts(&text(&overview(), true, usize::MAX)), [10; 3]);
    assert_eq!(counts(&text(&RecommendView { has_names: true, ..overview() }, false, usize::MAX)), [10; 3]);
}

#[test]
fn a_flag_comes_with_the_workloads_in_which_it_frees_something() {
    let mut view = RecommendView { sizing_flags: " --history=168h".to_owned(), ..overview() };
    for workload in &mut view.workloads {
        workload.balance.held = [(Rule::Guaranteed, workload.balance.reserved)].into();
    }
    for (workload, [namespace, name]) in view.workloads.iter_mut().zip([["a", "web"], ["b", "db"], ["a", "api"]]) {
        workload.workload.namespace = namespace.into();
        workload.workload.name = name.into();
        workload.alternatives.lower_limits.millicores = -500;
    }

    let rule = &json(&view)["balance"]["rules"][0];
    let commands = [
        "kubectl kapr recommend deployment/web deployment/api -n a --lower-limits --history=168h",
        "kubectl kapr recommend deployment/db -n b --lower-limits --history=168h",
    ];
    assert_eq!(rule["nextStep"], "--lower-limits would free 1500m CPU in a/web, b/db, a/api");
    assert_eq!(rule["commands"], json!(commands));
    for output in [text(&view, false, 80), markdown(&view, None)] {
        assert!(commands.iter().all(|command| output.contains(command)), "{output}");
    }
}

#[test]
fn json_says_what_fills_the_nodes() {
    let allocatable = Capacity { millicores: 8000, bytes: 32 << 30 };
    let requested = Capacity { millicores: 2000, bytes: 24 << 30 };
    let view = RecommendView { nodes: Some(NodeFill { read: 2, total: 3, allocatable, requested }), ..overview() };
    assert_eq!(json(&view)["nodes"]["fillsFirst"], "memory");
}
