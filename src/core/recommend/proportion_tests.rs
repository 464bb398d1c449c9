//! A symptom, a peak or a busy node changes a value no more than it must.

use jiff::Timestamp;
use rstest::rstest;

use super::Rule;
use super::candidate::Controller;
use super::proposal::MIB;
use super::tests::{Fixture, usage};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::usage::UsageSummary;
use crate::core::model::resources::ResourceKey;
use crate::core::model::symptom::Symptom;
use crate::core::model::workload::WorkloadKind;
use crate::core::model::workload::add_on::AddOn;
use crate::core::record::standing::timeline::story::Story;
use crate::core::status::followup::{Attention, CheckedCut, CutVerdict, Finding};

/// The request was 1000m.
#[rstest]
#[case::doubles("adopt 170", 100, Symptom::CpuPressure, "requests.cpu=340m")]
#[case::the_next_step("adopt 170, days 7, adopt 340", 100, Symptom::CpuPressure, "requests.cpu=680m")]
#[case::covers_the_usage("adopt 170", 400, Symptom::UsageAtRequest, "requests.cpu=460m")]
#[case::at_most_as_before("adopt 600", 100, Symptom::CpuPressure, "requests.cpu=1")]
#[case::restarts_only_stop_a_cut("adopt 600", 100, Symptom::Restarts, "")]
fn a_request_with_a_symptom_steps_up(
    #[case] events: &str,
    #[case] used: u64,
    #[case] symptom: Symptom,
    #[case] want: &str,
) {
    let cut = Story::of(events).standing().cuts(Timestamp::UNIX_EPOCH).remove(0);
    let current = format!("requests.cpu={}m", cut.new);
    let mut fixture = Fixture::new(&[("app", &current)], UsageSummary { cpu_p95: Some(used), ..usage() });

    let finding = Finding {
        symptom,
        at: Timestamp::UNIX_EPOCH,
        before: None,
        after: Decimal::from_integer(1),
        times: Vec::new(),
    };
    fixture.regressed.push(CheckedCut {
        compared_with: cut.by,
        cut,
        verdict: CutVerdict::Regressed(finding.clone()),
        attention: Attention::Symptom,
        open_findings: vec![finding],
    });
    assert_eq!(fixture.values(), want);
}

#[rstest]
#[case::stops_a_cut("requests.memory=7Gi", "requests.memory=3Gi")]
#[case::raises_nothing("requests.memory=1Gi", "")]
fn a_memory_request_covers_half_of_a_lasting_peak(#[case] current: &str, #[case] want: &str) {
    let peak = Some(6000 * MIB);
    let usage = UsageSummary { memory_peak: peak, memory_lasting_peak: peak, ..usage() };
    assert_eq!(Fixture::new(&[("app", current)], usage).values(), want);
}

/// One pod uses 1000m, and the others 100m.
#[rstest]
#[case::no_raise("requests.cpu=200m", None)]
#[case::stops_a_cut("requests.cpu=2", Some(1150))]
#[case::the_others_need_more("requests.cpu=50m", Some(120))]
#[case::a_missing_request("", Some(120))]
#[case::guaranteed("requests.cpu=1,limits.cpu=1,requests.memory=1Gi,limits.memory=1Gi", None)]
fn a_busier_pod_raises_no_daemon_set(#[case] current: &str, #[case] want: Option<u64>) {
    let usage = UsageSummary { cpu_p95: Some(1000), cpu_recent: Some(1000), cpu_typical: Some(100), ..usage() };
    let mut fixture = Fixture::new(&[("app", current)], usage);
    let Controller::Workload(workload) = &mut fixture.candidate.controller else { unreachable!() };
    workload.reference.kind = WorkloadKind::DaemonSet;
    assert_eq!(fixture.draft().containers[0].changes().get(ResourceKey::RequestsCpu), want);
}

#[test]
fn an_add_on_counts_as_held() {
    let mut fixture = Fixture::new(&[("app", "requests.cpu=1")], usage());
    let Controller::Workload(workload) = &mut fixture.candidate.controller else { unreachable!() };
    workload.add_on = Some(AddOn::Reconciled);

    let draft = fixture.verified();
    assert!(draft.containers[0].changes().is_empty());
    assert_eq!(draft.balance.held[&Rule::AddOn].millicores, 2 * 880);
}
