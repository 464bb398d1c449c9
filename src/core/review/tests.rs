//! A workload with one pod, whose container `app` starts with a CPU request of 100m and a memory limit of 128Mi.

mod gate;

use jiff::Timestamp;
use rstest::rstest;

use super::*;
use crate::core::analysis::caveat::{Gap, GapReason, OptionalCheck};
use crate::core::model::pod::PodUid;
use crate::core::model::pod::PodView;
use crate::core::model::recommendation::revision::Revision;
use crate::core::record::journal::Record;
use crate::core::record::journal::{Append, CompactedHistory, Entry, GIT_ORIGIN, RunStarted, SCHEMA, SelectedPod};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::testing::{self, containers, run_started};

/// `cpu=50m mem=96Mi`.
fn values(text: &str) -> ContainerResources {
    if text.is_empty() {
        return ContainerResources::new();
    }
    let text = format!(" {text}").replace(" cpu=", " requests.cpu=").replace("mem=", "limits.memory=");
    let text = text.trim().replace(' ', ",");
    containers(&[("app", &text)])
}

fn whole(text: &str) -> ContainerResources {
    values("cpu=100m requests.memory=32Mi mem=128Mi").settings().chain(values(text).settings()).collect()
}

fn revision(run: u32) -> Revision {
    Revision::try_from(run.to_string().repeat(64)).unwrap()
}

/// Each run is `ENDING TARGET`, and starts from the original values. `allowed` lifts the run before it, and `eased`
/// starts from its target.
pub(crate) fn record(runs: &[&str]) -> Record {
    let mut entries = Vec::new();
    let mut last_target = "";
    for (run, number) in runs.iter().zip(1..) {
        let Some((ending, target)) = run.split_once(' ') else {
            entries.push(Entry::Allowed { revision: revision(number - 1), amounts: None });
            continue;
        };
        let policy = Policy { steps: "100%".parse().unwrap(), ..Policy::default() };
        let origin = if ending == "reviewed" { format!("{GIT_ORIGIN}0a1b") } else { "--set".to_owned() };
        let started = RunStarted {
            run: number,
            target: values(target),
            template: whole(""),
            revision: revision(number),
            policy,
            origin,
            not_checked: Vec::from_iter(
                (ending == "blind").then(|| Gap::whole(OptionalCheck::Metrics, GapReason::NoSeriesAtAll)),
            ),
            ..run_started()
        };
        let pod = SelectedPod {
            uid: PodUid::new("u"),
            name: "web-0".into(),
            baseline: 0,
            restarts: [].into(),
            is_late: false,
            was_unwell: false,
            crash_looping: [].into(),
            effect: ResizeEffect::MayHarm,
        };
        entries.push(Entry::RunStarted(Box::new(started)));
        let before = whole(if ending == "eased" { last_target } else { "" });
        last_target = target;
        entries.push(Entry::PodsSelected { step: 0, wanted: 1, baselines: vec![before], pods: vec![pod] });
        let denial = Cause::Diverged { pod: "web-0".into(), message: String::new() };
        let outcome = match ending {
            "validated" | "reviewed" | "blind" | "eased" => RunOutcome::ValidatedWithoutPersistence,
            "persisted" => RunOutcome::Persisted,
            "denied" => RunOutcome::RolledBack { cause: denial.clone() },
            "inconclusive" => RunOutcome::RolledBack { cause: Cause::StartupInconclusive { message: String::new() } },
            _ => RunOutcome::RolledBack { cause: Cause::Requested { by: "ana".into() } },
        };
        entries.push(Entry::Ended { ending: outcome, not_restored: Vec::new(), preempted: Vec::new() });
        if ending == "denied" {
            entries.push(Entry::Denied { revision: revision(number), cause: denial });
        }
    }
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ana@laptop".into(), entries };
    Record::replay(CompactedHistory::default(), [append]).unwrap()
}

fn branch(head: &str) -> BranchValues {
    BranchValues { base: whole(""), head: whole(head), deployed: whole(""), ..BranchValues::default() }
}

fn review(branch: &BranchValues, template: &str, runs: &[&str]) -> Review {
    let workload =
        WorkloadView { template: whole(template), pod_owners: ["owner".to_owned()].into(), ..testing::workload("") };
    let pod = testing::pod(&[("app", "requests.cpu=100m,requests.memory=32Mi,limits.memory=128Mi")]);
    Review::of(
        branch,
        &WorkloadFacts::of(&workload, &[PodView { owner_uid: Some("owner".into()), ..pod }], &record(runs)),
    )
    .unwrap()
}

impl Review {
    fn objection(&self) -> Option<Objection> {
        if let Decision::Refused(objection) = &self.decision { Some(objection.clone()) } else { None }
    }
}

