//! Every state of the checkout and every decision, for every command.

use super::*;
use crate::core::model::suggestion::Hint;
use crate::core::preflight::branch::values::UpstreamValues;
use crate::core::preflight::next_pod::{self, Object};
use crate::core::record::evidence::recheck::UnhealthyPod;

const GATES: [Gate; 5] = [
    Gate::Rollout { require_canary: false },
    Gate::Rollout { require_canary: true },
    Gate::Merge { require_canary: false },
    Gate::Merge { require_canary: true },
    Gate::Commit,
];

/// Each with what `adopt --from git` does there. The other commands go ahead in all of them.
const CHECKOUTS: [(Checkout, Passage); 8] = [
    (Checkout::OnDeployedBranch { is_pushed: true }, Passage::AskIfValuesWait),
    (Checkout::OnDeployedBranch { is_pushed: false }, Passage::NotPushed),
    (Checkout::Ahead { is_pushed: true }, Passage::Open),
    (Checkout::Ahead { is_pushed: false }, Passage::NotPushed),
    (Checkout::BehindUpstream, Passage::NotPushed),
    (Checkout::Diverged, Passage::NotPushed),
    (Checkout::Merged { is_pushed: true }, Passage::Open),
    (Checkout::Merged { is_pushed: false }, Passage::NotPushed),
];

const VALIDATED: &[&str] = &["validated cpu=50m"];

fn cut(runs: &[&str]) -> Review {
    review(&branch("cpu=50m"), "", runs)
}

/// The container has only these values.
fn only(head: &str, runs: &[&str]) -> Review {
    review(&BranchValues { head: containers(&[("app", head)]), ..branch("") }, "", runs)
}

fn crashed(review: Review) -> Review {
    let pod = UnhealthyPod {
        pod: "web-0".into(),
        container: "app".into(),
        reason: "CrashLoopBackOff",
        needs_more_memory: false,
    };
    review.under(Conditions { unhealthy: vec![pod], ..Conditions::default() })
}

fn not_admitted(review: Review) -> Review {
    let admission = Some(next_pod::AdmissionObjection::Rejected { object: Object::Pod, reason: "too low".into() });
    review.under(Conditions { admission, ..Conditions::default() })
}

fn unheld(review: Review, obstacle: fn(Hint) -> HoldObstacle) -> Review {
    review.under(Conditions { obstacle: Some(obstacle("a reason".into())), ..Conditions::default() })
}

fn below_pin(review: Review) -> Review {
    review.under(Conditions { pin_violations: vec!["below its pin".into()], ..Conditions::default() })
}

fn at_zero() -> Review {
    let workload = WorkloadView { template: whole(""), replicas: 0, ..testing::workload("") };
    Review::of(&branch("cpu=50m"), &WorkloadFacts::without_pods(&workload, &Record::default())).unwrap()
}

fn edited_upstream(at_fork: &str, tip: &str) -> Review {
    let upstream = UpstreamValues { name: "origin/resize".into(), at_fork: whole(at_fork), tip: whole(tip) };
    review(&BranchValues { upstream: Some(upstream), ..branch("cpu=50m") }, "", &[])
}

/// 50m is deployed, and was rolled back.
fn undo(base: &str, head: &str, checkout: Checkout) -> Review {
    let branch = BranchValues { base: whole(base), deployed: whole("cpu=50m"), checkout, ..branch(head) };
    review(&branch, "cpu=50m", &["undone cpu=50m"])
}

fn with(change: fn(&mut BranchValues), head: &str, runs: &[&str]) -> Review {
    let mut branch = branch(head);
    change(&mut branch);
    review(&branch, "", runs)
}

fn in_cron_job(after: &str) -> Review {
    let change = ResourceChange { place: "app".into(), before: whole("")["app"], after: whole(after)["app"] };
    Review::not_resizable(&[change]).unwrap()
}

/// The clone has not fetched the merge of 50m, which a second commit of the branch takes out.
fn undo_without_fetch() -> Review {
    review(&BranchValues { has_own_commits: true, checkout: MERGED, ..branch("") }, "cpu=50m", &["undone cpu=50m"])
}

