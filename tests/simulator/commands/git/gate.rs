//! The states of a checkout, and the decisions of `plan`, `rollout` and `adopt` with `--from git`.

use rstest::rstest;
use serde_json::{Value, json};

use super::{
    PLAN, PROPOSE, ROLL_BACK_WEB, adopt, application, assert_says, on_branch, push_edit, roll_out, roll_out_branch,
    set_in_pod_spec, team, tracked_by,
};
use crate::command_line::{items, text};
use crate::world::Shop;

const BRANCH: &str = "-n shop --from git";

/// The state of the checkout, and then `NAME DECISION REASON` for each object.
async fn decisions(shop: &Shop) -> Vec<String> {
    let events = shop.kapr("plan -n shop --from git -o json").await.output.events();
    let review = &events[0]["review"];

    let mut lines = vec![text(&review["checkout"]).to_owned()];
    for one in items(&review["decisions"]) {
        lines.push([&one["object"]["name"], &one["decision"], &one["reason"]].map(text).join(" "));
    }
    lines
}

#[tokio::test(start_paused = true)]
async fn values_that_the_upstream_has_replaced_get_no_canary() {
    let shop = on_branch(team()).await;
    push_edit(&shop, "cpu: 50m", "cpu: 60m");
    shop.git("reset --hard HEAD~");
    shop.git("remote rename origin forge");

    assert_eq!(decisions(&shop).await, ["BehindUpstream", "web Refused ReplacedUpstream"]);
    assert_says(&roll_out_branch(&shop, "").await.exits_with(7), &["git pull --rebase forge resize"]);

    shop.git("switch --detach");
    assert_eq!(decisions(&shop).await, ["BehindUpstream", "web Refused ReplacedUpstream"]);
}

#[tokio::test(start_paused = true)]
async fn the_deployed_branch_is_found_whatever_the_names() {
    let shop = team().start().await;
    shop.git("remote rename origin forge");
    shop.git("switch --create production");
    shop.git("push forge production");
    shop.git("remote set-head forge production");
    shop.recommend(&["web requests.cpu=50m"]);

    assert_says(&shop.kapr(PROPOSE).await.exits_with(7), &["branch production is deployed"]);
    assert_eq!(decisions(&shop).await, ["OnDeployedBranch"]);

    shop.git("switch --detach");
    assert_eq!(decisions(&shop).await, ["OnDeployedBranch"]);
}

#[tokio::test(start_paused = true)]
async fn each_object_of_a_file_has_its_decision() {
    let shop = on_branch(team()).await;
    let web = shop.read("web.yaml");
    shop.write("web.yaml", &format!("{web}---\n{}", web.replace("shop", "billing")));
    shop.git("rm api.yaml");
    shop.push_all();

    let want = [
        "Ahead",
        "web NeedsCanary NewValues",
        "api CannotBeTested RemovedWorkload",
        "web OutsideSelection NotSelected",
    ];
    assert_eq!(decisions(&shop).await, want);
}

#[tokio::test(start_paused = true)]
async fn only_a_provable_removal_may_be_merged() {
    let shop = on_branch(team()).await;
    let web = shop.read("web.yaml");
    let unreadable = [
        "kind: [Deployment".to_owned(),
        application("shop", "chart: web"),
        web.replace("kind:", "knd:"),
        web.replace("shop", "'${NS}'"),
        // Two documents without a separator.
        web.clone() + &shop.read("api.yaml").replace("name: api", "name: new"),
    ];
    for content in unreadable {
        shop.write("web.yaml", &content);
        shop.push_all();
        adopt(&shop, BRANCH).await.exits_with(7);
    }

    shop.git("rm web.yaml");
    shop.push_all();
    let output = adopt(&shop, "-n shop --from git --require-canary").await.succeeds();
    assert_says(&output, &["the branch removes it"]);
}

/// Without the flag, the merge is not refused. No sync follows it, so the values of a new container never arrive.
#[rstest]
#[case::pod_level("web.yaml", "/resources", json!({"limits": {"memory": "256Mi"}}), 0)]
#[case::renamed_container("web.yaml", "/containers", only_container("main"), 8)]
#[case::job("job.yaml", "/containers", only_container("app"), 0)]
#[tokio::test(start_paused = true)]
async fn require_canary_refuses_cuts_that_no_resize_reaches(
    #[case] file: &str,
    #[case] field: &str,
    #[case] value: Value,
    #[case] code_of_adopt: u8,
) {
    let shop = team().start().await;
    shop.write("job.yaml", &shop.read("web.yaml").replace("Deployment", "Job"));
    shop.push_all();
    shop.git("switch --create resize");
    set_in_pod_spec(&shop, file, field, &value);
    shop.push_all();

    let plan = shop.kapr("plan -n shop --from git --require-canary").await.exits_with(7);
    assert_says(&plan, &["a decrease cannot be tested"]);
    adopt(&shop, BRANCH).await.exits_with(code_of_adopt);
}

fn only_container(name: &str) -> Value {
    json!([{"name": name, "image": "x", "resources": {"requests": {"cpu": "5m", "memory": "128Mi"}}}])
}

#[tokio::test(start_paused = true)]
async fn a_changed_path_of_the_declared_application_is_followed() {
    let owner = application("shop", "repoURL: ../remote.git, path: big, targetRevision: main");
    let shop = tracked_by(team(), "shop").file("app.yaml", &owner).start().await;
    shop.write("big/web.yaml", &shop.read("web.yaml"));
    shop.write("small/web.yaml", &shop.read("web.yaml").replace("100m", "10m"));
    shop.git("rm web.yaml");
    shop.push_all();

    shop.git("switch --create resize");
    shop.edit("app.yaml", "big", "small");
    shop.git("commit --all --message=Edit");
    assert_says(&shop.kapr(PLAN).await.exits_with(10), &["10m"]);
}

#[tokio::test(start_paused = true)]
async fn a_later_run_does_not_hide_a_merged_cut_that_was_rolled_back() {
    let shop = team().start().await;
    roll_out(&shop, "requests.cpu=50m").await;
    push_edit(&shop, "cpu: 100m", "cpu: 50m");
    shop.kapr(ROLL_BACK_WEB).await.succeeds();

    roll_out(&shop, "requests.cpu=200m").await;
    adopt(&shop, BRANCH).await.exits_with(7);
}
