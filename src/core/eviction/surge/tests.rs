//! Which pods may surge, and what becomes of a move that cannot go on. The simulator tests whole moves.

use rstest::rstest;
use serde_json::json;

use super::route::{PlacementRule, RuleKind, SurgeFacts};
use super::*;
use crate::core::eviction::budget::BudgetView;
use crate::core::eviction::outcome::PodEvictionOutcome;
use crate::core::eviction::tests::harness;

const START: Timestamp = Timestamp::UNIX_EPOCH;

fn web() -> DeploymentId {
    DeploymentId { name: "web".into(), uid: "uid".into() }
}

/// Each budget covers two pods, and needs the given number of them.
fn budgets(needed: &[i64]) -> SurgeFacts {
    let budgets = needed.iter().map(|&needed| BudgetView { needed, expected: 2, ..BudgetView::default() }).collect();
    SurgeFacts { budgets, ..SurgeFacts::default() }
}

fn claim(mode: &str) -> SurgeFacts {
    SurgeFacts { claims: vec![json!({"spec": {"accessModes": [mode]}})], ..SurgeFacts::default() }
}

fn spread_by_hostname() -> SurgeFacts {
    let rule =
        PlacementRule { kind: RuleKind::Spread, topology_key: "kubernetes.io/hostname".into(), is_shared: false };
    SurgeFacts { replicas: 2, rules: vec![rule], ..SurgeFacts::default() }
}

#[rstest]
#[case::exclusive_claim(claim("ReadWriteOnce"), "ReadWriteOnce")]
#[case::one_more_pod_is_not_enough(budgets(&[3]), "needs 3 pods of 2")]
#[case::several_budgets(budgets(&[1, 1]), "several PodDisruptionBudgets")]
#[case::spread(spread_by_hostname(), "matchLabelKeys")]
#[case::detaching_is_rejected(SurgeFacts { rejection: Some("by a policy".into()), ..SurgeFacts::default() }, "policy")]
#[case::run_in_progress(SurgeFacts { active_run: Some(4), ..SurgeFacts::default() }, "run 4")]
fn a_pod_that_cannot_surge_stays_or_is_evicted(#[case] facts: SurgeFacts, #[case] want: &str) {
    let route = |policy| facts.route(&harness::pod(&[]), web(), policy);
    let Route::Stay(reason) = route(SurgePolicy::Required) else { panic!("expected the pod to stay") };
    assert!(reason.contains(want), "{reason}");
    assert_eq!(route(SurgePolicy::Preferred), Route::Evict(reason));
}

#[rstest]
#[case::shared_claim(claim("ReadWriteMany"))]
#[case::one_more_pod_is_enough(budgets(&[2]))]
#[case::spread_while_the_node_is_emptied(SurgeFacts { is_node_emptied: true, ..spread_by_hostname() })]
fn a_pod_surges(#[case] facts: SurgeFacts) {
    assert_eq!(facts.route(&harness::pod(&[]), web(), SurgePolicy::Required), Route::Surge(web()));
}

#[rstest]
#[case::last_ready_pod(true, Route::Stay(String::new()))]
#[case::one_of_several(false, Route::Evict(String::new()))]
fn an_obstacle_after_the_prompt_causes_no_downtime(#[case] is_last_ready: bool, #[case] want: Route) {
    assert_eq!(Route::Evict(String::new()).after_prompt(is_last_ready), want);
}

#[rstest]
#[case::full_quota("exceeded quota", ExtraPods::Never, 0, true)]
#[case::quota_that_other_moves_use("exceeded quota", ExtraPods::Now, 300, false)]
#[case::short_outage("Internal error", ExtraPods::Never, 29, false)]
#[case::long_outage("Internal error", ExtraPods::Never, 30, true)]
fn a_failure_to_create_the_replacement_is_final_unless_it_may_pass(
    #[case] failure: &str,
    #[case] others: ExtraPods,
    #[case] seconds: u64,
    #[case] is_final: bool,
) {
    let now = START + Duration::from_secs(seconds);
    assert_eq!(CreationWatch::default().is_final(failure, others, START, now), is_final);
}

/// The move was given up, and the pod's ReplicaSet is gone.
#[rstest]
#[case::replaced(1, false, MoveStep::Evict)]
#[case::not_replaced(0, false, MoveStep::Wait)]
#[case::left_to_another_request(1, true, MoveStep::Wait)]
fn a_pod_that_is_not_put_back_is_evicted_or_stays_detached(
    #[case] available: usize,
    #[case] others: bool,
    #[case] want: MoveStep,
) {
    let detachment = Detachment {
        deployment: web(),
        revision: None,
        template_hash: "abc".into(),
        controller: json!({"name": "web-abc"}),
        ready: 1,
        since: START,
    };
    let pod = TargetPod { detachment: Some(Box::new(detachment)), ..harness::pod(&[]) };
    let mut eviction = PodEviction::new(pod.target.clone(), "ann");
    eviction.desired = DesiredEviction::Finished(PodEvictionOutcome::NotEvicted { message: "timed out".into() });

    let deployment = Some(OwnerView { replicas: Some(1), ..OwnerView::default() });
    let replicas = Replicas { deployment, available, ..Replicas::default() };
    let mut moving = PodMove::new(web());
    moving.start(START);
    moving.on_owners(Box::new(Owners { deployment, replica_set: None }));

    assert_eq!(moving.next(&mut eviction, Some(&pod), &replicas, Requesters { kapr: false, others }, START), want);
    assert_eq!(moving.is_under_way(), want == MoveStep::Evict);
}