const MERGED: Checkout = Checkout::Merged { is_pushed: true };
const NO_LIMIT: &str = "requests.cpu=50m,requests.memory=32Mi";

/// The actions are in the order of `GATES`.
#[rstest]
#[case(cut(&[]), "NeedsCanary NewValues", "roll roll no no pass")]
#[case(cut(&["reviewed cpu=50m mem=96Mi"]), "NeedsCanary ValuesTakenOut", "roll roll no no pass")]
#[case(only(NO_LIMIT, &[]), "NeedsCanary NewValues", "roll roll no no pass")]
#[case(below_pin(cut(&[])), "NeedsCanary NewValues", "roll no no no pass")]
#[case(edited_upstream("cpu=50m", "cpu=50m mem=96Mi"), "NeedsCanary NewValues", "roll roll no no pass")]
#[case(edited_upstream("cpu=60m", "cpu=60m"), "NeedsCanary NewValues", "roll roll no no pass")]
#[case(cut(VALIDATED), "Validated ValuesStand", "roll roll hold hold pass")]
#[case(undo("cpu=50m", "", Checkout::default()), "Validated ValuesStand", "roll roll hold hold pass")]
#[case(below_pin(cut(VALIDATED)), "Validated ValuesStand", "roll no hold no pass")]
#[case(with(|one| one.pinned = Some("v1".into()), "cpu=50m", VALIDATED), "Validated ValuesStand", "roll roll pass pass pass")]
#[case(review(&branch("cpu=50m"), "cpu=50m", &[]), "AlreadyDeployed InTemplate", "roll roll hold hold pass")]
#[case(only(NO_LIMIT, VALIDATED), "CannotBeTested RemovedValue", "roll roll pass pass pass")]
#[case(only("requests.memory=32Mi,limits.memory=128Mi", &[]), "CannotBeTested RemovedValue", "pass no pass no pass")]
#[case(only("limits.cpu=100m,limits.memory=32Mi", &["validated limits.cpu=100m"]), "CannotBeTested NotInPlace", "roll no pass no pass")]
#[case(with(|one| one.other_changes = vec!["image".into()], "", &[]), "CannotBeTested OtherFields", "pass pass pass pass pass")]
#[case(in_cron_job("cpu=50m"), "CannotBeTested NotResizable", "pass no pass no pass")]
#[case(in_cron_job("cpu=500m"), "CannotBeTested NotResizable", "pass pass pass pass pass")]
#[case(Review::with_unknown_revision(None, "v2".into()), "CannotBeTested UnknownRevision", "pass no pass no pass")]
#[case(Review::removed(), "CannotBeTested RemovedWorkload", "pass pass pass pass pass")]
#[case(Review::outside_selection(), "OutsideSelection NotSelected", "pass pass pass pass pass")]
#[case(cut(&["denied cpu=50m"]), "Refused Rejected", "no no no no take-out")]
#[case(review(&branch("cpu=50m"), "cpu=300m", &[]), "Refused Stale", "no no no no pass")]
#[case(with(|one| one.deployed = whole("cpu=300m"), "cpu=50m", VALIDATED), "Refused Stale", "no no no no take-out")]
#[case(cut(&["validated mem=256Mi"]), "Refused NotOnBranch", "no no no no pass")]
#[case(review(&branch("mem=16Mi"), "", &[]), "Refused RequestAboveLimit", "no no no no pass")]
#[case(edited_upstream("cpu=50m", "cpu=60m"), "Refused ReplacedUpstream", "no no no no pass")]
#[case(undo("", "cpu=50m", MERGED), "Refused EmptyUndo", "no no no no no")]
#[case(undo("", "", MERGED), "Refused EmptyUndo", "pass no no no no")]
#[case(undo("cpu=50m", "cpu=50m", MERGED), "Refused EmptyUndo", "pass no no no pass")]
#[case(undo_without_fetch(), "Refused EmptyUndo", "pass no no no no")]
#[case(at_zero(), "CannotBeTested NoPods", "pass no pass no pass")]
#[case(crashed(cut(VALIDATED)), "Refused Unhealthy", "roll no no no pass")]
#[case(crashed(only(NO_LIMIT, VALIDATED)), "Refused Unhealthy", "roll no no no pass")]
#[case(not_admitted(cut(&[])), "Refused NotAdmitted", "roll no no no pass")]
#[case(not_admitted(only(NO_LIMIT, VALIDATED)), "Refused NotAdmitted", "roll no no no pass")]
#[case(unheld(cut(&[]), HoldObstacle::Lasting), "NeedsCanary NewValues", "roll roll no no pass")]
#[case(unheld(cut(VALIDATED), HoldObstacle::Lasting), "Validated ValuesStand", "roll roll pass pass pass")]
#[case(unheld(cut(VALIDATED), HoldObstacle::Passing), "Refused NotHeldNow", "roll roll no no pass")]
#[case(Review::unreadable("no render".into()), "Refused Unreadable", "no no no no pass")]
fn every_command_has_its_action(#[case] review: Review, #[case] decision: &str, #[case] actions: &str) {
    assert_eq!(format!("{} {}", review.decision.name(), review.decision.reason()), decision);
    for (checkout, of_merge) in CHECKOUTS {
        let review = Review { checkout, ..review.clone() };
        for (gate, want) in GATES.into_iter().zip(actions.split(' ')) {
            let action = match gate.action(&review) {
                Action::Pass => "pass",
                Action::RollOut => "roll",
                Action::Hold => "hold",
                Action::TakeOut { .. } => "take-out",
                Action::Refuse(_) => "no",
            };
            let is_exempt = checkout.is_deployed_branch() && gate == Gate::Commit;
            assert_eq!(action, if is_exempt { "pass" } else { want }, "{gate:?} {checkout:?}");
            assert_eq!(
                gate.passage(checkout),
                if matches!(gate, Gate::Merge { .. }) { of_merge } else { Passage::Open }
            );
        }
    }
}

