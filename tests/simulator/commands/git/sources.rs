//! The choice between two environments that have the same workload, and no owner.

use rstest::rstest;
use serde_json::json;

use super::{PROPOSE, VALUES, commits, words};
use crate::world::{Shop, World, deployment, resources};

fn manifest(kind: &str, level: &str) -> String {
    let mut workload = deployment("web", 1, &resources(VALUES));
    workload["kind"] = json!(kind);
    workload["spec"].as_object_mut().unwrap().remove("replicas");
    workload["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{"name": "LOG", "value": level}]);
    serde_saphyr::to_string(&workload).unwrap()
}

/// Production has the level `info`, and staging has `warn`.
async fn on_branch_after(kind: &str, deployed_levels: &[&str]) -> Shop {
    let world = World::new().repository().file("prod/web.yaml", &manifest(kind, "info"));
    let shop = world.file("staging/web.yaml", &manifest(kind, "warn")).start().await;
    for level in deployed_levels {
        shop.sandbox.apply_yaml(&manifest(kind, level)).await.unwrap();
        shop.settle().await;
    }

    shop.git("switch --create resize");
    shop.recommend(&["web requests.cpu=50m"]);
    shop.edit("shop.yaml", "Deployment", kind);
    shop
}

#[rstest]
#[case::production_that_became_like_staging(&["info", "warn"], 7)]
#[case::staging(&["warn"], 0)]
#[case::staging_after_a_hotfix(&["warn", "info", "warn"], 0)]
#[tokio::test(start_paused = true)]
async fn the_revisions_of_each_kind_are_compared(
    #[values("Deployment", "StatefulSet", "DaemonSet")] kind: &str,
    #[case] deployed_levels: &[&str],
    #[case] exit_code: u8,
) {
    let shop = on_branch_after(kind, deployed_levels).await;
    shop.kapr("commit -f shop.yaml --strict --yes").await.exits_with(exit_code);

    assert_eq!(commits(&shop), if exit_code == 0 { 2 } else { 1 });
}

#[rstest]
#[case::production_that_became_like_staging(&["info", "warn"], false)]
#[case::staging(&["warn"], true)]
#[tokio::test(start_paused = true)]
async fn the_undo_of_a_merge_deploys_only_a_source_without_a_rival(
    #[case] deployed_levels: &[&str],
    #[case] has_command: bool,
) {
    let shop = on_branch_after("Deployment", deployed_levels).await;
    shop.kapr(PROPOSE).await.succeeds();
    shop.git("push origin HEAD");

    shop.git("switch main");
    shop.git("merge --no-ff --no-edit resize");
    shop.git("push origin main");
    shop.git("switch resize");

    let output = words(&shop.kapr("rollback -n shop --from git --yes").await.succeeds());
    assert_eq!(output.contains("kubectl apply -f ./staging/web.yaml"), has_command, "{output}");
}
