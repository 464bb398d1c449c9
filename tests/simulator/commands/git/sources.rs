//! Two environments have the same workloads, and no owner says which of them this cluster is.

use kapr::cli::environment::Stream;
use rstest::rstest;
use serde_json::json;

use super::{PLAN, PROPOSE, VALUES, adopt, assert_says, commits, roll_out, roll_out_branch};
use crate::world::{Shop, World, deployment, resources};

fn manifest(name: &str, level: &str) -> String {
    let mut workload = deployment(name, 1, &resources(VALUES));
    workload["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{"name": "LOG", "value": level}]);
    serde_saphyr::to_string(&workload).unwrap()
}

/// The cluster is production, although `web` has the level of staging. Only `solo` has one candidate.
async fn on_branch() -> Shop {
    let mut world = World::new().repository().file("solo.yaml", &manifest("solo", "info"));
    for (file, name, level) in [("prod/web", "web", "info"), ("staging/web", "web", "warn")] {
        world = world.file(&format!("{file}.yaml"), &manifest(name, level));
    }
    for folder in ["prod", "staging"] {
        world = world.file(&format!("{folder}/api.yaml"), &manifest("api", "info"));
    }

    let shop = world.start().await;
    for (name, level) in [("web", "warn"), ("api", "info"), ("solo", "info")] {
        shop.sandbox.apply_yaml(&manifest(name, level)).await.unwrap();
    }
    shop.settle().await;
    shop.git("switch --create resize");
    shop.recommend(&["web requests.cpu=50m", "api requests.cpu=50m"]);
    shop
}

fn changed_files(shop: &Shop) -> String {
    shop.git("diff --name-only origin/main HEAD").trim().replace('\n', " ")
}

/// Someone has lowered production's `web` by hand, and that is merged and deployed.
async fn after_a_merged_cut() -> Shop {
    let shop = on_branch().await;
    shop.git("switch main");
    shop.edit("prod/web.yaml", "cpu: 100m", "cpu: 50m");
    shop.push_all();
    shop.sandbox.apply_yaml(&manifest("web", "warn").replace("100m", "50m")).await.unwrap();
    shop.settle().await;
    shop
}

#[rstest]
#[case::enter("\n", 7, "")]
#[case::a_typo_and_the_best_fit("7\n1\ny\n", 0, ".kapr.yaml staging/api.yaml staging/web.yaml")]
#[case::a_confirmed_contradiction("2\ny\ny\n", 0, ".kapr.yaml prod/api.yaml prod/web.yaml")]
#[case::a_declined_contradiction("2\nn\n\n", 7, "")]
#[tokio::test(start_paused = true)]
async fn one_answer_at_the_terminal_serves_all_workloads(
    #[values(false, true)] is_piped: bool,
    #[case] typed: &str,
    #[case] exit_code: u8,
    #[case] want: &str,
) {
    let shop = on_branch().await;
    let process = if is_piped {
        let mut launch = shop.launch().reading(&shop.read("shop.yaml"));
        (launch.terminals, launch.typed) = (vec![Stream::Stdout, Stream::Stderr], Some(typed.to_owned()));
        launch.spawn("commit -f -")
    } else {
        shop.launch().answering(typed).spawn("commit -f shop.yaml")
    };

    process.end().await.exits_with(exit_code);
    assert_eq!(changed_files(&shop), want);
}

#[tokio::test(start_paused = true)]
async fn without_a_terminal_the_printed_command_only_saves_the_answer() {
    let shop = on_branch().await;
    shop.recommend(&["web requests.cpu=50m", "api requests.cpu=50m", "solo requests.cpu=50m"]);
    let result = shop.kapr(&format!("{PROPOSE} -o json")).await.exits_with(8).document();
    assert_eq!(changed_files(&shop), "solo.yaml");

    let hints = result["refused"][0]["hints"].as_array().unwrap();
    let command = hints
        .iter()
        .find_map(|hint| hint.as_str()?.split_once("kubectl kapr ").filter(|_| hint.to_string().contains("prod")));
    shop.kapr(command.unwrap().1).await.succeeds();
    assert_eq!(changed_files(&shop), ".kapr.yaml solo.yaml");

    shop.kapr(PROPOSE).await.succeeds();
    assert_eq!(changed_files(&shop), ".kapr.yaml prod/api.yaml prod/web.yaml solo.yaml");
}

#[tokio::test(start_paused = true)]
async fn a_contradicted_flag_needs_force_and_a_dry_run_saves_nothing() {
    let shop = on_branch().await;
    assert_says(&shop.kapr(&format!("{PROPOSE} --file prod")).await.exits_with(7), &["--force"]);
    shop.kapr(&format!("{PROPOSE} --file prod --force --dry-run")).await.succeeds();
    assert_eq!(commits(&shop), 1);

    shop.kapr(&format!("{PROPOSE} --file prod --force")).await.succeeds();
    shop.recommend(&["web requests.cpu=40m", "api requests.cpu=50m"]);
    shop.kapr(&format!("{PROPOSE} --file prod")).await.succeeds();
    assert_eq!(changed_files(&shop), ".kapr.yaml prod/api.yaml prod/web.yaml");
}

#[rstest]
#[case::resources("cpu: 100m", "cpu: 50m", 7)]
#[case::another_field("value: info", "value: debug", 0)]
#[tokio::test(start_paused = true)]
async fn a_branch_needs_an_answer_only_for_resources(#[case] old: &str, #[case] new: &str, #[case] exit_code: u8) {
    let shop = on_branch().await;
    shop.edit("prod/web.yaml", old, new);
    shop.push_all();

    let output = adopt(&shop, "-n shop --from git").await.exits_with(exit_code);
    if exit_code == 7 {
        assert_says(&output, &["--from git --file prod/web.yaml --force --yes"]);
        shop.kapr(PLAN).await.exits_with(7);
    }
}

#[rstest]
#[case::by_kapr(true)]
#[case::by_git(false)]
#[tokio::test(start_paused = true)]
async fn the_undo_of_a_merge_never_asks(#[case] is_by_kapr: bool) {
    let shop = after_a_merged_cut().await;
    shop.git("switch --create undo");
    if is_by_kapr {
        shop.kapr("commit -n shop --revert HEAD --yes").await.succeeds();
    } else {
        shop.git("revert --no-edit HEAD");
    }
    assert_eq!(changed_files(&shop), "prod/web.yaml");

    shop.git("push --set-upstream origin HEAD");
    roll_out_branch(&shop, "").await.succeeds();
    shop.assert_all_at("web", "requests.cpu=100m");
}

#[tokio::test(start_paused = true)]
async fn the_undo_of_a_run_edits_the_candidate_that_has_got_its_values() {
    let shop = on_branch().await;
    roll_out(&shop, "requests.cpu=50m").await;
    shop.git("switch main");
    shop.edit("prod/web.yaml", "cpu: 100m", "cpu: 50m");
    shop.push_all();
    shop.sandbox.apply_yaml(&manifest("web", "warn").replace("100m", "50m")).await.unwrap();
    shop.settle().await;

    shop.kapr("rollback deployment/web --yes").await.succeeds();
    shop.kapr("commit deployment/web --yes").await.succeeds();
    assert_eq!(changed_files(&shop), "prod/web.yaml");
}

#[tokio::test(start_paused = true)]
async fn a_take_out_never_asks() {
    let shop = on_branch().await;
    shop.edit("prod/web.yaml", "cpu: 100m", "cpu: 50m");
    shop.edit("solo.yaml", "value: info", "value: debug");
    shop.push_all();

    shop.kapr("commit -n shop --from git --drop-blocked --yes").await.succeeds();
    assert_eq!(changed_files(&shop), "solo.yaml");
}

/// Development and production have these levels and requests, first in one commit and then in another. The cluster runs
/// production's second, and a new branch is checked out.
async fn after_two_commits(dev: [&str; 3], prod: [&str; 3]) -> Shop {
    let at = |environment: [&str; 3], step: usize| manifest("web", environment[0]).replace("100m", environment[step]);
    let world = World::new().repository().file("dev/web.yaml", &at(dev, 1)).file("prod/web.yaml", &at(prod, 1));
    let shop = world.start().await;
    shop.edit("dev/web.yaml", dev[1], dev[2]);
    shop.edit("prod/web.yaml", prod[1], prod[2]);
    shop.push_all();

    shop.sandbox.apply_yaml(&at(prod, 2)).await.unwrap();
    shop.settle().await;
    shop.git("switch --create undo");
    shop
}

#[rstest]
#[case::alike_with_other_values(["info", "150m", "100m"], ["info", "50m", "100m"], 7, "100m")]
#[case::alike_with_the_same_values(["info", "150m", "100m"], ["info", "150m", "100m"], 0, "150m")]
#[case::told_apart_by_a_setting(["debug", "50m", "100m"], ["info", "150m", "100m"], 0, "150m")]
#[case::only_the_other_environment(["debug", "50m", "100m"], ["info", "100m", "100m"], 7, "100m")]
#[tokio::test(start_paused = true)]
async fn an_undo_gives_no_pod_the_values_of_another_environment(
    #[case] dev: [&str; 3],
    #[case] prod: [&str; 3],
    #[case] exit_code: u8,
    #[case] want: &str,
) {
    let shop = after_two_commits(dev, prod).await;
    shop.git("revert --no-edit HEAD");
    shop.git("push --set-upstream origin HEAD");

    roll_out_branch(&shop, "").await.exits_with(exit_code);
    shop.assert_all_at("web", &format!("requests.cpu={want}"));
}

#[rstest]
#[case::alike("info", 7, "")]
#[case::told_apart_by_a_setting("debug", 0, "prod/web.yaml")]
#[tokio::test(start_paused = true)]
async fn a_revert_edits_no_other_environment(#[case] level: &str, #[case] exit_code: u8, #[case] want: &str) {
    let shop = after_two_commits([level, "150m", "100m"], ["info", "150m", "100m"]).await;
    shop.kapr("commit -n shop --revert HEAD --yes").await.exits_with(exit_code);
    assert_eq!(changed_files(&shop), want);
}

#[rstest]
#[case::alike("info", 7, "")]
#[case::told_apart_by_a_setting("debug", 0, "prod/web.yaml")]
#[tokio::test(start_paused = true)]
async fn the_undo_of_a_run_edits_no_other_environment(#[case] level: &str, #[case] exit_code: u8, #[case] want: &str) {
    let shop = after_two_commits([level, "100m", "50m"], ["info", "100m", "100m"]).await;
    roll_out(&shop, "requests.cpu=50m").await;
    shop.git("switch main");
    shop.edit("prod/web.yaml", "cpu: 100m", "cpu: 50m");
    shop.push_all();
    shop.sandbox.apply_yaml(&manifest("web", "info").replace("100m", "50m")).await.unwrap();
    shop.settle().await;

    shop.kapr("rollback deployment/web --yes").await.succeeds();
    shop.kapr("commit deployment/web --yes").await.exits_with(exit_code);
    assert_eq!(changed_files(&shop), want);
}
