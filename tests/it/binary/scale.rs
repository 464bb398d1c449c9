//! The requests of the weekly loop grow no faster than its workloads, and no read fails in silence.

use std::sync::Arc;
use std::time::Duration;

use kapr::sandbox::{DenyRule, Fault, LoggedRequest, StatusError};
use rstest::rstest;

use super::from_git::{ADOPT, is_merged, rollout, with_branch, words};
use super::review::{Team, deployment};
use crate::support::eventually::eventually;

const PLAN: &str = "plan -n shop --from git --exit-code";

/// With this many further workloads, a recommendation for each, and a new branch.
pub(super) async fn team_with(count: usize) -> (Team, Vec<String>) {
    let team = Team::start().await;
    let names = (0..count).map(|index| format!("app{index:02}")).collect::<Vec<_>>();
    for name in &names {
        let manifest = deployment(name, 1).replace("cpu: 100m", "cpu: 30m");
        team.tree.put(&format!("{name}.yaml"), &manifest);
        team.cluster.sandbox.apply_yaml(&manifest).await.unwrap();
    }
    let ready =
        team.cluster.sandbox.wait_until(Duration::from_secs(30), |view| view.ready_pods("shop", "app") == count);
    assert!(ready.await.is_ok());

    team.tree.git(&["add", "."]);
    team.tree.git(&["commit", "--quiet", "--message=Add"]);
    team.tree.git(&["push", "--quiet", "origin", "main"]);
    team.tree.git(&["switch", "--quiet", "--create", "resize"]);
    team.recommend(&names.iter().map(|name| (name.as_str(), "40m")).collect::<Vec<_>>());
    (team, names)
}

fn take_requests(team: &Team) -> Vec<LoggedRequest> {
    let mut requests = team.cluster.sandbox.requests();
    team.cluster.sandbox.clear_requests();
    requests.retain(|request| request.user_agent.starts_with("kubectl-kapr"));
    requests
}

/// Those of `commit -f`, `plan`, `rollout` and `adopt`.
async fn requests_of_loop(count: usize) -> [Vec<LoggedRequest>; 4] {
    let (team, names) = team_with(count).await;
    team.kapr("commit -f ../shop.yaml --yes", 0);
    team.tree.git(&["push", "--quiet", "origin", "HEAD"]);
    let of_commit = take_requests(&team);
    team.kapr(PLAN, 10);
    let of_plan = take_requests(&team);
    team.kapr(&format!("{} --parallel=30", rollout()), 0);
    let of_rollout = take_requests(&team);

    let mut adopt = team.home.command(&ADOPT.replace("20s", "5m").split(' ').collect::<Vec<_>>());
    let adopt = adopt.current_dir(&team.tree.root).spawn().unwrap();
    eventually("the merge", async || is_merged(&team).then_some(())).await;
    for name in names {
        team.cluster.sandbox.apply_yaml(&team.tree.text(&format!("{name}.yaml"))).await.unwrap();
    }
    let output = adopt.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    [of_commit, of_plan, of_rollout, take_requests(&team)]
}

fn reads(requests: &[LoggedRequest]) -> usize {
    requests.iter().filter(|request| request.method == "GET").count()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: runs the whole loop at two sizes"]
async fn thirty_workloads_cost_at_most_twelve_times_the_requests_of_three() {
    let few = requests_of_loop(3).await;
    let many = requests_of_loop(30).await;

    for (command, (few, many)) in ["commit", "plan", "rollout", "adopt"].into_iter().zip(few.iter().zip(&many)) {
        assert!(many.len() <= 12 * few.len(), "{command}: {} and {} requests", few.len(), many.len());
        if ["commit", "plan"].contains(&command) {
            assert!(reads(many) <= reads(few) + 10, "{command}: {} and {} reads", reads(few), reads(many));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn named_workloads_need_no_permission_to_list() {
    let (team, names) = team_with(5).await;
    team.cluster.sandbox.deny(["list", "watch"].map(|verb| DenyRule::new(verb, "apps", "deployments", "")).into());

    team.kapr("commit -f ../shop.yaml --yes", 0);
    assert!(names.iter().all(|name| team.has(name, "40m")));
    team.kapr(&format!("{PLAN} deployment {}", names.join(" ")), 10);
}

#[rstest]
#[case("/cronjobs", "", "not read cronjobs (forbidden)")]
#[case("/pods", "status.phase%3DRunning", "custom resources are left out")]
#[case("/configmaps", "managed-by", "not checked for earlier runs and holds")]
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_is_named(#[case] path: &'static str, #[case] query: &'static str, #[case] warning: &str) {
    let team = with_branch().await;
    team.cluster.sandbox.intercept(Some(Arc::new(move |_, request: &LoggedRequest| {
        let fails = request.path.ends_with(path) && request.query.contains(query);
        if fails { Fault::Error(StatusError::new(403, "Forbidden", "no")) } else { Fault::None }
    })));

    let output = words(&team.kapr(PLAN, 10));
    assert_eq!(output.matches(warning).count(), 1, "{output}");
}
