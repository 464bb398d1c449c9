//! The OOM kills that pod status adds to the usage.

use std::time::Duration;

use rstest::rstest;

use super::proposal::MIB;
use super::tests::{BURSTABLE, Fixture, SPAN, usage};
use crate::core::analysis::usage::{Period, WorkloadUsage};
use crate::core::model::pod::ContainerTermination;

#[rstest]
#[case::in_the_period(1, None, Some(1), Some(2048 * MIB))]
#[case::resized_since(1, Some("kubectl-kapr"), Some(1), None)]
#[case::before_the_period(15, None, None, None)]
fn pod_status_shows_oom_kills(
    #[case] days_ago: u64,
    #[case] resized_by: Option<&str>,
    #[case] want_kills: Option<u64>,
    #[case] want_limit: Option<u64>,
) {
    let (mut candidate, now) = (Fixture::new(&[("app", BURSTABLE)], usage()).candidate, jiff::Timestamp::UNIX_EPOCH);
    let finished_at = Some(now - Duration::from_hours(days_ago * 24));
    let termination =
        ContainerTermination { reason: "OOMKilled".into(), exit_code: 137, started_at: None, finished_at };
    candidate.pods[0].containers.get_mut("app").unwrap().previous_termination = Some(termination);
    candidate.pods[0].resized_by = resized_by.map(Into::into);
    let summary = candidate.summary("app", &WorkloadUsage::new(Period::new(now, SPAN)), &[]);
    assert_eq!((summary.oom_kills, summary.oom_limit), (want_kills, want_limit));
}
