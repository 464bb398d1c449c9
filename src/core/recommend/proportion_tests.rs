//! A symptom, a peak or a busy node changes a value no more than it must.

use jiff::Timestamp;
use rstest::rstest;

use super::tests::{Fixture, usage};
use crate::core::analysis::decimal::Decimal;
use crate::core::followup::{Attention, CheckedCut, CutVerdict, Finding};
use crate::core::model::symptom::Symptom;
use crate::core::standing::timeline::story::Story;
use crate::core::usage::UsageSummary;

/// The request was 1000m.
#[rstest]
#[case::doubles("adopt 170", 100, Symptom::CpuPressure, "requests.cpu=340m")]
#[case::the_next_step("adopt 170, days 7, adopt 340", 100, Symptom::CpuPressure, "requests.cpu=680m")]
#[case::covers_the_usage("adopt 170", 400, Symptom::CpuUsage, "requests.cpu=460m")]
#[case::at_most_as_before("adopt 600", 100, Symptom::CpuPressure, "requests.cpu=1")]
#[case::restarts_only_stop_a_cut("adopt 600", 100, Symptom::Restarts, "")]
fn a_request_with_a_symptom_steps_up(
    #[case] events: &str,
    #[case] used: u64,
    #[case] symptom: Symptom,
    #[case] want: &str,
) {
    let cut = Story::of(events).standing().cuts().remove(0);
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
        compared_with: cut.run,
        cut,
        verdict: CutVerdict::Regressed(finding.clone()),
        attention: Attention::Symptom,
        open_findings: vec![finding],
    });
    assert_eq!(fixture.values(), want);
}
