//! The output and exit codes of `plan`. Also `version`.

use serde_json::json;

use super::{VALUES, roll_out, web};
use crate::world::{World, resources};

#[tokio::test(start_paused = true)]
async fn plan_exit_code_distinguishes_a_refusal_from_a_change() {
    let shop = web(1).start().await;
    shop.kapr("plan deploy/web --exit-code --set missing=requests.cpu=1").await.exits_with(7);
    shop.kapr("plan deploy/web --exit-code --set app=requests.cpu=150m").await.exits_with(10);
    shop.assert_untouched();
}

#[tokio::test(start_paused = true)]
async fn several_containers_require_a_name() {
    let app = json!({"name": "app", "image": "x", "resources": resources(VALUES)});
    let containers = json!([{"name": "log", "image": "x"}, app]);
    let shop = web(1).with_template(&json!({"spec": {"containers": containers}})).start().await;

    let planned = shop.kapr("plan deploy/web --set requests.cpu=150m").await;
    planned.fails_with(2, &["deployment/web has these containers: log, app", "--set log=requests.cpu=150m"]);
}

#[tokio::test(start_paused = true)]
async fn the_version_is_a_command_too() {
    let shop = World::new().start().await;
    assert_eq!(shop.kapr("version").await.succeeds().stdout, shop.kapr("--version").await.succeeds().stdout);
}

#[tokio::test(start_paused = true)]
async fn a_plan_does_not_record_that_values_reached_the_template() {
    let shop = web(1).start().await;
    roll_out(&shop, "--requests cpu=150m --persist=template").await.succeeds();
    // The next template change applies the values. `status` records that, but a plan or dry run must not write.
    let containers = json!([{"name": "app", "image": "web:2"}]);
    shop.patch_object("deployments/web", &json!({"spec": {"template": {"spec": {"containers": containers}}}})).await;

    for (line, writes_record) in
        [("plan --requests cpu=200m", false), ("rollout --requests cpu=200m --dry-run=client", false), ("status", true)]
    {
        shop.sandbox.clear_requests();
        shop.kapr(&format!("{line} deploy/web")).await.succeeds();
        let has_written =
            shop.requests().iter().any(|request| request.is_write() && request.path.contains("/configmaps"));
        assert_eq!(has_written, writes_record, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_result_of_a_fleet_plan_has_the_exit_code_of_the_process() {
    let shop = web(1).start().await;
    for (values, code) in [("requests.cpu=100m", 0), ("requests.cpu=50m", 10), ("limits.cpu=10m", 7)] {
        let planned = shop.kapr(&format!("plan deploy/web --parallel=1 --exit-code -o json --set app={values}")).await;
        assert_eq!(planned.exits_with(code).events().pop().unwrap()["exitCode"], code);
    }
}
