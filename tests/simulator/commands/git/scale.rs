//! The requests of the weekly loop grow no faster than its workloads, and no read fails in silence.

use std::collections::BTreeMap;
use std::sync::Arc;

use kapr::sandbox::{DenyRule, Fault, LoggedRequest, StatusError};
use rstest::rstest;

use super::{PLAN, PROPOSE, VALUES, assert_file_has, on_branch, roll_out_branch, team, words};
use crate::world::{Shop, deployment, resources};

fn names(count: usize) -> Vec<String> {
    (0..count).map(|index| format!("app{index:02}")).collect()
}

/// With these further workloads, a recommendation for each, and a new branch.
async fn team_with(names: &[String]) -> Shop {
    let values = VALUES.replace("100m", "30m");
    let shop = names.iter().fold(team(), |world, name| world.deployment(name, 1, &values)).start().await;
    shop.git("switch --create resize");

    let entries = names.iter().map(|name| format!("{name} requests.cpu=40m")).collect::<Vec<_>>();
    shop.recommend(&entries.iter().map(String::as_str).collect::<Vec<_>>());
    shop
}

struct Cost {
    requests: usize,
    reads: usize,
}

fn take_cost(shop: &Shop) -> Cost {
    let requests = shop.requests();
    shop.sandbox.clear_requests();
    Cost { requests: requests.len(), reads: requests.iter().filter(|request| request.method == "GET").count() }
}

async fn adopt_and_sync(shop: &Shop, names: &[String]) {
    let manifests = names.iter().map(|name| shop.read(&format!("{name}.yaml"))).collect::<Vec<_>>().join("---\n");
    let sandbox = shop.sandbox.clone();

    let mut launch = shop.launch();
    launch.program = Some(Arc::new(move || {
        let sandbox = sandbox.clone();
        let manifests = manifests.clone();
        Box::pin(async move { sandbox.apply_yaml(&manifests).await.is_ok() })
    }));
    launch.spawn("adopt -n shop --from git --yes -- merge").end().await.succeeds();
}

async fn costs_of_loop(count: usize) -> BTreeMap<&'static str, Cost> {
    let names = names(count);
    let shop = team_with(&names).await;
    let mut costs = BTreeMap::new();

    shop.kapr(PROPOSE).await.succeeds();
    shop.git("push origin HEAD");
    costs.insert("commit", take_cost(&shop));

    shop.kapr(PLAN).await.exits_with(10);
    costs.insert("plan", take_cost(&shop));

    roll_out_branch(&shop, "--parallel=30").await.succeeds();
    costs.insert("rollout", take_cost(&shop));

    adopt_and_sync(&shop, &names).await;
    costs.insert("adopt", take_cost(&shop));
    costs
}

#[tokio::test(start_paused = true)]
async fn thirty_workloads_cost_at_most_twelve_times_the_requests_of_three() {
    let of_three = costs_of_loop(3).await;

    for (command, many) in costs_of_loop(30).await {
        let few = &of_three[command];
        assert!(few.requests > 0, "{command}");
        assert!(many.requests <= 12 * few.requests, "{command}: {} and {} requests", few.requests, many.requests);
        if ["commit", "plan"].contains(&command) {
            assert!(many.reads <= few.reads + 10, "{command}: {} and {} reads", few.reads, many.reads);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_revisions_of_a_workload_from_another_repository_are_not_read() {
    let shop = on_branch(team()).await;
    let mut foreign = deployment("worker", 1, &resources(VALUES));
    foreign["metadata"]["namespace"] = "tenant".into();
    let manifests = format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: tenant}}\n---\n{foreign}");
    shop.sandbox.apply_yaml(&manifests).await.unwrap();
    shop.settle().await;

    shop.sandbox.clear_requests();
    shop.kapr("plan -A --from git --exit-code").await.exits_with(10);

    let paths = shop.requests().into_iter().map(|request| request.path).collect::<Vec<_>>();
    assert!(!paths.iter().any(|path| path.ends_with("/tenant/replicasets")), "{paths:#?}");
}

#[tokio::test(start_paused = true)]
async fn named_workloads_need_no_permission_to_list() {
    let names = names(5);
    let shop = team_with(&names).await;
    shop.sandbox.deny(["list", "watch"].map(|verb| DenyRule::new(verb, "apps", "deployments", "")).into());

    shop.kapr(PROPOSE).await.succeeds();
    for name in &names {
        assert_file_has(&shop, name, "40m");
    }
    shop.kapr(&format!("{PLAN} deployment {}", names.join(" "))).await.exits_with(10);
}

#[rstest]
#[case("/cronjobs", "", "not read cronjobs (forbidden)")]
#[case("/pods", "status.phase%3DRunning", "custom resources are left out")]
#[case("/configmaps", "managed-by", "not checked for earlier runs and holds")]
#[tokio::test(start_paused = true)]
async fn a_failed_read_is_named(#[case] path: &'static str, #[case] query: &'static str, #[case] warning: &str) {
    let shop = on_branch(team()).await;
    shop.sandbox.intercept(Some(Arc::new(move |_, request: &LoggedRequest| {
        let fails = request.path.ends_with(path) && request.query.contains(query);
        if fails { Fault::Error(StatusError::new(403, "Forbidden", "no")) } else { Fault::None }
    })));

    let output = words(&shop.kapr(PLAN).await.exits_with(10));
    assert_eq!(output.matches(warning).count(), 1, "{output}");
}