/// A `blind` run has found no data in Prometheus.
#[rstest]
#[case::without_data("cpu=50m", &["blind cpu=50m"], true)]
#[case::repeated_beside_another_value("cpu=50m mem=256Mi", &["blind cpu=50m", "eased cpu=50m mem=256Mi"], true)]
#[case::from_the_template_again("cpu=50m", &["blind cpu=50m", "validated cpu=50m"], false)]
#[case::without_verify("cpu=50m", VALIDATED, false)]
#[case::another_amount_since("cpu=60m", &["blind cpu=50m", "validated cpu=60m"], false)]
#[case::eased_since("cpu=60m", &["blind cpu=50m", "eased cpu=60m"], true)]
#[case::an_increase("cpu=200m", &["blind cpu=200m"], false)]
fn only_a_strict_merge_refuses_a_cut_without_data(#[case] head: &str, #[case] runs: &[&str], #[case] is_refused: bool) {
    let review = review(&branch(head), "", runs);

    for gate in GATES {
        let is_strict_merge = gate == Gate::Merge { require_canary: true };
        assert_eq!(matches!(gate.action(&review), Action::Refuse(_)), is_refused && is_strict_merge, "{gate:?}");
    }
    assert_eq!(Gate::Merge { require_canary: true }.action(&Review { checkout: MERGED, ..review }), Action::Hold);
}

#[rstest]
#[case("64Mi")]
#[case("256Mi")]
fn a_missing_request_follows_its_limit(#[case] limit: &str) {
    let base = values("cpu=100m mem=128Mi");
    let head = values(&format!("cpu=100m mem={limit}"));
    let workload = WorkloadView { template: base.clone(), ..testing::workload("") };
    let pod = testing::pod(&[("app", "requests.cpu=100m,requests.memory=128Mi,limits.memory=128Mi")]);
    let branch = BranchValues { deployed: base.clone(), base, head, ..BranchValues::default() };
    let review = Review::of(&branch, &WorkloadFacts::of(&workload, &[pod], &Record::default())).unwrap();
    let both = values(&format!("requests.memory={limit} mem={limit}"));
    assert_eq!(review.decision, Decision::NeedsCanary(Unvalidated::New(both)));
}
