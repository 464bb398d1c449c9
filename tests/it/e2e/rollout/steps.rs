//! Basic rollouts: a recommendation is applied in steps, always to the same pods, and a dry run changes nothing.

use std::collections::BTreeSet;

use kapr::core::model::pod::PodUid;
use kapr::core::model::recommendation::stable_hash::stable_order;
use kapr::core::record::run::outcome::RunOutcome;
use rstest::rstest;

use crate::e2e::TestNamespace;
use crate::e2e::Version::{self, V1_38};
use crate::e2e::workloads::{CPU, deployment};

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn eleven_pods_are_resized_in_steps_of_2_3_and_11(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "steps");
    let pods = ns.start(&deployment("web", 11), 11);

    let mut running = ns.spawn_rollout("web", "app=requests.cpu=25m", &["--steps=10%,25%,100%", "--pause=6s"]);
    for (step, expected) in [2, 3, 11].into_iter().enumerate() {
        running.wait_at_target(step);
        assert_eq!(ns.count_at("web", "requests.cpu", "25m"), expected, "in the pause after step {step}");
    }
    let output = running.wait().expect(0);

    // Each step adds the next pods in StableHash order.
    let workload_uid = ns.get(&["deployment", "web"])["metadata"]["uid"].as_str().unwrap().to_owned();
    let uids = pods.iter().map(|pod| PodUid::new(&pod.uid)).collect::<Vec<_>>();
    let order = stable_order(&workload_uid, &uids);
    let names = |uids: &[PodUid]| {
        let name = |uid: &PodUid| pods.iter().find(|pod| pod.uid == *uid.0).unwrap().name.clone();
        uids.iter().map(name).collect::<BTreeSet<_>>()
    };
    let selected = output.selected_pods().into_iter().map(BTreeSet::from_iter).collect::<Vec<_>>();
    assert_eq!(selected, [names(&order[..2]), names(&order[2..3]), names(&order[3..])]);

    let result = output.result();
    assert_eq!(result["outcome"], "ValidatedWithoutPersistence");
    assert_eq!(result["bornWith"]["app"]["requests"]["cpu"], CPU);
    let run = ns.last_run("web");
    assert_eq!(run.steps.iter().map(|step| step.pods).collect::<Vec<_>>(), [2, 3, 11]);
    let pods_now = ns.pods("web");
    assert!(pods_now.iter().all(|pod| pod.restarts("app") == 0), "resized without a restart");
    assert_eq!(ns.holder("web"), None);
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn pod_selection_is_stable_and_a_repeat_changes_nothing(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "selection");
    ns.start(&deployment("web", 5), 5);
    let first = ns.rollout("web", "app=requests.cpu=25m", &["--steps=25%"]).expect(0);
    assert_eq!(ns.count_at("web", "requests.cpu", "25m"), 2);

    // Roll back the validated run.
    let rollback = ns.kapr(&["rollback", "deployment/web", "--yes", "-o", "json"]).expect(0);
    assert_eq!(rollback.result()["outcome"], "RolledBack");
    ns.assert_all_at("web", "requests.cpu", CPU);

    let args = ["rollout", "deploy", "web", "--set=app=requests.cpu=25m", "--steps=25%,100%", "--yes", "-o=json"];
    let second = ns.spawn(&[&args[..], &["--pause=1s", "--min-ready=1s"]].concat());
    let second = second.wait().expect(0);
    assert_eq!(second.selected_pods()[0], first.selected_pods()[0]);
    ns.assert_all_at("web", "requests.cpu", "25m");

    let record = ns.record("deployment-web");
    assert_eq!(record.run.unwrap().started.run, 2);
    let earlier_runs = &record.compacted.runs;
    assert_eq!(earlier_runs.len(), 1);
    assert!(matches!(earlier_runs[0].outcome, RunOutcome::RolledBack { .. }), "{:?}", earlier_runs[0].outcome);

    let rerun = ns.kapr(&["rollout", "deploy/web", "--set=app=requests.cpu=25m", "--yes"]).expect(0);
    assert!(rerun.stdout.contains("unchanged"), "{rerun:?}");
}

#[rstest]
#[ignore = "needs a cluster: tests/cluster test"]
fn plan_and_dry_run_change_nothing(#[values(V1_38)] version: Version) {
    let ns = TestNamespace::open(version, "plan");
    ns.start(&deployment("web", 3), 3);
    let set = "--set=app=requests.cpu=25m";
    ns.kapr(&["plan", "deploy/web", set, "--exit-code"]).expect(10);
    ns.kapr(&["rollout", "deploy/web", set, "--dry-run=server"]).expect(0);
    // Without a terminal or --yes, confirmation is impossible.
    ns.kapr(&["rollout", "deploy/web", set]).expect(2);
    ns.assert_all_at("web", "requests.cpu", CPU);
    assert!(ns.pods("web").iter().all(|pod| pod.json["metadata"]["generation"] == 1), "nothing was changed");
    ns.kapr(&["rollout", "deploy/nothing", set, "--yes"]).expect(7);
}