#[rstest]
#[case::open("cpu=50m", &[], "cpu=50m", "cpu=50m")]
#[case::validated("cpu=50m", &["validated cpu=50m"], "cpu=50m", "")]
#[case::edited_after_the_canary("cpu=60m", &["reviewed cpu=50m"], "cpu=60m", "cpu=60m")]
#[case::inconclusive("cpu=50m", &["inconclusive cpu=50m"], "cpu=50m", "cpu=50m")]
#[case::denial_lifted("cpu=50m", &["denied cpu=50m", "allowed"], "cpu=50m", "cpu=50m")]
#[case::rollback_lifted("cpu=50m", &["undone cpu=50m", "allowed"], "cpu=50m", "cpu=50m")]
#[case::validated_after_a_rollback("cpu=50m", &["undone cpu=50m", "validated cpu=50m"], "cpu=50m", "")]
#[case::raise_without_the_denied_cut("mem=256Mi", &["denied cpu=50m mem=256Mi"], "mem=256Mi", "mem=256Mi")]
#[case::vetoed_cut("cpu=50m", &["validated cpu=50m mem=96Mi"], "cpu=50m mem=128Mi", "mem=128Mi")]
#[case::vetoed_raise("cpu=50m", &["reviewed cpu=50m mem=256Mi"], "cpu=50m mem=128Mi", "mem=128Mi")]
fn what_gets_a_canary(#[case] head: &str, #[case] runs: &[&str], #[case] target: &str, #[case] unvalidated: &str) {
    let review = review(&branch(head), "", runs);
    assert_eq!(review.objection(), None);
    assert_eq!(review.target, values(target));
    assert_eq!(review.unvalidated, Unvalidated::of(values(unvalidated), &whole("")));
}

#[rstest]
#[case::denied("cpu=50m", &["denied cpu=50m"], "cpu=50m", "run 1 denied them")]
#[case::denied_raise("mem=256Mi", &["denied mem=256Mi"], "mem=256Mi", "run 1 denied them")]
#[case::one_cut_of_a_denial("cpu=50m mem=120Mi", &["denied cpu=50m mem=96Mi"], "cpu=50m", "run 1 denied them")]
#[case::rolled_back("cpu=50m", &["undone cpu=50m"], "cpu=50m", "ana rolled back run 1")]
#[case::reverted("cpu=50m", &["persisted cpu=50m"], "cpu=50m", "was reverted")]
#[case::reverted_before_another_run("cpu=50m", &["persisted cpu=50m", "denied mem=96Mi"], "cpu=50m", "was reverted")]
#[case::raise_from_elsewhere("cpu=50m", &["validated mem=256Mi"], "", "lacks validated values of run 1")]
fn what_the_record_refuses(#[case] head: &str, #[case] runs: &[&str], #[case] rejected: &str, #[case] reason: &str) {
    let review = review(&branch(head), "", runs);
    let objection = review.objection().unwrap().message().to_data();
    assert!(objection.contains(reason), "{objection}");
    let found: ContainerResources = review.rejections.iter().flat_map(|one| one.values.settings()).collect();
    assert_eq!(found, values(rejected));
}

#[rstest]
#[case::patched(
    branch("cpu=50m"),
    "cpu=300m",
    "from 100m to 50m, but the deployed branch has 100m as last fetched, and the template 300m"
)]
#[case::hotfix(
    BranchValues { deployed: whole("cpu=300m"), ..branch("cpu=50m") },
    "",
    "from 100m to 50m, but the deployed branch has 300m as last fetched, and the template 100m"
)]
#[case::hidden_by_a_patch(
    BranchValues { deployed: whole("mem=2Gi"), merged: Some(whole("")), ..branch("") },
    "mem=2Gi",
    "a merge would set limits.memory of app to 128Mi, but the deployed branch has 2Gi"
)]
#[case::rebased(BranchValues { replaced: values("cpu=70m"), ..branch("cpu=50m") }, "", "from 70m to 50m")]
fn a_stale_branch_is_refused_although_it_is_validated(
    #[case] branch: BranchValues,
    #[case] template: &str,
    #[case] reason: &str,
) {
    let objection = review(&branch, template, &["validated cpu=50m"]).objection().unwrap().message().to_data();
    assert!(objection.contains(reason), "{objection}");
}

#[test]
fn other_changes_of_the_workload_do_not_make_a_branch_stale() {
    let hotfix =
        BranchValues { deployed: whole("mem=2Gi"), merged: Some(whole("cpu=50m mem=2Gi")), ..branch("cpu=50m") };
    assert_eq!(review(&hotfix, "mem=2Gi", &[]).objection(), None);
    assert_eq!(review(&branch("cpu=50m"), "cpu=70m", &["persisted cpu=70m"]).objection(), None);
}

#[test]
fn a_workload_that_the_merge_leaves_alone_has_no_decision() {
    assert_eq!(
        Review::of(&branch(""), &WorkloadFacts::without_pods(&testing::workload(""), &record(&["validated cpu=50m"]))),
        None
    );
}

#[test]
fn values_that_were_merged_first_are_named() {
    let merged = BranchValues { deployed: whole("cpu=50m"), ..branch("cpu=50m") };
    assert_eq!(review(&merged, "cpu=50m", &[]).merged_early, values("cpu=50m"));
    assert_eq!(review(&merged, "cpu=50m", &["persisted cpu=50m"]).merged_early, values(""));
}

#[test]
fn what_a_resize_cannot_do_is_named_and_not_tested() {
    let head = containers(&[("app", "requests.cpu=50m,requests.memory=32Mi"), ("setup", "requests.cpu=1")]);
    let review = review(&BranchValues { head, ..branch("") }, "", &[]);
    assert_eq!(review.target, values("cpu=50m"));
    let want = [
        "app: a resize cannot remove limits.memory",
        "setup: requests.cpu 1: a new container or an init container is not resized",
    ];
    assert_eq!(review.untested.iter().map(ToString::to_string).collect::<Vec<_>>(), want);
}

#[test]
fn a_request_above_its_limit_is_refused() {
    let head = containers(&[("app", "requests.cpu=100m,requests.memory=1Gi,limits.memory=128Mi")]);
    let objection = review(&BranchValues { head, ..branch("") }, "", &[]).objection().unwrap();
    assert!(objection.message().to_data().contains("requests.memory of app above limits.memory"), "{objection:?}");
}
